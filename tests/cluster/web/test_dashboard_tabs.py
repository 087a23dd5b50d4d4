"""The dashboard claims only what it knows: in many tabs, in a resting tab, and about names."""
import pytest

from browser import open_browser
from dashboard_bed import HOUR_MS, cluster_with_http, metric
from harness import check, wait_until
from terminal import IGNORABLE

TABS = 7  # a browser has six connections to one host
HIDE_FOR_AN_HOUR = """
    Object.defineProperty(document, "hidden", { value: true, configurable: true });
    const now = Date.now;
    Date.now = () => now() + 3600000;"""


def check_shared_stream(browser, node, api):
    driver = browser.driver
    tabs = []
    for number in range(TABS):
        if number > 0:
            driver.switch_to.new_window("window")
        driver.get(f"http://127.0.0.1:{node.http_port}/")
        browser.wait_for("#live", "Live")
        tabs.append(driver.current_window_handle)
    wait_until(lambda: metric(node, "tenure_http_streams") == 1, "the tabs share one stream")
    for tab in tabs:  # the oldest has the stream, and the next must take it over
        driver.switch_to.window(tab)
        browser.wait_for("#verdict", "Healthy")

        def shows_takeover(key=f"key-{tab}"):
            for owner in "ab":
                api.take(key, owner=owner, ttl_ms=HOUR_MS)
            return any(key in text for text in browser.texts("#events li"))
        wait_until(shows_takeover, "the tab shows a takeover", pause_s=0.2)
        if tab != tabs[-1]:
            driver.close()


@pytest.mark.timeout(240)
def case_dashboard_tabs():
    with open_browser() as browser, cluster_with_http(1, "--voters", "1") as cluster:
        node = cluster.nodes[0]
        with node.api() as api:
            check_shared_stream(browser, node, api)
            api.take(f"a{IGNORABLE}", owner="a", ttl_ms=HOUR_MS)
        key = browser.wait_for("td.key", "a\\u{ad}")
        check(key.isascii() and key.count("\\u{") == len(IGNORABLE), f"the key is {key!r}")

        browser.run(HIDE_FOR_AN_HOUR)
        wait_until(lambda: browser.driver.title.startswith("Not updating"), "the title changes")
        node.kill()
        browser.run("delete document.hidden")
        browser.wait_for("#verdict", "Node unreachable")
        said = [entry for entry in browser.complaints() if entry["source"] != "network"]
        check(not said, f"the console says {said}")
