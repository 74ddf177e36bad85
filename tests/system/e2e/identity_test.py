"""A member must not mistake an empty disk, or a copy of a disk, for its cluster's data."""

import shutil

import pytest

from kvdtest.cluster import Member, await_condition
from kvdtest.members import ids_by_name, joiners, members, voters


def value(member, key):
    return member.cluster.kvctl("get", key, "--print-value-only", endpoints=member.endpoint).stdout.strip()


@pytest.mark.parametrize("discovers", [False, True], ids=["list", "join"])
def test_copies_of_all_disks_run_at_new_addresses_beside_the_original(new_cluster, stack, discovers):
    original, copy = (stack.enter_context(joiners()) if discovers else new_cluster(3) for _ in range(2))
    original.start().kvctl("put", "k", "before")
    for member in original.members:
        member.kill()
    for member, twin in zip(original.members, copy.members):
        shutil.copytree(member.data_dir, twin.data_dir)
    original.start()
    for _ in range(20):  # The leader now knows that the copies lack entries.
        original.kvctl("put", "k", "original")
    listed = members(original)

    # The first copy runs without the others, and while its original is down, as if that had moved.
    original.members[0].kill()
    first, second, third = copy.members
    first.start()
    first.await_log("settings have replaced that address")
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
