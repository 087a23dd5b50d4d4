"""The dashboard: its page in a browser, and its routes without one."""
import http.client
import json
import pathlib
import socket
import time

import pytest

from access_bed import basic
from browser import open_browser
from dashboard_bed import HOUR_MS, MARKUP, SECRET, cluster_with_http, counts_of, get, metric
from harness import Cluster, check, check_time, free_port, wait_until
from http_api import HttpApi

PASSWORD = "open-sesame-0123456789"
EXAMINED_MAX = 32_000  # by one request
TOKEN_FLOOR = 2**62  # where a double has only every 1024th number
SHOWN_WITHIN_S = 1.0

# Notes when the first displayed row of the stream with that text appears.
WATCH_STREAM = """
    const part = arguments[0];
    window.shownAt = null;
    new MutationObserver((_, observer) => {
        if ([...document.querySelectorAll("#events li.transferred")]
                .some((row) => !row.hidden && row.textContent.includes(part))) {
            requestAnimationFrame(() => { window.shownAt = Date.now(); });
            observer.disconnect();
        }
    }).observe(document.getElementById("events"), { childList: true });"""


def search(node, **query):
    """All leases that match, and the number of requests that it took."""
    leases, cursor, requests = [], {}, 0
    while cursor is not None:
        status, body = get(node, "/api/leases", **query, **cursor)
        check(status == 200, f"search {query}: {status} {body}")
        reply = json.loads(body)
        check(int(reply["examined"]) <= EXAMINED_MAX, f"one request read {reply['examined']}")
        leases += reply["leases"]
        cursor, requests = reply["next"], requests + 1
    return leases, requests


def names_of(node, **query):
    return [(lease["ns"], lease["key"]) for lease in search(node, **query)[0]]


class Events:
    """A stream that is live when the `with` block is entered."""

    def __init__(self, node):
        self.link = http.client.HTTPConnection("127.0.0.1", node.http_port, 20)
        self.link.request("GET", "/api/events")
        self.reply = self.link.getresponse()

    def __enter__(self):
        while not self.next().get("live"):
            pass
        return self

    def __exit__(self, *_):
        self.reply.close()
        self.link.close()

    def next(self):
        while not (line := self.reply.readline()).startswith(b"data: "):
            check(line, "the stream has ended")
        return json.loads(line.removeprefix(b"data: "))

    def until(self, kind, count):
        """The messages up to the one that counts so many changes of that kind."""
        messages = []
        while count > 0:
            messages.append(self.next())
            count -= int(messages[-1]["counts"].get(kind, 0))
        check(count == 0, f"{-count} changes too many were counted as {kind}")
        return messages


def write_password(cluster):
    path = pathlib.Path(cluster.folder, "password")
    path.touch(0o600)
    path.write_text(f"{PASSWORD}\n", encoding="ascii")
    return str(path)


def take_redis_lock(api, owner):
    api.take("lock", ns="redis:0", owner=owner, meta=SECRET.encode(), identity=SECRET.encode(),
             ttl_ms=HOUR_MS)


def check_search(node, api):
    """More namespaces than one reply names, and more than one request lists."""
    names = [(f"ns{n:03}", key) for n in range(70) for key in ("Box a+b&c", "zürich")]
    for ns in sorted({ns for ns, _ in names}):
        api.many("claim", ["Box a+b&c", "zürich"], ns=ns, owner=f"Gateway-{ns}", ttl_ms=HOUR_MS)
    api.claim("zürich", ns="ns069", owner="Gateway-ns069", destroy=True, ttl_ms=HOUR_MS)
    wait_until(lambda: names_of(node, state="del") == names[-1:], "the teardown is listed")
    for limit in (3, 100):
        check(names_of(node, limit=limit) == names, f"pages of {limit} miss or repeat a lease")
    check(names_of(node, state="own") == names[:-1], "state=own")
    check(names_of(node, q="bOX  A+B&") == names[::2], "words in the key")
    check(names_of(node, q="gateway-NS068 ür") == [("ns068", "zürich")], "owner and key")
    check(names_of(node, q="cgateway") == [], "a word matches across two names")
    check(names_of(node, namespace="ns007", limit=1) == names[14:16], "one namespace")
    check(names_of(node, owner="Gateway-ns068") == names[-4:-2], "one owner")
    check(names_of(node, owner="Gateway-ns06") == [], "a part of an owner")
    check(counts_of(node, "namespaces") == {ns: 2 for ns, _ in names}, "leases by namespace")
    check(counts_of(node, "owners") == {f"Gateway-{ns}": 2 for ns, _ in names}, "leases by owner")


