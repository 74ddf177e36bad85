"""Tests TLS on the client port."""

import concurrent.futures
import contextlib
import http.client
import pathlib
import random
import shutil
import socket
import socketserver
import ssl
import struct
import subprocess
import threading
import urllib.request

import pytest

from kvdtest.certificates import FUTURE, PAST, Authority, Pair, expired_recently
from kvdtest.cluster import Cluster, await_condition, with_mounts
from kvdtest.environment import BIN, TIMEOUT
from kvdtest.faults import with_clock_step
from kvdtest.grpc_client import DATA, Connection
from kvdtest.metrics import metric_in
from kvdtest.ports import free_ports
from kvdtest.programs import etcd_programs
from kvdtest.protos import etcd
from kvdtest.slow_link import SlowLink
from kvdtest.users import Client

PUT = ("/etcdserverpb.KV/Put", etcd.PutRequest(key="k", value="v"))


class SrvRecord(socketserver.BaseRequestHandler):
    """Answers a DNS query (RFC 1035). The only record is `server.name`: `server.port` on localhost."""

    def handle(self):
        query, connection = self.request
        name = query[12 : query.index(0, 12)]
        known = name == b"".join(bytes([len(label)]) + label for label in self.server.name.split(b"."))
        target = struct.pack(">3H", 0, 0, self.server.port) + b"\x09localhost\0"
        record = struct.pack(">3HIH", 0xC00C, 33, 1, 0, len(target)) + target
        head = query[:2] + struct.pack(">5H", 0x8180, 1, known, 0, 0)
        connection.sendto(head + query[12 : 12 + len(name) + 5] + record * known, self.client_address)


class TlsMember:
    """A member with an https URL that is not started yet, and certificates for it and for a client."""

    def __init__(self, stack):
        self.cluster = stack.enter_context(Cluster(1))
        self.cluster.client_scheme = "https"
        self.member = self.cluster.members[0]
        self.ca = Authority(self.cluster.folder / "ca")
        self.server, self.client = self.ca.issue("server"), self.ca.issue("client")

    def start(self, *flags, own=True, prefix=()):
        pair = (f"--cert-file={self.server.cert}", f"--key-file={self.server.key}")
        starts = self.member.log().count("ready to serve")
        self.member.start(*(pair if own else ()), *flags, prefix=prefix)
        self.member.await_log("ready to serve", starts + 1)

    def put(self, pair=None, *flags):
        own = (f"--cert={pair.cert}", f"--key={pair.key}") if pair else ()
        return self.cluster.kvctl("put", "k", "v", f"--cacert={self.ca.cert}", *own, *flags, check=False)

    def connect(self, context=None, port=None):
        raw = socket.create_connection(("127.0.0.1", port or self.member.client_port), TIMEOUT)
        return (context or self.ca.context(self.client)).wrap_socket(
            raw, server_hostname="127.0.0.1", suppress_ragged_eofs=False
        )

    def name_of_server(self):
        with self.connect() as connection:
            return connection.getpeercert()["subject"][0][0][1]


@pytest.fixture
def node(stack):
    return TlsMember(stack)


