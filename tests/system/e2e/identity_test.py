"""A member must not mistake an empty disk, or a copy of a disk, for its cluster's data."""

import json
import re
import shlex
import shutil
import subprocess

import pytest

from kvdtest.cluster import Member, await_condition
from kvdtest.members import identity, ids_by_name, join, joiners, members, voters
from kvdtest.programs import alias
from kvdtest.stores import QUICK_ELECTION


def value(member, key):
    return member.cluster.kvctl("get", key, "--print-value-only", endpoints=member.endpoint).stdout.strip()


def grow_and_lose_first_disk(cluster):
    """Grows a cluster as kubeadm does, so that its first member lists only itself. Then that member starts with an empty
    disk. Returns the member and its error."""
    (first,) = cluster.members
    cluster.initial_cluster = lambda: f"{first.name}={first.peer_url}"
    cluster.start().kvctl("put", "k", "old")
    for name in "m2", "m3":
        join(cluster, name)
        cluster.await_healthy()
    first.kill()
    shutil.rmtree(first.data_dir)
    first.start()
    first.await_log("contacted it as one of its members")
    assert first.await_exit() == 1
    return first, first.log()


def test_a_first_member_that_lost_its_disk_stops_and_rejoins_as_advised(new_cluster, plain_and_tls):
    cluster = new_cluster(1)
    cluster.program = alias("etcd")
    first, _ = grow_and_lose_first_disk(cluster)
    others = cluster.members[1:]

    # A restart changes nothing, even while nobody calls.
    for member in others:
        member.kill()
    first.start()
    assert first.await_exit() == 1
    error = json.loads(first.log().splitlines()[-1])["msg"]
    assert first.log().count("contacted it as one of its members") == 2
    for member in others:
        member.start()
    cluster.await_healthy(others)

    assert f"{first.data_dir} is mounted" in error
    move, remove, add = re.findall(r"^    (?:kvctl )?(.*)$", error, re.M)
    subprocess.run(move, shell=True, check=True)
    for command in remove, add:  # A change is refused until the members have been connected for a while.
        await_condition(
            command, lambda: cluster.kvctl(*shlex.split(command), endpoints=others[0].endpoint, check=False).stdout
        )
    del cluster.initial_cluster
    first.start(re.search(r"--initial-cluster-state=\w+", error)[0])
    cluster.await_healthy()
    assert value(first, "k") == "old"


def test_a_new_cluster_beside_lingering_members_needs_the_override_once(new_cluster):
    cluster = new_cluster(1)
    first, error = grow_and_lose_first_disk(cluster)
    first.start(re.search(r"--force-new-cluster=\w+=\w+", error)[0])
    cluster.await_healthy([first])
    cluster.kvctl("put", "k", "new", endpoints=first.endpoint)
    first.kill()
    refusals = first.log().count("rejected a connection")
    first.start()
    first.await_log("rejected a connection", times=refusals + 2)
    cluster.await_healthy([first])
    assert (value(first, "k"), value(cluster.members[1], "k")) == ("new", "old")
    assert identity(first)[0] != identity(cluster.members[1])[0]


def test_a_new_cluster_may_take_the_name_and_address_of_a_removed_member(new_cluster):
    old = new_cluster(3, QUICK_ELECTION).start()
    removed_id = ids_by_name(old)["m1"]
    removed = old.members.pop(0)
    removed.kill()
    await_condition(
        "the removal", lambda: old.kvctl("member", "remove", f"{removed_id:x}", check=False).returncode == 0
    )
    removed.folder.rename(old.folder / "removed")
    join(old, "m1")
    old.await_healthy()
    new = new_cluster(1, QUICK_ELECTION)
    new.members[0].peer_port = removed.peer_port
    new.start().members[0].await_log("belongs to cluster")
    new.kvctl("put", "k", "new")
    assert "contacted it" not in new.members[0].log()


def copy_disks(original, copy):
    """Copies the disks of a new cluster, which is stopped afterwards."""
    original.start().kvctl("put", "k", "before")
    for member in original.members:
        member.kill()
    for member, twin in zip(original.members, copy.members):
        shutil.copytree(member.data_dir, twin.data_dir)


