"""A format that the state has reached stays usable, whatever a member reports later."""
import pytest

from harness import Cluster, check, free_port, wait_until
from redis_port import is_error
from redis_upgrade import BEFORE, NOW, ask_redis


@pytest.mark.timeout(240)
def case_format_reached():
    """A voter returns on an older release after the first Redis lock. Voters and a spare go on."""
    with Cluster(4, tls=False, ready=False) as cluster:
        *voters, spare = cluster.nodes
        old = voters[2]
        ports = {node: free_port() for node in cluster.nodes if node is not old}
        for node, port in ports.items():
            node.options = ["--redis", f"127.0.0.1:{port}"]
        spare.options.append("--no-vote")
        cluster.start(voters)
        spare.start(join=voters[0].address)
        wait_until(spare.is_member, "the spare is a member")
        for program, common in (BEFORE, [1]), (NOW, range(3, 99)):
            check(old.stop() == 0, "it stops in order")
            old.program = program
            cluster.restart(old)
            wait_until(lambda: all(node.status()["format_common"] in common for node in ports),
                       f"the format of {program} is reported")
            for port in ports.values() if program == BEFORE else ():
                reply = ask_redis(port, "SET", "early", "v", "NX", "EX", 600)
                check(is_error(reply, "INCOMPATIBLE"), f"before the format is reached: {reply!r}")
        check(old.stop() == 0, "it stops in order")
        check(ask_redis(ports[voters[0]], "SET", "first", "v", "NX", "EX", 600) == "OK", "a lock")

        # The lock's entry stops the older release for good, perhaps before it has told anybody its
        # format. So the voters, which could send that entry, wait until the spare has heard.
        for node in voters[:2]:
            node.pause()
        old.program = BEFORE
        old.start()
        wait_until(lambda: spare.status()["format_common"] == 1, "the spare has heard")
        for node in voters[:2]:
            node.resume()
        wait_until(lambda: all(node.status()["format_common"] == 1 for node in ports),
                   "the older release has reported its format", 60, 0.1)
        for node, port in ports.items():
            for restart in (False, True):
                if restart:
                    node.kill()
                    cluster.restart(node)
                key = f"lock-{node.number}-{restart}"
                ask_redis(port, "SET", key, "v", "NX", "EX", 600)
                reply = ask_redis(port, "GET", key)
                check(reply in ("v", b"v"), f"node {node.number}: {reply!r}")
        code, _, err = cluster.cli(spare, "cluster", "set", "standbys", "1")
        check(code == 0, f"an operation of format 2: {err}")
