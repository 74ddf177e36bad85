"""Attacks with commands that are short and cost much: each member applies them, again at each restart."""

import itertools
import sys

import pytest

from kvdtest.grpc_client import Connection
from kvdtest.protos import etcd
from kvdtest.siege import Siege, peak_memory

MIB = 1 << 20
KEYS = 120_000  # More than one command may compare or delete.
BEGIN, END = "k", "l"  # The range of all keys that the tests put.


def put(key, value="", **fields):
    return etcd.PutRequest(key=key, value=value, **fields)


def span(first, end):
    return etcd.DeleteRangeRequest(key=first, range_end=end)


def txn(puts=(), deletions=(), compares=(), nested=()):
    kinds = {"request_put": puts, "request_delete_range": deletions, "request_txn": nested}
    return etcd.TxnRequest(compare=compares, success=[{kind: each} for kind in kinds for each in kinds[kind]])


def name(number):
    return f"k{number:06}"


def fill(connection):
    """Puts KEYS small keys."""
    for first in range(0, KEYS, 120):
        keys = range(first, first + 120)
        assert connection.call("/etcdserverpb.KV/Txn", txn([put(name(key), "v") for key in keys]))


def count(connection):
    return connection.call("/etcdserverpb.KV/Range", etcd.RangeRequest(key=BEGIN, range_end=END, count_only=True)).count


def restart(siege):
    """The commands are in the log, so a member that survived them once must do so again."""
    (member,) = siege.cluster.members
    print(f"{peak_memory(member) // MIB} MiB before the restart", file=sys.stderr)
    assert peak_memory(member) <= siege.memory_max
    siege.report()
    member.kill()
    member.start()
    siege.cluster.await_healthy()
    siege.report(outage=True)


def test_puts_that_write_a_large_value_again():
    with Siege() as siege:
        siege.cluster.kvctl("put", "large", stdin="x" * MIB)
        with Connection(siege.cluster.endpoints) as attacker:
            attacker.send(
                b"".join(attacker.request("/etcdserverpb.KV/Put", put("large", ignore_value=True)) for _ in range(1000))
            )
            attacker.await_ends(1000)
        restart(siege)


def test_a_transaction_that_writes_many_large_values_again():
    with Siege() as siege:
        for key in range(20):
            siege.cluster.kvctl("put", name(key), stdin="x" * MIB)
        with Connection(siege.cluster.endpoints) as attacker:

            def again(keys):
                operations = [put(name(key), ignore_value=True) for key in range(keys)]
                return attacker.call("/etcdserverpb.KV/Txn", txn(operations))

            assert again(20) is None
            assert again(10)


@pytest.mark.costly
def test_small_commands_that_replace_many_large_values_beside_a_watch():
    with (
        Siege(flags=[f"--memory-bytes={64 * MIB}"], memory_max=300 * MIB) as siege,
        Connection(siege.cluster.endpoints) as attacker,
        Connection(siege.cluster.endpoints) as watcher,
    ):
        keys = [name(key) for key in range(600)]
        for key in keys:
            assert attacker.call("/etcdserverpb.KV/Put", put(key, "x" * MIB))
        with_previous = {"key": keys[299], "range_end": keys[301], "prev_kv": True}
        watcher.send(
            watcher.request("/etcdserverpb.Watch/Watch", etcd.WatchRequest(create_request=with_previous), close=False)
        )
        watcher.read_answer()

        def next_event_has_previous():
            return watcher.read_answer().events[-1].HasField("prev_kv")

        overwrite = txn(
            nested=[txn([put(key, "v") for key in keys[first : first + 60]]) for first in range(0, 300, 60)]
        )
        assert attacker.call("/etcdserverpb.KV/Txn", overwrite)
        assert not next_event_has_previous()  # The last change of its revision.
        assert attacker.call("/etcdserverpb.KV/DeleteRange", span(keys[300], END))
        assert next_event_has_previous()  # The first one.


def test_transactions_that_delete_or_compare_many_keys():
    with Siege() as siege:
        with Connection(siege.cluster.endpoints) as attacker:
            fill(attacker)
            parts = [span(name(first), name(first + KEYS // 10)) for first in range(0, KEYS, KEYS // 10)]
            assert attacker.call("/etcdserverpb.KV/Txn", txn(deletions=parts)) is None
            compare = etcd.Compare(result="GREATER", target="VERSION", key=BEGIN, range_end=END)
            slow = txn([put("never")], compares=[compare] * 120)
            attacker.send(b"".join(attacker.request("/etcdserverpb.KV/Txn", slow) for _ in range(10)))
            attacker.await_ends(10)
        restart(siege)
        with Connection(siege.cluster.endpoints) as attacker:
            assert count(attacker) == KEYS
            # One deletion of this size must pass.
            assert attacker.call("/etcdserverpb.KV/DeleteRange", span(name(0), name(60_000)))
            assert count(attacker) == KEYS - 60_000


def test_transactions_that_compare_a_large_value_many_times():
    with Siege() as siege:
        siege.cluster.kvctl("put", "large", stdin="x" * MIB)
        with Connection(siege.cluster.endpoints) as attacker:
            for result, puts in itertools.product(["GREATER", "NOT_EQUAL"], [[], [put("k", "v")]]):
                inner = txn(compares=[etcd.Compare(result=result, target="VALUE", key="large")] * 60)
                outer = txn(puts, nested=[inner] * 60)
                assert (attacker.call("/etcdserverpb.KV/Txn", outer) is None) == (result == "GREATER")
                attacker.send(b"".join(attacker.request("/etcdserverpb.KV/Txn", outer) for _ in range(15)))
                attacker.await_ends(15)
        restart(siege)


def test_refused_transactions_near_the_quota_raise_no_alarm():
    with Siege(flags=["--quota-backend-bytes=1000000"]) as siege, Connection(siege.cluster.endpoints) as attacker:
        unknown_lease = txn([put("k", "x" * 100_000, lease=12345)])
        invalid, too_large = txn([put("k", "x" * 600_000)] * 2), txn([put("k", "x" * 1_800_000)])
        for request in [unknown_lease] * 200 + [invalid, too_large]:
            assert attacker.call("/etcdserverpb.KV/Txn", request) is None
        assert siege.cluster.kvctl("alarm", "list").stdout == ""
