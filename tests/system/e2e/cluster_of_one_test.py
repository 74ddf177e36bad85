"""Tests a cluster of one whose settings later name other members, as after the package's first start."""

import os
import re
import subprocess

import pytest

from kvdtest.backups import restore
from kvdtest.certificates import write_secret
from kvdtest.cluster import Cluster, as_service_user, await_condition
from kvdtest.environment import BIN
from kvdtest.members import identity, joiners, voters

GIVES_UP = "discarding the single-member cluster"


def start_alone(member, *flags, **options):
    """Starts the member as the package does: without a name and without other members."""
    alone = [a for a in member.arguments() if a.split("=")[0] not in ("--name", "--join", "--initial-cluster")]
    member.arguments = lambda: alone
    member.start(*flags, **options)
    del member.arguments
    member.cluster.await_healthy([member])


def run_alone(member, *commands, **options):
    """Runs these commands of kvctl on a cluster of one, and stops it."""
    start_alone(member, **options)
    for command in commands:
        member.cluster.kvctl(*command, endpoints=member.endpoint)
    assert member.stop() == 0


def shell(command):
    subprocess.run(
        ["sh", "-c", command],
        check=True,
        stdout=subprocess.DEVNULL,
        env={**os.environ, "PATH": f"{BIN}:{os.environ['PATH']}"},
    )


def check_one_cluster(cluster):
    cluster.await_healthy()
    await_condition("all members to vote", lambda: voters(cluster) == [m.name for m in cluster.members])
    assert len({m.status()["header"]["cluster_id"] for m in cluster.members}) == 1


def refusal(member, *flags, **options):
    """Starts a member that must refuse its settings, and returns the commands that it prints."""
    logged = len(member.log())
    member.start(*flags, **options)
    assert member.await_exit() == 2
    assert GIVES_UP not in member.log()
    return re.findall(r"^    (.*)$", member.log()[logged:], re.M)


@pytest.mark.parametrize("make", [joiners, Cluster])
def test_three_clusters_of_one_without_data_become_one_cluster(make):
    with make() as cluster:
        for member in cluster.members:
            start_alone(member)
            cluster.kvctl("get", "k", "--count-only", endpoints=member.endpoint)
        cluster.members[0].kill()
        for member in cluster.members[1:]:
            assert member.stop() == 0
        check_one_cluster(cluster.start())
        for member in cluster.members:
            assert member.log().count(GIVES_UP) == 1
            await_condition("the old files to be deleted", lambda: not any(member.data_dir.glob("removed-*")))


@pytest.mark.core
def test_the_three_lines_give_a_secured_cluster():
    with joiners() as cluster:
        for member in cluster.members:
            run_alone(member)
        (password := cluster.folder / "password").write_text("a long password")
        secret = write_secret(cluster.folder / "secret")
        for member in cluster.members:
            member.start(f"--peer-secret-file={secret}", f"--auth-root-password-file={password}")
        await_condition(
            "a put of root",
            lambda: (
                cluster.kvctl("put", "k", "v", "--user=root:a long password", check=False, timeout="2s").returncode == 0
            ),
        )
        for member in cluster.members:
            member.await_log("ready to serve", times=2)
            assert (member.data_dir / "tls-required").exists()
        assert len({identity(m)[0] for m in cluster.members}) == 1


@pytest.mark.parametrize(
    "write, read",
    [
        (["put", "k", "v"], ["get", "k"]),
        (["lease", "grant", "9999"], ["lease", "list"]),
        (["user", "add", "u:password"], ["user", "list"]),
        (["role", "add", "r"], ["role", "list"]),
    ],
)
def test_each_kind_of_data_is_refused_and_comes_back_with_the_earlier_settings(write, read):
    with joiners() as cluster:
        member = cluster.members[0]
        start_alone(member)
        cluster.kvctl(*write, endpoints=member.endpoint)
        before = identity(member), cluster.kvctl(*read, endpoints=member.endpoint).stdout
        # At first the write is only in the log. Taking a snapshot makes it durable in the state.
        for flushed in False, True:
            if flushed:
                cluster.kvctl("snapshot", "save", str(cluster.folder / "db"), endpoints=member.endpoint)
            member.kill()
            assert refusal(member)
            start_alone(member)
            assert (identity(member), cluster.kvctl(*read, endpoints=member.endpoint).stdout) == before


@pytest.mark.parametrize("make", [joiners, Cluster])
def test_the_printed_steps_keep_the_data_of_one_machine_and_discard_that_of_another(make):
    with make() as cluster:
        empty, kept, discarded = cluster.members
        service = as_service_user(cluster)
        run_alone(empty, prefix=service)
        run_alone(kept, ["put", "k", "kept"], prefix=service)
        run_alone(discarded, ["put", "other", "discarded"], prefix=service)
        empty.start(prefix=service)
        shell(refusal(discarded, prefix=service)[-1])
        discarded.start(prefix=service)

        save, move, restore_it, _ = refusal(kept, prefix=service)
        start_alone(kept, prefix=service)
        shell(save)
        assert kept.stop() == 0
        shell(move)
        shell(restore_it)
        kept.start(prefix=service)
        check_one_cluster(cluster)
        for member in cluster.members:
            assert cluster.kvctl("get", "", "--prefix", endpoints=member.endpoint).stdout == "k\nkept\n"
            assert member.status()["header"]["revision"] == 2


def test_an_added_member_gives_up_its_cluster_and_the_first_one_keeps_its_own(new_cluster):
    cluster = new_cluster(2)
    first, added = cluster.members
    run_alone(added)
    start_alone(first, "--name=m1")
    before = identity(first)
    cluster.kvctl("member", "add", "m2", f"--peer-urls={added.peer_url}", endpoints=first.endpoint)
    first.kill()
    first.start()
    added.start("--initial-cluster-state=existing")
    check_one_cluster(cluster)
    assert first.log().count("opened the log and state") == 2  # Once for each start.
    # The cluster shrinks to one, and the list is stale.
    cluster.kvctl("member", "remove", identity(added)[1], endpoints=first.endpoint)
    assert added.await_exit() == 0
    assert first.stop() == 0
    first.start()
    cluster.await_healthy([first])
    assert identity(first) == before


def test_a_list_of_only_this_member_changes_nothing(new_cluster):
    cluster = new_cluster(1)
    member = cluster.members[0]
    run_alone(member)
    before = identity(member)
    member.start("--initial-cluster-state=existing")
    cluster.await_healthy()
    assert identity(member) == before


def test_a_list_that_does_not_fit_this_member_is_refused(new_cluster):
    cluster = new_cluster(3)
    member = cluster.members[0]
    run_alone(member)
    refusal(member, "--name=default")
    assert "cannot start: --name=default is not in --initial-cluster" in member.log()


def test_a_restored_backup_is_data_and_may_wait_for_the_other_listed_members(new_cluster):
    cluster = new_cluster(2)
    member, other = cluster.members
    run_alone(other, ["snapshot", "save", str(cluster.folder / "empty.db")])
    assert restore(cluster.folder / "empty.db", member.data_dir, "--bump-revision=0").returncode == 0
    start_alone(member, "--name=m1")
    before = identity(member)
    assert member.stop() == 0
    assert refusal(member, "--name=new", f"--initial-cluster=new={member.peer_url},m2={other.peer_url}")
    member.start()
    cluster.await_healthy([member])
    assert identity(member) == before
