"""A headless Chromium for the console's test and pictures, and a client that writes their data."""

import base64
import gzip
import json
import os
import pathlib
import shutil
import sys

HERE = pathlib.Path(__file__).resolve().parent
sys.path.insert(0, str(HERE.parent / "e2e"))
sys.path.append("/usr/lib/python3/dist-packages")  # Debian's Selenium, if this Python is not Debian's.
from cluster import await_condition  # noqa: E402
from json_client import JsonClient  # noqa: E402
from skipping import not_installed, skip_all  # noqa: E402

MISSING = "the packages chromium, chromium-driver and python3-selenium are needed"
try:
    from selenium import webdriver
    from selenium.webdriver.chrome.service import Service
except ImportError:
    skip_all(not_installed(MISSING))
if not shutil.which("chromium") or not shutil.which("chromedriver"):
    skip_all(not_installed(MISSING))

WIDE, NARROW = 1280, 360
POD = "/registry/pods/app1/r1-kvd-0"  # One of the objects of Client.put_kubernetes_objects().


class Browser(webdriver.Chrome):
    def __init__(self):
        options = webdriver.ChromeOptions()
        options.binary_location = shutil.which("chromium")
        for flag in ("headless", "disable-gpu", "disable-quic", "no-first-run", "disable-background-networking",
                     "disable-component-update", "disable-sync", "disable-dev-shm-usage", "no-proxy-server",
                     "hide-scrollbars", "disable-lcd-text", "font-render-hinting=none",
                     "host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"):
            options.add_argument(f"--{flag}")
        if os.geteuid() == 0:
            options.add_argument("--no-sandbox")  # Chromium does not start as root otherwise.
        options.set_capability("goog:loggingPrefs", {"browser": "ALL"})
        super().__init__(service=Service(shutil.which("chromedriver")), options=options)
        self.resize(WIDE)

    def resize(self, width, height=800):
        self.execute_cdp_cmd("Emulation.setDeviceMetricsOverride",
                             {"width": width, "height": height, "deviceScaleFactor": 1, "mobile": False})
        self.execute_async_script("requestAnimationFrame(() => requestAnimationFrame(arguments[0]))")

    def open(self, member, route="cluster"):
        self.get(f"http://{member.endpoint}/ui/#/{route}")

    def evaluate(self, expression, *arguments):
        return self.execute_script(f"return {expression}", *arguments)

    def texts(self, selector):
        """The text of each matching element, with single spaces."""
        texts = self.evaluate("[...document.querySelectorAll(arguments[0])].map(each => each.innerText)", selector)
        return [" ".join(text.split()) for text in texts]

    def see(self, selector, *parts):
        """Waits until a matching element contains all parts."""
        try:
            await_condition(f"{parts} in {selector}",
                            lambda: any(all(part in text for part in parts) for text in self.texts(selector)))
        except AssertionError as error:
            raise AssertionError(f"{error}; the page shows: {self.texts('body')[0][:3000]}") from None

    def click(self, label):
        """Clicks the first link or button whose text starts with `label`."""
        find = "[...document.querySelectorAll('a, button')].find(each => each.innerText.startsWith(arguments[0]))"
        await_condition(f"a link or button {label!r}", lambda: self.evaluate(find, label)).click()

    def type(self, name, text):
        field = await_condition(f"the field {name}", lambda: self.find_elements("name", name))[0]
        field.clear()
        field.send_keys(text)

    def log_in(self, user):
        self.type("user", user)
        self.type("password", "secret\n")
        self.see("header .user", "Log out")


def b64(data):
    return base64.b64encode(data if isinstance(data, bytes) else data.encode()).decode()


def prefix_range(prefix):
    return {"key": b64(prefix), "range_end": b64(prefix[:-1] + chr(ord(prefix[-1]) + 1))}


class Client(JsonClient):
    """A client of the JSON API with its own address and login. All passwords are "secret"."""

    def __init__(self, member, user=None, address="127.0.0.1"):
        super().__init__(member.endpoint)
        self.source_address = (address, 0)
        self.login = {}
        if user:
            self.log_in(user)

    def ask(self, path, body):
        return super().ask(path, body, headers=self.login)

    def log_in(self, user):
        self.login = {"Authorization": self.call("auth/authenticate", name=user, password="secret")["token"]}

    def put(self, key, value="", **fields):
        """Returns the revision."""
        return self.call("kv/put", key=b64(key), value=b64(value), **fields)["header"]["revision"]

    def put_many(self, keys, value):
        puts = [{"request_put": {"key": b64(key), "value": b64(value)}} for key in keys]
        for start in range(0, len(puts), 100):
            self.call("kv/txn", success=puts[start:start + 100])

    def put_kubernetes_objects(self):
        """Writes objects from the store of a real Kubernetes cluster, and returns their keys."""
        with gzip.open(HERE / "kubernetes-objects.jsonl.gz") as lines:
            objects = [json.loads(line) for line in lines]
        self.call("kv/txn", success=[{"request_put": each} for each in objects])
        return [base64.b64decode(each["key"]).decode() for each in objects]

    def campaign(self, name, value, **lease):
        """Joins the queue of a lock or election, as etcd's client library does."""
        lease_id = self.call("lease/grant", **lease)["ID"]
        self.put(f"{name}/{int(lease_id):x}", value, lease=lease_id)

    def enable_users(self, prefixes_by_user):
        """Adds these users and root, and continues as root."""
        for user, prefixes in {"root": [], **prefixes_by_user}.items():
            self.call("auth/user/add", name=user, password="secret")
            self.call("auth/role/add", name=user)
            self.call("auth/user/grant", user=user, role=user)
            for prefix in prefixes:
                self.call("auth/role/grant", name=user, perm={"permType": "READWRITE", **prefix_range(prefix)})
        self.call("auth/enable")
        self.log_in("root")
