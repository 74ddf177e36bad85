"""Tests users, roles and tokens. Run: python3 tests/e2e/users_test.py (see cluster.py).

golden/users.txt was recorded from etcd 3.7. With KVD_REWRITE=1, KVD_ETCD records it again.
"""

import contextlib
import itertools
import json
import os
import pathlib
import random
import re
import signal
import subprocess
import time
import unittest
import urllib.request

from certificates import RSA, Authority, write_secret
from cluster import Cluster, Member, await_condition
from json_client import JsonClient, b64, next_result
from users import ANONYMOUS, DENIED, INVALID, READ, READWRITE, WRITE, Client, ask_again, fields_of, jwt, message

HERE = pathlib.Path(__file__).resolve().parent
FLAGS = ["--bcrypt-cost=4"]
OPEN = {"Authenticate", "AuthStatus", "Check", "ServerReflectionInfo", "Health/Watch"}
# The last three leave out what the user may not read; browse_test.py checks that.
FOR_ANY_USER = {"LeaseGrant", "MemberList", "Status", "NodeStatus", "ClusterStatus", "Children", "Leases", "Locks"}
# Requests for the key k or the lease 7, which holds it. A method without a row gets an empty
# request, and must be refused to all but root.
LEADER = message("k", "k/1", 1, 7)
BY_KEYS = {
    **dict.fromkeys(("Range", "RangeStream", "Put", "DeleteRange", "Get", "Delete", "Scan", "Unlock", "Leader",
                     "Observe", "Value", "Salvage"), message("k")),
    **dict.fromkeys(("Lock", "Campaign"), message("k", 7)),
    **dict.fromkeys(("Proclaim", "Resign"), message(LEADER)),
    **dict.fromkeys(("LeaseRevoke", "LeaseKeepAlive"), message(7)),
    "Txn": message(f3=message(f4=message(f2=message(message("k"))))),
    "Watch": message(message("k")), "LeaseTimeToLive": message(7, True), "LeaseLeases": b"",
}
OTHER_REQUESTS = {"Alarm": message(2), "LeaseGrant": message(1000), "UserGet": message("root"),
                  "UserAdd": message("root", "x")}


def all_methods():
    for path in sorted((HERE.parent.parent / "proto").rglob("*.proto")):
        text = path.read_text()
        package = re.search(r"^package (\S+);", text, re.M).group(1)
        for service, body in re.findall(r"^service (\w+) {(.*?)^}", text, re.M | re.S):
            if package != "kvd.internal":
                yield from (f"/{package}.{service}/{name}" for name in re.findall(r"rpc (\w+)", body))


def refusal(client, path, request):
    """The text of the error, also that of a refused watch; or an empty one."""
    with client.open(path, request) as connection:
        answer = connection.read_answer()
    if isinstance(answer, bytes):
        reason = dict(fields_of(answer)).get(6, b"") if path.endswith("Watch/Watch") else b""
        return reason.decode().rpartition("desc = ")[2]
    return answer


def try_login(member):
    with contextlib.suppress(ConnectionError, AssertionError):
        return Client(member).login("root")


