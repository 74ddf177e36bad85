"""Tests `kvctl lock` and `kvctl elect` as scripts use them, also when the leader dies."""

import re
import signal
import subprocess

import pytest

from kvdtest.cluster import Holder, await_condition
from kvdtest.environment import BIN, TIMEOUT
from kvdtest.metrics import metric
from kvdtest.terminal import Terminal
from kvdtest.users import Client


def keys(cluster, prefix):
    return cluster.kvctl("get", prefix, "--prefix", "--keys-only", "--sort-by=CREATE").stdout.split()


@pytest.mark.core
def test_a_lost_lock_is_reported(new_cluster):
    cluster = new_cluster(1).start()
    command = [str(BIN / "kvctl"), f"--endpoints={cluster.endpoints}"]
    for loss in "lease revoke ${ETCD_LOCK_KEY#job/}", "del $ETCD_LOCK_KEY":
        script = f"{' '.join(command)} {loss}"
        done = cluster.kvctl("lock", "job", "--", "sh", "-c", script, check=False)
        assert done.returncode == 1
        assert "was lost while the program was running" in done.stderr
        program = ["sh", "-c", f"{script}; read line; exit 7"]
        with Terminal([*command, "lock", "job", "--keep-running", "--", *program]) as running:
            running.expect("the program is still running")
            running.type("\n")
            assert running.finish().code == 7
    for arguments in ["lock", "door"], ["elect", "boss", "me"]:
        with Holder(cluster, *arguments) as holder:
            cluster.kvctl("del", holder.line().strip())
            assert holder.process.wait(TIMEOUT) == 1


def test_a_key_that_is_created_again_is_not_the_lock(new_cluster):
    cluster = new_cluster(1).start()
    kvctl = f"{BIN}/kvctl --endpoints={cluster.endpoints}"
    put = kvctl + " put $ETCD_LOCK_KEY x --lease ${ETCD_LOCK_KEY#job/}"
    for script, code in (put, 0), (f"{kvctl} del $ETCD_LOCK_KEY; {put}", 1):
        assert cluster.kvctl("lock", "job", "--", "sh", "-c", script, check=False).returncode == code


def test_a_hangup_does_not_free_the_lock_of_a_program(new_cluster):
    cluster = new_cluster(1).start()
    kvctl = [str(BIN / "kvctl"), f"--endpoints={cluster.endpoints}"]
    check = f"kill -HUP 0; {' '.join(kvctl)} get $ETCD_LOCK_KEY --keys-only | grep -q job/"
    # Under nohup, the program ignores the signal too.
    for mode, script in ("default", f"trap '' HUP; {check}"), ("ignore", check):
        command = ["env", f"--{mode}-signal=HUP", *kvctl, "lock", "job", "--", "sh", "-c", script]
        subprocess.run(command, check=True, start_new_session=True)
        assert keys(cluster, "job/") == []


@pytest.mark.core
def test_a_program_runs_under_the_lock(cluster):
    done = cluster.kvctl("lock", "job", "--", "sh", "-c", "echo $ETCD_LOCK_KEY at $ETCD_LOCK_REV; exit 7", check=False)
    assert done.returncode == 7
    assert re.search(r"^job/[0-9a-f]+ at [0-9]+\n$", done.stdout)
    assert done.stderr == "Error: exit status 7\n"
    assert cluster.kvctl("lock", "job", "true").stdout == ""
    assert keys(cluster, "job/") == []
    missing = cluster.kvctl("lock", "job", "no-such-program", check=False)
    assert missing.returncode == 1
    assert keys(cluster, "job/") == []
    assert cluster.kvctl("lock", check=False).returncode == 128


@pytest.mark.core
def test_a_released_lock_goes_to_the_next_client(cluster):
    with Holder(cluster, "lock", "door") as first:
        key = first.line().strip()
        assert key.startswith("door/"), key
        assert first.line() == "\n"  # The value of the key.
        with Holder(cluster, "lock", "door") as leaves, Holder(cluster, "lock", "door") as second:
            await_condition("three clients in line", lambda: len(keys(cluster, "door/")) == 3)
            assert leaves.end(signal.SIGINT) == (1, "Error: context canceled\n")
            assert len(keys(cluster, "door/")) == 2
            assert first.end(signal.SIGTERM) == (0, "")
            assert [second.line().strip()] == keys(cluster, "door/")
            assert second.end(signal.SIGINT) == (0, "")
    assert keys(cluster, "door/") == []


