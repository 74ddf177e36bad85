"""What an operator sees of a release: its console and its alerts."""

import contextlib
import json
import re
import subprocess
import urllib.request

import yaml

from kvdtest.k8s.commands import await_condition, sh
from kvdtest.prometheus import Prometheus


def get(url):
    with urllib.request.urlopen(url, timeout=30) as response:
        return response.read().decode()


@contextlib.contextmanager
def console(release):
    """Follows the chart's notes, but with free local ports. Yields the URL of the admin port's page."""
    notes = sh(release.helm, "get", "notes", "kvd", "-n", release.namespace).stdout
    command = re.search(r"kubectl .* port-forward .*", notes)[0].split()
    with subprocess.Popen(
        [f":{word}" if word.isdigit() else word for word in command], stdout=subprocess.PIPE, text=True
    ) as forward:
        try:
            for line in forward.stdout:
                if ports := re.search(r"(127.0.0.1:\d+) -> (\d+)", line):
                    notes = notes.replace(f"localhost:{ports[2]}", ports[1])
                if "localhost:" not in notes:
                    break
            client, admin = re.findall(r"http://127[^\s)]+", notes)
            for url in client, admin:
                assert "<html" in get(url), f"{url} is not the console"
            yield admin
        finally:
            forward.kill()


def await_console(url, down):
    """Waits until exactly these members are shown as down. Returns the problems."""
    problems = []

    def shown():
        status = json.loads(get(url + "cluster.json"))
        problems[:] = [problem["summary"] for problem in status.get("problems", [])]
        names = [member["name"] for member in status["members"] if member["role"] == "DOWN"]
        return (names == down and bool(problems) == bool(down)) or (names, problems)

    await_condition(f"the console to show {down or 'no member'} as down", shown)
    return problems


class ChartAlerts(Prometheus):
    """A Prometheus on this machine with the chart's alerts. It needs no Prometheus operator: `discover` labels the
    targets as the operator does for the chart's ServiceMonitor."""

    def __init__(self, release, chart):
        rules = sh(
            release.helm,
            "template",
            "kvd",
            chart,
            "-n",
            release.namespace,
            "--kube-version=1.34.0",
            "--set=metrics.serviceMonitor.enabled=true,metrics.prometheusRule.enabled=true",
            "--show-only=templates/prometheusrule.yaml",
        ).stdout
        super().__init__(
            [{"job_name": "kvd-peer", "scrape_interval": "5s", "file_sd_configs": [{"files": ["targets.json"]}]}],
            yaml.safe_load(rules)["spec"]["groups"],
        )
        self.release = release

    def discover(self):
        slices = self.release.get("endpointslices", "-l", "kubernetes.io/service-name=kvd-peer")["items"]
        (self.folder / "new").write_text(
            json.dumps(
                [
                    {
                        "targets": [f"{endpoint['addresses'][0]}:2381"],
                        "labels": {"namespace": self.release.namespace, "instance": endpoint["targetRef"]["name"]},
                    }
                    for one in slices
                    for endpoint in one["endpoints"] or []
                ]
            )
        )
        (self.folder / "new").replace(self.folder / "targets.json")

    def await_states(self, **wanted):
        """Waits until exactly these alerts are active. Alerts about speed depend on the machine, and do not count."""

        def reached():
            self.discover()
            states = {name: alert["state"] for name, alert in self.alerts().items() if "Slow" not in name}
            return (states == wanted and bool(self.query("up == 1"))) or states

        await_condition(f"the alerts {wanted}", reached, timeout=600)
