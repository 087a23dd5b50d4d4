"""A call that was given up takes effect before its caller's next answered request, or never. Each
case forces one order of events; tests/holders draws them."""
import contextlib
import socket
import time

import msgpack
import pytest

from cuts import set_cut
from ephemeral_nodes import Sidecar, invite
from harness import Cluster, check, wait_until
from http_api import HTTP, HttpApi
from ordered_writes import connect, end_of, half_close
from redis_port import Wire, await_port, encode, redis_cluster

TTL_MS = 600_000
SHORT_MS = 20_000
PATIENT = {"deadline_ms": 30_000}

ABANDONED = {
    "release": {"key": "k", "owner": "a"},
    "release_all": {"owner": "a"},
    "claim": {"key": "k", "owner": "a", "ttl_ms": SHORT_MS},
    "renew": {"key": "k", "owner": "a", "ttl_ms": SHORT_MS},
    "take": {"key": "k", "owner": "earlier name", "ttl_ms": SHORT_MS},
    "purge": {},
}
NEXT = {
    "claim": {"key": "k", "owner": "a", "ttl_ms": TTL_MS},
    "renew": {"key": "k", "owner": "a", "ttl_ms": TTL_MS},
    "renew_all": {"owner": "a", "ttl_ms": TTL_MS},
    "owner": {"key": "k"},
}

# redis-py's scripts, which the port has built in.
RELEASE = ("EVALSHA", "c3f8721cbb97f72bc19e972846bd7aaf91901658", 1)
REACQUIRE = ("EVALSHA", "1cac51482acf5858da00f6d685d68f886cd6b6b2", 1)


@contextlib.contextmanager
def paused(node):
    def is_stopped():
        with open(f"/proc/{node.process.pid}/stat", encoding="ascii") as stat:
            return stat.read().rpartition(")")[2].split()[0] == "T"
    node.pause()
    wait_until(is_stopped, "the node has stopped", pause_s=0.001)
    yield
    node.resume()


def is_long(lease):
    return bool(lease and lease["owner"] == "a" and lease["ms_left"] > SHORT_MS)


def says_held(verb, result):
    if verb == "owner":
        return is_long(result["leases"][0])
    if verb == "renew_all":
        return result["count"] == 1
    return result["outcomes"][0]["outcome"] in ("GRANTED", "RENEWED")


def result_of(api, wanted):
    while True:
        number, reply = api.receive()
        if number == wanted:
            check(not reply.error, f"{reply.error}")
            return reply.result


@pytest.mark.quick
@pytest.mark.silence
@pytest.mark.parametrize("connection", ["open", "new", "flooded", "in_a_storm"])
@pytest.mark.slow
def case_abandoned_at_the_socket(connection):
    """A paused node gets a write, its hang-up and the next request, and reads that one first."""
    harmed = []
    with Cluster(3) as cluster:
        node = cluster.followers()[0]
        for late, verb in ((late, verb) for late in ABANDONED for verb in NEXT):
            names = {"ns": f"{late}-{verb}", **PATIENT}
            with node.api(40) as api, node.api() as first, node.api() as flood:
                first.retry(lambda: first.result("claim", **NEXT["claim"], **names))
                with paused(node):
                    if connection == "flooded":
                        flood.socket.sendall(1100 * b"\x94\x00\x01\xa5hello\x80")
                        for _ in range(40):  # more than its share of such a turn
                            first.send("owner", key="other")
                    for _ in range(300 if connection == "in_a_storm" else 0):
                        node.api().close()  # more than a turn accepts
                    api.send("hello")
                    with first if connection in ("open", "flooded") else node.api() as given_up:
                        given_up.send(late, **ABANDONED[late], **names)
                    number = api.send(verb, **NEXT[verb], **names)
                believes = says_held(verb, result_of(api, number))
                api.take("later", owner="b", ttl_ms=TTL_MS, **names)
                if believes and not is_long(api.owner_of("k", **names)):
                    harmed.append(names["ns"])
    check(not harmed, f"a call that was given up undid the next: {harmed}")


