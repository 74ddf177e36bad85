"""Tests what applications, observers, web pages and callers without a login can do and see."""

import re
import shlex
import signal
import subprocess

import pytest
from google.protobuf.message import Message

from kvdtest.certificates import Authority
from kvdtest.cluster import await_condition
from kvdtest.faults import DiskFaults
from kvdtest.grpc_client import field
from kvdtest.json_client import JsonClient, b64
from kvdtest.protos import etcd
from kvdtest.users import DENIED, INVALID, READ, READWRITE, Client, ask_again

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
    advice = re.search("different permissions.*`.* (role delete .*)`", add("shop", "/other/")).group(1)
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


@pytest.mark.namespaces
@pytest.mark.needs("ip")
def test_a_rebound_name_is_refused_on_every_address(new_cluster):
    """Docker's proxy connects from an address that is not the loopback address."""
    subprocess.run("ip link set lo up && ip address add 192.0.2.1/32 dev lo", shell=True, check=True)
    cluster = new_cluster(1)
    member = cluster.members[0]
    port = member.client_port
    member.start(f"--listen-client-urls=http://0.0.0.0:{port}", f"--advertise-client-urls=http://db1.example:{port}")
    cluster.await_healthy()
    expected = dict.fromkeys(["evil.example", "192.0.2.1.evil.example", "localhost.evil.example"], 403)
    expected |= dict.fromkeys(["localhost", "127.0.0.1", "192.0.2.1", "[fd00::1]", "db1.example"], 200)
    for host, status in expected.items():
        with JsonClient(f"192.0.2.1:{port}") as page:
            headers = {"Origin": f"http://{host}:{port}", "Host": f"{host}:{port}"}
            assert page.ask("/v3/kv/deleterange", {"key": b64("k")}, headers=headers).status == status, host


def test_no_page_of_leases_tells_a_hidden_id(root):
    root.add_user("ann")
    ann = root.login("ann")
    for lease in range(1, 121):
        (ann if lease % 2 else root).do("Lease/LeaseGrant", ID=lease, TTL=1000)
    first = ann.do("/kvd.v1.Browse/Leases")
    second = ann.do("/kvd.v1.Browse/Leases", **{"from": first.next})
    assert [lease.id for lease in [*first.leases, *second.leases]] == list(range(1, 121, 2))
    assert first.next == second.leases[0].id and not second.HasField("next")


def test_an_observer_sees_no_lease_in_the_key_of_a_lock(new_cluster):
    cluster = new_cluster(1, ["--bcrypt-cost=4", "--warning-unary-request-duration=1us"]).start()
    root = Client(cluster.members[0]).enable()
    cluster.kvctl(AS_ROOT, "user", "add", "oncall:oncall-password", "--observe")
    lease = b"694d7f0a1b2c3d4e"

    def report_for(client):
        root.do("KV/Put", key=b"jobs/%s/state" % lease)
        root.do("KV/Put", key=b"lock/" + lease)
        return client.do("/kvd.v1.Admin/Activity").SerializeToString()

    await_condition("the key in root's report", lambda: b"jobs/%s/" % lease in report_for(root))
    report = report_for(root.login("oncall"))
    assert b"jobs/*/" in report and lease not in report


def cluster_with_certificates(new_cluster):
    """Returns three members that accept passwords without TLS, their disks, root, and the user ann with TLS."""
    # After an election, a follower would need its disk. So a busy machine must not cause one.
    cluster = new_cluster(3, ["--bcrypt-cost=4", "--election-timeout=3000"])
    ca = Authority(cluster.folder / "ca")
    server = ca.issue("server")
    cluster.flags += [f"--cert-file={server.cert}", f"--key-file={server.key}"]
    cluster.flags += ["--client-cert-auth", f"--trusted-ca-file={ca.cert}"]
    disks = {member: DiskFaults(member) for member in cluster.members}
    for member, disk in disks.items():
        member.start(f"--listen-client-urls=http://{member.endpoint},https://{member.endpoint}", prefix=disk.prefix)
    root = Client(cluster.leader()).enable()
    root.add_user("ann", (READ, "k"))
    return cluster, disks, root, Client(root.member, tls=ca.context(ca.issue("ann")))


def test_the_certificate_of_a_deleted_user_changes_no_lease(new_cluster):
    _, _, root, ann = cluster_with_certificates(new_cluster)
    root.do("Lease/LeaseGrant", ID=7, TTL=1000)
    renewal = etcd.LeaseKeepAliveRequest(ID=7)
    with ann.open("Lease/LeaseKeepAlive", renewal, close=False) as stream:
        assert stream.read_answer().TTL == 1000
        root.do("Auth/UserDelete", name="ann")
        assert ask_again(stream, renewal) == DENIED
    for method, lease in ("LeaseGrant", 8), ("LeaseRevoke", 7), ("LeaseKeepAlive", 7):
        assert ann.ask(f"Lease/{method}", ID=lease) == DENIED
    before = root.do("Maintenance/Status").raftIndex
    for _ in range(10):  # The member also appends a few entries of its own.
        assert ann.ask("/v3lockpb.Lock/Lock", name="k") == DENIED
    assert root.do("Maintenance/Status").raftIndex < before + 10
    # These are the calls of `etcdctl endpoint health` and `endpoint status`.
    assert ann.ask("KV/Range", key="health") == DENIED
    ann.do("Maintenance/Alarm")
    ann.do("Maintenance/Status")