@pytest.mark.core
def test_only_valid_client_certificates_are_accepted(node):
    middle = Authority(node.cluster.folder / "middle", node.ca)
    revoked, without_chain = node.ca.issue("revoked"), middle.issue("lower")
    node.start(
        f"--trusted-ca-file={node.ca.cert}",
        f"--client-crl-file={node.ca.revoke(revoked)}",
        "--client-cert-allowed-hostname=app.example,127.0.0.1",
    )
    cases = (
        (None, "did not provide a certificate", "requires a client certificate; set --cert and --key"),
        (node.ca.issue("old", dates=PAST), "certificate has expired", "in --cert has expired"),
        (node.ca.issue("early", dates=FUTURE), "certificate is not yet valid", "in --cert is not yet valid"),
        (revoked, "certificate has been revoked", "in --cert was revoked"),
        (
            node.ca.issue("web", extension="extendedKeyUsage=serverAuth"),
            "wrong extended key usage",
            "in --cert has the wrong extended key usage",
        ),
        (node.ca.issue("app.example", "DNS:other.example"), "none of the allowed names", "see the server log"),
        (Authority(node.cluster.folder / "other").issue("x"), "unable to get local issuer", "no valid chain"),
        (without_chain, "unable to get local issuer", "no valid chain"),
    )
    # kvctl tries for the whole timeout. It knows the reason only if a handshake has ended by then.
    with concurrent.futures.ThreadPoolExecutor(len(cases)) as pool:
        results = pool.map(lambda case: node.put(case[0], "--dial-timeout=10s"), cases)
    for (pair, logged, printed), result in zip(cases, results):
        with pytest.raises(OSError):
            Connection(node.member.endpoint, tls=node.ca.context(pair))
        node.member.await_log(f"TLS handshake with client 127.0.0.1 failed: .*{logged}")
        assert printed in result.stderr, logged
        assert ("set --cert" in result.stderr) == (pair is None), logged
    without_chain.cert.write_text(without_chain.cert.read_text() + middle.cert.read_text())
    for pair in node.client, without_chain:
        assert node.put(pair).stdout == "OK\n"
    for etcdctl in etcd_programs("etcdctl").values():
        assert (
            subprocess.check_output(
                [
                    etcdctl,
                    f"--endpoints=https://{node.member.endpoint}",
                    f"--cacert={node.ca.cert}",
                    f"--cert={node.client.cert}",
                    f"--key={node.client.key}",
                    "get",
                    "k",
                ]
            )
            == b"k\nv\n"
        )


def test_kvctl_asks_for_a_certificate_also_if_the_server_answers_late(node):
    node.start(f"--trusted-ca-file={node.ca.cert}")
    SlowLink(port := free_ports(1)[0], node.member.client_port, delay=0.6)
    result = node.cluster.kvctl(
        "put", "k", "v", f"--cacert={node.ca.cert}", "--dial-timeout=10s", endpoints=f"127.0.0.1:{port}", check=False
    )
    assert "requires a client certificate; set --cert and --key" in result.stderr


def test_files_are_replaced_while_a_thousand_streams_are_open(node, stack):
    trusted = pathlib.Path(shutil.copy(node.ca.cert, node.cluster.folder / "trusted"))
    node.start(f"--trusted-ca-file={trusted}")
    watcher = stack.enter_context(Connection(node.member.endpoint, tls=node.ca.context(node.client)))
    watcher.send(
        b"".join(
            watcher.request("/etcdserverpb.Watch/Watch", etcd.WatchRequest(create_request={"key": "k"}), close=False)
            for _ in range(1000)
        )
    )

    def await_message_on_each_stream():
        streams = set()
        while len(streams) < 1000:
            kind, _, stream, _ = watcher.read_frame()
            if kind == DATA:
                streams.add(stream)

    await_message_on_each_stream()
    newer = node.ca.issue("newer")
    text = newer.cert.read_text()
    for content, warning in ((text + text[:300], "is not a complete list"), (text, "does not match")):
        node.server.cert.write_text(content)
        node.member.await_log(f"still using the previous ones: .*{warning}")
        assert node.name_of_server() == "server"
    other = Authority(node.cluster.folder / "other")
    shutil.copy(newer.key, node.server.key)
    await_condition("the new certificate", lambda: node.name_of_server() == "newer")
    app = other.issue("app")
    trusted.write_text(node.ca.cert.read_text() + other.cert.read_text())
    node.member.await_log("loaded the TLS files", 3)
    assert [node.put(pair).stdout for pair in (node.client, app)] == ["OK\n"] * 2
    await_message_on_each_stream()
    shutil.copy(other.cert, trusted)
    node.member.await_log("loaded the TLS files", 4)
    assert node.put(app).stdout == "OK\n"
    assert node.put(node.client).returncode != 0


