"""Tests that the cluster of the tests notices a member that ends unexpectedly."""

import os
import shutil
import signal
import subprocess
import sys

import pytest

from kvdtest.cluster import Cluster, await_condition
from kvdtest.environment import ROOT, SANITIZED
from kvdtest.load import write_new_keys


def failing_cluster(stack, *flags):
    cluster = Cluster(1, flags)
    stack.callback(shutil.rmtree, cluster.folder)  # Fails if the logs were not kept.
    return cluster


def test_a_crash_fails_the_test_whatever_it_does_next(stack):
    crash = signal.SIGKILL if SANITIZED else signal.SIGSEGV  # A sanitizer would report SIGSEGV.
    for then in (
        lambda member: None,
        lambda member: member.kill(),
        lambda member: member.stop(),
        lambda member: member.await_exit(),
        lambda member: await_condition("nothing", bool),
    ):
        with pytest.raises(AssertionError, match=f"exited.* -{crash:d}"), failing_cluster(stack) as cluster:
            member = cluster.start().members[0]
            os.kill(member.process.pid, crash)
            member.process.wait()
            then(member)


@pytest.mark.core
def test_a_refused_flag_is_reported_instead_of_a_timeout(stack):
    with pytest.raises(AssertionError, match="(?s)status 2.*no-such-flag"):
        with failing_cluster(stack, "--no-such-flag") as cluster:
            cluster.start()


def test_a_writer_ends_with_its_cluster():
    with Cluster(1) as cluster:
        writer = write_new_keys(cluster.start())
    assert not any(thread.is_alive() for thread in writer.threads)


def run_pytest(folder, body, **variables):
    """Runs a test with this body and the fixtures of this suite. Returns the output of the failed run."""
    (folder / "inner_test.py").write_text(f"import pytest\ndef test(new_cluster): {body}\n")
    variables |= {"PYTHONPATH": ROOT / "tests", "KVD_E2E_DIR": folder}
    done = subprocess.run(
        [sys.executable, "-m", "pytest", "-p", "conftest", "-c", os.devnull, f"--rootdir={folder}", folder],
        env=os.environ | variables,
        capture_output=True,
        text=True,
    )
    assert done.returncode == pytest.ExitCode.TESTS_FAILED, done.stdout + done.stderr
    return done.stdout


@pytest.mark.parametrize("fault", ["assert False", "process.kill(); process.wait()"], ids=["failure", "exit"])
@pytest.mark.core
def test_the_fixture_fails_and_keeps_the_logs(folder, fault):
    output = run_pytest(folder, f"process = new_cluster(1).start().members[0].process; {fault}")
    (log,) = folder.glob("*/m1/log")
    assert f"data and logs are in {log.parents[1]}" in output


def test_an_unexpected_skip_fails_in_ci(folder):
    assert "this skip is a failure" in run_pytest(folder, "pytest.skip('helm is not in PATH')", CI="true")


def test_each_skip_fails_in_a_long_tier(folder):
    assert "this skip is a failure" in run_pytest(folder, "pytest.skip('needs root')", KVDTEST_NO_SKIPS="1")
