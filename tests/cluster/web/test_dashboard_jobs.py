"""An operator's jobs on the dashboard: following a queue, finding a holder, reading an outage."""
import json
import re
import subprocess
import sys

from access_bed import Token, basic, change, grant, with_token
from browser import open_browser
from dashboard_bed import HOUR_MS, SECRET, cluster_with_http, get, open_dashboard
from harness import check, wait_until
from held_commands import WAITS, Held, leave

RECORD_NOTES = """
    const note = document.getElementById("queue-note");
    window.notes = [];
    new MutationObserver(() => notes.push(note.textContent)).observe(note, { childList: true });"""
CLAIM = """
import sys
sys.path[:0] = sys.argv[4:]
from harness import Api
with Api(sys.argv[1], 10) as api:
    api.claim("k", ns=sys.argv[2], owner=sys.argv[3], ttl_ms=60000)
"""


def contend(api, key):
    api.claim(key, owner="holder", ttl_ms=HOUR_MS)
    api.send("acquire", key=key, owner="next", ttl_ms=HOUR_MS, wait_ms=55_000, deadline_ms=60_000)


def share_owner(node, api, ns, owner):
    """Uses the owner's name here, in another process, and here again."""
    api.claim("k", ns=ns, owner=owner, ttl_ms=HOUR_MS)
    subprocess.run([sys.executable, "-c", CLAIM, node.socket_path, ns, owner, *sys.path],
                   check=True, timeout=30)
    api.claim("k", ns=ns, owner=owner, ttl_ms=HOUR_MS)


def case_dashboard_gives_a_holder_only_an_age() -> None:
    """A time of day that is derived from the age would be late by every outage."""
    with open_dashboard() as (browser, _, _, api):
        contend(api, "k")
        browser.wait_for_all("#share-rows .tag", ["holds", "waits 1"])
        ages = browser.texts("#share-rows td:last-child")
        check(all(re.fullmatch(r"[\d.]+s", age) for age in ages), ages)


def case_dashboard_card_keeps_a_row_that_matches() -> None:
    """Also if its waiter has no ticket, and so is found only by the slower search."""
    with open_dashboard() as (browser, _, _, api):
        api.claim("backup", owner="a", ttl_ms=HOUR_MS)
        api.send("claim", key="backup", owner="b", ttl_ms=HOUR_MS, wait_ms=55_000,
                 deadline_ms=60_000)
        browser.wait_for("#queue-note", "1 waiting")
        browser.run(RECORD_NOTES)
        browser.click("#queue-search")
        browser.press("Backup")
        wait_until(lambda: browser.run(
            "return performance.getEntriesByType('resource')"
            ".filter(e => e.name.includes('queues?q=Backup&limit')).length") >= 2, "searches")
        notes = browser.run("return notes")
        check(all("backup" in note for note in notes), f"the card has said {notes}")
        browser.press("x")
        browser.wait_for("#queue-note", "No key matches")


def case_dashboard_search_spans_a_semaphore_and_its_holder() -> None:
    with open_dashboard() as (browser, _, node, api):
        for key, owner, pool in ("j1", "alice", "gpus"), ("j2", "bob", "gpus"), ("j3", "bob", "io"):
            api.one("acquire", key, owner=owner, ttl_ms=HOUR_MS,
                    **{"!permits": [{"key": pool, "limit": 4}]})
        for words, keys in (("gpus+BOB", ["j2"]), ("j1+default+gpus", ["j1"]),
                            ("gpus", ["j1", "j2"])):
            browser.open(f"http://127.0.0.1:{node.http_port}/?q={words}")
            browser.wait_for_all("td.key button", keys)


def case_dashboard_keeps_the_selected_key() -> None:
    with open_dashboard() as (browser, _, node, api), node.api() as other:
        def check_selected(keys: list[str]) -> None:
            browser.wait_for_all("#queue-rows button", keys)
            check(browser.texts("#queue-rows [aria-pressed=true]:focus") == ["m"], "it has moved")

        contend(api, "m")
        with node.api() as second, node.api() as third:
            contend(second, "z")
            browser.wait_for_all("#queue-rows button", ["m", "z"])
            browser.click("#queue-rows button")
            other.one("release", "m", owner="holder")
            browser.wait_for("#queue-note", "m: locked · nobody waits")
            check_selected(["m", "z"])
            contend(third, "a")
            wait_until(lambda: "a" in browser.texts("#queue-rows button"), "a new key")
            check_selected(["m", "a", "z"])
            browser.click("#queue-rows tr:nth-child(2)")
            browser.wait_for_all("#queue-rows button", ["a", "z"])