@pytest.mark.quick
@pytest.mark.silence
@pytest.mark.slow
def case_release_and_exit():
    """A release is served although its program has gone, also beside its owner's other calls. A
    program that only closes its sending side gets the replies that need no commit."""
    with Cluster(3) as cluster:
        node = cluster.followers()[0]
        with node.api() as api:
            for key in map(str, range(5)):
                api.retry(lambda: api.claim(key, owner="a", ttl_ms=TTL_MS))
                with paused(node):
                    number = api.send("owner", key=key)
                    with node.api() as exiting:
                        exiting.send("hello")
                        exiting.send("release", key=key, owner="a")
                    asking = node.api()
                    asking.send("count", stale=True)
                    asking.socket.shutdown(socket.SHUT_WR)
                result_of(api, number)
                with asking:
                    check("count" in result_of(asking, 1), "the stale read is answered")
                wait_until(lambda: api.owner_of(key) is None, "the lease is released", 5)


@pytest.mark.silence
@pytest.mark.parametrize("beside", ["one_call", "a_flood", "a_storm"])
@pytest.mark.parametrize("connection", ["open", "new"])
def case_many_releases_and_exit(connection, beside):
    """900 releases in one write are served after a close, although they need several reads."""
    keys = [f"{number:0100}" for number in range(900)]
    with Cluster(1) as cluster:
        node = cluster.nodes[0]
        with node.api() as api, node.api() as neighbour, node.api() as first:
            api.retry(lambda: api.result("claim", keys=keys, owner="a", ttl_ms=TTL_MS))
            with paused(node):
                hellos = 1100 if beside == "a_flood" else 1
                neighbour.socket.sendall(hellos * b"\x94\x00\x01\xa5hello\x80")
                for _ in range(300 if beside == "a_storm" else 0):
                    node.api().close()
                with first if connection == "open" else node.api() as exiting:
                    exiting.socket.sendall(b"".join(
                        msgpack.packb([0, number, "release", {"key": key, "owner": "a"}])
                        for number, key in enumerate(keys, 1)))
            wait_until(lambda: api.result("count")["count"] == 0, "all leases are released", 5)


@pytest.mark.silence
def case_abandoned_by_a_killed_remote_client():
    """A killed client closes no channel. Its successor has the same owner, and asks elsewhere."""
    with Cluster(3, with_api=True) as cluster:
        token_file, (slow, good) = cluster.token_file(), cluster.followers()
        with slow.remote(token_file) as killed, good.remote(token_file) as api:
            channel = {"!channel": 7, "channel_ms": killed.hello["clock_ms"]}
            killed.result("claim", **NEXT["claim"], **channel)
            with paused(slow):
                killed.send("release", **ABANDONED["release"], **channel, **PATIENT)
                killed.close()
                api.result("claim", **NEXT["claim"])
        with slow.api() as api:
            api.take("later", owner="b", ttl_ms=TTL_MS)
            check(is_long(api.owner_of("k")), "the late release has ended the lease")


@contextlib.contextmanager
def held_up(way, cluster, node):
    if way == "peer_link":
        set_cut(cluster, node, True)
        yield
        set_cut(cluster, node, False)
    else:
        with paused(node):
            yield


@pytest.mark.silence
@pytest.mark.parametrize("way", [pytest.param("follower", marks=pytest.mark.quick), "leader",
                                 "peer_link", "same_node"])
