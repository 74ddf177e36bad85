"""Tests the JSON log, the log of slow requests and the audit log."""

import base64
import json
import os
import re
import subprocess

import pytest
from google.protobuf.message import Message

from kvdtest.cluster import Cluster, await_condition
from kvdtest.environment import KVD
from kvdtest.faults import DiskFaults
from kvdtest.json_client import JsonClient, b64
from kvdtest.metrics import metric
from kvdtest.protos import etcd
from kvdtest.users import ANONYMOUS, DENIED, READWRITE, Client

PHASES = "queue", "log", "followers", "apply", "read"
LONG_DELETIONS = {"success": [{"request_delete_range": {"key": f"{n:01000}"}} for n in range(128)]}


def json_lines(text):
    return [json.loads(line) for line in text.split("\n")[:-1]]  # The last one may be incomplete.


def slow_request(member, key):
    return await_condition(
        f"the slow request for {key}", lambda: [line for line in json_lines(member.log()) if line.get("key") == key]
    )[0]


@pytest.mark.core
def test_the_line_names_the_caller_and_the_key_but_no_value_and_has_a_rate_limit(new_cluster):
    cluster = new_cluster(1, ["--log-format=json", "--warning-unary-request-duration=1us"]).start()
    (member,) = cluster.members
    key = 'k","level":"forged'
    await_condition(
        "a put within the rate limit",
        lambda: Client(member).do("KV/Put", key=key, value="canary") and "forged" in member.log(),
    )
    line = slow_request(member, key)
    assert [line[name] for name in ("level", "method", "address", "result")] == ["warn", "KV/Put", "127.0.0.1", "OK"]
    assert sum(line[f"{phase}_ms"] for phase in PHASES) == pytest.approx(line["total_ms"], abs=0.4)

    def limited():
        for _ in range(50):
            Client(member).do("KV/Range", key=key)
        return any(line.get("suppressed") for line in json_lines(member.log()))

    await_condition("a line that counts the suppressed requests", limited)
    assert metric(member, "kvd_slow_requests_total") > 50
    assert "canary" not in member.log()
    for line in json_lines(member.log()):
        assert list(line)[:3] == ["ts", "level", "msg"]


def test_the_time_goes_to_the_disk_that_hangs(new_cluster):
    # Within this election timeout, the leader does not give up its own disk.
    cluster = new_cluster(2, ["--log-format=json", "--election-timeout=5000"])
    disks = {member: DiskFaults(member) for member in cluster.members}
    for disk in disks.values():
        disk.start_member()
    cluster.await_healthy()
    leader = cluster.leader()
    (follower,) = set(disks) - {leader}
    for phase, hangs in ("followers", follower), ("log", leader):
        disks[hangs].begin("hang")
        with Client(follower).open("KV/Put", etcd.PutRequest(key=f"forwarded {phase}")) as forwarded:
            with JsonClient(leader.endpoint) as client:
                client.ask("/v3/kv/put", {"key": b64(phase)}, headers={"Grpc-Timeout": "3S"})
            timed_out = slow_request(leader, phase)
            disks[hangs].end("hang")
            assert isinstance(forwarded.read_answer(), Message)
        assert timed_out[f"{phase}_ms"] > 300, timed_out
        # A follower knows the time of the leader's disk only if the response came from the leader.
        line = slow_request(follower, f"forwarded {phase}")
        assert max(line[f"{phase}_ms"], line["followers_ms"]) > 300, line
        assert (timed_out["followers_ms"] == 0) == (hangs is leader), timed_out


class AuditedMember:
    """Starts a member with an audit log."""

    def __init__(self, stack):
        self.stack = stack

    def start(self, *flags, prepare=lambda path: None):
        self.cluster = self.stack.enter_context(Cluster(1, ["--bcrypt-cost=4", *flags]))
        (self.member,) = self.cluster.members
        self.path = self.member.folder / "audit.log"
        prepare(self.path)
        self.cluster.flags.append(f"--audit-log={self.path}")
        self.cluster.start()
        return Client(self.member)

    def lines(self):
        """Stops the member, so that all lines are written."""
        assert self.member.stop() == 0
        return json_lines(self.path.read_text())


