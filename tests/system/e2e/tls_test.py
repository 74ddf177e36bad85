"""Tests TLS on the client port. Run: python3 tests/e2e/tls_test.py (see cluster.py)."""

import concurrent.futures
import contextlib
import http.client
import pathlib
import random
import re
import shutil
import socket
import socketserver
import ssl
import struct
import subprocess
import sys
import threading
import unittest
import urllib.request

from certificates import FUTURE, PAST, Authority, Pair, expired_recently
from cluster import BIN, PATIENCE, Cluster, await_condition, free_ports, with_clock_step, with_mounts
from etcdctl_test import programs
from slow_link import SlowLink
from users import Client

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parent.parent / "hostile"))
from grpc_client import DATA, Connection, field  # noqa: E402

PUT = ("/etcdserverpb.KV/Put", field(1, "k") + field(2, "v"))


class SrvRecord(socketserver.BaseRequestHandler):
    """Answers a DNS query (RFC 1035). The only record is `server.name`: `server.port` on localhost."""

    def handle(self):
        query, connection = self.request
        name = query[12:query.index(0, 12)]
        known = name == b"".join(bytes([len(label)]) + label for label in self.server.name.split(b"."))
        target = struct.pack(">3H", 0, 0, self.server.port) + b"\x09localhost\0"
        record = struct.pack(">3HIH", 0xC00C, 33, 1, 0, len(target)) + target
        head = query[:2] + struct.pack(">5H", 0x8180, 1, known, 0, 0)
        connection.sendto(head + query[12:12 + len(name) + 5] + record * known, self.client_address)