def random_requests(count):
    """Yields the user, the method and the request."""
    dice = random.Random(1)
    pick = dice.choice
    for _ in range(count):
        name, role, key = pick(["a", "b", "a", "b", "root", ""]), pick(["r", "s", "r", "s", "root", ""]), pick("klm")
        end, lease, flag = pick(["", "", "\0", "n", chr(ord(key) + 1)]), pick([1, 2]), dice.random() < 0.3
        put, deletion = message(key, "v", pick([0, lease]), flag), message(key, end, flag)
        operation = pick([message(message(key, end)), message(f2=put), message(f3=deletion)])
        if dice.random() < 0.4:
            yield pick(["root"] * 8 + ["a", ""]), *pick([
                *[("Auth/UserAdd", message(name, f"{name}-password")), ("Auth/RoleAdd", message(role)),
                  ("Auth/UserGrantRole", message(name, pick("rs") if name != "root" else role)),
                  ("Auth/RoleGrantPermission", message(role, message(pick(range(3)), key, chr(ord(key) + 1)))),
                  ("Auth/RoleGrantPermission", message(role, message(pick(range(3)), "n", "\0" if role == "s" else "a"))),
                  ("Auth/AuthEnable", b"")] * 4,
                ("Auth/UserDelete", message(name)), ("Auth/RoleDelete", message(role)), ("Auth/AuthDisable", b""),
                ("Auth/UserRevokeRole", message(name, role)), ("Auth/RoleGrantPermission", message(role)),
                ("Auth/RoleRevokePermission", message(role, key, end)), ("Auth/UserAdd", message("x", "x" * 73)),
                ("Auth/UserChangePassword", message(name, f"{name}-password")), ("Auth/UserList", b""),
                ("Auth/UserAdd", message("cert", "", message(True))), ("Auth/RoleList", b"")])
        else:
            yield pick(["a", "b", "a", "b", "root", ""]), *pick([
                ("KV/Range", message(key, end)), ("KV/Put", put), ("KV/Put", put), ("KV/DeleteRange", deletion),
                ("KV/Txn", message(f3=pick([operation, message(f4=message(f2=operation))]))),
                ("Lease/LeaseGrant", message(1000, lease)), ("Lease/LeaseGrant", message(1000, lease)),
                ("Lease/LeaseRevoke", message(lease)), ("Lease/LeaseKeepAlive", message(lease)),
                ("Lease/LeaseTimeToLive", message(lease, flag)), ("Lease/LeaseLeases", b""),
                ("Watch/Watch", message(message(key, end))), ("Auth/UserGet", message(name or "x")),
                ("Auth/RoleGet", message(role)), ("Auth/AuthStatus", b""),
                ("Auth/Authenticate", message(pick([name, "cert"]), "wrong")),
                (pick(["Maintenance/Status", "Maintenance/Alarm", "Maintenance/HashKV", "Cluster/MemberList"]), b"")])


