"""Upgrades the chart and the image of the previous release. README.md explains how to run these tests."""

import json

import pytest

from kvdtest.chart.helm import CHART
from kvdtest.k8s.commands import await_condition, sh
from kvdtest.k8s.release import image_values
from kvdtest.k8s.steps import check_secured, create_tls_secret, in_pod, judge, settle

pytestmark = [pytest.mark.long, pytest.mark.k8s, pytest.mark.needs("kubectl", "helm"), pytest.mark.xdist_group("k8s")]


def await_images(release, *wanted):
    def equal():
        images = tuple(pod["spec"]["containers"][0]["image"] for _, pod in sorted(release.pods().items()))
        return images == wanted or images

    await_condition(f"the images {wanted}", equal)
    release.ready(len(wanted))


def await_upgraded(release):
    def finished():
        status = in_pod(release, "kvd-0", "status", "-w", "json", check=False)
        return status.returncode == 0 and not json.loads(status.stdout)["upgrade"]["in_progress"] or status.stdout

    await_images(release, *[release.options.image] * 3)
    await_condition("the end of the upgrade", finished)


def test_upgrade_with_a_rollback(baseline, options, release, report):
    old, new = options.baseline_image, options.image
    release.install(**baseline)
    cluster, ids = release.cluster_id(), release.ids()
    with release.load() as load:
        settle(load)
        release.install(updateStrategy={"partition": 1})
        await_images(release, old, new, new)
        settle(load)
        sh(release.helm, "rollback", "kvd", "-n", release.namespace, "--wait")
        await_images(release, old, old, old)
        settle(load)
        release.install(updateStrategy={"partition": 1})
        await_images(release, old, new, new)
        release.k("delete", "pod", "kvd-0")  # The old release must start with the settings of the new chart.
        await_images(release, old, new, new)
        release.install()
        await_upgraded(release)
        settle(load)
    judge(release, load, cluster, 3)
    assert release.ids() == ids and not release.restarts(), "a member was replaced or has crashed"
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
    release.install(persistence=ephemeral, updateStrategy={"partition": 1})
    await_images(release, old, new, new)
    lose_all_pods(old, new, new)
    sh(release.helm, "rollback", "kvd", "-n", release.namespace, "--wait")
    await_images(release, old, old, old)
    lose_all_pods(old, old, old)
    release.k("set", "image", "statefulset/kvd", f"kvd={new}")  # The new release meets the old chart's settings.
    await_images(release, new, new, new)
    lose_all_pods(new, new, new)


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
