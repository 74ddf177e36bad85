"""Tests users, roles and tokens.

golden/users.txt was recorded from etcd 3.7. KVD_REWRITE=1 records it again.
"""

import contextlib
import itertools
import json
import os
import pathlib
import random
import re
import signal
import time
import urllib.request

import pytest
from google.protobuf.message import Message

from kvdtest.certificates import RSA, Authority, write_secret
from kvdtest.cluster import Cluster, Member, await_condition
from kvdtest.environment import ROOT
from kvdtest.faults import with_clock_step
from kvdtest.grpc_client import field
from kvdtest.json_client import JsonClient, b64, next_result
from kvdtest.metrics import metric
from kvdtest.programs import require_program
from kvdtest.protos import etcd
from kvdtest.users import ANONYMOUS, DENIED, INVALID, READ, READWRITE, WRITE, Client, ask_again, jwt

HERE = pathlib.Path(__file__).resolve().parent
FLAGS = ["--bcrypt-cost=4"]
OPEN = {"Authenticate", "AuthStatus", "Check", "ServerReflectionInfo", "Health/Watch"}
# The last three leave out what the user may not read; browse_test.py checks that.
FOR_ANY_USER = {"LeaseGrant", "MemberList", "Status", "NodeStatus", "ClusterStatus", "Children", "Leases", "Locks"}
FOR_ANY_USER.add("LeaseLeases")  # lease_owners_test.py checks what it leaves out.
FOR_ANY_USER.add("Search")  # browse_test.py checks what it leaves out.
FOR_ANY_USER |= {"GrantLease", "OpenSession"}  # Both users here may write some keys.
FOR_ANY_USER.add("List")  # It shows a user only the quotas of its own prefixes.
# Requests for the key k or the lease 7, which holds it. A method without a row gets an empty
# request, and must be refused to all but root.
BY_KEYS = {
    **dict.fromkeys(("Range", "RangeStream", "Put", "DeleteRange", "Get", "Delete", "Unlock", "Value"), {"key": "k"}),
    **dict.fromkeys(("Leader", "Observe"), {"name": "k"}),
    **dict.fromkeys(("Lock", "Campaign"), {"name": "k", "lease": 7}),
    **dict.fromkeys(("Proclaim", "Resign"), {"leader": {"name": "k", "key": "k/1", "rev": 1, "lease": 7}}),
    **dict.fromkeys(("LeaseRevoke", "LeaseKeepAlive"), {"ID": 7}),
    **dict.fromkeys(("Scan", "DeletePrefix"), {"prefix": "k?"}),
    "PutWithTtl": {"key": "k", "ttl_seconds": 1000},
    "GetTtl": {"key": "k"},
    "Increment": {"key": "k-count"},
    "KV/Lock": {"name": "k", "lease_id": 7},
    **dict.fromkeys(("RenewLease", "RevokeLease"), {"lease_id": 7}),
    "BatchGet": {"keys": ["k"]},
    "Batch": {"writes": [{"put": {"key": "k"}}]},
    "KV/Watch": {"key": "k"},
    "Salvage": {"key": "k"},
    "Txn": {"failure": [{"request_txn": {"success": [{"request_range": {"key": "k"}}]}}]},
    "Watch": {"create_request": {"key": "k"}},
    "LeaseTimeToLive": {"ID": 7, "keys": True},
}
OTHER_REQUESTS = {
    "Alarm": {"action": "DEACTIVATE"},
    "LeaseGrant": {"TTL": 1000},
    "GrantLease": {"ttl_seconds": 1000},
    "UserGet": {"name": "root"},
    "UserAdd": {"name": "root", "password": "x"},
}
# The beginnings of kvd.v1.KV's errors, and the equivalent errors of etcd's API.
NATIVE_ERRORS = {
    "credentials are missing": ANONYMOUS,
    "the token is invalid": INVALID,
    "permission denied": DENIED,
    "this member is a learner": "etcdserver: rpc not supported for learner",
}