def test_revoking_a_certificate_ends_its_connections_also_if_the_list_has_expired(node, stack):
    stolen = node.ca.issue("stolen")
    node.ca.openssl("crl", "-in", node.ca.revoke(), "-outform", "DER", "-out", "der")
    node.start(f"--trusted-ca-file={node.ca.cert}", f"--client-crl-file={node.ca.folder / 'der'}")
    honest, thief = (
        stack.enter_context(Connection(node.member.endpoint, tls=node.ca.context(pair)))
        for pair in (node.client, stolen)
    )
    assert thief.call(*PUT)
    shutil.copy(node.ca.revoke(stolen, dates=PAST), node.ca.folder / "der")
    node.member.await_log("closed connection from client 127.0.0.1: its certificate has been revoked")
    node.member.await_log("the revocation list .* expired at 2021")
    # The open connection goes first, because Python 3.15 reports a failed TLS write again on the next socket.
    assert honest.call(*PUT)
    with pytest.raises(OSError):
        thief.call(*PUT)
    assert node.put(node.client).stdout == "OK\n"


def test_removing_a_ca_ends_its_connections_but_renewing_it_does_not(node, stack):
    other = Authority(node.cluster.folder / "other")
    trusted = node.cluster.folder / "trusted"
    trusted.write_text(node.ca.cert.read_text() + other.cert.read_text())
    node.start(f"--trusted-ca-file={trusted}")
    kept, dropped = (
        stack.enter_context(Connection(node.member.endpoint, tls=node.ca.context(pair)))
        for pair in (node.client, other.issue("app"))
    )
    assert dropped.call(*PUT)
    node.ca.openssl("x509", "-in", node.ca.cert, "-key", node.ca.own.key, "-days", "90", "-out", trusted)
    node.member.await_log("closed connection from client 127.0.0.1: its certificate is not signed by a trusted")
    assert kept.call(*PUT)
    with pytest.raises(OSError):
        dropped.call(*PUT)


def test_expiry_stops_new_connections_but_only_revocation_closes_open_ones(node, stack):
    node.ca = Authority(node.cluster.folder / "older", dates=(PAST[0], FUTURE[0]))
    node.server = node.ca.issue("server", dates=(PAST[0], FUTURE[0]))
    middle = Authority(node.cluster.folder / "middle", node.ca, dates=expired_recently())
    lower = middle.issue("lower", dates=(PAST[0], FUTURE[0]))
    lower.cert.write_text(lower.cert.read_text() + middle.cert.read_text())
    behind = node.cluster.folder / "behind"
    behind.touch()
    app = node.ca.issue("app", dates=expired_recently())
    revoked = node.cluster.folder / "revoked"
    shutil.copy(node.ca.revoke(), revoked)
    node.start(f"--trusted-ca-file={node.ca.cert}", f"--client-crl-file={revoked}", prefix=with_clock_step(behind))
    contexts = [node.ca.context(pair) for pair in (app, lower, app)]
    contexts[-1].maximum_version = ssl.TLSVersion.TLSv1_2  # Its sessions are resumed in a different way.
    connections = [stack.enter_context(Connection(node.member.endpoint, tls=context)) for context in contexts]
    watch = stack.enter_context(
        Client(node.member, tls=contexts[1]).open("Watch/Watch", etcd.WatchRequest(create_request={"key": "k"}))
    )
    assert watch.read_answer().created
    behind.unlink()

    def connects(context, session=None):
        raw = socket.create_connection(("127.0.0.1", node.member.client_port), TIMEOUT)
        try:
            with context.wrap_socket(raw, server_hostname="127.0.0.1", session=session) as secured:
                return bool(Connection(secured))
        except OSError:
            return False

    await_condition("the member to see the new time", lambda: not connects(contexts[0]))
    for context, connection in zip(contexts, connections):
        assert not connects(context, connection.socket.session)
    node.member.await_log("certificate has expired")

    # The member checks all connections against the new list, including those that it must keep.
    shutil.copy(node.ca.revoke(app), revoked)
    node.member.await_log("closed connection from client 127.0.0.1", 2)
    assert connections[1].call(*PUT)
    assert watch.read_answer().events[0].kv.value == b"v"
    node.member.await_log("closed connection from client 127.0.0.1: its certificate has been revoked")
    for connection in connections[0], connections[2]:
        with pytest.raises(OSError):
            connection.call(*PUT)


