"""Errors carry their reason, outcome and facts as data, and kvctl's exit codes follow from them."""

import json
import re
import signal
import socket
import subprocess
from concurrent.futures import ThreadPoolExecutor

from kvdtest.cluster import await_condition, kvctl
from kvdtest.environment import BIN, ROOT
from kvdtest.json_client import JsonClient, b64
from kvdtest.native import KV, acquire, final, grant, rejected, write_ids
from kvdtest.users import READWRITE, WRITE, Client


def test_the_leader_and_a_follower_send_the_same_details(new_cluster):
    cluster = new_cluster(3, ["--bcrypt-cost=4", "--max-request-bytes=65536", "--max-txn-ops=4"]).start()
    anonymous = Client(cluster.leader())
    anonymous.add_user("ann", (READWRITE, "a/", "a0"), (WRITE, "q/", "q0"))
    long_key = "a/" + "k" * 16_000
    for _ in range(3):
        revision = anonymous.do(KV + "Put", key=long_key).revision
    anonymous.do("KV/Compact", revision=revision)
    cluster.kvctl("quota", "set", "q/", "--keys=1")
    anonymous.do(KV + "Put", key="q/1")
    root = anonymous.enable()
    ann = anonymous.login("ann")
    conditions = [{"key": "a/none"}, {"key": long_key, "mod_revision": 1}]
    _, fence = acquire(ann, "a/lock")
    lost = {"key": fence.key, "token": fence.token - 1, "cluster_id": fence.cluster_id}
    ids = write_ids(ann)
    skipped, used = next(ids), next(ids)
    ann.do(KV + "Increment", key="a/counter")
    cases = [
        (anonymous, KV + "Get", {"key": "a/"}, rejected("CREDENTIALS_MISSING")),
        (Client(None, "wrong"), "KV/Put", {"key": "a/"}, rejected("TOKEN_INVALID")),
        (anonymous, KV + "Authenticate", {"user": "ann"}, rejected("CREDENTIALS_REJECTED")),
        (ann, KV + "Put", {"key": "b"}, rejected("PERMISSION_DENIED")),
        (ann, KV + "Put", {}, rejected("INVALID_REQUEST")),
        (ann, KV + "Get", {"key": "a/none"}, rejected("KEY_NOT_FOUND")),
        (ann, KV + "PutWithTtl", {"key": "a/none", "keep_ttl": True}, rejected("KEY_NOT_FOUND")),
        (ann, "KV/Put", {"key": "a/", "lease": 7}, rejected("LEASE_NOT_FOUND")),
        (
            ann,
            KV + "Batch",
            {"conditions": conditions, "writes": [{"put": {"key": "a/"}}]},
            rejected("CONDITION_FAILED", condition=1, mod_revision=str(revision)),
        ),
        (ann, KV + "Get", {"key": "a/", "revision": 1}, rejected("COMPACTED", compacted_revision=str(revision))),
        (
            ann,
            KV + "Watch",
            {"key": "a/", "after_revision": 1},
            rejected("COMPACTED", compacted_revision=str(revision)),
        ),
        (ann, "KV/Range", {"key": "a/", "revision": 999}, rejected("FUTURE_REVISION")),
        (ann, KV + "BatchGet", {"keys": ["a/"] * 5}, rejected("TOO_MANY_OPERATIONS", limit="4")),
        (ann, "KV/Put", {"key": "a/" + "k" * 17_000}, rejected("REQUEST_TOO_LARGE", limit="16384")),
        (root, KV + "Put", {"key": "q/2"}, rejected("QUOTA_EXCEEDED", limit="1")),
        (ann, KV + "Put", {"key": "q/2"}, rejected("QUOTA_EXCEEDED")),  # She may not see the quota.
        (root, "Auth/UserAdd", {"name": "ann", "password": "ann-password"}, rejected("ALREADY_EXISTS")),
        (ann, KV + "Increment", {"key": long_key}, rejected("NOT_A_NUMBER")),
        (ann, KV + "Increment", {"key": "a/counter", "delta": 2**63 - 1}, rejected("OVERFLOW")),
        (ann, KV + "Increment", {"key": long_key, "write_id": used}, final("NOT_A_NUMBER")),
        (ann, KV + "Put", {"key": "a/", "write_id": skipped}, rejected("SEQUENCE_TOO_OLD")),
        (root, KV + "Put", {"key": "a/", "write_id": used}, rejected("SESSION_EXPIRED")),
        (anonymous, KV + "OpenSession", {}, rejected("CREDENTIALS_MISSING")),
        (ann, KV + "GrantLease", {}, rejected("INVALID_REQUEST")),
        (ann, KV + "RenewLease", {"lease_id": 7}, rejected("LEASE_NOT_FOUND")),
        (ann, KV + "RevokeLease", {}, rejected("INVALID_REQUEST")),
        (ann, KV + "Lock", {"name": "a/lock", "lease_id": grant(ann), "no_wait": True}, rejected("LOCK_HELD")),
        (ann, KV + "Put", {"key": "a/", "fence": lost}, rejected("LOCK_LOST")),
        (ann, KV + "Get", {"key": "a/", "cluster_id": fence.cluster_id ^ 1}, rejected("OTHER_CLUSTER")),
    ]
    for member in cluster.members:
        for client, method, fields, expected in cases:
            assert client.at(member).error(method, **fields) == expected, (member.name, method)

    with JsonClient(cluster.members[0].endpoint) as http:
        bearer = {"Authorization": f"Bearer {ann.token}"}
        too_large = rejected("REQUEST_TOO_LARGE", limit="65536")
        for size in 70_000, 2_000_000:  # The service rejects the first, and the transport the second.
            http.close()
            response = http.ask("/v3/kvd/kv/put", {"key": b64("a/"), "value": b64("v" * size)}, headers=bearer)
            assert json.loads(response.read())["details"] == too_large
        http.close()
        response = http.ask("/v3/kv/put", {"key": b64("b")}, headers=bearer)
        assert json.loads(response.getheader("Kvd-Error")) == rejected("PERMISSION_DENIED")
        assert json.loads(response.read()).keys() == {"code", "message"}


