"""Tests the JSON log, the log of slow requests and the audit log."""

import base64
import json
import os
import re
import subprocess
import unittest

from cluster import KVD, Cluster, await_condition, fetch
from faults_test import DiskFaults
from json_client import JsonClient, b64
from users import ANONYMOUS, DENIED, READWRITE, Client, message

PHASES = "queue", "log", "followers", "apply", "read"
LONG_DELETIONS = b"".join(message(f2=message(f3=message(f"{n:01000}"))) for n in range(128))


def json_lines(text):
    return [json.loads(line) for line in text.split("\n")[:-1]]  # The last one may be incomplete.


def metric(member, name):
    return float(re.search(rf"^{name} (\S+)", fetch(member, "/metrics")[1], re.M)[1])


def slow_request(member, key):
    return await_condition(f"the slow request for {key}",
                           lambda: [line for line in json_lines(member.log()) if line.get("key") == key])[0]


class SlowRequestsTest(unittest.TestCase):
    def test_the_line_names_the_caller_and_the_key_but_no_value_and_has_a_rate_limit(self):
        with Cluster(1, ["--log-format=json", "--warning-unary-request-duration=1us"]).start() as cluster:
            member, = cluster.members
            key = 'k","level":"forged'
            await_condition("a put within the rate limit",
                            lambda: Client(member).do("KV/Put", key, "canary") and "forged" in member.log())
            line = slow_request(member, key)
            self.assertEqual([line[name] for name in ("level", "method", "address", "result")],
                             ["warn", "KV/Put", "127.0.0.1", "OK"])
            self.assertAlmostEqual(sum(line[f"{phase}_ms"] for phase in PHASES), line["total_ms"], delta=0.4)

            def limited():
                for _ in range(50):
                    Client(member).do("KV/Range", key)
                return any(line.get("unlogged") for line in json_lines(member.log()))

            await_condition("a line that counts the unlogged requests", limited)
            self.assertGreater(metric(member, "kvd_slow_requests_total"), 50)
            self.assertNotIn("canary", member.log())
            for line in json_lines(member.log()):
                self.assertEqual(list(line)[:3], ["ts", "level", "msg"])

    def test_the_time_goes_to_the_disk_that_hangs(self):
        # Within this election timeout, the leader does not give up its own disk.
        with Cluster(2, ["--log-format=json", "--election-timeout=5000"]) as cluster:
            disks = {member: DiskFaults(member) for member in cluster.members}
            for disk in disks.values():
                disk.start_member()
            cluster.await_healthy()
            leader = cluster.leader()
            follower, = set(disks) - {leader}
            for phase, hangs in ("followers", follower), ("log", leader):
                disks[hangs].begin("hang")
                with Client(follower).open("KV/Put", message(f"forwarded {phase}")) as forwarded:
                    with JsonClient(leader.endpoint) as client:
                        client.ask("/v3/kv/put", {"key": b64(phase)}, headers={"Grpc-Timeout": "3S"})
                    timed_out = slow_request(leader, phase)
                    disks[hangs].end("hang")
                    self.assertIsInstance(forwarded.read_answer(), bytes)
                for line in timed_out, slow_request(follower, f"forwarded {phase}"):
                    self.assertGreater(line[f"{phase}_ms"], 300, line)
                self.assertEqual(timed_out["followers_ms"] == 0, hangs is leader, timed_out)


