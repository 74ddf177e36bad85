"""A member must not mistake an empty disk, or a copy of a disk, for its cluster's data."""

import re
import shlex
import shutil

import pytest

from kvdtest.cluster import Member, await_condition
from kvdtest.members import identity, ids_by_name, join, joiners, members, voters
from kvdtest.programs import alias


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
    return first, first.log().splitlines()[-1].replace('\\"', '"')


def test_a_first_member_that_lost_its_disk_stops_and_rejoins_as_advised(new_cluster, plain_and_tls):
    cluster = new_cluster(1)
    cluster.program = alias("etcd")
    first, error = grow_and_lose_first_disk(cluster)
    others = cluster.members[1:]

    # A restart changes nothing, even while nobody calls.
    for member in others:
        member.kill()
    first.start()
    assert first.await_exit() == 1
    assert first.log().count("contacted it as one of its members") == 2
    for member in others:
        member.start()
    cluster.await_healthy(others)

    assert f"{first.data_dir}." in error
    first.data_dir.rename(first.folder / "empty")
    remove, add = re.findall(r'"kvctl (member [^"]+)"', error)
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
    first.start(re.search(r"--force-new-cluster=\S+", error)[0])
    cluster.await_healthy([first])
    cluster.kvctl("put", "k", "new", endpoints=first.endpoint)
    first.kill()
    refusals = first.log().count("refused a connection")
    first.start()
    first.await_log("refused a connection", times=refusals + 2)
    cluster.await_healthy([first])
    assert (value(first, "k"), value(cluster.members[1], "k")) == ("new", "old")
    assert identity(first)[0] != identity(cluster.members[1])[0]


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
