"""What the dashboard says about a key is true, stays true, and can be found."""
from dashboard_bed import HOUR_MS, open_dashboard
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
