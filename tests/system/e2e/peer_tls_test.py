"""Tests TLS between members."""

import base64
import contextlib
import json
import re
import secrets
import shutil
import socket
import ssl
import subprocess

import pytest

from kvdtest.certificates import FUTURE, PAST, Authority, call_with_key, expired_recently, key_id, write_secret
from kvdtest.cluster import Cluster, await_condition
from kvdtest.environment import BIN, TIMEOUT
from kvdtest.faults import with_clock_step
from kvdtest.grpc_client import DATA, Connection, envelope, frame
from kvdtest.ports import free_ports
from kvdtest.protos import internal
from kvdtest.slow_link import SlowLink

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\4\0\0\0\0\0"


def answer_of(member, context=None):
    """The first bytes of HTTP/2 that the peer port sends to a caller. Empty if it refuses it."""
    with contextlib.suppress(ConnectionError, ssl.SSLError):
        raw = socket.create_connection(("127.0.0.1", member.peer_port), TIMEOUT)
        with context.wrap_socket(raw, server_hostname="127.0.0.1") if context else raw as connection:
            connection.sendall(PREFACE)
            return connection.recv(9)
    return b""


def unverifying(context):
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    return context


class Stranger:
    """Keeps one connection without TLS to a peer port."""

    def __init__(self, member):
        self.probe = internal.Call(id=1, method="probe")
        self.connection = Connection(f"127.0.0.1:{member.peer_port}")
        self.connection.send(self.connection.request("/kvd.internal.Peer/Ask", self.probe, close=False))

    def is_answered(self):
        with contextlib.suppress(ConnectionError):
            self.connection.send(frame(DATA, 0, 1, envelope(self.probe)))
            while received := self.connection.read_frame():
                if received[0] == DATA:
                    return True
        return False


def handshake(member, key, **options):
    return subprocess.run(
        call_with_key(f"127.0.0.1:{member.peer_port}", key, **options), input=b"", capture_output=True
    )


class Peers:
    """Three members that are not started yet, a peer key and a CA."""

    def __init__(self, stack):
        self.cluster = stack.enter_context(Cluster(3))
        self.members = self.cluster.members
        self.key = subprocess.check_output([BIN / "kvctl", "peer-key"], text=True).strip()
        self.ca = Authority(self.cluster.folder / "ca")

    def secret(self, member, *keys):
        return f"--peer-secret-file={write_secret(member.folder / 'secret', *keys or [self.key])}"

    def certificate(self, pair):
        return (
            f"--peer-cert-file={pair.cert}",
            f"--peer-key-file={pair.key}",
            f"--peer-trusted-ca-file={self.ca.cert}",
        )

    def start_with_secret(self):
        for member in self.members:
            member.start(self.secret(member))
        self.cluster.await_healthy()

    def put_through_all(self):
        self.cluster.await_healthy()
        for member in self.members:
            self.cluster.kvctl("put", "canary-key", "canary-value", endpoints=member.endpoint)


@pytest.fixture
def peers(stack):
    return Peers(stack)


@pytest.mark.core
def test_a_recording_shows_no_data_and_replaying_it_does_nothing(peers):
    links = []
    for member in peers.members:
        member.advertised_peer_port = free_ports(1)[0]
        links.append(SlowLink(member.advertised_peer_port, member.peer_port, records=True))
    peers.start_with_secret()
    peers.put_through_all()
    peers.cluster.await_caught_up()
    before = peers.cluster.hashes()
    for member, link in zip(peers.members, links):
        assert link.recordings
        for sent, answered in list(link.recordings):
            for word in b"canary", b"HTTP/2", peers.key.encode():
                assert word not in sent + answered
            with (
                socket.create_connection(("127.0.0.1", member.peer_port), TIMEOUT) as replay,
                contextlib.suppress(ConnectionError),
            ):
                replay.sendall(bytes(sent))
                replay.makefile("rb").read()
        member.await_log("TLS handshake with peer .*bad record mac")
        assert peers.key not in member.log()
    assert peers.cluster.hashes() == before


