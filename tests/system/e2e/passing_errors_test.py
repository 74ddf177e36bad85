"""Gives real members I/O errors that change no byte. They must return by themselves, with their ids and all writes."""

import re
import signal

import pytest

from kvdtest.cluster import await_condition
from kvdtest.damage import await_sound, fill, follower_of, gauge
from kvdtest.faults import delete_under, start_with_disk_faults
from kvdtest.members import identity, joiners


def await_unrepaired(cluster):
    await_sound(cluster)
    for member in cluster.members:
        assert not gauge(member, "last_repair_timestamp_seconds")
        assert not (member.data_dir / "damaged").exists()


@pytest.mark.core
def test_one_read_of_the_state_fails_on_each_member(new_cluster):
    cluster = new_cluster(flags=["--scrub-interval=0s", "--compact-hash-check-time=1h"])
    disks = start_with_disk_faults(cluster)
    fill(cluster)
    for member, disk in disks.items():  # This empties the caches.
        member.stop()
        disk.start_member()
    cluster.await_healthy()
    for disk in disks.values():
        disk.begin("unreadable-once", ".sst")
    cluster.kvctl("put", "k150", "--ignore-value", check=False, timeout="2s")
    for member in cluster.members:
        member.await_log("Input/output error")
    await_unrepaired(cluster)
    cluster.kvctl("put", "later", "x")


def test_one_read_of_the_log_fails_on_a_listed_follower(new_cluster):
    cluster = new_cluster()
    disks = start_with_disk_faults(cluster)
    fill(cluster)
    member = follower_of(cluster)
    disks[member].begin("unreadable-once", "/member/log/MANIFEST")
    member.await_log("Input/output error")
    await_unrepaired(cluster)
    assert not re.search("restarts|; restarting", member.log())


def test_all_io_fails_for_a_while(stack):
    cluster = stack.enter_context(joiners())
    disks = start_with_disk_faults(cluster)
    fill(cluster)
    for disk in disks.values():
        disk.begin("unreadable", "/data/")
        disk.begin("failing-syncs")
    cluster.kvctl("put", "later", "x", check=False, timeout="1s")
    await_condition("an exit", lambda: any(member.exit_status() == 1 for member in cluster.members))
    for member, disk in disks.items():
        member.signal(signal.SIGKILL)  # Without a quorum, the last member may have nothing to sync.
        member.await_exit()
        disk.start_member()
        member.await_log("HALTED")
    assert "empty" not in cluster.kvctl("status", check=False).stdout
    for disk in disks.values():
        disk.end("failing-syncs")
        disk.end("unreadable")
    await_unrepaired(cluster)


@pytest.mark.long
@pytest.mark.corruption
@pytest.mark.parametrize(
    ("paths", "restarts"),
    [("/data/", False), ("/member/log/", True), ("/member/state-", False)],
    ids=["all files", "the log at startup", "the state"],
)
def test_a_member_waits_out_a_long_outage_of_its_disk(stack, paths, restarts):
    cluster = stack.enter_context(joiners(flags=["--scrub-interval=1s"]))
    disks = start_with_disk_faults(cluster)
    fill(cluster)
    member = follower_of(cluster)
    before = identity(member)
    if restarts:
        member.stop()
    disks[member].begin("unreadable", paths)
    if restarts:
        disks[member].start_member()
    member.await_log("disk outage|must not vote again|repair itself from a snapshot")
    status = cluster.kvctl("status", check=False)
    assert "disk outage" in status.stdout + status.stderr
    disks[member].end("unreadable")
    await_unrepaired(cluster)
    assert identity(member) == before
    assert not list(member.data_dir.rglob("probe*"))


@pytest.mark.long
@pytest.mark.corruption
def test_a_table_that_stays_unreadable_on_a_working_disk_is_replaced(new_cluster):
    cluster = new_cluster(flags=["--scrub-interval=1s"])
    disks = start_with_disk_faults(cluster)
    fill(cluster)
    member = follower_of(cluster)
    (state,) = member.data_dir.glob("member/state-*")
    disks[member].begin("unreadable", f"/{state.name}/0")  # Its tables have numbers as names.
    member.await_log("repair: replaced the corrupt files")
    await_sound(cluster)