def all_methods():
    for path in sorted((ROOT / "proto").rglob("*.proto")):
        text = path.read_text()
        package = re.search(r"^package (\S+);", text, re.M).group(1)
        for service, body in re.findall(r"^service (\w+) {(.*?)^}", text, re.M | re.S):
            if package != "kvd.internal":
                yield from (f"/{package}.{service}/{name}" for name in re.findall(r"rpc (\w+)", body))


def refusal(client, path, request):
    """The text of the error, also that of a refused watch; or an empty one."""
    with client.open(path, request) as connection:
        answer = connection.read_answer()
    if isinstance(answer, Message):
        reason = answer.cancel_reason if path.endswith("Watch/Watch") else ""
        return reason.rpartition("desc = ")[2]
    if path.startswith("/kvd.v1.KV/"):
        return next((error for start, error in NATIVE_ERRORS.items() if answer.startswith(start)), answer)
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
        put = {"key": key, "value": "v", "lease": pick([0, lease]), "prev_kv": flag}
        deletion = {"key": key, "range_end": end, "prev_kv": flag}
        operation = pick(
            [
                {"request_range": {"key": key, "range_end": end}},
                {"request_put": put},
                {"request_delete_range": deletion},
            ]
        )
        if dice.random() < 0.4:
            user = pick(["root"] * 8 + ["a", ""])
            frequent = [
                ("Auth/UserAdd", {"name": name, "password": f"{name}-password"}),
                ("Auth/RoleAdd", {"name": role}),
                ("Auth/UserGrantRole", {"user": name, "role": pick("rs") if name != "root" else role}),
                (
                    "Auth/RoleGrantPermission",
                    {"name": role, "perm": {"permType": pick(range(3)), "key": key, "range_end": chr(ord(key) + 1)}},
                ),
                (
                    "Auth/RoleGrantPermission",
                    {
                        "name": role,
                        "perm": {"permType": pick(range(3)), "key": "n", "range_end": "\0" if role == "s" else "a"},
                    },
                ),
                ("Auth/AuthEnable", {}),
            ]
            requests = 4 * frequent + [
                ("Auth/UserDelete", {"name": name}),
                ("Auth/RoleDelete", {"role": role}),
                ("Auth/AuthDisable", {}),
                ("Auth/UserRevokeRole", {"name": name, "role": role}),
                ("Auth/RoleGrantPermission", {"name": role}),
                ("Auth/RoleRevokePermission", {"role": role, "key": key, "range_end": end}),
                ("Auth/UserAdd", {"name": "x", "password": "x" * 73}),
                ("Auth/UserChangePassword", {"name": name, "password": f"{name}-password"}),
                ("Auth/UserList", {}),
                ("Auth/UserAdd", {"name": "cert", "password": "", "options": {"no_password": True}}),
                ("Auth/RoleList", {}),
            ]
        else:
            user = pick(["a", "b", "a", "b", "root", ""])
            requests = [
                ("KV/Range", {"key": key, "range_end": end}),
                ("KV/Put", put),
                ("KV/Put", put),
                ("KV/DeleteRange", deletion),
                ("KV/Txn", {"failure": [pick([operation, {"request_txn": {"success": [operation]}}])]}),
                ("Lease/LeaseGrant", {"TTL": 1000, "ID": lease}),
                ("Lease/LeaseGrant", {"TTL": 1000, "ID": lease}),
                ("Lease/LeaseRevoke", {"ID": lease}),
                ("Lease/LeaseKeepAlive", {"ID": lease}),
                ("Lease/LeaseTimeToLive", {"ID": lease, "keys": flag}),
                ("Lease/LeaseLeases", {}),
                ("Watch/Watch", {"create_request": {"key": key, "range_end": end}}),
                ("Auth/UserGet", {"name": name or "x"}),
                ("Auth/RoleGet", {"role": role}),
                ("Auth/AuthStatus", {}),
                ("Auth/Authenticate", {"name": pick([name, "cert"]), "password": "wrong"}),
                (pick(["Maintenance/Status", "Maintenance/Alarm", "Maintenance/HashKV", "Cluster/MemberList"]), {}),
            ]
        yield user, *pick(requests)


