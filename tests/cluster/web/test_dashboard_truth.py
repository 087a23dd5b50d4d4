"""What the dashboard says about a key is true, stays true, and can be found."""
import contextlib
import json
import os
import socket
import time
import urllib.parse

from dashboard_bed import HOUR_MS, cluster_with_http, get, open_dashboard
from harness import check, wait_until
from held_commands import WAITS, Held, leave


def case_dashboard_dialog_follows_the_lease() -> None:
    with open_dashboard() as (browser, cluster, node, api):
        with Held(cluster, node, "k", *WAITS) as held:
            browser.wait_for("td.key", "k")
            browser.click("td.key button")
            browser.wait_for("#lease-why p", f"pid {held.process.pid}")
            check("Holder" in browser.texts("dialog dt"), "the holder is not named")
            leave(held)
        browser.wait_for_all("#lease-facts dd", ["default", "free"])
        browser.wait_for("#lease-why p", "released")
        check("Holder" not in browser.texts("dialog dt"), "a free key has a holder")

        token = api.claim("k", owner="next", ttl_ms=HOUR_MS)["token"]
        browser.wait_for("#lease-facts dd", str(token))
        check(not browser.texts("dialog .warning"), "a warning although the node answers")
        node.kill()
        browser.wait_for("dialog .warning", "may no longer be true")


def case_dashboard_hold_is_one_grant() -> None:
    """Both as it happens, and on a page that is opened later."""
    with open_dashboard() as (browser, cluster, node, api), \
            Held(cluster, node, "mig", "--owner", "H", *WAITS) as held:
        check(held.line().startswith("in "), "the command did not run")
        api.claim("last", ns="tenure.holder", owner="a", ttl_ms=HOUR_MS)
        for _ in "live", "past":
            browser.wait_for("#events li", "last")
            rows = browser.texts("#events :is(.tag, .subject .name)")
            check(rows == ["granted", "last", "granted", "mig"], rows)
            check((chips := browser.texts("#groups button"))[:2] == ["Grants2", "Releases0"], chips)
            browser.driver.refresh()
        plotted = json.loads(get(node, "/api/overview")[1])["sample"]
        check((plotted["grants"], plotted["releases"]) == ("2", "0"), plotted)


def case_dashboard_counts_each_waiter_once() -> None:
    """Processes with one owner name count as one waiter, with a ticket or without."""
    with open_dashboard() as (browser, cluster, node, api), contextlib.ExitStack() as stack:
        def start() -> Held:
            return stack.enter_context(Held(cluster, node, "f", "--fair", "--owner", "X", *WAITS))

        def check_waiting(count: str) -> None:
            cells = "#queue-rows :is(.name, .number)"
            browser.wait_for_all(cells, ["f", "default", "locked", count])
            until_s = time.monotonic() + 4  # the page searches twice in that time
            while time.monotonic() < until_s:
                check((seen := browser.texts(cells)) == ["f", "default", "locked", count], seen)
                time.sleep(0.1)

        first = start()
        check(first.line().startswith("in "), "the command did not run")
        start()
        start()
        check_waiting("1")

        # Another owner gets the key. The two processes then share a ticket.
        api.send("acquire", key="f", owner="Y", ttl_ms=HOUR_MS, wait_ms=55_000, deadline_ms=60_000)
        browser.wait_for("#queue-note", "2 waiting")
        leave(first)
        wait_until(lambda: [share["owner"] for share in json.loads(
            get(node, "/api/shares", ns="default", key="f")[1])["shares"]] == ["X"], "a ticket")
        wait_until(lambda: not json.loads(get(node, "/api/queues", why=1)[1])["queues"],
                   "nobody waits without a ticket", 3)
        check_waiting("1")


def case_dashboard_free_key_is_free() -> None:
    """A caller that polls counts as a waiter between its attempts, also once a key is free."""
    with open_dashboard() as (browser, _, _, api):
        def shows(*uses: str) -> bool:
            for key in "ab":
                api.result("owner", key=key, waiter="poller")
            return bool(browser.texts("#queue-rows td:nth-child(2)") == list(uses))

        api.many("claim", ["a", "b", "other"], owner="holder", ttl_ms=HOUR_MS)
        wait_until(lambda: shows("locked", "locked"), "both keys are locked", pause_s=0.1)
        api.many("release", ["a", "b"], owner="holder")
        wait_until(lambda: shows("free", "free"), "both keys are free", pause_s=0.1)
        browser.wait_for("#queue-note", "a: free · 1 waiting")


