"""Tests TLS between members. Run: python3 tests/e2e/peer_tls_test.py (see cluster.py)."""

import base64
import contextlib
import json
import re
import secrets
import shutil
import socket
import ssl
import subprocess
import unittest

from certificates import FUTURE, PAST, Authority, call_with_key, expired_recently, key_id, write_secret
from cluster import BIN, PATIENCE, Cluster, await_condition, free_ports, with_clock_step
from slow_link import SlowLink
from users import message
from grpc_client import DATA, Connection, envelope, frame  # After users, which sets the path.

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\4\0\0\0\0\0"


def answer_of(member, context=None):
    """The first bytes of HTTP/2 that the peer port sends to a caller. Empty if it refuses it."""
    with contextlib.suppress(ConnectionError, ssl.SSLError):
        raw = socket.create_connection(("127.0.0.1", member.peer_port), PATIENCE)
        with context.wrap_socket(raw, server_hostname="127.0.0.1") if context else raw as connection:
            connection.sendall(PREFACE)
            return connection.recv(9)
    return b""


def unverifying(context):
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    return context


class Stranger:
    """Keeps one connection without TLS to a peer port."""

    PROBE = message(1, "probe")

    def __init__(self, member):
        self.connection = Connection(f"127.0.0.1:{member.peer_port}")
        self.connection.send(self.connection.request("/kvd.internal.Peer/Ask", self.PROBE, close=False))

    def is_answered(self):
        with contextlib.suppress(ConnectionError):
            self.connection.send(frame(DATA, 0, 1, envelope(self.PROBE)))
            while received := self.connection.read_frame():
                if received[0] == DATA:
                    return True
        return False


def handshake(member, key, **options):
    return subprocess.run(call_with_key(f"127.0.0.1:{member.peer_port}", key, **options), input=b"",
                          capture_output=True)


