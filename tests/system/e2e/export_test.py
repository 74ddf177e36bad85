"""Tests reads and `kvctl export` at a single member whose files have flipped bits.

Run: python3 tests/e2e/export_test.py (see cluster.py).
"""

import ast
import base64
import json
import random
import re
import unittest

from continuous_backup_test import single
from json_client import JsonClient, b64, next_result

DAMAGED = "this member has an error of its disk: the requested data is damaged; see its log"
DATA_LOSS, PARTIAL = 15, 7


def name(number):
    return f"/{number // 1000}/{number % 1000:03}"


def pairs(export):
    return [(base64.b64decode(line["key"]).decode(), base64.b64decode(line["value"]))
            for line in map(json.loads, export.splitlines())]


class ExportTest(unittest.TestCase):
    def setUp(self):
        """An old table has all keys, and a new one replaces every tenth. Every hundredth value is in a blob file."""
        self.cluster, self.random = self.enterContext(single()).start(), random.Random(1)
        self.member, self.values = self.cluster.members[0], {}
        self.write_table(range(5000))
        self.old, self.old_revision = dict(self.values), self.member.status()["header"]["revision"]
        for key in name(1005), name(4321):
            self.cluster.kvctl("del", key)
            del self.values[key]
        self.write_table(range(0, 5000, 10))

    def write_table(self, numbers):
        values = {name(n): self.random.randbytes(4000 if n % 100 == 1 else 300) for n in numbers}
        self.cluster.kvctl("import", "-", stdin="".join(
            json.dumps({"key": b64(key), "value": base64.b64encode(value).decode()}) + "\n" for key, value in values.items()))
        self.values |= values
        self.cluster.kvctl("snapshot", "save", self.member.folder / "flushed")

    def flip(self, suffix, *values):
        """Damages each value in all files that have it. A restart empties the caches before."""
        self.member.stop()
        self.cluster.start()
        for value in values:
            places = {path: at for path in self.member.data_dir.glob(f"member/state-*/*.{suffix}")
                      if (at := path.read_bytes().find(value[100:116])) >= 0}
            self.assertTrue(places)
            for path, at in places.items():
                with open(path, "r+b") as file:
                    file.seek(at)
                    file.write(bytes([value[100] ^ 1]))

    def salvage(self, truth, *flags, revision=0):
        """Checks the export against `truth`. Returns it, and the keys that it lacks."""
        failed = self.cluster.kvctl("export", "--consistency=s", f"--rev={revision}", *flags, check=False)
        self.assertEqual(failed.returncode, 1)
        self.assertIn("add --skip-unreadable", failed.stderr)
        done = self.cluster.kvctl("export", "--skip-unreadable", f"--rev={revision}", *flags, check=False)
        self.assertEqual(done.returncode, PARTIAL, done.stderr)
        self.assertNotRegex(failed.stderr + done.stderr, r"\.sst|\.blob|state-")
        saved = pairs(done.stdout)
        lost = truth.keys() - dict(saved).keys()
        self.assertTrue(saved == sorted(pair for pair in truth.items() if pair[0] not in lost))
        gaps = [list(map(ast.literal_eval, gap)) for gap in re.findall('from (".*") to before (".*")', done.stderr)]
        with JsonClient(self.member.endpoint) as client:
            for key in lost:
                self.assertTrue(f'the key "{key}"' in done.stderr or any(first <= key < end for first, end in gaps), (key, gaps))
                read = json.load(client.ask("/v3/kv/range", {"key": b64(key), "serializable": True, "revision": revision}))
                self.assertEqual(read.get("code"), DATA_LOSS, f"{key} is readable")
        return done, lost

    def test_damaged_values_are_skipped_and_the_rest_is_imported(self):
        self.assertTrue(dict(pairs(self.cluster.kvctl("export", "--skip-unreadable").stdout)) == self.values)
        keys = {name(1), name(2501), name(4901)}
        self.flip("blob", *map(self.values.get, keys))
        done, lost = self.salvage(self.values)
        self.assertEqual(lost, keys)
        self.assertIn("keys saved: 4995, keys skipped: 3, ranges skipped: 0", done.stderr)
        with single() as other:
            other.start().kvctl("import", "-", stdin=done.stdout)
            self.assertTrue(pairs(other.kvctl("export").stdout) == pairs(done.stdout))
        self.salvage({name(1): b""}, name(1))
        self.assertEqual(len(pairs(self.cluster.kvctl("export", "--skip-unreadable", "--limit=5", check=False).stdout)), 5)

    def test_keys_between_damaged_blocks_and_in_newer_tables_are_saved(self):
        self.flip("sst", *(self.values[name(n)] for n in (2, 1002, 1072, 1999, *range(2502, 4000, 10))))
        done, lost = self.salvage(self.values)
        self.assertFalse(lost & {name(1000), name(1037), name(3000), name(4999)})
        self.assertIn("ranges skipped: 5", done.stderr)
        self.salvage({key: value for key, value in self.values.items() if key.startswith("/1/")}, "/1/", "--prefix")
        self.salvage(self.old, revision=self.old_revision)

    def test_a_damaged_new_table_hides_few_keys_and_revives_none(self):
        self.flip("sst", self.values[name(1000)], self.values[name(1010)])
        self.assertLess(len(self.salvage(self.values)[1]), 100)

    def test_a_table_that_cannot_be_opened_leaves_the_newer_keys(self):
        self.flip("sst")
        max(self.member.data_dir.glob("member/state-*/*.sst"), key=lambda path: path.stat().st_size).write_bytes(b"")
        done = self.cluster.kvctl("export", "--skip-unreadable", check=False)
        self.assertEqual(done.returncode, PARTIAL, done.stderr)
        self.assertIn('from "/0/000" to the end', done.stderr)
        self.assertTrue(self.values.items() - self.old.items() <= set(pairs(done.stdout)) <= self.values.items())

    def test_each_read_is_right_or_reports_the_damage(self):
        spans = [{"key": b64(name(n))} for n in (1001, 2002, 3000, 4000)]
        spans += [{"key": b64(name(a)), "range_end": b64(name(z))} for a, z in ((0, 5000), (990, 1010), (2002, 2100), (2990, 3010))]
        ranges = [{**span, **more, "revision": revision, "serializable": True}
                  for span in spans for revision in (0, self.old_revision)
                  for more in ({}, {"count_only": True}, {"keys_only": True}, {"limit": 2},
                               {"sort_order": "DESCEND", "limit": 200}, {"sort_target": "VALUE", "sort_order": "ASCEND", "limit": 2})]
        reads = [("kv/range", each) for each in ranges]
        reads += [("kv/txn", {"compare": [{**span, "target": "VALUE", "result": "GREATER", "value": ""}],
                              "success": [{"request_range": ranges[1]}]}) for span in spans]
        reads += [("kvd/browse/children", {"prefix": b64(prefix)}) for prefix in ("/", "/1/", "/2/")]
        reads += [("kvd/browse/value", span) for span in spans[:4]] + [("maintenance/hashkv", {})]

        def answers():
            with JsonClient(self.member.endpoint) as client:
                return [json.load(client.ask(f"/v3/{path}", request)) | {"header": None} for path, request in reads]

        truth = answers()
        self.assertEqual([answer for answer in truth if "code" in answer], [])
        self.flip("*", self.values[name(1001)], self.values[name(2002)], self.old[name(3000)])
        wrong = {(got.get("code"), got.get("message", str(read))) for read, got, right in zip(reads, answers(), truth) if got != right}
        self.assertEqual(wrong, {(DATA_LOSS, DAMAGED)})
        for number in 1001, 2002, 3000:
            with JsonClient(self.member.endpoint) as client:
                self.assertEqual(next_result(client.watch(name(number), start_revision=2))["cancel_reason"], DAMAGED)


if __name__ == "__main__":
    unittest.main()