def case_dashboard_counts_go_on() -> None:
    with open_dashboard() as (browser, _, _, api):
        for at in range(0, 35_000, 5000):
            api.many("claim", [f"{n:05}" for n in range(at, at + 5000)], ns="large", owner="many",
                     ttl_ms=HOUR_MS, deadline_ms=20000)
        browser.driver.refresh()
        browser.wait_for("#owner-note", "only the first")
        browser.click("#count-all")
        browser.wait_for("#owner-note", "as of")
        api.claim("k", ns="small", owner="one", ttl_ms=HOUR_MS)
        browser.wait_for_all("#namespace-rows tr", ["large35,000", "small1"])
        check(browser.texts("#owner-rows tr") == ["many35,000"], "the count of all is gone")
        api.result("purge", ns="large", deadline_ms=20000)
        browser.wait_for_all("#namespace-rows tr", ["small1"])
        wait_until(lambda: browser.texts("#owner-rows tr, #owner-note, #count-all") ==
                   ["1 owner", "one1"], "the owners are counted again", 40, pause_s=0.2)


def case_dashboard_emoji_are_shown_as_typed() -> None:
    """The same characters are spelled out wherever they would be invisible."""
    heart, coder = "\u2764\ufe0f", "\U0001f469\u200d\U0001f4bb"
    scotland = "\U0001f3f4\U000e0067\U000e0062\U000e0073\U000e0063\U000e0074\U000e007f"
    shown = {key: key for key in (f"{heart} health", "1\ufe0f\u20e3", scotland)} | {
        "a\ufe0f": "a\\u{fe0f}", "1\ufe0f": "1\\u{fe0f}", "a\u200db": "a\\u{200d}b",
        f"{heart}\ufe0f": f"{heart}\\u{{fe0f}}", f"{coder}\u200d": f"{coder}\\u{{200d}}",
        f"{heart}\U000e0067\u202e": f"{heart}\\u{{e0067}}\\u{{202e}}"}
    with open_dashboard() as (browser, _, _, api):
        api.many("claim", list(shown), owner=f"{coder} dev", ttl_ms=HOUR_MS)
        browser.wait_for_all("td.key", [shown[key] for key in sorted(shown)])
        browser.wait_for_all("td.owner", [f"{coder} dev"] * len(shown))


def case_dashboard_names_the_processes_of_a_contended_key() -> None:
    for options in [], ["--limit", "1"]:
        with open_dashboard() as (browser, cluster, node, _), \
                Held(cluster, node, "k", *options, *WAITS) as holder:
            check(holder.line().startswith("in "), "the command did not run")
            with Held(cluster, node, "k", *options, *WAITS) as waiter:
                browser.wait_for_all("#share-rows .tag", ["holds", "waits 1"])
                for row, held in (1, holder), (2, waiter):
                    browser.click(f"#share-rows tr:nth-child({row})")
                    browser.wait_for("#lease-why p",
                                     f"pid {held.process.pid} on {socket.gethostname()[:64]}")
                    browser.press("ESCAPE")


def case_dashboard_search_finds_the_holders_of_a_semaphore() -> None:
    """They are listed once each among the other matches, across pages and under a filter."""
    permits = {"!permits": [{"key": "GPUs", "weight": 1, "limit": 40}]}
    holders = ["gpus-both", *(f"job-{n:02}" for n in range(30))]
    with open_dashboard() as (browser, _, node, api):
        for key in holders:
            api.one("acquire", key, owner=f"of-{key[-2:]}", ttl_ms=HOUR_MS, **permits)
        api.many("claim", ["a-gpus", "job-other", "z-gpus"], owner="plain", ttl_ms=HOUR_MS)
        matches = ["a-gpus", *holders, "z-gpus"]
        browser.press("/", "gpus", "ENTER")
        browser.wait_for_all("td.key button", matches[:25])
        browser.click("#next")
        browser.wait_for_all("td.key button", matches[25:])
        browser.open(f"http://127.0.0.1:{node.http_port}/?q=gpus&owner=of-07")
        browser.wait_for_all("td.key .name", ["GPUs", "job-07"])
        browser.click("td.key button")
        browser.wait_for("#lease-why p", f"pid {os.getpid()}")


