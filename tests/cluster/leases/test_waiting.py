"""Claims that wait for their key, through every kind of node."""
import contextlib
import time

import pytest

from harness import Cluster, check, check_time, wait_until
from waiting_claims import waiting, with_spare

WAIT_MS = 20000
SERVED_S = 1.0  # from a release to the next one's grant; nobody asks for the key meanwhile


@pytest.mark.quick
@pytest.mark.time_bound
@pytest.mark.slow
def case_waiting():
    """Three wait for one key at a leader, a follower and a spare, and get it in their order."""
    longest_s = 0.0
    with Cluster(4, ready=False) as cluster:
        for node in with_spare(cluster):
            longest_s = max(longest_s, serve_three(node))
    return f"served {longest_s * 1000:.0f} ms after a release at the latest"


def serve_three(node):
    """The longest time from a release to the next one's grant."""
    owners = ["a", "b", "c"]
    longest_s = 0.0
    with contextlib.ExitStack() as stack:
        apis = {owner: stack.enter_context(node.api(30.0)) for owner in ["holder", *owners]}
        granted = apis["holder"].claim("k", owner="holder", ttl_ms=60000)
        check(granted["outcome"] == "GRANTED", f"the first one: {granted}")
        for number, owner in enumerate(owners):
            apis[owner].send("claim", key="k", owner=owner, ttl_ms=60000, wait_ms=WAIT_MS,
                             deadline_ms=WAIT_MS)
            wait_until(lambda wanted=number + 1: waiting(node) == wanted, f"{owner} waits")
        for before, owner in zip(["holder", *owners], owners):
            released_s = time.monotonic()
            check(apis[before].one("release", "k", owner=before)["outcome"] == "RELEASED", before)
            _, reply = apis[owner].receive()
            check(not reply.error, f"{owner}: {reply.error}")
            check(reply.result["outcomes"][0]["outcome"] == "GRANTED", f"{owner}: {reply.result}")
            longest_s = max(longest_s, reply.received_s - released_s)
        check_time(longest_s < SERVED_S,
                   f"served after {longest_s:.1f} s through node {node.number}")
        check(apis["c"].one("release", "k", owner="c")["outcome"] == "RELEASED", "the last one")
    return longest_s
