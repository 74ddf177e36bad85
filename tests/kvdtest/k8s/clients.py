"""Clients of a release while a scenario does things to it: a writer of unique keys, a reader that
knows what it must see, and a watcher that counts; and clients that fill a member's memory."""

import base64
import itertools
import json
import os
import subprocess
import tempfile
import threading
import time

from kvdtest.environment import BIN
from kvdtest.load import Load

KVCTL = BIN / "kvctl"


def kvctl(endpoint, *arguments, timeout="5s"):
    return subprocess.run(
        [KVCTL, f"--endpoints={endpoint}", f"--command-timeout={timeout}", *arguments], capture_output=True, text=True
    )


class Clients:
    """As a context: runs until the block ends, then judges. Each has keys of its own."""

    started = itertools.count()

    def __init__(self, endpoint, judged=True, pause=0):
        self.pause = pause  # Seconds between two requests of a client.
        self.endpoint = endpoint
        self.judged = judged
        self.prefix = f"/w{next(Clients.started)}/"
        self.acknowledged = []  # Numbers, in order.
        self.acknowledged_at = {}  # Number: time.
        self.attempted = -1
        self.errors = {}  # Text of what clients were told: count.
        self.faults = []  # Laws that were broken.
        self.reads = 0
        self.gaps = []  # Seconds between two reads that succeeded, above a tenth.
        self.last_read = None
        self.load = None
        self.watcher = None
        self.heard = []

    def __enter__(self):
        self.watcher = subprocess.Popen(
            [
                KVCTL,
                f"--endpoints={self.endpoint}",
                "watch",
                self.prefix,
                "--prefix",
                f"--rev={self.revision() + 1}",
                "-w",
                "json",
            ],
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )
        threading.Thread(target=self.listen, daemon=True).start()
        self.last_read = time.monotonic()
        self.load = Load(self.write, self.read, pause=self.pause)
        return self

    def revision(self):
        deadline = time.monotonic() + 120
        while time.monotonic() < deadline:
            result = kvctl(self.endpoint, "get", self.prefix, "--count-only", "-w", "json")
            if result.returncode == 0:
                return json.loads(result.stdout)["header"]["revision"]
            self.note(result)
        raise RuntimeError(f"nobody serves, so there is nothing to load: {self.errors}")

    def note(self, result):
        text = (result.stderr.strip().splitlines() or ["?"])[-1]
        text = text.split("rpc error: ")[-1]
        self.errors[text] = self.errors.get(text, 0) + 1
        # Where nobody answers, errors come at once; new processes without end would slow the pods.
        time.sleep(0.2)

    def write(self, _step):
        number = self.attempted + 1
        self.attempted = number
        result = kvctl(self.endpoint, "put", f"{self.prefix}{number:08}", str(number))
        if result.returncode == 0:
            self.acknowledged_at[number] = time.monotonic()
            self.acknowledged.append(number)
        else:
            self.note(result)

    def read(self, _step):
        least = self.acknowledged[-1] if self.acknowledged else -1
        result = kvctl(self.endpoint, "get", self.prefix, "--prefix", "--limit=1", "--order=DESCEND", "--keys-only")
        if result.returncode != 0:
            self.note(result)
            return
        now = time.monotonic()
        if now - self.last_read > 0.1:
            self.gaps.append(now - self.last_read)
        self.last_read = now
        self.reads += 1
        seen = int(result.stdout.split("/")[-1]) if result.stdout.strip() else -1
        if not least <= seen <= self.attempted:
            self.faults.append(f"a read saw {seen} when {least} was acknowledged")

    def listen(self):
        for line in self.watcher.stdout:
            for event in json.loads(line).get("Events") or []:
                key = base64.b64decode(event["kv"]["key"]).decode()
                self.heard.append((event["kv"]["mod_revision"], int(key.split("/")[-1])))

    def __exit__(self, kind, *_):
        self.load.stop()
        self.faults += map(repr, self.load.failures)
        if kind is None and self.judged:
            self.judge()
        self.watcher.terminate()
        self.watcher.wait()

    def judge(self):
        result = kvctl(self.endpoint, "get", self.prefix, "--prefix", "-w", "json", timeout="60s")
        if result.returncode != 0:
            self.faults.append(f"the keys cannot be read in the end: {result.stderr}")
            return
        kvs = json.loads(result.stdout).get("kvs", [])
        stored = {int(base64.b64decode(kv["key"]).decode().split("/")[-1]): kv for kv in kvs}
        lost = [number for number in self.acknowledged if number not in stored]
        if lost:
            self.faults.append(f"{len(lost)} acknowledged writes are lost: {lost[:10]}")
        wanted = sorted((kv["mod_revision"], number) for number, kv in stored.items())
        deadline = time.monotonic() + 120
        while len(self.heard) < len(wanted) and time.monotonic() < deadline:
            time.sleep(0.1)
        if self.heard != wanted:
            self.faults.append(
                f"the watcher heard {len(self.heard)} events, in another order or "
                f"number than the {len(wanted)} that there were"
            )

    def report(self):
        gaps = sum(gap - 0.1 for gap in self.gaps)
        told = "; ".join(f"{count}x {text}" for text, count in sorted(self.errors.items()))
        return (
            f"{len(self.acknowledged)} writes, {self.reads} reads, gaps {gaps:.1f} s in all"
            f" (longest {max(self.gaps, default=0):.1f} s), errors: {told or 'none'}"
        )


