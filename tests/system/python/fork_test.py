"""A forked child has its own identity or gets a clear error, and leaves the parent's locks alone."""

import os
import subprocess
import sys

import pytest

from kvdtest.drivers import PYTHON_LIBRARY
from kvdtest.environment import TIMEOUT

pytestmark = pytest.mark.core

# Each child leaves through the `with` blocks and the interpreter's normal exit.
START = """
import os, signal, sys
import kvd

def fork(count, work):
    children = []
    for _ in range(count):
        children.append(os.fork())
        if children[-1] == 0:
            signal.alarm(int(sys.argv[1]))  # A child that hangs must not outlive the test.
            sys.exit(work())
    assert [os.waitpid(child, 0)[1] for child in children] == [0] * count

def raises(kind, call):
    try:
        call()
    except kind as error:
        return "parent" in str(error)

with kvd.connect() as kv:
"""

WORKERS = """
    def work():
        for _ in range(25):
            kv.increment("n")

    with kv.watch("n") as watch, kv.cache("n") as cache, kv.lock("lock", ttl=3600):
        kv.increment("n")
    fork(4, work)
    print(kv.increment("n"))
"""

HOLDER = """
    def work():
        assert not lock.held
        assert raises(kvd.LockLost, lambda: kv.put("k", "child", fence=lock))
        for call in lambda: cache.age, lambda: next(watch), lambda: kv.get("k"), lambda: kvd.connect().get("k"):
            assert raises(kvd.Closed, call)
        lock.release()

    cache, watch = kv.cache("k"), kv.watch("k")
    with kv.lock("lock", ttl=3600) as lock:
        fork(4, work)
        cache.wait_for(kv.put("k", "parent", fence=lock))
    print(next(watch).pair.text)
"""

# A lock that another thread holds at the moment of the fork stays locked in the child. This thread holds all it can.
LOCKED = """
    import gc, threading

    def hold_locks():
        os.read(may_proceed, 1)  # Thread.start() needs one of the locks.
        objects = gc.get_objects()
        locks = [each for each in objects if type(each) is threading.Condition]
        locks += [each._lock for each in objects if type(each).__name__ in ("Connection", "Transport", "Lock")]
        locks = [each for each in locks if each.acquire(blocking=False)]
        del objects  # They include the watch, which the child must be able to drop.
        os.write(locked, b".")
        os.read(may_proceed, 1)
        for each in locks:
            each.release()

    def work():
        global watch
        del watch
        gc.collect()
        assert raises(kvd.Closed, lambda: next(snapshots))
        assert raises(kvd.Closed, lambda: kv.get("k"))

    cache, watch = kv.cache("k"), kv.watch("k")
    next(snapshots := cache.snapshots())
    (is_locked, locked), (may_proceed, proceed) = os.pipe(), os.pipe()
    with kv.lock("lock", ttl=3600) as lock:
        threading.Thread(target=hold_locks, daemon=True).start()
        os.write(proceed, b".")
        os.read(is_locked, 1)
        fork(1, work)
        os.write(proceed, b".")
        cache.wait_for(kv.put("k", "parent", fence=lock))
    print(next(watch).pair.text)
"""


def run(store, program):
    variables = (
        os.environ | PYTHON_LIBRARY | {"KVCTL_ENDPOINTS": store.endpoints, "KVCTL_COMMAND_TIMEOUT": f"{TIMEOUT}s"}
    )
    command = [sys.executable, "-c", START + program, str(int(TIMEOUT))]
    result = subprocess.run(command, env=variables, capture_output=True, text=True, timeout=TIMEOUT, check=False)
    # An exception in a finalizer is only printed.
    assert result.returncode == 0 and "Traceback" not in result.stderr, result.stderr
    return result.stdout


def test_prefork_workers_have_their_own_identities(store):
    assert run(store, WORKERS) == "102\n"


def test_a_child_cannot_use_or_release_what_its_parent_holds(store):
    assert run(store, HOLDER) == "parent\n"


def test_a_child_never_waits_for_a_lock_of_its_parents_threads(store):
    assert run(store, LOCKED) == "parent\n"
