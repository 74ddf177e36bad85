"""A restored cluster keeps the normal guarantees: new revisions, replicated writes, and the data that was asked for."""

import json
import re
import shutil
import time

import pytest

from kvdtest.backups import flags, restore, single, status_text, write
from kvdtest.cluster import Cluster, await_condition
from kvdtest.members import identity, joiners
from kvdtest.statefulset import Pods
from kvdtest.stores import QUICK_ELECTION

NEW = "--initial-cluster-state=new"


def put(cluster):
    return json.loads(cluster.kvctl("put", "k", "v", "-w", "json").stdout)["header"]["revision"]


@pytest.fixture(scope="module")
def snapshot(tmp_path_factory):
    file = tmp_path_factory.mktemp("snapshot") / "backup.db"
    with single() as cluster:
        put(cluster.start())
        cluster.kvctl("snapshot", "save", file)
    return file


def revision_after_restore(file, *options, save=None):
    with single() as cluster:
        assert restore(file, cluster.members[0].data_dir, *options).returncode == 0
        revision = put(cluster.start())
        if save:
            cluster.kvctl("snapshot", "save", save)
        return revision


def test_each_restore_begins_above_the_earlier_ones(snapshot, tmp_path):
    newer = tmp_path / "newer.db"
    revisions = [revision_after_restore(snapshot, save=newer), revision_after_restore(newer)]
    with joiners(1, flags=[*QUICK_ELECTION, f"--restore-from={snapshot}", NEW]) as cluster:
        revisions.append(put(cluster.start()))
    revisions.append(revision_after_restore(snapshot))
    assert revisions == sorted(set(revisions))
    assert revisions[-1] < 10**14


def test_explicit_jumps_are_exact_and_later_restores_still_differ(snapshot, tmp_path):
    ahead, jump = tmp_path / "ahead.db", 9 * 10**13
    assert revision_after_restore(snapshot, f"--bump-revision={jump}", save=ahead) == jump + 3
    first, second = revision_after_restore(ahead), revision_after_restore(ahead)
    assert first != second
    assert all(jump + 3 < revision < 10**14 for revision in (first, second))
    with joiners(1, flags=[f"--restore-from={snapshot}", f"--restore-bump-revision={10**9}", NEW]) as cluster:
        assert put(cluster.start()) == 10**9 + 3


def test_two_recoveries_from_the_same_disk_differ(new_cluster):
    cluster = new_cluster(2, QUICK_ELECTION).start()
    put(cluster)
    survivor, copy = cluster.members[0], cluster.folder / "copy"
    force = f"--force-new-cluster={survivor.name}={identity(survivor)[0]}"
    survivor.kill()
    cluster.members[1].kill()
    shutil.copytree(survivor.data_dir, copy)
    revisions = []
    for directory in survivor.data_dir, copy:
        survivor.start(force, f"--data-dir={directory}")
        cluster.await_healthy([survivor])  # A recovery doesn't wait for a second voter.
        revisions.append(put(cluster))
        survivor.kill()
    assert revisions[0] < revisions[1] < 10**14


def await_advice(cluster, reason):
    """Waits until the status gives the reason, and returns the flag that it suggests for a single machine."""
    pattern = f"{reason}.*If only this machine is left, restart it with (--[a-z-]+=[^ ,;]+)"
    return await_condition(reason, lambda: re.search(pattern, status_text(cluster)))[1]


def restore_and_lose_the_other_member(cluster, snapshot):
    """The second member takes part in the bootstrap, but exits before it receives the data."""
    restored, other = cluster.members
    restore(snapshot, restored.data_dir)
    other.start()
    other.await_log("no cluster yet|not a member yet")
    (other.data_dir / "restore").mkdir()
    restored.start()
    assert other.await_exit() == 1
    (other.data_dir / "restore").rmdir()
    advice = await_advice(cluster, "a second voter")
    assert cluster.kvctl("put", "k", "lost", check=False, timeout="300ms").returncode != 0
    return advice


def test_a_restored_cluster_serves_once_a_second_voter_has_the_data(snapshot, new_cluster):
    cluster = new_cluster(2, QUICK_ELECTION)
    restored, other = cluster.members
    restore_and_lose_the_other_member(cluster, snapshot)
    restored.kill()
    restored.start()
    await_advice(cluster, "a second voter")
    other.start()
    cluster.await_healthy([restored])
    assert "promoting to voter" in restored.log()

    # The wait doesn't return if the cluster shrinks to one voter.
    await_condition("the removal", lambda: cluster.kvctl("member", "remove", "m2", check=False).returncode == 0)
    other.await_exit()
    cluster.kvctl("member", "add", "m2", f"--peer-urls={other.peer_url}", "--learner", endpoints=restored.endpoint)
    restored.kill()
    restored.start()
    cluster.await_healthy([restored])


