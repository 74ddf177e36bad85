"""Attacks on the client port: connections, streams and headers.



Each attack makes the member hold more memory than its budget, or costs it much more time than the
attacker. The attackers stay connected until a request of another client was served.
"""

import contextlib
import gzip
import pathlib

import pytest

from kvdtest.cluster import with_mounts
from kvdtest.environment import uses_tls
from kvdtest.floods import indexed_headers, open_streams
from kvdtest.grpc_client import (
    CONTINUATION,
    DATA,
    END_HEADERS,
    END_STREAM,
    HEADERS,
    INITIAL_WINDOW_SIZE,
    Connection,
    envelope,
    field,
    frame,
    header,
    settings,
)
from kvdtest.protos import Package, etcd, serialized
from kvdtest.siege import MIB, Siege

pytestmark = pytest.mark.usefixtures("plain_and_tls")


MEGABYTE = "x" * 1_000_000
KV = "/etcdserverpb.KV/"


def unread_in_kernel(port):
    """The bytes that clients of this port have not received from its sockets."""
    rows = [line.split() for line in pathlib.Path("/proc/net/tcp").read_text().splitlines()[1:]]
    return sum(int(row[4].split(":")[0], 16) for row in rows if row[1].endswith(f":{port:04X}"))


def colliding_keys(count):
    """Keys of 16 bytes with the same std::hash. In libstdc++ it is MurmurHash2, which can be inverted."""
    size, factor = 1 << 64, 0xC6A4A7935BD1E995
    inverse = pow(factor, -1, size)

    def mix(word, by):
        word = word * by % size
        return (word ^ word >> 47) * by % size

    for number in range(count):
        first = number << 8 | ord("l")
        state = (0xC70F6907 ^ 16 * factor ^ mix(first, factor)) * factor % size
        yield first.to_bytes(8, "little") + mix(state, inverse).to_bytes(8, "little")


def attack(stack, siege, data, connections=1, window=0):
    """Sends `data` on each of some new connections, and reads no response. The member may close them."""
    for _ in range(connections):
        attacker = stack.enter_context(Connection(siege.cluster.endpoints, window, timeout=5))
        with contextlib.suppress(OSError):
            attacker.send(data)


def attack_with_large_requests(stack, siege, path, messages, close=True):
    attacker = stack.enter_context(Connection(siege.cluster.endpoints, 0, timeout=5))
    sent = 0
    with contextlib.suppress(OSError):
        for message in messages:
            attacker.send(attacker.request(path, message, close))
            sent += 1
    assert sent > 100, "the connection has ended early, so this tests nothing"


def check_others_are_served(siege):
    siege.cluster.kvctl("put", "other", "value")
    assert "value" in siege.cluster.kvctl("get", "other").stdout
    assert "value" in siege.cluster.kvctl("get", "--prefix", "oth").stdout  # A list takes another path.


def test_unread_responses(stack):
    with Siege(users=uses_tls()) as siege:
        siege.cluster.kvctl("put", "large", stdin=MEGABYTE)
        for method in "Range", "RangeStream":
            attack(stack, siege, open_streams(KV + method, 1000, etcd.RangeRequest(key="large")))
            check_others_are_served(siege)


def test_unread_responses_in_the_kernel(stack):
    with Siege(users=uses_tls()) as siege:
        siege.cluster.kvctl("put", "large", stdin=MEGABYTE)
        attack(stack, siege, open_streams(KV + "Range", 8, etcd.RangeRequest(key="large")), 250, window=1 << 30)
        check_others_are_served(siege)
        assert unread_in_kernel(siege.cluster.members[0].client_port) < 512 * MIB


def test_streams_that_are_never_used(stack):
    with Siege(users=uses_tls()) as siege:
        attack(stack, siege, open_streams("/etcdserverpb.Watch/Watch", 1000), 300)
        check_others_are_served(siege)


def test_long_paths_of_unknown_methods(stack):
    with Siege(users=uses_tls()) as siege:
        attack(stack, siege, open_streams("/" + "x" * 3600, 1000, b""), 30)
        check_others_are_served(siege)


def test_long_names_of_services(stack):
    with Siege(users=uses_tls()) as siege:
        attack_with_large_requests(
            stack,
            siege,
            "/grpc.health.v1.Health/Check",
            [Package("grpc.health.v1").HealthCheckRequest(service=MEGABYTE)] * 1000,
        )
        check_others_are_served(siege)


