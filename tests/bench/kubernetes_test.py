"""The Kubernetes benchmark runs at a tiny size, and its watchers lose no event when the leader dies."""

import json
import pathlib
import subprocess
import sys
import tempfile
import unittest
import xml.etree.ElementTree


class KubernetesBenchmarkTest(unittest.TestCase):
    def test_one_size(self):
        with tempfile.TemporaryDirectory() as folder:
            results, plot = pathlib.Path(folder, "results.json"), pathlib.Path(folder, "plot.svg")
            subprocess.run([sys.executable, pathlib.Path(__file__).with_name("kubernetes.py"), "--stores=kvd",
                            "--rounds=1", "--nodes=200", "--pod-bytes=500", "--seconds=0.5", "--settle=0",
                            "--give-up=100", "--objects=", f"--json={results}", f"--svg={plot}"], check=True)
            step = json.loads(results.read_text())[0]["steps"][0]
            xml.etree.ElementTree.parse(plot)
        self.assertGreaterEqual(step["compactions"], 3)
        for name in ("events_checked", "conflicts", "list_seconds", "failover_seconds"):
            self.assertGreater(step[name], 0, name)


if __name__ == "__main__":
    unittest.main()
