"""What the log of a healthy cluster says about leadership."""
import pytest

from harness import Cluster, check, wait_until
from node_start import log_of


def views(node):
    """The fields of each `view` event of the node."""
    return [dict(field.split("=") for field in line.split())
            for line in log_of(node).splitlines() if " event=view " in line]


@pytest.mark.quick
def case_view_log():
    """Only a leader logs `serving`: on a follower, `serving=no` would read like a fault."""
    with Cluster(3, options=["--reserve", "1MiB", "--log-level", "info"]) as cluster:
        leader = cluster.leader()
        wait_until(lambda: any(view.get("serving") == "yes" for view in views(leader)),
                   "the leader logs that it serves")
        for node in cluster.nodes:
            wait_until(lambda node=node: views(node), f"node {node.number} logs its view")
            for view in views(node):
                check(("serving" in view) == (view["leads"] == "yes"),
                      f"node {node.number}: {view}")
    return "followers do not log serving"
