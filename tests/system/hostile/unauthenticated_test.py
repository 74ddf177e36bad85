"""With authentication on, a client without credentials can't hurt one that has them."""

import contextlib
import http.client
import json
import os
import random
import signal
import sys
import time

import pytest
from google.protobuf.message import Message

from kvdtest import attacks
from kvdtest.attacks import Attacker, add_users, allow_open_files, in_background, use_the_store
from kvdtest.cluster import Cluster, assert_if_idle, await_condition, fetch, with_mounts
from kvdtest.environment import SANITIZED, STRICT
from kvdtest.grpc_client import DATA, Connection, envelope, frame
from kvdtest.metrics import metric
from kvdtest.protos import Package, etcd
from kvdtest.siege import LONGEST_WAIT, MIB, peak_memory
from kvdtest.users import ANONYMOUS, INVALID, READWRITE, Client

LIMIT = 256 * MIB
BUDGET = LIMIT // 4


@pytest.fixture
def small_member(new_cluster):
    """Starts a member that believes its container has LIMIT bytes."""

    def start(*flags):
        cluster = new_cluster(1, flags or ["--bcrypt-cost=4"])
        cluster.members[0].start(
            prefix=with_mounts(f"""
                mount -t tmpfs tmpfs /sys/fs/cgroup; cd /sys/fs/cgroup; mkdir memory
                echo {LIMIT} > memory.max; cp memory.max memory/memory.limit_in_bytes""")
        )
        cluster.await_healthy()
        return cluster.members[0]

    return start


def client_memory(member):
    return metric(member, "kvd_memory_bytes", use="clients")


def problems(member):
    return member.cluster.status("--user=root:root-password").stderr


@pytest.mark.parametrize("kind", ["unauthenticated", "user"])
def test_idle_watches_and_unread_echoes_starve_nobody(small_member, stack, kind):
    member = small_member()
    _, guest = add_users(member)
    token = guest.token if kind == "user" else None
    watcher = stack.enter_context(Attacker(member, ["127.0.0.2"], token))
    while client_memory(member) < 0.8 * BUDGET:
        watcher.repeat(attacks.idle_watches, 2)
    # The echoes take the rest. The attacker replaces each connection before it counts as a slow reader.
    first = stack.enter_context(Attacker(member, ["127.0.0.2"], token, open_max=4))
    second = stack.enter_context(Attacker(member, ["127.0.0.2" if token else "127.0.0.3"], open_max=4))

    def echo(rounds=1):
        for each in first, second:
            each.repeat(attacks.unread_echoes, rounds)

    echo(4)
    with in_background(echo):
        for _ in range(10):
            began = time.monotonic()
            use_the_store(member)
            assert not STRICT or time.monotonic() - began < LONGEST_WAIT
    assert "delayed" not in problems(member)


def test_long_tokens_and_unread_bodies_count_against_one_budget(small_member, stack):
    allow_open_files(3000)
    member = small_member("--bcrypt-cost=10")
    add_users(member)
    attacker = stack.enter_context(Attacker(member, ["127.0.0.1"]))
    attacker.repeat(attacks.wrong_json_login, 2000)
    attacker.repeat(attacks.half_sent_admin_post, 100)
    assert fetch(member, "/readyz")[0] == 200
    assert SANITIZED or peak_memory(member) < 0.75 * LIMIT
    use_the_store(member)
    assert "unauthenticated clients" in problems(member)


@pytest.mark.parametrize("attack", [attacks.tiny_compressed_messages, attacks.long_invalid_headers])
def test_small_requests_hold_no_uncounted_memory(new_cluster, stack, attack):
    (member,) = new_cluster(1).start().members
    before = peak_memory(member)
    stack.enter_context(Attacker(member, ["127.0.0.2"])).repeat(attack, 20)
    assert SANITIZED or peak_memory(member) - before < client_memory(member) + 20 * MIB