def check_secrets(node, api):
    with Events(node) as events:
        take_redis_lock(api, f"{SECRET}-1")
        take_redis_lock(api, f"{SECRET}-2")
        told = events.until("transferred", 1)
    leases, _ = search(node, q="redis:")
    check([lease["hidden"] for lease in leases] == [True], f"the lock is listed as {leases}")
    sent = json.dumps([told, leases, counts_of(node, "owners")])
    sent += get(node, "/api/overview")[1] + get(node, "/api/history")[1]
    check(SECRET not in sent and SECRET.encode().hex() not in sent, f"a secret in {sent}")
    check(names_of(node, q=SECRET) == [], "a search matches a lock's value")
    check(names_of(node, owner=f"{SECRET}-2") == [], "a filter matches a lock's value")


def fill_queues(node, api):
    """A full semaphore with a waiter, and a lock with one. Returns the waiters' connection."""
    permits = {"!permits": [{"key": "slots", "weight": 2, "limit": 4}]}
    for number in (1, 2):
        api.one("acquire", f"job-{number}", owner=f"worker-{number}", ttl_ms=HOUR_MS, **permits)
    api.claim(MARKUP, ns="other", owner="writer-1", ttl_ms=HOUR_MS)
    waiters, waits = node.api(), {"ttl_ms": HOUR_MS, "wait_ms": 55_000, "deadline_ms": 60_000}
    waiters.send("acquire", key="job-3", owner="worker-3", **waits, **permits)
    waiters.send("acquire", key=MARKUP, ns="other", owner="<b>writer-2</b>", **waits)
    return waiters


def check_queue_routes(node, api):
    def queues(**query):
        found, cursor = [], {}
        while cursor is not None:
            reply = json.loads(get(node, "/api/queues", **query, **cursor)[1])
            found, cursor = found + [tuple(row.values()) for row in reply["queues"]], reply["next"]
        return found

    with fill_queues(node, api):
        wanted = [("default", "slots", "4", "4", "1", "2"), ("other", MARKUP, "1", "0")]
        wait_until(lambda: queues(limit=1) == wanted, "both queues are listed")
        check(queues(q="OTHER script") == wanted[1:], "a search for a queue")
        seen = json.loads(get(node, "/api/shares", ns="default", key="slots")[1])
    check([(each["owner"], each["waits"], each["limit"]) for each in seen["shares"]] ==
          [(f"worker-{n}", n == 3, "4") for n in (1, 2, 3)] and seen["used"] == "4", seen)
    check(SECRET not in get(node, "/api/shares", ns="redis:0", key="lock")[1], "a lock's value")
    for query in ({}, {"ns": "a"}, {"key": "k"}, {"ns": "a", "key": "k" * 513}):
        check(get(node, "/api/shares", **query)[0] == 400, f"shares of {query}")


def check_refusals(node):
    for query in ({"limit": 0}, {"limit": 101}, {"limit": "1x"}, {"limit": 2**32 + 1},
                  {"state": "gone"}, {"q": "x" * 513}, {"ns": "A"}, {"ns": "n" * 65},
                  {"after": "key"}, {"ns": "a", "after": b"\xff"}, {"ns": "a", "after": "k" * 513},
                  {"owner": "o" * 256}, {"owner": ""}, {"namespace": "A"}):
        status, body = get(node, "/api/leases", **query)
        check(status == 400, f"{query}: {status} {body}")
    for path in ("/api/leases", "/api/queues"):
        check(get(node, path, q="  ü " * 16)[0] == 200, f"{path} refuses 16 words")
        status, body = get(node, path, q="ü " * 17)
        check(status == 400 and "at most 16 words" in body, f"17 words: {status} {body}")
    check(names_of(node, q=b"\xff\x00" * 256) == [], "a query that is no text")
    for path in ("/", "/app.js", "/api/overview", "/api/leases", "/api/events", "/api/history",
                 "/api/owners", "/api/namespaces"):
        status, _ = get(node, path, {"Host": "other.example"})
        check(400 <= status < 500, f"{path} for another host: {status}")


