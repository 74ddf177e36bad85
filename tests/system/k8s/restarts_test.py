"""Restarts and kills pods and machines under load. README.md explains how to run these tests."""

import time

import pytest

from kvdtest.k8s.clients import Pressure
from kvdtest.k8s.commands import await_condition, sh
from kvdtest.k8s.prober import Prober
from kvdtest.k8s.release import Release
from kvdtest.k8s.steps import await_node, drain, install_apart, judge, leader_that_may_fail, settle, transfers, trouble

pytestmark = [pytest.mark.long, pytest.mark.k8s, pytest.mark.needs("kubectl", "helm"), pytest.mark.xdist_group("k8s")]


def test_rolling_restart_has_short_gaps(release, options, report):
    release.install()
    cluster, ids = release.cluster_id(), release.ids()
    with release.load() as load, Prober(release.endpoint()) as prober:
        settle(load)
        before = transfers(release)
        began = time.monotonic()
        release.k("rollout", "restart", "statefulset/kvd")
        release.k("rollout", "status", "statefulset/kvd", "--timeout=10m")
        took = time.monotonic() - began
        settle(load)
    judge(release, load, cluster, 3)
    assert release.ids() == ids, "members changed"
    moved = transfers(release) - before
    said = [f"{took:.0f} s, {moved} transfers", prober.report(), load.report()]
    assert moved <= 2, f"leadership moved more than twice: {'; '.join(said)}"
    assert prober.silence() < options.gaps_within, f"gaps of {options.gaps_within} s or more in all: {'; '.join(said)}"
    report(*said)


def test_rolling_restart_with_a_pod_down(release, report):
    release.install(config={"shutdown-guard-max-wait": "60s"})
    cluster = release.cluster_id()
    with release.load() as load:
        settle(load)
        release.hold_down("kvd-0")
        release.k("rollout", "restart", "statefulset/kvd")
        await_condition(
            "a pod that waits for its permit",
            lambda: any("waiting for the restart lock" in release.log(pod) for pod in release.pods()) or "none",
        )
        settle(load)
        release.k("delete", "pod", "kvd-0", "--grace-period=0", "--force")
        release.k("rollout", "status", "statefulset/kvd", "--timeout=10m")
    judge(release, load, cluster, 3)
    report(load.report())


def test_all_pods_are_deleted(release, report):
    release.install()
    cluster, ids = release.cluster_id(), release.ids()
    with release.load() as load:
        settle(load)
        release.k("delete", "pod", "-l", "app.kubernetes.io/component=server")
        release.ready(3)
        settle(load)
    judge(release, load, cluster, 3)
    assert release.ids() == ids, "members changed"
    report(load.report())


def test_two_nodes_are_drained(release, report):
    release.install(spread={"mode": "hard"})
    cluster, ids = release.cluster_id(), release.ids()
    nodes = sorted({release.node_of(pod) for pod in ids})
    if len(nodes) < 3:
        pytest.skip("the three pods share nodes")
    least = 3
    with release.load() as load:
        settle(load)
        drains = [drain(node) for node in nodes[:2]]
        try:
            while any(one.poll() is None for one in drains):
                bound = [
                    pod
                    for pod in release.pods().values()
                    if "deletionTimestamp" not in pod["metadata"]
                    and any(c["type"] == "Ready" and c["status"] == "True" for c in pod["status"].get("conditions", []))
                ]
                least = min(least, len(bound))
                time.sleep(0.5)
        finally:
            for node in nodes[:2]:
                sh("kubectl", "uncordon", node)
        release.ready(3)
        settle(load)
    judge(release, load, cluster, 3)
    assert release.ids() == ids, "members changed"
    assert least >= 2, f"{least} pods were ready at one moment"
    refused = sum(one.returncode != 0 for one in drains)
    report(f"{refused} of 2 drains had to wait for the other node", load.report())


def test_each_member_is_killed(release, report):
    release.install()
    cluster, ids = release.cluster_id(), release.ids()
    with release.load() as load:
        for pod in ("kvd-0", "kvd-1", "kvd-2", release.leader()):
            settle(load)
            release.k("delete", "pod", pod, "--force", "--grace-period=0")
            release.ready(3)
    judge(release, load, cluster, 3)
    assert release.ids() == ids, "members changed"
    report(load.report())


