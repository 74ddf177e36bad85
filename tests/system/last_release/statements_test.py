"""Runs the scripts in breaks.yaml, which rely on a sentence in the last release's docs that no example shows."""

import os
import subprocess

import pytest

from kvdtest.environment import BIN, ROOT
from kvdtest.last_release import VERSION, breaks

pytestmark = pytest.mark.needs("git")

STATEMENTS = [entry for entry in breaks() if entry["test"] == "test_the_statements"]


def failures(programs, new_cluster, folder):
    cluster = new_cluster(1)
    cluster.program = programs / "kvd"
    variables = os.environ | {"PATH": f"{programs}:{os.environ['PATH']}", "KVCTL_ENDPOINTS": cluster.start().endpoints}
    results = [
        subprocess.run(["bash", "-ec", entry["case"]], cwd=folder, env=variables, capture_output=True, text=True)
        for entry in STATEMENTS
    ]
    return {done.args[-1]: done.stdout + done.stderr for done in results if done.returncode != 0}


def test_the_statements(docs, new_cluster, folder, assert_only_listed_breaks):
    for entry in STATEMENTS:
        assert entry["says"] in " ".join((docs / entry["page"]).read_text().split())
    assert_only_listed_breaks(failures(BIN, new_cluster, folder))


@pytest.mark.long
@pytest.mark.upgrade
def test_the_statements_hold_in_the_last_release(new_cluster, folder):
    assert failures(ROOT / f"build/releases/{VERSION}/build/release/bin", new_cluster, folder) == {}
