"""What the dashboard says about a key is true, stays true, and can be found."""
import json

from dashboard_bed import HOUR_MS, get, open_dashboard
from harness import check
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
