"""Tests a cluster with killed and paused processes, corrupt files and full disks.

The test of a full disk needs root.
"""

import os
import re
import signal
import subprocess

import pytest

from kvdtest.cluster import await_condition, fetch, kvctl
from kvdtest.environment import TIMEOUT
from kvdtest.faults import DiskFaults, remove_empty_folders, start_with_disk_faults
from kvdtest.grpc_client import Connection
from kvdtest.load import assert_acknowledged, write_new_keys
from kvdtest.protos import etcd
from kvdtest.releases import await_raised
from kvdtest.users import Client


def test_a_disk_that_hangs_is_reported_while_it_hangs(new_cluster):
    cluster = new_cluster(3)
    slow, *rest = cluster.members
    disk = DiskFaults(slow)
    disk.start_member()
    for member in rest:
        member.start()
    cluster.await_healthy()
    disk.begin("hang")
    # If the member with this disk is the leader, it first hands over the leadership.
    cluster.kvctl("put", "k", "v", endpoints=rest[0].endpoint, check=False, timeout="2s")
    # The rise of the machine version after the start also syncs files other than the log.
    hangs = r"syncing [a-z ]+ has taken \d+ s so far"
    await_condition("a log line about the disk", lambda: re.search(f"slow disk: {hangs}", slow.log()))
    assert re.search(f"slow disk: {hangs}", cluster.kvctl("status", check=False).stdout)
    assert re.search(rf"\[ \]disk is slow: {hangs}", fetch(slow, "/readyz?verbose")[1])
    slow.signal(signal.SIGTERM)
    await_condition(
        "a log line about the shutdown", lambda: re.search(f"{hangs}; this is delaying the shutdown", slow.log())
    )
    disk.end("hang")
    assert slow.await_exit() == 0


@pytest.mark.core
def test_a_follower_serves_while_its_disk_hangs(new_cluster):
    # After an election the follower would need its disk, so a busy machine must not cause one.
    cluster = new_cluster(3, ["--election-timeout=3000"])
    disks = {member: DiskFaults(member) for member in cluster.members}
    for disk in disks.values():
        disk.start_member()
    await_raised(cluster)
    leader = cluster.leader()
    slow = next(member for member in cluster.members if member is not leader)
    cluster.kvctl("put", "k", "before", endpoints=slow.endpoint)
    disks[slow].begin("hang")
    for value in "abc":
        cluster.kvctl("put", "k", value, endpoints=slow.endpoint)
        assert cluster.kvctl("get", "k", endpoints=slow.endpoint).stdout == value
    slow.kill()
    slow.start()
    cluster.await_healthy()
    assert cluster.kvctl("get", "k", endpoints=slow.endpoint).stdout == "c"


@pytest.mark.needs("etcdctl")
def test_a_member_that_cannot_read_fails_no_write_of_etcds_client(new_cluster):
    cluster = new_cluster(3)
    disks = start_with_disk_faults(cluster)
    sound = cluster.leader()
    sick = next(member for member in cluster.members if member is not sound)
    cluster.kvctl("put", "large", os.urandom(50_000).hex())
    cluster.await_caught_up()
    cluster.kvctl("snapshot", "save", sick.folder / "backup", endpoints=sick.endpoint)  # Writes the value into a file.
    assert sick.stop() == 0
    disks[sick].start_member()
    cluster.await_healthy()
    disks[sick].begin("eio")
    cluster.kvctl("put", "large", "--ignore-value", endpoints=sound.endpoint)
    sick.await_log("disk corruption: ")
    await_condition("a refusal", lambda: "this member is damaged" in str(Client(sick).ask("KV/Put", key="other")))
    # The client sends each request to its next endpoint.
    endpoints = f"--endpoints={sick.endpoint},{sound.endpoint}"
    for _ in range(20):
        put = ["etcdctl", endpoints, f"--command-timeout={TIMEOUT}s", f"--dial-timeout={TIMEOUT}s", "put", "k", "v"]
        subprocess.run(put, check=True)
    assert Client(sound).do("KV/Range", key="k").kvs[0].version == 20