@pytest.mark.quick
@pytest.mark.rounds(1, long=5)
@pytest.mark.slow
def case_dashboard_routes(rounds):
    """On a node with a table and on one without: search, paging, secrets, bad requests."""
    for role in ("voter", "spare") * rounds:
        with cluster_with_http(1 if role == "voter" else 2) as cluster:
            node = cluster.nodes[-1]
            check(node.status()["role"] == role, f"the node is no {role}")
            with node.api() as api:
                check_search(node, api)
                check_secrets(node, api)
                check_queue_routes(node, api)
            check_refusals(node)
            with Events(node):
                check(node.stop() == 0, "exit code with an open stream")


@pytest.mark.rounds(1, long=25)
@pytest.mark.timeout(180)
def case_dashboard_flood(rounds):
    """40,000 leases a round. The stream stays small and shows the one takeover among them, a search
    is cut into bounded requests, and a stream that nobody reads is ended."""
    keys = [f"box-{n:07}" for n in range(40_000 * rounds - 100)]
    with cluster_with_http(1) as cluster, cluster.nodes[0].api(30) as api:
        node = cluster.nodes[0]
        check_unread_stream(node, api)
        with Events(node) as events:
            began_s = time.monotonic()
            for at in range(0, len(keys), 5000):
                api.many("claim", keys[at:at + 5000], owner="a", ttl_ms=HOUR_MS, deadline_ms=20000)
                if at == 20_000:
                    api.take(keys[0], owner="b", ttl_ms=HOUR_MS)
            messages = events.until("granted", len(keys))
            shown = [change for message in messages for change in message["changes"]]
            allowed = 1 + 16 * (2 + (time.monotonic() - began_s) / 0.1)
        check(len(shown) <= allowed, f"{len(shown)} changes were shown, not {allowed:.0f}")
        check([c["key"] for c in shown if c["change"] == "transferred"] == keys[:1], "the takeover")
        began_s = time.monotonic()
        leases, requests = search(node, q=keys[-1])
        search_s = time.monotonic() - began_s
        check([lease["key"] for lease in leases] == keys[-1:], f"found {leases}")
    return (f"{len(shown)} of {len(keys)} changes shown; "
            f"the last lease found in {search_s:.2f} s, with {requests} requests")


def case_dashboard_tokens():
    """Beyond loopback the dashboard takes an access token only as the JSON API does."""
    with Cluster(1, options=["--http", "0.0.0.0:0"], ready=False) as cluster:
        node = cluster.nodes[0]
        node.options = ["--http-password-file", write_password(cluster)]
        cluster.found()
        cluster.wait_ready()
        token_file = cluster.token_file()
        token = pathlib.Path(token_file).read_text(encoding="ascii").split()[0]

        def ask(secret, tls):
            with HttpApi(node, token_file, tls=tls) as api:
                api.connection.request("GET", "/api/leases", headers=basic("tests", secret))
                reply = api.connection.getresponse()
                return reply.status, "--http-plaintext" in reply.read().decode()

        check(ask(token, tls=False) == (403, True), "a token in plaintext")
        check(ask("tenure_" + "0" * 64, tls=False) == (403, True), "an unknown one looks the same")
        check(ask(token, tls=True)[0] == ask(PASSWORD, tls=False)[0] == 200, "TLS, or the password")
        node.stop()
        node.options += ["--http-plaintext"]
        cluster.restart(node)
        check(ask(token, tls=False)[0] == 200, "plaintext was asked for")


def check_unread_stream(node, api):
    keys = [f"{n:02}" + '"' * 510 for n in range(16)]
    with socket.socket() as idle:
        idle.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1024)
        idle.connect(("127.0.0.1", node.http_port))
        idle.sendall(b"GET /api/events HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n")
        wait_until(lambda: metric(node, "tenure_http_streams") == 1, "a stream")

        def is_ended():
            for destroy in (False, False, True):
                api.many("claim", keys, owner='"' * 255, destroy=destroy, ttl_ms=HOUR_MS)
            api.many("release", keys, owner='"' * 255)
            return metric(node, "tenure_http_streams") == 0
        wait_until(is_ended, "the unread stream is ended", 60, pause_s=0.05)
    wait_until(lambda: metric(node, "tenure_watching") == 0, "the watch ends with its streams")


