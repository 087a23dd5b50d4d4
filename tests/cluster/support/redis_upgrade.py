"""The Redis port through an upgrade from the release before."""
from api import ApiError
from harness import Cluster, check, free_port, wait_until
from redis_port import Wire, is_error

BEFORE = "tenured_before"
NOW = "tenured"


def upgrade_redis(before=BEFORE, before_format=1):
    """The Redis port waits for the last old node; until its first write `redis:0` is anybody's."""
    with Cluster(4, program=before, tls=False, ready=False) as cluster:
        *upgraded, last, newcomer = cluster.nodes
        cluster.start([*upgraded, last])
        ports = [open_redis_port(cluster, node) for node in upgraded]
        for leader in (last, upgraded[0]):
            def leads(leader=leader):
                cluster.cli(leader, "cluster", "transfer", leader.status()["node_id"])
                return cluster.leader() is leader
            wait_until(leads, f"node {leader.number} leads")
            for port in ports:
                for command in (("SET", "lock", "v", "NX", "PX", 600000), ("GET", "lock")):
                    reply = ask_redis(port, *command)
                    check(is_error(reply, "INCOMPATIBLE"), f"{command}: {reply!r}")
            for node in (*upgraded, last):
                check(take_natively(node) == "GRANTED", f"node {node.number} serves redis:0")
        cluster.digests()
        open_redis_port(cluster, last)
        wait_until(lambda: ask_redis(ports[0], "SET", "lock", "v", "NX", "PX", 600000) == "OK",
                   "the port serves")
        reply = ask_redis(ports[0], "SET", "native", "a", "NX", "PX", 600000)
        check(reply is None, f"the native lease still stands: {reply!r}")
        newcomer.start(join=cluster.entrance(last))
        cluster.wait_ready([newcomer])
        wait_until(lambda: newcomer.status()["role"] == "spare", "an old node gets no log")
        for node in cluster.nodes:
            check(take_natively(node) == "DENIED", f"node {node.number} keeps out of redis:0")
        with newcomer.api() as api:
            check(api.take("box", owner="a", ttl_ms=1000)["outcome"] == "GRANTED", "it serves")
        check(last.stop() == 0, "stops")
        last.program, last.options = before, []
        last.start()
        code = last.process.wait(20.0)
        last.process = None
        check(code == 3 and f"version 3, this node knows version {before_format}" in last.tail(3),
              f"exit {code}: {last.tail(3)}")
    return "INCOMPATIBLE under either leader, served after the last node, then no way back"


def open_redis_port(cluster, node):
    """Upgrades the node; returns its Redis port."""
    port = free_port()
    check(node.stop() == 0, f"node {node.number} stops in order")
    node.program, node.options = NOW, ["--redis", f"127.0.0.1:{port}"]
    cluster.restart(node)
    return port


def ask_redis(port, *command):
    """The first reply that is not TRYAGAIN."""
    replies = []
    with Wire(port) as wire:
        def answered():
            replies.append(wire.ask(*command))
            return not is_error(replies[-1], "TRYAGAIN")
        wait_until(answered, f"a reply to {command}")
    return replies[-1]


def take_natively(node):
    """The outcome of a `take` in a namespace of the Redis port, or the code of its error."""
    with node.api() as api:
        try:
            return api.retry(
                lambda: api.take("native", ns="redis:0", owner="a", ttl_ms=600000))["outcome"]
        except ApiError as error:
            return error.code