def test_silent_connections_do_not_evict_a_request_on_the_admin_port(new_cluster, stack):
    (member,) = new_cluster(1).start().members
    attacker = stack.enter_context(Attacker(member, ["127.0.0.1"]))

    def survives():
        """The request times out after five seconds, so a slow machine may need several attempts."""
        honest = attacker.connect(member.admin_port)
        honest.sendall(b"GET /livez HTTP/1.1\r\nHost: kvd\r\nContent-Length: 1\r\nExpect: 100-continue\r\n\r\n")
        assert b"100 Continue" in honest.recv(100)
        with Attacker(member, ["127.0.0.1"]) as flood, contextlib.suppress(ConnectionError):
            oldest, *_ = [flood.connect(member.admin_port) for _ in range(300)]
            oldest.recv(1)  # Waits for its eviction.
            honest.sendall(b"x")
            return b"200 OK" in honest.recv(100)

    assert_if_idle("an answer", survives)


@pytest.mark.parametrize("attack", [attacks.first_byte_of_a_handshake, attacks.stalled_handshake])
def test_a_client_behind_the_same_address_gets_its_handshake(tls, small_member, stack, attack):
    allow_open_files(8192)
    member = small_member()
    attacker = stack.enter_context(Attacker(member, ["127.0.0.1"]))
    attacker.repeat(attack, 1500)
    began = time.monotonic()
    with Connection(member.endpoint) as client:
        assert client.call("/etcdserverpb.KV/Range", etcd.RangeRequest(key="k"))
    assert not STRICT or time.monotonic() - began < LONGEST_WAIT
    if attack is attacks.stalled_handshake:
        assert "TLS handshakes" in member.cluster.status().stderr


def test_a_large_request_needs_credentials(new_cluster):
    (member,) = new_cluster(1, ["--bcrypt-cost=4"]).start().members
    app, _ = add_users(member)
    large = "x" * 60_000

    def announce(client):
        """Sends a part of a large put. The answer must not wait for the rest."""
        with Connection(member.endpoint) as connection:
            extra = [("token", client.token)] if client.token else []
            frames = connection.request("/etcdserverpb.KV/Put", etcd.PutRequest(key="app/k", value=large), extra=extra)
            connection.send(frames[:40_000])
            return connection.read_answer()

    assert announce(Client(member)) == ANONYMOUS
    expired = Client(member).login("guest")
    Client(member).login("root").do("Auth/UserChangePassword", name="guest", password="new")
    assert announce(expired) == INVALID  # This makes etcd's clients log in again.
    assert isinstance(app.ask("KV/Put", key="app/k", value=large), Message)
    assert "8192 bytes" in Client(member).ask("Auth/Authenticate", name=large)
    health = Package("grpc.health.v1").HealthCheckRequest(service=large)
    with Client(member).open("/grpc.health.v1.Health/Check", health) as check:
        assert "8192 bytes" in check.read_answer()

    # A client that reads nothing until it has sent its whole body must get that error too.
    body = json.dumps({"key": "YXBwL2s=", "value": large}).encode()
    refused = {"grpc_method": "Put", "grpc_code": "Unauthenticated"}
    before = metric(member, "grpc_server_handled_total", **refused)

    def slow_body():
        yield body[:20_000]
        await_condition("the refusal", lambda: metric(member, "grpc_server_handled_total", **refused) > before)
        yield body[20_000:]

    with contextlib.closing(http.client.HTTPConnection(member.endpoint)) as web:
        web.request("POST", "/v3/kv/put", slow_body(), {"Authorization": expired.token})
        response = web.getresponse()
        assert (response.status, response.will_close) == (401, False)
        assert INVALID in response.read().decode()
        web.request("POST", "/v3/kv/put", body, {"Authorization": app.token})
        assert web.getresponse().status == 200

    # The limit applies to each message of a stream, not to their sum.
    create = etcd.WatchRequest(create_request={"key": "app/".ljust(100, "k")})
    with expired.open("Watch/Watch", create) as watch:
        watch.send(frame(DATA, 0, 1, envelope(create) * 120))
        assert all(INVALID in watch.read_answer().cancel_reason for _ in range(121))


