"""How the command line, Python, HTTP and the dashboard show why a lock is stuck or was lost."""
import asyncio
import contextlib
import functools
import json
import os
import re
import subprocess
import sys
import types

import pytest

from access_bed import Token, basic, grant, http_get, logged, metric, open_cluster
from browser import open_browser
from dashboard_bed import HOUR_MS, MARKUP, SECRET, cluster_with_http
from harness import Cluster, check, wait_until
from held_commands import WAITS, Queues
from http_api import HttpApi
from node_start import unshare
from redis_port import Wire
from terminal import expect, shows

sys.path.insert(0, os.path.join(os.path.dirname(__file__), "../../../client/python"))

import tenure.aio  # noqa: E402 the path comes first

LISTS = {"callers", "contenders", "ended", "notes"}


@pytest.mark.silence
def case_describe_stuck():
    """Waiters of every kind are counted and named at another node, and a pipe stays as it was."""
    with cluster_with_http(3) as cluster, contextlib.ExitStack() as stack:
        asked, other = cluster.followers()
        here, there = Queues(cluster, cluster.leader(), stack), Queues(cluster, other, stack)
        holder = here.enter("k")
        waiters = [there.start("k", "--wait", "1m", verb="claim"),
                   here.start("k", "--wait", "1m", verb="claim")]
        shows(cluster, asked, [], r"^KEY WAITING k 2$")
        expect(cluster.cli(asked, "describe"), 0, r"\A\Z")
        expect(cluster.cli(asked, "describe", "k"), 0, r"\Ak own .* waiting=0\n\Z")
        waiters.append(there.queue("k", "--fair"))
        shows(cluster, asked, ["k"], "^k: held, 3 waiting",
              rf"holds \S+, pid {holder.process.pid} [^:]*at node{here.node.number}",
              *(rf"waits \S+, pid {each.process.pid} " for each in waiters))
        shows(cluster, asked, ["--prefix", "k"], r" k 3 all none 1$")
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
        shows(cluster, node, ["k"], "before .* a: expired",
              "^k: free in namespace default, 0 waiting")
        api.take("k", owner="b", ttl_ms=HOUR_MS)
        api.take("k", owner="c\u202e{pid}|%s", ttl_ms=HOUR_MS)
        api.result("purge")
        with node.api() as other:
            other.take("k", owner="d", ttl_ms=HOUR_MS, client_program="p\u202e\x1b[2J")
        text = shows(cluster, node, ["k"], "the namespace was purged", r" p\\u\{202e\}, pid",
                     r"purged .* before .* b: taken over by c\\u\{202e\}\{pid\}\|%s "
                     r".* before .* a: ")
        check(text.isascii() and text.isprintable(), text)


def case_describe_generated_owner():
    """A terminal has the whole owner only in the table. A pipe has it everywhere, and first."""
    with Cluster(1) as cluster, tenure.Client(cluster.nodes[0].socket_path) as client, \
            client.lock("k", ttl_ms=HOUR_MS):
        node, owner = cluster.nodes[0], client.owner("k").owner
        text = shows(cluster, node, ["k"], "holds", rf"holds \S+, pid {os.getpid()} ",
                     re.escape(f" {owner[:12]}...{owner[-8:]} for"))
        check(text.count(owner) == 1, text)
        expect(cluster.cli(node, "describe", "k", "--why"), 0, rf"holds +{re.escape(owner)}\s")


def case_describe_container():
    """Both clients have pid 1, the host's name and one owner."""
    contained = [*unshare("--map-root-user", "--pid", "--fork"), "sh", "-c",
                 'stat -Lc %i /proc/self/ns/pid && exec "$@"', "sh"]
    with Cluster(1, with_api=True) as cluster:
        node, url = cluster.nodes[0], cluster.url()
        script = f"import tenure; tenure.Client({url!r}).take('py', owner='a', ttl_ms={HOUR_MS})"
        for key, command in (("py", [sys.executable, "-c", script]),
                             ("c", [cluster.program("tenure"), "take", "c", "--owner", "a",
                                    "--ttl", "1h", "--socket", url])):
            inode = subprocess.check_output([*contained, *command], text=True,
                                            cwd=os.path.dirname(tenure.__path__[0])).split()[0]
            shows(cluster, node, [key], "holds",
                  rf"pid 1 in a container \(pid namespace {inode}\) on ")


def case_describe_looks_for_redis_locks_only_if_allowed():
    with Cluster(1, with_api=True) as cluster, cluster.nodes[0].api() as api:
        node = cluster.nodes[0]
        api.take("k", ns="redis:0", owner="a", ttl_ms=HOUR_MS)
        for number, pattern in enumerate(("redis:0", "redis:*", "*", "redis", "redis:01", "x*")):
            grant(node, f"reader{number}", "read", pattern)
            token = cluster.token_file(f"reader{number}", "read", "default")
            remote = types.SimpleNamespace(socket_path=cluster.url(token_file=token))
            code, text, _ = cluster.cli(remote, "describe", "k", "--why")
            check(code == 0 and ("A Redis lock" in text) == (number < 3), f"{pattern}: {text}")
        denials = logged(node, "access_denied")
        check(not denials and metric(node, "tenure_access_denied_total") == 0, denials)