@pytest.mark.usefixtures("chaos_driver")
@pytest.mark.parametrize("command, remedy", [("stop", "start"), ("pause", "resume")])
def test_the_machine_of_the_leader_fails(release, options, report, command, remedy):
    nodes = install_apart(release)
    cluster, ids = release.cluster_id(), release.ids()
    with release.load() as load:
        settle(load)
        pod = leader_that_may_fail(release, load, nodes)
        with trouble(options, command, remedy, nodes[pod]):
            settle(load)
            # Until it is missed its pod counts as ready, and would once more afterwards.
            await_node(nodes[pod], False)
            settle(load)
        release.ready(3)
        settle(load)
    judge(release, load, cluster, 3)
    assert release.ids() == ids, "members changed"
    report(f"it was {pod}, the leader", load.report())


@pytest.mark.usefixtures("chaos_driver")
def test_a_replaced_machine_returns(release, options, report):
    nodes = install_apart(release)
    # Two members on one machine are better than one on none.
    release.install(wait=False, spread={"mode": "soft"})
    release.k("rollout", "status", "statefulset/kvd", "--timeout=10m")
    cluster, ids = release.cluster_id(), release.ids()
    claim = release.get("pvc", "data-kvd-0")["metadata"]["uid"]
    with release.load() as load:
        settle(load)
        with trouble(options, "isolate", "heal", nodes["kvd-0"]):
            await_node(nodes["kvd-0"], False)
            release.k("delete", "pvc", "data-kvd-0", "--wait=false")
            release.k("delete", "pod", "kvd-0", "--force", "--grace-period=0")
            await_condition(
                "another claim",
                lambda: (
                    release.k("get", "pvc", "data-kvd-0", "-o", "jsonpath={.metadata.uid}", check=False).stdout
                    not in ("", claim)
                    or "the old one, or none"
                ),
            )
            await_condition(
                "a new member id", lambda: release.ids().get("kvd-0") not in (ids["kvd-0"], None) or release.ids()
            )
            release.ready(3)
            settle(load)
            after = release.ids()
        # The old one speaks again until its machine hears that it is to end.
        settle(load)
        release.await_members(3)
    judge(release, load, cluster, 3)
    assert release.ids() == after, "the old member came back"
    report(load.report())


def test_memory_limit(options, report):
    limit = 256 << 20
    resources = {"resources": {"requests": {"cpu": "10m", "memory": "64Mi"}, "limits": {"memory": f"{limit >> 20}Mi"}}}
    with Release(options, "kvd-s16-oom") as release:
        release.install(**resources)
        cluster, ids = release.cluster_id(), release.ids()
        most = 0

        def taken(pressure):
            nonlocal most
            most = max([most, *(release.resident_bytes(pod) for pod in ids)])
            assert not release.restarts(), f"restarted with {most / 2**20:.0f} MiB: {release.ended_for_memory()}"
            return pressure.taken() >= 4 * limit or f"{pressure.taken() >> 20} MiB"

        with release.load() as load:
            settle(load)
            with Pressure(release.endpoint(), limit // 4, value_bytes=256 << 10) as pressure:
                await_condition("four times the limit to be put", lambda: taken(pressure), 900)
            assert most, "no member says how much memory it has"
            settle(load)
            # Hide the limit, because kvd ignores a setting that exceeds it.
            release.install(
                **resources,
                config={"memory-bytes": 16 * limit},
                extraVolumes=[{"name": "no-cgroup", "emptyDir": {}}],
                extraVolumeMounts=[{"name": "no-cgroup", "mountPath": "/sys/fs/cgroup"}],
            )
            # The caches must outgrow the limit. They keep only small values.
            with Pressure(release.endpoint(), limit, value_bytes=1000):
                await_condition(
                    "a member that the kernel ends", lambda: bool(release.ended_for_memory()) or "none", 900
                )
                ended = release.ended_for_memory()
            release.ready(3)
            settle(load)
            # What they left in their logs has to fit as well.
            release.install(**resources)
            settle(load)
        judge(release, load, cluster, 3)
        assert release.ids() == ids, "members changed"
        assert not release.restarts(), "restarted with the right setting"
        report(
            f"at most {most / 2**20:.0f} of {limit >> 20} MiB resident",
            f"then ended for their memory: {', '.join(sorted(ended))}",
            load.report(),
        )


def test_rollback_from_a_missing_image(release, report):
    release.install()
    cluster = release.cluster_id()
    with release.load() as load:
        settle(load)
        release.install(wait=False, image={"repository": "localhost/none", "tag": "1"})
        await_condition(
            "a pod without its image",
            lambda: (
                any(
                    "waiting" in s.get("state", {})
                    for pod in release.pods().values()
                    for s in pod["status"].get("containerStatuses", [])
                )
                or "none"
            ),
        )
        settle(load)
        sh(release.helm, "rollback", "kvd", "1", "-n", release.namespace)
        release.ready(3)
    judge(release, load, cluster, 3)
    report(load.report())
