"""Changes the number of members under load. README.md explains how to run these tests."""

import pytest

from kvdtest.k8s.commands import await_condition, sh
from kvdtest.k8s.release import Release
from kvdtest.k8s.steps import drain, in_pod, judge, lose_volume, scale_steps, settle, upgrades_keep_the_scale
from kvdtest.load import Load
from kvdtest.persistent_client import PersistentWriter
from kvdtest.printed import blocks

pytestmark = [pytest.mark.long, pytest.mark.k8s, pytest.mark.needs("kubectl", "helm"), pytest.mark.xdist_group("k8s")]


def test_scale_with_kubectl_and_helm(options, report):
    said = []
    for way in ("kubectl", "helm"):
        with Release(options, f"kvd-scale-{way}") as release:
            release.install(replicaCount=1)
            cluster = release.cluster_id()
            with release.load() as load:
                settle(load)
                scale = (
                    release.scale
                    if way == "kubectl"
                    else (lambda count: release.install(replicaCount=count, wait=False))
                )
                times = scale_steps(release, load, (3, 5, 3, 1), scale)
            judge(release, load, cluster, 1)
            said.append(f"{way}: members after {', '.join(times)}; {load.report()}")
    helms = [("helm", "helm"), *([("the other helm", options.other_helm)] if options.other_helm else [])]
    for n, (name, helm) in enumerate(helms):
        with Release(options, f"kvd-scale-upgrade{n}") as release:
            release.helm = helm
            release.install(replicaCount=1)
            cluster = release.cluster_id()
            with release.load() as load:
                settle(load)
                said.append(f"{name}: {upgrades_keep_the_scale(release, helm)}")
                settle(load)
            judge(release, load, cluster, release.get("statefulset", "kvd")["spec"]["replicas"])
    report(*said)


def test_standbys_come_and_go(release, report):
    def voters():
        return sorted(member["name"] for member in release.members() if not member.get("isLearner"))

    values = {"config": {"max-voters": 3, "standby-learners": True}}
    release.install()
    cluster = release.cluster_id()
    with release.load() as load:
        release.change(blocks("docs/operate/kubernetes.md", "Standbys")[0])
        release.ready(7)
        assert voters() == ["kvd-0", "kvd-1", "kvd-2"]
        release.install(replicaCount=7, podAnnotations={"changed": "yes"}, **values)
        release.await_updated(7)
        node = release.node_of(release.leader())
        try:
            drain(node).wait()  # Pods with local volumes cannot move, so the budget lets only the first one go.
            assert sum(pod["status"]["phase"] == "Running" for pod in release.pods().values()) >= 6
            settle(load)
        finally:
            sh("kubectl", "uncordon", node)
        release.ready(7)
        in_pod(release, "kvd-0", "member", "remove", "kvd-2")
        await_condition("a voter among the pods that will go", lambda: max(voters(), default="") > "kvd-2" or voters())
        await_condition("the return of kvd-2", lambda: "kvd-2" in release.ids() or "absent")
        release.ready(7)
        times = scale_steps(release, load, [3], release.scale)
    judge(release, load, cluster, 3)
    report(*times, load.report())


def test_scale_from_five_to_one(release, report):
    release.install(replicaCount=5)
    cluster = release.cluster_id()
    with release.load() as load:
        settle(load)
        in_pod(release, "kvd-0", "move-leader", "kvd-4")
        addresses = [pod["status"]["podIP"] for pod in release.pods().values()]
        writers = [PersistentWriter(release.endpoint()).move_to(f"{address}:2379") for address in addresses]
        with Load(*(writer.put for writer in writers), pause=0.01) as puts:
            release.scale(1)
            took = release.await_members(1)
            settle(load)
    judge(release, load, cluster, 1)
    assert [writer.failed for writer in writers] == [0] * 5
    slowest = max(writer.slowest for writer in writers)
    persistent = f"{len(puts.acknowledged)} puts on persistent connections, none failed, slowest {slowest:.2f} s"
    report(f"members after {took:.0f} s", persistent, load.report())


def test_scale_down_to_a_new_volume(release, report):
    # A learner for as long as it takes to scale.
    release.install(persistence={"size": "1Gi"})
    cluster = release.cluster_id()
    with release.load() as load:
        settle(load)
        lose_volume(release, "kvd-0")
        release.scale(1)
        release.await_members(1)
        settle(load)
        release.scale(3)
        release.await_members(3)
        release.ready(3)
        settle(load)
    judge(release, load, cluster, 3)
    report(load.report())


def test_scale_to_zero_and_back(release, report):
    release.install()
    cluster, ids = release.cluster_id(), release.ids()
    with release.load() as load:
        for count in (3, 5):
            settle(load)
            release.scale(0)
            await_condition("no pod", lambda: not release.pods() or "pods are left")
            release.scale(count)
            release.await_members(count)
            release.ready(count)
            assert release.cluster_id() == cluster and ids.items() <= release.ids().items(), (
                "members came back as others"
            )
        settle(load)
    judge(release, load, cluster, 5)
    report(load.report())


def test_scale_up_with_old_volumes(release, report):
    release.install()
    cluster, ids = release.cluster_id(), release.ids()
    with release.load() as load:
        settle(load)
        release.scale(1)
        release.await_members(1)
        await_condition("one pod", lambda: len(release.pods()) == 1 or "more")
        settle(load)
        release.scale(3)
        release.await_members(3)
    judge(release, load, cluster, 3)
    again = release.ids()
    assert not any(again[f"kvd-{n}"] == ids[f"kvd-{n}"] for n in (1, 2)), "a removed id came back"
    report(load.report())


def test_scale_down_without_permission(release, report):
    release.install()
    cluster, ids = release.cluster_id(), release.ids()
    with release.load() as load:
        settle(load)
        binding = release.k("get", "rolebinding", "kvd", "-o", "json").stdout
        release.k("delete", "rolebinding", "kvd")
        release.scale(1)
        await_condition("one pod", lambda: len(release.pods()) == 1 or "more")
        sh("kubectl", "apply", "-f", "-", stdin=binding)
        # One of three has no quorum: it serves again only with the others.
        release.scale(3)
        release.ready(3)
    judge(release, load, cluster, 3)
    assert release.ids() == ids, "somebody was removed, or came anew"
    report(load.report())
