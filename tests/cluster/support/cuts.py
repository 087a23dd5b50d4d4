"""Cuts a node off from the others, also with writes under way."""
import time

from api import Api
from harness import Cluster, Node, check

LEASE = {"owner": "a", "ttl_ms": 600000}


def cut_off(cluster, lonely):
    """Black-holes every link of that node, in both directions."""
    others = [node.number for node in cluster.nodes if node is not lonely]
    lonely.proxy.cut_from(others)
    for node in cluster.nodes:
        if node is not lonely:
            node.proxy.cut_from([lonely.number])


def set_cut(cluster: Cluster, node: Node, is_cut: bool) -> None:
    for other in cluster.nodes:
        if not is_cut:
            other.proxy.heal()
        elif other is node:
            other.proxy.cut_from([peer.number for peer in cluster.nodes])
        else:
            other.proxy.cut_from([node.number])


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
