"""Loses and damages volumes, and recovers the cluster. README.md explains how to run these tests."""

import itertools
import json
import pathlib
import tempfile
import time

import pytest

from kvdtest.chart.helm import CHART
from kvdtest.k8s.clients import KVCTL, Clients, kvctl
from kvdtest.k8s.commands import await_condition, sh
from kvdtest.k8s.release import Release
from kvdtest.k8s.steps import (
    NO_INSTANCE_ROLE,
    await_plan,
    await_said,
    backup_values,
    chaos,
    check_keys,
    cordoned,
    follow,
    in_pod,
    install_apart,
    judge,
    keep_in_claim,
    lose_volume,
    lose_volumes,
    put_in,
    restore_as_the_page_says,
    restore_first_pod,
    s3_credentials,
    s3_server,
    settle,
    trouble,
    write_secret,
    written,
)
from kvdtest.s3_servers import KEY_ID, SECRET

pytestmark = [pytest.mark.long, pytest.mark.k8s, pytest.mark.needs("kubectl", "helm"), pytest.mark.xdist_group("k8s")]


def test_a_lost_volume_is_replaced(options, report):
    said = []
    with Release(options, "kvd-s08") as release:
        release.install()
        cluster = release.cluster_id()
        with release.load() as load:
            settle(load)
            for victim in ("follower", "leader", "kvd-0"):
                leader = release.leader()
                pod = {"leader": leader, "kvd-0": "kvd-0"}.get(victim) or next(
                    name for name in release.ids() if name not in (leader, "kvd-0")
                )
                old = release.ids()[pod]
                began = time.monotonic()
                lose_volume(release, pod)
                await_condition("a new member id", lambda: release.ids().get(pod) not in (old, None) or release.ids())
                release.await_members(3)
                release.ready(3)
                said.append(f"{victim} replaced in {time.monotonic() - began:.0f} s")
                settle(load)
        judge(release, load, cluster, 3)
        report(*said, load.report())


@pytest.mark.usefixtures("chaos_driver")
def test_a_lost_machine_is_replaced(release, options, report):
    nodes = install_apart(release)
    cluster, ids = release.cluster_id(), release.ids()
    with release.load() as load:
        settle(load)
        with trouble(options, "stop", "start", nodes["kvd-0"]):
            chaos(options, "wipe", nodes["kvd-0"])
            sh("kubectl", "delete", "node", nodes["kvd-0"])
            release.k("delete", "pvc", "data-kvd-0", "--wait=false")
            release.k("delete", "pod", "kvd-0", "--force", "--grace-period=0")
            settle(load)
        await_condition(
            "a new member id", lambda: release.ids().get("kvd-0") not in (ids["kvd-0"], None) or release.ids()
        )
        release.ready(3)
        settle(load)
    judge(release, load, cluster, 3)
    after = release.ids()
    assert not any(after.get(pod) != ids[pod] for pod in ("kvd-1", "kvd-2")), (
        f"others were replaced too: {ids}, then {after}"
    )
    report(load.report())


def test_a_damaged_volume_is_repaired(options, report):
    said = []
    with Release(options, "kvd-s08-damage") as release:
        release.install()
        cluster, ids = release.cluster_id(), release.ids()
        with release.load() as load:
            for files, keeps_id in ("state-*/*.sst", True), ("log/*.log", False):
                settle(load)
                release.hold_down("kvd-1")
                release.in_volume("kvd-1", f"for file in /volume/data/member/{files}; do echo x > $file; done")
                began = time.monotonic()
                release.k("delete", "pod", "kvd-1", "--grace-period=0", "--force")
                await_condition("a repair", lambda: "replaced the corrupt files" in release.log("kvd-1") or "none")
                release.await_members(3)
                release.ready(3)
                assert (release.ids() == ids) == keeps_id, (
                    f"after damage in {files}, the members are {release.ids()}; they were {ids}"
                )
                said.append(f"{files.partition('/')[0].rstrip('-*')} repaired in {time.monotonic() - began:.0f} s")
            settle(load)
        judge(release, load, cluster, 3)
        report(*said, load.report())


