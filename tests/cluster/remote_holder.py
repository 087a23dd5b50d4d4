"""remote_holder.c with the Python client."""
import contextlib
import os
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "../../client/python"))

import tenure  # noqa: E402 the path comes first

TTL_MS = 10000


def say(line):
    os.write(1, f"{line}\n".encode())


def on_event(event):
    if event.kind is tenure.EventKind.LOST:
        say(f"lost {event.verdict.key}")


def obey(client, name, order):
    if order[0] == "take":
        try:
            say(f"took {client.take(order[1], ttl_ms=TTL_MS).kind.name}")
        except (tenure.UnknownError, tenure.UnavailableError) as error:
            say(f"took {type(error).__name__.removesuffix('Error').upper()}")
        return
    while True:
        with contextlib.suppress(tenure.UnknownError, tenure.UnavailableError):
            client.claim(name, ttl_ms=TTL_MS)
            return say("called")


def main(url, name):
    with (tenure.Client(url, owner=name) as client,
          tenure.Keeper(client, on_event=on_event) as keeper):
        for number in range(10):
            keeper.claim(f"kept/{name}/{number}", ttl_ms=TTL_MS, deadline_ms=30000)
        say("ready")
        for line in sys.stdin:
            obey(client, name, line.split())


if __name__ == "__main__":
    main(*sys.argv[1:])