@pytest.mark.slow
def case_abandoned_redis_commands(way):
    """Clients hang up, repeat their commands on new connections, and lock or extend again."""
    late = {
        "del": [("DEL", "del")],
        "release": [(*RELEASE, "release", "v")],
        "reacquire": [(*REACQUIRE, "reacquire", "v", SHORT_MS)],
        "pexpire": [("PEXPIRE", "pexpire", SHORT_MS)],
        "script": [("EVAL", "return redis.call('del', KEYS[1])", 1, "script")],
        "replace": [("SET", "replace", "done", "IFEQ", "v", "PX", SHORT_MS), ("PING",)],
        "pipeline": [*20 * [("PEXPIRE", "other", TTL_MS)], ("DEL", "pipeline")],
    }
    with redis_cluster(3, with_proxies=way == "peer_link") as cluster:
        slow, good = cluster.followers()
        slow = cluster.leader() if way == "leader" else slow
        good = slow if way == "same_node" else good
        for node in cluster.nodes:
            await_port(node.redis_port)
        stuck = {key: Wire(slow.redis_port) for key in late}
        again = {key: Wire(good.redis_port) for key in late}
        for key in (*late, "other"):
            check(stuck["del"].ask("SET", key, "v", "NX", "PX", TTL_MS) == "OK", "the first lock")

        def believers():
            return [key for key, wire in again.items() if [wire.reply() for _ in range(3)][2] == 1]

        with held_up(way, cluster, slow):
            for key, wire in stuck.items():
                wire.socket.sendall(b"".join(encode(*command) for command in late[key]))
            time.sleep(0.02)
            for key, wire in stuck.items():
                wire.socket.shutdown(socket.SHUT_WR)  # the node cannot tell that from a close
                again[key].socket.sendall(
                    encode(*late[key][-1]) + encode("SET", key, "v", "NX", "PX", TTL_MS)
                    + encode(*REACQUIRE, key, "v", TTL_MS))
            held = believers() if good is not slow else None
        held = held or believers()
        for wire in stuck.values():
            wire.rest()
        check({*held, "replace"} == set(late), f"only {held} are locked again")
        harmed = [key for key in held if again[key].ask("PTTL", key) <= SHORT_MS]
        check(not harmed, f"a command that was given up undid the next: {harmed}")


@pytest.mark.silence
def case_redis_commands_and_exit():
    """Commands that have waited long behind a hang-up are served if nobody has written their locks,
    and a read at that node waits for the first. An old SET NX leaves no lock after its repeat."""
    keys = [f"key-{number}" for number in range(300)]
    with redis_cluster(3) as cluster:
        node, other = cluster.followers()
        await_port(node.redis_port)
        with Wire(node.redis_port, timeout_s=60) as wire, Wire(other.redis_port) as elsewhere:
            for key in keys:
                check(wire.ask("SET", key, "v", "NX", "PX", TTL_MS) == "OK", "a lock")
            wire.ask("GET", keys[0])
            with paused(node):
                lock = ("SET", "repeated", "v", "NX", "PX", TTL_MS)
                exiting = send_and_finish(node, *[("DEL", key) for key in keys], lock)
                wire.socket.sendall(encode("GET", keys[0]))
                check([elsewhere.ask(*lock), elsewhere.ask("DEL", "repeated")] == ["OK", 1], "lock")
                time.sleep(0.15)
            check(wire.reply() is None, "the read has overtaken the DEL")
            check([exiting.reply() for _ in keys] == len(keys) * [1], "a DEL was not served")
            check(exiting.reply().startswith("TRYAGAIN"), "the late SET NX is refused")


def send_and_finish(node, *commands):
    wire = Wire(node.redis_port, timeout_s=60)
    wire.socket.sendall(b"".join(encode(*command) for command in commands))
    wire.socket.shutdown(socket.SHUT_WR)
    return wire


@pytest.mark.silence
def case_redis_pipeline_beside_other_locks():
    """Commands behind a hang-up are all served while other clients lock other keys."""
    keys = [f"key-{number}" for number in range(600)]
    with redis_cluster(1) as cluster, contextlib.ExitStack() as stack:
        node = cluster.nodes[0]
        await_port(node.redis_port)
        others = [stack.enter_context(Wire(node.redis_port, timeout_s=60)) for _ in range(8)]
        with paused(node):
            for other in others:
                other.socket.sendall(b"".join(
                    encode("SET", f"{id(other)}-{key}", "v", "NX", "PX", TTL_MS) for key in keys))
            exiting = send_and_finish(node, *[command for key in keys for command in (
                ("SET", key, "v", "PX", TTL_MS), ("DEL", key))])
        replies = [exiting.reply() for _ in range(2 * len(keys))]
        refused = [reply for reply in replies if reply not in ("OK", 1)]
        check(not refused, f"{len(refused)} of {len(replies)} were refused: {refused[:2]}")


