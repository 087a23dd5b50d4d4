"""Access rules: who may call what on which port, and what a revocation ends."""
import contextlib
import json
import os
import re
import time
import types

import pytest

from access_bed import (TTL_MS, Token, as_user, basic, change, denial, grant, http_call,
                        http_connection, http_get, logged, metric, open_cluster, redis_with, spread,
                        with_token)
from console import ROOT
from harness import check, check_time, equal_digests, wait_until
from redis_port import Wire, is_error
from waiting_claims import with_spare

ROLES = ["anyone", "read", "lock", "take", "manage", "admin", "redis"]
GRANTED = ROLES[:-2]
KEY = {"key": "k", "owner": "o"}
LEASE = {**KEY, "ttl_ms": TTL_MS}

# What docs/access.md promises: (method, the role that it needs, its parameters beside `ns`).
# A method of the node that is missing here fails the test.
CALLS = [
    *((name, "anyone", {}) for name in
      ("hello", "status", "members", "metrics", "namespaces", "cluster_settings", "whoami")),
    ("close_channel", "anyone", {"!channel": 7, "channel_ms": 0}),
    *((name, "read", {}) for name in ("list", "count", "queues", "watch")),
    *((name, "read", {"key": "k"}) for name in ("owner", "describe")),
    *((name, "lock", LEASE) for name in ("claim", "acquire", "renew")),
    ("renew", "lock", {**LEASE, "reestablish": True}),
    *((name, "lock", KEY) for name in ("withdraw", "release")),
    ("renew_all", "lock", {"owner": "o", "ttl_ms": TTL_MS}),
    ("release_all", "lock", {"owner": "o"}),
    *((name, "take", LEASE) for name in ("take", "heartbeat")),
    ("claim", "take", {**LEASE, "destroy": True}),
    ("purge", "manage", {}),
    ("swap", "redis", {}),  # only the Redis port may call it
    *((name, "admin", {}) for name in (
        "cluster_init", "cluster_transfer", "cluster_remove", "cluster_replace", "cluster_leave",
        "cluster_set", "cluster_invite", "cluster_invites", "cluster_revoke", "cluster_rotate_keys",
        "cluster_rotate_authority", "snapshot", "access_change", "access_token", "access_show")),
]

# (the role that it needs, a command of the Redis port)
COMMANDS = [
    ("anyone", ["PING"]),
    ("anyone", ["SENTINEL", "MASTERS"]),
    *(("read", [name, "k"]) for name in ("GET", "EXISTS", "PTTL", "TTL")),
    ("read", ["SCAN", "0"]),
    ("read", ["WATCH", "swapped"]),
    ("anyone", ["MULTI"]),
    ("anyone", ["SET", "swapped", "v", "PX", TTL_MS]),  # an expiry would abort the next EXEC
    ("lock", ["EXEC"]),
    ("read", ["TENURE.TOKEN", "k", "v"]),
    ("lock", ["SET", "held", "v", "NX", "PX", TTL_MS]),
    ("lock", ["EVALSHA", "1cac51482acf5858da00f6d685d68f886cd6b6b2", 1, "k", "v", 1000]),
    ("lock", ["EVALSHA", "c3f8721cbb97f72bc19e972846bd7aaf91901658", 1, "k", "v"]),
    ("lock", ["EVALSHA", "eb0c00d98f6f33b4262419a509002884540f30be", 1, "k", "v", 1, 1000]),
    ("read", ["EVAL", "return redis.call('get', KEYS[1])", 1, "k"]),
    ("lock", ["EVAL", "return redis.call('set', KEYS[1], 'v', 'px', 1000)", 1, "scripted"]),
    ("take", ["DEL", "absent"]),
    ("take", ["EVALSHA", "48111cded9ef1f6ecd1e35ab865a7984a4075199", 1, "box", "gw", 1000]),
    ("take", ["EVALSHA", "aa85cd897a8c7c71826d2b22614c3ebc17cf8d38", 1, "box", "gw", 1000, 0]),
]