@pytest.mark.core
def test_random_requests_get_the_answers_of_etcd():
    golden, lines = HERE / "golden/users.txt", []
    with Cluster(1, FLAGS) as cluster:
        if os.environ.get("KVD_REWRITE"):
            cluster.program = require_program("etcd", "3.7")
        nobody = Client(cluster.start().members[0])
        for user, method, request in random_requests(1500):
            login = nobody.ask("Auth/Authenticate", name=user, password=f"{user}-password")
            client = Client(nobody.member, login.token) if isinstance(login, Message) else nobody
            with client.open(method, request) as connection:
                answer = connection.read_answer()
            if isinstance(answer, Message):
                shown = method.startswith(("Auth", "Watch"))
                answer.ClearField("header")
                answer = answer.SerializeToString() if shown else "ok"
            else:
                answer = f"{connection.headers['grpc-status']} {answer}"
            lines.append(f"{user or '-'} {method} {json.dumps(request)}: {answer}\n")
    if os.environ.get("KVD_REWRITE"):
        golden.write_text("".join(lines))
    # kvd leaves out the leases of others, where etcd refuses the whole list.
    expected = golden.read_text().replace(f"LeaseLeases {{}}: 7 {DENIED}", "LeaseLeases {}: ok").splitlines(True)
    assert [pair for pair in zip(lines, expected, strict=True) if pair[0] != pair[1]][:5] == []


@pytest.mark.parametrize("with_jwt", [False, True], ids=["simple", "jwt"])
def test_every_method_for_every_role_login_member_and_alarm(new_cluster, with_jwt):
    cluster = new_cluster(2, FLAGS)
    ca = Authority(cluster.folder / "ca")
    server = ca.issue("server")
    if with_jwt:
        cluster.flags.append(f"--auth-token=jwt,sign-method=ES256,priv-key={server.key},ttl=1h")
    cluster.flags += [
        f"--cert-file={server.cert}",
        f"--key-file={server.key}",
        "--client-cert-auth",
        f"--trusted-ca-file={ca.cert}",
    ]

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
    await_condition(
        "a learner",
        lambda: isinstance(root.ask("Cluster/MemberAdd", peerURLs=[learner.peer_url], isLearner=True), Message),
    )
    start(learner, "--initial-cluster-state=existing")
    learner.await_log("ready to serve")
    if not with_jwt:
        logins += [
            ("nobody", Client(None)),
            ("forger", Client(None, "x")),
            *((user, Client(None, tls=ca.context(ca.issue(user)))) for user in users),
        ]
    assert len(list(all_methods())) > 55
    prepared = None
    for alarm, member, (user, client), path in itertools.product((0, 1, 2), cluster.members, logins, all_methods()):
        prepared = check_method(prepared, root, alarm, user, client.at(member), path)


def check_method(prepared, root, alarm, user, client, path):
    """`prepared` is the alarm for which the cluster is prepared, or None. Returns its next value."""
    name = path.rpartition("." if path.endswith(("Health/Watch", "KV/Watch", "KV/Lock")) else "/")[2]
    refused = (
        name not in OPEN
        and {
            "nobody": ANONYMOUS,
            "forger": INVALID,
            "root": None,
            "owner": name not in FOR_ANY_USER | BY_KEYS.keys() and DENIED,
            "other": name not in FOR_ANY_USER and DENIED,
        }[user]
    )
    if name == "AuthDisable" and not refused:
        return prepared
    if prepared != alarm:
        for action in (2, 2), (2, 1):
            root.do("Maintenance/Alarm", action=action[0], memberID=leader_id(root), alarm=action[1])
        root.ask("Lease/LeaseGrant", TTL=1000, ID=7)
        root.do("KV/Txn", success=[{"request_put": {"key": "k/7", "value": "", "lease": 7}}])
        root.do("Maintenance/Alarm", action="ACTIVATE", memberID=leader_id(root), alarm=alarm)
        root.at(root.member.cluster.members[0]).do("Auth/AuthStatus")
        root.at(root.member.cluster.members[1]).do("Auth/AuthStatus")
    request = OTHER_REQUESTS.get(name, BY_KEYS.get(name, {}))
    answer = refusal(client, path, request)
    where = f"{path} by {user} at {client.member.name} with alarm {alarm}"
    if name == "RecoverPlan":  # Declared, but not served.
        assert answer.startswith("unknown method"), where
    elif not refused:
        assert answer not in (ANONYMOUS, INVALID, DENIED), where
    elif not (client.member.name == "learner" and answer == "etcdserver: rpc not supported for learner"):
        assert answer == ("election: observe closed early" if (name, user) == ("Observe", "other") else refused), where
    return None if name in ("LeaseRevoke", "RevokeLease") and not refused else alarm


