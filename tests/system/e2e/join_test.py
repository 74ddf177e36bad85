"""Tests members that discover each other with --join, to found a cluster or to join an existing
one.
"""

import contextlib
import json
import re
import shutil
import socket
import subprocess

import pytest

from kvdtest.cluster import await_condition
from kvdtest.environment import TIMEOUT
from kvdtest.grpc_client import Connection
from kvdtest.members import Joiner, identity, joiners, voters
from kvdtest.protos import etcd
from kvdtest.users import Client


@pytest.mark.core
def test_three_processes_found_one_cluster():
    with joiners() as cluster:
        cluster.start()
        assert len({identity(m)[0] for m in cluster.members}) == 1
        members = json.loads(cluster.kvctl("member", "list", "-w", "json").stdout)["members"]
        assert sorted(m["name"] for m in members) == cluster.listed
        assert not any(m.get("isLearner") for m in members)
        cluster.kvctl("put", "k", "v")
        before = {m.name: identity(m) for m in cluster.members}
        for member in cluster.members:
            assert member.stop() == 0
        cluster.start()
        assert {m.name: identity(m) for m in cluster.members} == before
        assert cluster.kvctl("get", "k", "--print-value-only").stdout == "v\n"


def test_no_cluster_is_founded_before_all_listed_members_run():
    with joiners() as cluster:
        first, second, third = cluster.members
        first.start()
        second.start()
        missing = rf"waiting for: m3 \(http://127.0.0.1:{third.peer_port}\): \w"
        first.await_log(missing, times=2)
        second.await_log(missing, times=2)
        assert (identity(first), identity(second)) == (None, None)
        third.start()
        cluster.await_healthy()


def test_members_with_lost_disks_found_no_second_cluster_while_a_member_is_unreachable():
    with joiners() as cluster:
        cluster.start()
        cluster.kvctl("put", "k", "v")
        founded = identity(cluster.members[2])[0]
        for member in cluster.members:
            member.kill()
        for member in cluster.members[:2]:
            shutil.rmtree(member.data_dir)
            (member.folder / "log").unlink()
            member.start()
        for member in cluster.members[:2]:
            member.await_log(r"waiting for: m3 \(", times=2)
            assert identity(member) is None
        # The third member returns without a quorum. The others ask to join it and still found
        # nothing.
        cluster.members[2].start()
        for member in cluster.members[:2]:
            member.await_log(r'waiting for: "m3"', times=1)
            assert identity(member) is None
        assert identity(cluster.members[2])[0] == founded


@pytest.mark.core
def test_a_fourth_member_joins_and_a_lost_disk_returns_as_a_new_member():
    with joiners() as cluster:
        cluster.start()
        cluster.kvctl("put", "k", "v")
        fourth = Joiner(cluster, "m4")
        cluster.members.append(fourth)
        fourth.start("--initial-advertise-peer-urls=http://127.0.0.1:%d" % fourth.peer_port)
        await_condition("four voters", lambda: voters(cluster) == ["m1", "m2", "m3", "m4"])
        cluster.await_healthy()
        assert identity(fourth)[0] == identity(cluster.members[0])[0]

        lost = cluster.members[0]
        before = identity(lost)
        lost.kill()
        shutil.rmtree(lost.data_dir)
        lost.start("--log-level=debug")
        await_condition("another member id", lambda: identity(lost) != before)
        await_condition("four voters", lambda: voters(cluster) == ["m1", "m2", "m3", "m4"])
        assert identity(lost)[0] == before[0]
        assert identity(lost)[1] != before[1]
        cluster.await_healthy()
        got = cluster.kvctl("get", "k", "--print-value-only", endpoints=lost.endpoint)
        assert got.stdout == "v\n"


@pytest.mark.needs("etcdctl")
def test_a_process_that_waits_fails_no_write_of_etcds_client(new_cluster):
    (member,) = new_cluster(1).start().members
    with joiners() as incomplete:
        waiting = incomplete.members[0]
        waiting.start()
        await_condition("the port", lambda: "no member serves here" in try_put(waiting))
        # The client sends each request to its next endpoint.
        endpoints = f"--endpoints={waiting.endpoint},{member.endpoint}"
        for _ in range(20):
            put = ["etcdctl", endpoints, f"--command-timeout={TIMEOUT}s", f"--dial-timeout={TIMEOUT}s", "put", "k", "v"]
            subprocess.run(put, check=True)
    assert Client(member).do("KV/Range", key="k").kvs[0].version == 20


def try_put(member, *metadata):
    """Returns "OK", the text of the error, or "" if there was no connection."""
    with contextlib.suppress(ConnectionError), Connection(member.endpoint) as connection:
        connection.send(connection.request("/etcdserverpb.KV/Put", etcd.PutRequest(key="k"), extra=metadata))
        answer = connection.read_answer()
        return answer if isinstance(answer, str) else "OK"
    return ""


@pytest.mark.long
@pytest.mark.hostile  # That run has an idle machine.
def test_a_joining_member_refuses_a_write_before_its_deadline():
    with joiners() as cluster:
        cluster.start()
        fourth = Joiner(cluster, "m4")
        cluster.members.append(fourth)
        fourth.start("--initial-advertise-peer-urls=http://127.0.0.1:%d" % fourth.peer_port)
        answers = []

        def serves():
            answers.append(try_put(fourth, ("grpc-timeout", "1500m")))
            return answers[-1] == "OK"

        await_condition("the new voter", serves)
        errors = {answer for answer in answers if not answer.startswith("no member serves here")} - {"", "OK"}
        assert errors == {"etcdserver: rpc not supported for learner"}


