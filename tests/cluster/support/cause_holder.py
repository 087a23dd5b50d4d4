"""`cause_holder.py KIND ADDRESS KEY TTL_MS` prints "holds", and then the cause of its loss. A lock
is released when standard input has a line."""
import asyncio
import sys

import tenure
import tenure.aio

KIND, ADDRESS, KEY, TTL_MS = *sys.argv[1:4], int(sys.argv[4])


def on_event(event):
    if event.kind is tenure.EventKind.LOST:
        print(f"cause: {event.cause} by {event.taker}")


def work():
    print("holds")
    sys.stdin.readline()


async def campaign():
    async with tenure.aio.Client(ADDRESS).election(KEY).campaign(ttl_ms=TTL_MS):
        await asyncio.to_thread(work)


try:
    client = tenure.Client(ADDRESS)
    if KIND == "election":
        asyncio.run(campaign())
    elif KIND == "keeper":
        with tenure.Keeper(client, on_event=on_event) as keeper:
            keeper.claim(KEY, ttl_ms=TTL_MS)
            work()
            sys.stdin.read()
    else:
        with getattr(client, KIND)(KEY, ttl_ms=TTL_MS, **{"semaphore": {"limit": 2}}.get(KIND, {})):
            work()
except tenure.LockLostError as error:
    assert ("(cause: " in str(error)) == (error.cause is not None)
    print(f"cause: {error.cause} by {error.taker}")