def test_long_keys_of_watches(stack):
    with Siege(users=uses_tls()) as siege:
        # Shorter keys at the end, to use up a common limit.
        sizes = [1_000_000] * 400 + [100_000] * 20 + [10_000] * 20 + [1000] * 20 + [1] * 20
        attack_with_large_requests(
            stack,
            siege,
            "/etcdserverpb.Watch/Watch",
            (etcd.WatchRequest(create_request={"key": "l" * size}) for size in sizes),
            close=False,
        )
        check_others_are_served(siege)
        with Connection(siege.cluster.endpoints) as client:
            client.send(
                client.request(
                    "/etcdserverpb.Watch/Watch", etcd.WatchRequest(create_request={"key": "key"}), close=False
                )
            )
            response = client.read_answer()
            assert response.created
            assert not response.canceled


def test_references_to_a_long_header(stack):
    with Siege(users=uses_tls()) as siege:
        first = indexed_headers(KV + "Range") + header("x", "x" * 3700, indexed=True)
        block = bytes([0xBE]) * 16_000
        data = frame(HEADERS, END_HEADERS | END_STREAM, 1, first)
        for stream in range(3, 200, 2):
            data += frame(HEADERS, END_STREAM, stream, block)
            data += frame(CONTINUATION, 0, stream, block) * 2 + frame(CONTINUATION, END_HEADERS, stream)
        attack(stack, siege, data, 20)
        check_others_are_served(siege)


def test_changes_of_the_initial_window_size(stack):
    """Each change concerns every open stream of the connection."""
    with Siege(users=uses_tls()) as siege:
        changes = b"".join(settings({INITIAL_WINDOW_SIZE: number % 2}) for number in range(4000))
        attack(stack, siege, open_streams("/etcdserverpb.Watch/Watch", 1000) + changes, 100)
        check_others_are_served(siege)


def test_the_budget_follows_the_limit_of_a_container(stack):
    limit = 300 * MIB
    container = with_mounts(f"""
            mount -t tmpfs tmpfs /sys/fs/cgroup; cd /sys/fs/cgroup; mkdir memory
            echo {limit} > memory.max; cp memory.max memory/memory.limit_in_bytes""")
    with Siege(flags=["--max-key-bytes=100000"], users=uses_tls(), memory_max=limit, prefix=container) as siege:
        for key in range(100):
            siege.cluster.kvctl("put", f"large{key}", stdin=MEGABYTE)
        attack(stack, siege, open_streams(KV + "Range", 1000, etcd.RangeRequest(key="large0")))
        check_others_are_served(siege)
        assert siege.cluster.kvctl("del", "--prefix", "large").stdout == "100\n"
        for key in range(160):
            siege.cluster.kvctl("put", f"long{key}".ljust(100_000, "x"), "value")
        assert "in parts" in siege.cluster.kvctl("del", "--prefix", "long", check=False).stderr
        assert siege.cluster.kvctl("del", "--prefix", "long", "--in-parts").stdout == "160\n"


def test_unknown_fields(stack):
    with Siege(users=uses_tls()) as siege:
        for unknown in field(15, MEGABYTE), field(15, 1) * 500_000:
            attack_with_large_requests(
                stack, siege, KV + "Range", [serialized(etcd.RangeRequest(key="l", range_end="m")) + unknown] * 500
            )
            check_others_are_served(siege)


def test_compressed_requests_with_very_many_fields(stack):
    compares = field(1, b"") * 900_000
    nested, group = field(2, field(4, compares)), b"\x7b" + compares + b"\x7c"
    with Siege(users=uses_tls()) as siege:
        for txn, error in (
            (compares, "20000 fields"),
            (nested, "20000 fields"),
            (group, "20000 fields"),
            (nested[:-1], "cannot parse"),
        ):
            attacker = stack.enter_context(Connection(siege.cluster.endpoints))
            small = gzip.compress(txn)
            attacker.send(
                b"".join(
                    attacker.request(KV + "Txn", small, compressed=True, extra=[("grpc-encoding", "gzip")])
                    for _ in range(100)
                )
            )
            assert error in attacker.read_answer()
        check_others_are_served(siege)


def test_watches_of_keys_with_the_same_hash(stack):
    with Siege(users=uses_tls()) as siege:
        attacker = stack.enter_context(Connection(siege.cluster.endpoints))
        attacker.path = "/etcdserverpb.Watch/Watch"
        attacker.send(open_streams(attacker.path, 300))
        keys = list(colliding_keys(150_000))
        requests = [envelope(etcd.WatchRequest(create_request={"key": key})) for key in keys]
        for first in range(0, len(requests), 300):
            attacker.send(b"".join(frame(DATA, 0, 2 * n + 1, requests[first + n]) for n in range(300)))
            for _ in range(300):
                assert not attacker.read_answer().canceled, "the watch was refused"
        with Connection(siege.cluster.endpoints) as writer:
            for key in keys[::50]:
                assert writer.call(KV + "Put", etcd.PutRequest(key=key), extra=[("token", siege.token)])
                assert attacker.read_answer().events[0].kv.key == key
        check_others_are_served(siege)
