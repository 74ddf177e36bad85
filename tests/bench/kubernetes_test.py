"""The Kubernetes benchmark runs at a tiny size, and its watchers lose no event when the leader dies."""

import json
import os
import pathlib
import subprocess
import sys
import tempfile
import xml.etree.ElementTree

from kvdtest.environment import ROOT


def test_the_kubernetes_benchmark_runs():
    with tempfile.TemporaryDirectory() as folder:
        results, plot = pathlib.Path(folder, "results.json"), pathlib.Path(folder, "plot.svg")
        subprocess.run(
            [
                sys.executable,
                pathlib.Path(__file__).with_name("kubernetes.py"),
                "--stores=kvd",
                "--production",
                "--rounds=1",
                "--nodes=200",
                "--pod-bytes=500",
                "--seconds=0.5",
                "--settle=0",
                "--give-up=100",
                f"--json={results}",
                f"--svg={plot}",
            ],
            check=True,
            env=os.environ | {"PYTHONPATH": ROOT / "tests"},
        )
        step = json.loads(results.read_text())[0]["steps"][0]
        xml.etree.ElementTree.parse(plot)
    assert step["compactions"] >= 3
    for name in ("events_checked", "conflicts", "list_seconds", "failover_seconds"):
        assert step[name] > 0, name