def test_a_rejected_write_and_one_that_may_apply_have_different_exit_codes(new_cluster):
    # The long election timeout keeps the leader in office while its follower is paused.
    cluster = new_cluster(2, ["--election-timeout=5000", "--heartbeat-interval=100"]).start()
    leader = cluster.leader()
    (follower,) = (member for member in cluster.members if member is not leader)

    def code(*command):
        return kvctl(*command, endpoints=leader.endpoint, timeout="1s", check=False).returncode

    assert cluster.kvctl("put", "k", "v", "--lease=7", check=False).returncode == 1
    follower.signal(signal.SIGSTOP)
    with ThreadPoolExecutor() as pool:
        writes = [("put", "k", "v"), ("put", "t", "v", "--ttl=60"), ("role", "add", "r"), ("lease", "grant", "60")]
        codes = list(pool.map(lambda command: code(*command), [*writes, ("get", "k"), ("incr", "n")]))
    follower.signal(signal.SIGCONT)
    assert codes == [10, 10, 10, 10, 2, 2]  # incr can't open its session, so it never sends the increment.
    await_condition("the write", lambda: cluster.kvctl("get", "k", check=False).stdout == "v")


# The commands that need no cluster.
OFFLINE = ("backup", "cert", "completion", "context", "hash-password", "help", "init", "options", "peer-key", "retire")
ALSO_OFFLINE = ("snapshot convert", "snapshot restore", "snapshot status", "version")
ARGUMENTS = {
    "auth token": "--user=ann:ann-password",
    "elect": "name proposal",
    "compare": "{at} {at}",
    "diff": "--rev=1",
    "erase": "--yes",
    "member add": "m --peer-urls=http://127.0.0.1:1",
    "member update": "m --peer-urls=http://127.0.0.1:1",
    "put": "k v",
    "quota set": "q --keys=1",
    "revert": "k --rev=1",
    "role grant-permission": "r read k",
    "user add": "ann:ann-password",
    "watch": "k",
    "user passwd": "ann --interactive=false",
}


def test_every_command_exits_with_2_if_the_cluster_is_unreachable(tmp_path):
    usages = re.findall(
        r"^Usage:\n  kvctl ([a-z -]+?) \[flags\](.*)", (ROOT / "docs/reference/kvctl.md").read_text(), re.M
    )
    online = {
        name: rest for name, rest in usages if not name.startswith(OFFLINE + ALSO_OFFLINE) and "<command>" not in rest
    }
    del online["import"]  # It retries for a minute, and import_test.py covers it.
    assert len(online) > 50
    with socket.socket() as unused, ThreadPoolExecutor(8) as pool:
        unused.bind(("127.0.0.1", 0))
        at = f"127.0.0.1:{unused.getsockname()[1]}"

        def run(name):
            words = ARGUMENTS.get(name, "1 " * online[name].count("<")).format(at=at).split()
            where = [] if name == "compare" else [f"--endpoints={at}"]
            stdin = "\nput k v\n\n\n" if name == "txn" else "ann-password\n"
            command = [BIN / "kvctl", *name.split(), *words, *where, "--dial-timeout=100ms", "--command-timeout=1s"]
            return subprocess.run(command, input=stdin, cwd=tmp_path, capture_output=True, text=True, check=False)

        results = dict(zip(online, pool.map(run, online), strict=True))
    assert {name: (run.returncode, run.stderr) for name, run in results.items() if run.returncode != 2} == {}
