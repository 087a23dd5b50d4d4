"""The JSON API of real nodes: its verbs, errors, tokens, TLS, waits, streams and limits."""
import base64
import contextlib
import itertools
import json
import os
import shutil
import socket
import ssl
import time

import pytest

import jsonschema
import yaml

from certificates import make_certificate
from harness import Cluster, check, check_time, wait_until
from http_api import HTTP, OPENAPI_PATH, HttpApi, check_schema, openapi, port_of
from http_pages import get

OPENAPI_SCHEMA = "/usr/share/openapi-specification/schemas/v3.0/schema.yaml"
LEASE = {"owner": "a", "ttl_ms": 600000}
TAKE = json.dumps({"key": "guarded", **LEASE})
NO_KEY = '"field":"key","value":"absent","rule":"is required"'


def expect(reply, status, *words):
    check(reply.status == status and all(word in reply.body.decode() for word in words),
          f"expected {status} with {words}, got {reply.status} {reply.body[:400]}")
    return reply.json


def metric(node, name):
    with node.api() as api:
        return api.result("metrics")["fields"][name]


def revoke_tokens(node, principal):
    with node.api() as api:
        api.result("access_change", action="remove", principal=principal)


def check_openapi(node):
    status, served = get(("127.0.0.1", port_of(node)), "/v1/openapi.json")
    if os.environ.get("TENURE_GOLDEN_WRITE"):
        with open(OPENAPI_PATH, "w", encoding="utf-8") as file:
            file.write(served)
    with open(OPENAPI_PATH, encoding="utf-8") as file:
        check(status == 200 and served == file.read(),
              "docs/openapi.json is out of date: run this case with TENURE_GOLDEN_WRITE=1")
    with open(OPENAPI_SCHEMA, encoding="utf-8") as file:
        jsonschema.validate(json.loads(served), yaml.safe_load(file))
    names = {part.split('"')[0] for part in served.split('"#/components/schemas/')[1:]}
    check(names <= set(openapi()["components"]["schemas"]), f"a $ref leads nowhere: {names}")


def check_verbs(api):
    """Calls each method of the OpenAPI file, with a body that its schema allows."""
    called = set()

    def call(verb, status, *words, **params):
        called.add(f"/v1/{verb}")
        content = openapi()["paths"][f"/v1/{verb}"]["post"]["requestBody"]["content"]
        check_schema(params, content["application/json"]["schema"])
        return expect(api.post(verb, **params), status, *words)

    token = call("take", 200, "GRANTED", key="k/ä", meta="10.0.0.7:80", **LEASE)
    token = token["outcomes"][0]["token"]
    check(int(token) > 1 << 60, f"the token {token} is beyond what a double holds")
    call("claim", 409, "HELD", token, key="k/ä", owner="b", ttl_ms=1000)
    call("claim", 409, "GRANTED", "HELD", keys=["free", {"key": "k/ä"}], owner="b", ttl_ms=1000)
    call("renew", 409, "STALE", key="k/ä", if_token=str(int(token) + 1), **LEASE)
    call("renew", 200, "RENEWED", key="k/ä", if_token=token, **LEASE)
    call("heartbeat", 409, "LOST", key="k/ä", **LEASE)
    expect(api.get("owner", key="k/ä", stale="true"), 200, '"meta":"10.0.0.7:80"', '"stale":true')
    binary = base64.b64encode(bytes(range(256))).decode()
    call("take", 200, key="binary", meta_base64=binary, identity="\0\"\n", **LEASE)
    leases = call("owner", 200, keys=["binary", "none"])["leases"]
    check((leases[0]["meta_base64"], leases[0]["identity"], leases[1]) == (binary, "\0\"\n", None),
          f"bytes survive: {leases}")
    permits = [{"key": "pool", "limit": 2, "weight": 2}, {"key": "only", "exclusive": True}]
    call("acquire", 200, key="first", permits=permits, **LEASE)
    call("acquire", 409, "FULL", '"used":2', key="second", permits=permits, wait_ms=20, stay=True,
         **LEASE)
    call("describe", 200, '"ticket"', '"holding":1', key="pool")
    call("describe", 200, '"exclusive":true', key="first")
    resume = call("describe", 200, '"more":true', key="pool", limit=1)["resume"]
    expect(api.get("describe", key="pool", **{"from": resume}), 200, '"holders":[]', "second")
    call("queues", 200, '"key":"pool"')
    call("withdraw", 200, '"count":1', key="second", owner="a")
    expect(api.get("list", limit=1), 200, '"more":true')
    call("list", 200, "first", after="binary", owner="a")
    call("count", 200, '"count":3', owner="a")
    version = call("renew_all", 200, **LEASE)["set_version"]
    call("release", 200, "RELEASED", key="k/ä", owner="a", if_token=token, index=api.index())
    call("release", 409, "NOT_OWNER", key="k/ä", owner="a", if_token=token, index=api.index())
    call("renew_all", 200, "released", set_version=version, **LEASE)
    call("release_all", 200, '"count":2', owner="a", index=api.index())
    call("purge", 200, "count", ns="default")
    missed = set(openapi()["paths"]) - called - {"/v1/watch", "/v1/observe"}
    check(not missed, f"never called: {missed}")


