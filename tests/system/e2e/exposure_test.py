"""Tests what somebody without credentials can reach or learn: joins, listen addresses, the status and quota usage."""

import json
import re
import socket
import subprocess

import pytest

from kvdtest.backups import flags as backup_flags
from kvdtest.backups import new_key
from kvdtest.certificates import Authority, write_secret
from kvdtest.cluster import await_condition, fetch
from kvdtest.json_client import JsonClient
from kvdtest.members import Joiner, identity, joiners, voters
from kvdtest.users import READ, READWRITE, WRITE, Client

AS_ROOT = "--user=root:root-password"
FAST = ["--bcrypt-cost=4", "--initial-cluster-state=new"]


def root_password(cluster):
    path = cluster.folder / "root.password"
    path.touch(0o600)
    path.write_text("root-password")
    return f"--auth-root-password-file={path}"


def peer_secret(cluster):
    return f"--peer-secret-file={write_secret(cluster.folder / 'peer.secret')}"


def exposed(member):
    return f"--listen-peer-urls={member.cluster.peer_scheme}://0.0.0.0:{member.peer_port}"


def add_process(cluster, name):
    cluster.members.append(Joiner(cluster, name))
    return cluster.members[-1]


def assert_refuses(member, flags, *words, status=2):
    (member.folder / "log").write_text("")
    member.start(*flags)
    await_condition("the refusal", lambda: member.exit_status() is not None or "ready to serve" in member.log())
    assert member.exit_status() == status, member.log()
    member.await_exit()
    last_line = member.log().splitlines()[-1]
    assert all(word in last_line for word in words), last_line
    assert not (member.data_dir / "member").exists()


@pytest.mark.namespaces
@pytest.mark.parametrize("way_out", ["secret", "loopback"])
def test_an_empty_member_refuses_a_peer_port_that_bypasses_the_root_password(way_out):
    with joiners(1, flags=FAST) as cluster:
        (member,) = cluster.members
        password = root_password(cluster)
        assert_refuses(member, [password, exposed(member)], "--peer-secret-file")
        member.start(password, *([exposed(member), peer_secret(cluster)] if way_out == "secret" else []))
        member.await_log("authentication is enabled")
        assert "refuses joins" not in cluster.status(AS_ROOT).stderr


@pytest.mark.namespaces
def test_an_empty_member_refuses_one_ca_for_clients_and_peers():
    with joiners(1, flags=FAST) as cluster:
        cluster.client_scheme = cluster.peer_scheme = "https"
        (member,) = cluster.members
        ca, other = Authority(cluster.folder / "ca"), Authority(cluster.folder / "other")
        pair = ca.issue("member")
        port = [f"cert-file={pair.cert}", f"key-file={pair.key}", f"trusted-ca-file={ca.cert}"]
        clients = [exposed(member), root_password(cluster), *(f"--{flag}" for flag in port)]
        both = [*clients, *(f"--peer-{flag}" for flag in port)]
        assert_refuses(member, both, "--peer-cert-allowed-cn")
        # Either kind of credentials opens the port, so adding a secret doesn't close it.
        assert_refuses(member, [*both, peer_secret(cluster)], "--peer-cert-allowed-cn")
        assert_refuses(member, [*clients, "--peer-auto-tls"], "--peer-secret-file")
        chain = cluster.folder / "chain"
        chain.write_text(Authority(cluster.folder / "issuing", parent=other).own.cert.read_text() + other.cert.read_text())
        for way_out in "--peer-cert-allowed-cn=member", f"--trusted-ca-file={chain}":
            (member.folder / "log").write_text("")
            member.start(*both, way_out)
            member.await_log("ready to serve")
            member.kill()
            subprocess.run(["rm", "-r", member.data_dir], check=True)


@pytest.mark.namespaces
def test_a_member_with_data_refuses_joins_until_it_has_a_peer_secret():
    with joiners(1, flags=FAST) as cluster:
        (member,) = cluster.members
        member.start(exposed(member))
        cluster.await_healthy()
        Client(member).add_user("root")
        refused = cluster.kvctl("auth", "enable", check=False)
        assert refused.returncode != 0 and "--peer-secret-file" in refused.stderr
        assert not Client(member).do("Auth/AuthStatus").enabled
        member.stop()

        password = root_password(cluster)
        member.start(exposed(member), password)
        member.await_log("authentication is enabled")
        status = cluster.kvctl(AS_ROOT, "status", check=False)
        assert status.returncode == 5 and re.search("refuses joins.*--peer-secret-file", status.stderr)
        joiner = add_process(cluster, "m2")
        joiner.start()
        joiner.await_log("accepts no new members")
        assert identity(joiner) is None
        assert "does not authenticate" not in joiner.log()
        joiner.kill()

        member.stop()
        secret = peer_secret(cluster)
        member.start(exposed(member), password, secret)
        joiner.start(exposed(joiner), password, secret)
        await_condition("the join", lambda: identity(joiner))


@pytest.mark.namespaces
def test_a_follower_does_not_forward_joins_from_its_weak_peer_port():
    with joiners(2, flags=["--bcrypt-cost=4", "--leader-priority=m1=2,m2=0"]) as cluster:
        leader, follower = cluster.members
        leader.start()
        follower.start(exposed(follower))
        await_condition("m1 to lead", lambda: cluster.leader() is leader)
        Client(leader).enable()
        Client(follower).login("root")
        cluster.listed = ["m2"]
        joiner = add_process(cluster, "m3")
        joiner.start("--leader-priority=1")
        follower.await_log("rejected a join request")
        joiner.await_log("m2 accepts no new members")