def test_kvctl_names_the_fault_of_its_own_certificate(node):
    node.start(f"--trusted-ca-file={node.ca.cert}", "--tls-max-version=TLS1.2")
    mixed = Pair(node.ca.folder, "client")
    mixed.key = node.server.key
    for pair, reason in (
        (mixed, "the private key in --key does not match"),
        (node.ca.issue("weak", kind=("-newkey", "rsa:1024")), "RSA keys need 2048 bits"),
        (node.ca.issue("old", dates=PAST), "in --cert has expired"),
    ):
        assert reason in node.put(pair).stderr


def test_kvctl_trusts_the_cas_of_the_system_without_cacert(node):
    node.start()
    command = [BIN / "kvctl", f"--endpoints=https://{node.member.endpoint}", "put", "k", "v"]
    assert subprocess.check_output(command, env={"SSL_CERT_FILE": node.ca.cert}) == b"OK\n"


def test_a_web_page_cannot_use_a_certificate_without_a_common_name(node):
    node.start(f"--trusted-ca-file={node.ca.cert}")
    nameless = node.ca.context(node.ca.issue("nameless", subject="/O=people"))
    for headers, status in (
        ({}, 200),
        ({"Origin": "https://evil.example"}, 403),
        ({"Origin": "null"}, 403),
        ({"Origin": f"https://{node.member.endpoint}"}, 200),  # The console.
        ({"Origin": f"http://{node.member.endpoint}"}, 403),
        ({"Origin": "https://127.0.0.1:1"}, 403),
    ):
        with contextlib.closing(http.client.HTTPSConnection(node.member.endpoint, context=nameless)) as page:
            page.request("POST", "/v3/kv/put", '{"key": "aw=="}', headers)
            assert page.getresponse().status == status


def test_kvctl_sends_no_secret_to_a_url_without_tls_that_it_has_learned(node):
    node.member.start(
        f"--cert-file={node.server.cert}",
        f"--key-file={node.server.key}",
        "--bcrypt-cost=4",
        f"--listen-client-urls=http://{node.member.endpoint},https://{node.member.endpoint}",
        f"--advertise-client-urls=http://127.0.0.1:{(port := free_ports(1)[0])}",
    )
    link = SlowLink(port, node.member.client_port, records=True)
    node.member.await_log("ready to serve")
    node.cluster.kvctl("user", "add", "root:canary")
    node.cluster.kvctl("auth", "enable")
    token = Client(node.member).login("root", "canary").token
    secure = (f"--cacert={node.ca.cert}", f"--endpoints=https://{node.member.endpoint}")
    for login in "--user=root:canary", f"--auth-jwt-token={token}":
        for line in (
            "endpoint health --cluster",
            "endpoint status --cluster",
            "endpoint hashkv --cluster",
            "defrag --cluster",
        ):
            result = node.cluster.kvctl(*secure, login, *line.split(), check=False)
            assert "does not send passwords or tokens" in result.stdout + result.stderr
    assert link.recordings
    for sent, _ in list(link.recordings):
        for secret in b"canary", b"token", token.encode():
            assert secret not in sent
    for flags in (*secure, "--insecure-credentials"), (f"--endpoints=127.0.0.1:{port}",):
        node.cluster.kvctl(*flags, "--user=root:canary", "endpoint", "health", "--cluster")