@pytest.mark.parametrize(
    "faults",
    [
        {"unreadable": "/member/log/"},
        {"unreadable": "/identity"},
        {"unreadable": "/member/log/", "stale": ""},
        {"inaccessible": "/member/log/CURRENT", "stale": ""},
    ],
    ids=["log", "identity", "stale reads", "stale names"],
)
def test_no_older_disk_is_chosen_while_the_newer_ones_are_unreadable(new_cluster, faults):
    cluster = new_cluster()
    disks = start_with_disk_faults(cluster)
    fill(cluster)
    behind, *others = cluster.members
    behind.stop()
    cluster.kvctl("put", "missed", "x")
    for member in others:
        member.kill()
    for member in others:
        for fault, paths in faults.items():
            disks[member].begin(fault, paths)
        disks[member].start_member()
        member.await_log("HALTED")
    behind.start(f"--force-new-cluster={behind.name}={identity(behind)[0]}")
    behind.await_log("unreadable and may have newer data")
    assert behind.await_exit() == 1
    behind.start()
    plan = await_condition("a plan", lambda: cluster.kvctl("recover", "plan", check=False).stdout)
    assert "cannot locate the newest data" in plan
    assert "--force" not in plan
    for member in others:
        for fault in faults:
            disks[member].end(fault)
    await_unrepaired(cluster)
    assert cluster.kvctl("get", "missed").stdout == "x"


def test_a_single_member_returns_when_its_files_do(new_cluster):
    cluster = new_cluster(1)
    ((member, disk),) = start_with_disk_faults(cluster).items()
    fill(cluster)
    for name in "identity", "member/STATE", "member/log":
        member.stop()
        (member.folder / "log").write_text("")
        (member.data_dir / name).rename(member.folder / "away")
        member.start()
        member.await_log("recover plan")
        (member.folder / "away").rename(member.data_dir / name)
        await_unrepaired(cluster)
    member.stop()
    disk.begin("unreadable", "/state-")
    disk.start_member()
    member.await_log("Input/output error")
    disk.end("unreadable")
    await_unrepaired(cluster)
    member.stop()
    disk.begin("unreadable", "/repairs")
    disk.start_member()
    member.await_log("if only this file remains unreadable, move it away")
    (member.data_dir / "repairs").rename(member.folder / "away")
    await_unrepaired(cluster)


def test_the_plan_notices_a_leader_that_commits_nothing(new_cluster):
    cluster = new_cluster()
    disks = start_with_disk_faults(cluster)
    for disk in disks.values():
        disk.begin("hang")
    cluster.kvctl("put", "k", "v", check=False, timeout="1s")

    def verdict():
        plan = cluster.kvctl("recover", "plan", check=False).stdout
        return "cannot complete writes" in plan or "can elect a leader" in plan

    await_condition("the verdict", verdict)
    for disk in disks.values():
        disk.end("hang")
    await_condition("the end", lambda: "needs no recovery" in cluster.kvctl("recover", "plan", check=False).stdout)


def test_a_member_that_the_others_need_leaves_its_emptied_directory_empty(cluster):
    member, other = set(cluster.members) - {cluster.leader()}
    other.kill()
    delete_under(member, *member.data_dir.iterdir())
    member.await_log("cluster needs this member")
    other.start()
    member.await_log("To start empty instead")
    assert not list(member.data_dir.iterdir())


def test_a_halted_member_founds_no_cluster_while_its_volume_is_detached(new_cluster):
    cluster = new_cluster(1)
    ((member, disk),) = start_with_disk_faults(cluster).items()
    fill(cluster)
    member.stop()
    disk.begin("unreadable", "/member/log/")
    disk.start_member()
    member.await_log("HALTED")
    member.data_dir.rename(member.folder / "volume")
    disk.end("unreadable")
    member.await_log("To start empty instead")
    (member.folder / "volume").rename(member.data_dir)
    await_unrepaired(cluster)