@pytest.mark.time_bound
@pytest.mark.timeout(180)
def case_access():
    """One cluster with a spare, through all modes."""
    with open_cluster(4, ["--snapshot-entries", "100"]) as cluster:
        leader, follower, spare = with_spare(cluster)
        check_modes(leader, spare)
        check_first_streams(cluster, leader, spare)
        with revoked_at_redis_port(leader, spare):
            count = play_matrix(cluster, follower, spare)
        check_owner_prefix(leader, spare)
        check_names_are_hidden(leader, spare)
        check_values_are_hidden(leader)
        slowest_s = max(check_revocation(leader, node, node is not spare)
                        for node in (follower, spare))
        check_restarts(cluster, leader, follower, spare)
        equal_digests(cluster.nodes[:3])
    check_time(slowest_s < 1, f"a revocation took {slowest_s:.2f} s")
    return f"{count} calls judged; a revocation ended everything within {slowest_s * 1000:.0f} ms"


def check_first_streams(cluster, leader, spare):
    """A spare has to ask the leader for changes before its first stream. HTTP waits for that."""
    grant(leader, "follower", "read", "default")
    token = Token(leader, "follower")
    for path in ("observe?key=k", "watch"):
        check(spare.stop() == 0, "the spare stops")
        cluster.restart(spare)
        spread([spare], token.version)
        with http_connection(spare) as connection:
            connection.request("GET", f"/v1/{path}",
                               headers={"Authorization": f"Bearer {token.secret}"})
            reply = connection.getresponse()
            check(reply.status == 200 and reply.readline().startswith(b"event: "),
                  f"the first {path} at a spare: {reply.status}")


def methods_of_the_node():
    with open(os.path.join(ROOT, "client", "protocol", "methods.c"), encoding="ascii") as file:
        return set(re.findall(r'\[PROTO_METHOD_\w+\] =\s*{\s*"(\w+)"', file.read()))


def check_modes(leader, node):
    """Rules bind a user only under `enforce`, a token always, and the administrator never."""
    def claim(api):
        return denial(api.call("claim", ns="modes", **LEASE))

    check("access_mode" not in node.status(), "a cluster without a policy shows none")
    token = Token(leader, "nobody")
    spread([node], token.version)
    with as_user(node, 999) as user, with_token(node, token) as guest, node.api() as root:
        for mode, audited in (("off", 0), ("audit", 1), ("enforce", 1)):
            spread([node], change(leader, "mode", value=mode))
            wanted = "uid 999 lacks the role lock in namespace modes" if mode == "enforce" else None
            check(claim(user) == wanted, f"a user under {mode}")
            check(claim(guest) == "principal nobody lacks the role lock in namespace modes",
                  f"a token under {mode}")
            check(claim(root) is None, f"the administrator under {mode}")
            check(denial(user.call("purge", ns="modes")), f"a user's purge under {mode}")
            check(metric(node, "tenure_access_audited_total") == audited, f"the count of {mode}")
        check("name must be 1..64 bytes" in denial(guest.call("list", ns="Modes")), "a bad name")
        spread([node], change(leader, "bind_gid", principal="group", value="998"))
        spread([node], grant(leader, "group", "lock", "modes"))
        with as_user(node, 999, gid=998) as member:
            check(claim(member) is None, "a member of the group")
            rows = [(row["kind"], row["value"]) for row in member.result("whoami")["policy"][2:]]
            check(rows == [("caller", "uid 999"), ("gid", "998"), ("rule", "lock")], f"{rows}")
    check('address="uid 999" namespace=modes' in logged(node, "access_audit")[0], "the audit's log")
    check(logged(node, "access_denied") and logged(leader, "access_changed"), "the log")
    with open(leader.log_path, encoding="utf-8") as log:
        check(token.secret[7:] not in log.read(), "a token is in the log")


def play_matrix(cluster, voter, spare):
    """Plays every method with every role on every port. Returns the number of calls."""
    missed = methods_of_the_node() ^ {name for name, _, _ in CALLS}
    check(not missed, f"CALLS and the table of methods differ in {missed}")
    count = 0
    for uid, role in enumerate(GRANTED, 1000):
        name = f"has-{role}"
        grant(voter, name, "manage", "app")  # which must not count in app:1
        for namespace in ("app:*", "redis:0") if role != "anyone" else ():
            grant(voter, name, role, namespace)
        change(voter, "bind_uid", principal=name, value=str(uid))
        token = Token(voter, name)
        spread(cluster.nodes, token.version)
        for node in (voter, spare):
            ports = {"socket": as_user(node, uid), "socket with a token": with_token(node, token)}
            if node is voter:  # a spare has no certificate for the port
                ports["network port"] = node.remote(token.path)
            for port, api in ports.items():
                with api:
                    count += play_protocol(api, role, f"{role} at the {port} of {node.number}")
            count += play_http(node, token, role)
            with redis_with(node, token) as wire:
                count += play_redis(wire, role, name)
    for role in GRANTED:  # whoever gives no token at the Redis port
        if role != "anyone":
            spread([spare], grant(voter, "redis", role, "redis:*"))
        with Wire(spare.redis_port) as wire:
            count += play_redis(wire, role, "redis")
    return count