def test_kvctl_prefers_the_url_with_tls(node, new_cluster):
    cluster = new_cluster(3, ["--bcrypt-cost=4"])
    links = []
    for member in cluster.members:
        links.append(SlowLink(port := free_ports(1)[0], member.client_port, records=True))
        secure = f",https://{member.endpoint}" if member.name != "m3" else ""
        member.start(
            f"--cert-file={node.server.cert}",
            f"--key-file={node.server.key}",
            f"--listen-client-urls=http://{member.endpoint},https://{member.endpoint}",
            f"--advertise-client-urls=http://127.0.0.1:{port}{secure}",
        )
    cluster.await_healthy()
    cluster.kvctl("user", "add", "root:canary")
    cluster.kvctl("auth", "enable")

    def asked_without_login():
        done = cluster.kvctl(
            "endpoint",
            "status",
            "--cluster",
            "--user=root:canary",
            f"--cacert={node.ca.cert}",
            check=False,
            endpoints=f"https://{cluster.members[0].endpoint}",
        )
        assert not [sent for link in links for sent, _ in list(link.recordings) if b"canary" in sent]
        return cluster.members[1].endpoint in done.stdout and done.stderr.count("does not send passwords") == 1

    await_condition("the status of all members", asked_without_login)


def test_versions_cipher_suites_and_alpn(node):
    older = node.ca.context()
    older.maximum_version = ssl.TLSVersion.TLSv1_2
    node.start("--tls-min-version=TLS1.3")
    with pytest.raises(ssl.SSLError, match="PROTOCOL_VERSION"):
        node.connect(older)
    node.member.stop()
    node.start("--tls-max-version=TLS1.2", "--cipher-suites=TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305")
    for protocol in "h2", "http/1.1":
        context = node.ca.context()
        context.set_alpn_protocols([protocol])
        with node.connect(context) as connection:
            assert connection.cipher()[:2] == ("ECDHE-ECDSA-CHACHA20-POLY1305", "TLSv1.2")
            assert connection.selected_alpn_protocol() == protocol
            assert not connection.session.has_ticket
            connection.suppress_ragged_eofs = True
            connection.sendall(b"GET /version HTTP/1.0\r\n\r\n")
            assert connection.recv(1000).startswith(b"HTTP/1") == (protocol == "http/1.1")
    with Connection(node.member.endpoint, tls=older) as connection:
        assert connection.call(*PUT)


def test_renegotiation_is_refused(node):
    node.start()
    with subprocess.Popen(
        ["openssl", "s_client", "-tls1_2", "-connect", node.member.endpoint],
        text=True,
        stdin=subprocess.PIPE,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.PIPE,
    ) as client:
        client.stdin.write("R\n")
        client.stdin.flush()
        assert "no renegotiation" in client.stderr.read()


def test_probes_are_not_logged_and_a_stalled_handshake_ends(node):
    node.start()
    socket.create_connection(("127.0.0.1", node.member.client_port)).close()
    with socket.create_connection(("127.0.0.1", node.member.client_port), TIMEOUT) as stalled:
        stalled.sendall(b"\x16\x03\x01\x02\x00\x01")
        assert node.put().stdout == "OK\n"
        with pytest.raises(ConnectionResetError):  # The member leaves an incomplete record unread.
            stalled.recv(1)
    node.member.await_log("failed: timeout")
    assert node.member.log().count("TLS handshake") == 1
    assert "with https://" in node.cluster.kvctl("get", "k", check=False).stderr
    node.member.await_log("failed: it does not use TLS")


@pytest.mark.core
def test_http_and_https_beside_each_other(node):
    endpoint, admin = node.member.endpoint, free_ports(1)[0]
    node.start(
        f"--listen-client-urls=http://{endpoint},https://{endpoint}", f"--listen-metrics-urls=https://127.0.0.1:{admin}"
    )
    assert node.put().stdout == "OK\n"
    assert node.cluster.kvctl("get", "k").stdout == "v"
    assert "certificate" in node.cluster.kvctl("get", "k", "--insecure-transport=false", check=False).stderr
    assert f"http://{endpoint} does not use TLS" in node.member.log()
    with node.connect(port=admin) as connection:
        connection.sendall(b"GET /metrics HTTP/1.0\r\n\r\n")
        metrics = connection.makefile().read()  # Fails without close_notify.
    days = metric_in(metrics, "kvd_tls_certificate_expiry_days", port="client")
    assert days == pytest.approx(30, abs=0.1)


