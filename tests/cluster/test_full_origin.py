"""A node whose stored results are at their limit when it loses writes with the leader."""
import time

from api import Api
from harness import Cluster, Node, check, wait_until

LEASE = {"owner": "a", "ttl_ms": 600000}


def lose_writes(cluster: Cluster, follower: Node, api: Api, answered: int, lost: int) -> None:
    """Sends the follower two bursts. The other nodes answer the first, and die with the second."""
    leader = cluster.leader()
    api.take("first", **LEASE)
    # The pause lets the follower number the whole burst before it confirms any of it.
    leader.pause()
    for _ in range(answered):  # only renewals may use every number
        api.send("renew", key="first", deadline_ms=20000, **LEASE)
    time.sleep(0.1)
    leader.resume()
    check(not any(api.receive()[1].error for _ in range(answered)), "all are answered")
    others = [node for node in cluster.nodes if node is not follower]
    for node in others:
        node.pause()
    for number in range(lost):
        api.send("take", key=f"lost{number}", deadline_ms=250, **LEASE)
    check(all(api.receive()[1].error for _ in range(lost)), "none is granted")
    for node in others:
        node.kill()
    for node in others:
        node.start()


def check_writes_again(answered: int, lost: int) -> None:
    with Cluster(3) as cluster:
        follower = cluster.followers()[0]
        with follower.api(30) as api:
            lose_writes(cluster, follower, api, answered, lost)
            wait_until(lambda: not api.call("take", key="next", deadline_ms=2000, **LEASE).error,
                       "the owner writes again at that node", 20)
            check(api.result("count")["count"] == 2, "no lost take holds a key")
        cluster.digests()


def case_full_origin_and_full_window() -> None:
    """The lost writes hold every number that the node has for new work."""
    check_writes_again(1024, 1024)


def case_full_origin_and_one_owner() -> None:
    """Numbers are free, but the only owner that writes is held back by its lost writes."""
    check_writes_again(1000, 30)
