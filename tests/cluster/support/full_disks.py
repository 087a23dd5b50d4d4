"""Disks that are full for a while."""
import contextlib
import os

from api import ApiError

PREPARED_LEN = 26 << 20  # three segments, and some
KEYS = [f"{number:04}".ljust(500, "x") for number in range(1000)]


def switch_of(node):
    return os.path.join(node.folder, "full")


@contextlib.contextmanager
def full(*nodes):
    for node in nodes:
        with open(switch_of(node), "wb"):
            pass
    try:
        yield
    finally:
        for node in nodes:
            os.unlink(switch_of(node))


def write_much(node):
    """More than libraft has prepared room for; returns the first error, if there is one."""
    written = 0
    with node.api(20.0) as api:
        while written < PREPARED_LEN:
            reply = api.call("claim", keys=KEYS, owner="a", ttl_ms=600000, deadline_ms=10000)
            if reply.error:
                return reply.error
            words = {outcome["outcome"] for outcome in reply.result["outcomes"]}
            if words != {"GRANTED"}:
                return ApiError(str(words), "a part was not done")
            written += sum(map(len, KEYS))
    return None