def test_kvctl_finds_endpoints_by_srv_records(node, stack):
    node.server = node.ca.issue("local", "DNS:localhost")
    node.start()
    address = f"127.53.{random.randrange(256)}.{random.randrange(1, 255)}"
    resolver = node.cluster.folder / "resolv.conf"
    resolver.write_text(f"nameserver {address}\n")
    machine = with_mounts(f"mount --bind {resolver} /etc/resolv.conf")
    dns = stack.enter_context(socketserver.UDPServer((address, 53), SrvRecord))
    dns.name, dns.port = b"_etcd-client-ssl-blue._tcp.example.test", node.member.client_port
    threading.Thread(target=dns.serve_forever).start()
    stack.callback(dns.shutdown)

    def run(line):
        result = subprocess.run(
            [*machine, BIN / "kvctl", *line.split(), f"--cacert={node.ca.cert}", "--discovery-srv=example.test"],
            capture_output=True,
            text=True,
        )
        return result.stdout + result.stderr

    assert run("put k v --discovery-srv-name=blue") == "OK\n"
    assert "is not valid for example.test" in run("put k v --discovery-srv-name=blue --insecure-discovery=false")
    assert "no DNS SRV records found for _etcd-client-ssl._tcp.example.test" in run("put k v")
    dns.name = b"_etcd-client._tcp.example.test"
    for line in "get k --user=root:r", "get k --auth-jwt-token=t", "user add ann:a":
        assert "does not send passwords or tokens" in run(line)
    assert "it does not use TLS" not in node.member.log()


def test_a_doubtful_certificate_is_reported(node):
    node.server = node.ca.issue("wrong", "DNS:db.example", PAST)
    node.server.key.chmod(0o644)
    node.start()
    assert "server certificate is not valid" in node.put().stderr
    status = node.cluster.status("--insecure-skip-tls-verify").stderr
    for warning in "is not valid for 127.0.0.1", "certificate expired", "is world-readable":
        assert warning in node.member.log()
        assert warning in status


def test_invalid_files_end_the_start_before_the_disk_changes(node):
    for flag, error in (
        (f"--key-file={node.client.key}", "does not match the first certificate"),
        ("--cert-file=/dev/zero", "it is not a regular file"),
        (f"--trusted-ca-file={node.client.key}", "not a complete list of certificates"),
        ("--cipher-suites=ROT13", "unknown cipher suite ROT13"),
    ):
        node.member.start(f"--cert-file={node.server.cert}", f"--key-file={node.server.key}", flag)
        assert node.member.await_exit() == 1
        assert error in node.member.log().splitlines()[-1]
        assert not node.member.data_dir.exists()


def test_a_self_signed_certificate_survives_a_restart(node):
    node.start("--auto-tls", "--self-signed-cert-validity=2", own=False)
    pinned = node.cluster.folder / "pinned"
    pinned.write_text(ssl.get_server_certificate(("127.0.0.1", node.member.client_port)))
    node.member.stop()
    node.start("--auto-tls", own=False)
    node.cluster.kvctl("put", "k", "v", f"--cacert={pinned}")
    with urllib.request.urlopen(f"http://127.0.0.1:{node.member.admin_port}/metrics") as metrics:
        assert 'expiry_days{port="client"} 729.' in metrics.read().decode()
    node.member.stop()  # A running member renames files.
    assert (node.member.data_dir / "client.pem").stat().st_mode & 0o777 == 0o600
    for path in node.member.data_dir.rglob("*"):
        assert path.stat().st_mode & 0o007 == 0, path


def test_an_empty_file_of_authorities_does_not_turn_tls_off(node):
    node.ca.cert.write_text("")
    assert "--cacert: the file is empty" in node.put().stderr


def test_tls_13_gives_no_ticket_and_answers_close_notify(node):
    node.start()
    with Connection(node.member.endpoint, tls=node.ca.context()) as connection:
        assert connection.call(*PUT)
        assert not connection.socket.session.has_ticket
        connection.socket.unwrap()