def case_dashboard_names_the_semaphore_of_a_hold() -> None:
    arguments = ("builds", "--limit", "1", *WAITS)
    with open_dashboard() as (browser, cluster, node, _), Held(cluster, node, *arguments) as holder:
        check(holder.line().startswith("in "), "the command did not run")
        browser.wait_for("#events .granted", "builds")
        with Held(cluster, node, *arguments):
            browser.wait_for_all("#share-rows .tag", ["holds", "waits 1"])
            browser.click("#share-rows tr:nth-child(2)")
            browser.wait_for("#lease-facts dd", "waits for builds")
            browser.press("ESCAPE")
            browser.click("#share-rows tr:nth-child(1)")
            browser.wait_for("#lease-facts dt", "Permit on")
            check("builds" in browser.texts("#lease-facts dd"), "the semaphore is not named")
            leave(holder)
            browser.wait_for_all("#lease-facts dd", ["default", "builds", "free"])
            for _ in "live", "past":
                browser.wait_for("#events .released", "builds")
                browser.driver.refresh()


def case_dashboard_filter_has_a_total() -> None:
    with open_dashboard() as (browser, _, node, api):
        for n in range(87):
            api.many("claim", [f"{n:02}-a", f"{n:02}-b"], ns="jobs", owner=f"o{n}", ttl_ms=HOUR_MS)
        api.many("claim", [f"more-{n}" for n in range(130)], ns="jobs", owner="o1", ttl_ms=HOUR_MS)
        api.claim("elsewhere", owner="o1", ttl_ms=HOUR_MS)
        browser.open(f"http://127.0.0.1:{node.http_port}/?namespace=jobs")
        browser.wait_for_all("#lease-note", ["1–25 of 304 leases"])
        browser.click("#lease-rows tr:nth-child(3) td.owner button")
        browser.wait_for_all("#filters .name", ["jobs", "o1"])
        browser.wait_for_all("#lease-note", ["1–25 of 132 leases"])
        check(not browser.texts("dialog"), "the click has opened the dialog")


def case_dashboard_names_a_shared_owner() -> None:
    """Unless the name is the value of a Redis lock."""
    with open_dashboard() as (browser, _, node, api):
        for ns, owner, shown in ("default", "twins", "twins"), ("redis:0", SECRET, "(hidden)"):
            share_owner(node, api, ns, owner)
            browser.wait_for("#findings .source", f"owner_shared: {shown}")
        check(SECRET not in json.dumps(get(node, "/api/overview")), "a lock's value is sent")


def case_shared_owner_is_named_only_to_a_reader_of_all_namespaces() -> None:
    with cluster_with_http(1, "--voters", "1") as cluster, cluster.nodes[0].api() as api:
        [node] = cluster.nodes
        share_owner(node, api, "jobs", "twins")
        change(node, "mode", value="enforce")
        for principal, ns, name in ("all", "*", "twins"), ("outsider", "other", ""):
            grant(node, principal, "read", ns)
            token = Token(node, principal)
            with with_token(node, token) as reader:
                status = reader.status()
            overview = json.loads(get(node, "/api/overview", basic("", token.secret))[1])
            for shown in status, overview["status"]:
                check((int(shown["owners_shared"]), shown["owner_shared"]) == (1, name), shown)
            check(name or "twins" not in json.dumps(overview), f"{principal} sees {overview}")


def case_dashboard_suggests_no_command_without_a_quorum() -> None:
    with open_browser() as browser, cluster_with_http(3) as cluster:
        node, other, _ = cluster.nodes
        for each in cluster.nodes:
            each.kill()
        node.start()
        wait_until(node.status, "the node answers")
        browser.open(f"http://127.0.0.1:{node.http_port}/")
        browser.wait_for("#verdict", "Not serving")
        browser.wait_for("#leases-empty", "lease")
        said = browser.texts(".empty > *")
        check(not any("tenure " in text or "All quiet" in text for text in said), said)
        other.start()
        browser.wait_for("#leases-empty code", "tenure claim")