class TlsTest(unittest.TestCase):
    def setUp(self):
        self.cluster = self.enterContext(Cluster(1))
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
        raw = socket.create_connection(("127.0.0.1", port or self.member.client_port), PATIENCE)
        return (context or self.ca.context(self.client)).wrap_socket(
            raw, server_hostname="127.0.0.1", suppress_ragged_eofs=False)

    def name_of_server(self):
        with self.connect() as connection:
            return connection.getpeercert()["subject"][0][0][1]

    def test_only_valid_client_certificates_are_accepted(self):
        middle = Authority(self.cluster.folder / "middle", self.ca)
        revoked, without_chain = self.ca.issue("revoked"), middle.issue("lower")
        self.start(f"--trusted-ca-file={self.ca.cert}", f"--client-crl-file={self.ca.revoke(revoked)}",
                   "--client-cert-allowed-hostname=app.example,127.0.0.1")
        cases = (
            (None, "it has sent no certificate", "requires a client certificate; set --cert and --key"),
            (self.ca.issue("old", dates=PAST), "certificate has expired", "in --cert has expired"),
            (self.ca.issue("early", dates=FUTURE), "certificate is not yet valid", "in --cert is not yet valid"),
            (revoked, "certificate was revoked", "in --cert was revoked"),
            (self.ca.issue("web", extension="extendedKeyUsage=serverAuth"), "wrong extended key usage",
             "in --cert has the wrong extended key usage"),
            (self.ca.issue("app.example", "DNS:other.example"), "none of the allowed names",
             "the log of the server says"),
            (Authority(self.cluster.folder / "other").issue("x"), "unable to get local issuer", "no valid chain"),
            (without_chain, "unable to get local issuer", "no valid chain"))
        with concurrent.futures.ThreadPoolExecutor(len(cases)) as pool:  # kvctl tries for two seconds.
            results = pool.map(self.put, [pair for pair, _, _ in cases])
        for (pair, logged, printed), result in zip(cases, results):
            with self.subTest(logged):
                with self.assertRaises(OSError):
                    Connection(self.member.endpoint, tls=self.ca.context(pair))
                self.member.await_log(f"TLS handshake with client 127.0.0.1 failed: .*{logged}")
                self.assertIn(printed, result.stderr)
                self.assertEqual("set --cert" in result.stderr, pair is None)
        without_chain.cert.write_text(without_chain.cert.read_text() + middle.cert.read_text())
        for pair in self.client, without_chain:
            self.assertEqual(self.put(pair).stdout, "OK\n")
        for etcdctl in programs().values():
            self.assertEqual(subprocess.check_output(
                [etcdctl, f"--endpoints=https://{self.member.endpoint}", f"--cacert={self.ca.cert}",
                 f"--cert={self.client.cert}", f"--key={self.client.key}", "get", "k"]), b"k\nv\n")

    def test_files_are_replaced_while_a_thousand_streams_are_open(self):
        trusted = pathlib.Path(shutil.copy(self.ca.cert, self.cluster.folder / "trusted"))
        self.start(f"--trusted-ca-file={trusted}")
        watcher = self.enterContext(Connection(self.member.endpoint, tls=self.ca.context(self.client)))
        watcher.send(b"".join(watcher.request("/etcdserverpb.Watch/Watch", field(1, field(1, "k")), close=False)
                              for _ in range(1000)))

        def await_message_on_each_stream():
            streams = set()
            while len(streams) < 1000:
                kind, _, stream, _ = watcher.read_frame()
                if kind == DATA:
                    streams.add(stream)

        await_message_on_each_stream()
        newer = self.ca.issue("newer")
        text = newer.cert.read_text()
        for content, warning in ((text + text[:300], "is not a complete list"), (text, "does not match")):
            self.server.cert.write_text(content)
            self.member.await_log(f"keeps its previous TLS files: .*{warning}")
            self.assertEqual(self.name_of_server(), "server")
        other = Authority(self.cluster.folder / "other")
        shutil.copy(newer.key, self.server.key)
        await_condition("the new certificate", lambda: self.name_of_server() == "newer")
        app = other.issue("app")
        trusted.write_text(self.ca.cert.read_text() + other.cert.read_text())
        self.member.await_log("loaded the TLS files", 3)
        self.assertEqual([self.put(pair).stdout for pair in (self.client, app)], ["OK\n"] * 2)
        await_message_on_each_stream()
        shutil.copy(other.cert, trusted)
        self.member.await_log("loaded the TLS files", 4)
        self.assertEqual(self.put(app).stdout, "OK\n")
        self.assertNotEqual(self.put(self.client).returncode, 0)

    def test_revoking_a_certificate_ends_its_connections_also_if_the_list_has_expired(self):
        stolen = self.ca.issue("stolen")
        self.ca.openssl("crl", "-in", self.ca.revoke(), "-outform", "DER", "-out", "der")
        self.start(f"--trusted-ca-file={self.ca.cert}", f"--client-crl-file={self.ca.folder / 'der'}")
        honest, thief = (self.enterContext(Connection(self.member.endpoint, tls=self.ca.context(pair)))
                         for pair in (self.client, stolen))
        self.assertTrue(thief.call(*PUT))
        shutil.copy(self.ca.revoke(stolen, dates=PAST), self.ca.folder / "der")
        self.member.await_log("closed a connection of client 127.0.0.1: its certificate was revoked")
        self.member.await_log("the revocation list .* expired at 2021")
        with self.assertRaises(OSError):
            thief.call(*PUT)
        self.assertTrue(honest.call(*PUT))
        self.assertEqual(self.put(self.client).stdout, "OK\n")

    def test_removing_a_ca_ends_its_connections_but_renewing_it_does_not(self):
        other = Authority(self.cluster.folder / "other")
        trusted = self.cluster.folder / "trusted"
        trusted.write_text(self.ca.cert.read_text() + other.cert.read_text())
        self.start(f"--trusted-ca-file={trusted}")
        kept, dropped = (self.enterContext(Connection(self.member.endpoint, tls=self.ca.context(pair)))
                         for pair in (self.client, other.issue("app")))
        self.assertTrue(dropped.call(*PUT))
        self.ca.openssl("x509", "-in", self.ca.cert, "-key", self.ca.own.key, "-days", "90", "-out", trusted)
        self.member.await_log("closed a connection of client 127.0.0.1: its certificate is not signed by a trusted")
        with self.assertRaises(OSError):
            dropped.call(*PUT)
        self.assertTrue(kept.call(*PUT))

    def test_a_connection_ends_when_its_certificate_or_its_ca_expires(self):
        self.ca = Authority(self.cluster.folder / "older", dates=(PAST[0], FUTURE[0]))
        self.server = self.ca.issue("server", dates=(PAST[0], FUTURE[0]))
        middle = Authority(self.cluster.folder / "middle", self.ca, dates=expired_recently())
        lower = middle.issue("lower", dates=(PAST[0], FUTURE[0]))
        lower.cert.write_text(lower.cert.read_text() + middle.cert.read_text())
        behind = self.cluster.folder / "behind"
        behind.touch()
        self.start(f"--trusted-ca-file={self.ca.cert}", prefix=with_clock_step(behind))
        valid, *expiring = (self.enterContext(Connection(self.member.endpoint, tls=self.ca.context(pair)))
                            for pair in (self.server, self.ca.issue("app", dates=expired_recently()), lower))
        behind.unlink()
        for whose in "its certificate", "a CA of its certificate":
            self.member.await_log(f"closed a connection of client 127.0.0.1: {whose} has expired")
        for connection in expiring:
            with self.assertRaises(OSError):
                connection.call(*PUT)
        self.assertTrue(valid.call(*PUT))

    def test_kvctl_names_the_fault_of_its_own_certificate(self):
        self.start(f"--trusted-ca-file={self.ca.cert}", "--tls-max-version=TLS1.2")
        mixed = Pair(self.ca.folder, "client")
        mixed.key = self.server.key
        for pair, reason in ((mixed, "the private key in --key does not match"),
                             (self.ca.issue("weak", kind=("-newkey", "rsa:1024")), "RSA keys need 2048 bits"),
                             (self.ca.issue("old", dates=PAST), "in --cert has expired")):
            self.assertIn(reason, self.put(pair).stderr)

    def test_kvctl_trusts_the_cas_of_the_system_without_cacert(self):
        self.start()
        command = [BIN / "kvctl", f"--endpoints=https://{self.member.endpoint}", "put", "k", "v"]
        self.assertEqual(subprocess.check_output(command, env={"SSL_CERT_FILE": self.ca.cert}), b"OK\n")

    def test_a_web_page_cannot_use_a_certificate_without_a_common_name(self):
        self.start(f"--trusted-ca-file={self.ca.cert}")
        nameless = self.ca.context(self.ca.issue("nameless", subject="/O=people"))
        for headers, status in (({}, 200), ({"Origin": "https://evil.example"}, 403), ({"Origin": "null"}, 403),
                                ({"Origin": f"https://{self.member.endpoint}"}, 200),  # The console.
                                ({"Origin": f"http://{self.member.endpoint}"}, 403),
                                ({"Origin": "https://127.0.0.1:1"}, 403)):
            with contextlib.closing(http.client.HTTPSConnection(self.member.endpoint, context=nameless)) as page:
                page.request("POST", "/v3/kv/put", '{"key": "aw=="}', headers)
                self.assertEqual(page.getresponse().status, status)

    def test_kvctl_sends_no_secret_to_a_url_without_tls_that_it_has_learned(self):
        self.member.start(f"--cert-file={self.server.cert}", f"--key-file={self.server.key}", "--bcrypt-cost=4",
                          f"--listen-client-urls=http://{self.member.endpoint},https://{self.member.endpoint}",
                          f"--advertise-client-urls=http://127.0.0.1:{(port := free_ports(1)[0])}")
        link = SlowLink(port, self.member.client_port, records=True)
        self.member.await_log("ready to serve")
        self.cluster.kvctl("user", "add", "root:canary")
        self.cluster.kvctl("auth", "enable")
        token = Client(self.member).login("root", "canary").token.decode()
        secure = (f"--cacert={self.ca.cert}", f"--endpoints=https://{self.member.endpoint}")
        for login in "--user=root:canary", f"--auth-jwt-token={token}":
            for line in ("endpoint health --cluster", "endpoint status --cluster", "endpoint hashkv --cluster",
                         "defrag --cluster", "check cluster"):
                result = self.cluster.kvctl(*secure, login, *line.split(), check=False)
                self.assertIn("kvctl sends no password or token", result.stdout + result.stderr)
        self.assertTrue(link.recordings)
        for sent, _ in list(link.recordings):
            for secret in b"canary", b"token", token.encode():
                self.assertNotIn(secret, sent)
        for flags in (*secure, "--insecure-credentials"), (f"--endpoints=127.0.0.1:{port}",):
            self.cluster.kvctl(*flags, "--user=root:canary", "endpoint", "health", "--cluster")

    def test_kvctl_status_prefers_the_url_with_tls(self):
        cluster = self.enterContext(Cluster(3, ["--bcrypt-cost=4"]))
        links = []
        for member in cluster.members:
            links.append(SlowLink(port := free_ports(1)[0], member.client_port, records=True))
            secure = f",https://{member.endpoint}" if member.name != "m3" else ""
            member.start(f"--cert-file={self.server.cert}", f"--key-file={self.server.key}",
                         f"--listen-client-urls=http://{member.endpoint},https://{member.endpoint}",
                         f"--advertise-client-urls=http://127.0.0.1:{port}{secure}")
        cluster.await_healthy()
        cluster.kvctl("user", "add", "root:canary")
        cluster.kvctl("auth", "enable")

        def asked_without_login():
            table = cluster.kvctl("status", "--user=root:canary", f"--cacert={self.ca.cert}", check=False,
                                  endpoints=f"https://{cluster.members[0].endpoint}").stdout
            self.assertFalse([sent for link in links for sent, _ in list(link.recordings) if b"canary" in sent])
            return cluster.members[1].endpoint in table and table.count("kvctl sends no password") == 1

        await_condition("the status of all members", asked_without_login)

    def test_versions_cipher_suites_and_alpn(self):
        older = self.ca.context()
        older.maximum_version = ssl.TLSVersion.TLSv1_2
        self.start("--tls-min-version=TLS1.3")
        with self.assertRaisesRegex(ssl.SSLError, "PROTOCOL_VERSION"):
            self.connect(older)
        self.member.stop()
        self.start("--tls-max-version=TLS1.2", "--cipher-suites=TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305")
        for protocol in "h2", "http/1.1":
            context = self.ca.context()
            context.set_alpn_protocols([protocol])
            with self.connect(context) as connection:
                self.assertEqual(connection.cipher()[:2], ("ECDHE-ECDSA-CHACHA20-POLY1305", "TLSv1.2"))
                self.assertEqual(connection.selected_alpn_protocol(), protocol)
                self.assertFalse(connection.session.has_ticket)
        with Connection(self.member.endpoint, tls=older) as connection:
            self.assertTrue(connection.call(*PUT))

    def test_renegotiation_is_refused(self):
        self.start()
        with subprocess.Popen(["openssl", "s_client", "-tls1_2", "-connect", self.member.endpoint], text=True,
                              stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE) as client:
            client.stdin.write("R\n")
            client.stdin.flush()
            self.assertIn("no renegotiation", client.stderr.read())

    def test_probes_are_not_logged_and_a_stalled_handshake_ends(self):
        self.start()
        socket.create_connection(("127.0.0.1", self.member.client_port)).close()
        with socket.create_connection(("127.0.0.1", self.member.client_port), PATIENCE) as stalled:
            stalled.sendall(b"\x16\x03\x01\x02\x00\x01")
            self.assertEqual(self.put().stdout, "OK\n")
            self.assertEqual(stalled.recv(1), b"")
        self.member.await_log("failed: timeout")
        self.assertEqual(self.member.log().count("TLS handshake"), 1)
        self.assertIn("write https://", self.cluster.kvctl("get", "k", check=False).stderr)
        self.member.await_log("failed: it does not use TLS")

    def test_http_and_https_beside_each_other(self):
        endpoint, admin = self.member.endpoint, free_ports(1)[0]
        self.start(f"--listen-client-urls=http://{endpoint},https://{endpoint}",
                   f"--listen-metrics-urls=https://127.0.0.1:{admin}")
        self.assertEqual(self.put().stdout, "OK\n")
        self.assertEqual(self.cluster.kvctl("get", "k").stdout, "k\nv\n")
        self.assertIn("certificate", self.cluster.kvctl("get", "k", "--insecure-transport=false", check=False).stderr)
        self.assertIn(f"http://{endpoint} does not use TLS", self.member.log())
        with self.connect(port=admin) as connection:
            connection.sendall(b"GET /metrics HTTP/1.0\r\n\r\n")
            metrics = connection.makefile().read()  # Fails without close_notify.
        days = re.search(r'kvd_tls_certificate_expiry_days{port="client"} (\S+)', metrics)
        self.assertAlmostEqual(float(days.group(1)), 30, delta=0.1)

    def test_kvctl_finds_endpoints_by_srv_records(self):
        self.server = self.ca.issue("local", "DNS:localhost")
        self.start()
        address = f"127.53.{random.randrange(256)}.{random.randrange(1, 255)}"
        resolver = self.cluster.folder / "resolv.conf"
        resolver.write_text(f"nameserver {address}\n")
        machine = with_mounts(self, f"mount --bind {resolver} /etc/resolv.conf")
        dns = self.enterContext(socketserver.UDPServer((address, 53), SrvRecord))
        dns.name, dns.port = b"_etcd-client-ssl-blue._tcp.example.test", self.member.client_port
        threading.Thread(target=dns.serve_forever).start()
        self.addCleanup(dns.shutdown)

        def run(line):
            result = subprocess.run([*machine, BIN / "kvctl", *line.split(), f"--cacert={self.ca.cert}",
                                     "--discovery-srv=example.test"], capture_output=True, text=True)
            return result.stdout + result.stderr

        self.assertEqual(run("put k v --discovery-srv-name=blue"), "OK\n")
        self.assertIn("is not valid for example.test",
                      run("put k v --discovery-srv-name=blue --insecure-discovery=false"))
        self.assertIn("DNS has no SRV records _etcd-client-ssl._tcp.example.test", run("put k v"))
        dns.name = b"_etcd-client._tcp.example.test"
        for line in "get k --user=root:r", "get k --auth-jwt-token=t", "user add ann:a":
            self.assertIn("kvctl sends no password or token", run(line))
        self.assertNotIn("it does not use TLS", self.member.log())

    def test_a_doubtful_certificate_is_reported(self):
        self.server = self.ca.issue("wrong", "DNS:db.example", PAST)
        self.server.key.chmod(0o644)
        self.start()
        self.assertIn("certificate of the server is not valid", self.put().stderr)
        status = self.cluster.kvctl("status", "--insecure-skip-tls-verify").stderr
        for warning in "is not valid for 127.0.0.1", "certificate expired", "every user may read":
            self.assertIn(warning, self.member.log())
            self.assertIn(warning, status)

    def test_invalid_files_end_the_start_before_the_disk_changes(self):
        for flag, error in ((f"--key-file={self.client.key}", "does not match the first certificate"),
                            ("--cert-file=/dev/zero", "it is not a regular file"),
                            (f"--trusted-ca-file={self.client.key}", "not a complete list of certificates"),
                            ("--cipher-suites=ROT13", "ROT13 is unknown")):
            self.member.start(f"--cert-file={self.server.cert}", f"--key-file={self.server.key}", flag)
            self.assertEqual(self.member.await_exit(), 1)
            self.assertIn(error, self.member.log().splitlines()[-1])
            self.assertFalse(self.member.data_dir.exists())

    def test_a_self_signed_certificate_survives_a_restart(self):
        self.start("--auto-tls", "--self-signed-cert-validity=2", own=False)
        pinned = self.cluster.folder / "pinned"
        pinned.write_text(ssl.get_server_certificate(("127.0.0.1", self.member.client_port)))
        self.member.stop()
        self.start("--auto-tls", own=False)
        self.cluster.kvctl("put", "k", "v", f"--cacert={pinned}")
        with urllib.request.urlopen(f"http://127.0.0.1:{self.member.admin_port}/metrics") as metrics:
            self.assertIn('expiry_days{port="client"} 729.', metrics.read().decode())
        self.assertEqual((self.member.data_dir / "client.pem").stat().st_mode & 0o777, 0o600)
        for path in self.member.data_dir.rglob("*"):
            self.assertEqual(path.stat().st_mode & 0o007, 0, path)

    def test_an_empty_file_of_authorities_does_not_turn_tls_off(self):
        self.ca.cert.write_text("")
        self.assertIn("--cacert: the file is empty", self.put().stderr)

    def test_tls_13_gives_no_ticket_and_answers_close_notify(self):
        self.start()
        with Connection(self.member.endpoint, tls=self.ca.context()) as connection:
            self.assertTrue(connection.call(*PUT))
            self.assertFalse(connection.socket.session.has_ticket)
            connection.socket.unwrap()


if __name__ == "__main__":
    unittest.main()