def leader_id(root):
    return root.do("Maintenance/Status").leader


@pytest.mark.core
def test_a_token_holds_on_all_members_until_the_user_changes(new_cluster):
    cluster = new_cluster(3, FLAGS)
    leader = cluster.start().leader()
    late = next(member for member in cluster.members if member is not leader)
    Client(leader).add_user("ann", (READWRITE, "k"))
    late.signal(signal.SIGSTOP)
    root = Client(leader).enable()
    ann = root.login("ann")
    late.signal(signal.SIGCONT)
    assert ann.at(late).ask("KV/Range", key="secret", serializable=True) == DENIED
    root.add_user("bob")
    for member in cluster.members:
        member.kill()
    for member in cluster.members:
        member.start()
    for member in cluster.members:
        member.await_log("ready to serve", 2)
        ann.at(member).do("KV/Put", key="k", value="v")

    def change_and_check(change):
        before = root.login("ann")
        change()
        for member in cluster.members:
            assert before.at(member).ask("KV/Range", key="k") == INVALID

    change_and_check(lambda: root.do("Auth/UserChangePassword", name="ann", password="ann-password"))
    change_and_check(
        lambda: (root.do("Auth/UserDelete", name="ann"), root.do("Auth/UserAdd", name="ann", password="ann-password"))
    )
    change_and_check(lambda: (root.do("Auth/AuthDisable"), Client(late).do("Auth/AuthEnable")))
    for member in cluster.members:
        if member is not late:
            member.kill()
    Client(late).login("root").do("/kvd.v1.Admin/RecoveryFacts")  # A login needs no quorum.


@pytest.mark.parametrize("event", ["removal", "hour"])
def test_an_old_disk_makes_no_valid_token_after_a_removal_or_an_hour(new_cluster, event):
    cluster = new_cluster(3, [*FLAGS, "--auth-token-ttl=10000"])
    behind = cluster.folder / "behind"
    behind.touch()
    stepped = with_clock_step(behind)
    for member in cluster.members:
        member.start(prefix=stepped)
    old = cluster.leader()
    others = [member for member in cluster.members if member is not old]
    honest = Client(old).enable()
    old_id = honest.do("Maintenance/Status").header.member_id
    old.await_log("rotated the token signing key")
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
        return [client.at(member).ask("KV/Range", key="k") for member in others]

    def accepted(client):
        return all(isinstance(answer, Message) for answer in answers(client))

    assert accepted(thief)  # As every token from a login without a quorum.
    if event == "hour":
        behind.unlink()
        await_condition("a new key", lambda: INVALID in answers(thief))
    else:
        await_condition(
            "the removal", lambda: isinstance(honest.at(others[0]).ask("Cluster/MemberRemove", ID=old_id), Message)
        )
    assert accepted(honest)
    assert answers(thief) == [INVALID] * 2
    await_condition("a new key", lambda: any("token signing key" in each.log() for each in others))
    assert accepted(honest)


