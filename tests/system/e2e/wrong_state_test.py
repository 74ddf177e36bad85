"""States that are wrong, although the checksums of their files are right."""

import contextlib
import os
import pathlib
import re
import struct

import pytest

from kvdtest import backups
from kvdtest.cluster import await_condition
from kvdtest.falsify import falsify
from kvdtest.native import new_write_id
from kvdtest.users import Client

OFTEN = "--compact-hash-check-time=1s"
NEVER = "--compact-hash-check-time=1h"
REPAIRED = "repair: replaced the corrupt files"


def large_value(revision):
    return b"w" + struct.pack(">QI", revision, 0)


def flipped(offset):
    return lambda row: row[:offset] + bytes([row[offset] ^ 1]) + row[offset + 1 :]


def ask(member, *arguments, **options):
    return member.cluster.kvctl(*arguments, endpoints=member.endpoint, check=False, **options)


def value_at(member, key="k"):
    return ask(member, "get", key, "--consistency=s", "--print-value-only").stdout.strip()


def restart(member, *flags):
    member.stop()
    member.start(*flags)


def restart_falsified(member, row, end, *flags):
    member.cluster.await_caught_up()
    ask(member, "snapshot", "save", "-", text=False)  # This writes the state to its files.
    member.stop()
    falsify(member, row, end)
    member.start(*flags)


def make_leader(member):
    def leads():
        if status := member.status():
            member.cluster.kvctl("move-leader", f"{status['header']['member_id']:x}", check=False)
        return member.cluster.leader() is member

    await_condition(f"{member.name} to lead", leads)


def copy_leader_to(member, *flags):
    repairs = member.log().count(REPAIRED)
    member.stop()
    (state,) = member.data_dir.glob("member/state-*")
    state.rename(member.folder / state.name)
    member.start(*flags)
    member.await_log(REPAIRED, times=repairs + 1)


def test_a_state_and_its_copy_do_not_outvote_the_right_member(new_cluster):
    cluster = new_cluster(3, [NEVER]).start()
    source, copy, right = cluster.members
    cluster.kvctl("put", "k", "good")
    restart_falsified(source, b"kk", b"evil")
    make_leader(source)
    copy_leader_to(copy)
    restart(right, OFTEN)
    make_leader(right)
    right.await_log("data corruption")
    assert "marking that member as corrupt" not in right.log()
    await_condition("the alarm", lambda: "CORRUPT" in cluster.kvctl("alarm", "list").stdout)
    assert [value_at(member) for member in cluster.members] == ["evil", "evil", "good"]
    # These are the steps of docs/operate/recovery.md for an operator who knows the right member.
    for member in source, copy:
        copy_leader_to(member)
    await_condition("the right value", lambda: {value_at(member) for member in cluster.members} == {"good"})
    cluster.kvctl("alarm", "disarm")
    cluster.kvctl("put", "k", "new")


@pytest.mark.parametrize(
    "part", ["users", "role/r", "lease", "quotas", "attachment", "revision", "compacted", "session"]
)
def test_a_member_is_repaired_if_only_this_part_differs(new_cluster, part):
    cluster = new_cluster(3, [OFTEN]).start()
    cluster.kvctl("role", "add", "r")
    cluster.kvctl("role", "grant-permission", "r", "read", "a", "b")
    lease = int(cluster.kvctl("lease", "grant", "100000").stdout.split()[1], 16)
    await_condition("a quota", lambda: cluster.kvctl("quota", "set", "q/", "--keys=5", check=False).returncode == 0)
    cluster.kvctl("put", "q/k", "v", f"--lease={lease:x}")
    for _ in range(2):
        cluster.kvctl("put", "k", "v")
    cluster.kvctl("compaction", "2")
    odd = cluster.members[0]
    session = int.from_bytes(new_write_id(Client(odd))["session"][8:16], "little")
    changes = {
        "session": (b"s" + struct.pack(">Q", session), flipped(0)),
        "lease": (b"l" + struct.pack(">Q", lease), b"z"),
        "attachment": (b"a" + struct.pack(">Q", lease) + b"q/k", None),
        "revision": (b"mhead", flipped(17)),
        "compacted": (b"mhead", flipped(24)),
    }
    restart_falsified(odd, *changes.get(part, (b"m" + part.encode(), b"z")))
    odd.await_log(REPAIRED)
    assert cluster.kvctl("alarm", "list").stdout == ""


def test_the_base_of_a_wrong_state_is_replaced(new_cluster, tmp_path):
    url = f"file://{tmp_path}/store"
    cluster = new_cluster(3, [NEVER]).start()
    odd, right, _ = cluster.members
    cluster.kvctl("put", "k", "good")
    restart_falsified(odd, b"kk", b"evil", *backups.flags(url))
    make_leader(odd)
    odd.await_log("base uploaded")
    restart(right, OFTEN, *backups.flags(url))
    make_leader(right)
    odd.await_log(REPAIRED)
    await_condition("a new base", lambda: (odd.log() + right.log()).count("base uploaded") > 1)
    cluster.await_healthy()
    assert backups.restored_state(url) == backups.state(cluster)