class PeerTlsTest(unittest.TestCase):
    def setUp(self):
        self.cluster = self.enterContext(Cluster(3))
        self.members = self.cluster.members
        self.key = subprocess.check_output([BIN / "kvctl", "peer-key"], text=True).strip()
        self.ca = Authority(self.cluster.folder / "ca")

    def secret(self, member, *keys):
        return f"--peer-secret-file={write_secret(member.folder / 'secret', *keys or [self.key])}"

    def certificate(self, pair):
        return (f"--peer-cert-file={pair.cert}", f"--peer-key-file={pair.key}",
                f"--peer-trusted-ca-file={self.ca.cert}")

    def start_with_secret(self):
        for member in self.members:
            member.start(self.secret(member))
        self.cluster.await_healthy()

    def put_through_all(self):
        self.cluster.await_healthy()
        for member in self.members:
            self.cluster.kvctl("put", "canary-key", "canary-value", endpoints=member.endpoint)

    def test_a_recording_shows_no_data_and_replaying_it_does_nothing(self):
        links = []
        for member in self.members:
            member.advertised_peer_port = free_ports(1)[0]
            links.append(SlowLink(member.advertised_peer_port, member.peer_port, records=True))
        self.start_with_secret()
        self.put_through_all()
        self.cluster.await_caught_up()
        before = self.cluster.hashes()
        for member, link in zip(self.members, links):
            self.assertTrue(link.recordings)
            for sent, answered in list(link.recordings):
                for word in b"canary", b"HTTP/2", self.key.encode():
                    self.assertNotIn(word, sent + answered)
                with socket.create_connection(("127.0.0.1", member.peer_port), PATIENCE) as replay, \
                        contextlib.suppress(ConnectionError):
                    replay.sendall(bytes(sent))
                    replay.makefile("rb").read()
            member.await_log("TLS handshake with peer .*bad record mac")
            self.assertNotIn(self.key, member.log())
        self.assertEqual(self.cluster.hashes(), before)

    def test_a_new_member_refuses_strangers_from_the_start(self):
        member = self.members[0]
        member.start(self.secret(member), "--peer-auto-tls")
        member.await_log("connection refused|Connection refused")
        self.assertEqual(answer_of(member), b"")
        for pair in None, self.ca.issue("stranger"):
            self.assertEqual(answer_of(member, unverifying(self.ca.context(pair))), b"")
        handshake(member, secrets.token_hex(32))
        member.await_log("its key is not in the peer secret")
        own = re.search(rb"[0-9a-f]{32}", (member.data_dir / "identity").read_bytes()).group().decode()
        self.assertNotEqual(handshake(member, self.key, disk=own).returncode, 0)
        member.await_log("the caller is this member itself")
        accepted = handshake(member, self.key).stdout
        self.assertIn(b"Reused, TLSv1.3, Cipher is TLS_AES_128_GCM_SHA256", accepted)
        self.assertRegex(accepted, b"Temp Key|Negotiated TLS1.3 group")  # ECDHE

    def test_a_caller_does_not_take_a_certificate_in_place_of_the_key(self):
        pair = self.ca.issue("impostor")
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(pair.cert, pair.key)
        with socket.create_server(("127.0.0.1", self.members[1].peer_port)) as impostor:
            impostor.settimeout(PATIENCE)
            self.members[0].start(self.secret(self.members[0]), prefix=("env", f"SSL_CERT_FILE={self.ca.cert}"))
            for _ in range(2):  # Nor does it try again without TLS.
                with self.assertRaisesRegex(ssl.SSLError, "UNKNOWN_CA"):
                    context.wrap_socket(impostor.accept()[0], server_side=True)

    def test_the_key_changes_without_a_restart(self):
        self.start_with_secret()
        new = secrets.token_hex(32)
        self.members[0].stop()  # It will offer a key that no other member has.
        self.members[0].start(self.secret(self.members[0], new, self.key))
        for member in self.members:
            self.secret(member, new, self.key)
            member.await_log(f"key-id={key_id(new)} key-id={key_id(self.key)}")
            self.put_through_all()
        for member in self.members:
            self.secret(member, new)
        for member in self.members:
            member.await_log(f"key-id={key_id(new)}\n")
            member.await_log("lost the connection to member", 2)
            self.assertNotEqual(handshake(member, self.key).returncode, 0)
        self.cluster.await_healthy()
        last = f"{self.members[2].status()['header']['member_id']:x}"
        # The cluster refuses a removal until its members have been connected for a while.
        await_condition("the removal, with its advice", lambda: "change the key" in self.cluster.kvctl(
            "member", "remove", last, endpoints=self.members[0].endpoint, check=False).stderr)
        self.assertEqual(self.members[2].await_exit(), 0)

    def test_a_running_cluster_gets_a_secret_and_requires_tls(self):
        self.cluster.start()
        for member in self.members:
            self.assertTrue(all(answer_of(each) for each in self.members))
            if member is self.members[-1]:
                stranger = Stranger(self.members[0])
                self.enterContext(stranger.connection)
                self.assertTrue(stranger.is_answered())
            if member is not self.members[0]:
                self.assertIn("m1: the peer port still accepts connections without TLS",
                              self.cluster.kvctl("status").stderr)
            member.stop()
            member.start(self.secret(member))
            self.put_through_all()
        for member in self.members:
            member.await_log("TLS required: ")
            self.assertEqual(answer_of(member), b"")
        await_condition("the end of the stranger's connection", lambda: not stranger.is_answered())
        for member in self.members:
            member.kill()
        member.start()
        self.assertEqual(member.await_exit(), 1)
        self.assertIn("set --peer-secret-file again", member.log())
        member.start(self.secret(member))
        member.await_log("log and state are open", 3)
        self.assertEqual(answer_of(member), b"")

    def test_weak_keys_are_refused(self):
        member = self.members[0]
        for keys, error in (([""], "has 0 keys"), ([self.key] * 3, "has 3 keys"),
                            ([self.key, self.key[:62]], "key 2 has 31 bytes"), (["my password!"], "neither"),
                            (["ab" * 32], "not random"), ([bytes(range(32)).hex()], "not random"),
                            (["correcthorsebatterystapleandsomemorewordstoo"], "not random"),
                            ([base64.b64encode(b"The quick brown fox jumps over it").decode()], "not random")):
            member.start(self.secret(member, *keys))
            self.assertEqual(member.await_exit(), 1)
            self.assertIn(error, member.log().splitlines()[-1])

    def test_certificates(self):
        self.cluster.peer_scheme = "https"
        self.cluster.flags = [f"--peer-crl-file={self.ca.revoke()}", "--peer-cert-allowed-cn=m1,m2,m3,far,old"]
        pairs = [self.ca.issue(member.name) for member in self.members]
        for member, pair in zip(self.members, pairs):
            member.start(*self.certificate(pair))
        self.put_through_all()
        first, _, last = self.members
        self.assertEqual(answer_of(first), b"")
        for pair in (None, self.ca.issue("app"), self.ca.issue("old", dates=PAST),
                     Authority(self.cluster.folder / "other").issue("m1")):
            self.assertEqual(answer_of(first, self.ca.context(pair)), b"")
        far = self.ca.issue("far", "DNS:far.example")
        self.assertTrue(answer_of(first, self.ca.context(far)))  # The source address does not count.
        self.ca.revoke(pairs[2])
        first.await_log("lost the connection to member .*: its certificate was revoked")
        last.kill()
        last.start(*self.certificate(far))
        first.await_log("cannot connect to member .*hostname mismatch")

    def test_removing_a_ca_ends_the_connections_of_its_members(self):
        self.cluster.peer_scheme = "https"
        other, own = Authority(self.cluster.folder / "other"), self.ca.cert.read_text()
        pairs = [self.ca.issue("m1"), self.ca.issue("m2"), other.issue("m3")]
        self.ca.cert.write_text(own + other.cert.read_text())
        for member, pair in zip(self.members, pairs):
            member.start(*self.certificate(pair))
        self.put_through_all()
        self.ca.cert.write_text(own)
        for member in self.members[:2]:
            member.await_log("lost the connection to member .*: its certificate is not signed by a trusted CA")
        self.cluster.await_healthy(self.members[:2])
        self.assertNotEqual(self.cluster.kvctl("get", "k", endpoints=self.members[2].endpoint, check=False,
                                               timeout="1s").returncode, 0)

    def test_members_keep_their_quorum_when_their_certificates_expire(self):
        self.cluster.peer_scheme = "https"
        self.ca = Authority(self.cluster.folder / "older", dates=(PAST[0], FUTURE[0]))
        pair = self.ca.issue("member", dates=expired_recently())
        behind = self.cluster.folder / "behind"
        behind.touch()
        stepped = with_clock_step(behind)
        for member in self.members:
            member.start(*self.certificate(pair), prefix=stepped)
        self.put_through_all()
        for member in self.members:
            member.await_log("connected to member", 2)
        behind.unlink()
        for member in self.members:
            member.await_log("certificate expired: that of peer .* the open connection stays")
        self.assertEqual(answer_of(self.members[0], unverifying(self.ca.context(pair))), b"")
        self.members[0].await_log("failed: its certificate has expired")
        # A renewed CA makes the members verify all certificates again.
        self.ca.openssl("x509", "-in", self.ca.cert, "-key", self.ca.own.key, "-days", "90", "-out", "renewed")
        shutil.copy(self.ca.folder / "renewed", self.ca.cert)
        for member in self.members:
            member.await_log("loaded the TLS files", 2)
        self.put_through_all()
        leader = self.cluster.leader()
        leader.kill()
        self.cluster.leader(but=[leader])
        self.members.remove(leader)
        self.put_through_all()

    def test_a_member_with_join_warns_if_client_certificates_open_the_peer_port(self):
        self.cluster.peer_scheme = self.cluster.client_scheme = "https"
        member, pair = self.members[0], self.ca.issue("member")
        listed = [a for a in member.arguments() if not a.startswith("--initial-cluster=")]
        member.arguments = lambda: [*listed, f"--join={member.name}={member.peer_url}", *self.certificate(pair),
                                    "--initial-cluster-state=new", f"--cert-file={pair.cert}", f"--key-file={pair.key}"]
        below = Authority(self.cluster.folder / "below", parent=self.ca)
        far = Authority(self.cluster.folder / "far", parent=below)
        other = Authority(self.cluster.folder / "other")
        for ca, flags, warns in ((self.ca, [], True), (far, [], True), (other, [], False),
                                 (self.ca, ["--peer-cert-allowed-cn=member"], False)):
            with self.subTest(ca=ca.cert.parent.name, flags=flags):
                (member.folder / "log").write_text("")
                member.start(f"--trusted-ca-file={ca.cert}", *flags)
                member.await_log("ready to serve")
                client = ca.issue("client")
                status = self.cluster.kvctl(f"--cacert={self.ca.cert}", f"--cert={client.cert}", f"--key={client.key}",
                                            "status", endpoints=f"https://{member.endpoint}", check=False)
                member.kill()
                self.assertIn(member.name, status.stdout)
                self.assertEqual("--peer-cert-allowed-cn" in status.stdout + status.stderr, warns)
                self.assertEqual("set --peer-cert-allowed-cn" in member.log(), warns)

    def test_either_a_key_or_a_certificate_opens(self):
        self.cluster.peer_scheme = "https"
        for member in self.members:
            secret = [self.secret(member)] if member.name != "m3" else []
            member.start(*self.certificate(self.ca.issue(member.name)), *secret)
        self.put_through_all()
        self.assertIn(b"Reused", handshake(self.members[0], self.key).stdout)
        self.assertEqual(answer_of(self.members[0], self.ca.context()), b"")
        self.assertIn("either one lets a caller in", self.members[0].log())

    def test_a_port_that_authenticates_nobody_is_reported(self):
        self.cluster.peer_scheme = "https"
        for member in self.members:
            host = "0.0.0.0" if member.name == "m1" else "127.0.0.1"
            member.start("--peer-auto-tls", f"--listen-peer-urls=https://{host}:{member.peer_port}")
        self.put_through_all()
        status = self.cluster.kvctl("status", "-w", "json")
        self.assertEqual(len(json.loads(status.stdout)["members"]), 3)
        self.assertRegex(status.stderr, r"^Warning: m1: the peer port .* does not authenticate callers.*\n$")
        self.assertIn("does not authenticate callers", self.members[0].log())

    def test_allowed_hosts_a_second_certificate_for_calls_and_new_files(self):
        self.cluster.peer_scheme = "https"
        own, calling = self.ca.issue("own"), self.ca.issue("calling", "DNS:member.example")
        self.cluster.flags = [
            *self.certificate(own), "--peer-client-cert-auth", "--peer-skip-client-san-verification",
            f"--peer-client-cert-file={calling.cert}", f"--peer-client-key-file={calling.key}",
            "--peer-cert-allowed-hostname=127.0.0.1,member.example"]
        first = self.cluster.start().members[0]
        for pair in (self.ca.issue("far", "DNS:far.example"), self.ca.issue("early", dates=FUTURE),
                     Authority(self.cluster.folder / "middle", self.ca).issue("without-chain")):
            self.assertEqual(answer_of(first, self.ca.context(pair)), b"")
        other = Authority(self.cluster.folder / "other")
        newer = other.issue("newer")
        for pair in own, calling:
            shutil.copy(newer.cert, pair.cert)
            shutil.copy(newer.key, pair.key)
        shutil.copy(other.cert, self.ca.cert)
        await_condition("the new files", lambda: answer_of(first, other.context(newer)))
        first.stop()
        first.start()
        self.put_through_all()

    def test_a_follower_that_requires_tls_early_does_not_bind_the_others(self):
        leader = self.cluster.start().leader()
        early, updated = (member for member in self.members if member is not leader)
        updated.stop()
        updated.start(self.secret(updated))
        self.cluster.await_healthy()
        early.stop()

        def awaited():
            status = self.cluster.kvctl("status", check=False).stderr
            return " ".join(re.findall(f"{updated.name}: the peer port still .* waiting for (.*)", status))

        await_condition("the stopped member to be missed", lambda: f"{early.name} (" in awaited())
        (early.data_dir / "tls-required").touch()  # As a blank disk has it.
        early.start(self.secret(early))
        await_condition("its answer", lambda: f"{early.name} (" not in awaited())
        self.assertTrue(answer_of(updated))

    def test_members_call_with_a_new_key_before_the_old_one_is_dropped(self):
        callee = self.members[0]
        callee.advertised_peer_port = free_ports(1)[0]
        link = SlowLink(callee.advertised_peer_port, callee.peer_port, records=True)
        self.start_with_secret()
        new = secrets.token_hex(32)
        for member in self.members:
            self.secret(member, new, self.key)
        await_condition("a call with the new key", lambda: any(
            key_id(new).encode() in sent for sent, _ in list(link.recordings)))


if __name__ == "__main__":
    unittest.main()