@pytest.mark.usefixtures("chaos_driver")
def test_an_isolated_empty_volume_waits(release, options, report):
    nodes = install_apart(release)
    cluster, ids = release.cluster_id(), release.ids()
    others = [nodes[pod] for pod in ("kvd-1", "kvd-2")]
    with release.load() as load:
        settle(load)
        # The new volume is to be made where the old one was.
        with cordoned(others), trouble(options, "isolate", "heal", nodes["kvd-0"], *others):
            lose_volume(release, "kvd-0")
            await_condition(
                "kvd-0 to say whom it waits for",
                lambda: (
                    all(
                        "waiting for: " in release.log("kvd-0") and other in release.log("kvd-0")
                        for other in ("kvd-1", "kvd-2")
                    )
                    or "silent"
                ),
            )
            settle(load)
            assert release.ids() == ids, "members changed while it was cut off"
        await_condition(
            "a new member id", lambda: release.ids().get("kvd-0") not in (ids["kvd-0"], None) or release.ids()
        )
        release.ready(3)
        settle(load)
    judge(release, load, cluster, 3)
    report(load.report())


def test_recovery_from_one_volume(release, report):
    release.install()
    cluster = release.cluster_id()
    with release.load() as load:
        settle(load)
    assert not load.faults, "; ".join(load.faults)
    lose_volumes(release, ["kvd-0", "kvd-2"])
    await_said(release, ["kvd-0", "kvd-2"], "waiting for")
    assert kvctl(release.endpoint(), "put", "x", "y", timeout="5s").returncode != 0, "one of three acknowledged a write"

    # Asked of a pod that has nothing, and done as it says.
    plan = json.loads(in_pod(release, "kvd-0", "recover", "plan", "-w", "json").stdout)
    assert plan.get("survivor") == "kvd-1", f"the plan goes on with {plan.get('survivor')}: {plan}"
    began = time.monotonic()
    commands = [step.split() for step in plan["steps"] if step.split()[0] in ("helm", "kubectl")]
    assert len(commands) == 2, f"the plan has no two commands: {plan['steps']}"
    for program, *arguments in commands:
        arguments = [str(CHART) if word.endswith(".tgz") else word for word in arguments]
        sh(release.helm if program == "helm" else program, *arguments)
    release.await_members(3)
    release.ready(3)
    took = time.monotonic() - began
    after = release.cluster_id()
    assert after != cluster, "it goes on under the old id"
    if lost := written(release, load):
        raise AssertionError(f"{len(lost)} writes that kvd-1 held are lost: {lost[:10]}")

    # The setting stays, and does nothing more.
    ids = release.ids()
    release.k("delete", "pod", "kvd-1")
    release.ready(3)
    assert (release.cluster_id(), release.ids()) == (after, ids), "a restart forced once more"
    with release.load() as load:
        settle(load)
    judge(release, load, after, 3)
    report(f"three members {took:.0f} s after the first command", load.report())


@pytest.mark.usefixtures("chaos_driver")
def test_recovery_from_a_fork(release, options, report):
    nodes = install_apart(release)
    with trouble(options, "isolate", "heal", nodes["kvd-2"], nodes["kvd-0"], nodes["kvd-1"]):
        put_in(release, "kvd-0", "/old")
        follow(release, await_plan(release, "kvd-2", "lost its quorum"))
        put_in(release, "kvd-2", "/new")
    await_said(release, ["kvd-0", "kvd-1"], "the history has forked")
    steps = await_plan(release, "kvd-2", "(kvd-0, kvd-1; revision")
    follow(release, itertools.dropwhile(lambda step: not step.startswith("or keep"), steps))
    check_keys(release, ["/old"])
    report("three members have the chosen history")


