"""Tests values files as people write them: with empty sections, and with only one of two related values.

KVD_REWRITE=1 rewrites the chart's copy of its defaults.
"""

import os

import pytest
import yaml

from kvdtest.chart.helm import CHART, Refused, render

pytestmark = pytest.mark.needs("helm")

DEFAULTS = yaml.safe_load((CHART / "values.yaml").read_text())
# Kubernetes objects and labels, from which null removes a default, as is usual in Helm.
REMOVABLE = {"resources", "podSecurityContext", "containerSecurityContext", "metrics.dashboard.labels"}


def restorable(values, prefix=""):
    return {
        name: restorable(value, f"{prefix}{name}.") if isinstance(value, dict) else value
        for name, value in values.items()
        if value is not None and prefix + name not in REMOVABLE
    }


def emptied(values, depth):
    """The values with null in place of everything at that depth."""
    if depth == 0:
        return None
    if not isinstance(values, dict):
        return values
    return {name: emptied(value, depth - 1) for name, value in values.items()}


def without_secrets(objects):
    return {key: thing for key, thing in objects.items() if key[0] != "Secret"}


def pod_spec(values):
    return render(values)["StatefulSet", "kvd"]["spec"]["template"]["spec"]


def test_the_copy_of_the_defaults_is_current():
    header = "# Generated from values.yaml, which templates cannot read. See templates/_defaults.tpl.\n"
    text = header + yaml.safe_dump(restorable(DEFAULTS), default_flow_style=None, sort_keys=False, width=120)
    if os.environ.get("KVD_REWRITE"):
        (CHART / "defaults.yaml").write_text(text)
    assert (CHART / "defaults.yaml").read_text() == text


@pytest.mark.parametrize("depth", [1, 2, 3])
def test_an_empty_value_or_section_keeps_its_default(depth):
    values = emptied(restorable(DEFAULTS), depth)
    assert without_secrets(render(values)) == without_secrets(render())


def test_false_and_zero_are_not_empty():
    objects = render({"networkPolicy": {"enabled": False}, "replicaCount": 0, "persistence": None})
    assert "NetworkPolicy" not in {kind for kind, _ in objects}
    assert objects["StatefulSet", "kvd"]["spec"]["replicas"] == 0


def test_null_removes_a_default_from_a_kubernetes_object():
    spec = pod_spec({"podSecurityContext": {"runAsUser": None}, "resources": {"limits": None}})
    assert "runAsUser" not in spec["securityContext"] and spec["securityContext"]["runAsNonRoot"]
    assert set(spec["containers"][0]["resources"]) == {"requests"}


@pytest.mark.parametrize(
    "resources, refusal",
    [
        ({"requests": {"memory": "2Gi"}}, "requests.memory=2Gi exceeds resources.limits.memory=1Gi"),
        ({"requests": {"memory": 2 * 10**9}}, "requests.memory=2000000000 exceeds"),
        ({"limits": {"memory": "256Mi"}}, "requests.memory=512Mi exceeds resources.limits.memory=256Mi"),
        ({"limits": {"cpu": 0.2}}, "requests.cpu=250m exceeds resources.limits.cpu=0.2"),
        ({"requests": {"ephemeral-storage": "1Pi"}, "limits": {"ephemeral-storage": "1P"}}, "1Pi exceeds"),
        ({"requests": {"memory": "1024Mi"}, "limits": {"cpu": 0.25}}, None),
        ({"requests": {"cpu": "700m"}, "limits": {"cpu": "0.7"}}, None),
        ({"requests": {"memory": "2Gi", "cpu": 4}, "limits": {"memory": None}}, None),
    ],
)
def test_a_request_above_its_limit_is_rejected_before_kubernetes_rejects_the_pods(resources, refusal):
    if refusal:
        with pytest.raises(Refused, match=refusal):
            render({"resources": resources})
    else:
        rendered = pod_spec({"resources": resources})["containers"][0]["resources"]
        assert resources["requests"].items() <= rendered["requests"].items()


@pytest.mark.parametrize("mode", ["soft", "hard"])
def test_hard_spreading_also_holds_with_constraints_of_ones_own(mode):
    own = [{"maxSkew": 2, "topologyKey": "rack", "whenUnsatisfiable": "DoNotSchedule"}]
    spec = pod_spec({"spread": {"mode": mode}, "topologySpreadConstraints": own})
    assert spec["topologySpreadConstraints"] == own
    assert spec["affinity"] == (pod_spec({"spread": {"mode": "hard"}})["affinity"] if mode == "hard" else {})