def test_a_member_that_starts_alone_does_not_forget_that_users_are_enabled(new_cluster):
    cluster = new_cluster(3, FLAGS)
    cluster.start().kvctl("put", "secret", "value")
    alone = cluster.leader()
    # A backup makes the member write its state, with the key and without users.
    cluster.kvctl("snapshot", "save", str(cluster.folder / "backup"), endpoints=alone.endpoint)
    Client(alone).enable()
    for member in cluster.members:
        member.kill()
    alone.start()
    alone.await_log("waiting for a leader")
    assert Client(alone).ask("KV/Range", key="secret", serializable=True) == ANONYMOUS


def test_a_member_that_is_behind_lets_no_stranger_change_the_members(new_cluster):
    cluster = new_cluster(3, FLAGS)
    leader = cluster.start().leader()
    late = next(member for member in cluster.members if member is not leader)
    others = [member for member in cluster.members if member is not late]
    late.stop()
    Client(leader).enable()
    for member in others:
        member.signal(signal.SIGSTOP)
    late.start()
    await_condition(
        "the client port",
        lambda: (
            cluster.kvctl(
                "get", "k", "--count-only", "--consistency=s", endpoints=late.endpoint, check=False
            ).returncode
            == 0
        ),
    )
    with Client(late).open(
        "Cluster/MemberAdd", etcd.MemberAddRequest(peerURLs=["http://127.0.0.1:1"], isLearner=True)
    ) as connection:
        for member in others:
            member.signal(signal.SIGCONT)
        assert isinstance(connection.read_answer(), str)  # Refused, or no leader yet.
    await_condition("a login", lambda: try_login(late))
    assert len(Client(late).login("root").do("Cluster/MemberList", linearizable=True).members) == 3


@pytest.mark.core
def test_a_watch_ends_when_its_user_loses_the_right(new_cluster, stack):
    cluster = new_cluster(3, FLAGS)
    root = Client(cluster.start().members[0]).enable()
    root.add_user("ann", (READ, "a", "c"), (READ, "c"), (WRITE, "c", "\0"))
    ann = root.login("ann").at(cluster.members[1])
    assert refusal(ann, "Watch/Watch", etcd.WatchRequest(create_request={"key": "c", "range_end": "\0"})) == DENIED
    lost, kept = (
        stack.enter_context(ann.open("Watch/Watch", etcd.WatchRequest(create_request={"key": key}))) for key in "ac"
    )
    for watch in lost, kept:
        assert not watch.read_answer().canceled
    root.do("Auth/RoleRevokePermission", role="ann", key="a", range_end="c")
    for key in "ac":
        root.do("KV/Put", key=key, value="later")
    assert lost.read_answer().cancel_reason == DENIED
    assert kept.read_answer().events[0].kv.value == b"later"
    root.do("Auth/UserDelete", name="ann")  # Also without an event.
    assert kept.read_answer().cancel_reason == DENIED


@pytest.mark.parametrize("with_jwt", [True, False])
def test_an_open_stream_takes_no_request_after_its_jwt_has_expired(new_cluster, stack, with_jwt):
    cluster = new_cluster(1, [*FLAGS, "--auth-token-ttl=3"])
    if with_jwt:
        key = write_secret(cluster.folder / "key")
        cluster.flags.append(f"--auth-token=jwt,sign-method=HS256,priv-key={key},ttl=4s")
    member = cluster.start().members[0]
    Client(member).enable().do("Lease/LeaseGrant", TTL=1000, ID=7)
    root = Client(member).login("root")
    create = etcd.WatchRequest(create_request={"key": "k"})
    watch = stack.enter_context(root.open("Watch/Watch", create))
    renewals = stack.enter_context(root.open("Lease/LeaseKeepAlive", etcd.LeaseKeepAliveRequest(ID=7), close=False))
    assert not watch.read_answer().canceled
    assert isinstance(renewals.read_answer(), Message)
    end = time.time() + 4
    await_condition("the token to expire", lambda: time.time() > end)
    assert root.ask("KV/Range", key="k") == INVALID

    Client(member).login("root").do("KV/Put", key="k", value="later")
    assert watch.read_answer().events[0].kv.value == b"later"
    reason = ask_again(watch, create).cancel_reason
    assert reason == (f"rpc error: code = Unauthenticated desc = {INVALID}" if with_jwt else "")
    assert (ask_again(renewals, etcd.LeaseKeepAliveRequest(ID=7)) == INVALID) == with_jwt


