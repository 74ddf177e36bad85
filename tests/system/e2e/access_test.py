"""Tests what applications, observers, web pages and callers without a login can do and see."""

import re
import shlex

import pytest
from google.protobuf.message import Message

from kvdtest.cluster import await_condition
from kvdtest.grpc_client import field
from kvdtest.json_client import JsonClient, b64
from kvdtest.users import DENIED, READ, READWRITE, Client

AS_ROOT = "--user=root:root-password"


@pytest.fixture
def root(new_cluster):
    return Client(new_cluster(1, ["--bcrypt-cost=4"]).start().members[0]).enable()


def test_one_command_adds_an_application(root):
    def add(name, prefix):
        return kvctl(AS_ROOT, "user", "add", f"{name}:{name}-password", "--prefix", prefix, check=False).stderr

    kvctl = root.member.cluster.kvctl
    assert add("shop", "/shop/") == ""
    shop = root.login("shop")
    shop.do("KV/Put", key="/shop/a", prev_kv=True)
    assert shop.ask("KV/Put", key="/shop0") == shop.ask("KV/Range", key="/shop") == DENIED
    root.do("Auth/UserDelete", name="shop")
    assert add("shop", "/shop/") == ""  # The role is left, and fits.
    root.do("Auth/UserDelete", name="shop")
    root.do("Auth/UserAdd", name="ann", password="x")

    before = root.do("Auth/AuthStatus").authRevision
    assert "already exists" in add("ann", "/ann/")
    assert "--prefix is empty" in add("all", "")
    assert "cannot be limited" in add("root", "/root/")
    advice = re.search("other permissions.*`.* (role delete .*)`", add("shop", "/other/")).group(1)
    assert root.do("Auth/AuthStatus").authRevision == before
    kvctl(AS_ROOT, *shlex.split(advice))
    assert add("shop", "/other/") == ""
    assert root.login("shop").ask("KV/Range", key="/shop/a") == DENIED


def test_an_observer_sees_the_load_but_no_value(root):
    def load():
        root.do("KV/Put", key="/shop/a", value="planted")
        return kvctl(login, "top", "--by=prefix", "--count=1").stdout

    kvctl, login = root.member.cluster.kvctl, "--user=oncall:oncall-password"
    kvctl(AS_ROOT, "user", "add", "both", "--no-password", "--observe", "--prefix=/both/")
    assert root.do("Auth/UserGet", name="both").roles == ["both", "kvd:observer"]
    kvctl(AS_ROOT, "user", "add", "oncall:oncall-password", "--observe")
    root.member.cluster.status(login)
    await_condition("the busy prefix", lambda: "/shop/" in load())
    oncall = root.login("oncall")
    assert b"planted" not in oncall.do("/kvd.v1.Admin/Activity").SerializeToString()
    for method in "KV/Range", "KV/Put", "/kvd.v1.Browse/Value":
        assert oncall.ask(method, key="/shop/a") == DENIED
    for method in "Maintenance/Snapshot", "Auth/UserList", "/kvd.v1.Admin/DebugInfo":
        assert oncall.ask(method) == DENIED

    root.do("Auth/UserRevokeRole", name="oncall", role="kvd:observer")
    # The calls of one connection share a cached login, which must not replace the check of the role.
    with oncall.open("/kvd.v1.Admin/Activity", {}) as connection:
        calls = [connection.request(connection.path, b"", extra=[("token", oncall.token)]) for _ in range(5)]
        connection.send(b"".join(calls))
        assert [connection.read_answer() for _ in range(6)] == [DENIED] * 6


def test_no_padding_enters_the_log(root):
    def is_stored(text):
        return any(text in path.read_bytes() for path in root.member.data_dir.rglob("*") if path.is_file())

    key, unknown, duplicate = field(1, "k"), field(99, "PADDING"), field(1, "PADDING")
    for method, request in (
        ("KV/Put", key + unknown),
        ("KV/Put", duplicate + key),
        ("KV/Put", key + field(3, "PADDING")),  # The lease, with the wrong type.
        ("KV/DeleteRange", duplicate + key + unknown),
        ("KV/Txn", field(2, field(4, field(3, field(2, key + unknown))))),
        ("KV/Txn", field(2, field(1, duplicate) + field(2, key))),  # The put replaces the range.
        ("KV/Compact", field(1, 2) + unknown),
        ("Lease/LeaseGrant", field(1, 100) + field(2, 7) + unknown),
        ("Lease/LeaseRevoke", field(1, 7) + unknown),
        ("Maintenance/Alarm", field(1, 2) + unknown),
        ("Maintenance/Downgrade", field(1, 1) + field(2, "3.6") + unknown),
        ("Auth/RoleAdd", key + unknown),
        ("Auth/RoleGrantPermission", key + field(2, field(2, "k") + unknown)),
        ("/kvd.v1.Quotas/Set", key + field(2, 1000) + unknown),
    ):
        with root.open(method, request) as connection:
            assert isinstance(connection.read_answer(), Message), method
        assert not is_stored(b"PADDING"), method
    root.do("KV/DeleteRange", key="PADDING")
    assert is_stored(b"PADDING")  # So the search does see the log.


