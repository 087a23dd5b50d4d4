"""The dashboard's past, its counts, and its table: sorted, filtered, and found again by its URL."""
import json

import pytest

from browser import open_browser
from dashboard_bed import HOUR_MS, cluster_with_http, counts_of, get
from harness import check, wait_until

ODD = 'a&b=c+d%20 #?/"<ü>😀'
TYPE = """
    const field = document.getElementById("search");
    field.value = arguments[0];
    field.dispatchEvent(new Event("input"));"""


def history(node):
    return json.loads(get(node, "/api/history")[1])


def shows(browser, keys):
    wait_until(lambda: browser.texts("td.key") == keys, f"the table has {keys}", pause_s=0.05)


def check_past(browser, node, api):
    api.claim("early", owner="a", ttl_ms=HOUR_MS)
    api.one("release", "early", owner="a")
    wait_until(lambda: sum(each["releases"] == "1" for each in history(node)["samples"]) >= 2,
               "samples with the release", pause_s=0.2)
    opened_ms = browser.run("return Date.now()")
    browser.open(f"http://127.0.0.1:{node.http_port}/")
    browser.wait_for("#events .released", "early")
    check([text[:8] for text in browser.texts("#events li")] == ["released", "grantede"], "order")

    def plots_the_past():
        """The plot's span, which is rounded to seconds, is longer than the page has been open."""
        label, now_ms = browser.run(
            "return [document.querySelector('#plot-grants text')?.textContent, Date.now()]")
        parts = (label or "last").split()[1:]
        span_s = sum(float(part[:-1]) * {"m": 60, "s": 1}[part[-1]] for part in parts)
        return span_s > (now_ms - opened_ms) / 1000 + 0.5
    wait_until(plots_the_past, "the plot begins before the page was opened", pause_s=0.1)


def check_sorting_and_urls(browser, api):
    driver = browser.driver
    for key, ns, owner, hours in (("k10", "a", "x", 1), ("k9", "b", "xy", 3), (ODD, "b", "x", 2)):
        api.claim(key, ns=ns, owner=owner, ttl_ms=hours * HOUR_MS)
    shows(browser, ["k10", ODD, "k9"])
    for column, keys in (("key", [ODD, "k9", "k10"]), ("token", ["k10", "k9", ODD]),
                         ("token", [ODD, "k9", "k10"]), ("expires", ["k10", ODD, "k9"]),
                         ("expires", ["k9", ODD, "k10"])):
        # The middle of the wide cell "Key" is beside its button.
        browser.click("#lease-table th.key" if column == "key" else f"th button[value={column}]")
        shows(browser, keys)
    check(browser.texts("th[aria-sort=descending]") == ["Expires in"], "the sorted column")
    check(not browser.texts("#sort-warning"), "a warning although all is sorted")

    wait_until(lambda: browser.texts("#owner-rows tr") == ["x2", "xy1"], "leases by owner")
    wait_until(lambda: browser.texts("#namespace-rows tr") == ["b2", "a1"], "leases by namespace")
    browser.click("#owner-rows tr")
    shows(browser, [ODD, "k10"])
    for text, keys in (("k1", ["k10"]), (ODD, [ODD])):  # one entry of the browser's history
        browser.run(TYPE, text)
        shows(browser, keys)
    driver.refresh()
    shows(browser, [ODD])
    check(driver.find_element("id", "search").get_attribute("value") == ODD, "the search field")
    driver.back()
    shows(browser, [ODD, "k10"])
    browser.click("#filters button")
    shows(browser, ["k9", ODD, "k10"])

    page = driver.current_url.split("?")[0]
    driver.get(f"{page}?namespace=b&sort=constructor&unknown=%ff")
    shows(browser, [ODD, "k9"])
    driver.get(f"{page}?namespace=No+such")
    browser.wait_for("#leases-empty", "namespace must be")
    return page


def check_large_table(browser, page, api):
    keys = [f"{n:05}" for n in range(35_000)]
    for at in range(0, len(keys), 5000):
        api.many("claim", keys[at:at + 5000], ns="large", owner="many", ttl_ms=HOUR_MS,
                 deadline_ms=20000)
    browser.open(f"{page}?namespace=large&sort=-key")
    shows(browser, keys[999:974:-1])
    browser.wait_for("#sort-warning", "Only the first 1,000")
    browser.click("#next")
    shows(browser, keys[974:949:-1])
    browser.wait_for("#namespace-rows tr", "large35,000")
    browser.wait_for("#owner-note", "only the first")
    wait_until(lambda: "many35,000" in browser.texts("#owner-rows tr") or
               browser.texts("#owner-note") != ["Counting…"] and browser.click("#count-all"),
               "all owners are counted", pause_s=0.5)

    # A search that is too long to be repeated tells its age.
    browser.open(f"{page}?q=34999")
    shows(browser, ["34999"])
    api.one("release", "34999", ns="large", owner="many")
    browser.wait_for("#lease-note", "as of")
    age = browser.wait_for("#lease-age", "s ago")
    wait_until(lambda: browser.texts("#lease-age") != [age], "the age grows", pause_s=0.1)
    browser.press("/", "ENTER")
    browser.wait_for("#leases-empty", "No lease matches")
    browser.wait_for("#lease-age", "s ago")
    browser.wait_for("#owner-note", "as of")


def check_many_owners(node, api):
    """More than one reply holds."""
    for n in range(1600):
        api.send("claim", key=f"k{n}", ns="many", owner=f"o{n}", ttl_ms=HOUR_MS, deadline_ms=20000)
        if n % 100 == 99:
            for _ in range(100):
                api.message()
    counts = counts_of(node, "owners")
    check(all(counts[f"o{n}"] == 1 for n in range(1600)), "an owner is missed or counted twice")


@pytest.mark.timeout(240)
def case_dashboard_table():
    with open_browser() as browser, cluster_with_http(1, "--voters", "1") as cluster:
        node = cluster.nodes[0]
        browser.resize(1280, 800)
        with node.api(30) as api:
            check_past(browser, node, api)
            page = check_sorting_and_urls(browser, api)
            check_large_table(browser, page, api)
            said = [entry for entry in browser.complaints() if entry["source"] != "network"]
            check(not said, f"the console says {said}")
            browser.driver.get("about:blank")
            check_many_owners(node, api)
        node.stop()
        cluster.restart(node)
        check(history(node)["changes"] == [], "the replayed log is shown as recent")
