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
import os, sys
import kvd

def fork(count, work):
    children = []
    for _ in range(count):
        children.append(os.fork())
        if children[-1] == 0:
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


def run(store, program):
    variables = (
        os.environ | PYTHON_LIBRARY | {"KVCTL_ENDPOINTS": store.endpoints, "KVCTL_COMMAND_TIMEOUT": f"{TIMEOUT}s"}
    )
    return subprocess.check_output([sys.executable, "-c", START + program], env=variables, text=True, timeout=TIMEOUT)


def test_prefork_workers_have_their_own_identities(store):
    assert run(store, WORKERS) == "102\n"


def test_a_child_cannot_use_or_release_what_its_parent_holds(store):
    assert run(store, HOLDER) == "parent\n"
