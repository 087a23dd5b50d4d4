"""client/examples/http/Lock.java against three nodes, through TLS."""
import os

import pytest

from harness import check
from http_examples import EXAMPLES, Example, needs
from http_failover import await_renewals, cluster_with_http_ports, lose_each_node

KEY = 'a "quoted\\ key'


def start(cluster, urls, seconds):
    return Example(cluster, ["java", f"{EXAMPLES}/Lock.java", KEY, str(seconds)],
                   {"PATH": os.environ["PATH"], "TENURE_HTTP": ",".join(urls),
                    "TENURE_TOKEN_FILE": cluster.token_file(f"app{seconds}", "lock", "default")})


@pytest.mark.silence
@pytest.mark.parametrize("fault", ["kill", "pause"])
def case_json_example_java(fault):
    """A holder and a waiter outlast the loss of each node. Then the holder loses its key."""
    needs("javac")
    with cluster_with_http_ports() as (cluster, urls), start(cluster, urls, 600) as holder:
        token = holder.token()
        with start(cluster, urls, 0) as waiter:
            lose_each_node(cluster, fault, lambda node: check(
                await_renewals(node, 1) == {token} and holder.works(), "the lock was lost"))
            with cluster.leader().api() as api:
                api.take(KEY, owner="other", ttl_ms=1000)
                check(holder.process.wait(30) == 1 and not holder.works(), "a loss is not reported")
                check(waiter.token() > token and waiter.process.wait(30) == 0, "the waiter failed")
                check(api.owner_of(KEY) is None, "the lease was not released")


def case_json_example_java_alone():
    """Without an answer the holder stops by its own clock."""
    needs("javac")
    with cluster_with_http_ports() as (cluster, urls), start(cluster, urls, 600) as holder:
        holder.token()
        for node in cluster.nodes:
            node.kill()
        check(holder.process.wait(30) == 1 and not holder.works(), "a loss is not reported")
