"""Tests the founding of a cluster with crashes. At each failpoint in the code every pod dies once,
and exactly one cluster must result.

Failpoints (base/failpoint.h)
exist only in a special build of kvd, the CMake target kvd_failpoints.
"""

import re

import pytest

from kvdtest.environment import BIN, KVD, ROOT
from kvdtest.statefulset import Pods

PROGRAM = KVD.parent.parent / "failpoints" / "kvd"
DIED = 137


def points():
    found = set()
    for folder in ("server", "storage"):
        for path in (ROOT / folder).rglob("*.cc"):
            found |= set(re.findall(r'\bFAILPOINT\("([^"]+)"', path.read_text()))
    return sorted(found)


def test_the_shipped_programs_contain_no_failpoints():
    names = [name.encode() for name in (*points(), "FAILPOINT")]
    assert len(names) > 8
    for name in names:
        assert name in PROGRAM.read_bytes()
        for product in ("kvd", "kvctl"):
            assert name not in (BIN / product).read_bytes()


@pytest.mark.namespaces
@pytest.mark.parametrize("point", points())
def test_one_cluster_is_founded_whichever_step_crashes(point):
    with Pods(
        program=PROGRAM, environment=lambda pod: {"FAILPOINT": point, "FAILPOINT_ONCE": pod.folder / "died"}
    ) as pods:
        pods.await_members()
        pods.kvctl("put", "k", "v")
        assert len(pods.cluster_ids()) == 1
        marker = pods.marker["data"]
        assert marker["phase"] == "formed"
        died = {pod.name: pod.exits for pod in pods.members if pod.exits}
        assert died, f"no process reached the failpoint {point}"
        assert {status for exits in died.values() for status in exits} == {DIED}
        print(f"{point}: crashed there: {' '.join(died)}", flush=True)
