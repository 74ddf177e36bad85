"""The benchmark of faults judges its samples correctly."""

import json
import os
import subprocess
import sys
import xml.etree.ElementTree

import pytest

from kvdtest.environment import ROOT


def bench(*arguments):
    command = [sys.executable, ROOT / "tests/bench/faults.py", *arguments]
    return subprocess.run(command, capture_output=True, text=True, env=os.environ | {"PYTHONPATH": ROOT / "tests"})


@pytest.mark.parametrize(
    "fault, sample, missed",
    [
        ("slow-leader", (0.1, 3, True), None),
        ("slow-leader", (0.1, 300, True), "Put, 0 to 1 s"),
        ("hanging-leader", (2, 501, True), "Longest wait"),
        ("hanging-leader", (2, 3, False), "Errors"),
    ],
)
def test_one_bad_request_misses_its_target(tmp_path, fault, sample, missed):
    load = {"puts": [sample, *((turn / 20, 3, True) for turn in range(-100, 400))], "gets": []}
    results, plot = tmp_path / "results.json", tmp_path / "plot.svg"
    results.write_text(json.dumps({fault: {"kvd": {"healthy": load, "sick": load}}}))
    report = bench(f"--report={results}", f"--svg={plot}")
    assert report.returncode == bool(missed), report.stderr
    rows = [line.split(" | ") for line in report.stdout.splitlines() if "missed" in line]
    assert [row[2] for row in rows] == ([missed] if missed else [])
    xml.etree.ElementTree.parse(plot)
