"""Upgrades the chart and the image of the previous release. README.md explains how to run these tests."""

import json

import pytest

from kvdtest.chart.helm import CHART
from kvdtest.k8s.commands import await_condition, sh
from kvdtest.k8s.release import image_values
from kvdtest.k8s.steps import (
    await_kvctl,
    backup_values,
    check_secured,
    create_tls_secret,
    in_pod,
    read_secret,
    s3_server,
    settle,
)

pytestmark = [pytest.mark.long, pytest.mark.k8s, pytest.mark.needs("kubectl", "helm"), pytest.mark.xdist_group("k8s")]


def await_images(release, *wanted):
    def equal():
        images = tuple(pod["spec"]["containers"][0]["image"] for _, pod in sorted(release.pods().items()))
        return images == wanted or images

    await_condition(f"the images {wanted}", equal)
    release.ready(len(wanted))


def await_upgraded(release, pods=3):
    def finished():
        status = in_pod(release, "kvd-0", "status", "-w", "json", check=False)
        return status.returncode == 0 and not json.loads(status.stdout)["upgrade"]["in_progress"] or status.stdout

    await_images(release, *[release.options.image] * pods)
    await_condition("the end of the upgrade", finished)


def assert_tenant_is_limited(release):
    for pod in release.pods():
        in_pod(release, pod, "--user=tenant:secret", "put", "tenant/only", "v")
        assert (
            "quota exceeded" in in_pod(release, pod, "--user=tenant:secret", "put", "tenant/2", "v", check=False).stderr
        )


@pytest.mark.needs("weed")
def test_upgrade_with_a_rollback(baseline, monkeypatch, options, release, report, stack):
    """The cluster has users, TTLs, a quota, standbys and a continuous backup."""
    old, new = options.baseline_image, options.image
    url, ca = stack.enter_context(s3_server())
    values = backup_values(release, url, ca) | {"replicaCount": 5, "auth": {"enabled": True}}
    values["config"] = {"max-voters": 3, "standby-learners": True}
    release.install(**baseline, **values)
    monkeypatch.setenv("KVCTL_USER", f"root:{read_secret(release, 'kvd-root')['password']}")
    await_kvctl(release, "kvd-0", "user", "add", "tenant:secret", "--prefix=tenant/")
    in_pod(release, "kvd-0", "quota", "set", "tenant/", "--keys=1")
    in_pod(release, "kvd-0", "put", "kept for a day", "v", "--ttl=86400")
    cluster, ids = release.cluster_id(), release.ids()

    def check(first, others):
        await_images(release, first, *[others] * 4)
        in_pod(release, "kvd-0", "put", "brief", "v", "--ttl=2")
        settle(load)
        assert_tenant_is_limited(release)
        assert 80000 < int(in_pod(release, "kvd-1", "ttl", "kept for a day").stdout) <= 86400 * 1.05
        await_condition("a TTL to end", lambda: in_pod(release, "kvd-1", "get", "brief", check=False).returncode == 8)

    with release.load() as load:
        check(old, old)
        release.install(**values, updateStrategy={"partition": 1})
        check(old, new)
        sh(release.helm, "rollback", "kvd", "-n", release.namespace, "--wait")
        check(old, old)
        release.install(**values, updateStrategy={"partition": 1})
        check(old, new)
        release.k("delete", "pod", "kvd-0")  # The old release must start with the settings of the new chart.
        check(old, new)
        release.install(**values)
        await_upgraded(release, pods=5)
        check(new, new)
    assert not load.faults, "; ".join(load.faults)
    assert (release.cluster_id(), release.ids()) == (cluster, ids), "the cluster or a member was replaced"
    assert sum(member.get("isLearner", False) for member in release.members()) == 2 and not release.restarts()

    def backed_up():
        exported = in_pod(release, "kvd-0", "backup", "export", "--prefix", load.prefix).stdout
        return len(exported.splitlines()) >= len(load.acknowledged) or "writes are missing"

    await_condition("a backup of the writes under both releases", backed_up)
    in_pod(release, "kvd-0", "backup", "verify")
    report(load.report())


def test_upgrade_without_persistence(baseline, options, release):
    old, new, ephemeral = options.baseline_image, options.image, {"enabled": False}

    def lose_all_pods(*images):
        lost = release.cluster_id()
        release.k("delete", "pod", *release.pods(), "--force", "--grace-period=0")
        await_images(release, *images)
        release.await_members(3)
        assert release.cluster_id() != lost and not release.restarts()

    release.install(**baseline, persistence=ephemeral)
    release.install(persistence=ephemeral, updateStrategy={"partition": 1}, auth={})
    await_images(release, old, new, new)
    lose_all_pods(old, new, new)
    sh(release.helm, "rollback", "kvd", "-n", release.namespace, "--wait")
    await_images(release, old, old, old)
    lose_all_pods(old, old, old)
    release.k("set", "image", "statefulset/kvd", f"kvd={new}")  # The new release meets the old chart's settings.
    await_images(release, new, new, new)
    lose_all_pods(new, new, new)


@pytest.mark.parametrize("persistent", [True, False])
def test_upgrade_leaves_authentication_off(baseline, release, report, persistent):
    values = {"replicaCount": 1, "persistence": {"enabled": persistent, "size": "1Gi"}, "auth": {}}
    release.install(**baseline, **values)
    release.install(**values).await_updated(1)
    in_pod(release, "kvd-0", "put", "anonymous", "v", "--user=")
    in_pod(release, "kvd-0", "put", "root", "v")
    sh(release.helm, "test", "kvd", "-n", release.namespace)
    report()


def test_upgrade_with_reused_values(baseline, options, release, report):
    create_tls_secret(release)
    release.install(**baseline, tls={"client": {"secretName": "kvd-tls"}}, auth={"enabled": True})
    in_pod(release, "kvd-0", "put", "old", "value")
    image = f"image={json.dumps(image_values(options.image))}"
    sh(release.helm, "upgrade", "kvd", CHART, "-n", release.namespace, "--reuse-values", "--set-json", image, "--wait")
    await_upgraded(release)
    check_secured(release)
    assert in_pod(release, "kvd-1", "get", "old").stdout == "value"
    assert not release.restarts()
    report()