class AuditTest(unittest.TestCase):
    def start(self, *flags, prepare=lambda path: None):
        self.cluster = self.enterContext(Cluster(1, ["--bcrypt-cost=4", *flags]))
        self.member, = self.cluster.members
        self.path = self.member.folder / "audit.log"
        prepare(self.path)
        self.cluster.flags.append(f"--audit-log={self.path}")
        self.cluster.start()
        return Client(self.member)

    def lines(self):
        """Stops the member, so that all lines are written."""
        self.assertEqual(self.member.stop(), 0)
        return json_lines(self.path.read_text())

    def test_each_write_and_each_administrative_call_has_one_line(self):
        stranger = self.start()
        stranger.add_user("ann", (READWRITE, "/a/", "/a0"))
        root = stranger.enable()
        ann = stranger.login("ann")
        ann.do("KV/Put", "/a/1", "canary")
        ann.do("KV/Range", "/a/1")
        self.assertEqual(ann.ask("KV/Put", b"/b\xff\n", "canary"), DENIED)
        ann.do("KV/Txn", message(f3="/a/1"), message(f2=message("/a/2", "canary")), message(f3=message("/a/1")))
        ann.do("Lease/LeaseGrant", 600, 0xAB)
        ann.do("/v3lockpb.Lock/Lock", "/a/lock", 0xAB)
        ann.do("/kvd.v1.KV/Put", "/a/" + "x" * 5000, "canary")
        ann.do("KV/DeleteRange", "/a/", "/a0")
        self.assertEqual(ann.ask("Auth/UserList"), DENIED)
        self.assertEqual(stranger.ask("KV/Put", "/a/1"), ANONYMOUS)
        stranger.ask("Auth/Authenticate", "eve", "canary")
        root.do("Auth/UserChangePassword", "ann", "canary")

        lines = self.lines()
        self.assertNotRegex(self.path.read_text(), "canary|-password")
        for line in lines:
            self.assertRegex(line.pop("ts"), r"^\d{4}-\d\d-\d\dT[\d:.]{12}Z$")
            self.assertEqual((line.pop("address"), line.pop("port") > 0), ("127.0.0.1", True))

        def expected(method, *keys, user="ann", result="OK", **more):
            return {"user": user, "method": method, "keys": list(keys), "result": result, **more}

        lease = "00000000000000ab"
        self.maxDiff = None
        self.assertEqual(lines[[line["method"] for line in lines].index("Auth/AuthEnable") + 1:], [
            expected("KV/Put", {"op": "put", "key": "/a/1"}, revision=2),
            expected("KV/Put", {"op": "put", "key_base64": base64.b64encode(b"/b\xff\n").decode()},
                     result="PERMISSION_DENIED", error=DENIED),
            expected("KV/Txn", {"op": "compare", "key": "/a/1"}, {"op": "put", "key": "/a/2", "branch": "success"},
                     {"op": "delete", "key": "/a/1", "branch": "failure"}, branch="failure", revision=3),
            expected("Lease/LeaseGrant", {"op": "grant", "lease": lease}, lease=lease, revision=3),
            expected("Lock/Lock", {"op": "put", "prefix": "/a/lock", "lease": lease}, revision=4),
            expected("KV/Put", {"op": "put", "key": "/a/" + "x" * 1021, "key_bytes": 5003}, revision=5),
            expected("KV/DeleteRange", {"op": "delete", "key": "/a/", "range_end": "/a0"}, deleted=2, revision=6),
            expected("Auth/UserList", result="PERMISSION_DENIED", error=DENIED),
            expected("KV/Put", user="", result="INVALID_ARGUMENT", error=ANONYMOUS),
            expected("Auth/Authenticate", user="eve", result="UNAUTHENTICATED", error="the user does not exist"),
            expected("Auth/UserChangePassword", user="root", action='change the password of user "ann"', revision=6),
        ])

    def test_every_way_to_read_below_an_audited_prefix_has_a_line(self):
        client = self.start("--audit-prefix=/secret/,/other/")
        audited = [("KV/Range", "/secret/a"), ("KV/Range", "/", "0"), ("KV/RangeStream", "\0", "\0"),
                   ("KV/Txn", message(f3="/other/a")), ("Watch/Watch", message("/s", "/t")),
                   ("/kvd.v1.KV/Get", "/secret/a"), ("/kvd.v1.KV/Scan", "/sec"),
                   ("/v3electionpb.Election/Leader", "/secret"), ("/kvd.v1.Browse/Value", "/secret/a"),
                   ("/kvd.v1.Browse/Salvage", "/", "0"),
                   ("/kvd.v1.Browse/Children", ""), ("/kvd.v1.Browse/Locks",), ("Lease/LeaseTimeToLive", 1, 1)]
        for call in [("KV/Range", "/secret"), ("KV/Range", "/p", "/secret/"), ("Watch/Watch", message("x")), *audited]:
            client.ask(*call)
        self.assertEqual([line["method"] for line in self.lines()], [call[0].rpartition(".")[2] for call in audited])

    def test_a_user_without_rights_cannot_fill_the_log_with_keys(self):
        stranger = self.start()
        stranger.add_user("eve")
        stranger.enable()
        with stranger.login("eve").open("KV/Txn", LONG_DELETIONS) as connection:
            self.assertEqual(connection.read_answer(), DENIED)
        line = self.lines()[-1]
        self.assertEqual((len(line["keys"]), line.get("omitted_keys")), (4, 124))

    def test_a_rotating_log_that_was_deleted_begins_again(self):
        client = self.start("--enable-log-rotation")
        self.path.unlink()
        client.do("KV/Put", "/" + "é" * 600)
        self.assertEqual(self.lines()[0]["keys"][0]["key"], "/" + "é" * 511)

    def test_lines_for_a_full_disk_are_counted_and_the_log_goes_on_in_a_new_file(self):
        client = self.start(prepare=lambda path: path.symlink_to("/dev/full"))
        for _ in range(3):
            client.do("KV/Put", "lost")
        await_condition("the count", lambda: metric(self.member, "kvd_audit_lines_lost_total") == 3)
        self.member.await_log("error the audit log has lost")
        await_condition("the warning", lambda: "m1: the audit log has lost" in self.cluster.kvctl("status").stderr)
        self.path.unlink()
        client.do("KV/Put", "kept")
        report, kept = self.lines()
        self.assertEqual((report["lost_lines"], kept["keys"][0]["key"]), (3, "kept"))

    def test_a_log_that_hangs_does_not_stop_the_writes(self):
        def unread_pipe(path):
            os.mkfifo(path)
            self.addCleanup(os.close, os.open(path, os.O_RDONLY | os.O_NONBLOCK))

        client = self.start(prepare=unread_pipe)
        for _ in range(150):
            with client.open("KV/Txn", LONG_DELETIONS) as connection:
                self.assertIsInstance(connection.read_answer(), bytes)
        self.assertGreater(metric(self.member, "kvd_audit_lines_lost_total"), 0)

    def test_wrong_settings_are_refused(self):
        for flag, reason in (("--audit-log=/no/such/folder", "correct --audit-log"),
                             ("--audit-prefix=/a", "needs --audit-log"), ("--log-format=xml", "text or json")):
            result = subprocess.run([KVD, flag], capture_output=True, text=True, timeout=60)
            self.assertEqual(result.returncode, 2)
            self.assertIn(reason, result.stderr)


if __name__ == "__main__":
    unittest.main()
