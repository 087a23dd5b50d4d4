"""What today's clients send beside their locks: probes, SELECT in a script, SENTINEL MASTER."""
import contextlib

import pytest

from harness import check, wait_until
from redis_port import Error, Wire, await_port, is_error, redis_cluster

PROBES = ("CLIENT MAINT_NOTIFICATIONS ON", "CLIENT CAPA redirect", "CLUSTER SLOTS", "COMMAND DOCS",
          "CONFIG SET notify-keyspace-events Eg", "SENTINEL MASTERS", "READONLY")
SELECT = "return {redis.pcall('SELECT', ARGV[1]), redis.call('SET', KEYS[1], 'v', 'PX', 60000)}"


def count_errors(node):
    with node.api() as api:
        return api.result("metrics")["fields"]["tenure_redis_errors_total"]


@pytest.mark.quick
def case_redis_advice_for_deerflow():
    """Other libraries compare the error of CLUSTER with Redis's, to fall back to one server."""
    disabled = "ERR This instance has cluster support disabled"
    with redis_cluster(1) as cluster:
        await_port(port := cluster.nodes[0].redis_port)
        with Wire(port) as wire:
            wire.ask("CLIENT", "SETINFO", "LIB-NAME", "go-redis(,go1.27)")
            reply = wire.ask("CLUSTER", "SLOTS")
            check(reply == disabled, f"another library gets {reply!r}")
            wire.ask("CLIENT", "SETINFO", "LIB-NAME", "redis-py")
            wire.ask("CLIENT", "SETINFO", "LIB-VER", "7.0.0")
            reply = wire.ask("CLUSTER", "SLOTS")
            check(reply.startswith(disabled) and "remove redis_mode: cluster" in reply,
                  f"redis-py gets {reply!r}")
            for key, advice in (("a:e2b-capacity", "Tenure's plugin"), ("a", "one string key")):
                reply = wire.ask("EVAL", "return redis.call('HGET', KEYS[1], 'f')", 1, key)
                check(is_error(reply, "INVALID") and advice in reply, f"{key} gets {reply!r}")


@pytest.mark.quick
def case_redis_probes():
    with redis_cluster(1) as cluster:
        await_port(port := (node := cluster.nodes[0]).redis_port)
        before = count_errors(node)
        with Wire(port) as wire:
            for probe in PROBES:
                check(isinstance(wire.ask(*probe.split()), Error), f"{probe} is offered")
                check(count_errors(node) == before, f"{probe} counts as an error")
            said = wire.ask("EVAL", "redis.call('hincrby', KEYS[1], 'a', 1)", 1, "lock")
            check(is_error(said, "INVALID") and "Tenure" in said, f"Redisson gets: {said}")
            for words in (["HSET", "lock", "a", 1], ["CLIENT", "SETNAME", "a b"],
                          ["SENTINEL", "FAILOVER", "mymaster"]):
                wire.ask(*words)
            check(count_errors(node) == before + 4, "a failure does not count as an error")


@pytest.mark.quick
def case_redis_script_selects():
    with redis_cluster(1) as cluster:
        await_port(port := cluster.nodes[0].redis_port)
        with Wire(port) as wire:
            for database in (0, 1, 15):
                wire.ask("SELECT", database)
                for other in {0, 1, 15, 16, "", "one", f"0{database}"} - {database}:
                    said = wire.ask("EVAL", SELECT, 1, "k", other)
                    check(is_error(said, "INVALID") and wire.ask("GET", "k") is None,
                          f"in {database}, a script that selects {other!r} gets {said}")
                said = wire.ask("EVAL", SELECT, 1, "k", database)
                check(said == ["OK", "OK"] and wire.ask("GET", "k") == b"v", f"it gets {said}")
                for words in (["MULTI"], ["EVAL", SELECT, 1, "queued", database]):
                    wire.ask(*words)
                check((said := wire.ask("EXEC")) == [["OK", "OK"]], f"after MULTI it gets {said}")


@pytest.mark.quick
@pytest.mark.slow
def case_redis_sentinel_gives_up():
    """During a failover a node describes itself as down. Later it sends node-redis to another."""
    def flags():
        with contextlib.suppress(ConnectionError), Wire(last.redis_port) as wire:
            said = wire.ask("SENTINEL", "MASTER", "mymaster")
            return said.code if isinstance(said, Error) else said[said.index(b"flags") + 1].decode()

    with redis_cluster(3) as cluster:
        last, *others = cluster.nodes
        wait_until(lambda: flags() == "master", "the node is up")
        for node in others:
            node.kill()
        first = wait_until(lambda: (said := flags()) != "master" and said, "it is down")
        check(first == "s_down,o_down,master", f"it answers {first} at once")
        wait_until(lambda: flags() == "IDONTKNOW", "it gives up")
        with Wire(last.redis_port) as wire:
            check(is_error(wire.ask("GET", "k"), "TRYAGAIN"), "a direct client is not answered")
        others[0].start()
        wait_until(lambda: flags() == "master", "it is back")