@pytest.mark.namespaces
def test_an_open_cluster_takes_joins_through_an_open_peer_port():
    with joiners(1, flags=FAST) as cluster:
        for member in cluster.members[0], add_process(cluster, "m2"):
            member.start(exposed(member))
            member.await_log("member of the cluster")
        await_condition("two voters", lambda: voters(cluster) == ["m1", "m2"])


def accepts(host, port):
    with socket.socket() as probe:
        return probe.connect_ex((host, port)) == 0


@pytest.mark.namespaces
def test_join_listens_only_on_the_listed_address_and_loopback(new_cluster):
    for address in "10.9.0.1/32", "10.8.0.1/32":
        subprocess.run(["ip", "address", "add", address, "dev", "lo"], check=True)
    cluster = new_cluster(1)
    hosts = cluster.folder / "hosts"
    hosts.write_text("127.0.0.1 localhost\n127.0.1.1 debian\n10.9.0.1 private\n")
    subprocess.run(["mount", "--bind", hosts, "/etc/hosts"], check=True)
    (member,) = cluster.members
    member.arguments = lambda: [f"--data-dir={member.data_dir}", "--name=a", *FAST]
    listen_flags = "--listen-client-urls", "--listen-peer-urls"
    assert_refuses(member, ["--join=a=10.7.0.1"], "10.7.0.1", *listen_flags, status=1)  # systemd retries.
    assert_refuses(member, ["--join=a=debian,b=10.7.0.1"], "127.0.1.1", *listen_flags)
    assert_refuses(member, ["--join=a=127.0.0.1,b=10.7.0.1"], "loopback", *listen_flags)

    member.start("--join=a=private")
    member.await_log("ready to serve.*client-urls=http://private:2379$|ready to serve.*private:2379\n")
    for port in 2379, 2380:
        assert [accepts(host, port) for host in ("10.9.0.1", "127.0.0.1", "10.8.0.1")] == [True, True, False]
    member.stop()
    member.start("--join=a=private", peer_secret(cluster))
    member.await_log("ready to serve", times=2)
    assert accepts("10.8.0.1", 2379) and accepts("10.8.0.1", 2380)


@pytest.mark.namespaces
def test_the_anonymous_status_hides_the_backup_url_and_the_open_peer_port(new_cluster):
    cluster = new_cluster(1, ["--bcrypt-cost=4"])
    (member,) = cluster.members
    key = new_key(cluster.folder / "backup.key")
    member.start(exposed(member), *backup_flags(f"file://{cluster.folder}/hidden-place", key))
    private = "hidden-place", "does not authenticate", str(member.peer_port)

    def revealed(text):
        return [word for word in private if re.search(rf"(?<![\d.]){word}(?!\d)", text)]

    await_condition("the full status", lambda: len(revealed(fetch(member, "/cluster.json")[1])) == 3)
    root = Client(member).enable()
    await_condition("the short status", lambda: "only to authenticated users" in fetch(member, "/cluster.json")[1])
    with JsonClient(member.endpoint) as client:
        anonymous = client.ask("/ui/cluster.json", method="GET").read().decode()
        assert revealed(anonymous) == []
        assert "settings" not in json.loads(anonymous)["members"][0]
        assert client.ask("/v3/kvd/status", "{}").read().count(b"hidden-place") == 0
        full = client.ask("/v3/kvd/status", "{}", headers={"Authorization": root.token}).read().decode()
        assert len(revealed(full)) == 3


def test_a_waiting_process_hides_the_backup_url():
    with joiners(1, flags=FAST) as cluster:
        (member,) = cluster.members
        member.start(root_password(cluster), f"--restore-from=file://{cluster.folder}/hidden-place")
        member.await_log("hidden-place")
        await_condition("the reason", lambda: "BACKUP_URL" in str(Client(member).ask("/kvd.v1.Admin/NodeStatus")))
        status = str(cluster.kvctl("status", check=False))
        pages = [fetch(member, path)[1] for path in ("/cluster.json", "/readyz", "/health")]
        assert "hidden-place" not in "".join([status, *pages, Client(member).ask("KV/Range", key="k")])


def test_a_quota_error_shows_the_usage_only_to_those_who_can_read_the_prefix(new_cluster):
    cluster = new_cluster(1, ["--bcrypt-cost=4"]).start()
    root = Client(cluster.members[0]).enable()
    root.add_user("writer", (WRITE, "a", "c"), (READ, "a/mine"))
    root.add_user("reader", (READWRITE, "a", "c"))
    cluster.kvctl(AS_ROOT, "quota", "set", "a/", "--keys=7")
    for number in range(7):
        root.do("KV/Put", key=f"a/{number}")
    cluster.kvctl(AS_ROOT, "quota", "set", "b/", "--bytes=2000")
    writer, reader = root.login("writer"), root.login("reader")
    for put, usage in ({"key": "a/mine"}, "7 of 7 keys"), ({"key": "b/k", "value": "v" * 3000}, "0 of 2000 bytes"):
        for method, fields in ("KV/Put", put), ("KV/Txn", {"success": [{"request_put": put}]}):
            assert usage in reader.ask(method, **fields)
            assert re.fullmatch(r"quota exceeded for prefix \D*", writer.ask(method, **fields))
    assert [len(user.do("/kvd.v1.Quotas/List").quotas) for user in (writer, reader)] == [0, 2]