def allows(role, needed):
    return ROLES.index(role) >= ROLES.index(needed)


def with_namespace(needed, parameters):
    return {"ns": "app:1", **parameters} if needed in GRANTED[1:] else parameters


def play_protocol(api, role, who):
    for method, needed, parameters in sorted(CALLS, key=lambda call: call[0] == "watch"):
        api.send(method, **with_namespace(needed, parameters))
        message = api.message()
        error = message[2] if message[0] == 1 else None
        if allows(role, needed):
            check(not error, f"{who}: {method}: {error}")
            continue
        check(error and error["code"] == "DENIED", f"{who}: {method}: {message}")
        words = ("only for " if needed not in GRANTED else
                 f"principal has-{role} lacks the role {needed} in namespace app:1")
        check(error["detail"].startswith(words), f"{who}: {method}: {error}")
    return len(CALLS)


def play_http(node, token, role):
    for method, needed, parameters in CALLS:
        with http_connection(node) as connection:
            parameters = with_namespace(needed, parameters)
            if method.startswith("release"):
                parameters = {**parameters, "index": "0"}
            reply = http_call(connection, token, method, parameters)
            if method.startswith("release") and reply.status == 503:  # OVERTAKEN
                parameters["index"] = json.load(reply)["error"]["index"]
                reply = http_call(connection, token, method, parameters)
            status = reply.status
        wanted = ((404,) if needed not in GRANTED[1:] else
                  (200, 409) if allows(role, needed) else (403,))
        check(status in wanted, f"{role} over HTTP at node {node.number}: {method}: {status}")
    return len(CALLS)


def play_redis(wire, role, principal):
    for needed, command in COMMANDS:
        reply = wire.ask(*command)
        if allows(role, needed):
            check(not hasattr(reply, "code"), f"{role}: {command}: {reply}")
        elif command == ["EXEC"] and not allows(role, "read"):
            check(reply is None, f"a transaction whose WATCH was denied: {reply}")
        else:
            check(reply == f"NOPERM principal {principal} lacks the role {needed} in namespace "
                  "redis:0", f"{role}: {command}: {reply}")
    return len(COMMANDS)


def check_owner_prefix(leader, node):
    grant(leader, "host1", "take", "*", owner="host1:")
    token = Token(leader, "host1")
    spread([node], token.version)
    with with_token(node, token) as api, redis_with(node, token) as wire:
        for method, needed, parameters in CALLS:
            if "owner" in parameters:
                check(denial(api.call(method, **parameters)) ==
                      'principal host1 may write in namespace default only as an owner that begins '
                      'with "host1:"', f"{method} as another owner")
                api.result(method, **{**parameters, "owner": "host1:7"})
        api.result("list", owner="other")
        check(wire.ask("SET", "prefixed", "v", "NX", "PX", 100) == "OK", "a Redis lock's value")


