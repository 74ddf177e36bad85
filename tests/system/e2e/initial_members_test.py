"""The first members of a cluster that has since grown must not serve an empty cluster after losing their disks."""

import re
import shutil

import pytest

from kvdtest.cluster import Cluster, await_condition
from kvdtest.members import Joiner, identity, join, joiners, voters
from kvdtest.stores import QUICK_ELECTION

CLAIM = "contacted it as one of its members"


def grow_and_lose_initial_members(cluster):
    """Adds a member, and restarts the others with empty disks. Returns those, and the added member."""
    initial, listed = list(cluster.members), cluster.initial_cluster()
    cluster.initial_cluster = lambda: listed
    cluster.start().kvctl("put", "k", "old")
    if isinstance(initial[0], Joiner):
        cluster.members.append(Joiner(cluster, "m3"))
        cluster.members[-1].start()
    else:
        join(cluster, "m3")
    await_condition("a third voter", lambda: voters(cluster) == ["m1", "m2", "m3"])
    cluster.await_healthy()
    for member in initial:
        member.kill()
    for member in initial:
        shutil.rmtree(member.data_dir)
        member.start()
    for member in initial:
        member.await_log(CLAIM)
        assert member.await_exit() == 1
    return initial, cluster.members[-1]


@pytest.mark.parametrize("make", [Cluster, joiners])
def test_initial_members_stop_until_one_override_keeps_their_new_cluster(make):
    with make(2, flags=QUICK_ELECTION) as cluster:
        initial, survivor = grow_and_lose_initial_members(cluster)
        (override,) = {re.search(r"--force-new-cluster=\w+=\w+", member.log())[0] for member in initial}
        for flags in [override], []:
            for member in initial:
                member.start(*flags)
            cluster.await_healthy(initial)
            assert cluster.kvctl("get", "k", "--count-only", endpoints=initial[1].endpoint).stdout.strip() == "0"
            for member in initial:
                member.kill()
        assert identity(initial[0])[0] == identity(initial[1])[0] != identity(survivor)[0]


def test_recovering_the_old_cluster_does_not_keep_the_new_one(new_cluster):
    cluster = new_cluster(2, QUICK_ELECTION)
    initial, survivor = grow_and_lose_initial_members(cluster)
    plan = cluster.kvctl("recover", "plan", endpoints=survivor.endpoint, check=False).stdout
    force = re.search(r"--force-new-cluster=m3=\w+", plan)[0]
    survivor.kill()
    for member in cluster.members:  # All members share one configuration.
        member.start(force)
    assert [member.await_exit() for member in initial] == [1, 1]
    cluster.await_healthy([survivor])
    assert cluster.kvctl("get", "k", endpoints=survivor.endpoint).stdout == "old"


def test_initial_members_may_take_the_address_of_a_removed_member(new_cluster):
    old = new_cluster(3, QUICK_ELECTION).start()
    removed = old.members.pop(0)
    removed.kill()
    await_condition("the removal", lambda: old.kvctl("member", "remove", "m1", check=False).returncode == 0)
    new = new_cluster(2, QUICK_ELECTION)
    new.members[0].peer_port = removed.peer_port
    new.start().members[0].await_log("belongs to cluster")
    new.kvctl("put", "k", "new")
    assert not any(CLAIM in member.log() for member in new.members)
