"""The matrix of requests reports its figures correctly."""

import json
import os
import subprocess
import sys
import xml.etree.ElementTree

from kvdtest.environment import ROOT


def test_a_missed_must_is_printed_and_is_no_failure(tmp_path):
    def result(age, rates):
        stores = {"kvd": {"per_second": rates, "cpu_us": [10]}, "etcd": {"per_second": [100], "cpu_us": [30]}}
        return {"name": "get", "about": "Get one key", "must": 1.2, "age": age, "stores": stores}

    results, plot = tmp_path / "results.json", tmp_path / "plot.svg"
    results.write_text(json.dumps([result("new", [1, 200, 210]), result("aged", [100, 110, 900])]))
    command = [sys.executable, ROOT / "tests/bench/matrix.py", f"--from={results}", f"--plot={plot}"]
    report = subprocess.check_output(command, text=True, env=os.environ | {"PYTHONPATH": ROOT / "tests"})
    assert [line for line in report.splitlines() if "`get`" in line] == [
        "| `get` | aged | 110 | 100 | 1.10 | 3.00 | 1.2 MISSED |",
        "| `get` | new | 200 | 100 | 2.00 | 3.00 | 1.2 |",
    ]
    xml.etree.ElementTree.parse(plot)
