"""How the command line, Python, HTTP and the dashboard show why a lock is stuck or was lost."""
import asyncio
import contextlib
import functools
import json
import os
import re
import sys
import types

from access_bed import Token, basic, grant, http_get, open_cluster
from browser import open_browser
from harness import Cluster, check, wait_until
from http_api import HttpApi
from redis_port import Wire
from test_cli_people import at_terminal, expect
from test_dashboard import HOUR_MS, MARKUP, SECRET, cluster_with_http
from test_queue_commands import WAITS, Queues

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "../../client/python"))

import tenure.aio  # noqa: E402 the path comes first

LISTS = {"callers", "contenders", "ended", "notes"}


def shows(cluster, node, words, *patterns):
    """Waits until `describe` at a terminal matches the first pattern, and checks the others. Line
    breaks count as spaces."""
    def shown():
        text = " ".join(at_terminal(cluster, node, "describe", *words)[1].split())
        return re.search(patterns[0], text) and text

    text = wait_until(shown, f"describe {words} shows {patterns[0]}", pause_s=0.1)
    for pattern in patterns:
        expect((0, text), 0, pattern)
    return text


def case_describe_stuck():
    """Waiters of every kind are counted and named at another node, and a pipe stays as it was."""
    with cluster_with_http(3) as cluster, contextlib.ExitStack() as stack:
        asked, other = cluster.followers()
        here, there = Queues(cluster, cluster.leader(), stack), Queues(cluster, other, stack)
        holder = here.enter("k")
        waiters = [there.start("k", *WAITS), here.start("k", *WAITS)]
        shows(cluster, asked, [], r"^KEY WAITING k 2$")
        expect(cluster.cli(asked, "describe"), 0, r"\A\Z")
        expect(cluster.cli(asked, "describe", "k"), 0, r"\Ak own .* waiting=0\n\Z")
        waiters.append(there.queue("k", "--fair"))
        shows(cluster, asked, ["k"], "^k: held, 3 waiting",
              rf"holds \S+ for [^:]* pid {holder.process.pid} [^:]*at node{here.node.number}",
              *(rf"waits \S+ [^:]* pid {each.process.pid} " for each in waiters))
        shows(cluster, asked, ["--prefix", "k"], r" k 3 all none 0$")
        wait_until(lambda: "3 waiting" in cluster.cli(asked, "describe", "k", "--why")[1], "a pipe")
        for words, count in ((["k"], 3), ([], 2)):
            plain = cluster.cli_json(asked, "describe", *words)[1]
            ask = functools.partial(cluster.cli_json, asked, "describe", *words, "--why")
            check(set(ask()[1]) - set(plain) == LISTS, plain)
            wait_until(lambda: len(ask()[1]["contenders"]) == count, "JSON has the waiters")

        here.enter("all", "--limit", "1")
        here.start("job", "--permit", "user=5", "--permit", "all=1", *WAITS)
        shows(cluster, asked, ["user"], "blocked because the key all is full")
        check("blocked because" not in shows(cluster, asked, ["all"], "1 waiting"), "its own key")

        other.pause()
        shows(cluster, asked, ["k"], f"node{other.number} did not answer", "maybe more")
        shows(cluster, asked, [], f"node{other.number} did not answer")
        other.resume()


def case_describe_lost():
    """Each end has its cause, newest first, and a client's text cannot control the terminal."""
    with Cluster(1) as cluster, cluster.nodes[0].api() as api:
        node = cluster.nodes[0]
        api.take("k", owner="a", ttl_ms=10)
        shows(cluster, node, ["k"], "before a: expired", "^k: free, 0 waiting")
        api.take("k", owner="b", ttl_ms=HOUR_MS)
        api.take("k", owner="c\u202e{pid}|%s", ttl_ms=HOUR_MS)
        api.result("purge")
        with node.api() as other:
            other.take("k", owner="d", ttl_ms=HOUR_MS, client_program="p\u202e\x1b[2J")
        text = shows(cluster, node, ["k"], "the namespace was purged", r" p\\u\{202e\}, pid",
                     r"purged .* before b: taken over by c\\u\{202e\}\{pid\}\|%s .* before a: ")
        check(text.isascii() and text.isprintable(), text)


