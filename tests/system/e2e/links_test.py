"""Members whose links are long or narrow, or whose wall clocks jump."""

import signal
import subprocess

import pytest

from kvdtest.cluster import await_condition, readiness
from kvdtest.environment import BIN
from kvdtest.faults import with_clock_step
from kvdtest.load import Load
from kvdtest.slow_link import distant_cluster
from kvdtest.users import Client


def applied(member):
    return int((member.status() or {}).get("raftAppliedIndex", 0))


def put_and_get_at_each_member(cluster):
    for member in cluster.members:
        cluster.kvctl("put", member.name, "v", endpoints=member.endpoint)
        # The read is linearizable, so a follower asks the leader.
        assert cluster.kvctl("get", member.name, endpoints=member.endpoint).stdout == "v"


@pytest.mark.core
def test_members_80_ms_apart_become_ready_and_serve_with_the_default_timing():  # A round trip takes 160 ms.
    with distant_cluster(delay=0.08) as cluster:
        cluster.start()
        for member in cluster.members:
            await_condition(f"{member.name} to be ready", lambda: readiness(member)[0] == 200)
        put_and_get_at_each_member(cluster)


@pytest.mark.long
@pytest.mark.hostile  # That run has an idle machine.
def test_members_80_ms_apart_keep_their_leader_with_the_default_timing():
    with distant_cluster(delay=0.08) as cluster:
        leader = cluster.start().leader()
        term = leader.status()["raftTerm"]
        for _ in range(10):
            put_and_get_at_each_member(cluster)
        assert leader.status()["raftTerm"] == term


@pytest.mark.parametrize("paused", [False, True], ids=["killed", "paused"])
def test_the_loss_of_the_leader_fails_no_write_at_a_follower(paused):
    with distant_cluster(delay=0.02) as cluster:
        cluster.start()
        leader = cluster.leader()
        client = Client(next(m for m in cluster.members if m is not leader))
        revisions = {}

        def put(number):
            revisions[f"w/{number}"] = client.do("KV/Put", key=f"w/{number}").header.revision
            return True

        with Load(*[put] * 50) as load:
            load.await_more(200)
            if paused:
                leader.signal(signal.SIGSTOP)
                load.await_more(200)
            leader.kill()
            load.await_more(200)
        stored = client.do("KV/Range", key="w/", range_end="w0").kvs
        assert {kv.key.decode(): kv.mod_revision for kv in stored} == revisions
        assert {kv.version for kv in stored} == {1}


def test_a_follower_catches_up_over_a_narrow_link_under_load():
    with distant_cluster(bytes_per_second=8_000_000) as cluster:
        cluster.start()
        leader = cluster.leader()
        late = next(m for m in cluster.members if m is not leader)
        with subprocess.Popen(
            [
                str(BIN / "kvbench"),
                "put",
                f"--endpoints={leader.endpoint}",
                "--rate=200",
                "--conns=4",
                "--streams=50",
                "--value-bytes=10000",
                "--duration=600",
            ],
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        ) as load:
            try:
                late.signal(signal.SIGSTOP)
                behind = applied(leader) + 2000  # 20 MB: more than appends in flight hold.
                await_condition("the others to be ahead", lambda: applied(leader) >= behind)
                late.signal(signal.SIGCONT)
                await_condition(
                    "the follower to catch up under load", lambda: behind <= applied(leader) < applied(late) + 100
                )
                assert load.poll() is None
            finally:
                load.kill()
        cluster.await_healthy()


def test_members_connect_again_after_a_wall_clock_was_set_back(new_cluster):
    cluster = new_cluster(3)
    jump = cluster.folder / "jump"
    stepped = with_clock_step(jump)
    for member in cluster.members:
        member.start(prefix=stepped)
    cluster.await_healthy()
    jump.touch()
    leader = cluster.leader()
    follower = next(m for m in cluster.members if m is not leader)
    assert follower.stop() == 0
    follower.start(prefix=stepped)
    # Soon: timers that follow the wall clock would wait for an hour.
    cluster.await_healthy()
    leader.kill()
    cluster.await_healthy([m for m in cluster.members if m is not leader])