def check_names_are_hidden(leader, node):
    """More hidden namespaces than fit two pages stand before the one that the caller may read."""
    grant(leader, "tenant", "read", "shown")
    token = Token(leader, "tenant")
    spread([node], token.version)
    login = basic("tenant", token.secret)
    with leader.api() as root, with_token(node, token) as api, with_token(node, token) as watcher, \
            http_connection(node) as page:
        watcher.send("watch")
        watcher.message()
        page.request("GET", "/api/events", headers=login)
        events = page.getresponse()
        while b'"live":true' not in events.readline().replace(b" ", b""):
            pass
        for namespace in [*(f"private{number}" for number in range(130)), "shown", "zzz"]:
            root.claim("k", ns=namespace, owner="o", ttl_ms=TTL_MS)
        while not (changes := watcher.message()[2]["changes"]):
            pass
        check([one["ns"] for one in changes] == ["shown"], f"a watch of everything: {changes}")
        while not (line := events.readline()).startswith(b'data: {"changes"'):
            pass
        check(b"shown" in line and b"private" not in line and b"zzz" not in line, f"events: {line}")
        rows = api.result("namespaces")["namespaces"]
        check([row["namespace"] for row in rows] == ["shown"], f"namespaces: {rows}")
    for headers, wanted in ((login, ["shown"]), ({}, [])):
        _, body = http_get(node, "/api/leases?limit=1", headers)
        check([lease["ns"] for lease in json.loads(body)["leases"]] == wanted
              and "private" not in body and "zzz" not in body, f"the dashboard's search: {body}")
        for path in ("history", "namespaces", "owners", "leases?namespace=zzz"):
            status, body = http_get(node, f"/api/{path}", headers)
            check(status == 200 and "private" not in body and "zzz" not in body, f"{path}: {body}")
        counts = json.loads(http_get(node, "/api/owners", headers)[1])["counts"]
        check(sum(counts.values()) == len(wanted), f"the owners: {counts}")
    remote = types.SimpleNamespace(socket_path=leader.cluster.url([leader], token.path))
    listed = leader.cluster.cli_json(remote, "list", "--all-namespaces")[1]
    check([lease["namespace"] for lease in listed["leases"]] == ["shown"], f"list: {listed}")
    check(http_get(node, "/api/leases", basic("other", token.secret))[0] == 401, "another name")
    spread([node], grant(leader, "http", "read", "zzz"))
    check("zzz" in http_get(node, "/api/leases")[1], "the principal http")


def check_values_are_hidden(leader):
    """A script of a caller without the role `read` does not see the lock. This one would crash its
    process if it did, which the log would show."""
    grant(leader, "keeper", "lock", "redis:0")
    keeper, stranger = Token(leader, "keeper"), Token(leader, "stranger")
    spread([leader], stranger.version)
    script = ("if redis.call('get', KEYS[1]) == 'secret' then "
              "local t = {} for i = 1, 40 do t = {t, t} end cjson.encode(t) end")
    with redis_with(leader, keeper) as own, redis_with(leader, stranger) as other:
        check(own.ask("SET", "hidden", "secret", "NX", "PX", TTL_MS) == "OK", "the lock")
        reply = other.ask("EVAL", script, 1, "hidden")
    check(is_error(reply, "NOPERM"), f"a script without the role read: {reply}")
    check(not logged(leader, "redis_lua_lost"), "the script has seen the value")


def check_revocation(leader, node, has_network):
    """Returns the time from the request to revoke until all that a token had open has ended."""
    grant(leader, "leaver", "lock", "*")
    token, other = Token(leader, "leaver"), Token(leader, "leaver")
    spread([node], other.version)
    held = {"ns": f"revoked{node.number}", "key": "held", "ttl_ms": TTL_MS}
    with contextlib.ExitStack() as stack:
        def connect(remote=has_network):
            return stack.enter_context(node.remote(token.path, timeout_s=30.0) if remote
                                       else with_token(node, token, 30.0))

        root, survivor = map(stack.enter_context, (leader.api(), with_token(node, other, 30.0)))
        root.result("claim", owner="root", **held)
        idle = connect()
        waiters, watchers = [connect(), connect(False)], [connect(), connect(False)]
        idle.result("claim", **{**held, "key": "own"}, owner="leaver")
        for api, method in ((waiters[0], "acquire"), (waiters[1], "claim"), (survivor, "claim")):
            api.send(method, owner=method, wait_ms=50000, deadline_ms=55000, **held)
        for api, parameters in zip(watchers, ({}, {"ns": held["ns"]})):
            api.send("watch", **parameters)
            api.message()
        wire = stack.enter_context(redis_with(node, token))
        page = stack.enter_context(http_connection(node))
        page.request("GET", "/api/events", headers=basic("leaver", token.secret))
        streams = [page.getresponse(),
                   http_call(stack.enter_context(http_connection(node)), token, "watch", held)]
        wait_until(lambda: root.result("describe", ns=held["ns"], key="held")["waiting"] == 1,
                   "the acquire has its ticket")

        start_s = time.monotonic()
        change(leader, "revoke_token", value=token.id)
        for api in waiters + watchers:
            while (message := api.message())[0] != 1:
                pass
            check(message[2]["detail"] == "the token is wrong or was revoked", f"{message}")
        for stream in streams:
            stream.read()
        check(denial(idle.call("status")), "an open connection")
        check(is_error(wire.ask("GET", "k"), "NOPERM"), "an open connection of the Redis port")
        took_s = time.monotonic() - start_s

        check(root.owner_of("own", ns=held["ns"]), "a revocation ends no lease")
        wait_until(lambda: root.result("describe", ns=held["ns"], key="held")["waiting"] == 0,
                   "the ticket is withdrawn")
        root.result("release", ns=held["ns"], key="held", owner="root")
        check(survivor.receive()[1].result["outcomes"][0]["outcome"] == "GRANTED",
              "the principal's other token goes on waiting")
        survivor.send("watch", ns=held["ns"])
        survivor.message()
        change(leader, "revoke", principal="leaver", ns="*")
        check("lacks the role read" in denial(survivor.receive()[1]), "a revoked rule ends a watch")
    change(leader, "remove", principal="leaver")
    return took_s


