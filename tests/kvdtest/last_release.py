"""The source tree of the last release, and the deliberate breaks of what its docs describe."""

import re
import subprocess

import pytest
import yaml

from kvdtest.environment import ROOT

VERSION, COMMIT = (ROOT / "tests/system/upgrade/last-release.txt").read_text().split()
BREAKS = ROOT / "tests/system/last_release/breaks.yaml"


def extract(folder, *paths):
    """Writes these paths of the last release, or all, into `folder`. Skips the test if git doesn't have the commit."""
    if subprocess.run(["git", "cat-file", "-e", COMMIT], cwd=ROOT).returncode != 0:
        pytest.skip(f"this clone lacks the commit of release {VERSION}; run git fetch --unshallow")
    archive = subprocess.check_output(["git", "archive", COMMIT, *paths], cwd=ROOT)
    subprocess.run(["tar", "-x", "-C", folder], input=archive, check=True)
    return folder


def breaks():
    return yaml.safe_load(BREAKS.read_text()) or []


def assert_only_listed_breaks(test, failures):
    """`failures` has the output of each case that has failed in the test with this name. These must be exactly the cases
    that breaks.yaml lists for the test, and each must have failed for the listed reason."""
    listed = {entry["case"]: entry["error"] for entry in breaks() if entry["test"] == test}
    problems = [
        f"{case}\nworks with {VERSION}, but fails now. Fix it, or list it in {BREAKS.name} and the changelog:\n{output}"
        for case, output in failures.items()
        if case not in listed or not re.search(listed[case], output)
    ]
    problems += [f"{case}\ndoesn't fail, so remove it from {BREAKS.name}" for case in listed if case not in failures]
    if problems:
        pytest.fail("\n\n".join(problems), pytrace=False)