@pytest.mark.core
def test_json_needs_the_same_rights(new_cluster, stack):
    cluster = new_cluster(1, FLAGS)
    member = cluster.start().members[0]
    Client(member).enable().add_user("ann", (READ, "k"))
    client = stack.enter_context(JsonClient(member.endpoint))
    ann = client.call("auth/authenticate", name="ann", password="ann-password")["token"]
    for token, path, expected in (
        ("", "kv/range", (400, ANONYMOUS)),
        ("x", "kv/range", (401, INVALID)),
        (ann, "kv/range", (200, None)),
        (f"Bearer {ann}", "kv/range", (200, None)),
        (ann, "kv/put", (403, DENIED)),
        (ann, "auth/user/list", (403, DENIED)),
    ):
        response = client.ask(f"/v3/{path}", {"key": b64("k")}, headers={"Authorization": token})
        assert (response.status, json.load(response).get("message")) == expected
    watch = client.ask("/v3/watch", {"create_request": {"key": b64("k")}})
    assert ANONYMOUS in next_result(watch)["cancel_reason"]


@pytest.mark.core
def test_jwt(new_cluster):
    cluster = new_cluster(1, FLAGS)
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
        before.do("KV/Put", key="k")
    restart(f"sign-method=RS256,priv-key={new.key},pub-key={new.cert},pub-key={old.cert}").do("KV/Put", key="k")
    before.do("KV/Put", key="k")
    claims = {"username": "root", "revision": 4, "exp": time.time() + 3600}
    Client(member, jwt(claims, "-sign", new.key)).do("KV/Put", key="k")
    for token in (
        jwt(claims, algorithm="none"),
        jwt(claims),
        jwt(claims, "-sign", new.key, crit=["only-reads"]),
        jwt(claims, "-sign", curve.key),
        jwt(claims, "-sign", new.key, algorithm="RS512"),
        jwt(claims, "-hmac", new.cert.read_text(), algorithm="HS256"),
        *(
            jwt(claims | change, "-sign", new.key)
            for change in (
                {"exp": 1},
                {"nbf": time.time() + 3000},
                {"revision": 1},
                {"revision": "4"},
                {"username": None},
                {"username": "stranger"},
            )
        ),
        jwt({}, "-sign", new.key),
    ):
        assert Client(member, token).ask("KV/Range", key="k") == INVALID, token
    restart(f"sign-method=RS256,priv-key={new.key}")
    for old_holder in before, Client(member, jwt(claims, "-sign", old.key)):
        assert old_holder.ask("KV/Range", key="k") == INVALID


def test_members_enable_users_and_follow_the_password_file(new_cluster):
    cluster = new_cluster(3, FLAGS)
    file = cluster.folder / "password"
    file.write_text("")
    for member in cluster.members:
        member.start(f"--auth-root-password-file={file}")
    member.await_log("ready to serve")
    nobody = Client(member)
    assert "to enable authentication" in nobody.ask("Auth/UserAdd", name="intruder")
    for password in "first", "second":
        file.write_text(password + "\n")
        await_condition(
            "the password", lambda: isinstance(nobody.ask("Auth/Authenticate", name="root", password=password), Message)
        )
    assert nobody.ask("KV/Range", key="k") == ANONYMOUS
    root = nobody.login("root", "second")
    assert "cannot be disabled" in root.ask("Auth/AuthDisable")
    assert "in that file" in root.ask("Auth/UserChangePassword", name="root", password="x")
    assert root.do("Auth/AuthStatus").authRevision == 3