def check_bad_input(api):
    lease = '"key": "guarded", "owner": "a", "ttl_ms": 1000'
    for verb, body, word in (
            ("take", "", "JSON object"), ("take", "[]", "JSON object"),
            ("take", f"{{{lease}}} x", "JSON object"), ("take", "[" * 100000, "JSON object"),
            ("take", f'{{{lease}, "key": "b"}}', "duplicate"),
            ("take", f'{{{lease}, "ttl": 1}}', '"value":"ttl"'),
            ("take", f'{{{lease}, "deadline_ns": 1}}', "not a known parameter"),
            ("take", f'{{{lease}, "stale": true}}', "not part of this operation"),
            ("take", f'{{{lease}, "meta": "a", "meta_base64": "YQ=="}}', "once"),
            ("take", f'{{{lease}, "meta_base64": "Y Q"}}', "base64"),
            ("take", f'{{{lease}, "meta": {{"a": 1}}}}', "a map"),
            ("take", f'{{{lease}, "wait_ms": 60001}}', "wait_ms"),
            ("take", f'{{{lease}, "timeout_ms": 0}}', "timeout_ms"),
            ("take", f'{{{lease}, "permits": [{{"key": "p", "limt": 1}}]}}', "limt"),
            ("renew", f'{{{lease}, "if_token": 7}}', "string of decimal digits"),
            ("renew", f'{{{lease}, "if_token": null}}', "string of decimal digits"),
            ("renew", f'{{{lease}, "if_token": "18446744073709551616"}}', "decimal digits"),
            ("take?ns=other", TAKE, "body of a POST")):
        expect(api.ask("POST", verb, body), 400, "INVALID", word)
    for query, word in (("key=a&key=b", "once"), ("key=a%00b", "control"), ("key=%ff", "UTF-8"),
                        ("keys=a", "POST"), ("key=a&stale=1", "true or false"), ("", NO_KEY),
                        ("key=a&token=b", "not a known parameter")):
        expect(api.ask("GET", f"owner?{query}"), 400, word)
    expect(api.get("observe"), 400, NO_KEY)
    expect(api.ask("POST", "take", '{"owner": "a", "ttl_ms": 1000}'), 400, NO_KEY)
    expect(api.ask("POST", "owner", '{"keys": []}'), 400, "1..10000 keys")
    expect(api.get("watch", **{"from": "abc"}), 400, "resume")
    for verb in "cluster_init", "access_token", "snapshot", "close_channel", "take/", "":
        expect(api.ask("POST", verb, "{}"), 404)
    check(api.get("take", key="guarded", **LEASE).headers["Allow"] == "POST", "GET cannot write")
    expect(api.get("owner", key="guarded"), 200, "[null]")
    expect(api.ask("POST", "count", "\ufeff{}\r\n".encode()), 200)
    unset = {"meta_base64": None, "identity_base64": None}  # as ogen's clients send them
    expect(api.post("claim", key="null", meta="m", **unset, **LEASE), 200)
    expect(api.post("renew", keys=[{"key": "null", **unset}], **LEASE), 200)
    expect(api.post("release", key="null", owner="a", index=api.index(), **unset), 200)