@pytest.mark.quick
def case_describe_names_other_namespaces():
    """It names those that hold the key, by a lease or a permit, and that the caller may read."""
    with Cluster(1, with_api=True) as cluster, cluster.nodes[0].api() as api:
        node = cluster.nodes[0]
        for ns, key in ("shop", "user/alice"), ("hidden", "user/alice"), ("other", "user/bob"):
            api.take(key, ns=ns, owner="a", ttl_ms=HOUR_MS)
        api.one("acquire", "seat", ns="seats", owner="a", ttl_ms=HOUR_MS,
                **{"!permits": [{"key": "user/alice", "limit": 2}]})
        grant(node, "reader", "read", "shop")
        token = cluster.token_file("reader", "read", "default")
        remote = types.SimpleNamespace(socket_path=cluster.url(token_file=token))
        for caller, others in (node, ["hidden", "seats", "shop"]), (remote, ["shop"]):
            code, text, _ = cluster.cli(caller, "describe", "user/alice", "--why")
            check(code == 0 and text.startswith("user/alice: free in namespace default,"), text)
            check(re.findall(r"--namespace (\S+)", text) == others, text)
        check(not logged(node, "access_denied"), "it asked for what it may not read")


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
            for _ in range(2):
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


def case_describe_deadlock_on_the_front_page():
    """Three remote programs each hold one plain lock and wait for the next."""
    with open_browser() as browser, open_cluster(1) as cluster, contextlib.ExitStack() as stack:
        cluster.start()
        node, token = cluster.nodes[0], cluster.token_file()
        browser.open(f"http://127.0.0.1:{node.http_port}/")
        apis = [stack.enter_context(node.remote(token)) for _ in range(3)]
        owners = [f"web1:{str(number) * 55}" for number in range(3)]
        for number, api in enumerate(apis):
            api.take(f"k{number}", owner=owners[number], ttl_ms=HOUR_MS, client_pid=number + 1,
                     client_program=f"job{number}.py")
        for number, api in enumerate(apis):
            api.send("claim", key=f"k{(number + 1) % 3}", owner=owners[number], ttl_ms=HOUR_MS,
                     wait_ms=55_000, deadline_ms=59_000)
        wait_until(lambda: len(browser.texts("#queue-rows tr")) == 3, "three keys are contended")
        cells = browser.texts("#queue-rows :is(.name, .number)")
        check(cells == [cell for number in range(3)
                        for cell in (f"k{number}", "default", "locked", "1")], cells)
        for state, number in ("holds", "0"), ("waits", "2"):
            row = "".join(browser.wait_for("#share-rows tr", state).split())
            check(row.startswith(f"{state}job{number}.pyweb1:{number * 7}…{number * 8}"), row)
        browser.wait_for("#plots", "3 connections")
        check(not any(owner in browser.texts("main")[0] for owner in owners), "a long owner")
        check(not (said := browser.complaints()), f"the console says {said}")


def case_describe_contended_keys_of_many_namespaces():
    """The search takes several requests, and lists each key once."""
    with open_cluster(1) as cluster:
        cluster.start()
        node, namespaces = cluster.nodes[0], [f"n{number:02}" for number in range(70)]

        def contended():
            found, cursor = [], {"ns": ""}
            while cursor:
                reply = json.loads(http_get(node, f"/api/queues?why=1&ns={cursor['ns']}")[1])
                found, cursor = found + [row["ns"] for row in reply["queues"]], reply["next"]
            return found

        with node.api() as api:
            for ns in namespaces:
                api.take("k", ns=ns, owner="a", ttl_ms=HOUR_MS)
            for ns in namespaces:
                api.send("claim", ns=ns, key="k", owner="b", ttl_ms=HOUR_MS, wait_ms=50_000,
                         deadline_ms=55_000)
            wait_until(lambda: contended() == namespaces, "each namespace has one contended key")


def case_refused_claim_is_no_waiter():
    """A caller counts as waiting only once it has come again."""
    with Cluster(1) as cluster:
        node = cluster.nodes[0]

        def contenders(key):
            return cluster.cli_json(node, "describe", key, "--why")[1]["contenders"]

        for key, words in ("once", ()), ("waited", ("--wait", "100ms")), ("twice", ()):
            cluster.cli(node, "claim", key, "--owner", "holder")
            check(cluster.cli(node, "claim", key, *words)[0] == 1, "the claim was not refused")
            check(not contenders(key), f"{key}: {contenders(key)}")
        cluster.cli(node, "claim", "twice")
        check(len(contenders("twice")) == 1, f"a caller that polls: {contenders('twice')}")


def case_hold_that_waits_for_itself_is_listed():
    """Its owner's lease refuses it, so it has no ticket."""
    with Cluster(1) as cluster:
        node, tenure = cluster.nodes[0], cluster.program("tenure")
        hold = [tenure, "hold", "k", "--socket", node.socket_path]
        with subprocess.Popen([*hold, "--", *hold, "--", "true"]) as outer:
            try:
                wait_until(lambda: [row["key"] for row in cluster.cli_json(
                    node, "describe", "--why")[1]["contenders"]] == ["k"], "the key is listed")
            finally:
                outer.terminate()