@pytest.mark.parametrize("discovers", [False, True], ids=["list", "join"])
def test_copies_of_all_disks_run_at_new_addresses_beside_the_original(new_cluster, stack, discovers):
    original, copy = (stack.enter_context(joiners()) if discovers else new_cluster(3) for _ in range(2))
    copy_disks(original, copy)
    original.start()
    for _ in range(20):  # The leader now knows that the copies lack entries.
        original.kvctl("put", "k", "original")
    listed = members(original)

    # The first copy runs without the others, and while its original is down, as if that had moved.
    original.members[0].kill()
    first, second, third = copy.members
    first.start()
    first.await_log("replaced that address")
    second.start()
    copy.await_healthy([first, second])
    await_condition("the new address", lambda: [first.peer_url] in [m["peerURLs"] for m in members(copy)])
    first.kill()  # The log still has the address of the third original.
    first.start()
    copy.await_healthy([first, second])
    assert value(first, "k") == "before"
    third.start()
    copy.await_healthy()
    original.members[0].start()
    original.await_healthy()

    for twin in copy.members:
        copy.kvctl("put", "k", "copy", endpoints=twin.endpoint)
        assert "member remove" not in twin.log()
    assert [value(member, "k") for member in original.members + copy.members] == ["original"] * 3 + ["copy"] * 3
    assert members(original) == listed
    assert not any("a copy of" in member.log() for member in original.members)


def test_a_copy_whose_state_cannot_be_opened_leaves_the_original_alone(new_cluster):
    original, copy = new_cluster(3, QUICK_ELECTION), new_cluster(3, QUICK_ELECTION)
    copy_disks(original, copy)
    damaged, *sound = copy.members
    (damaged.data_dir / "member/state-000001/CURRENT").unlink()
    running = original.members[1:]
    for member in running:
        member.start()
    original.await_healthy(running)
    original.kvctl("put", "k", "original")
    damaged.start()
    damaged.await_log("no longer connects to the old ones")
    for twin in sound:
        twin.start()
    copy.await_healthy()
    assert value(damaged, "k") == "before"
    assert damaged.peer_url not in str(members(original))


def test_a_member_that_is_added_to_a_forced_copy_leaves_the_original_alone(new_cluster):
    original, copy = new_cluster(3, QUICK_ELECTION), new_cluster(3, QUICK_ELECTION)
    copy_disks(original, copy)
    cluster_id = identity(original.start().members[0])[0]
    forced = copy.members[0]
    forced.start(f"--force-new-cluster=m1={cluster_id}")
    del copy.members[1:]
    copy.await_healthy()
    added, _ = join(copy, "m4")
    copy.await_healthy()
    plan = copy.kvctl("recover", "plan", endpoints=added.endpoint, check=False)
    assert "m4" in plan.stdout
    assert not any(str(member.peer_port) in plan.stdout for member in original.members)
    assert "forked" not in plan.stdout + added.log()


def test_a_replaced_address_is_dialed_again_once_a_new_member_has_it(cluster):
    for member in cluster.members:
        member.kill()
    old_port = cluster.members[0].peer_port
    for member in cluster.members:
        member.peer_port = Member(cluster, f"spare-{member.name}").peer_port
    cluster.start()
    await_condition(
        "the move", lambda: {m["peerURLs"][0] for m in members(cluster)} == {m.peer_url for m in cluster.members}
    )
    moved = list(cluster.members)
    listed = cluster.initial_cluster()
    added = Member(cluster, "added")
    added.peer_port = old_port
    cluster.kvctl("member", "add", added.name, f"--peer-urls={added.peer_url}")
    cluster.members.append(added)
    added.start(f"--initial-cluster={listed},added={added.peer_url}", "--initial-cluster-state=existing")
    await_condition("the vote", lambda: "added" in (voters(cluster) or []))
    for member in moved:
        member.await_log(f"connected to member {ids_by_name(cluster)['added']:x}")
