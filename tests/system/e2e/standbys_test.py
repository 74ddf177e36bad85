"""Standbys serve like followers, and their trouble stays with them."""

import os
import re
import shutil
import signal

import pytest

from kvdtest.backups import status_text
from kvdtest.cluster import await_condition, fetch
from kvdtest.falsify import falsify
from kvdtest.members import Joiner, await_standbys, join, joiners, voters
from kvdtest.metrics import metric
from kvdtest.ports import free_ports
from kvdtest.protos import etcd
from kvdtest.users import Client


@pytest.fixture
def start(stack):
    """Returns a cluster, its voters and its standbys."""

    def started(*flags, voters=3, standbys=2):
        flags = [f"--max-voters={voters}", "--standby-learners", *flags]
        cluster = stack.enter_context(joiners(voters + standbys, flags=flags))
        await_standbys(cluster.start(), standbys)
        return cluster, cluster.members[:voters], cluster.members[voters:]

    return started


def await_readiness(member, status):
    await_condition(f"status {status} of /readyz at {member.name}", lambda: fetch(member, "/readyz")[0] == status)


def test_a_standby_serves_every_request_and_an_added_learner_does_not(start):
    cluster, voting, (standby, other) = start()
    await_readiness(standby, 200)
    client = Client(standby)
    with Client(other).open("Watch/Watch", etcd.WatchRequest(create_request={"key": "k"})) as watch:
        assert watch.read_answer().created
        lease = client.do("Lease/LeaseGrant", TTL=1000).ID
        client.do("KV/Put", key="k", value="v", lease=lease)
        assert watch.read_answer().events[0].kv.value == b"v"
    assert client.do("Lease/LeaseKeepAlive", ID=lease).TTL == 1000
    client.do("/v3lockpb.Lock/Lock", name="lock", lease=lease)
    standby.signal(signal.SIGSTOP)
    Client(voting[0]).do("KV/Put", key="k", value="newer")
    standby.signal(signal.SIGCONT)
    assert client.do("KV/Range", key="k").kvs[0].value == b"newer"
    assert client.do("Maintenance/Status").isLearner and metric(standby, "etcd_server_is_learner") == 1
    assert len(re.findall("│ +standby +│", cluster.status("-w", "table", endpoints=standby.endpoint).stdout)) == 2
    for command in ("move-leader", "m2"), ("check", "cluster"), ("compaction", "2"), ("erase",):
        cluster.kvctl(*command, endpoints=standby.endpoint)

    learner, _ = join(cluster, "added", "--learner")
    learner.await_log("ready to serve")
    assert Client(learner).ask("KV/Put", key="k") == "etcdserver: rpc not supported for learner"


def test_a_standby_takes_the_vote_only_of_a_removed_voter(start):
    cluster, (first, second, dead), standbys = start()
    dead.kill()
    advice = await_condition(
        "the advice", lambda: re.search("standby in its place, run `kvctl (.*?)`", status_text(cluster))
    )
    assert "If one more voter fails, writes stop" in advice.string
    await_condition("the same voters", lambda: voters(cluster) == ["m1", "m2", "m3"])
    await_condition("the removal", lambda: cluster.kvctl(*advice[1].split(), check=False).returncode == 0)
    await_standbys(cluster, 1)
    await_condition("the new voters", lambda: voters(cluster) in (["m1", "m2", "m4"], ["m1", "m2", "m5"]))
    shutil.rmtree(dead.data_dir)
    dead.start()
    await_standbys(cluster, 2)
    first.kill()
    cluster.await_healthy([second, *standbys, dead])


def restart(cluster, member, *flags):
    member.stop()
    member.start(*flags)
    cluster.await_healthy([member])


def test_the_voter_limit_changes_with_the_flags_of_all_members_but_not_with_the_leaders(start):
    cluster, (first, *_), _ = start(standbys=1)
    cluster.flags = []
    restart(cluster, first)
    await_condition("the transfer", lambda: cluster.kvctl("move-leader", "m1", check=False).returncode == 0)
    # The leader admits a new standby, so it has also considered the other one for a vote.
    cluster.flags = ["--max-voters=3", "--standby-learners"]
    cluster.listed.append("m5")
    cluster.members.append(Joiner(cluster, "m5"))
    cluster.members[-1].start()
    cluster.await_healthy()
    assert voters(cluster) == ["m1", "m2", "m3"]
    await_condition("the warning", lambda: "--max-voters=7 on m1" in status_text(cluster))

    for limit in 5, 3:
        cluster.flags = [f"--max-voters={limit}", "--standby-learners"]
        for member in cluster.members:
            restart(cluster, member)
        await_standbys(cluster, 5 - limit)
        await_condition(f"{limit} voters", lambda: len(voters(cluster) or []) == limit)  # noqa: B023
    assert "disagree on the voter limit" not in status_text(cluster)


def test_a_standby_of_a_single_voter_returns_at_a_new_address(start):
    cluster, (voter,), (standby,) = start("--initial-cluster-state=new", voters=1, standbys=1)
    standby.stop()
    voter.stop()
    cluster.listed = ["m1"]  # Skips the two minutes that the voter would wait for a listed standby.
    voter.start()
    voter.await_log("not replicating to m2")
    (standby.peer_port,) = free_ports(1)
    standby.start()
    cluster.await_healthy()
    Client(standby).do("KV/Put", key="k", value="v")