def ask_older_node(program):
    """A node that ignores `why` is not taken for one at which nobody waits."""
    with Cluster(1, program=program) as cluster:
        node = cluster.nodes[0]
        shows(cluster, node, ["k"], "older than 0.5.0", "0 known to wait, maybe more")
        shows(cluster, node, [], "^note the node that answered is older")
        with tenure.Client(node.socket_path) as client:
            check(client.describe("k", why=True).why is None, "Python")


async def describe_in_asyncio(node):
    async with tenure.aio.Client(node.socket_path) as client:
        return await client.describe("k", namespace="jobs", why=True)


def case_describe_clients():
    """Python and HTTP have the same rows, for those who may read the namespace."""
    with open_cluster(1) as cluster:
        cluster.start()
        node = cluster.nodes[0]
        grant(node, "reader", "read", "jobs")
        token = Token(node, "reader")
        with node.api() as api, tenure.Client(node.socket_path, namespace="jobs") as client, \
                HttpApi(node, token.path, tls=False) as http:
            lost = client.take("k", owner="a", ttl_ms=HOUR_MS).token
            client.take("k", owner="b", ttl_ms=HOUR_MS)
            api.send("claim", ns="jobs", key="k", owner="c", ttl_ms=HOUR_MS, wait_ms=50_000,
                     deadline_ms=55_000)
            wait_until(lambda: client.queues(why=True).why.contenders, "c waits")
            check(client.describe("k").why is None and client.queues().why is None, "unasked")
            for why in (vars(client.describe("k", why=True).why),
                        vars(asyncio.run(describe_in_asyncio(node)).why),
                        http.post("describe", ns="jobs", key="k", why=True).json):
                check([(row["owner"], row["pid"]) for row in why["callers"] + why["contenders"]]
                      == [("b", os.getpid()), ("c", os.getpid())], why)
                check([(int(row["token"]), row["taker"]) for row in why["ended"]] == [(lost, "b")],
                      why)
            check(len(http.post("queues", ns="jobs", why=True).json["contenders"]) == 1, "queues")
            remote = types.SimpleNamespace(socket_path=cluster.url(token_file=token.path))
            for ns, status, text in (("jobs", 200, "(?i)waiting"), ("other", 403, "DENIED")):
                check(http.post("describe", ns=ns, key="k", why=True).status == status, ns)
                check(http_get(node, f"/api/shares?ns={ns}&key=k&why=1",
                               basic("reader", token.secret))[0] == status, ns)
                for words in ["k"], []:
                    said = cluster.cli(remote, "describe", *words, "--why", "--namespace", ns)
                    check(re.search(text, said[1] + said[2]), said)


def case_describe_dashboard():
    """The view of a lease shows names as text, and never the value of a Redis lock."""
    with open_browser() as browser, open_cluster(1) as cluster:
        cluster.start()
        node = cluster.nodes[0]
        with node.api() as api, Wire(node.redis_port) as redis:
            for number in range(2):
                api.take("lock", ns="redis:0", owner=f"{SECRET}{number}", ttl_ms=HOUR_MS)
            check(redis.ask("SET", "lock", SECRET, "NX", "PX", "60000") is None, "it is held")
            body = http_get(node, "/api/shares?ns=redis:0&key=lock&why=1")[1]
            check({row["list"] for row in json.loads(body)["why"]} == LISTS, body)
            check(SECRET[:6] not in body, body)

            api.take("k", owner=MARKUP, ttl_ms=HOUR_MS, client_program="<img src=x>")
            api.take("k", owner="b\u202e{pid}", ttl_ms=HOUR_MS)
            api.send("claim", key="k", owner="<b>c</b>", ttl_ms=HOUR_MS, wait_ms=50_000,
                     deadline_ms=55_000)
            browser.open(f"http://127.0.0.1:{node.http_port}/?namespace=default")
            browser.wait_for("td.key", "k")
            browser.click("td.key button")
            for part in (f"{MARKUP}: taken by b\\u{{202e}}{{pid}}", "<b>c</b> for",
                         f"<img src=x>, pid {os.getpid()}", "Lost leases are remembered"):
                browser.wait_for("#lease-why p", part)
            check(not browser.run("return document.querySelector('dialog :is(img, script, b)')"),
                  "a name became markup")
            check(not (said := browser.complaints()), f"the console says {said}")
