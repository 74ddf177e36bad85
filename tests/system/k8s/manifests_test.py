"""Applies the plain manifests in k8s/base. README.md explains how to run these tests."""

import json
import os
import pathlib

import pytest

from kvdtest.chart.helm import CHART, template
from kvdtest.environment import ROOT
from kvdtest.k8s.commands import sh
from kvdtest.k8s.release import VALUES, image_values
from kvdtest.k8s.steps import create_tls_secret, expect_refusal, in_pod, judge, put_in, read_secret, scale_steps, settle

pytestmark = [pytest.mark.long, pytest.mark.k8s, pytest.mark.needs("kubectl", "helm"), pytest.mark.xdist_group("k8s")]


@pytest.fixture
def apply(release, folder):
    """Applies k8s/base in the namespace of this test, by default from this checkout and with the image under test."""

    def run(checkout=ROOT, image=release.options.image, check=True):
        name, tag = image.rsplit(":", 1)
        overlay = {
            "resources": [os.path.relpath(checkout / "k8s/base", folder.resolve())],
            "namespace": release.namespace,
            "images": [{"name": "kvd", "newName": name, "newTag": tag}],
        }
        (folder / "kustomization.yaml").write_text(json.dumps(overlay))
        return sh("kubectl", "apply", "-k", folder, check=check)

    release.k("label", "namespace", release.namespace, "pod-security.kubernetes.io/enforce=restricted")
    yield run
    if not release.options.keep:
        release.k("delete", "statefulset", "kvd", check=False)  # Otherwise the pods wait for each other.


def apply_chart(release, file):
    values = {"image": image_values(release.options.image), "resources": VALUES["resources"]}
    text = template(values, [CHART / file], namespace=release.namespace, extra=["--skip-tests"])
    sh("kubectl", "apply", "-f", "-", stdin=text)


def test_manifests_install_and_scale(apply, monkeypatch, release, report):
    apply()
    release.ready(3)
    put_in(release, "kvd-0", "k")
    expect_refusal(release, "user name is empty", "get", "k", "--user=")
    monkeypatch.setenv("KVCTL_USER", f"root:{read_secret(release, 'kvd-root')['password']}")
    cluster = release.cluster_id()
    with release.load() as load:
        settle(load)
        times = scale_steps(release, load, (5, 3), release.scale)
    judge(release, load, cluster, 3)
    assert not release.restarts()
    report(f"members after {', '.join(times)}", load.report())


def test_manifests_upgrade(apply, baseline, options, release, report):
    apply(pathlib.Path(baseline["chart"]).resolve().parents[1], options.baseline_image)
    release.ready(3)
    cluster, ids, keys = release.cluster_id(), release.ids(), read_secret(release, "kvd-peer")
    with release.load() as load:
        settle(load)
        apply()
        release.k("patch", "statefulset/kvd", "-p", '{"spec":{"updateStrategy":{"rollingUpdate":{"partition":1}}}}')
        release.k("rollout", "status", "statefulset/kvd", "--timeout=5m")
        release.k("delete", "pod", "kvd-0")  # An old pod must be able to restart during the upgrade.
        release.ready(3)
        assert release.pods()["kvd-0"]["spec"]["containers"][0]["image"] == options.baseline_image
        release.k("patch", "statefulset/kvd", "-p", '{"spec":{"updateStrategy":{"rollingUpdate":{"partition":0}}}}')
        release.await_updated()
        settle(load)
    judge(release, load, cluster, 3)
    assert release.ids() == ids and not release.restarts(), "a member was replaced or has crashed"
    assert keys and read_secret(release, "kvd-peer") == keys
    report(load.report())


def policies_of(release, pod):
    """The rules of the NetworkPolicies that select a pod. The test cluster may not enforce them."""
    labels = release.pods()[pod]["metadata"]["labels"].items()
    policies = [policy["spec"] for policy in release.get("networkpolicies")["items"]]
    return [policy for policy in policies if policy["podSelector"]["matchLabels"].items() <= labels]


@pytest.mark.parametrize("variant, count", [("dev", 1), ("production", 3)])
def test_manifests_on_top_of(apply, release, report, variant, count):
    """Applying k8s/base to the chart's objects by mistake must leave the pods as they are."""
    create_tls_secret(release)
    apply_chart(release, f"values-{variant}.yaml")
    release.ready(count)
    put_in(release, "kvd-0", "old")

    def state():
        return release.get("statefulset", "kvd")["spec"], release.get("role", "kvd")["rules"]

    before, policies = state(), policies_of(release, "kvd-0")
    assert "updates to statefulset spec" in apply(check=False).stderr
    assert state() == before and policies_of(release, "kvd-0") == policies
    assert "grpc" not in [port.get("appProtocol") for port in release.get("service", "kvd")["spec"]["ports"]]
    assert in_pod(release, "kvd-0", "get", "old", "--print-value-only").stdout.strip() == "v"
    release.k("delete", "pod", "kvd-0")
    release.ready(count)

    apply_chart(release, f"values-{variant}.yaml")
    release.await_updated(count)
    put_in(release, "kvd-0", "new")
    if variant == "production":
        assert in_pod(release, "kvd-0", "get", "old").stdout == "v"
        expect_refusal(release, "user name is empty", "get", "old", "--user=")
        expect_refusal(release, "", "get", "old", "--endpoints=http://localhost:2379")
    report()