@pytest.fixture
def audit(stack):
    return AuditedMember(stack)


@pytest.mark.core
def test_each_write_and_each_administrative_call_has_one_line(audit):
    stranger = audit.start()
    stranger.add_user("ann", (READWRITE, "/a/", "/a0"))
    root = stranger.enable()
    ann = stranger.login("ann")
    ann.do("KV/Put", key="/a/1", value="canary")
    ann.do("KV/Range", key="/a/1")
    assert ann.ask("KV/Put", key=b"/b\xff\n", value="canary") == DENIED
    ann.do(
        "KV/Txn",
        compare=[{"key": "/a/1"}],
        success=[{"request_put": {"key": "/a/2", "value": "canary"}}],
        failure=[{"request_delete_range": {"key": "/a/1"}}],
    )
    ann.do("Lease/LeaseGrant", TTL=600, ID=0xAB)
    ann.do("/v3lockpb.Lock/Lock", name="/a/lock", lease=0xAB)
    ann.do("/kvd.v1.KV/Put", key="/a/" + "x" * 5000, value="canary")
    ann.do("KV/DeleteRange", key="/a/", range_end="/a0")
    assert ann.ask("Auth/UserList") == DENIED
    assert stranger.ask("KV/Put", key="/a/1") == ANONYMOUS
    stranger.ask("Auth/Authenticate", name="eve", password="canary")
    root.do("Auth/UserChangePassword", name="ann", password="canary")

    lines = audit.lines()
    assert not re.search("canary|-password", audit.path.read_text())
    for line in lines:
        assert re.search(r"^\d{4}-\d\d-\d\dT[\d:.]{12}Z$", line.pop("ts"))
        assert (line.pop("address"), line.pop("port") > 0) == ("127.0.0.1", True)

    def expected(method, *keys, user="ann", result="OK", **more):
        return {"user": user, "method": method, "keys": list(keys), "result": result, **more}

    lease = "00000000000000ab"
    assert lines[[line["method"] for line in lines].index("Auth/AuthEnable") + 1 :] == [
        expected("KV/Put", {"op": "put", "key": "/a/1"}, revision=2),
        expected(
            "KV/Put",
            {"op": "put", "key_base64": base64.b64encode(b"/b\xff\n").decode()},
            result="PERMISSION_DENIED",
            error=DENIED,
        ),
        expected(
            "KV/Txn",
            {"op": "compare", "key": "/a/1"},
            {"op": "put", "key": "/a/2", "branch": "success"},
            {"op": "delete", "key": "/a/1", "branch": "failure"},
            branch="failure",
            revision=3,
        ),
        expected("Lease/LeaseGrant", {"op": "grant", "lease": lease}, lease=lease, revision=3),
        expected("Lock/Lock", {"op": "put", "prefix": "/a/lock", "lease": lease}, revision=4),
        expected("KV/Put", {"op": "put", "key": "/a/" + "x" * 1021, "key_bytes": 5003}, revision=5),
        expected("KV/DeleteRange", {"op": "delete", "key": "/a/", "range_end": "/a0"}, deleted=2, revision=6),
        expected("Auth/UserList", result="PERMISSION_DENIED", error=DENIED),
        expected("KV/Put", user="", result="INVALID_ARGUMENT", error=ANONYMOUS),
        expected("Auth/Authenticate", user="eve", result="UNAUTHENTICATED", error="the user does not exist"),
        expected("Auth/UserChangePassword", user="root", action='change the password of user "ann"', revision=6),
    ]


