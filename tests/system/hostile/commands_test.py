"""Attacks with commands that are short and cost much: each member applies them, again at each restart.

Run: python3 tests/hostile/commands_test.py (see siege.py).
"""

import sys
import unittest

from grpc_client import Connection, field, fields_of
from siege import Siege, peak_memory

MIB = 1 << 20
KEYS = 120_000  # More than one command may compare or delete.
GREATER, NOT_EQUAL, VERSION, VALUE = 1, 3, 0, 3  # Of a compare.
BEGIN, END = "k", "l"  # The range of all keys that the tests put.


def put(key, value="", ignore_value=False):
    return field(1, key) + (field(5, True) if ignore_value else field(2, value))


def span(first=BEGIN, end=END):
    return field(1, first) + field(2, end)


def txn(puts=(), deletions=(), compares=()):
    return (b"".join(field(1, compare) for compare in compares)
            + b"".join(field(2, field(2, operation)) for operation in puts)
            + b"".join(field(2, field(3, operation)) for operation in deletions))


def name(number):
    return f"k{number:06}"


def fill(connection):
    """Puts KEYS small keys."""
    for first in range(0, KEYS, 120):
        keys = range(first, first + 120)
        assert connection.call("/etcdserverpb.KV/Txn", txn([put(name(key), "v") for key in keys]))


def count(connection):
    answer = dict(fields_of(connection.call("/etcdserverpb.KV/Range", span() + field(9, True))))
    return answer.get(4, 0)


class CommandsTest(unittest.TestCase):
    def restart(self, siege):
        """The commands are in the log, so a member that survived them once must do so again."""
        member, = siege.cluster.members
        print(f"{peak_memory(member) // MIB} MiB before the restart", file=sys.stderr)
        self.assertLessEqual(peak_memory(member), siege.memory_max)
        siege.report()
        member.kill()
        member.start()
        siege.cluster.await_healthy()
        siege.report(outage=True)

    def test_puts_that_write_a_large_value_again(self):
        with Siege() as siege:
            siege.cluster.kvctl("put", "large", stdin="x" * MIB)
            with Connection(siege.cluster.endpoints) as attacker:
                attacker.send(b"".join(attacker.request("/etcdserverpb.KV/Put", put("large", ignore_value=True))
                                       for _ in range(1000)))
                attacker.await_ends(1000)
            self.restart(siege)

    def test_a_transaction_that_writes_many_large_values_again(self):
        with Siege() as siege:
            for key in range(20):
                siege.cluster.kvctl("put", name(key), stdin="x" * MIB)
            with Connection(siege.cluster.endpoints) as attacker:
                def again(keys):
                    operations = [put(name(key), ignore_value=True) for key in range(keys)]
                    return attacker.call("/etcdserverpb.KV/Txn", txn(operations))
                self.assertIsNone(again(20))
                self.assertTrue(again(10))

    def test_small_commands_that_replace_many_large_values_beside_a_watch(self):
        with Siege(flags=[f"--memory-bytes={64 * MIB}"], memory_max=300 * MIB) as siege, \
                Connection(siege.cluster.endpoints) as attacker, Connection(siege.cluster.endpoints) as watcher:
            keys = [name(key) for key in range(600)]
            for key in keys:
                self.assertTrue(attacker.call("/etcdserverpb.KV/Put", put(key, "x" * MIB)))
            with_previous = span(keys[299], keys[301]) + field(6, True)
            watcher.send(watcher.request("/etcdserverpb.Watch/Watch", field(1, with_previous), close=False))
            watcher.read_answer()

            def next_event_has_previous():
                return 3 in dict(fields_of(dict(fields_of(watcher.read_answer()))[11]))

            overwrite = b"".join(field(2, field(4, txn([put(key, "v") for key in keys[first:first + 60]])))
                                 for first in range(0, 300, 60))
            self.assertTrue(attacker.call("/etcdserverpb.KV/Txn", overwrite))
            self.assertFalse(next_event_has_previous())  # The last change of its revision.
            self.assertTrue(attacker.call("/etcdserverpb.KV/DeleteRange", span(keys[300], END)))
            self.assertTrue(next_event_has_previous())  # The first one.

    def test_transactions_that_delete_or_compare_many_keys(self):
        with Siege() as siege:
            with Connection(siege.cluster.endpoints) as attacker:
                fill(attacker)
                parts = [span(name(first), name(first + KEYS // 10)) for first in range(0, KEYS, KEYS // 10)]
                self.assertIsNone(attacker.call("/etcdserverpb.KV/Txn", txn(deletions=parts)))
                compare = field(1, GREATER) + field(2, VERSION) + field(3, BEGIN) + field(64, END)
                slow = txn([put("never")], compares=[compare] * 120)
                attacker.send(b"".join(attacker.request("/etcdserverpb.KV/Txn", slow) for _ in range(10)))
                attacker.await_ends(10)
            self.restart(siege)
            with Connection(siege.cluster.endpoints) as attacker:
                self.assertEqual(count(attacker), KEYS)
                # One deletion of this size must pass.
                self.assertTrue(attacker.call("/etcdserverpb.KV/DeleteRange", span(name(0), name(60_000))))
                self.assertEqual(count(attacker), KEYS - 60_000)

    def test_transactions_that_compare_a_large_value_many_times(self):
        with Siege() as siege:
            siege.cluster.kvctl("put", "large", stdin="x" * MIB)
            with Connection(siege.cluster.endpoints) as attacker:
                for result in GREATER, NOT_EQUAL:
                    inner = txn(compares=[field(1, result) + field(2, VALUE) + field(3, "large")] * 60)
                    outer = field(2, field(4, inner)) * 60
                    self.assertEqual(attacker.call("/etcdserverpb.KV/Txn", outer) is None, result == GREATER)
                    attacker.send(b"".join(attacker.request("/etcdserverpb.KV/Txn", outer) for _ in range(15)))
                    attacker.await_ends(15)
            self.restart(siege)

    def test_refused_transactions_near_the_quota_raise_no_alarm(self):
        with Siege(flags=["--quota-backend-bytes=1000000"]) as siege, Connection(siege.cluster.endpoints) as attacker:
            unknown_lease = txn([put("k", "x" * 100_000) + field(3, 12345)])
            invalid, too_large = txn([put("k", "x" * 600_000)] * 2), txn([put("k", "x" * 1_800_000)])
            for request in [unknown_lease] * 200 + [invalid, too_large]:
                self.assertIsNone(attacker.call("/etcdserverpb.KV/Txn", request))
            self.assertEqual(siege.cluster.kvctl("alarm", "list").stdout, "")


if __name__ == "__main__":
    unittest.main()