class Pressure:
    """As a context: fills the members' memory from every side. Values are put as fast as they are
    taken, many of them are read at once, and watchers never read what they are told."""

    READ_BYTES = 8 << 20
    READERS = 4
    WATCHERS = 4

    def __init__(self, endpoint, data_bytes, value_bytes):
        self.endpoint = endpoint
        self.value_bytes = value_bytes
        self.count = data_bytes // self.value_bytes  # Keys, put again and again.
        self.reads = itertools.count()
        self.rounds = 0
        self.running = set()
        self.stopping = threading.Event()
        self.threads = [
            threading.Thread(target=self.repeat, args=(action,), daemon=True)
            for action in (self.put, *[self.get] * self.READERS)
        ]

    def __enter__(self):
        self.file = tempfile.NamedTemporaryFile("w")
        for number in range(self.count):
            value = base64.b64encode(os.urandom(self.value_bytes)).decode()
            key = base64.b64encode(f"/big/{number:07}".encode()).decode()
            self.file.write(json.dumps({"key": key, "value": value}) + "\n")
        self.file.flush()
        self.watchers = [
            subprocess.Popen(
                [KVCTL, f"--endpoints={self.endpoint}", "watch", "/big/", "--prefix"],
                stdout=subprocess.PIPE,
                stderr=subprocess.DEVNULL,
            )
            for _ in range(self.WATCHERS)
        ]
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self.stopping.set()
        for process in [*self.watchers, *self.running]:
            process.kill()
        for process in self.watchers:
            process.wait()
        for thread in self.threads:
            thread.join()
        self.file.close()

    def repeat(self, action):
        while not self.stopping.is_set():
            if not action():
                self.stopping.wait(0.5)  # Nobody answers, perhaps.

    def call(self, *arguments, stdin=subprocess.DEVNULL):
        process = subprocess.Popen(
            [KVCTL, f"--endpoints={self.endpoint}", *arguments],
            stdin=stdin,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        )
        self.running.add(process)
        try:
            return process.wait() == 0
        finally:
            self.running.discard(process)

    def put(self):
        with open(self.file.name, "rb") as lines:
            done = self.call("import", "-", stdin=lines)
        self.rounds += done
        return done

    def get(self):
        """Each call reads the next keys, so that all keys pass through the caches."""
        step = self.READ_BYTES // self.value_bytes
        first = next(self.reads) * step % self.count
        return self.call("get", f"/big/{first:07}", f"/big/{first + step:07}")

    def taken(self):
        """Bytes of values that were put."""
        return self.rounds * self.count * self.value_bytes