class UsersTest(unittest.TestCase):
    def test_random_requests_get_the_answers_of_etcd(self):
        golden, lines = HERE / "golden/users.txt", []
        with Cluster(1, FLAGS) as cluster:
            if os.environ.get("KVD_REWRITE"):
                cluster.program = os.environ["KVD_ETCD"]
            nobody = Client(cluster.start().members[0])
            for user, method, request in random_requests(1500):
                login = nobody.ask("Auth/Authenticate", user, f"{user}-password")
                client = Client(nobody.member, dict(fields_of(login))[2]) if isinstance(login, bytes) else nobody
                with client.open(method, request) as connection:
                    answer = connection.read_answer()
                if isinstance(answer, bytes):
                    shown = method.startswith(("Auth", "Watch"))
                    answer = [value for number, value in fields_of(answer) if shown and number > 1]
                else:
                    answer = f"{connection.headers['grpc-status']} {answer}"
                lines.append(f"{user or '-'} {method} {request.hex()}: {answer}\n")
        if os.environ.get("KVD_REWRITE"):
            golden.write_text("".join(lines))
        expected = golden.read_text().splitlines(keepends=True)
        self.assertEqual([pair for pair in zip(lines, expected, strict=True) if pair[0] != pair[1]][:5], [])

    def test_every_method_for_every_role_login_member_and_alarm(self):
        self.check_every_method(with_jwt=False)

    def test_every_method_with_jwt(self):
        self.check_every_method(with_jwt=True)

    def check_every_method(self, with_jwt):
        with Cluster(2, FLAGS) as cluster:
            ca = Authority(cluster.folder / "ca")
            server = ca.issue("server")
            if with_jwt:
                cluster.flags.append(f"--auth-token=jwt,sign-method=ES256,priv-key={server.key},ttl=1h")
            cluster.flags += [f"--cert-file={server.cert}", f"--key-file={server.key}", "--client-cert-auth",
                              f"--trusted-ca-file={ca.cert}"]

            def start(member, *flags):
                member.start(f"--listen-client-urls=http://{member.endpoint},https://{member.endpoint}", *flags)

            for member in cluster.members:
                start(member)
            cluster.await_healthy()
            root = Client(cluster.leader()).enable()
            root.add_user("owner", (READWRITE, "k", "l"))
            root.add_user("other", (READWRITE, "a", "k"))
            users = "other", "owner", "root"
            logins = [(user, root.login(user)) for user in users]  # The learner joins later.
            learner = Member(cluster, "learner")
            cluster.members.append(learner)
            await_condition("a learner", lambda: isinstance(root.ask("Cluster/MemberAdd", learner.peer_url, True), bytes))
            start(learner, "--initial-cluster-state=existing")
            learner.await_log("ready to serve")
            if not with_jwt:
                logins += [("nobody", Client(None)), ("forger", Client(None, "x")),
                           *((user, Client(None, tls=ca.context(ca.issue(user)))) for user in users)]
            self.assertGreater(len(list(all_methods())), 55)
            for alarm, member, (user, client), path in itertools.product((0, 1, 2), cluster.members, logins, all_methods()):
                self.check_method(root, alarm, user, client.at(member), path)

    def check_method(self, root, alarm, user, client, path):
        name = "Health/Watch" if path.endswith("Health/Watch") else path.rpartition("/")[2]
        refused = name not in OPEN and {
            "nobody": ANONYMOUS, "forger": INVALID, "root": None,
            "owner": name not in FOR_ANY_USER | BY_KEYS.keys() and DENIED,
            "other": name not in FOR_ANY_USER and DENIED}[user]
        if name == "AuthDisable" and not refused:
            return
        if getattr(self, "prepared", None) != alarm:
            for action in (2, 2), (2, 1):
                root.do("Maintenance/Alarm", action[0], self.leader_id(root), action[1])
            root.ask("Lease/LeaseGrant", 1000, 7)
            root.do("KV/Txn", f2=message(f2=message("k/7", "", 7)))
            root.do("Maintenance/Alarm", 1, self.leader_id(root), alarm)
            root.at(root.member.cluster.members[0]).do("Auth/AuthStatus")
            root.at(root.member.cluster.members[1]).do("Auth/AuthStatus")
        self.prepared = None if name == "LeaseRevoke" and not refused else alarm
        request = OTHER_REQUESTS.get(name, BY_KEYS.get(name, b""))
        answer = refusal(client, path, request)
        where = f"{path} by {user} at {client.member.name} with alarm {alarm}"
        if not refused:
            self.assertNotIn(answer, (ANONYMOUS, INVALID, DENIED), where)
        elif not (client.member.name == "learner" and answer == "etcdserver: rpc not supported for learner"):
            self.assertEqual(answer, "election: observe closed early" if (name, user) == ("Observe", "other") else refused, where)

    @staticmethod
    def leader_id(root):
        return root.do("Maintenance/Status")[4]

    def test_a_token_holds_on_all_members_until_the_user_changes(self):
        with Cluster(3, FLAGS) as cluster:
            leader = cluster.start().leader()
            late = next(member for member in cluster.members if member is not leader)
            Client(leader).add_user("ann", (READWRITE, "k"))
            late.signal(signal.SIGSTOP)
            root = Client(leader).enable()
            ann = root.login("ann")
            late.signal(signal.SIGCONT)
            self.assertEqual(ann.at(late).ask("KV/Range", "secret", f7=True), DENIED)
            root.add_user("bob")
            for member in cluster.members:
                member.kill()
            for member in cluster.members:
                member.start()
            for member in cluster.members:
                member.await_log("ready to serve", 2)
                ann.at(member).do("KV/Put", "k", "v")

            def change_and_check(change):
                before = root.login("ann")
                change()
                for member in cluster.members:
                    self.assertEqual(before.at(member).ask("KV/Range", "k"), INVALID)

            change_and_check(lambda: root.do("Auth/UserChangePassword", "ann", "ann-password"))
            change_and_check(lambda: (root.do("Auth/UserDelete", "ann"), root.do("Auth/UserAdd", "ann", "ann-password")))
            change_and_check(lambda: (root.do("Auth/AuthDisable"), Client(late).do("Auth/AuthEnable")))
            for member in cluster.members:
                if member is not late:
                    member.kill()
            Client(late).login("root").do("/kvd.v1.Admin/RecoverPlan")  # A login needs no quorum.

    def test_an_old_disk_makes_no_valid_token_after_a_removal_or_an_hour(self):
        for event in "removal", "hour":
            with self.subTest(event), Cluster(3, [*FLAGS, "--auth-token-ttl=10000"]) as cluster:
                library, behind = cluster.folder / "clock_step.so", cluster.folder / "behind"
                subprocess.run(["cc", "-shared", "-fPIC", "-o", library, HERE / "clock_step.c"], check=True)
                behind.touch()
                stepped = ["env", f"LD_PRELOAD={library}", f"CLOCK_STEP={behind}"]
                for member in cluster.members:
                    member.start(prefix=stepped)
                old = cluster.leader()
                others = [member for member in cluster.members if member is not old]
                honest = Client(old).enable()
                old_id = dict(fields_of(honest.do("Maintenance/Status")[1]))[2]
                old.await_log("a new key for signing tokens")
                for member in cluster.members:
                    member.kill()
                old.start(prefix=stepped)
                thief = await_condition("a login", lambda: try_login(old))  # No other member hears of it.
                old.kill()
                starts = {member: member.log().count("ready to serve") for member in others}
                for member in others:
                    member.start(prefix=stepped)
                for member in others:
                    member.await_log("ready to serve", starts[member] + 1)

                def answers(client):
                    return [client.at(member).ask("KV/Range", "k") for member in others]

                def accepted(client):
                    return all(isinstance(answer, bytes) for answer in answers(client))

                self.assertTrue(accepted(thief))  # As every token from a login without a quorum.
                if event == "hour":
                    behind.unlink()
                    await_condition("a new key", lambda: INVALID in answers(thief))
                else:
                    await_condition("the removal", lambda: isinstance(
                        honest.at(others[0]).ask("Cluster/MemberRemove", old_id), bytes))
                self.assertTrue(accepted(honest))
                self.assertEqual(answers(thief), [INVALID] * 2)
                await_condition("a new key", lambda: any("a new key for signing" in each.log() for each in others))
                self.assertTrue(accepted(honest))

    def test_a_member_that_starts_alone_does_not_forget_that_users_are_enabled(self):
        with Cluster(3, FLAGS) as cluster:
            cluster.start().kvctl("put", "secret", "value")
            alone = cluster.leader()
            # A backup makes the member write its state, with the key and without users.
            cluster.kvctl("snapshot", "save", str(cluster.folder / "backup"), endpoints=alone.endpoint)
            Client(alone).enable()
            for member in cluster.members:
                member.kill()
            alone.start()
            alone.await_log("waiting for a leader")
            self.assertEqual(Client(alone).ask("KV/Range", "secret", f7=True), ANONYMOUS)

    def test_a_member_that_is_behind_lets_no_stranger_change_the_members(self):
        with Cluster(3, FLAGS) as cluster:
            leader = cluster.start().leader()
            late = next(member for member in cluster.members if member is not leader)
            others = [member for member in cluster.members if member is not late]
            late.stop()
            Client(leader).enable()
            for member in others:
                member.signal(signal.SIGSTOP)
            late.start()
            await_condition("the client port", lambda: cluster.kvctl(
                "get", "k", "--consistency=s", endpoints=late.endpoint, check=False).returncode == 0)
            with Client(late).open("Cluster/MemberAdd", message("http://127.0.0.1:1", True)) as connection:
                for member in others:
                    member.signal(signal.SIGCONT)
                self.assertIsInstance(connection.read_answer(), str)  # Refused, or no leader yet.

    def test_a_watch_ends_when_its_user_loses_the_right(self):
        with Cluster(3, FLAGS) as cluster:
            root = Client(cluster.start().members[0]).enable()
            root.add_user("ann", (READ, "a", "c"), (READ, "c"), (WRITE, "c", "\0"))
            ann = root.login("ann").at(cluster.members[1])
            self.assertEqual(refusal(ann, "Watch/Watch", message(message("c", "\0"))), DENIED)
            lost, kept = (self.enterContext(ann.open("Watch/Watch", message(message(key)))) for key in "ac")
            for watch in lost, kept:
                self.assertNotIn(4, dict(fields_of(watch.read_answer())))
            root.do("Auth/RoleRevokePermission", "ann", "a", "c")
            for key in "ac":
                root.do("KV/Put", key, "later")
            self.assertEqual(dict(fields_of(lost.read_answer()))[6].decode(), DENIED)
            self.assertIn(b"later", kept.read_answer())
            root.do("Auth/UserDelete", "ann")  # Also without an event.
            self.assertEqual(dict(fields_of(kept.read_answer()))[6].decode(), DENIED)

    def test_an_open_stream_takes_no_request_after_its_jwt_has_expired(self):
        for with_jwt in True, False:
            with self.subTest(with_jwt=with_jwt), Cluster(1, [*FLAGS, "--auth-token-ttl=3"]) as cluster:
                if with_jwt:
                    key = write_secret(cluster.folder / "key")
                    cluster.flags.append(f"--auth-token=jwt,sign-method=HS256,priv-key={key},ttl=4s")
                member = cluster.start().members[0]
                Client(member).enable().do("Lease/LeaseGrant", 1000, 7)
                root = Client(member).login("root")
                create = message(message("k"))
                watch = self.enterContext(root.open("Watch/Watch", create))
                renewals = self.enterContext(root.open("Lease/LeaseKeepAlive", message(7), close=False))
                self.assertNotIn(4, dict(fields_of(watch.read_answer())))
                self.assertIsInstance(renewals.read_answer(), bytes)
                end = time.time() + 4
                await_condition("the token to expire", lambda: time.time() > end)
                self.assertEqual(root.ask("KV/Range", "k"), INVALID)

                Client(member).login("root").do("KV/Put", "k", "later")
                self.assertIn(b"later", watch.read_answer())
                reason = dict(fields_of(ask_again(watch, create))).get(6, b"").decode()
                self.assertEqual(reason, f"rpc error: code = Unauthenticated desc = {INVALID}" if with_jwt else "")
                self.assertEqual(ask_again(renewals, message(7)) == INVALID, with_jwt)

    def test_json_needs_the_same_rights(self):
        with Cluster(1, FLAGS) as cluster:
            member = cluster.start().members[0]
            Client(member).enable().add_user("ann", (READ, "k"))
            client = self.enterContext(JsonClient(member.endpoint))
            ann = client.call("auth/authenticate", name="ann", password="ann-password")["token"]
            for token, path, expected in (
                    ("", "kv/range", (400, ANONYMOUS)), ("x", "kv/range", (401, INVALID)),
                    (ann, "kv/range", (200, None)), (f"Bearer {ann}", "kv/range", (200, None)),
                    (ann, "kv/put", (403, DENIED)), (ann, "auth/user/list", (403, DENIED))):
                response = client.ask(f"/v3/{path}", {"key": b64("k")}, headers={"Authorization": token})
                self.assertEqual((response.status, json.load(response).get("message")), expected)
            watch = client.ask("/v3/watch", {"create_request": {"key": b64("k")}})
            self.assertIn(ANONYMOUS, next_result(watch)["cancel_reason"])

    def test_jwt(self):
        with Cluster(1, FLAGS) as cluster:
            member = cluster.members[0]
            ca = Authority(cluster.folder / "ca")
            old, new, curve = ca.issue("old", kind=RSA), ca.issue("new", kind=RSA), ca.issue("curve")

            def restart(options):
                starts = member.log().count("ready to serve")
                member.stop()
                member.start(f"--auth-token=jwt,{options}")
                member.await_log("ready to serve", starts + 1)
                return Client(member).login("root")

            cluster.start()
            member.await_log("ready to serve")
            Client(member).enable()
            for method, pair in ("ES256", curve), ("HS512", curve), ("PS384", old), ("RS256", old):
                before = restart(f"sign-method={method},priv-key={pair.key},ttl=1h")
                before.do("KV/Put", "k")
            restart(f"sign-method=RS256,priv-key={new.key},pub-key={new.cert},pub-key={old.cert}").do("KV/Put", "k")
            before.do("KV/Put", "k")
            claims = {"username": "root", "revision": 4, "exp": time.time() + 3600}
            Client(member, jwt(claims, "-sign", new.key)).do("KV/Put", "k")
            for token in (jwt(claims, algorithm="none"), jwt(claims), jwt(claims, "-sign", curve.key),
                          jwt(claims, "-sign", new.key, algorithm="RS512"),
                          jwt(claims, "-hmac", new.cert.read_text(), algorithm="HS256"),
                          *(jwt(claims | change, "-sign", new.key) for change in (
                              {"exp": 1}, {"nbf": time.time() + 3000}, {"revision": 1}, {"revision": "4"},
                              {"username": None}, {"username": "stranger"})), jwt({}, "-sign", new.key)):
                self.assertEqual(Client(member, token).ask("KV/Range", "k"), INVALID, token)

    def test_members_enable_users_and_follow_the_password_file(self):
        with Cluster(3, FLAGS) as cluster:
            file = cluster.folder / "password"
            file.write_text("")
            for member in cluster.members:
                member.start(f"--auth-root-password-file={file}")
            member.await_log("ready to serve")
            nobody = Client(member)
            self.assertIn("users are not enabled yet", nobody.ask("Auth/UserAdd", "intruder"))
            for password in "first", "second":
                file.write_text(password + "\n")
                await_condition("the password", lambda: isinstance(nobody.ask("Auth/Authenticate", "root", password), bytes))
            self.assertEqual(nobody.ask("KV/Range", "k"), ANONYMOUS)
            root = nobody.login("root", "second")
            self.assertIn("cannot be disabled", root.ask("Auth/AuthDisable"))
            self.assertIn("in that file", root.ask("Auth/UserChangePassword", "root", "x"))
            self.assertEqual(root.do("Auth/AuthStatus")[3], 3)

    def test_administrative_calls_and_failed_logins_are_logged(self):
        with Cluster(1, FLAGS) as cluster:
            member = cluster.start().members[0]
            root = Client(member).enable()
            root.add_user("eve", (WRITE, "a", "b"))
            root.login("eve").ask("Auth/UserGrantRole", "eve", "root")
            root.ask("Auth/Authenticate", "eve", "wrong")
            root.ask("Auth/Authenticate", 'x"\naudit: \x1b[2J\u2028' + "x" * 100_000, "wrong")
            root.do("Auth/UserGrantRole", "eve", "root")
            root.do("Auth/RoleAdd", "a\r\n{name}")
            root.ask("Cluster/MemberRemove", 0xabc)
            root.ask("Cluster/MemberUpdate", 0xabc, "http://a\n:1")
            root.do("Maintenance/Alarm")
            root.do("Maintenance/Snapshot")
            root.do("Auth/AuthDisable")
            member.await_log("disable authentication")
            lines = [line.partition("audit: ")[2] for line in member.log().splitlines() if "audit: " in line]
            by_root = 'user "root" from 127.0.0.1 called'
            self.assertEqual([re.sub(r"x{99,}|(?<=: failed).*", "", line) for line in lines[3:]], [
                "a client without a valid login from 127.0.0.1 called Auth/AuthEnable to enable authentication: done",
                f'{by_root} Auth/UserAdd to add user "eve": done',
                f'{by_root} Auth/RoleAdd to add role "eve": done',
                f'{by_root} Auth/RoleGrantPermission to grant role "eve" WRITE on key "a" with range end "b": done',
                f'{by_root} Auth/UserGrantRole to grant role "eve" to user "eve": done',
                f'user "eve" from 127.0.0.1 called Auth/UserGrantRole: refused: {DENIED}',
                'the login of user "eve" from 127.0.0.1 failed: wrong password',
                r'the login of user "x\"\naudit: \x1b[2J\xe2\x80\xa8"... (100017 bytes) from 127.0.0.1 failed: '
                "the user does not exist",
                f'{by_root} Auth/UserGrantRole to grant role "root" to user "eve": done',
                by_root + r' Auth/RoleAdd to add role "a\r\n{name}": done',
                f"{by_root} Cluster/MemberRemove to remove member abc: failed",
                by_root + r' Cluster/MemberUpdate to move member abc to ["http://a\n:1"]: failed',
                f"{by_root} Maintenance/Snapshot to download a backup: started",
                f"{by_root} Auth/AuthDisable to disable authentication: done"])

    def test_every_change_is_logged_but_failed_logins_have_a_rate_limit(self):
        with Cluster(1, FLAGS) as cluster:
            member = cluster.start().members[0]
            root = Client(member).enable()
            began = time.monotonic()
            for number in range(50):
                root.ask("Auth/Authenticate", "root", "wrong")
                root.do("Auth/RoleAdd", f"r{number}")
            member.await_log('add role "r[0-9]+": done', 50)
            logged = member.log().count("failed: wrong password")
            self.assertLessEqual(logged, 11 + time.monotonic() - began)
            if logged < 50:
                member.await_log("further failed logins that were not logged")

    def test_secrets_are_in_no_log_metric_error_or_file(self):
        with Cluster(1, [*FLAGS, "--log-level=debug"]) as cluster:
            member = cluster.start().members[0]
            root = Client(member).enable()
            root.do("Auth/UserAdd", "ann", "canary-password")
            root.do("Auth/UserAdd", "bob", "canary-password", message(True))
            root.do("Auth/UserChangePassword", "ann", "canary-password-2")
            root.do("KV/Put", "canary-key", "canary-value")
            ann = root.login("ann", "canary-password-2")
            said = [ann.ask("KV/Put", "canary-key", "canary-value"), ann.ask("Auth/Authenticate", "ann", "canary-password"),
                    root.ask("Auth/UserAdd", "x", "canary-password\0"), root.ask("Auth/UserAdd", "x", "canary-password" * 5),
                    root.ask("Auth/UserAdd", "x", b"canary-password\xff"), Client(member, "canary").ask("KV/Range", "k")]
            cluster.kvctl("--user=root:root-password", "snapshot", "save", str(cluster.folder / "backup"))
            with urllib.request.urlopen(f"http://127.0.0.1:{member.admin_port}/metrics") as metrics:
                said += [metrics.read().decode(), member.log()]
            for secret in "canary", ann.token.decode(), root.token.decode():
                self.assertNotIn(secret, json.dumps(said))
            member.kill()
            stored = b"".join(path.read_bytes() for path in cluster.folder.rglob("*") if path.is_file())
            self.assertIn(b"canary-value", stored)
            self.assertNotIn(b"-password", stored)

    def test_a_token_ends_unless_some_member_sees_it_used(self):
        with Cluster(3, [*FLAGS, "--auth-token-ttl=8"]) as cluster:
            root = Client(cluster.start().members[0]).enable()
            root.add_user("ann", (READ, "k"))
            unused = root.login("ann")
            end = time.time() + 8 * 1.1
            await_condition("the TTL to pass", lambda: root.do("KV/Range", "k") and time.time() > end)
            for member in cluster.members:
                root.at(member).do("KV/Range", "k")
                self.assertEqual(unused.at(member).ask("KV/Range", "k"), INVALID)

    def test_a_restore_keeps_the_users_and_ends_their_tokens(self):
        with Cluster(1, FLAGS) as old, Cluster(1, FLAGS) as new:
            root, member = Client(old.start().members[0]).enable(), new.members[0]
            old.kvctl("--user=root:root-password", "snapshot", "save", old.folder / "backup")
            new.kvctl("snapshot", "restore", old.folder / "backup", f"--data-dir={member.data_dir}")
            member.start()
            member.await_log("ready to serve")
            self.assertEqual(Client(member).ask("KV/Range", "k"), ANONYMOUS)
            Client(member).login("root").do("KV/Range", "k")
            self.assertEqual(root.at(member).ask("KV/Range", "k"), INVALID)


if __name__ == "__main__":
    unittest.main()
