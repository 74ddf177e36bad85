"""The first members of a cluster that has since grown must not serve an empty cluster after losing their disks."""

import re
import shutil

import pytest

from kvdtest.cluster import Cluster, await_condition
from kvdtest.members import Joiner, identity, join, joiners, voters
from kvdtest.stores import QUICK_ELECTION

CLAIM = "contacted it as one of its members"


def grow_and_lose_founders(cluster):
    """Adds a member, and restarts the others with empty disks. Returns those, and the added member."""
    founders, listed = list(cluster.members), cluster.initial_cluster()
    cluster.initial_cluster = lambda: listed
    cluster.start().kvctl("put", "k", "old")
    if isinstance(founders[0], Joiner):
        cluster.members.append(Joiner(cluster, "m3"))
        cluster.members[-1].start()
    else:
        join(cluster, "m3")
    await_condition("a third voter", lambda: voters(cluster) == ["m1", "m2", "m3"])
    cluster.await_healthy()
    for member in founders:
        member.kill()
    for member in founders:
        shutil.rmtree(member.data_dir)
        member.start()
    for member in founders:
        member.await_log(CLAIM)
        assert member.await_exit() == 1
    return founders, cluster.members[-1]


@pytest.mark.parametrize("make", [Cluster, joiners])
def test_founders_stop_until_one_override_keeps_their_new_cluster(make):
    with make(2, flags=QUICK_ELECTION) as cluster:
        founders, survivor = grow_and_lose_founders(cluster)
        (override,) = {re.search(r"--force-new-cluster=\w+=\w+", member.log())[0] for member in founders}
        for flags in [override], []:
            for member in founders:
                member.start(*flags)
            cluster.await_healthy(founders)
            assert cluster.kvctl("get", "k", "--count-only", endpoints=founders[1].endpoint).stdout.strip() == "0"
            for member in founders:
                member.kill()
        assert identity(founders[0])[0] == identity(founders[1])[0] != identity(survivor)[0]


def test_recovering_the_old_cluster_does_not_keep_the_new_one(new_cluster):
    cluster = new_cluster(2, QUICK_ELECTION)
    founders, survivor = grow_and_lose_founders(cluster)
    plan = cluster.kvctl("recover", "plan", endpoints=survivor.endpoint, check=False).stdout
    force = re.search(r"--force-new-cluster=m3=\w+", plan)[0]
    survivor.kill()
    for member in cluster.members:  # All members share one configuration.
        member.start(force)
    assert [member.await_exit() for member in founders] == [1, 1]
    cluster.await_healthy([survivor])
    assert cluster.kvctl("get", "k", endpoints=survivor.endpoint).stdout == "old"


def test_founders_may_take_the_address_of_a_removed_member(new_cluster):
    old = new_cluster(3, QUICK_ELECTION).start()
    removed = old.members.pop(0)
    removed.kill()
    await_condition("the removal", lambda: old.kvctl("member", "remove", "m1", check=False).returncode == 0)
    new = new_cluster(2, QUICK_ELECTION)
    new.members[0].peer_port = removed.peer_port
    new.start().members[0].await_log("belongs to cluster")
    new.kvctl("put", "k", "new")
    assert not any(CLAIM in member.log() for member in new.members)