def test_leases_start_to_run_only_when_the_restored_cluster_serves(new_cluster, tmp_path):
    with single() as source:
        lease = source.start().kvctl("lease", "grant", "600").stdout.split()[1]
        source.kvctl("snapshot", "save", tmp_path / "backup.db")
    cluster = new_cluster(2, QUICK_ELECTION)
    restored, other = cluster.members
    restore_and_lose_the_other_member(cluster, tmp_path / "backup.db")
    time.sleep(5)
    released = time.monotonic()
    other.start()
    cluster.await_healthy([restored])
    left = json.loads(cluster.kvctl("lease", "timetolive", lease, "-w", "json").stdout)["ttl"]
    assert 600 - left <= time.monotonic() - released + 1


@pytest.mark.parametrize("make", [Cluster, joiners])
def test_the_status_of_a_waiting_member_says_how_to_run_alone(snapshot, make):
    with make(2, flags=QUICK_ELECTION) as cluster:
        restored = cluster.members[0]
        advice = restore_and_lose_the_other_member(cluster, snapshot)
        restored.kill()
        restored.start(advice)
        cluster.await_healthy([restored])
        assert cluster.kvctl("get", "k", endpoints=restored.endpoint).stdout == "v"


@pytest.mark.parametrize("make", [Cluster, joiners])
def test_the_status_says_how_to_run_alone_if_the_others_never_start(snapshot, make):
    with make(3, flags=QUICK_ELECTION) as cluster:
        restored = cluster.members[1]
        restore(snapshot, restored.data_dir)
        restored.start()
        advice = await_advice(cluster, "m3")
        restored.kill()
        restored.start(advice)
        cluster.await_healthy([restored])


@pytest.mark.namespaces
def test_a_restored_pod_serves_alone_once_the_statefulset_is_scaled_to_one(tmp_path):
    with Pods(1) as source:
        source.await_members()
        source.kvctl("snapshot", "save", tmp_path / "backup.db")
    with Pods(2) as pods:
        restored, other = pods.pod(0), pods.pod(1)
        restore(tmp_path / "backup.db", restored.data_dir)
        pods.run(other)
        other.await_log("not a member yet")
        (other.data_dir / "restore").mkdir()  # It will exit before it receives the data.
        pods.run(restored)
        assert other.await_exit() == 1
        await_condition("the advice", lambda: re.search("a second voter.*scale the StatefulSet", status_text(pods)))
        pods.scale(1)
        pods.await_healthy([restored])


def test_restore_cluster_id_halts_on_unrelated_data_but_may_be_left_over(tmp_path):
    url = f"file://{tmp_path}/backup"
    with single(flags(url)) as source:
        write(source.start(), "put", "k", "wanted")
        wanted = identity(source.members[0])[0]
    with joiners(1, flags=[*QUICK_ELECTION, NEW]) as cluster:
        (member,) = cluster.members
        cluster.start().kvctl("put", "k", "unrelated")
        unrelated = identity(member)[0]
        member.kill()
        member.start(f"--restore-from={url}", f"--restore-cluster-id={wanted}")
        await_condition("the reason", lambda: f"{unrelated}, which was not restored from" in status_text(cluster))
        assert cluster.kvctl("get", "k", "--consistency=s", check=False, timeout="300ms").returncode != 0
        member.kill()
        assert cluster.start().kvctl("get", "k").stdout == "unrelated"

        member.kill()
        shutil.rmtree(member.data_dir)
        cluster.flags += [f"--restore-from={url}", f"--restore-cluster-id={wanted}"]
        assert cluster.start().kvctl("get", "k").stdout == "wanted"
        member.kill()
        assert cluster.start().kvctl("get", "k").stdout == "wanted"

        # The value also stays harmless in a later generation of the cluster.
        cluster.kvctl("snapshot", "save", tmp_path / "later.db")
        member.kill()
        shutil.rmtree(member.data_dir)
        restore(tmp_path / "later.db", member.data_dir)
        cluster.flags, leftover = QUICK_ELECTION, cluster.flags
        cluster.start()
        member.kill()
        cluster.flags = leftover
        assert cluster.start().kvctl("get", "k").stdout == "wanted"