def test_requests_that_can_change_nothing_stay_out_of_the_log(root):
    root.add_user("reader", (READ, "k"))
    root.do("Lease/LeaseGrant", TTL=1000, ID=7)
    root.do("KV/Put", key="k", lease=7)
    reader = root.login("reader")
    for method, request, error in (
        ("KV/Txn", {"success": [{"request_txn": {}}]}, None),
        ("KV/Txn", {"success": [{"request_txn": {"failure": [{"request_put": {"key": "k"}}]}}]}, DENIED),
        ("KV/DeleteRange", {"key": "k"}, DENIED),
        ("Maintenance/Alarm", {"action": "DEACTIVATE"}, DENIED),
        ("Lease/LeaseGrant", {"TTL": 10, "ID": 7}, "etcdserver: lease already exists"),
        ("Lease/LeaseRevoke", {"ID": 7}, DENIED),
        ("Lease/LeaseRevoke", {"ID": 8}, "etcdserver: requested lease not found"),
    ):
        before = root.do("Maintenance/Status").raftIndex
        for _ in range(10):  # The member also appends a few entries of its own.
            answer = reader.ask(method, **request)
            assert answer == error if error else isinstance(answer, Message)
        assert root.do("Maintenance/Status").raftIndex < before + 10, (method, request)
    # etcd's client takes a lease even to observe an election.
    reader.do("Lease/LeaseRevoke", ID=reader.do("Lease/LeaseGrant", TTL=1000).ID)


@pytest.mark.parametrize("cors", [None, "https://app.example", "*"])
def test_a_foreign_web_page_deletes_nothing(new_cluster, cors):
    member = new_cluster(1, [f"--cors={cors}"] if cors else []).start().members[0]
    for headers, allowed in (
        ({}, True),
        ({"Origin": f"http://{member.endpoint}"}, True),  # The console.
        ({"Origin": "https://proxy.example", "Sec-Fetch-Site": "same-origin"}, True),
        ({"Origin": "https://app.example"}, cors is not None),
        ({"Origin": "https://app.example.org"}, cors == "*"),
        ({"Origin": "null"}, cors == "*"),
        ({"Origin": "http://127.0.0.1:1", "Sec-Fetch-Site": "same-site"}, cors == "*"),
        ({"Origin": "http://evil.example:2379", "Host": "evil.example:2379"}, cors == "*"),  # DNS rebinding.
    ):
        Client(member).do("KV/Put", key="k")
        with JsonClient(member.endpoint) as page:
            response = page.ask("/v3/kv/deleterange", {"key": b64("k")}, headers=headers)
            assert (response.status, b"--cors" in response.read()) == ((200, False) if allowed else (403, True))
        assert Client(member).do("KV/Range", key="k").count == (0 if allowed else 1)


def test_a_caller_without_a_login_learns_no_name(root):
    def page(path):
        with JsonClient(root.member.endpoint) as client:
            return client.ask(path, method="GET").read().decode()

    root.add_user("planted", (READWRITE, "planted/", "planted0"))
    root.member.cluster.kvctl(AS_ROOT, "quota", "set", "planted/", "--keys=1")
    user, nobody = root.login("planted"), Client(root.member)
    user.do("KV/Put", key="planted/a", value="planted", lease=user.do("Lease/LeaseGrant", TTL=1000).ID)
    assert "quota exceeded" in user.ask("KV/Put", key="planted/b")
    await_condition("the problem", lambda: "quota" in page("/ui/cluster.json").partition('"problems"')[2])
    for path in "/ui/cluster.json", "/metrics", "/health", "/readyz?verbose":
        assert not re.findall(f".*(?:planted|{b64('plante')}).*", page(path)), path
    assert nobody.ask("KV/Put", key="planted/b") == nobody.ask("KV/Put", key="other")
    assert nobody.ask("Auth/Authenticate", name="planted") == nobody.ask("Auth/Authenticate", name="other")