@contextlib.contextmanager
def revoked_at_redis_port(leader, node):
    """The port closes a revoked token's connections, unless they log in again. That takes 10 s,
    which the caller can use."""
    grant(leader, "rotator", "read", "redis:0")
    old, new = Token(leader, "rotator"), Token(leader, "rotator")
    spread([node], new.version)
    with redis_with(node, old) as renewed, redis_with(node, old) as idle, \
            redis_with(node, old) as busy:
        busy.ask("ECHO", "x" * 20000)  # more than a client may send before it logs in
        change(leader, "revoke_token", value=old.id)
        wait_until(lambda: is_error(busy.ask("GET", "k"), "NOPERM"), "the revocation arrives")
        check(busy.ask("PING") == "PONG", "the connection has time to log in again")
        check(renewed.ask("AUTH", new.secret) == "OK", "a login with the next token")
        yield
        for wire in (idle, busy):
            wire.socket.settimeout(30)
            check(wire.rest() == b"", "the port closes the connection")
        check(renewed.ask("GET", "absent") is None, "the connection with the next token stays")
    change(leader, "remove", principal="rotator")


def check_alone(node):
    """Without a leader a voter denies no watch, and a stop denies no held call."""
    node.start()
    check(wait_until(node.status, "the node answers")["access_mode"] == "enforce", "no snapshot")
    with as_user(node, 2999) as watcher, as_user(node, 2999, timeout_s=60.0) as api:
        watcher.send("watch")
        message = watcher.message()  # It is served only if the snapshot has the whole log.
        check(message[0] == 2 or message[2]["status"] == "NO_LEADER",
              f"a watch without a leader: {message}")
        api.send("claim", deadline_ms=55000, **LEASE)
        api.result("status")
        check(node.stop() == 0, "the node stops")
        error = api.receive()[1].error
        check(error.names["status"] == "CLOSING", f"a held call at a stop: {error}")


def check_restarts(cluster, leader, follower, spare):
    """A node that starts without a leader has no current policy. It must neither serve nor deny."""
    wanted = {"ns": "restart", "owner": "o", "ttl_ms": TTL_MS}
    grant(leader, "late", "lock", "restart")
    spread(cluster.nodes, change(leader, "bind_uid", principal="late", value="2000"))
    follower.kill()
    change(leader, "unbind_uid", principal="late", value="2000")
    change(leader, "bind_uid", principal="late", value="2001")
    others = [node for node in cluster.nodes if node not in (follower, spare)]
    spare.kill()
    for node in others:
        node.kill()
    check_alone(follower)
    with contextlib.ExitStack() as stack:
        pending = []
        for node in (follower, spare):
            node.start()
            wait_until(node.status, f"node {node.number} answers")
            for uid in (2000, 2001):
                api = stack.enter_context(as_user(node, uid, timeout_s=60.0))
                api.result("status")
                error = api.call("claim", key="early", deadline_ms=50, **wanted).error
                check(error and error.code == "UNAVAILABLE", f"without a policy: {error}")
                api.send("claim", key=f"{node.number}-{uid}", deadline_ms=55000, **wanted)
                pending.append((uid, api))
            with as_user(node, 2001) as impatient:
                impatient.send("claim", key="abandoned", deadline_ms=55000, **wanted)
        for node in others:
            node.start()
        for uid, api in pending:
            reply = api.receive()[1]
            check(denial(reply) if uid == 2000 else not reply.error, f"uid {uid}: {reply.error}")
    cluster.wait_ready()
    with leader.api() as root:
        keys = [lease["key"] for lease in root.result("list", ns="restart")["leases"]]
    check(len(keys) == 2 and all(key.endswith("-2001") for key in keys), f"granted: {keys}")