def test_a_disk_that_cannot_be_read_fails_requests_but_clients_see_no_paths(new_cluster):
    cluster = new_cluster(1)
    member = cluster.members[0]
    disk = DiskFaults(member)
    disk.start_member()
    cluster.await_healthy()
    for number in range(20):
        value = os.urandom(50_000).hex()
        cluster.kvctl("put", f"k{number:02}", value)
    backup = str(member.folder / "backup")
    cluster.kvctl("snapshot", "save", backup)  # Writes the values into files.
    assert member.stop() == 0
    disk.start_member()
    cluster.await_healthy()
    disk.begin("eio")
    for command in (["get", "k10"], ["get", "k", "--prefix"], ["get", "k10", "--stream"], ["get", "k10", "--rev=12"]):
        result = cluster.kvctl(*command, check=False, timeout="2s")
        assert result.returncode != 0, command
        assert re.search("is (corrupt|damaged)", result.stderr + result.stdout)
        assert str(member.data_dir) not in result.stderr + result.stdout
    assert re.search("client request failed with a disk error.*: .*Input/output error", member.log())
    assert member.process.poll() is None
    # The member cannot apply a write that needs the value.
    put = cluster.kvctl("put", "k19", "--ignore-value", check=False, timeout="2s")
    assert str(member.data_dir) not in put.stderr
    assert put.returncode != 0
    assert re.search("disk corruption: .*Input/output error", member.log())
    member.kill()
    disk.end("eio")
    disk.start_member()
    cluster.await_healthy()
    assert cluster.kvctl("get", "k19", "--print-value-only").stdout == value + "\n"


@pytest.mark.core
def test_killed_leaders_lose_no_acknowledged_write(cluster):
    writer = write_new_keys(cluster)
    for _ in range(4):
        writer.await_more(20)
        leader = cluster.leader()
        leader.kill()
        leader.start()
    acknowledged = writer.finish()
    cluster.await_healthy()
    assert_acknowledged(cluster, acknowledged)


@pytest.mark.core
def test_killing_all_members_at_once_loses_no_acknowledged_write(cluster):
    writer = write_new_keys(cluster)
    for _ in range(3):
        writer.await_more(20)
        for member in cluster.members:
            member.signal(signal.SIGKILL)
        for member in cluster.members:
            member.await_exit()
        for member in cluster.members:
            member.start()
        cluster.await_healthy()
    assert_acknowledged(cluster, writer.finish())


@pytest.mark.core
def test_a_paused_leader_returns_no_stale_data(cluster, stack):
    cluster.kvctl("put", "x", "old")
    paused = cluster.leader()
    readers = [stack.enter_context(Connection(paused.endpoint, timeout=TIMEOUT)) for _ in range(8)]
    paused.signal(signal.SIGSTOP)
    rest = [m for m in cluster.members if m is not paused]
    cluster.leader(but=[paused])
    await_condition(
        "a put without the old leader",
        lambda: kvctl("put", "x", "new", endpoints=rest[0].endpoint, check=False).returncode == 0,
    )
    # The member finds these reads when it wakes up, while it still believes that it is the leader.
    for reader in readers:
        reader.send(reader.request("/etcdserverpb.KV/Range", etcd.RangeRequest(key="x")))
    paused.signal(signal.SIGCONT)
    for reader in readers:
        if isinstance(answer := reader.read_answer(), str):
            assert re.search("leader changed|no leader|timed out", answer)
        else:
            assert answer.kvs[0].value == b"new"
    assert cluster.kvctl("get", "x", "--print-value-only", endpoints=paused.endpoint).stdout == "new\n"


def test_a_member_far_behind_gets_a_snapshot(cluster):
    behind = next(m for m in cluster.members if m is not cluster.leader())
    behind.kill()
    rest = [m for m in cluster.members if m is not behind]
    for member in rest:
        assert "outgoing" in remove_empty_folders(member.data_dir)
    value = os.urandom(384 * 1024).hex()  # 768 KiB.
    for number in range(120):
        cluster.kvctl("put", f"big/{number}", stdin=value, endpoints=rest[0].endpoint)
    behind.start()
    cluster.await_caught_up()
    assert len(set(cluster.hashes())) == 1
    assert re.search(r"snapshot", behind.log())
    behind.kill()  # The adopted snapshot must be durable.
    behind.start()
    cluster.await_caught_up()
    assert len(set(cluster.hashes())) == 1


def test_a_corrupt_log_is_reported_with_its_file_and_a_remedy(cluster):
    for number in range(50):
        cluster.kvctl("put", f"k{number}", "v" * 1000)
    victim = cluster.members[1]
    assert victim.stop() == 0
    logs = sorted(victim.data_dir.glob("**/log/*.log"), key=lambda p: p.stat().st_size)
    assert logs, "no write-ahead log found in the data directory"
    data = bytearray(logs[-1].read_bytes())
    data[len(data) // 3] ^= 0x40
    logs[-1].write_bytes(data)
    victim.start()
    victim.await_log("kvctl member remove")
    assert re.search(r"disk corruption: .*/log", victim.log())
    cluster.await_healthy([m for m in cluster.members if m is not victim])