@pytest.mark.silence
def case_redis_release_that_only_seems_late():
    """Neither a new leader nor a rival's failed write keeps a release from being served."""
    with redis_cluster(3) as cluster:
        leader, (node, other) = cluster.leader(), cluster.followers()
        await_port(node.redis_port)
        with Wire(node.redis_port) as wire, Wire(other.redis_port) as rival:
            for key in "ab":
                check(wire.ask("SET", key, "v", "NX", "PX", TTL_MS) == "OK", "a lock")
            with paused(node):
                script = "return redis.call('del', KEYS[1])"
                exiting = send_and_finish(node, ("EVAL", script, 1, "a"))
                check(rival.ask(*RELEASE, "a", "other value") == 0, "the rival's write fails")
            check(exiting.reply() == 1, "the release is served after the rival's write")
            with paused(node):
                exiting = send_and_finish(node, (*RELEASE, "b", "v"))
                leader.kill()
            check(exiting.reply() == 1, "the release is served by the next leader")


@pytest.mark.silence
def case_abandoned_redis_pipeline():
    """A pipeline behind a hang-up ends no lock that was extended since, even one that it has set
    itself. Nor does it hold up reads until its end."""
    with redis_cluster(1) as cluster, Wire(cluster.nodes[0].redis_port) as wire:
        node = cluster.nodes[0]
        await_port(node.redis_port)
        for key in map(str, range(20)):
            given_up = send_and_finish(node, ("SET", key, "v", "NX", "PX", SHORT_MS), ("DEL", key))
            time.sleep(int(key) / 50_000)
            believes = wire.ask(*REACQUIRE, key, "v", TTL_MS) == 1
            given_up.rest()
            check(not believes or wire.ask("EXISTS", key), "the DEL has ended the extended lock")
        wire.ask("SET", "k", "v", "NX", "PX", TTL_MS)
        with paused(node):
            given_up = send_and_finish(node, *500 * [(*REACQUIRE, "k", "v", TTL_MS)], ("DEL", "k"))
            wire.socket.sendall(encode("GET", "k"))
        check(wire.reply() == b"v", "the read has waited for the whole pipeline")


@pytest.mark.silence
@pytest.mark.parametrize("way", ["same_node", "other_node"])
def case_abandoned_over_http(way):
    """A client without `index` hangs up on a change of its metadata at once, and claims again.
    Another only hangs up, and its change is served."""
    with Cluster(3, options=HTTP) as cluster, contextlib.ExitStack() as stack:
        token_file, slow = cluster.token_file(), cluster.followers()[0]
        api = connect(stack, slow if way == "same_node" else cluster.leader(), token_file, False)
        near = connect(stack, slow, token_file, False)
        for number in range(10):
            again, gone = ({"key": f"{name}-{number}", "owner": name} for name in ("a", "gone"))
            stuck = [stack.enter_context(HttpApi(slow, token_file, False)) for _ in range(2)]
            for lease in (again, gone):
                check(near.post("claim", ttl_ms=TTL_MS, **lease).status == 200, "the first claim")
            began_s = time.monotonic()
            with paused(slow):
                for connection, lease in zip(stuck, (again, gone)):
                    connection.send_post("claim", ttl_ms=TTL_MS, meta="old", **lease)
                    half_close(connection)
                api.send_post("claim", ttl_ms=TTL_MS, meta="new", **again)
                reply = api.receive() if way == "other_node" else None
            check((reply or api.receive()).status == 200, "the second claim")
            ends = list(map(end_of, stuck))
            is_prompt = time.monotonic() - began_s < 0.24
            leases = near.post("owner", keys=[again["key"], gone["key"]]).json["leases"]
            kept, changed = (lease.get("meta") for lease in leases)
            check(kept == "new", f"the change that was given up undid the claim: {ends}")
            check(changed == "old" or not is_prompt, f"the other change was not served: {ends}")