def test_a_bad_large_value_is_repaired_although_nobody_reads_it(new_cluster):
    cluster = new_cluster(3, [OFTEN]).start()
    cluster.kvctl("put", "k", "x" * 4096)
    odd = cluster.members[0]
    restart_falsified(odd, large_value(2), b"y")
    odd.await_log(REPAIRED)
    await_condition("the value", lambda: value_at(odd) == "x" * 4096)


def test_a_value_that_flips_in_memory_after_its_check_is_not_copied(new_cluster):
    cluster = new_cluster(1, [OFTEN]).start()
    (member,) = cluster.members
    value = os.urandom(2048).hex().encode()
    cluster.kvctl("put", "k", value.decode())
    for _ in range(3):  # Each takes a second, in which the member checks its values.
        cluster.kvctl("lease", "grant", "1")
        await_condition("the expiry", lambda: "found 0" in cluster.kvctl("lease", "list").stdout)
    process = pathlib.Path(f"/proc/{member.process.pid}")
    row = re.compile(re.escape(large_value(2)) + b".{8,16}" + value[:32], re.S)
    with open(process / "mem", "r+b", buffering=0) as memory:
        for begin, end in re.findall(r"^(\w+)-(\w+) rw", (process / "maps").read_text(), re.M):
            first, size = int(begin, 16), int(end, 16) - int(begin, 16)
            with contextlib.suppress(OSError):  # The process may have unmapped it.
                for found in row.finditer(os.pread(memory.fileno(), min(size, 1 << 28), first)):
                    os.pwrite(memory.fileno(), b"!", first + found.end())
    assert ask(member, "snapshot", "save", "-", text=False).returncode != 0


@pytest.fixture
def with_bad_values(new_cluster):
    """A single member that has not noticed the bad values of k2 and k3."""
    cluster = new_cluster(1, [NEVER]).start()
    (member,) = cluster.members
    for revision in 2, 3:
        cluster.kvctl("put", f"k{revision}", "x" * 4096)
    cluster.kvctl("put", "other", "v")
    ask(member, "snapshot", "save", "-", text=False)
    member.stop()
    for revision in 2, 3:
        falsify(member, large_value(revision), b"y")
    member.start()
    cluster.await_healthy()
    return member


def test_a_bad_large_value_is_not_copied(with_bad_values):
    assert ask(with_bad_values, "snapshot", "save", "-", text=False).returncode != 0
    with_bad_values.await_log("disk corruption: .*no valid value")


def test_a_single_member_is_damaged_until_its_bad_values_are_gone(with_bad_values):
    member = with_bad_values
    assert ask(member, "get", "k3").returncode == 1
    member.await_log("disk corruption: .*no valid value")
    restart(member)
    member.await_log("disk corruption: .*of revision 2")  # The scrub has read the values too.
    assert "is healthy again" not in member.log()
    await_condition("the other key", lambda: value_at(member, "other") == "v")
    member.cluster.kvctl("del", "k", "--prefix")
    member.cluster.kvctl("compaction", "5")
    member.await_log("is healthy again")


@pytest.mark.parametrize("noticed", [False, True])
def test_a_bad_value_does_not_prevent_a_forced_recovery(new_cluster, noticed):
    cluster = new_cluster(2, [NEVER]).start()
    last, lost = cluster.members
    cluster.kvctl("put", "k", "x" * 4096)
    cluster.kvctl("role", "add", "kept")
    restart_falsified(last, large_value(2), b"y")
    cluster.await_healthy()
    lost.kill()
    if noticed:
        assert value_at(last) == ""
        last.await_log("disk corruption: .*no valid value")
    order = await_condition("a plan", lambda: re.search(r"--force-new\S+", ask(last, "recover", "plan").stdout))
    assert ("delete the keys" in order.string) == noticed
    restart(last, order[0])
    await_condition("the deletion", lambda: ask(last, "del", "k").returncode == 0)
    assert ask(last, "compaction", str(last.status()["header"]["revision"])).returncode == 0
    await_condition("a snapshot", lambda: ask(last, "snapshot", "save", "-", text=False).returncode == 0)
    assert ask(last, "role", "list").stdout == "kept\n"


def test_hashkv_covers_deleted_keys(new_cluster):
    cluster = new_cluster(1).start()
    cluster.kvctl("put", "k", "v")
    cluster.kvctl("del", "k")
    await_condition("a hash of the history", lambda: cluster.hashes() != [0])


def test_a_clean_stop_leaves_the_keys_in_the_state(new_cluster):
    cluster = new_cluster(1).start()
    (member,) = cluster.members
    cluster.kvctl("put", "k", "good")
    member.stop()
    falsify(member, b"kk", b"seen")  # This has no effect if only the log has the key.
    member.start()
    assert await_condition("the key", lambda: value_at(member)) == "seen"
