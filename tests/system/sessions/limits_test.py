"""What idle sessions cost a member, and which sessions it evicts. These tests use the real limits."""

import json
import subprocess

import pytest

from kvdtest.cluster import await_condition
from kvdtest.environment import BIN
from kvdtest.metrics import metric
from kvdtest.users import Client

pytestmark = [pytest.mark.long, pytest.mark.sessions]

SHARE = 131_072  # The sessions of a cluster's only user.
INCREMENT = "/kvd.v1.KV/Increment"


@pytest.fixture
def member(new_cluster):
    member = new_cluster(1).start().members[0]
    await_condition("sessions", lambda: not isinstance(Client(member).ask("/kvd.v1.KV/OpenSession"), str))
    return member


class Session:
    """Increments a key of its own, so each increment must return its sequence number."""

    def __init__(self, member, key):
        self.client, self.key, self.sequence = Client(member), key, 0
        self.token = self.client.do("/kvd.v1.KV/OpenSession").session
        self.write()

    def latest_write(self):
        return {"key": self.key, "write_id": {"session": self.token, "sequence": self.sequence}}

    def write(self):
        self.sequence += 1
        self.retry()

    def retry(self):
        assert self.client.do(INCREMENT, **self.latest_write()).value == self.sequence


def come_and_go(member, clients):
    """Each of these clients opens a session, writes once and is never seen again."""
    load = ["put", "--native", f"--sessions={clients}", f"--total={clients}", "--key-space=1", "--value-bytes=8"]
    output = subprocess.check_output([BIN / "kvbench", *load, "--streams=100", f"--endpoints={member.endpoint}"])
    assert json.loads(output)["answers"] == {"0": clients}


def test_an_idle_session_costs_at_most_1_kib(member, record_property):
    """The sessions are charged with all growth of the process, including the log and the history of their writes."""
    sessions = 100_000
    oldest = Session(member, "oldest")
    empty = metric(member, "process_resident_memory_bytes")

    def check(when):
        oldest.retry()  # Sessions are evicted in order, so the member has all others too.
        each = (metric(member, "process_resident_memory_bytes") - empty) / sessions
        record_property("result", f"memory per idle session {when}: {each:.0f} B")
        assert each <= 1024, when

    come_and_go(member, sessions)
    check("after its write")
    for when, end in ("after a crash", member.kill), ("after a restart", member.stop):
        end()
        member.start()
        member.cluster.await_healthy()
        check(when)


def test_a_burst_of_short_lived_clients_evicts_idle_sessions_but_no_busy_ones(member):
    # The busy sessions are the oldest, so evicting by age instead of by use would hit them first.
    busy = [Session(member, f"busy/{number}") for number in range(32)]
    idle = Session(member, "idle")
    for part in range(10):
        come_and_go(member, SHARE // 5)
        if part == 3:  # The order of use must survive a restart too.
            member.stop()
            member.start()
            member.cluster.await_healthy()
            idle.retry()
        for session in busy:
            session.retry()
            session.write()
    assert idle.client.error(INCREMENT, **idle.latest_write())["reason"] == "REASON_SESSION_EXPIRED"
    assert member.cluster.kvctl("get", idle.key).stdout == "1"