@pytest.mark.usefixtures("chaos_driver")
@pytest.mark.needs("weed")
def test_recovery_from_a_newer_backup(options, report):
    with s3_server() as (url, ca), Release(options, "kvd-newer-backup") as release:
        create_backup_secret(release, ca)
        nodes = install_apart(
            release, extraEnv=NO_INSTANCE_ROLE, backup={"url": url, "secretName": "kvd-backup", "privateCa": True}
        )
        with trouble(options, "isolate", "heal", nodes["kvd-2"], nodes["kvd-0"], nodes["kvd-1"]):
            put_in(release, "kvd-0", "/late")
            await_said(release, ["kvd-0"], "all writes")
            lose_volumes(release, ["kvd-0", "kvd-1"])
            await_said(release, ["kvd-0", "kvd-1"], "waiting for")
        follow(release, await_plan(release, "kvd-0", "newer than the disk of kvd-2"))
        check_keys(release, ["/late"])
        report("three members have the write that only the backup had")


def create_backup_secret(release, ca):
    release.k(
        "create",
        "secret",
        "generic",
        "kvd-backup",
        f"--from-literal=ca.crt={ca}",
        f"--from-literal=keys={sh(KVCTL, 'backup', 'key').stdout}",
        f"--from-literal=credentials=[default]\naws_access_key_id = {KEY_ID}\naws_secret_access_key = {SECRET}",
    )


@pytest.mark.needs("weed")
def test_an_empty_start_needs_a_new_backup_url(options):
    with s3_server() as (url, ca), Release(options, "kvd-new-backup-url") as release:
        create_backup_secret(release, ca)
        backup = {"url": url, "secretName": "kvd-backup", "privateCa": True}
        release.install(extraEnv=NO_INSTANCE_ROLE, backup=backup)
        put_in(release, "kvd-0", "/old")
        await_said(release, ["kvd-0"], "all writes")
        lost, pods = f"{int(release.cluster_id()):x}", sorted(release.ids())
        lose_volumes(release, pods)
        await_said(release, pods, "a new --backup-url")

        release.install(wait=False, extraEnv=NO_INSTANCE_ROLE, backup=backup | {"url": url.replace("?", "-2?", 1)})
        release.k("delete", "pod", *pods, "--force", "--grace-period=0")
        await_condition(
            "forget to succeed",
            lambda: (
                (done := in_pod(release, "kvd-0", "recover", "forget", lost, check=False)).returncode == 0
                or done.stderr
            ),
        )
        release.await_members(3)
        assert in_pod(release, "kvd-0", "get", "/old", "--count-only").stdout == "0\n"


def test_all_volumes_are_lost(release, report):
    release.install()
    with release.load() as load:
        settle(load)
    pods = sorted(release.ids())
    backup = pathlib.Path(tempfile.mkdtemp()) / "last.db"
    saved = kvctl(release.endpoint(), "snapshot", "save", str(backup), timeout="60s")
    assert saved.returncode == 0, f"no backup: {saved.stderr}"
    keep_in_claim(release, backup)

    def lose_all():
        cluster = release.cluster_id()
        lose_volumes(release, pods)
        await_said(release, pods, "all members are empty, but cluster")
        return f"{int(cluster):x}"

    # With the backup. Its claim can be mounted on one node only: one pod begins, others join it.
    lost = lose_all()
    wrong = in_pod(release, "kvd-0", "recover", "forget", "1", check=False)
    assert wrong.returncode != 0, "a cluster was forgotten by a wrong id"
    restore_first_pod(release, lost)
    release.await_members(1)
    release.install()
    release.await_members(3)
    if gone := written(release, load):
        raise AssertionError(f"{len(gone)} writes of the backup are lost: {gone[:10]}")

    # And with nothing.
    lost = lose_all()
    in_pod(release, "kvd-2", "recover", "forget", lost)
    release.await_members(3)
    release.ready(3)
    assert len(written(release, load)) == len(load.acknowledged), "a new cluster holds what the old one did"
    with release.load() as load:
        settle(load)
    judge(release, load, release.cluster_id(), 3)
    report(load.report())


