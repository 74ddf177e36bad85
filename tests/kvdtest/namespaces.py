"""Runs each test with the marker `namespaces` in its own user, network and mount namespaces.

A process cannot leave such namespaces again, so a second pytest runs the test there.
"""

import os
import signal
import subprocess
import sys

import pytest

from kvdtest.statefulset import prepare_pod_environment

NAMESPACES = ("unshare", "--user", "--map-root-user", "--net", "--mount")
INSIDE = "KVD_E2E_INSIDE"


def require_namespaces(command=NAMESPACES):
    tried = subprocess.run([*command, "true"], capture_output=True, text=True)
    if tried.returncode != 0:
        pytest.skip(f"cannot create namespaces: {tried.stderr.strip()}")


@pytest.hookimpl(tryfirst=True)
def pytest_pyfunc_call(pyfuncitem):
    """Returns None if pytest must call the test in this process."""
    if not pyfuncitem.get_closest_marker("namespaces"):
        return None
    if INSIDE in os.environ:
        prepare_pod_environment()
        return None
    require_namespaces()
    variables = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
    test = f"{pyfuncitem.path}::{pyfuncitem.name}"
    command = [*NAMESPACES, sys.executable, "-m", "pytest", "--quiet", test]
    # With CI=true, a skip in there does not look like a success.
    with subprocess.Popen(command, env=variables | {INSIDE: "1", "CI": "true"}, start_new_session=True) as inner:
        try:
            inner.wait()
        except BaseException:
            os.killpg(inner.pid, signal.SIGKILL)
            raise
    if inner.returncode != 0:
        pytest.fail("the test has failed in its namespaces; see its output", pytrace=False)
    return True
