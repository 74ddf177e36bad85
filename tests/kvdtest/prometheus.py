"""Runs a Prometheus on a free port of 127.0.0.1."""

import json
import pathlib
import shutil
import subprocess
import tempfile
import urllib.error
import urllib.parse
import urllib.request

import yaml

from kvdtest.cluster import await_condition
from kvdtest.environment import ROOT, TIMEOUT
from kvdtest.ports import free_ports

ALERTS = ROOT / "helm/kvd/monitoring/alerts.yaml"
DASHBOARD = ROOT / "helm/kvd/monitoring/dashboard.json"


def groups_of(path):
    return yaml.safe_load(pathlib.Path(path).read_text())["groups"]


def queries_of(thing):
    """All PromQL expressions in a dashboard, or in groups of rules."""
    if isinstance(thing, dict):
        return [thing["expr"]] if "expr" in thing else queries_of(list(thing.values()))
    return [query for part in thing for query in queries_of(part)] if isinstance(thing, list) else []


class Prometheus:
    """Scrapes the jobs and evaluates the groups of rules, every second."""

    def __init__(self, jobs, groups):
        self.folder = pathlib.Path(tempfile.mkdtemp(prefix="kvd-prometheus-"))
        self.address = f"127.0.0.1:{free_ports(1)[0]}"
        (self.folder / "rules.yml").write_text(yaml.safe_dump({"groups": groups}))
        (self.folder / "prometheus.yml").write_text(
            yaml.safe_dump(
                {
                    "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
                    "rule_files": ["rules.yml"],
                    "scrape_configs": jobs,
                }
            )
        )

    def __enter__(self):
        self.process = subprocess.Popen(
            [
                "prometheus",
                "--config.file=prometheus.yml",
                "--storage.tsdb.path=data",
                "--log.level=warn",
                f"--web.listen-address={self.address}",
            ],
            cwd=self.folder,
        )
        try:
            await_condition("Prometheus to start", self.ready)
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()
        shutil.rmtree(self.folder)

    def ready(self):
        assert self.process.poll() is None, "Prometheus has exited"
        try:
            with urllib.request.urlopen(f"http://{self.address}/-/ready", timeout=TIMEOUT):
                return True
        except OSError:
            return False

    def get(self, path, **parameters):
        url = f"http://{self.address}/api/v1/{path}?{urllib.parse.urlencode(parameters)}"
        try:
            with urllib.request.urlopen(url, timeout=TIMEOUT) as response:
                return json.load(response)["data"]
        except urllib.error.HTTPError as error:
            raise AssertionError(f"{path} {parameters}: {error.read().decode()}") from None

    def query(self, expression):
        """The labels of each result that is a number."""
        return [each["metric"] for each in self.get("query", query=expression)["result"] if each["value"][1] != "NaN"]

    def await_data(self, expression):
        await_condition(f"data for {expression}", lambda: self.query(expression))

    def rules(self):
        return [rule for group in self.get("rules")["groups"] for rule in group["rules"]]

    def alerts(self):
        """One pending or firing alert of each rule that has any, by name."""
        rules = self.rules()
        errors = {rule["name"]: rule["lastError"] for rule in rules if rule["health"] == "err"}
        assert not errors, errors
        return {rule["name"]: rule["alerts"][0] for rule in rules if rule.get("alerts")}