def test_a_killed_client_loses_the_lock(cluster):
    with Holder(cluster, "lock", "gate", "--ttl=2") as first:
        lost = first.line().strip()
        with Holder(cluster, "lock", "gate") as second:
            await_condition("two clients in line", lambda: len(keys(cluster, "gate/")) == 2)
            first.end(signal.SIGKILL)
            assert second.line().strip() != lost
            # The lock survives the death of the leader.
            leader = cluster.leader()
            leader.kill()
            cluster.leader()
            assert len(keys(cluster, "gate/")) == 1
            assert second.end(signal.SIGTERM) == (0, "")
            leader.start()
            cluster.await_healthy()


@pytest.mark.core
def test_an_election_is_observed(cluster):
    assert cluster.kvctl("elect", "boss", check=False).returncode == 128
    assert cluster.kvctl("elect", "boss", "x", "-l", check=False).returncode == 128
    with Holder(cluster, "elect", "-l", "boss") as listener:
        with Holder(cluster, "elect", "boss", "one") as first:
            key = first.line()
            assert first.line() == "one\n"
            assert [listener.line(), listener.line()] == [key, "one\n"]
            # Do not use the member that is killed: a campaign that begins without a leader may
            # end with an unknown outcome.
            leader = cluster.leader()
            rest = ",".join(m.endpoint for m in cluster.members if m is not leader)
            with Holder(cluster, "elect", "boss", "two", endpoints=rest) as second:
                await_condition("two candidates", lambda: len(keys(cluster, "boss/")) == 2)
                leader.kill()
                cluster.leader()
                assert first.end(signal.SIGINT) == (0, "")
                key = second.line()
                assert second.line() == "two\n"
                assert [listener.line(), listener.line()] == [key, "two\n"]
                assert second.end(signal.SIGTERM) == (0, "")
                leader.start()
        assert listener.end(signal.SIGTERM) == (0, "")


@pytest.mark.parametrize("method", ["/v3lockpb.Lock/Lock", "/v3electionpb.Election/Campaign"])
def test_an_abandoned_attempt_does_not_undo_a_later_one(cluster, method):
    first, second = Client(cluster.members[0]), Client(cluster.members[1])
    for lease in 1, 2:
        first.do("Lease/LeaseGrant", ID=lease, TTL=3600)
    first.do(method, name="door", lease=1)

    def version():
        return sum(kv.version for kv in first.do("KV/Range", key="door/2").kvs)

    def transactions():
        return metric(first.member, "etcd_mvcc_txn_total")

    with first.open(method, {"name": "door", "lease": 2}) as abandoned:
        await_condition("the first attempt", lambda: version() == 1)
        with second.open(method, {"name": "door", "lease": 2}) as later:
            await_condition("the claim", lambda: version() == 2)
            before = transactions()
            abandoned.socket.close()
            await_condition("the clean-up", lambda: transactions() > before)
            first.do("KV/DeleteRange", key="door/1")
            assert not isinstance(later.read_answer(), str)
    assert keys(cluster, "door/") == ["door/2"]


def test_a_lock_says_what_is_in_its_way_and_can_give_up(new_cluster):
    cluster = new_cluster(1).start()

    def attempt(name, timeout):
        done = cluster.kvctl("lock", name, f"--timeout={timeout}", "--", "echo", "ran", check=False)
        return done.returncode, done.stdout, done.stderr

    assert attempt("door", "0") == (0, "ran\n", "")
    with Holder(cluster, "lock", "door") as holder:
        key = holder.line().strip()
        for timeout in "0", "100ms":
            code, output, error = attempt("door", timeout)
            assert (code, output) == (9, "") and f'held by "{key}"' in error
        assert keys(cluster, "door/") == [key]

    cluster.kvctl("put", "/app/color", "blue")
    code, _, error = attempt("/app", "0")
    assert code == 9 and '"/app/color" is in the way' in error
    command = [BIN / "kvctl", f"--endpoints={cluster.endpoints}", "lock", "/app", "--", "echo", "acquired"]
    with Terminal(command) as waiting:
        waiting.expect('"/app/color" is in the way')
        cluster.kvctl("del", "/app/color")
        assert waiting.finish().code == 0 and "acquired" in waiting.text
