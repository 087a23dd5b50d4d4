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


def case_dashboard_enter_keeps_the_focus() -> None:
    def enter(selector: str) -> None:
        browser.wait_for(selector, "")
        browser.run("document.querySelector(arguments[0]).focus()", selector)
        browser.press("ENTER")

    with open_dashboard() as (browser, _, _, api):
        api.one("acquire", "job", owner="a", ttl_ms=HOUR_MS, **PERMITS)
        for rows, text in ("queue", "gpu/pool"), ("namespace", "default"), ("owner", "a"):
            enter(f"#{rows}-rows tr:last-child button")
            browser.wait_for(f"#{rows}-rows [aria-pressed=true]", text)
            check_focus(browser, f"#{rows}-rows [aria-pressed=true]")

        enter("#filters [value=namespace]")
        browser.wait_for_all("#filters .name", ["a"])
        check_focus(browser, "#filters [value=owner]")
        browser.press("ENTER")
        browser.wait_for_all("#filters .name", [])
        check_focus(browser, "#states [aria-pressed=true]")

        # The lease's row changes behind its dialog.
        browser.wait_for("td.key .permit", "gpu/pool")
        enter("td.key button")
        api.claim("job", owner="a", destroy=True, ttl_ms=HOUR_MS)
        browser.wait_for("td.key", "teardown")
        browser.press("ESCAPE")
        check_focus(browser, "td.key button")