def case_dashboard_search_ignores_case() -> None:
    grows = "\u0390" * 255 + "Zz"  # the longest key, and three times as long when it is folded
    with open_dashboard() as (browser, _, node, api):
        for key, owner in (("a", "Émile"), ("b", "emile"), ("ΟΔΟΣ", "иван"), ("Straße", "Jane"),
                           (grows, "\u0390" * 127 + "Q")):
            api.claim(key, owner=owner, ttl_ms=HOUR_MS)
        for words, key in (("émile", "a"), ("οδος ИВАН", "ΟΔΟΣ"), ("STRASSE jane", "Straße"),
                           ("zZ q", grows), ("ÉMILE", "a"), (grows, grows)):
            query = urllib.parse.urlencode({"q": words})
            browser.open(f"http://127.0.0.1:{node.http_port}/?{query}")
            browser.wait_for_all("td.key", [key])
        check_search_takes_names_as_shown(browser, api)


def check_search_takes_names_as_shown(browser, api):
    """With accents in either form, shortened by the page or by `describe`, or spelled out."""
    def search(words, keys):
        browser.run("document.getElementById('search').value = arguments[0]", words)
        browser.click("#search")
        browser.press("ENTER")
        wait_until(lambda: browser.texts("td.key button") == keys and
                   not browser.texts("[aria-busy=true]"), f"{words!r} finds {keys}", pause_s=0.05)

    decomposed = "re\u0301sume\u0301"
    generated = "worker.prod.eu:0123456789abcdef0123456789abcdef:42"
    for key, owner in ((decomposed, "x"), ("made", generated), ("in\u200bvisible", "x"),
                       ("v1...v2", "x"), ("v2-v1", "x")):
        api.claim(key, owner=owner, ttl_ms=HOUR_MS)
    search("made", ["made"])
    [shown] = browser.texts("td.owner")
    check("…" in shown, f"{shown} is not shortened")
    for words, key in ((shown, "made"), ("R\u00c9SUM\u00c9", decomposed), ("e\u0301mile", "a"),
                       (shown.replace("…", "..."), "made"), ("v1...v2", "v1...v2"),
                       ("sume", decomposed),
                       ("in\\u{200b}visible", "in\\u{200b}visible"),
                       (f"made\tdefault\u00a0{shown}", "made")):
        search(words, [key])

    api.one("acquire", "job", owner=generated, ttl_ms=HOUR_MS,
            **{"!permits": [{"key": f"{decomposed}s", "limit": 4}]})
    browser.wait_for("#queue-rows", decomposed)
    search(f"r\u00e9sum\u00e9s {shown}", ["job"])
    browser.click("#queue-search")
    browser.press("r\u00e9sum\u00e9sx")
    browser.wait_for("#queue-note", "No key matches")
    browser.press("\ue003")  # Backspace
    browser.wait_for("#queue-rows", decomposed)


def case_dashboard_dialog_keeps_a_selection() -> None:
    """A pid can be copied, although the durations beside it change each second."""
    with open_dashboard() as (browser, _, _, api):
        api.claim("k", owner="a", ttl_ms=HOUR_MS)
        browser.wait_for("td.key", "k")
        browser.click("td.key button")
        before = browser.wait_for("#lease-why p", f"pid {os.getpid()}")
        browser.run("getSelection().selectAllChildren("
                    "document.querySelectorAll('#lease-why bdi')[1])")
        wait_until(lambda: browser.texts("#lease-why p")[0] != before, "the dialog is refreshed")
        selected = browser.run("return getSelection().toString()")
        check(selected == str(os.getpid()), f"the selection is {selected!r}")


