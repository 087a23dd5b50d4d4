"""An acquire that is given up leaves no ticket, even if it shares that with its owner's next one.
A ticket that stayed would keep others from a free key for up to 10 s."""
import contextlib
import select

import pytest

from cuts import set_cut
from harness import Cluster, check, wait_until
from waiting_claims import LONG_MS, hold, queue_of, queue_up, release, waiting


@pytest.mark.parametrize("hang_up", ["during_the_next", "after_the_next"])
def case_acquire_given_up_in_an_outage(hang_up):
    """Alice's second acquire ends UNAVAILABLE without having been sent. In the control, she hangs
    up on her first one only after that."""
    with Cluster(3, with_proxies=True) as cluster, contextlib.ExitStack() as stack:
        node = cluster.followers()[0]
        bob = hold(stack, cluster.leader(), "k", "bob")
        second = stack.enter_context(node.api(30.0))
        first = queue_up(stack, node, "k", "alice")
        set_cut(cluster, node, True)
        # Until it has settled this renewal, the node sends none of Alice's writes.
        renewal = second.call("renew", key="other", owner="alice", ttl_ms=LONG_MS, deadline_ms=200)
        check(renewal.error, "a node that is cut off has an outcome")
        second.send("acquire", key="k", owner="alice", ttl_ms=LONG_MS, wait_ms=1000,
                    deadline_ms=1000)
        wait_until(lambda: waiting(node) == 2 or select.select([second.socket], [], [], 0)[0],
                   "the node has read the second acquire")
        if hang_up == "during_the_next":
            first.close()
        error = second.receive()[1].error
        check(error and error.code == "UNAVAILABLE", f"the second acquire ends with {error}")
        first.close()
        wait_until(lambda: waiting(node) == 0, "the node has seen the hang-up")
        set_cut(cluster, node, False)
        queue_of(node, "k")  # This read waits for the node's withdrawal.
        release(bob, "k", "bob")
        outcome = bob.retry(lambda: bob.one("acquire", "k", owner="carol", ttl_ms=LONG_MS))
        check(outcome["outcome"] == "GRANTED", f"a free key is refused: {outcome}")
