"""An operator's jobs on the dashboard: following a queue, finding a holder, reading an outage."""
import json
import pathlib
import re
import subprocess
import sys
import time

from access_bed import Token, basic, change, grant, http_connection, spread, with_token
from browser import open_browser
from dashboard_bed import HOUR_MS, SECRET, cluster_with_http, get, held_replies, open_dashboard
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


def check_says_searching(browser):
    """No answer to earlier words stands as that to the present ones."""
    def type_into(field, words):
        browser.click(field)
        browser.run("document.activeElement.select()")
        browser.press(words)

    type_into("#search", "zzz")
    browser.wait_for("#leases-empty", "No lease matches")
    for field, answer, rows in (("#search", "#leases-empty", "#lease-rows"),
                                ("#queue-search", "#queue-note", "#queue-rows")):
        with held_replies(browser, "?q="):
            type_into(field, "back")
            check((said := browser.texts(answer)) == ["Searching…"], f"{answer} says {said}")
        browser.wait_for(rows, "backup")
    with held_replies(browser, "state=del"):
        browser.click("#states [value=del]")
        check((said := browser.texts("#lease-note")) == ["Searching…"], f"the note is {said}")
        browser.wait_for("[aria-busy=true]", "backup")
    browser.wait_for("#leases-empty", "No lease matches")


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
        check_says_searching(browser)


def case_dashboard_search_spans_a_semaphore_and_its_holder() -> None:
    with open_dashboard() as (browser, _, node, api):
        for key, owner, pool in ("j1", "alice", "gpus"), ("j2", "bob", "gpus"), ("j3", "bob", "io"):
            api.one("acquire", key, owner=owner, ttl_ms=HOUR_MS,
                    **{"!permits": [{"key": pool, "limit": 4}]})
        for words, keys in (("gpus+BOB", ["j2"]), ("j1+default+gpus", ["j1"]),
                            ("gpus", ["j1", "j2"])):
            browser.open(f"http://127.0.0.1:{node.http_port}/?q={words}")
            browser.wait_for_all("td.key button", keys)

        # Also without a search, and whichever key the card shows.
        api.one("acquire", "j4", owner="bob", ttl_ms=HOUR_MS,
                **{"!permits": [{"key": pool, "limit": 4} for pool in ("gpus", "io")]})
        browser.open(f"http://127.0.0.1:{node.http_port}/")
        browser.wait_for("#queue-rows button", "io")
        browser.click("#queue-rows tr:last-child")
        browser.wait_for("#queue-note", "io: ")
        browser.wait_for_all("td.key .permit", ["gpus", "gpus", "io", "gpus, io"])
        api.one("acquire", "j4", owner="bob", ttl_ms=HOUR_MS,
                **{"!permits": [{"key": "io", "limit": 4}]})
        browser.wait_for_all("td.key .permit", ["gpus", "gpus", "io", "io"])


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

            # The page itself selects the first key, which stays just the same.
            browser.driver.refresh()
            browser.wait_for("#queue-note", "a: locked · 1 waiting")
            other.one("release", "a", owner="holder")
            browser.wait_for("#queue-note", "a: locked · nobody waits")
            browser.wait_for_all("#share-rows button > :last-child", ["next"])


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
        check_paused_times(browser, cluster, node, other)


def check_paused_times(browser, cluster, node, other):
    """`node` and `other` are the quorum."""
    def wait_for_times(is_paused):
        for times in "td.left", "td.held", "td.age", "#lease-facts dd:nth-last-of-type(-n+2)":
            wait_until(lambda: {"paused" in text for text in browser.texts(times)} == {is_paused},
                       f"{times} is {'paused' if is_paused else 'running'}", pause_s=0.05)

    with node.api() as api:
        api.retry(lambda: api.one("acquire", "job", owner="a", ttl_ms=HOUR_MS,
                                  **{"!permits": [{"key": "gpus", "limit": 4}]}))
    browser.wait_for("td.key", "job")
    browser.click("td.key button")
    wait_for_times(is_paused=False)
    other.kill()
    wait_for_times(is_paused=True)
    cluster.restart(other)
    wait_for_times(is_paused=False)


def case_dashboard_names_a_revoked_token() -> None:
    with open_dashboard() as (browser, cluster, node, _):
        password = pathlib.Path(cluster.folder, "password")
        password.touch(0o600)
        password.write_text(SECRET * 2, encoding="ascii")
        grant(node, "viewer", "read", "*")
        token = Token(node, "viewer")
        node.stop()
        node.options += ["--http-password-file", str(password)]
        cluster.restart(node)
        cluster.wait_ready()
        browser.open(f"http://viewer:{token.secret}@127.0.0.1:{node.http_port}/")
        browser.wait_for("#verdict", "Healthy")
        change(node, "revoke_token", value=token.id)
        browser.wait_for("#verdict", "Access refused")
        browser.run("performance.clearResourceTimings()")
        count_requests = "return performance.getEntriesByType('resource').length"
        wait_until(lambda: browser.run(count_requests) > 2,
                   "polls without the token, which the browser has forgotten")
        [said] = browser.texts("#summary")
        check("access token" in said and "password" not in said and "serving" not in said, said)
        check("by itself" not in said, said)

        # Many clients send their login only after a challenge.
        for path in "/", "/api/overview":
            for secret, named in (token.secret, "access token"), ("wrong", "password"):
                with http_connection(node) as connection:
                    connection.request("GET", path, headers=basic("viewer", secret))
                    reply = connection.getresponse()
                    check(reply.status == 401 and named in reply.read().decode(), f"no {named}")
                    check(reply.getheader("WWW-Authenticate", "").startswith("Basic "), path)
        with http_connection(node) as connection:
            connection.request("GET", "/api/overview", headers={"Tenure-No-Prompt": "1"})
            check(connection.getresponse().getheader("WWW-Authenticate"), "each 401 challenges")


def case_dashboard_card_without_a_table() -> None:
    """A spare's card loses first the chosen key's namespace, and then the leader."""
    with open_browser() as browser, cluster_with_http(2, "--voters", "1") as cluster:
        leader, spare = cluster.nodes
        for ns in "a", "b":
            grant(leader, "viewer", "read", ns)
            with leader.api(30) as api:
                api.one("acquire", "job", ns=ns, owner="o", ttl_ms=HOUR_MS,
                        **{"!permits": [{"key": f"{ns}-gpus", "limit": 4}]})
        token = Token(leader, "viewer")
        spread([spare], token.version)
        spare.stop()
        password = pathlib.Path(cluster.folder, "password")
        password.touch(0o600)
        password.write_text(SECRET * 2, encoding="ascii")
        spare.options += ["--http-password-file", str(password)]
        cluster.restart(spare)
        cluster.wait_ready()
        browser.open(f"http://viewer:{token.secret}@127.0.0.1:{spare.http_port}/")
        browser.wait_for_all("td.key .permit", ["a-gpus", "b-gpus"])
        browser.wait_for("#queue-note", "a-gpus: ")
        change(leader, "revoke", principal="viewer", ns="a")
        note = wait_until(lambda: [text for text in browser.texts("#queue-note")
                                   if "a-gpus" not in text], "another note", pause_s=0.05)
        check("b-gpus: " in note[0], f"the card says {note}")

        leader.kill()
        browser.wait_for("#queue-note", "Cannot list")
        for _ in range(20):
            check(not any(browser.texts("#queue-age")), "an age without a result")
            time.sleep(0.2)
