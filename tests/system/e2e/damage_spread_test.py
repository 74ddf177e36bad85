"""Tests that a flipped bit reaches no other member and no backup."""

import random
import re
import shutil

import pytest

from kvdtest.backups import backup, exported, flags, single, write
from kvdtest.cluster import Cluster, await_condition

LARGE = random.Random(1).randbytes(2000).hex()  # Goes to a blob file.
SMALL = LARGE[:500]
GOOD = LARGE[20:36].encode()
BAD = bytes([GOOD[0] ^ 1]) + GOOD[1:]


def files_with(member, content):
    return [file for file in member.data_dir.glob("member/state-*/*") if content in file.read_bytes()]


def save(member, name, **options):
    return member.cluster.kvctl("snapshot", "save", str(member.folder / name), endpoints=member.endpoint, **options)


def flip(member):
    """Flips a bit of the value, and returns the name of its file."""
    save(member, "flushed.db")
    (path,) = files_with(member, GOOD)
    with open(path, "r+b") as file:
        file.seek(file.read().index(GOOD))
        file.write(BAD)
    return path.name


def damage_during_backup(cluster, verify="0s"):
    """Returns the name of the damaged file, once the member has found the damage or made a base with it."""
    (member,) = cluster.members
    member.start(*flags(f"file://{member.folder}/backup", verify=verify), "--backup-retention=12s")
    member.await_log("base uploaded")
    write(cluster, "put", "k", LARGE)
    name = flip(member)
    cluster.kvctl("put", "later", "x")
    member.await_log(f"disk corruption: .*{name}|base uploaded: revision=3")
    return name


def test_a_new_disk_does_not_get_the_damage_of_the_leader():
    with single().start() as source, Cluster(3) as cluster:
        # The log of a restored cluster has no beginning, so a new member needs a snapshot.
        save(source.members[0], "empty.db")
        for member in cluster.members:
            cluster.kvctl(
                "snapshot", "restore", str(source.members[0].folder / "empty.db"), f"--data-dir={member.data_dir}"
            )
        cluster.start().kvctl("put", "k", SMALL)
        cluster.await_caught_up()
        leader = cluster.leader()
        new, sound = (member for member in cluster.members if member is not leader)
        old_id, sound_id = (f"{member.status()['header']['member_id']:x}" for member in (new, sound))
        new.kill()
        shutil.rmtree(new.data_dir)
        for change in ["remove", old_id], ["add", new.name, f"--peer-urls={new.peer_url}"]:
            await_condition(
                f"member {change[0]}",
                lambda: cluster.kvctl("member", *change, endpoints=leader.endpoint, check=False).returncode == 0,
            )
        name = flip(leader)
        new.start("--initial-cluster-state", "existing")
        await_condition(
            "a snapshot or its refusal",
            lambda: name in leader.log() or "ready to serve" in new.log().partition("ready to serve")[2],
        )

        def has_value():
            assert not re.search("is corrupt", new.log())
            cluster.kvctl("move-leader", sound_id, endpoints=leader.endpoint, check=False)
            return SMALL in cluster.kvctl("get", "k", endpoints=new.endpoint, check=False, timeout="2s").stdout

        await_condition("the value at the new member", has_value)
        new.stop()
        assert files_with(new, BAD) == []


@pytest.mark.core
def test_a_damaged_value_gets_into_no_backup():
    with single() as cluster:
        (member,) = cluster.members
        name = damage_during_backup(cluster)
        assert save(member, "damaged.db", check=False).returncode != 0
        assert not (member.folder / "damaged.db").exists()
        assert re.search(f"disk corruption: .*{name}", member.log())
        member.stop()
        url = f"file://{member.folder}/backup"
        backup("verify", url)
        assert exported(url)["k"] == LARGE.encode()


def test_a_member_that_can_make_no_base_still_verifies():
    with single() as cluster:
        (member,) = cluster.members
        damage_during_backup(cluster, verify="1s")
        await_condition(
            "a verification",
            lambda: "verification succeeded" in member.log().partition("creating a base because the latest")[2],
        )
