"""The dashboard with a keyboard: the focus stays where it is, and moves in reading order."""
from browser import Browser
from dashboard_bed import HOUR_MS, open_dashboard
from harness import check

PERMITS = {"!permits": [{"key": key, "weight": 1, "limit": 2} for key in ("cpu", "gpu/pool")]}


def check_focus(browser: Browser, selector: str) -> None:
    check(browser.run("return document.activeElement.matches(arguments[0])", selector),
          f"the focus is not on {selector}")


def case_dashboard_slash_in_a_search() -> None:
    with open_dashboard() as (browser, _, _, api):
        api.one("acquire", "job", owner="a", ttl_ms=HOUR_MS, **PERMITS)
        browser.wait_for_all("#queue-rows button", ["cpu", "gpu/pool"])
        browser.click("#queue-search")
        browser.press("gpu", "/", "pool")
        check_focus(browser, "#queue-search")
        browser.wait_for_all("#queue-rows button", ["gpu/pool"])
        browser.press("TAB", "/")
        check_focus(browser, "#search")