def check_bodies(node, api):
    def exchange(head, *rest):
        with socket.create_connection(("127.0.0.1", port_of(node)), 30) as raw:
            raw.sendall(f"POST /v1/count HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer {api.token}"
                        f"\r\nContent-Type: application/json\r\n{head}\r\n\r\n".encode())
            heard = [raw.recv(4096)[9:12]]
            for part in rest:
                raw.sendall(part)
                heard.append(raw.recv(4096)[9:12])
            return [int(code) for code in heard]

    check(exchange("Expect: 100-continue\r\nContent-Length: 2", b"{}") == [100, 200], "continue")
    check(exchange("Expect: 100-continue\r\nContent-Length: 262145") == [413], "refused unread")
    for head in ("Content-Length: 2\r\nTransfer-Encoding: chunked",
                 "Content-Length: 2\r\nContent-Length: 3", "Authorization: Bearer b"):
        check(exchange(head) == [400], f"{head!r} is ambiguous")
    # A newer libmicrohttpd refuses an unknown coding itself, with 501.
    check(exchange("Transfer-Encoding: gzip") in ([400], [501]), "an unknown coding")
    expect(api.ask("POST", "count", b"{}".ljust(262144)), 200)
    for _ in range(2):  # each request of a connection has the whole limit
        expect(api.ask("POST", "count", iter([b"{", b"}", b" " * 262142])), 200)
    expect(api.ask("POST", "count", iter([b"{}", b" " * 262143])), 413, "256 KiB")


def check_early_refusals(node, token_file):
    """The reply reaches a client that reads only once it has sent more than the sockets hold."""
    body = b" " * (16 << 20)
    for tls in True, False:
        with HttpApi(node, token_file, tls) as api:
            expect(api.ask("POST", "count", body), 413, "256 KiB")
            expect(api.ask("POST", "count", iter([body])), 413, "256 KiB")
            api.send("POST", "count", headers={"Transfer-Encoding": "chunked"})
            api.connection.send(b"40001\r\n" + body[:0x40001] + b"\r\n")  # and no last chunk
            expect(api.receive(), 413, "256 KiB", "TOO_LARGE")
            api.send("POST", "count", body, {"Transfer-Encoding": "gzip"})
            with api.connection.getresponse() as refusal:  # libmicrohttpd 1.0 sends its own page
                check(refusal.status in (400, 501), f"an unknown encoding gives {refusal.status}")
            api.send("POST", "count", body, {"Cookie": "c" * 20000})
            check(api.connection.getresponse().status == 431, "the head is too large")


def check_metrics(node, api):
    names = "calls_total", "calls_invalid_total", "request_duration_seconds_count"

    def read():
        text = get(("127.0.0.1", port_of(node)), "/metrics")[1]
        return [int(text.split(f"\ntenure_{name} ")[1].split()[0]) for name in names]

    before = read()
    for _ in range(20):
        expect(api.get("count"), 200)
    expect(api.get("owner", key=""), 400)
    expect(api.get("owner", no="such"), 400)
    grown = [now - then for now, then in zip(read(), before)]
    check(grown == [23, 2, 20], f"22 calls, and the status that names the port: {grown}")


def check_guards(cluster, api):
    basic = "Basic " + base64.b64encode(f"tests:{api.token}".encode()).decode()
    for authorization in None, basic, "Bearer", f"Bearer {api.token[:-1]}":
        reply = api.ask("POST", "take", TAKE, {"Authorization": authorization})
        expect(reply, 401, "DENIED")
        check(reply.headers["WWW-Authenticate"].startswith("Bearer"), "no prompt for a password")
    expect(api.get("count", {"Authorization": None}, access_token=api.token), 401)
    own = f"localhost:{port_of(cluster.nodes[0])}"
    rebound = {"Host": "other.example", "Origin": "https://other.example"}
    for status, headers in (
            (403, {"Origin": "https://other.example"}), (403, {"Origin": "null"}),
            (403, {"Origin": "https://localhost:1"}), (403, {"Sec-Fetch-Site": "same-site"}),
            (403, rebound), (415, {"Content-Type": "text/plain"}), (415, {"Content-Type": None}),
            (415, {"Content-Type": "text/plain; application/json"})):
        expect(api.ask("POST", "take", TAKE, headers), status)
    reply = api.ask("OPTIONS", "take")
    check(reply.status == 405 and "access-control" not in str(reply.headers).lower(), "no CORS")
    expect(api.get("owner", key="guarded"), 200, "[null]")
    expect(api.get("count", {"Origin": f"https://{own}", "Sec-Fetch-Site": "same-origin"}), 200)
    expect(api.get("count", {"Host": "tenure.svc"}), 200)
    with HttpApi(cluster.nodes[0], cluster.token_file("reader", "read", "jobs")) as reader:
        expect(reader.get("count", ns="jobs"), 200)
        for reply in (reader.post("take", key="k", ns="jobs", **LEASE), reader.get("count"),
                      reader.get("watch", ns="default"), reader.get("observe", key="k")):
            expect(reply, 403, "lacks the role")