def test_every_way_to_read_below_an_audited_prefix_has_a_line(audit):
    client = audit.start("--audit-prefix=/secret/,/other/")
    audited = [
        ("KV/Range", {"key": "/secret/a"}),
        ("KV/Range", {"key": "/", "range_end": "0"}),
        ("KV/RangeStream", {"key": "\0", "range_end": "\0"}),
        ("KV/Txn", {"compare": [{"key": "/other/a"}]}),
        ("Watch/Watch", {"create_request": {"key": "/s", "range_end": "/t"}}),
        ("/kvd.v1.KV/Get", {"key": "/secret/a"}),
        ("/kvd.v1.KV/Scan", {"prefix": "/sec"}),
        ("/kvd.v1.KV/BatchGet", {"keys": ["x", "/secret/a"]}),
        ("/kvd.v1.KV/GetTtl", {"key": "/secret/a"}),
        ("/kvd.v1.KV/Watch", {"prefix": "/sec"}),
        ("/v3electionpb.Election/Leader", {"name": "/secret"}),
        ("/kvd.v1.Browse/Value", {"key": "/secret/a"}),
        ("/kvd.v1.Browse/Salvage", {"key": "/", "range_end": "0"}),
        ("/kvd.v1.Browse/Children", {"prefix": ""}),
        ("/kvd.v1.Browse/Search", {"text": "a"}),
        ("/kvd.v1.Browse/Locks", {}),
        ("Lease/LeaseTimeToLive", {"ID": 1, "keys": True}),
    ]
    for method, fields in [
        ("KV/Range", {"key": "/secret"}),
        ("KV/Range", {"key": "/p", "range_end": "/secret/"}),
        ("Watch/Watch", {"create_request": {"key": "x"}}),
        *audited,
    ]:
        client.ask(method, **fields)
    assert [line["method"] for line in audit.lines()] == [call[0].rpartition(".")[2] for call in audited]


def test_a_user_without_rights_cannot_fill_the_log_with_keys(audit):
    stranger = audit.start()
    stranger.add_user("eve")
    stranger.enable()
    with stranger.login("eve").open("KV/Txn", LONG_DELETIONS) as connection:
        assert connection.read_answer() == DENIED
    line = audit.lines()[-1]
    assert (len(line["keys"]), line.get("omitted_keys")) == (4, 124)


def test_a_rotating_log_that_was_deleted_begins_again(audit):
    client = audit.start("--enable-log-rotation")
    audit.path.unlink()
    client.do("KV/Put", key="/" + "é" * 600)
    assert audit.lines()[0]["keys"][0]["key"] == "/" + "é" * 511


def test_lines_for_a_full_disk_are_counted_and_the_log_goes_on_in_a_new_file(audit):
    client = audit.start(prepare=lambda path: path.symlink_to("/dev/full"))
    for _ in range(3):
        client.do("KV/Put", key="lost")
    await_condition("the count", lambda: metric(audit.member, "kvd_audit_lines_lost_total") == 3)
    audit.member.await_log("error the audit log has lost")
    await_condition("the warning", lambda: "m1: the audit log has lost" in audit.cluster.status().stderr)
    audit.path.unlink()
    client.do("KV/Put", key="kept")
    report, kept = audit.lines()
    assert (report["lost_lines"], kept["keys"][0]["key"]) == (3, "kept")


def test_a_log_that_hangs_does_not_stop_the_writes(audit, stack):
    def unread_pipe(path):
        os.mkfifo(path)
        stack.callback(os.close, os.open(path, os.O_RDONLY | os.O_NONBLOCK))

    client = audit.start(prepare=unread_pipe)
    for _ in range(150):
        with client.open("KV/Txn", LONG_DELETIONS) as connection:
            assert isinstance(connection.read_answer(), Message)
    assert metric(audit.member, "kvd_audit_lines_lost_total") > 0


def test_wrong_settings_are_refused():
    for flag, reason in (
        ("--audit-log=/no/such/folder", "correct --audit-log"),
        ("--audit-prefix=/a", "requires --audit-log"),
        ("--log-format=xml", "text or json"),
    ):
        result = subprocess.run([KVD, flag], capture_output=True, text=True, timeout=60)
        assert result.returncode == 2
        assert reason in result.stderr