def test_a_new_member_refuses_strangers_from_the_start(peers):
    member = peers.members[0]
    member.start(peers.secret(member), "--peer-auto-tls")
    member.await_log("connection refused|Connection refused")
    assert answer_of(member) == b""
    for pair in None, peers.ca.issue("stranger"):
        assert answer_of(member, unverifying(peers.ca.context(pair))) == b""
    handshake(member, secrets.token_hex(32))
    member.await_log("its key is not in this member's peer secret")
    own = re.search(rb"[0-9a-f]{32}", (member.data_dir / "identity").read_bytes()).group().decode()
    assert handshake(member, peers.key, disk=own).returncode != 0
    member.await_log("comes from this member itself")
    accepted = handshake(member, peers.key).stdout
    assert b"Reused, TLSv1.3, Cipher is TLS_AES_128_GCM_SHA256" in accepted
    assert re.search(b"Temp Key|Negotiated TLS1.3 group", accepted)  # ECDHE


def test_a_caller_does_not_take_a_certificate_in_place_of_the_key(peers):
    pair = peers.ca.issue("impostor")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(pair.cert, pair.key)
    with socket.create_server(("127.0.0.1", peers.members[1].peer_port)) as impostor:
        impostor.settimeout(TIMEOUT)
        peers.members[0].start(peers.secret(peers.members[0]), prefix=("env", f"SSL_CERT_FILE={peers.ca.cert}"))
        for _ in range(2):  # Nor does it try again without TLS.
            with pytest.raises(ssl.SSLError, match="UNKNOWN_CA"):
                context.wrap_socket(impostor.accept()[0], server_side=True)


def test_the_key_changes_without_a_restart(peers):
    peers.start_with_secret()
    new = secrets.token_hex(32)
    peers.members[0].stop()  # It will offer a key that no other member has.
    peers.members[0].start(peers.secret(peers.members[0], new, peers.key))
    for member in peers.members:
        peers.secret(member, new, peers.key)
        member.await_log(f"key-id={key_id(new)} key-id={key_id(peers.key)}")
        peers.put_through_all()
    for member in peers.members:
        peers.secret(member, new)
    for member in peers.members:
        member.await_log(f"key-id={key_id(new)}\n")
        member.await_log("lost the connection to member", 2)
        assert handshake(member, peers.key).returncode != 0
    peers.cluster.await_healthy()
    last = f"{peers.members[2].status()['header']['member_id']:x}"
    # The cluster refuses a removal until its members have been connected for a while.
    await_condition(
        "the removal, with its advice",
        lambda: (
            "rotate the secret"
            in peers.cluster.kvctl("member", "remove", last, endpoints=peers.members[0].endpoint, check=False).stderr
        ),
    )
    assert peers.members[2].await_exit() == 0


def test_a_running_cluster_gets_a_secret_and_requires_tls(peers, stack):
    peers.cluster.start()
    for member in peers.members:
        assert all(answer_of(each) for each in peers.members)
        if member is peers.members[-1]:
            stranger = Stranger(peers.members[0])
            stack.enter_context(stranger.connection)
            assert stranger.is_answered()
        if member is not peers.members[0]:
            assert "m1: the peer port still accepts connections without TLS" in peers.cluster.status().stderr
        member.stop()
        member.start(peers.secret(member))
        peers.put_through_all()
    for member in peers.members:
        member.await_log("TLS required: ")
        assert answer_of(member) == b""
    await_condition("the end of the stranger's connection", lambda: not stranger.is_answered())
    for member in peers.members:
        member.kill()
    member.start()
    assert member.await_exit() == 1
    assert "set --peer-secret-file again" in member.log()
    member.start(peers.secret(member))
    member.await_log("opened the log and state", 3)
    assert answer_of(member) == b""


def test_weak_keys_are_refused(peers):
    member = peers.members[0]
    for keys, error in (
        ([""], "0 keys"),
        ([peers.key] * 3, "3 keys"),
        ([peers.key, peers.key[:62]], "key 2 is too short (31 bytes"),
        (["my password!"], "neither"),
        (["ab" * 32], "not random"),
        ([bytes(range(32)).hex()], "not random"),
        (["correcthorsebatterystapleandsomemorewordstoo"], "not random"),
        ([base64.b64encode(b"The quick brown fox jumps over it").decode()], "not random"),
    ):
        member.start(peers.secret(member, *keys))
        assert member.await_exit() == 1
        assert error in member.log().splitlines()[-1]


