"""The dashboard with a keyboard: the focus stays where it is, and moves in reading order."""
from browser import Browser
from dashboard_bed import HOUR_MS, open_dashboard
from harness import check, wait_until

PERMITS = {"!permits": [{"key": key, "weight": 1, "limit": 2} for key in ("cpu", "gpu/pool")]}
BOXES = """
    return [...document.querySelectorAll(arguments[0])].filter((each) => each.offsetParent)
        .map((each) => [each.id || each.className || each.textContent,
                        each.getBoundingClientRect().top, each.getBoundingClientRect().bottom]);"""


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

        # The row with the focus goes: for a filter, behind its dialog, and as the last one.
        api.many("claim", [f"k{n:02}" for n in range(30)], owner="b", ttl_ms=HOUR_MS)
        browser.wait_for("td.key", "k00")
        enter("#next")
        browser.wait_for("td.key", "k29")
        enter("#lease-rows tr:last-child td.owner button")
        browser.wait_for("td.key", "k00")
        check_focus(browser, "td.owner button")
        enter("td.key button")
        api.one("release", "k00", owner="b")
        browser.wait_for("td.key", "k25")
        browser.press("ESCAPE")
        wait_until(lambda: browser.texts("td.key button:focus") == ["k01"], "the next row's focus")
        api.result("release_all", owner="b")
        browser.wait_for("#leases-empty", "No lease matches")
        check_focus(browser, ".leases")


def case_dashboard_reading_order_on_a_phone() -> None:
    """Tab follows the document's order, so no control may stand above the one before it."""
    def cards() -> list[str]:
        boxes = sorted(browser.run(BOXES, "main > *"), key=lambda box: box[1])
        return [name.removeprefix("card ") for name, _, _ in boxes]

    with open_dashboard(380) as (browser, _, _, api):
        api.one("acquire", "job", owner="a", ttl_ms=HOUR_MS, **PERMITS)
        for rows in "queue", "owner", "lease":
            browser.wait_for(f"#{rows}-rows button", "")
        boxes = browser.run(BOXES, "main :is(button, input, [tabindex='0'])")
        for (before, top, _), (name, _, bottom) in zip(boxes, boxes[1:]):
            check(bottom > top, f"Tab goes up from {before} to {name}")
        leases, rest = ["queues", "counts", "leases"], ["plots", "cluster", "activity"]
        check(cards() == ["health", *leases, *rest], cards())
        browser.resize(1280, 800)
        wait_until(lambda: cards() == ["health", *rest, *leases], "the order of a wide window")