def test_an_old_copy_of_a_disk_is_refused_and_returns_as_a_new_member():
    with joiners() as cluster:
        cluster.start()
        old = cluster.members[2]
        before = identity(old)
        cluster.kvctl("put", "k", "v1")
        assert old.stop() == 0
        shutil.copytree(old.data_dir, old.folder / "copy")
        old.start()
        cluster.await_healthy()
        cluster.kvctl("put", "k", "v2")
        cluster.kvctl("get", "k", endpoints=old.endpoint)  # So it has acknowledged v2.
        assert old.stop() == 0
        shutil.rmtree(old.data_dir)
        (old.folder / "copy").rename(old.data_dir)
        old.start()
        assert old.await_exit() == 1
        assert re.search(
            r"the data directory is missing acknowledged writes: its "
            r"log ends at entry \d+, but member [0-9a-f]+ knows that",
            old.log(),
        )
        assert (old.data_dir / "member").exists()
        old.start()
        await_condition("a new member id", lambda: identity(old) not in (None, before))
        assert identity(old)[0] == before[0]
        await_condition(
            "the member to serve as a voter",
            lambda: (
                cluster.kvctl("get", "k", "--print-value-only", endpoints=old.endpoint, check=False).stdout == "v2\n"
            ),
        )
        assert voters(cluster) == ["m1", "m2", "m3"]


def test_the_volume_of_another_member_halts_a_process_without_ending_it():
    with joiners() as cluster:
        cluster.start()
        first, second = cluster.members[:2]
        first.stop()
        second.stop()
        for member in (first, second):
            member.data_dir.rename(member.folder / "aside")
        (second.folder / "aside").rename(first.data_dir)
        first.start()
        first.await_log(r'HALTED: .* contains the data of "m2", but this member is "m1"', times=2)
        assert first.process.poll() is None
        assert first.stop() == 0
        # With the right volumes both members recover.
        first.data_dir.rename(second.data_dir)
        (first.folder / "aside").rename(first.data_dir)
        first.start()
        second.start()
        cluster.await_healthy()


def test_a_cluster_that_was_created_with_a_list_admits_only_added_members(new_cluster):
    cluster = new_cluster(1).start()
    first, stranger = cluster.members[0], Joiner(cluster, "stranger")
    cluster.listed = ["m1"]
    cluster.members.append(stranger)
    stranger.start()
    await_condition(
        "the refusal",
        lambda: (
            "members must be added before they can join"
            in cluster.kvctl("status", endpoints=stranger.endpoint, check=False, timeout="2s").stdout
        ),
    )
    first.await_log('rejected a join request: name="stranger"')
    listed = cluster.kvctl("member", "list", endpoints=first.endpoint).stdout
    assert len(listed.splitlines()) == 1
    assert not (stranger.data_dir / "member").exists()


def test_a_single_listed_member_founds_a_cluster_only_with_initial_cluster_state_new():
    with joiners(1) as cluster:
        alone = cluster.members[0]
        alone.start()
        alone.await_log(r"would bootstrap a cluster alone.*start it once with --initial-cluster-state=new")
        assert identity(alone) is None
        assert alone.stop() == 0
        alone.start("--initial-cluster-state=new")
        cluster.await_healthy()
        assert alone.stop() == 0
        alone.start()
        cluster.await_healthy()


@pytest.mark.namespaces
def test_members_find_their_own_ip_addresses(new_cluster):
    # The whole network is reachable on loopback, but only 10.9.0.1 is an address of this machine.
    subprocess.run("ip address add 10.9.0.1/24 dev lo".split(), check=True)
    cluster = new_cluster(2)
    first, second = cluster.members

    def start(member, *flags):
        member.arguments = lambda: [f"--listen-client-urls=http://{member.endpoint}"]
        member.start(*flags, prefix=["env", f"--chdir={member.folder}"])

    start(first, "--join=10.9.0.2:7000", "--listen-peer-urls=http://10.9.0.2:7000", "--initial-cluster-state=new")
    start(second, "--join=10.9.0.2:7000", f"--name={socket.gethostname()}")  # The default name without --join.
    await_condition("two voters", lambda: voters(cluster) == sorted(["10.9.0.2", socket.gethostname()]))
    assert "http://10.9.0.1:2380" in cluster.kvctl("member", "list").stdout
    assert "--join lists only 1 of 2 members" in cluster.kvctl("status", check=False).stderr
    before = identity(second)
    second.stop()
    start(second, "--join=10.9.0.2:7000")
    await_condition("the addresses as names", lambda: voters(cluster) == ["10.9.0.1", "10.9.0.2"])
    second.stop()
    start(second, "--join=10.9.0.2:7000,10.9.0.1")
    await_condition("the listed names", lambda: voters(cluster) == ["10.9.0.1", "10.9.0.2"])
    assert identity(second) == before


def test_a_process_that_reaches_itself_says_which_name_it_needs(stack):
    cluster = stack.enter_context(joiners(1, flags=["--initial-cluster-state=new"]))
    (member,) = cluster.members
    member.start("--name=other")
    advice = "refers to this machine, set --name=m1"
    await_condition("the advice", lambda: advice in cluster.kvctl("status", check=False).stdout)
    member.stop()
    member.start("--name=m1")
    cluster.await_healthy()