def time_takeover(browser, api, key):
    """Seconds from before the call until the frame that shows it."""
    api.retry(lambda: api.take(key, owner="gateway-a", ttl_ms=HOUR_MS))
    browser.run(WATCH_STREAM, key)
    began_s = time.time()
    api.take(key, owner="gateway-b", ttl_ms=HOUR_MS)
    took_s = wait_until(lambda: browser.run("return window.shownAt"), f"{key} is shown",
                        pause_s=0.1) / 1000 - began_s
    check("gateway-a→gateway-b" in browser.wait_for("#events .transferred", key), "the owners")
    check_time(took_s <= SHOWN_WITHIN_S, f"the takeover of {key} was shown after {took_s:.2f} s")
    return took_s


def check_names_stay_text(browser, api):
    api.take(MARKUP, owner="<b>a</b>", ttl_ms=HOUR_MS)
    token = api.take(MARKUP, owner="<i>b\u202e</i>" + "o" * 200, meta=MARKUP.encode(),
                     identity=b"\xff\x00<", ttl_ms=HOUR_MS)["token"]
    check("<b>a</b>→<i>b\\u{202e}</i>" in browser.wait_for("#events .transferred", MARKUP),
          "the owners")
    browser.press("/", "<SCRIPT>")
    wait_until(lambda: browser.texts("td.key") == [MARKUP], "the search finds one key")
    check(token > TOKEN_FLOOR, f"the token {token} would fit a double")
    browser.wait_for("td.token", str(token))
    browser.press(*["TAB"] * 10, "ENTER")  # past three states and six headings
    browser.wait_for("dialog pre", MARKUP)
    browser.wait_for("dialog pre", "ff 00 3c")
    browser.press("ESCAPE")
    check(not browser.run("return window.ran || document.querySelector('main img, main script')"),
          "a name became markup")
    browser.driver.find_element("id", "search").clear()
    browser.press("/", "ENTER")


def check_other_changes(browser, api):
    api.claim("short", owner="gateway-a", ttl_ms=10)
    api.claim("doomed", owner="gateway-a", destroy=True, ttl_ms=HOUR_MS)
    take_redis_lock(api, f"{SECRET}-1")
    take_redis_lock(api, f"{SECRET}-2")
    api.claim("returned", owner="gateway-a", ttl_ms=HOUR_MS)
    api.one("release", "returned", owner="gateway-a")
    browser.wait_for("#events .granted", "returned")
    browser.wait_for("#events .released", "returned")
    browser.wait_for("#events .expired", "short")
    browser.wait_for("#events .teardown", "doomed")
    check("value hidden" in browser.wait_for("#events li", "redis:0"), "the lock's takeover")
    check("value hidden" in browser.wait_for("#lease-rows tr", "redis:0"), "the lock's row")
    check(SECRET not in browser.driver.page_source, "the page has a lock's value")
    wait_until(lambda: "s p99" in "".join(browser.texts("#plot-latency .value")) or
               api.owner_of("short"), "a latency", pause_s=0.1)


def check_paging(browser, api):
    keys = [f"page-{n:02}" for n in range(30)]
    api.many("claim", keys, ns="a", owner="gateway-a", ttl_ms=HOUR_MS)
    wait_until(lambda: browser.texts("td.key") == keys[:25], "the first page")
    browser.click("#next")
    wait_until(lambda: browser.texts("td.key")[:5] == keys[25:], "the second page")


def check_queues(browser, node, api):
    check(not browser.texts("#queues"), "a card of queues without any")
    with fill_queues(node, api):
        check("waits 1" in browser.wait_for("#share-rows tr", "worker-3"), "the waiter")
        check("holds" in browser.wait_for("#share-rows tr", "worker-1"), "a holder")
        browser.wait_for("#queue-note", "4 of 4 in use")
        check("job-" in browser.wait_for("#lease-rows tr", "slots"), "a holder's semaphore")
        browser.wait_for("#queue-rows tr", MARKUP)
        browser.click("#queue-rows tr:last-child")
        check("holds" in browser.wait_for("#share-rows tr", "writer-1"), "the lock's holder")
        browser.wait_for("#share-rows tr", "<b>writer-2</b>")


def check_looks(browser):
    colours = set()
    for scheme, width in (("dark", 320), ("light", 390), ("dark", 800), ("light", 1280)):
        browser.prefer(scheme)
        browser.resize(width, 800)
        wait_until(lambda scheme=scheme: browser.run(
            "return document.documentElement.dataset.theme") == scheme, f"the {scheme} theme")
        colours.add(browser.run("return getComputedStyle(document.body).backgroundColor"))
        over = browser.run("const root = document.documentElement;"
                           "return root.scrollWidth - root.clientWidth")
        check(over <= 0, f"{over} px of sideways scrolling at {width} px")
    check(len(colours) == 2, f"the themes have the colours {colours}")


