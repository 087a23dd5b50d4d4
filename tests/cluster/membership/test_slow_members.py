"""Links, gossip and handovers work between nodes that are far apart or slow."""
import pathlib
import time

import pytest

from harness import Cluster, check, wait_until
from hosts import Network


def case_distant_restart() -> None:
    """With default options and round trips of 600 ms, nodes that have just started form a cluster
    again. At no time does gossip take the distance for a loss of its packets."""
    with Network(3) as network, Cluster(network=network) as cluster:
        for node in cluster.nodes:
            node.kill()
        for host in range(3):
            network.ways(host, range(host), delay_ms=300)
        nodes = cluster.nodes[:2]
        for node in nodes:
            node.start()

        def is_ready() -> bool:
            statuses = [node.status() or {} for node in nodes]
            check(all("names_tcp_only" not in status for status in statuses), "UDP is blamed")
            return all(status.get("ready") for status in statuses)

        wait_until(is_ready, "both are ready", 40, 0.05)
        with nodes[0].api() as api:
            for _ in range(5):
                api.retry(lambda: api.take("box", owner="a", ttl_ms=600_000))
        for _ in range(100):
            is_ready()
            time.sleep(0.05)


@pytest.mark.silence
def case_gossip_follows_election() -> None:
    """With an `election` of 5 s, a follower that pauses for 4 s is not reported as down."""
    with Cluster(options=["--election", "5s"]) as cluster:
        leader, follower = cluster.leader(), cluster.followers()[0]
        with leader.api() as api:
            api.take("box", owner="a", ttl_ms=600_000)
        follower.pause()
        time.sleep(4)
        follower.resume()
        check("event=member_down" not in leader.tail(1000), "gossip declared it dead")


@pytest.mark.silence
def case_slow_syncs_stop() -> None:
    """With syncs of 1 s and one voter down, a leader that is stopped stays until it has voted."""
    with Cluster() as cluster:
        switch = pathlib.Path(cluster.folder, "slow")
        for node in cluster.nodes:
            check(node.stop() == 0, f"node {node.number} stops")
            node.start(traps={"TRAP_FAULT": "stall/log,sync@1+", "TRAP_STALL_MS": "1000",
                              "TRAP_SWITCH": str(switch)})
            cluster.wait_ready()
        cluster.followers()[0].kill()
        switch.touch()
        with cluster.leader().api() as api:
            for _ in range(4):
                api.retry(lambda: api.take("box", owner="a", ttl_ms=600_000, deadline_ms=8000))
        leader, successor = cluster.leader(), cluster.followers()[0]
        leader.process.terminate()
        wait_until(lambda: successor.status()["state"] == "leader", "the other voter leads", 10)
