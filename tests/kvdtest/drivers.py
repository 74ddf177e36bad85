"""Runs the drivers of the client libraries. system/conformance/README.md describes their protocol."""

import collections
import concurrent.futures
import contextlib
import fcntl
import functools
import itertools
import json
import os
import signal
import subprocess
import sys
import threading

import pytest

from kvdtest.cluster import await_condition
from kvdtest.environment import BIN, ROOT, TIMEOUT
from kvdtest.programs import download

DRIVERS = ROOT / "tests/system/conformance/drivers"
PYTHON_LIBRARY = {"PYTHONPATH": str(ROOT / "client/python/src")}


@functools.cache
def build_go(folder, name):
    """Builds the program in a folder into build/go, once for all workers, and returns its path."""
    program = ROOT / "build/go" / name
    program.parent.mkdir(parents=True, exist_ok=True)
    with open(f"{program}.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        download(["go", "mod", "download"], folder, "the modules of go.mod")
        subprocess.run(["go", "build", "-buildvcs=false", "-o", program, "."], cwd=folder, check=True)
    return program


COMMANDS = {
    "cpp": lambda: [BIN / "conformance_driver"],
    "go": lambda: [build_go(DRIVERS / "go", "driver")],
    "python": lambda: [sys.executable, DRIVERS / "python/driver.py"],
}


def for_languages(*names):
    marks = {"go": pytest.mark.needs("go")}
    return pytest.mark.parametrize("language", [pytest.param(name, marks=marks.get(name, ())) for name in names])


every_language = for_languages(*COMMANDS)
go_and_python = for_languages("go", "python")  # For the rules and features that the C++ library lacks.


class Failed(Exception):
    """The library has returned an error."""

    def __init__(self, kind, message):
        super().__init__(f"{kind}: {message}")
        self.kind = kind


@contextlib.contextmanager
def fails_with(kind, text=""):
    with pytest.raises(Failed) as raised:
        yield
    assert raised.value.kind == kind and text in str(raised.value), raised.value


class Driver:
    """One process with one client. `settings` are kvctl's variables, such as user="app". Thread-safe."""

    def __init__(self, language, endpoints, **settings):
        settings = {"endpoints": endpoints, "command_timeout": f"{TIMEOUT}s", **settings}
        environment = os.environ | PYTHON_LIBRARY | {f"KVCTL_{name.upper()}": str(it) for name, it in settings.items()}
        self.process = subprocess.Popen(
            COMMANDS[language](), env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )
        self.lock = threading.Lock()
        self.ids = itertools.count(1)
        self.pending = {}
        self.watches = collections.defaultdict(list)
        self.reader = threading.Thread(target=self.read, daemon=True)
        self.reader.start()

    def read(self):
        for message in map(json.loads, self.process.stdout):
            if "watch" in message:
                self.watches[message["watch"]].append(message)
            elif "error" in message:
                self.pending.pop(message["id"]).set_exception(Failed(message["error"], message["message"]))
            else:
                self.pending.pop(message["id"]).set_result(message.get("result"))
        for future in list(self.pending.values()):
            future.set_exception(AssertionError(f"the driver has exited with status {self.process.wait()}"))

    def start(self, op, **fields):
        """Sends a request, and returns the future of its result."""
        future = concurrent.futures.Future()
        with self.lock:
            self.pending[number := next(self.ids)] = future
            print(json.dumps({"id": number, "op": op, **fields}), file=self.process.stdin, flush=True)
        return future

    def do(self, op, **fields):
        return result(self.start(op, **fields))

    def events(self, name):
        """The keys and values that a watch has reported. Fails if it has ended."""
        messages = list(self.watches[name])
        assert not any("error" in message for message in messages), messages[-1]
        return [(message["key"], message["value"]) for message in messages]

    def await_event(self, name, key, value):
        await_condition(f"the event {key}={value}", lambda: (key, value) in self.events(name))

    def await_watch_error(self, name):
        """Returns the kind of error that has ended a watch, and the keys that it had reported."""
        await_condition("the watch to end", lambda: any("error" in message for message in self.watches[name]))
        *events, end = self.watches[name]
        return end["error"], [event["key"] for event in events]

    @contextlib.contextmanager
    def paused(self):
        self.process.send_signal(signal.SIGSTOP)
        os.waitid(os.P_PID, self.process.pid, os.WSTOPPED)
        yield
        self.process.send_signal(signal.SIGCONT)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.reader.join()
        self.process.communicate()


def result(future):
    return future.result(2 * TIMEOUT)  # The library's own deadline comes first, with a better message.
