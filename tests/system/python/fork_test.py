"""Forked children have their own identities, and leave the parent's locks alone."""

import os
import subprocess
import sys

import pytest

from kvdtest.drivers import PYTHON_LIBRARY
from kvdtest.environment import TIMEOUT

pytestmark = pytest.mark.core

# Each child leaves through the `with` blocks and the interpreter's normal exit.
PROGRAM = """
import os, sys
import kvd

def raises(kind, call):
    try:
        call()
    except kind as error:
        return "parent" in str(error)

with kvd.connect(sys.argv[1], timeout=float(sys.argv[2])) as kv, kv.lock("lock", ttl=3600) as lock:
    kv.increment("n")
    cache, watch = kv.cache("n"), kv.watch("n")
    children = []
    for _ in range(4):
        children.append(os.fork())
        if children[-1] == 0:
            assert not lock.held
            assert raises(kvd.LockLost, lambda: kv.put("fenced", "child", fence=lock))
            assert raises(kvd.Closed, lambda: cache.get("n")) and raises(kvd.Closed, lambda: next(watch))
            lock.release()
            for _ in range(25):
                revision = kv.batch({f"child/{os.getpid()}": str(kv.increment("n"))})
            kv.cache("child/").wait_for(revision)
            sys.exit()
    assert [os.waitpid(child, 0)[1] for child in children] == [0] * 4
    kv.put("fenced", "parent", fence=lock)
    assert [next(watch).pair.text for _ in range(100)] == [str(count) for count in range(2, 102)]
    print(kv.increment("n"))
"""


def test_prefork_workers(store):
    command = [sys.executable, "-c", PROGRAM, store.endpoints, str(TIMEOUT)]
    assert subprocess.check_output(command, env=os.environ | PYTHON_LIBRARY, text=True, timeout=2 * TIMEOUT) == "102\n"