@pytest.mark.silence
@pytest.mark.parametrize("size", [1, 3])
def case_read_after_a_hang_up_over_http(size):
    """A read at the same node shows a release that was given up, or else that never happens."""
    with Cluster(size, options=HTTP) as cluster, contextlib.ExitStack() as stack:
        token_file, node = cluster.token_file(), cluster.nodes[-1]
        api = connect(stack, node, token_file, False)
        for key in map(str, range(20)):
            index = api.post("claim", key=key, owner="a", ttl_ms=TTL_MS).json["index"]
            crowd = [stack.enter_context(HttpApi(node, token_file, False))
                     for _ in range(1 + int(key) % 2 * 40)]
            with paused(node):
                for other in crowd[1:]:  # so that the release is not parsed in the first turn
                    other.send_post("count")
                crowd[0].send_post("release", key=key, owner="a", index=index)
                half_close(crowd[0])
                api.send_post("owner", key=key)
            seen = api.receive().json["leases"][0]
            for other in crowd:
                end_of(other)
                other.close()
            check(bool(seen) == bool(api.post("owner", key=key).json["leases"][0]), "it came late")


@pytest.mark.silence
@pytest.mark.parametrize("verb", ["claim", "owner"])
@pytest.mark.parametrize("address", ["same", "new"])
def case_abandoned_by_a_sidecar(address, verb):
    """A sidecar dies while the network holds its forwarded release. The caller asks the next."""
    with Cluster(3, with_proxies=True) as cluster:
        token = invite(cluster, cluster.leader())
        old, new = Sidecar(cluster, token), Sidecar(cluster, token)
        old.join()
        with old.api() as api:
            api.retry(lambda: api.result("claim", **NEXT["claim"]))
            set_cut(cluster, old, True)
            api.send("release", **ABANDONED["release"], **PATIENT)
            api.status()
            api.status()  # a later turn, so the forward has left
            old.pause()  # unlike a kill, this resets no link that still holds the release
        new.advertised = old.address if address == "same" else None
        new.join()
        with new.api() as api:
            believes = says_held(verb, api.retry(lambda: api.result(verb, **NEXT[verb])))
            set_cut(cluster, old, False)
            time.sleep(0.3)
            check(believes and is_long(api.owner_of("k")), "the late release has ended the lease")


@pytest.mark.silence
@pytest.mark.parametrize("settle", ["held_up", "in_time"])
def case_settle_of_a_replaced_sidecar(settle):
    """A claim is granted, but given up. Its sidecar sends a settle to take the grant back, and
    dies. What the caller then reads at the next sidecar stays true."""
    with Cluster(1, with_proxies=True) as cluster:
        leader = cluster.leader()
        token = invite(cluster, leader)
        old, new = Sidecar(cluster, token), Sidecar(cluster, token)
        old.join()
        old.serve("first")
        with leader.api() as at_leader, old.api() as at_old:
            with old.api() as given_up, paused(leader):
                given_up.send("claim", **NEXT["claim"], **PATIENT)
                given_up.status()
                given_up.status()  # a later turn, so the forward has left
                old.pause()
            wait_until(lambda: at_leader.owner_of("k"), "the claim is granted")
            set_cut(cluster, old, settle == "held_up")
            old.resume()
            at_old.status()
            at_old.status()  # and so has the settle
            if settle == "in_time":
                wait_until(lambda: not at_leader.owner_of("k"), "the grant is taken back")
            old.pause()
        new.join()
        with new.api() as api:
            believes = says_held("owner", api.retry(lambda: api.result("owner", key="k")))
            check(believes == (settle == "held_up"), "the read shows whether the settle has come")
            set_cut(cluster, old, False)
            time.sleep(0.3)
            check(is_long(api.owner_of("k")) == believes, "the late settle has ended the lease")


@pytest.mark.silence
def case_sidecar_that_missed_a_newcomer():
    """A silent sidecar does not keep a new one from serving, and is served when it is back."""
    with Cluster(3) as cluster:
        token = invite(cluster, cluster.leader())
        silent, new = Sidecar(cluster, token), Sidecar(cluster, token)
        silent.join()
        silent.serve("before")
        with paused(silent):
            new.join()
            new.serve("meanwhile")
        silent.serve("after")
