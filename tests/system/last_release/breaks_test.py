"""Checks the list in breaks.yaml. The other tests of this folder check that each listed case fails."""

import pathlib
import re

from kvdtest.environment import ROOT
from kvdtest.last_release import VERSION, breaks


def test_each_break_is_in_the_changelog():
    since, _ = (ROOT / "CHANGELOG.md").read_text().split(f"\n## {VERSION}")
    announced = " ".join("".join(re.findall(r"(?s)\n### Breaking changes\n(.*?)(?=\n###? |$)", since)).split())
    assert [entry for entry in breaks() if entry["changelog"] not in announced] == []


def test_each_break_names_a_test_that_checks_it():
    sources = "".join(path.read_text() for path in pathlib.Path(__file__).parent.glob("*_test.py"))
    tests = re.findall(r"def (test_\w+)\([^)]*assert_only_listed_breaks", sources)
    assert [entry for entry in breaks() if entry["test"] not in tests] == []
