"""Tests settings that users of etcd bring along, with real processes. The tables of values
are in tests/unit/app/config/config_test.cc.
"""

import json
import re
import socket
import ssl
import urllib.error
import urllib.request

import pytest

from kvdtest.certificates import Authority
from kvdtest.cluster import Cluster, Member, await_condition
from kvdtest.environment import ROOT, TIMEOUT
from kvdtest.ports import free_ports

READY = "ready to serve client requests"


def etcd_defaults(release):
    """The flags of the release whose default is known, with that default."""
    lines = (ROOT / "tests/unit/app/config/etcd_flags.txt").read_text().splitlines()
    rows = [line.split(" ", 3) for line in lines if not line.startswith("#")]
    return {row[0]: row[3] for row in rows if len(row) == 4 and release in row[2]}


def request(url, body=None):
    try:
        with urllib.request.urlopen(url, body, timeout=TIMEOUT) as answer:
            return answer.status
    except urllib.error.HTTPError as error:
        return error.code


class Bare(Member):
    """A member that has only the arguments of `start`, and runs in the folder of the cluster."""

    def arguments(self):
        return []

    def start(self, *extra, prefix=()):
        super().start(*extra, prefix=("env", "-C", self.cluster.folder, *prefix))


def add_bare(cluster, name):
    cluster.members.append(Bare(cluster, name))
    return cluster.members[-1]


@pytest.mark.core
def test_all_defaults_of_each_release_together():
    for release in "3.4", "3.5", "3.6", "3.7":
        with Cluster(0) as cluster:
            for way in "flags", "variables", "file":
                member = add_bare(cluster, way)
                ports = {"2379": str(member.client_port), "2380": str(member.peer_port)}
                values = {
                    name: re.sub("2379|2380", lambda found: ports[found[0]], value)
                    for name, value in etcd_defaults(release).items()
                }
                values["data-dir"] = str(member.data_dir)
                if way == "flags":
                    member.start(*(f"--{name}={value}" for name, value in values.items()))
                elif way == "variables":
                    member.start(
                        prefix=[f"ETCD_{name.upper().replace('-', '_')}={value}" for name, value in values.items()]
                    )
                else:
                    (member.folder / "file").write_text(json.dumps(values))
                    member.start(f"--config-file={member.folder}/file")
            for member in cluster.members:
                await_condition(READY, lambda: READY in member.log() or member.process.poll() is not None)
                assert READY in member.log()
                assert member.data_dir.is_dir()


@pytest.mark.core
def test_variables_of_etcd_restrict_access(new_cluster):
    cluster = new_cluster(1)
    member, ca = cluster.members[0], Authority(cluster.folder / "ca")
    pair = ca.issue("server")
    cluster.client_scheme = "https"
    member.start(
        f"--cert-file={pair.cert}",
        f"--key-file={pair.key}",
        prefix=["env", f"ETCD_TRUSTED_CA_FILE={ca.cert}", "ETCD_CLIENT_CERT_AUTH=true"],
    )
    member.await_log(READY)
    put = ("put", "k", "v", f"--cacert={ca.cert}")
    cluster.kvctl(*put, f"--cert={pair.cert}", f"--key={pair.key}")
    assert cluster.kvctl(*put, check=False, timeout="1s").returncode != 0
    assert "environment variables: ETCD_TRUSTED_CA_FILE ETCD_CLIENT_CERT_AUTH\n" in member.log()


def test_allowed_common_names_and_a_weak_cipher_suite_in_the_file(new_cluster):
    cluster = new_cluster(1)
    member, ca = cluster.members[0], Authority(cluster.folder / "ca")
    server, good, other = map(ca.issue, ("server", "good", "other"))
    (member.folder / "file").write_text(
        json.dumps(
            {
                "cipher-suites": ["TLS_RSA_WITH_3DES_EDE_CBC_SHA", "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256"],
                "client-transport-security": {
                    "cert-file": server.cert,
                    "key-file": server.key,
                    "trusted-ca-file": ca.cert,
                    "allowed-cn": ["good"],
                },
            },
            default=str,
        )
    )
    cluster.client_scheme = "https"
    member.start(f"--config-file={member.folder}/file")
    member.await_log(READY)
    assert "ignoring TLS_RSA_WITH_3DES_EDE_CBC_SHA" in member.log()

    def connect(pair):
        context = ca.context(pair)
        context.maximum_version = ssl.TLSVersion.TLSv1_2
        with socket.create_connection(("127.0.0.1", member.client_port), TIMEOUT) as plain:
            with context.wrap_socket(plain, server_hostname="127.0.0.1") as connection:
                return connection.cipher()[0]

    assert connect(good) == "ECDHE-ECDSA-AES128-GCM-SHA256"
    pytest.raises(OSError, connect, other)


def test_separate_urls_for_http(new_cluster):
    cluster = new_cluster(1)
    member = cluster.members[0]
    http = f"http://127.0.0.1:{free_ports(1)[0]}"
    member.start(f"--listen-client-http-urls={http}")
    cluster.await_healthy()
    for url, status in (http, 200), (f"http://{member.endpoint}", 404):
        assert request(f"{url}/health") == status
        assert request(f"{url}/v3/kv/put", b'{"key": "aw==", "value": "dg=="}') == status
    assert cluster.kvctl("get", "k").stdout == "v"
    assert "does not serve gRPC" in cluster.kvctl("get", "k", endpoints=http, check=False).stderr