def test_certificates(peers):
    peers.cluster.peer_scheme = "https"
    peers.cluster.flags = [f"--peer-crl-file={peers.ca.revoke()}", "--peer-cert-allowed-cn=m1,m2,m3,far,old"]
    pairs = [peers.ca.issue(member.name) for member in peers.members]
    for member, pair in zip(peers.members, pairs):
        member.start(*peers.certificate(pair))
    peers.put_through_all()
    first, _, last = peers.members
    assert answer_of(first) == b""
    for pair in (
        None,
        peers.ca.issue("app"),
        peers.ca.issue("old", dates=PAST),
        Authority(peers.cluster.folder / "other").issue("m1"),
    ):
        assert answer_of(first, peers.ca.context(pair)) == b""
    far = peers.ca.issue("far", "DNS:far.example")
    assert answer_of(first, peers.ca.context(far))  # The source address does not count.
    peers.ca.revoke(pairs[2])
    first.await_log("lost the connection to member .*: its certificate has been revoked")
    last.kill()
    last.start(*peers.certificate(far))
    first.await_log("cannot connect to member .*hostname mismatch")


def test_removing_a_ca_ends_the_connections_of_its_members(peers):
    peers.cluster.peer_scheme = "https"
    other, own = Authority(peers.cluster.folder / "other"), peers.ca.cert.read_text()
    pairs = [peers.ca.issue("m1"), peers.ca.issue("m2"), other.issue("m3")]
    peers.ca.cert.write_text(own + other.cert.read_text())
    for member, pair in zip(peers.members, pairs):
        member.start(*peers.certificate(pair))
    peers.put_through_all()
    peers.ca.cert.write_text(own)
    for member in peers.members[:2]:
        member.await_log("lost the connection to member .*: its certificate is not signed by a trusted CA")
    peers.cluster.await_healthy(peers.members[:2])
    assert (
        peers.cluster.kvctl(
            "get", "k", "--count-only", endpoints=peers.members[2].endpoint, check=False, timeout="1s"
        ).returncode
        != 0
    )


def test_members_keep_their_quorum_when_their_certificates_expire(peers):
    peers.cluster.peer_scheme = "https"
    peers.ca = Authority(peers.cluster.folder / "older", dates=(PAST[0], FUTURE[0]))
    pair = peers.ca.issue("member", dates=expired_recently())
    behind = peers.cluster.folder / "behind"
    behind.touch()
    stepped = with_clock_step(behind)
    for member in peers.members:
        member.start(*peers.certificate(pair), prefix=stepped)
    peers.put_through_all()
    for member in peers.members:
        member.await_log("connected to member", 2)
    behind.unlink()
    for member in peers.members:
        member.await_log("certificate expired for peer .* connection stays open")
    assert answer_of(peers.members[0], unverifying(peers.ca.context(pair))) == b""
    peers.members[0].await_log("failed: its certificate has expired")
    # A renewed CA makes the members verify all certificates again.
    peers.ca.openssl("x509", "-in", peers.ca.cert, "-key", peers.ca.own.key, "-days", "90", "-out", "renewed")
    shutil.copy(peers.ca.folder / "renewed", peers.ca.cert)
    for member in peers.members:
        member.await_log("loaded the TLS files", 2)
    peers.put_through_all()
    leader = peers.cluster.leader()
    leader.kill()
    peers.cluster.leader(but=[leader])
    peers.members.remove(leader)
    peers.put_through_all()


def test_a_member_with_join_warns_if_client_certificates_open_the_peer_port(peers):
    peers.cluster.peer_scheme = peers.cluster.client_scheme = "https"
    member, pair = peers.members[0], peers.ca.issue("member")
    listed = [a for a in member.arguments() if not a.startswith("--initial-cluster=")]
    member.arguments = lambda: [
        *listed,
        f"--join={member.name}={member.peer_url}",
        *peers.certificate(pair),
        "--initial-cluster-state=new",
        f"--cert-file={pair.cert}",
        f"--key-file={pair.key}",
    ]
    below = Authority(peers.cluster.folder / "below", parent=peers.ca)
    far = Authority(peers.cluster.folder / "far", parent=below)
    other = Authority(peers.cluster.folder / "other")
    for ca, flags, warns in (
        (peers.ca, [], True),
        (far, [], True),
        (other, [], False),
        (peers.ca, ["--peer-cert-allowed-cn=member"], False),
    ):
        (member.folder / "log").write_text("")
        member.start(f"--trusted-ca-file={ca.cert}", *flags)
        member.await_log("ready to serve")
        client = ca.issue("client")
        status = peers.cluster.kvctl(
            f"--cacert={peers.ca.cert}",
            f"--cert={client.cert}",
            f"--key={client.key}",
            "status",
            endpoints=f"https://{member.endpoint}",
            check=False,
        )
        member.kill()
        assert member.name in status.stdout, (ca.cert.parent.name, flags)
        assert ("--peer-cert-allowed-cn" in status.stdout + status.stderr) == warns, (ca.cert.parent.name, flags)
        assert ("set --peer-cert-allowed-cn" in member.log()) == warns, (ca.cert.parent.name, flags)


