"""Checks that the tests catch known bugs, by applying each patch in this folder. See README.md."""

import subprocess

import pytest

from kvdtest import mutants
from kvdtest.environment import ROOT

pytestmark = [pytest.mark.needs("git"), pytest.mark.parametrize("name", mutants.names())]


def test_the_patch_applies(name):
    checked = mutants.git_apply(name, ROOT, "--check")
    assert checked.returncode == 0, f"{checked.stderr}tests/mutants/README.md explains how to refresh the patch"
    assert mutants.detecting_test(name)


@pytest.mark.long
@pytest.mark.mutants
@pytest.mark.xdist_group("mutants")  # They share one scratch copy.
def test_the_bug_is_detected(name):
    program, *arguments = mutants.detecting_test(name)

    def run_test(mutant):
        mutants.build([program], mutant)
        command = [mutants.SCRATCH_BIN / program, *arguments]
        return subprocess.run(command, cwd=mutants.SCRATCH, capture_output=True, text=True, errors="replace")

    # A failure only proves something if the test exists and passes without the bug.
    control = run_test(mutant=None)
    assert control.returncode == 0, f"the test fails even without the patch:\n{control.stdout}{control.stderr}"
    assert run_test(mutant=name).returncode != 0, "the test passes in spite of the bug"