def check_waiting(cluster, api, token_file):
    node = cluster.nodes[0]

    def queued(count):
        wait_until(lambda: api.get("describe", key="lock").json["waiting"] == count,
                   f"{count} tickets", 5)

    expect(api.post("acquire", key="lock", **LEASE), 200)
    ask = {"key": "lock", "ttl_ms": 600000, "wait_ms": 60000, "stay": True}
    for tls in True, False:
        with HttpApi(node, token_file, tls) as leaver:
            leaver.send_post("acquire", owner="leaver", **ask)
            queued(1)
        queued(0)
    with HttpApi(node, cluster.token_file("gone", "lock")) as revoked:
        revoked.send_post("acquire", owner="revoked", **ask)
        queued(1)
        revoke_tokens(node, "gone")
        expect(revoked.receive(), 403, "revoked")
        expect(revoked.get("count"), 401)
    with HttpApi(node, token_file) as waiter:
        waiter.send_post("acquire", owner="waiter", **ask)
        wait_until(lambda: b'"waiter"' in api.get("describe", key="lock").body, "a ticket")
        expect(api.post("release", key="lock", owner="a", index=api.index()), 200)
        expect(waiter.receive(), 200, "GRANTED")


def next_changes(stream):
    while not (event := stream.event())[2]["changes"]:
        pass
    return event[1], [(change["change"], change["key"]) for change in event[2]["changes"]]


