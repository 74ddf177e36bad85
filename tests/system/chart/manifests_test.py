"""Keeps the hand-written manifests in k8s/base from drifting away from the chart's defaults."""

import re
import subprocess

import pytest
import yaml

from kvdtest.chart.helm import CHART, render, settings_file
from kvdtest.environment import BIN, ROOT
from kvdtest.printed import blocks

pytestmark = pytest.mark.needs("helm")

BASE = ROOT / "k8s/base"
KUSTOMIZATION = yaml.safe_load((BASE / "kustomization.yaml").read_text())
PLAIN = {
    (thing["kind"], thing["metadata"]["name"]): thing
    for file in KUSTOMIZATION["resources"]
    for thing in yaml.safe_load_all((BASE / file).read_text())
}
POD = PLAIN["StatefulSet", "kvd"]["spec"]["template"]
CONTAINER = POD["spec"]["containers"][0]


@pytest.fixture(scope="module")
def chart():
    return render(namespace="kvd")


def assert_same(plain, rendered, fields):
    assert {field: plain[field] for field in fields.split()} == {field: rendered[field] for field in fields.split()}


def arguments():
    """The container's arguments, with the variables expanded as for the first pod."""
    fields = {"metadata.name": "kvd-0", "metadata.namespace": "kvd", "spec.nodeName": "node1"}
    references = (each for each in CONTAINER["env"] if "valueFrom" in each)
    variables = {each["name"]: fields[each["valueFrom"]["fieldRef"]["fieldPath"]] for each in references}
    return [re.sub(r"\$\((\w+)\)", lambda match: variables[match[1]], argument) for argument in CONTAINER["args"]]


def test_the_statefulset_matches_the_chart(chart):
    spec = chart["StatefulSet", "kvd"]["spec"]
    immutable = "selector serviceName podManagementPolicy volumeClaimTemplates"
    assert_same(PLAIN["StatefulSet", "kvd"]["spec"], spec, f"{immutable} replicas minReadySeconds")
    pod = spec["template"]
    assert pod["metadata"]["labels"].items() <= POD["metadata"]["labels"].items()
    assert_same(POD["spec"], pod["spec"], "securityContext terminationGracePeriodSeconds enableServiceLinks")
    probes = "startupProbe readinessProbe livenessProbe"
    assert_same(CONTAINER, pod["spec"]["containers"][0], f"{probes} image ports resources resizePolicy securityContext")
    assert {"resourceName": "memory", "restartPolicy": "RestartContainer"} in CONTAINER["resizePolicy"]
    assert CONTAINER["image"] == f"kvd:{yaml.safe_load((CHART / 'Chart.yaml').read_text())['appVersion']}"


def test_kvctl_logs_in_as_in_the_chart(chart):
    def login(pod):
        (container,) = pod["containers"]
        named_root = [each for each in pod["volumes"] + container["volumeMounts"] if each["name"] == "root"]
        return named_root, {each["name"]: each["value"] for each in container["env"] if "KVCTL_" in each["name"]}

    assert login(POD["spec"]) == login(chart["StatefulSet", "kvd"]["spec"]["template"]["spec"])
    assert ("Secret", "kvd-root") in PLAIN


def test_the_other_objects_match_the_chart(chart):
    assert_same(PLAIN["Role", "kvd"], chart["Role", "kvd"], "rules")
    budget = "PodDisruptionBudget", "kvd"
    assert_same(PLAIN[budget]["spec"], chart[budget]["spec"], "maxUnavailable selector")
    for name in "kvd", "kvd-peer":
        plain, rendered = (objects["Service", name]["spec"] for objects in (PLAIN, chart))
        for field in "selector", "clusterIP", "publishNotReadyAddresses":
            assert plain.get(field) == rendered.get(field)
        for ours, theirs in zip(plain["ports"], rendered["ports"], strict=True):
            assert_same(ours, theirs, "name port targetPort")


def test_the_network_policy_selects_only_the_plain_pods(chart):
    ((name, policy),) = ((name, thing) for (kind, name), thing in PLAIN.items() if kind == "NetworkPolicy")
    selector = policy["spec"]["podSelector"]["matchLabels"].items()
    assert selector <= POD["metadata"]["labels"].items()
    assert not selector <= chart["StatefulSet", "kvd"]["spec"]["template"]["metadata"]["labels"].items()
    assert ("NetworkPolicy", name) not in chart


def test_the_flags_are_the_settings_of_the_chart_that_differ_from_the_defaults(chart):
    text = subprocess.run([BIN / "kvd", "--help-all"], capture_output=True, text=True).stdout
    defaults = dict(re.findall(r"^  --([a-z-]+) \[([^;\]]*)", text, re.M))
    defaults |= {"kubernetes-namespace": "kvd", "kubernetes-peer-service": "kvd-peer"}
    settings = yaml.load(settings_file(chart), yaml.BaseLoader) | {"name": "kvd-0", "kubernetes-node": "node1"}
    settings.pop("auth-users-file", None)  # The manifests have no users.
    flags = dict(argument.removeprefix("--").split("=", 1) for argument in arguments())
    assert flags == {flag: value for flag, value in settings.items() if value != defaults[flag]}


def test_kvd_accepts_the_flags(folder):
    flags = [argument.replace("/var/lib/kvd", str(folder)) for argument in arguments()]
    command = [BIN / "kvd", *flags, "--kubernetes-namespace=kvd", "--dry-run"]
    result = subprocess.run(command, capture_output=True, text=True)
    assert result.returncode == 0, result.stdout + result.stderr


def test_the_monitoring_objects_of_the_chart_fit_the_manifests():
    (command,) = (
        block
        for block in blocks("docs/operate/monitoring.md", "Set up Prometheus and Grafana")
        if "--show-only" in block
    )
    command = command.partition("|")[0] + " --kube-version 1.34.0"
    text = subprocess.run(command, shell=True, cwd=ROOT, capture_output=True, text=True, check=True).stdout
    objects = {thing["kind"]: thing for thing in yaml.safe_load_all(text) if thing}
    assert set(objects) == {"ServiceMonitor", "PrometheusRule", "ConfigMap"}
    monitor = objects["ServiceMonitor"]["spec"]
    assert monitor["namespaceSelector"]["matchNames"] == [KUSTOMIZATION["namespace"]]
    assert monitor["selector"]["matchLabels"].items() <= KUSTOMIZATION["labels"][0]["pairs"].items()
    assert monitor["endpoints"][0]["port"] in [port["name"] for port in PLAIN["Service", "kvd-peer"]["spec"]["ports"]]
    assert 'job="kvd-peer", namespace="kvd"' in objects["PrometheusRule"]["spec"]["groups"][0]["rules"][0]["expr"]


def test_kvd_cannot_recognize_a_new_cluster_without_the_marker(folder):
    flags = [argument.replace("/var/lib/kvd", str(folder)) for argument in arguments()]
    command = [BIN / "kvd", *flags, "--kubernetes-namespace=kvd", "--bootstrap-marker=none", "--dry-run"]
    result = subprocess.run(command, capture_output=True, text=True)
    assert result.returncode != 0 and "--auth-new-clusters-only requires" in result.stdout + result.stderr