def test_a_deleted_user_gets_nothing_from_a_follower_whose_disk_hangs(new_cluster):
    cluster, disks, root, ann = cluster_with_certificates(new_cluster)
    slow = next(member for member in cluster.members if member is not root.member)
    Client(slow).login("ann").do("KV/Range", key="k")
    root.add_user("carl")
    root.do("Lease/LeaseGrant", ID=7, TTL=1000)
    carl, by_token = Client(slow).login("carl"), Client(slow).login("ann")
    disks[slow].begin("hang")
    root.add_user("bob")
    root.do("Auth/UserDelete", name="bob")  # The follower waits for its disk from here on.
    root.do("Auth/UserDelete", name="ann")
    with ann.at(slow).open("Lease/LeaseGrant", {"TTL": 1000}):
        assert "cannot catch up" in str(Client(slow).ask("Auth/Authenticate", name="ann", password="ann-password"))
    assert len(root.do("Lease/LeaseLeases").leases) == 1
    for deleted in ann.at(slow), by_token:
        assert not isinstance(deleted.ask("Lease/LeaseKeepAlive", ID=7), Message)
    assert carl.do("Lease/LeaseKeepAlive", ID=7).TTL == 1000
    # For all that the follower knows, the cluster has recorded this token, or has a new signing key.
    unknown = Client(slow, ("B" if carl.token[0] == "A" else "A") + carl.token[1:])
    assert unknown.ask("KV/Range", key="k").startswith("cannot verify the token")
    assert unknown.at(root.member).ask("KV/Range", key="k") == INVALID
    Client(slow).login("root").do("Maintenance/Status")


def test_a_follower_with_outdated_users_lets_no_revoked_caller_act(new_cluster, stack):
    cluster, disks, root, _ = cluster_with_certificates(new_cluster)
    slow, third = (member for member in cluster.members if member is not root.member)
    root.add_user("writer", (READWRITE, "lost"), (READWRITE, "kept"))
    for name in "admin", "gone", "bob":
        root.add_user(name)
    root.do("Auth/UserGrantRole", user="admin", role="root")
    for lease, key in (7, "lost"), (8, "kept"):
        root.do("KV/Put", key=key, lease=root.do("Lease/LeaseGrant", ID=lease, TTL=1000).ID)
    writer, admin, gone = (Client(slow).login(name) for name in ("writer", "admin", "gone"))
    target = root.at(third).do("Maintenance/Status").header.member_id
    disks[slow].begin("hang")
    root.do("Auth/UserDelete", name="bob")  # The follower waits for its disk from here on.
    root.do("Auth/UserRevokeRole", name="admin", role="root")
    root.do("Auth/RoleRevokePermission", role="writer", key="lost")
    root.do("Auth/UserDelete", name="gone")

    calls = {
        method: stack.enter_context(client.open(method, request))
        for client, method, request in (
            (admin, "/kvd.v1.Admin/Activity", {}),
            (admin, "/kvd.v1.Admin/Erase", {}),
            (admin, "Maintenance/Downgrade", {"version": "3.6"}),
            (gone, "Cluster/MemberList", {"linearizable": True}),
            (gone, "Lease/LeaseTimeToLive", {"ID": 7}),
            (gone, "Maintenance/Alarm", {}),
            (gone, "/kvd.v1.Quotas/List", {}),
        )
    }
    answers = {"Lease/LeaseKeepAlive": writer.ask("Lease/LeaseKeepAlive", ID=7)}
    assert writer.do("Lease/LeaseKeepAlive", ID=8).TTL == 1000
    calls["MoveLeader"] = stack.enter_context(admin.open("Maintenance/MoveLeader", {"targetID": target}))
    admin.do("Maintenance/Status")  # The follower still takes requests.
    disks[slow].end("hang")
    answers |= {method: call.read_answer() for method, call in calls.items()}
    assert [method for method, answer in answers.items() if isinstance(answer, Message)] == []


def test_a_follower_that_missed_auth_enable_renews_no_lease_without_credentials(new_cluster):
    cluster = new_cluster(3, ["--bcrypt-cost=4"]).start()
    leader = cluster.leader()
    late, third = (member for member in cluster.members if member is not leader)
    late.stop()
    Client(leader).enable().do("Lease/LeaseGrant", ID=7, TTL=1000)
    for member in leader, third:
        member.signal(signal.SIGSTOP)
    late.start()
    await_condition("the client port", late.status)
    with Client(late).open("Lease/LeaseKeepAlive", {"ID": 7}) as renewal:
        Client(late).do("Maintenance/Status")  # The follower holds the renewal until it finds a leader.
        for member in leader, third:
            member.signal(signal.SIGCONT)
        assert not isinstance(renewal.read_answer(), Message)


def test_a_user_logs_in_right_after_the_quorum_is_lost(new_cluster):
    cluster = new_cluster(3, ["--bcrypt-cost=4"]).start()
    leader = cluster.leader()
    Client(leader).enable().add_user("ann", (READ, "k"))
    for member in set(cluster.members) - {leader}:
        member.kill()
    cluster.kvctl("--user=ann:ann-password", "get", "k", "--count-only", "--consistency=s", endpoints=leader.endpoint)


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