def test_a_large_request_waits_for_a_member_that_has_not_seen_the_user(new_cluster):
    cluster = new_cluster(3, ["--bcrypt-cost=4"]).start()
    leader = cluster.leader()
    root = Client(leader).enable()
    follower = next(member for member in cluster.members if member is not leader)
    with Connection(follower.endpoint) as connection:
        follower.signal(signal.SIGSTOP)
        for _ in range(10):  # These entries are ahead of the user's in the follower's log.
            root.do("KV/Put", key="k", value=b"x" * 1_000_000)
        root.add_user("late", (READWRITE, "k"))
        put, token = etcd.PutRequest(key="k", value="x" * 20_000), root.login("late").token
        connection.send(connection.request("/etcdserverpb.KV/Put", put, extra=[("token", token)]))
        follower.signal(signal.SIGCONT)
        answer = connection.read_answer()
    # On a slow machine, the follower may not catch up in time. It must then not blame the token.
    assert answer != INVALID
    assert not STRICT or isinstance(answer, Message)


# The report needs a wait in every 50 ms tick. Under ThreadSanitizer, a single read blocks the scheduler for longer.
@pytest.mark.no_sanitizers
def test_the_status_reports_a_client_that_waits_for_memory(small_member, stack):
    member = small_member()
    Client(member).do("KV/Put", key="large", value=b"x" * 1_000_000)
    request = etcd.RangeRequest(key="large")
    # It takes several rounds of evictions until the last of these reads gets its turn.
    attacker = stack.enter_context(Attacker(member, ["127.0.0.1"]))

    def hold(attacker):
        attacker.send_http2(lambda each: b"".join(each.request("/etcdserverpb.KV/Range", request) for _ in range(15)))

    attacker.repeat(hold, 40)
    await_condition("the report", lambda: "delayed" in member.cluster.status().stderr)
    assert "client memory" in member.cluster.status().stderr


ATTACKS = {
    attacks.idle_watches: 60,
    attacks.unread_echoes: 20,
    attacks.wrong_json_login: 300,
    attacks.wrong_logins: 20,
    attacks.tiny_compressed_messages: 50,
    attacks.long_invalid_headers: 20,
    attacks.reflection_requests: 8,
    attacks.half_sent_admin_post: 20,
    attacks.half_sent_json_put: 20,
    attacks.unread_scrapes: 100,
    attacks.first_byte_of_a_handshake: 1000,
    attacks.stalled_handshake: 100,
}  # With the most rounds in a row.


@pytest.mark.long
@pytest.mark.hostile
def test_a_random_mix_of_attacks_in_a_real_container(tls, stack):
    seed = int(os.environ.get("KVD_FIRST_SEED", random.randrange(1 << 30)))
    print(f"KVD_FIRST_SEED={seed}", file=sys.stderr)
    allow_open_files(3 * attacks.OPEN_MAX + 1000)
    container = stack.enter_context(attacks.memory_cgroup(f"kvd-test-{os.getpid()}", 1024 * MIB))
    cluster = stack.enter_context(Cluster(1))
    (member,) = cluster.members
    member.start(prefix=container)
    cluster.await_healthy()
    _, guest = add_users(member)
    attackers = [
        Attacker(member, ["127.0.0.1"]),  # It shares the honest client's address.
        Attacker(member, [f"127.0.1.{number}" for number in range(1, 9)]),
        Attacker(member, ["127.0.2.1"], guest.token),
    ]
    for number, attacker in enumerate(attackers):

        def step(attacker=attacker, dice=random.Random(seed + number)):
            attack = dice.choice(list(ATTACKS))
            attacker.repeat(attack, dice.randint(1, ATTACKS[attack]))

        stack.enter_context(attacker)
        stack.enter_context(in_background(step))

    waits, most, end = [], 0, time.monotonic() + int(os.environ.get("KVD_ATTACK_SECONDS", 300))
    while time.monotonic() < end:
        began = time.monotonic()
        use_the_store(member)
        waits.append(time.monotonic() - began)
        assert fetch(member, "/livez")[0] == 200
        most = max(most, client_memory(member))
    print(
        f"{len(waits)} rounds of four connections each: median {sorted(waits)[len(waits) // 2]:.2f} s, longest "
        f"{max(waits):.2f} s; clients held {most / MIB:.0f} MiB, the process {peak_memory(member) // MIB} MiB",
        file=sys.stderr,
    )
    assert most > 200 * MIB, "the attacks never filled the budget, so this tested little"
    member.check_no_exit()