def test_administrative_calls_and_failed_logins_are_logged(new_cluster):
    cluster = new_cluster(1, FLAGS)
    member = cluster.start().members[0]
    root = Client(member).enable()
    root.add_user("eve", (WRITE, "a", "b"))
    root.login("eve").ask("Auth/UserGrantRole", user="eve", role="root")
    root.ask("Auth/Authenticate", name="eve", password="wrong")
    root.ask("Auth/Authenticate", name='x"\naudit: \x1b[2J\u2028' + "x" * 8000, password="wrong")
    root.do("Auth/UserGrantRole", user="eve", role="root")
    root.do("Auth/RoleAdd", name="a\r\n{name}")
    root.ask("Cluster/MemberRemove", ID=0xABC)
    root.ask("Cluster/MemberUpdate", ID=0xABC, peerURLs=["http://a\n:1"])
    root.do("Maintenance/Alarm")
    root.do("Maintenance/Snapshot")
    root.do("Auth/AuthDisable")
    member.await_log("disable authentication")
    lines = [line.partition("audit: ")[2] for line in member.log().splitlines() if "audit: " in line]
    by_root = 'user "root" from 127.0.0.1 called'
    assert [re.sub(r"x{99,}|(?<=: failed).*", "", line) for line in lines[3:]] == [
        "an unauthenticated client from 127.0.0.1 called Auth/AuthEnable to enable authentication: done",
        f'{by_root} Auth/UserAdd to add user "eve": done',
        f'{by_root} Auth/RoleAdd to add role "eve": done',
        f'{by_root} Auth/RoleGrantPermission to grant role "eve" WRITE on key "a" with range end "b": done',
        f'{by_root} Auth/UserGrantRole to grant role "eve" to user "eve": done',
        f'user "eve" from 127.0.0.1 called Auth/UserGrantRole: rejected: {DENIED}',
        'authentication failed for user "eve" from 127.0.0.1: wrong password',
        r'authentication failed for user "x\"\naudit: \x1b[2J\xe2\x80\xa8"... (8017 bytes) from 127.0.0.1: '
        "the user does not exist",
        f'{by_root} Auth/UserGrantRole to grant role "root" to user "eve": done',
        by_root + r' Auth/RoleAdd to add role "a\r\n{name}": done',
        f"{by_root} Cluster/MemberRemove to remove member abc: failed",
        by_root + r' Cluster/MemberUpdate to move member abc to ["http://a\n:1"]: failed',
        f"{by_root} Maintenance/Snapshot to download a backup: started",
        f"{by_root} Auth/AuthDisable to disable authentication: done",
    ]


def test_every_change_is_logged_but_failed_logins_have_a_rate_limit(new_cluster):
    cluster = new_cluster(1, FLAGS)
    member = cluster.start().members[0]
    root = Client(member).enable()
    began = time.monotonic()
    for number in range(50):
        root.ask("Auth/Authenticate", name="root", password="wrong")
        root.do("Auth/RoleAdd", name=f"r{number}")
    member.await_log('add role "r[0-9]+": done', 50)
    logged = member.log().count(": wrong password")
    assert logged <= 11 + time.monotonic() - began
    if logged < 50:
        member.await_log("more failed login attempts were not logged")


@pytest.mark.core
def test_secrets_are_in_no_log_metric_error_or_file(new_cluster):
    cluster = new_cluster(1, [*FLAGS, "--log-level=debug"])
    member = cluster.start().members[0]
    root = Client(member).enable()
    root.do("Auth/UserAdd", name="ann", password="canary-password")
    root.do("Auth/UserAdd", name="bob", password="canary-password", options={"no_password": True})
    root.do("Auth/UserChangePassword", name="ann", password="canary-password-2")
    root.do("KV/Put", key="canary-key", value="canary-value")
    ann = root.login("ann", "canary-password-2")
    invalid_utf8 = field(1, "x") + field(2, b"canary-password\xff")
    said = [
        ann.ask("KV/Put", key="canary-key", value="canary-value"),
        ann.ask("Auth/Authenticate", name="ann", password="canary-password"),
        root.ask("Auth/UserAdd", name="x", password="canary-password\0"),
        root.ask("Auth/UserAdd", name="x", password="canary-password" * 5),
        refusal(root, "Auth/UserAdd", invalid_utf8),
        Client(member, "canary").ask("KV/Range", key="k"),
    ]
    cluster.kvctl("--user=root:root-password", "snapshot", "save", str(cluster.folder / "backup"))
    with urllib.request.urlopen(f"http://127.0.0.1:{member.admin_port}/metrics") as metrics:
        said += [metrics.read().decode(), member.log()]
    for secret in "canary", ann.token, root.token:
        assert secret not in json.dumps(said)
    member.kill()
    stored = b"".join(path.read_bytes() for path in cluster.folder.rglob("*") if path.is_file())
    assert b"canary-value" in stored
    assert b"-password" not in stored