def test_old_copies_of_volumes(release, report):
    release.install()
    cluster, ids = release.cluster_id(), release.ids()
    with release.load() as load:
        settle(load)
        release.hold_down("kvd-2")
        release.in_volume("kvd-2", "cp -a /volume/data /volume/copy")
        release.k("delete", "pod", "kvd-2")
        release.ready(3)
        settle(load)
        release.hold_down("kvd-2")
        release.in_volume("kvd-2", "rm -r /volume/data && mv /volume/copy /volume/data")
        release.k("delete", "pod", "kvd-2")
        await_condition(
            "the old copy to be found out",
            lambda: ("is missing acknowledged writes" in release.log("kvd-2")) or "silent",
        )
        await_condition(
            "a new member id", lambda: release.ids().get("kvd-2") not in (ids["kvd-2"], None) or release.ids()
        )
        release.ready(3)
        settle(load)
    judge(release, load, cluster, 3)

    # All of them: nobody is left who knows better, and nothing is thrown away.
    ids = release.ids()
    kvctl(release.endpoint(), "put", "before", "yes")
    claims = sorted(ids)

    def with_all_down(command):
        release.scale(0)
        await_condition("no pod", lambda: not release.pods() or "pods are left")
        for pod in claims:
            release.in_volume(pod, command)
        release.scale(3)
        release.ready(3)

    with_all_down("cp -a /volume/data /volume/copy")
    kvctl(release.endpoint(), "put", "after", "yes")
    with_all_down("rm -r /volume/data && mv /volume/copy /volume/data")
    release.await_members(3)
    assert release.cluster_id() == cluster and release.ids() == ids, "another cluster, or other members"
    assert "yes" in kvctl(release.endpoint(), "get", "before").stdout, "what the copies held is gone"
    report(load.report())


@pytest.mark.needs("weed")
def test_restore_from_s3(options, report):
    with s3_server() as (url, ca), Release(options, "kvd-from-s3") as release:
        release.install(**backup_values(release, url, ca))
        pods, lost = sorted(release.pods()), f"{release.cluster_id():x}"
        write_secret(release, "kvd-backup", credentials=s3_credentials("wrong"))

        def warns():
            in_pod(release, "kvd-0", "put", "/app/greeting", "hello")
            return "SignatureDoesNotMatch" in in_pod(release, "kvd-0", "status", check=False).stderr

        await_condition("a warning about the credentials", warns)
        write_secret(release, "kvd-backup", credentials=s3_credentials())

        def await_verified(count):
            def verified():
                result = in_pod(release, "kvd-0", "backup", "list", "-w", "json", check=False)
                clusters = {each["cluster_id"] for each in json.loads(result.stdout or "[]") if each["verified"]}
                return len(clusters) == count or result.stdout + result.stderr

            await_condition(f"backups that {count} clusters have verified by themselves", verified)

        await_verified(1)
        in_pod(release, "kvd-0", "backup", "verify")
        exported = in_pod(release, "kvd-0", "backup", "export", "--prefix", "/app/").stdout
        assert len(exported.splitlines()) == 1 and not release.restarts(), (
            f"{release.restarts()} restarts; exported: {exported}"
        )

        with Clients(release.endpoint(), judged=False) as load:
            settle(load)
            times, numbers = load.acknowledged_at, load.acknowledged
            await_condition("45 s of writes", lambda: times[numbers[-1]] - times[numbers[0]] > 45)
            lose_volumes(release, pods)
            await_said(release, pods, f"all members are empty, but cluster {lost}")
        began = time.monotonic()
        restore_as_the_page_says(release, url, lost)
        release.await_members(3)
        release.ready(3)
        took = time.monotonic() - began
        gone = written(release, load)
        seconds = times[numbers[-1]] - times[gone[0]] if gone else 0
        loss = f"lost {len(gone)} of {len(numbers)} writes, of the last {seconds:.1f} s"
        assert seconds <= 15 and gone == numbers[len(numbers) - len(gone) :] and not release.restarts(), (
            f"{loss}: {gone}; {release.restarts()} restarts"
        )
        await_verified(2)
        report(loss, f"three members were ready {took:.0f} s after the first command")