def check_failover(browser, cluster):
    """Returns the seconds until the page showed the dead leader as such, and its successor."""
    old = cluster.leader()
    browser.wait_for(".member.leader", f"node{old.number}")
    began_s = time.monotonic()
    old.kill()
    browser.wait_for(".member.leader", f"node{cluster.leader().number}")
    browser.wait_for(".member:not([data-tone=good])", f"node{old.number}")
    took_s = time.monotonic() - began_s
    browser.wait_for("#events li", "leads now")
    browser.wait_for("#verdict", "problem")
    browser.wait_for("#findings li", "2 of 3 voters up")
    cluster.restart(old)
    browser.wait_for("#verdict", "Healthy")
    return took_s


def check_new_node(browser):
    """Behind a password: before it has a cluster, and then with a client of its Redis port."""
    with Cluster(1, ready=False) as cluster:
        node, http_port, redis_port = cluster.nodes[0], free_port(), free_port()
        node.options = ["--http", f"127.0.0.1:{http_port}", "--redis", f"127.0.0.1:{redis_port}",
                        "--http-password-file", write_password(cluster)]
        node.start()
        wait_until(node.status, "the node answers")
        browser.open(f"http://me:{PASSWORD}@127.0.0.1:{http_port}/")
        browser.wait_for("#verdict", "No cluster yet")
        browser.wait_for("#leases-empty", "belongs to no cluster")
        cluster.cli(node, "cluster", "init", "--voters", "1")
        browser.wait_for("#verdict", "Healthy")
        browser.wait_for("#live", "Live")
        browser.press("/", "report", "ENTER")
        wait_until(lambda: browser.driver.current_url.endswith("/?q=report"), "the search's URL")
        with socket.create_connection(("127.0.0.1", redis_port), 20) as redis:
            words = ["SET", "report", SECRET, "NX", "PX", "3000"]
            redis.sendall(("*6\r\n" + "".join(f"${len(w)}\r\n{w}\r\n" for w in words)).encode())
            check((answer := redis.recv(256)) == b"+OK\r\n", f"SET NX: {answer}")
            check("value hidden" in browser.wait_for("#lease-rows tr", "report"), "the lock's row")
            browser.wait_for("#plot-redis .remark", "1 connection")
        check("value hidden" in browser.wait_for("#events .expired", "report"), "its expiry")
        check(SECRET not in browser.driver.page_source, "the page has a lock's value")


@pytest.mark.time_bound
@pytest.mark.rounds(1, long=10)
@pytest.mark.timeout(240)
def case_dashboard(rounds):
    """What a person sees, on a follower's page; ten takeovers a round."""
    with open_browser() as browser, \
            cluster_with_http(3, "--token-floor", str(TOKEN_FLOOR)) as cluster:
        node, other = cluster.followers()
        browser.resize(1280, 800)
        browser.open(f"http://127.0.0.1:{node.http_port}/")
        for selector, text in (("#verdict", "Healthy"), ("#live", "Live"),
                               ("#leases-empty", "No leases yet")):
            browser.wait_for(selector, text)
        with other.api() as api:
            times_s = [time_takeover(browser, api, f"box-{n:04}") for n in range(10 * rounds)]
            api.result("release_all", owner="gateway-b")
        with node.api() as api:
            check_names_stay_text(browser, api)
            check_other_changes(browser, api)
            check_queues(browser, node, api)
            check_looks(browser)
            check_paging(browser, api)
        failover_s = check_failover(browser, cluster)
        check(not (said := browser.complaints()), f"the console says {said}")

        node.kill()
        browser.wait_for("#verdict", "Node unreachable")
        cluster.restart(node)
        browser.wait_for("#verdict", "Healthy")
        browser.wait_for("#live", "Live")
        with other.api() as api:
            times_s.append(time_takeover(browser, api, "after-restart"))
        check_new_node(browser)
        said = [entry for entry in browser.complaints() if entry["source"] != "network"]
        check(not said, f"the console says {said}")
    return (f"{len(times_s)} takeovers shown within {max(times_s) * 1000:.0f} ms, "
            f"a killed leader and its successor after {failover_s:.1f} s")