def test_a_token_ends_unless_some_member_sees_it_used(new_cluster):
    cluster = new_cluster(3, [*FLAGS, "--auth-token-ttl=8"])
    root = Client(cluster.start().members[0]).enable()
    root.add_user("ann", (READ, "k"))
    unused = root.login("ann")
    end = time.time() + 8 * 1.1
    await_condition("the TTL to pass", lambda: root.do("KV/Range", key="k") and time.time() > end)
    for member in cluster.members:
        root.at(member).do("KV/Range", key="k")
        assert unused.at(member).ask("KV/Range", key="k") == INVALID


@pytest.mark.parametrize("with_jwt", [True, False])
def test_tokens_work_and_expire_on_members_whose_clocks_differ(new_cluster, with_jwt):
    ttl = 3
    cluster = new_cluster(3, [*FLAGS, f"--auth-token-ttl={ttl}"])
    key = write_secret(cluster.folder / "key")
    if with_jwt:
        cluster.flags.append(f"--auth-token=jwt,sign-method=HS256,priv-key={key},ttl={ttl}s")
    ahead, right, behind = cluster.members
    skews = {ahead: 420, right: 0, behind: -420}
    for member, skew in skews.items():
        (member.folder / "skewed").touch()
        member.start(prefix=with_clock_step(member.folder / "skewed", -skew))
    cluster.await_healthy()
    Client(right).enable()

    def accepted_everywhere(issuer):
        client = Client(issuer).login("root")
        return all(isinstance(client.at(each).ask("KV/Range", key="k"), Message) for each in cluster.members) and client

    # On a slow machine, so short a token can expire before its use.
    clients = [
        await_condition(f"all members to accept a token of {issuer.name}", lambda: accepted_everywhere(issuer))
        for issuer in cluster.members
    ]

    def reported():
        status = cluster.kvctl("status", "--user=root:root-password", check=False).stderr
        found = re.findall(r"(\S+): clock skew\D+(\w+) (ahead|behind)", status)
        return sorted(found) == [(ahead.name, "7m", "ahead"), (behind.name, "7m", "behind")]

    await_condition("the status to name both clocks", reported)
    for member, skew in skews.items():
        assert metric(member, "kvd_clock_skew_seconds") == pytest.approx(skew, abs=1)
    end = time.time() + ttl * 1.1 + 0.5
    await_condition("the TTL to pass", lambda: time.time() > end)
    for client, member in itertools.product(clients, cluster.members):
        assert client.at(member).ask("KV/Range", key="k") == INVALID


def test_a_restore_keeps_the_users_and_ends_their_tokens(new_cluster):
    old = new_cluster(1, FLAGS)
    new = new_cluster(1, FLAGS)
    root, member = Client(old.start().members[0]).enable(), new.members[0]
    old.kvctl("--user=root:root-password", "snapshot", "save", old.folder / "backup")
    new.kvctl("snapshot", "restore", old.folder / "backup", f"--data-dir={member.data_dir}")
    member.start()
    member.await_log("ready to serve")
    assert Client(member).ask("KV/Range", key="k") == ANONYMOUS
    Client(member).login("root").do("KV/Range", key="k")
    assert root.at(member).ask("KV/Range", key="k") == INVALID
