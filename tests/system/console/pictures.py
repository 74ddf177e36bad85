"""Makes docs/images/console.png: the console of a real cluster of three members under load.

Run: PYTHONPATH=tests python3 tests/system/console/pictures.py
Install fonts-inter first, to get the same font.
"""

import argparse
import contextlib
import json
import math
import pathlib
import random
import tempfile
import threading
import time

from kvdtest.browser import Browser
from kvdtest.cluster import Cluster
from kvdtest.console import NARROW, POD, WIDE, Client, prefix_range
from kvdtest.environment import ROOT, clean_environment
from kvdtest.json_client import b64

# User -> its prefix, its requests per second, and the share of writes in them.
WORKLOADS = {
    "apiserver": ("/registry/events/", 160, 0.2),
    "gateway": ("/services/", 220, 0.02),
    "shop": ("/sessions/", 110, 0.5),
    "worker": ("/jobs/", 40, 0.6),
}


def fill(root):
    root.put_kubernetes_objects()
    root.put_many([f"/sessions/{number:05}" for number in range(24000)], "x" * 600)
    for replicas, regions in (3, ["eu-west"]), (5, ["eu-west", "us-east"]):
        root.put("/config/shop", json.dumps({"name": "shop", "replicas": replicas, "tls": True, "regions": regions}))
    for number in 1, 2, 3:
        root.campaign("/elections/scheduler", f"scheduler-{number}", TTL=1200 * number)
        root.put(f"/services/web/{number}", f"10.0.0.{number}:80", lease=root.call("lease/grant", TTL=1200)["ID"])
    root.campaign("/locks/backup", "", TTL=1800)


def send_requests(member, user, number, stop):
    prefix, rate, writes = WORKLOADS[user]
    with Client(member, user, f"127.0.1.{number + 1}") as client:
        while not stop.wait(1 / rate / (1 + 0.6 * math.sin(time.monotonic() / (7 + 5 * number)))):
            key = f"{prefix}{random.randrange(500):05}"
            if random.random() < writes:
                client.put(key, "x" * random.randrange(900))
            else:
                client.call("kv/range", key=b64(key))


def watch(member, user, number, stop):
    request = json.dumps({"create_request": prefix_range(WORKLOADS[user][0])})
    with Client(member, user, f"127.0.1.{number + 1}") as client:
        events = client.ask("/v3/watch", "\n".join([request] * (24 if user == "gateway" else 2)))
        while not stop.is_set():
            events.readline()


@contextlib.contextmanager
def load(members):
    stop = threading.Event()
    threads = [
        threading.Thread(target=task, args=(members[number % 3], user, number, stop), daemon=True)
        for number, user in enumerate(WORKLOADS)
        for task in (send_requests, watch)
    ]
    for thread in threads:
        thread.start()
    yield
    stop.set()
    with Client(members[0], "root") as root:
        root.put_many([prefix + "last" for prefix, _, _ in WORKLOADS.values()], "")  # Wakes the watchers.
    for thread in threads:
        thread.join()


@contextlib.contextmanager
def backup_flags():
    with tempfile.TemporaryDirectory() as folder, tempfile.NamedTemporaryFile("w") as key:
        print(b64(random.randbytes(32)), file=key, flush=True)
        yield [f"--backup-url=file://{folder}", f"--backup-key-file={key.name}"]


def save(page, path, scheme="light", width=WIDE):
    page.use_scheme(scheme)
    page.resize(width)
    page.resize(width, page.evaluate("document.documentElement.scrollHeight"))
    page.save_screenshot(str(path))


def views(page, member):
    """Opens each view, and yields its name."""
    yield "healthy"
    page.open(member, "keys?prefix=/")
    page.see("form", "Log in")
    yield "login"
    page.log_in("root")
    page.click("Watch")
    page.see("#changes td")
    yield "keys"
    for name, route, selector in (
        ("kubernetes", f"keys?prefix=/registry/&key={POD}", "pre.decoded"),
        ("hex", f"keys?prefix=/sessions/&key={POD}&tab=hex", "pre.hex"),
        ("difference", "keys?prefix=/config/&key=/config/shop&tab=diff", "pre.diff"),
        ("activity", "activity", "#clients td"),
        ("leases", "leases", "#leases td"),
    ):
        page.open(member, route)
        page.see(selector)
        yield name
    yield from changes(page, member)


def changes(page, member):
    """Finds, edits and deletes a key, and yields the name of each step."""
    page.open(member, "keys?text=config&key=/config/shop")
    page.see("#tree", "Searched")
    yield "search"
    page.press("New key")
    yield "new-key"
    page.press("Cancel", "Edit")
    text = page.evaluate("document.querySelector('textarea').value")
    page.type("text", text.replace("5", "12"))
    yield "edit"
    page.press("Review")
    yield "review"
    with Client(member, "root") as root:
        root.put("/config/shop", text.replace("true", "false"))
    page.press("Save")
    page.see("#editor", "Conflict")
    yield "conflict"
    page.press("Cancel")
    page.see("#value", "false")
    page.press("Delete")
    yield "delete"
    page.press("Delete")
    page.see("#saved")
    page.open(member, "keys?deleted=1&key=/config/shop")
    page.see("#tree", "Deleted keys are listed")
    yield "deleted"


def failures(page, m1, m2, m3):
    """Causes each failure, and yields its name."""
    page.get(f"http://127.0.0.1:{m1.admin_port}/")
    m3.kill()
    page.see(".verdict.warning", "m3 is down")
    yield "member-down"
    m2.kill()
    page.see("main", "Quorum is lost", "No leader")
    yield "no-quorum"
    m1.kill()
    page.see(".cut-off")
    yield "cut-off"
    for member in m1, m2, m3:
        member.start("--quota-backend-bytes=10000000")
    page.see(".verdict", "NOSPACE", "3 of 3")
    yield "alarm"


def save_all(page, folder, names):
    folder.mkdir(parents=True, exist_ok=True)
    for name in names:
        for label, width in ("narrow", NARROW), ("wide", WIDE):
            for scheme in "dark", "light":
                save(page, folder / f"{name}-{label}-{scheme}.png", scheme, width)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "--all",
        type=pathlib.Path,
        metavar="FOLDER",
        help="also save all views and failures there: light and dark, wide and narrow",
    )
    parser.add_argument("--seconds", type=int, default=240, help="how long the load fills the charts, at most 900")
    options = parser.parse_args()
    with backup_flags() as flags, Cluster(3, ["--bcrypt-cost=4", *flags]) as cluster, Browser() as page:
        members = cluster.start().members
        with Client(members[0]) as root:
            fill(root)
        for member in members:  # A restart removes the peak of fill() from the charts.
            member.stop()
            member.start()
            member.await_log("ready to serve client requests", times=2)
        with Client(members[0]) as root:
            root.enable_users({user: [prefix] for user, (prefix, _, _) in WORKLOADS.items()})
        with load(members):
            time.sleep(options.seconds)
            page.open(members[0])
            page.see(".verdict.good")
            page.resize(WIDE, page.evaluate("document.getElementById('events').offsetTop") - 1)
            page.save_screenshot(str(ROOT / "docs/images/console.png"))
            if options.all:
                save_all(page, options.all, views(page, members[0]))
        if options.all:
            save_all(page, options.all, failures(page, *members))


if __name__ == "__main__":
    clean_environment()
    main()