def test_unix_sockets_on_all_ports(new_cluster):
    cluster = new_cluster(0)
    ca = Authority(cluster.folder / "ca")
    pair = ca.issue("member", "DNS:localhost")
    peers = {"a": "unixs://localhost:1", "b": f"unix:{cluster.folder}/b.peer"}
    for number, (name, peer) in enumerate(peers.items()):
        add_bare(cluster, name).start(
            f"--name={name}",
            f"--listen-peer-urls={peer}",
            f"--listen-metrics-urls=unix://{name}.admin",
            f"--listen-client-urls=unixs://127.0.0.1:{number},unix://{name}/plain",
            "--initial-cluster=" + ",".join(map("=".join, peers.items())),
            *(
                f"--{port}{flag}={path}"
                for port in ("", "peer-")
                for flag, path in (("cert-file", pair.cert), ("key-file", pair.key), ("trusted-ca-file", ca.cert))
            ),
        )
    for member in cluster.members:
        member.await_log(READY)
    cluster.kvctl("put", "k", "v", endpoints=f"unix://{cluster.folder}/a/plain")
    got = cluster.kvctl(
        "get",
        "k",
        f"--cacert={ca.cert}",
        f"--cert={pair.cert}",
        f"--key={pair.key}",
        endpoints=f"unixs://{cluster.folder}/127.0.0.1:1",
    )
    assert got.stdout == "v"
    with socket.socket(socket.AF_UNIX) as admin:
        admin.connect(f"{cluster.folder}/a.admin")
        admin.sendall(b"GET /livez HTTP/1.0\r\n\r\n")
        assert b" 200 " in admin.recv(100)


def test_a_guessed_peer_url_does_not_move_a_member(new_cluster):
    cluster = new_cluster(0)
    member = add_bare(cluster, "a")
    url = f"http://127.0.0.1:{member.peer_port}"
    # Port 0, because a test opens no known port to the network.
    for number, peer in enumerate((url, "http://0.0.0.0:0")):
        client = f"http://127.0.0.1:{free_ports(1)[0]}"
        member.start(f"--listen-client-urls={client}", f"--listen-peer-urls={peer}")
        member.await_log(READY, times=number + 1)

        def listed():
            return cluster.kvctl("member", "list", endpoints=client).stdout

        await_condition("the member to publish its URLs", lambda: client in listed())
        assert url in listed()
        member.stop()


def test_a_guessed_peer_url_follows_the_change_to_tls(new_cluster):
    cluster = new_cluster(0)
    member = add_bare(cluster, "a")
    for scheme, flags in ("http", []), ("https", ["--peer-auto-tls"]):
        client = f"http://127.0.0.1:{free_ports(1)[0]}"
        member.start(f"--listen-client-urls={client}", f"--listen-peer-urls={scheme}://0.0.0.0:0", *flags)
        await_condition(
            f"a peer URL with {scheme}",
            lambda: f", default, {scheme}://" in cluster.kvctl("member", "list", endpoints=client, check=False).stdout,
        )
        member.stop()


def test_log_files(new_cluster):
    cluster = new_cluster(1)
    member, log = cluster.members[0], cluster.folder / "kvd.log"
    member.start(f"--log-outputs={cluster.folder}/missing/kvd.log")
    assert member.await_exit() == 2
    assert "cannot open the log file" in member.log()
    assert not member.data_dir.exists()

    log.write_text("earlier\n")
    member.start("--log-outputs", f"stderr,{log}")
    member.await_log(READY)
    member.stop()
    assert log.read_text().splitlines() == ["earlier", *member.log().splitlines()[1:]]

    for letter in "abc":
        log.write_text(letter * (2**20 - 1) + "\n")
        member.start(
            f"--log-outputs={log}",
            "--enable-log-rotation",
            '--log-rotation-config-json={"maxsize": 1, "maxbackups": 2, "compress": true}',
        )
        cluster.await_healthy()
        member.stop()
        assert re.search(r"(?s)\A\S+ warning .* ignoring compress\n.* info stopped\n\Z", log.read_text())
    assert {path.name: path.read_text()[0] for path in cluster.folder.glob("kvd.*.log")} == {
        "kvd.1.log": "c",
        "kvd.2.log": "b",
    }


def test_a_directory_of_etcd_stops_the_start(new_cluster):
    cluster = new_cluster(0)
    (cluster.folder / "a.etcd").mkdir()
    member = add_bare(cluster, "a")
    member.start("--name=a", f"--listen-client-urls=http://{member.endpoint}", f"--listen-peer-urls={member.peer_url}")
    member.await_log(f"a.etcd exists|{READY}")
    assert READY not in member.log()
    assert member.await_exit() == 2
    assert not (cluster.folder / "a.kvd").exists()
    assert "To use that data, set --data-dir=a.etcd." in member.log()


def test_permissions_of_the_data_and_of_secrets(new_cluster):
    cluster = new_cluster(1)
    member, password, key = cluster.members[0], cluster.folder / "password", cluster.folder / "key"

    def warnings(mode_of_files):
        for path in password, key:
            path.unlink(missing_ok=True)
            path.write_text("s" * 32)
            path.chmod(mode_of_files)
        (member.folder / "log").write_text("")
        member.start(
            f"--auth-root-password-file={password}",
            "--bcrypt-cost=4",
            f"--auth-token=jwt,sign-method=HS256,priv-key={key}",
        )
        member.await_log(READY)
        member.stop()
        return [line.split()[-1] for line in member.log().splitlines() if "other users have access" in line]

    assert warnings(0o600) == []
    assert member.data_dir.stat().st_mode & 0o777 == 0o700
    member.data_dir.chmod(0o777)
    assert warnings(0o644) == [str(member.data_dir), str(password), str(key)]
    member.data_dir.chmod(0o2770)  # A volume and a Secret of a pod with fsGroup.
    assert warnings(0o440) == []