def test_an_unknown_standby_stops_a_single_voter_only_from_a_listed_address():
    """The voter can't tell this standby from a stranger that claims to be one."""
    with joiners(2, flags=["--max-voters=1", "--standby-learners", "--initial-cluster-state=new"]) as cluster:
        cluster.listed = ["m1"]
        voter, standby = cluster.members
        voter.start()
        cluster.await_healthy([voter])
        voter.stop()
        shutil.copytree(voter.data_dir, voter.folder / "copy")
        await_standbys(cluster.start(), 1)
        voter.stop()
        standby.stop()
        shutil.rmtree(voter.data_dir)
        (voter.folder / "copy").rename(voter.data_dir)
        voter.start()
        cluster.await_healthy([voter])
        standby.start()
        voter.await_log("add it to --join")
        Client(voter).do("KV/Put", key="k", value="v")
        voter.stop()
        cluster.listed = ["m1", "m2"]
        voter.start()
        voter.await_exit()
        assert re.search('missing acknowledged writes.*lacks member .*"m2"', voter.log())


@pytest.mark.parametrize(("kept", "value"), [(0, b"from the old copy"), (1, b"only on the standby")])
def test_a_single_voter_stops_when_a_returning_standby_shows_that_its_disk_was_old(start, kept, value):
    cluster, (voter,), (standby,) = start("--initial-cluster-state=new", voters=1, standbys=1)
    voter.stop()
    shutil.copytree(voter.data_dir, voter.folder / "copy")
    voter.start()
    cluster.await_healthy()
    for _ in range(10):
        Client(standby).do("KV/Put", key="k", value="only on the standby")
    voter.stop()
    standby.stop()
    shutil.rmtree(voter.data_dir)
    (voter.folder / "copy").rename(voter.data_dir)
    cluster.listed = ["m1"]  # Skips the two minutes that the voter would wait for a listed standby.
    voter.start()
    cluster.await_healthy([voter])
    for _ in range(50):  # Its log is now longer than the standby's.
        Client(voter).do("KV/Put", key="k", value="from the old copy")
    cluster.listed = ["m1", "m2"]
    standby.start()
    voter.await_exit()
    assert re.search('missing acknowledged writes.*"m2" knows that entry', voter.log())
    assert Client(standby).do("KV/Range", key="k", serializable=True).kvs[0].value == b"only on the standby"

    voter.start()

    def plan():
        said = cluster.kvctl("recover", "plan", check=False).stdout
        return "old copy" in said and "--force-new-cluster" in said and said

    said = await_condition("the plan", plan)
    assert "writes that exist only in the other history" in said
    assert "no data is lost" not in said
    survivor = cluster.members[kept]
    survivor.stop()
    survivor.start(re.search(rf"--force-new-cluster={survivor.name}\S+", said)[0])
    cluster.await_healthy([survivor])
    assert Client(survivor).do("KV/Range", key="k").kvs[0].value == value
    if survivor is voter:  # The standby exits once before it joins the new cluster.
        standby.await_exit()
        standby.start()
    cluster.await_healthy()


def test_without_a_quorum_no_standby_is_ready_and_the_plan_uses_its_disk(start):
    cluster, voting, (standby,) = start(standbys=1)
    Client(standby).do("KV/Put", key="k", value="v")
    for member in voting:
        member.kill()
        shutil.rmtree(member.data_dir)
    for member in voting:
        member.start()
    await_readiness(standby, 503)

    def plan():
        return re.search(r"--force-new-cluster=\S+", cluster.kvctl("recover", "plan", check=False).stdout)

    force = await_condition("the plan", plan)[0]
    standby.stop()
    standby.start(force)
    await_standbys(cluster, 1)
    cluster.await_healthy()
    assert Client(voting[0]).do("KV/Range", key="k").kvs[0].value == b"v"


def test_a_full_and_a_hanging_standby_stop_no_write(start):
    cluster, voting, (full, hanging) = start()
    full.stop()
    full.start("--quota-backend-bytes=2000000")
    await_readiness(full, 200)
    hanging.signal(signal.SIGSTOP)
    for number in range(100):  # More than the log holds.
        Client(voting[number % 3]).do("KV/Put", key=f"k{number}", value=os.urandom(1_000_000))
    await_condition("the reason", lambda: "standby's --quota-backend-bytes" in fetch(full, "/readyz?verbose")[1])
    assert "space exceeded" in Client(full).ask("KV/Put", key="k")
    assert not Client(voting[0]).do("Maintenance/Alarm").alarms
    text = await_condition("the problems", lambda: "standby m4 has used" in (said := status_text(cluster)) and said)
    assert "standby m5 is down" in text and "compaction" not in text
    hanging.signal(signal.SIGCONT)
    await_readiness(hanging, 200)
    voting[2].kill()
    cluster.await_healthy(voting[:2])
    await_condition("the removal", lambda: cluster.kvctl("member", "remove", "m3", check=False).returncode == 0)
    await_condition("the vote of the sound standby", lambda: voters(cluster) == ["m1", "m2", "m5"])


def test_wrong_standbys_are_repaired_although_they_outnumber_the_voters(start):
    cluster, (voter,), standbys = start("--compact-hash-check-time=1s", "--initial-cluster-state=new", voters=1)
    cluster.kvctl("put", "k", "good")
    cluster.await_caught_up()
    for member in standbys:
        member.stop()
        falsify(member, b"kk", b"evil")
    for member in standbys:
        member.start()
    for member in standbys:
        member.await_log("repair: replaced the corrupt files")
        cluster.await_healthy([member])
        assert Client(member).do("KV/Range", key="k").kvs[0].value == b"good"
    assert not Client(voter).do("Maintenance/Alarm").alarms