def check_streams(cluster, api):
    node, token_file = cluster.nodes[0], cluster.token_file("watcher", "read", "jobs")
    with HttpApi(node, token_file) as stream:
        expect(stream.get("watch"), 200)
        start = stream.event()[1]
        api.post("take", key="hidden", **LEASE)
        api.post("take", key="one", ns="jobs", **LEASE)
        resume, changes = next_changes(stream)
        check(changes == [("granted", "one")], f"only what the token may read: {changes}")
    api.post("release", key="one", ns="jobs", owner="a", index=api.index())
    with HttpApi(node, token_file) as stream, HttpApi(node, token_file, tls=False) as observer:
        expect(stream.get("watch", **{"from": "00" * (len(resume) // 2)}), 410, "list_again")
        stream.get("watch", {"Last-Event-ID": resume}, ns="jobs", **{"from": start})
        check(next_changes(stream)[1] == [("released", "one")], "it resumes at the last event")
        observer.get("observe", key="leader", ns="jobs")
        check(observer.event()[2]["leases"] == [None], "no leader yet")
        api.post("take", key="leader2", ns="jobs", **LEASE)
        for owner, ttl_ms in ("x", 600000), ("y", 1000):
            api.post("take", key="leader", ns="jobs", owner=owner, ttl_ms=ttl_ms, meta=owner * 2)
            lease = observer.event()[2]["leases"][0]
            check(lease and lease["meta"] == owner * 2, f"{owner} leads, not {lease}")
        check(observer.event()[2]["leases"] == [None], "the leader's lease has expired")
        for address in "old", "new":
            api.post("acquire", key="leader", ns="jobs", meta=address, **LEASE)
            check(observer.event()[2]["leases"][0]["meta"] == address, "the leader's address")
        began_s = time.monotonic()
        revoke_tokens(node, "watcher")
        for ended in stream, observer:
            last = list(iter(ended.event, None))[-1]
            check(last[0] == "end" and last[2]["error"]["code"] == "DENIED", f"revoked: {last}")
        check_time(time.monotonic() - began_s < 1, "a revocation ends streams within a second")


@pytest.mark.quick
@pytest.mark.time_bound
@pytest.mark.slow
def case_json_api():
    """Every route, through TLS with the cluster's root, on a port that serves plaintext too."""
    with Cluster(1, options=HTTP, ready=False) as cluster:
        cluster.found("--token-floor", str(1 << 61))
        node = cluster.nodes[0]
        cluster.wait_ready()
        check_openapi(node)
        token_file = cluster.token_file()
        with HttpApi(node, token_file) as api:
            check_verbs(api)
            check_bad_input(api)
            check_bodies(node, api)
            check_early_refusals(node, token_file)
            check_metrics(node, api)
            check_guards(cluster, api)
            check_waiting(cluster, api, token_file)
            check_streams(cluster, api)
            with HttpApi(node, token_file) as stream:
                stream.get("watch")
                api.send_post("claim", key="lock", wait_ms=60000, **LEASE)
                wait_until(lambda: metric(node, "tenure_waiting") > 0, "the claim waits")
                check(node.stop() == 0, "a node stops beside a wait and a stream")
                expect(api.receive(), 503, "CLOSING")
        with open(node.log_path, encoding="utf-8") as log:
            check(api.token[7:-1] not in log.read(), "the log has a token")


@pytest.mark.quick
@pytest.mark.slow
def case_json_api_tls():
    """Beyond loopback a token needs TLS, or the option; an operator's certificate is renewed."""
    with Cluster(1, options=["--http", "0.0.0.0:0"]) as cluster:
        node, token_file = cluster.nodes[0], cluster.token_file()
        with HttpApi(node, token_file, tls=False) as plain, HttpApi(node, token_file) as api:
            expect(plain.ask("POST", "take", TAKE), 403, "--http-plaintext")
            expect(api.get("owner", key="guarded"), 200, "[null]")
        check(get(("127.0.0.1", port_of(node)), "/readyz")[0] == 200, "probes need no TLS")
        node.stop()
        first, second = make_certificate(cluster, "first"), make_certificate(cluster, "second")
        node.options = ["--http-tls-cert", first[0]]
        node.start()
        check(node.process.wait(20) == 2 and "--http-tls-key" in node.tail(), node.tail())
        node.process = None
        node.options += ["--http-tls-key", first[1], "--http-plaintext"]
        cluster.restart(node)

        def is_served(**keywords):
            with HttpApi(node, token_file, **keywords) as api, contextlib.suppress(ssl.SSLError):
                return api.get("count").status == 200
            return False

        check(is_served(tls=False) and is_served(ca_file=first[0]), "both ways are open")
        check(not is_served(ca_file=second[0]), "the client verifies")
        for old, new in zip(first, second):
            shutil.copy(new, old)
        wait_until(lambda: is_served(ca_file=second[0]), "the new certificate", pause_s=0.2)


def check_crowd(node, api, token_file):
    """Waiters take two thirds of the connections; beyond that, calls and probes still pass."""
    expect(api.post("take", key="busy", **LEASE), 200)
    body = json.dumps({"key": "busy", "owner": "w", "ttl_ms": 1000, "wait_ms": 60000})
    head = (f"POST /v1/claim HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer {api.token}\r\n"
            f"Content-Type: application/json\r\nContent-Length: {len(body)}\r\n\r\n")
    address = "127.0.0.1", port_of(node)
    api.close()
    with contextlib.ExitStack() as crowd:
        def connect(text):
            crowd.enter_context(socket.create_connection(address, 30)).sendall(text)

        for count in range(1, 61):
            connect((head + body).encode())
            wait_until(lambda: metric(node, "tenure_waiting") == count or count > 30, "a waiter")
        with HttpApi(node, token_file) as late:
            wait_until(lambda: late.post("claim", key="busy", owner="l", ttl_ms=1000,
                                         wait_ms=1).status == 503, "too many wait")
            expect(late.get("watch"), 503, "too many")
        waiting = metric(node, "tenure_waiting")
        for number in range(300):
            connect((b"", b"\x16\x03\x01", head.encode() + b"{")[number % 3])
        check(get(address, "/livez")[0] == 200, "a probe passes")
        with HttpApi(node, token_file) as holder:
            expect(holder.post("renew", key="busy", **LEASE), 200)
        check(metric(node, "tenure_waiting") == waiting, "strangers have displaced a waiter")
    wait_until(lambda: metric(node, "tenure_waiting") == 0, "the waiters are gone")


def check_first_tls_client(node, token_file):
    """TLS lowers the limit on connections, but not to where open streams leave a probe no room."""
    address = "127.0.0.1", port_of(node)
    with contextlib.ExitStack() as streams:
        count = 0
        while streams.enter_context(HttpApi(node, token_file, False)).get("watch").status == 200:
            count += 1
        check(count > 60, f"only {count} streams were opened")
        with socket.create_connection(address, 30) as stranger:
            stranger.sendall(b"\x16")
            with contextlib.suppress(ConnectionResetError):
                check(stranger.recv(1) == b"", "there is room for TLS")
        check(get(address, "/livez")[0] == 200, "a probe passes")


def check_slow_reader(node, token_file):
    with HttpApi(node, token_file) as stream, node.api() as api:
        stream.get("watch")
        resume = stream.event()[1]
        keys = [f"{number:0400}" for number in range(10000)]
        for start in range(0, len(keys), 500):
            api.retry(lambda: api.many("claim", keys[start:start + 500], **LEASE))
        wait_until(lambda: metric(node, "tenure_watching") == 0, "a stream that is not read ends")
        events = list(iter(stream.event, None))
        check(events[-1][2]["error"]["status"] == "OVERLOADED", f"it says why: {events[-1]}")
    with HttpApi(node, token_file) as stream:
        stream.get("watch", **{"from": resume})
        lines = itertools.takewhile(b":\n".__ne__, iter(stream.stream.readline, b""))
        check(any(keys[-1].encode() in line for line in lines), "a quick reader gets it all")


def check_resume_elsewhere(cluster, token_file):
    """Nodes that have had no watch resume one only if no lease has changed since."""
    leader, (first, second) = cluster.leader(), cluster.followers()
    with HttpApi(leader, token_file) as api, HttpApi(leader, token_file) as stream:
        expect(api.post("take", key="resumed", **LEASE), 200)
        stream.get("watch")
        last = {"Last-Event-ID": stream.event()[1]}
        expect(api.post("renew", key="resumed", **LEASE), 200)
        with HttpApi(first, token_file, tls=False) as there:
            wait_until(lambda: there.get("count").status == 200, "it has caught up")
            expect(there.get("watch", last), 200)
            expect(api.post("release", key="resumed", owner="a", index=api.index()), 200)
            check(next_changes(there)[1] == [("released", "resumed")], "it goes on")
        with HttpApi(second, token_file, tls=False) as there:
            wait_until(lambda: there.get("count").status == 200, "it has caught up")
            expect(there.get("watch", last), 410, "list_again")


def check_lost_quorum(cluster, token_file):
    leader = cluster.leader()
    with (HttpApi(leader, token_file) as api, HttpApi(leader, token_file) as stream,
          HttpApi(leader, token_file) as observer):
        stream.get("watch", prefix="none")
        observer.get("observe", key="none")
        expect(api.get("count"), 200)
        for node in cluster.followers():
            node.pause()
        expect(api.post("take", key="maybe", timeout_ms=500, **LEASE), 520, "UNKNOWN")
        wait_until(lambda: leader.status()["state"] != "leader", "the leader steps down")
        expect(api.post("take", key="no", owner="b", ttl_ms=1000, timeout_ms=100), 503)
        for ended in stream, observer:
            last = list(iter(ended.event, None))[-1]
            check(last[2]["error"]["code"] == "UNAVAILABLE", f"without a leader: {last}")


@pytest.mark.silence
@pytest.mark.own_core
def case_json_api_limits():
    """A crowd, a reader that does not read, and a node that loses its quorum."""
    with Cluster(3, options=HTTP, ready=False) as cluster:
        for node in cluster.nodes:
            node.prefix = ["prlimit", "--nofile=1024:1024"]
        cluster.start()
        token_file = cluster.token_file()
        check_resume_elsewhere(cluster, token_file)
        leader = cluster.leader()
        with HttpApi(leader, token_file) as api:
            check_crowd(leader, api, token_file)
        check_slow_reader(cluster.followers()[0], token_file)
        check_first_tls_client(cluster.followers()[1], token_file)
        check_lost_quorum(cluster, token_file)


@pytest.mark.silence
def case_json_api_large():
    """Replies and bodies beyond the node's room for them get 503, and no connection breaks."""
    with Cluster(1, options=HTTP) as cluster, contextlib.ExitStack() as stack:
        node, token_file = cluster.nodes[0], cluster.token_file()
        with node.api() as api:
            api.many("claim", [{"key": str(n), "meta": b"m" * 1024} for n in range(1000)], **LEASE)
        crowd = [stack.enter_context(HttpApi(node, token_file)) for _ in range(80)]

        def statuses(clients):
            replies = [client.connection.getresponse() for client in clients]
            return {reply.status for reply in replies if reply.read()}

        with HttpApi(node, token_file) as api:
            for reader in crowd[:40]:
                reader.connection.connect()
                reader.connection.sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 65536)
            node.pause()
            for reader in crowd[:40]:
                reader.send("GET", "list")
            node.resume()
            expect(api.post("renew", key="0", **LEASE), 200)
        check(statuses(crowd[:40]) <= {200, 503}, "each reader has its answer")
        for writer in crowd:
            writer.send("POST", "count", b"{".ljust(262143), {"Content-Length": "262144"})
        for writer in crowd:
            writer.connection.send(b"}")
        check(statuses(crowd) <= {200, 503}, "each writer has its answer")
        crowd[0].send("GET", "list")
        check(statuses(crowd[:1]) == {200}, "the room is free again")
