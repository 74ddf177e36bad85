"""A headless Chromium for the console's test and pictures."""

import os
import shutil

from selenium import webdriver
from selenium.webdriver.chrome.service import Service

from kvdtest.cluster import await_condition
from kvdtest.console import WIDE


class Browser(webdriver.Chrome):
    def __init__(self):
        options = webdriver.ChromeOptions()
        options.binary_location = shutil.which("chromium")
        for flag in (
            "headless",
            "disable-gpu",
            "disable-quic",
            "no-first-run",
            "disable-background-networking",
            "disable-component-update",
            "disable-sync",
            "disable-dev-shm-usage",
            "no-proxy-server",
            "hide-scrollbars",
            "disable-lcd-text",
            "font-render-hinting=none",
            "host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
        ):
            options.add_argument(f"--{flag}")
        if os.geteuid() == 0:
            options.add_argument("--no-sandbox")  # Chromium does not start as root otherwise.
        options.set_capability("goog:loggingPrefs", {"browser": "ALL"})
        super().__init__(service=Service(shutil.which("chromedriver")), options=options)
        self.resize(WIDE)

    def resize(self, width, height=800):
        self.execute_cdp_cmd(
            "Emulation.setDeviceMetricsOverride",
            {"width": width, "height": height, "deviceScaleFactor": 1, "mobile": False},
        )
        self.execute_async_script("requestAnimationFrame(() => requestAnimationFrame(arguments[0]))")

    def open(self, member, route="cluster"):
        self.get(f"http://{member.endpoint}/ui/#/{route}")

    def evaluate(self, expression, *arguments):
        return self.execute_script(f"return {expression}", *arguments)

    def texts(self, selector):
        """The text of each matching element, with single spaces."""
        texts = self.evaluate(
            "[...document.querySelectorAll(arguments[0])].map(each => each.innerText ?? each.textContent)", selector
        )
        return [" ".join(text.split()) for text in texts]

    def see(self, selector, *parts):
        """Waits until a matching element contains all parts."""
        try:
            await_condition(
                f"{parts} in {selector}",
                lambda: any(all(part in text for part in parts) for text in self.texts(selector)),
            )
        except AssertionError as error:
            raise AssertionError(f"{error}; the page shows: {self.texts('body')[0][:3000]}") from None

    def click(self, label):
        """Clicks the first link or button whose text starts with `label`."""
        find = "[...document.querySelectorAll('a, button')].find(each => each.innerText.startsWith(arguments[0]))"
        await_condition(f"a link or button {label!r}", lambda: self.evaluate(find, label)).click()

    def press(self, *labels):
        """Clicks the enabled buttons with exactly these labels, one after the other."""
        for label in labels:
            path = f"//button[.='{label}' and not(@aria-disabled='true')]"
            await_condition(f"the button {label!r}", lambda path=path: self.find_elements("xpath", path))[0].click()

    def use_scheme(self, scheme):
        features = [{"name": "prefers-color-scheme", "value": scheme}]
        self.execute_cdp_cmd("Emulation.setEmulatedMedia", {"features": features})

    def faint_texts(self):
        """The texts whose contrast is below 4.5, which WCAG AA asks for."""
        return self.execute_script("""
            const canvas = new OffscreenCanvas(1, 1).getContext('2d', {willReadFrequently: true});
            const paint = color => {  // Returns the luminance of the result.
              canvas.fillStyle = color;
              canvas.fillRect(0, 0, 1, 1);
              const [r, g, b] = [...canvas.getImageData(0, 0, 1, 1).data].map(byte => byte / 255)
                .map(part => part <= 0.04045 ? part / 12.92 : ((part + 0.055) / 1.055) ** 2.4);
              return 0.2126 * r + 0.7152 * g + 0.0722 * b;
            };
            const paintBackground = element => {
              if (element.parentElement) paintBackground(element.parentElement);
              canvas.globalAlpha *= getComputedStyle(element).opacity;
              return paint(getComputedStyle(element).backgroundColor);
            };
            return [...document.querySelectorAll('#console :not([aria-disabled=true])')].filter(element => {
              if (![...element.childNodes].some(node => node.data?.trim())) return false;
              canvas.globalAlpha = 1;
              const ratio = (paintBackground(element) + 0.05) / (paint(getComputedStyle(element).color) + 0.05);
              return Math.max(ratio, 1 / ratio) < 4.5;
            }).map(element => element.textContent);""")

    def type(self, name, text):
        field = await_condition(f"the field {name}", lambda: self.find_elements("name", name))[0]
        field.clear()
        field.send_keys(text)

    def log_in(self, user):
        self.type("user", user)
        self.type("password", "secret\n")
        self.see("header .user", "Log out")