@pytest.mark.core
def test_either_a_key_or_a_certificate_opens(peers):
    peers.cluster.peer_scheme = "https"
    for member in peers.members:
        secret = [peers.secret(member)] if member.name != "m3" else []
        member.start(*peers.certificate(peers.ca.issue(member.name)), *secret)
    peers.put_through_all()
    assert b"Reused" in handshake(peers.members[0], peers.key).stdout
    assert answer_of(peers.members[0], peers.ca.context()) == b""
    assert "either one grants access" in peers.members[0].log()


def test_a_port_that_authenticates_nobody_is_reported(peers):
    peers.cluster.peer_scheme = "https"
    for member in peers.members:
        host = "0.0.0.0" if member.name == "m1" else "127.0.0.1"
        member.start("--peer-auto-tls", f"--listen-peer-urls=https://{host}:{member.peer_port}")
    peers.put_through_all()
    status = peers.cluster.status("-w", "json")
    assert len(json.loads(status.stdout)["members"]) == 3
    assert re.search(r"^Warning: m1: the peer port .* does not authenticate callers.*\n$", status.stderr)
    assert "does not authenticate callers" in peers.members[0].log()


def test_allowed_hosts_a_second_certificate_for_calls_and_new_files(peers):
    peers.cluster.peer_scheme = "https"
    own, calling = peers.ca.issue("own"), peers.ca.issue("calling", "DNS:member.example")
    peers.cluster.flags = [
        *peers.certificate(own),
        "--peer-client-cert-auth",
        "--peer-skip-client-san-verification",
        f"--peer-client-cert-file={calling.cert}",
        f"--peer-client-key-file={calling.key}",
        "--peer-cert-allowed-hostname=127.0.0.1,member.example",
    ]
    first = peers.cluster.start().members[0]
    for pair in (
        peers.ca.issue("far", "DNS:far.example"),
        peers.ca.issue("early", dates=FUTURE),
        Authority(peers.cluster.folder / "middle", peers.ca).issue("without-chain"),
    ):
        assert answer_of(first, peers.ca.context(pair)) == b""
    other = Authority(peers.cluster.folder / "other")
    newer = other.issue("newer")
    for pair in own, calling:
        shutil.copy(newer.cert, pair.cert)
        shutil.copy(newer.key, pair.key)
    shutil.copy(other.cert, peers.ca.cert)
    await_condition("the new files", lambda: answer_of(first, other.context(newer)))
    first.stop()
    first.start()
    peers.put_through_all()


def test_a_follower_that_requires_tls_early_does_not_bind_the_others(peers):
    leader = peers.cluster.start().leader()
    early, updated = (member for member in peers.members if member is not leader)
    updated.stop()
    updated.start(peers.secret(updated))
    peers.cluster.await_healthy()
    early.stop()

    def awaited():
        status = peers.cluster.kvctl("status", check=False).stderr
        return " ".join(re.findall(f"{updated.name}: the peer port still .* waiting for (.*)", status))

    await_condition("the stopped member to be missed", lambda: f"{early.name} (" in awaited())
    (early.data_dir / "tls-required").touch()  # As a blank disk has it.
    early.start(peers.secret(early))
    await_condition("its answer", lambda: f"{early.name} (" not in awaited())
    assert answer_of(updated)


def test_members_call_with_a_new_key_before_the_old_one_is_dropped(peers):
    callee = peers.members[0]
    callee.advertised_peer_port = free_ports(1)[0]
    link = SlowLink(callee.advertised_peer_port, callee.peer_port, records=True)
    peers.start_with_secret()
    new = secrets.token_hex(32)
    for member in peers.members:
        peers.secret(member, new, peers.key)
    await_condition(
        "a call with the new key", lambda: any(key_id(new).encode() in sent for sent, _ in list(link.recordings))
    )
