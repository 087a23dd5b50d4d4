"""Tokens and access rules through an upgrade."""
from access_bed import TTL_MS, WRONG_TOKEN, as_user, change, open_cluster
from api import ApiError
from harness import check, wait_until
from waiting_claims import with_spare

LEASE = {"key": "k", "owner": "o", "ttl_ms": TTL_MS}


def upgrade(old):
    """`old` is a tenured that knows no policy. It runs a voter first, and then a spare."""
    def refusal(node, method, **parameters):
        with node.api() as api:
            try:
                api.retry(lambda: api.result(method, **parameters))
            except ApiError as error:
                return error
        return None

    def switch(node, program):
        check(node.stop() == 0, f"node {node.number} stops gracefully")
        node.program = program
        node.start()
        wait_until(node.status, f"node {node.number} answers")

    with open_cluster(4) as cluster:
        new, voter = cluster.nodes[0].program, cluster.nodes[2]
        for node in cluster.nodes:
            node.api_port = None
        voter.program = old
        cluster.nodes[3].options += ["--name", "laggard"]
        *_, spare = with_spare(cluster)
        for leader in (cluster.nodes[0], voter):
            cluster.cli(leader, "cluster", "transfer", leader.status()["node_id"])
            wait_until(lambda: cluster.leader() is leader, f"node {leader.number} leads")
            for node in (cluster.nodes[1], spare):
                switch(node, new)  # so that it has to learn that this leader has no policy
                cluster.wait_ready()
            for node in cluster.nodes:
                error = refusal(node, "access_change", action="mode", value="audit")
                check(error and error.code == "INCOMPATIBLE", f"node {node.number}: {error}")
                with as_user(node, 1000) as api:
                    api.retry(lambda: api.result("claim", **LEASE))
        error = refusal(voter, "hello", **{"!token": WRONG_TOKEN})
        check(error.code == "INCOMPATIBLE" and WRONG_TOKEN not in str(error), f"hello: {error}")

        switch(spare, old)
        switch(voter, new)
        cluster.wait_ready()
        wait_until(lambda: all(node.status()["format_common"] >= 4 for node in cluster.nodes[:3]),
                   "the voters know format 4")
        change(voter, "mode", value="audit")
        check(not refusal(spare, "claim", **LEASE), "an old spare under audit")
        error = refusal(voter, "access_change", action="mode", value="enforce")
        check(error and error.code == "INCOMPATIBLE" and "laggard" in str(error), f"{error}")

        switch(spare, new)
        wait_until(lambda: not refusal(voter, "access_change", action="mode", value="enforce"),
                   "enforce")
        switch(spare, old)
        for method, parameters in (("claim", LEASE), ("owner", {"key": "k"})):
            error = refusal(spare, method, **parameters)
            check(error and error.code in ("DENIED", "INTERNAL"), f"an old spare: {error}")
        change(voter, "mode", value="off")
        check(not refusal(spare, "claim", **LEASE), "an old spare serves again")
    return "INCOMPATIBLE beside an old voter; an old spare serves, but not under enforce"
