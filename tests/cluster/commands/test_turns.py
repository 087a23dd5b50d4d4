"""Every kind of waiter on the command line gets its turn, and nested holds do not deadlock."""
import contextlib

import pytest

from harness import Cluster, check, wait_until
from held_commands import Queues


@contextlib.contextmanager
def one_node():
    with Cluster(1) as cluster, contextlib.ExitStack() as stack:
        yield Queues(cluster, cluster.nodes[0], stack)


def holder_of(queues, key):
    return (queues.describe(key)["lease"] or {}).get("owner")


def start_claim(queues, key, owner):
    """Returns once the claim waits at the node."""
    claim = queues.start(key, "--owner", owner, "--wait", "50s", verb="claim")
    wait_until(lambda: owner in queues.cli("describe", key, "--why")[1], f"{owner} waits")
    return claim


@pytest.mark.quick
def case_claims_and_tickets_in_order():
    """A ticket keeps its rank among the claims, though each of its requests is newer than they."""
    with one_node() as queues, queues.node.api() as api:
        queues.cli("claim", "k", "--owner", "first")
        start_claim(queues, "k", "early")
        api.result("acquire", key="k", owner="ticket", ttl_ms=8000, wait_ms=1, stay=True)
        start_claim(queues, "k", "late")
        queues.start("k", "--owner", "ticket", "--wait", "50s", verb="acquire")
        wait_until(lambda: queues.describe("k")["waiters"][0]["ms_left"] > 8000, "it continues")
        for holder, successor in ("first", "early"), ("early", "ticket"), ("ticket", "late"):
            queues.cli("release", "k", "--owner", holder)
            wait_until(lambda: holder_of(queues, "k"), "the key is granted")
            check(holder_of(queues, "k") == successor, f"{successor} was overtaken")