def case_dashboard_search_among_semaphores_stays_fresh() -> None:
    with open_dashboard() as (browser, _, node, api):
        jobs = [f"job-{n}" for n in range(10)]
        for job in jobs:
            api.one("acquire", job, owner="a", ttl_ms=HOUR_MS,
                    **{"!permits": [{"key": f"tenant-{job}", "limit": 4}]})
        api.claim("tenant-lock", owner="a", ttl_ms=HOUR_MS)
        browser.open(f"http://127.0.0.1:{node.http_port}/?q=tenant")
        browser.wait_for_all("td.key button", [*jobs, "tenant-lock"])
        api.many("release", ["tenant-lock"], owner="a")
        wait_until(lambda: browser.texts("td.key button") == jobs, "the lease is gone", 8)


def case_dashboard_search_folds_few_names_at_once() -> None:
    """Folding 500 of the longest names would block the node's loop for tens of milliseconds. A
    request has a bounded number of steps, so shorter steps show in how far it gets."""
    with cluster_with_http(1, "--voters", "1") as cluster, cluster.nodes[0].api(30) as api:
        for ns, letters, is_one_request in ("ascii", "aa", True), ("greek", "\u0390", False):
            keys = [f"{letters * 250}{n:04}" for n in range(3000)]
            for at in range(0, len(keys), 1000):
                api.many("claim", keys[at:at + 1000], ns=ns, owner=letters * 127, ttl_ms=HOUR_MS,
                         deadline_ms=20000)
            replies, cursor = [], {}
            while cursor is not None:
                replies.append(json.loads(
                    get(cluster.nodes[0], "/api/leases", q="99", namespace=ns, **cursor)[1]))
                cursor = replies[-1]["next"]
            found = [lease["key"] for reply in replies for lease in reply["leases"]]
            check(found == [key for key in keys if "99" in key], f"{len(found)} found in {ns}")
            check((len(replies) == 1) == is_one_request, f"{len(replies)} requests for {ns}")


def case_dashboard_knows_an_exclusive_permit() -> None:
    with open_dashboard() as (browser, _, _, api):
        api.one("acquire", "writer", owner="a", ttl_ms=HOUR_MS,
                **{"!permits": [{"key": "rw", "exclusive": True}]})
        api.send("acquire", key="rw", owner="b", ttl_ms=HOUR_MS, wait_ms=55_000, deadline_ms=60_000)
        browser.wait_for_all("#share-rows .tag", ["holds", "waits 1"])
        browser.click("#share-rows tr:nth-child(2)")
        browser.wait_for_all("#lease-facts dd", ["default", "locked by an exclusive permit"])
        browser.press("ESCAPE")
        api.claim("other", owner="a", ttl_ms=HOUR_MS)
        browser.wait_for("td.key", "other")
        browser.press("/", "rw", "ENTER")
        browser.wait_for_all("td.key button", ["writer"])


def case_dashboard_takes_no_lock_for_a_semaphore() -> None:
    """A search reads the holders of only ten semaphores, so contended locks must not count."""
    with open_dashboard() as (browser, _, _, api):
        locks = [f"rw-a{n:02}" for n in range(11)]
        api.many("claim", [*locks, "other"], owner="a", ttl_ms=HOUR_MS)
        api.one("acquire", "writer", owner="a", ttl_ms=HOUR_MS,
                **{"!permits": [{"key": "rw-z", "exclusive": True}]})
        for key in locks:
            api.send("acquire", key=key, owner="b", ttl_ms=HOUR_MS, wait_ms=55_000,
                     deadline_ms=60_000)
        browser.wait_for("td.key", "other")
        browser.press("/", "rw", "ENTER")
        browser.wait_for_all("td.key button", [*locks, "writer"])


def case_dashboard_shows_the_memory_budget() -> None:
    with open_dashboard() as (browser, _, _, api):
        browser.wait_for("#summary", "Memory is at 0% of a budget of ")
        api.claim("k", ns="small", owner="a", ttl_ms=HOUR_MS)
        api.many("claim", ["a", "b", "c"], ns="large", owner="a", ttl_ms=HOUR_MS)
        browser.wait_for("#summary", "MiB, and the largest namespace is large.")
