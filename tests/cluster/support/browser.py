"""Headless Chromium, driven by selenium. It resolves no name, so it reaches loopback only."""
import contextlib
import shutil

from harness import Skip, wait_until

ARGUMENTS = ("--headless=new", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage",
             "--disable-background-networking", "--disable-component-update", "--no-proxy-server",
             "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1")


class Browser:
    """One tab."""

    def __init__(self, driver):
        self.driver = driver
        self._console = []

    def open(self, url):
        """Loads a page. Chromium aborts all requests when a network interface of the host changes,
        as it does for each container of another test, so the page may have to be loaded again."""
        def load():
            self._console += self.driver.get_log("browser")
            self.driver.get(url)
            said = self.driver.get_log("browser")
            if any("ERR_NETWORK_CHANGED" in entry["message"] for entry in said):
                return False
            self._console += said
            return True
        wait_until(load, f"{url} loads")

    def run(self, script, *arguments):
        return self.driver.execute_script(script, *arguments)

    def texts(self, selector):
        """The text of each element that matches and is displayed."""
        return self.run("return [...document.querySelectorAll(arguments[0])]"
                        ".filter(e => e.getClientRects().length).map(e => e.textContent)", selector)

    def wait_for(self, selector, part):
        """Waits for an element with that in its text, and returns the text."""
        return wait_until(lambda: next((text for text in self.texts(selector) if part in text), ""),
                          f"{selector} shows {part!r}", pause_s=0.05)

    def wait_for_all(self, selector: str, texts: list[str]) -> None:
        """Waits until the elements have exactly these texts."""
        wait_until(lambda: self.texts(selector) == texts, f"{selector} shows {texts}", pause_s=0.05)

    def press(self, *keys):
        """Types into whatever has the focus; ENTER, TAB and ESCAPE are those keys."""
        named = {"ENTER": "\ue007", "TAB": "\ue004", "ESCAPE": "\ue00c"}
        for key in keys:
            self.driver.switch_to.active_element.send_keys(named.get(key, key))

    def click(self, selector):
        self.driver.find_element("css selector", selector).click()

    def resize(self, width, height, scale=1):
        self.driver.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", {
            "width": width, "height": height, "deviceScaleFactor": scale, "mobile": False})

    def prefer(self, scheme):
        self.driver.execute_cdp_cmd("Emulation.setEmulatedMedia", {
            "features": [{"name": "prefers-color-scheme", "value": scheme}]})

    def complaints(self):
        """The console's errors and warnings since the last call."""
        said, self._console = self._console + self.driver.get_log("browser"), []
        return said


@contextlib.contextmanager
def open_browser():
    try:
        from selenium import webdriver
        from selenium.webdriver.chrome.service import Service
    except ImportError as error:
        raise Skip("there is no selenium; scripts/setup --all installs it") from error
    program, chromedriver = shutil.which("chromium"), shutil.which("chromedriver")
    if not program or not chromedriver:
        raise Skip("there is no chromium with its driver; scripts/setup --all installs them")
    options = webdriver.ChromeOptions()
    options.binary_location = program
    for argument in ARGUMENTS:
        options.add_argument(argument)
    options.set_capability("goog:loggingPrefs", {"browser": "WARNING"})
    driver = webdriver.Chrome(service=Service(chromedriver), options=options)
    try:
        yield Browser(driver)
    finally:
        driver.quit()
