"""Tests reads and `kvctl export` at a single member whose files have flipped bits."""

import ast
import base64
import json
import random
import re

import pytest

from kvdtest.backups import single
from kvdtest.json_client import JsonClient, b64, next_result

DAMAGED = "this member has an error of its disk: the requested data is corrupt; see its log"
DATA_LOSS, PARTIAL = 15, 7


def name(number):
    return f"/{number // 1000}/{number % 1000:03}"


def pairs(export):
    return [
        (base64.b64decode(line["key"]).decode(), base64.b64decode(line["value"]))
        for line in map(json.loads, export.splitlines())
    ]


class Tables:
    """A single member with known tables."""

    def __init__(self, stack):
        """An old table has all keys, and a new one replaces every tenth. Every hundredth value is in a blob file."""
        self.cluster, self.random = stack.enter_context(single()).start(), random.Random(1)
        self.member, self.values = self.cluster.members[0], {}
        self.write_table(range(5000))
        self.old, self.old_revision = dict(self.values), self.member.status()["header"]["revision"]
        for key in name(1005), name(4321):
            self.cluster.kvctl("del", key)
            del self.values[key]
        self.write_table(range(0, 5000, 10))

    def write_table(self, numbers):
        values = {name(n): self.random.randbytes(4000 if n % 100 == 1 else 300) for n in numbers}
        self.cluster.kvctl(
            "import",
            "-",
            stdin="".join(
                json.dumps({"key": b64(key), "value": base64.b64encode(value).decode()}) + "\n"
                for key, value in values.items()
            ),
        )
        self.values |= values
        self.cluster.kvctl("snapshot", "save", self.member.folder / "flushed")

    def flip(self, suffix, *values):
        """Damages each value in all files that have it. A restart empties the caches before."""
        self.member.stop()
        self.cluster.start()
        for value in values:
            places = {
                path: at
                for path in self.member.data_dir.glob(f"member/state-*/*.{suffix}")
                if (at := path.read_bytes().find(value[100:116])) >= 0
            }
            assert places
            for path, at in places.items():
                with open(path, "r+b") as file:
                    file.seek(at)
                    file.write(bytes([value[100] ^ 1]))

    def salvage(self, truth, *flags, revision=0):
        """Checks the export against `truth`. Returns it, and the keys that it lacks."""
        failed = self.cluster.kvctl("export", "--consistency=s", f"--rev={revision}", *flags, check=False)
        assert failed.returncode == 1
        assert "add --skip-unreadable" in failed.stderr
        done = self.cluster.kvctl("export", "--skip-unreadable", f"--rev={revision}", *flags, check=False)
        assert done.returncode == PARTIAL, done.stderr
        assert not re.search(r"\.sst|\.blob|state-", failed.stderr + done.stderr)
        saved = pairs(done.stdout)
        lost = truth.keys() - dict(saved).keys()
        assert saved == sorted(pair for pair in truth.items() if pair[0] not in lost)
        gaps = [list(map(ast.literal_eval, gap)) for gap in re.findall('from (".*") to before (".*")', done.stderr)]
        with JsonClient(self.member.endpoint) as client:
            for key in lost:
                assert f'skipped key "{key}"' in done.stderr or any(first <= key < end for first, end in gaps), (
                    key,
                    gaps,
                )
                read = json.load(
                    client.ask("/v3/kv/range", {"key": b64(key), "serializable": True, "revision": revision})
                )
                assert read.get("code") == DATA_LOSS, f"{key} is readable"
        return done, lost


@pytest.fixture
def tables(stack):
    return Tables(stack)


@pytest.mark.core
def test_damaged_values_are_skipped_and_the_rest_is_imported(tables):
    assert dict(pairs(tables.cluster.kvctl("export", "--skip-unreadable").stdout)) == tables.values
    keys = {name(1), name(2501), name(4901)}
    tables.flip("blob", *map(tables.values.get, keys))
    done, lost = tables.salvage(tables.values)
    assert lost == keys
    assert "keys saved: 4995, keys skipped: 3, ranges skipped: 0" in done.stderr
    with single() as other:
        other.start().kvctl("import", "-", stdin=done.stdout)
        assert pairs(other.kvctl("export").stdout) == pairs(done.stdout)
    tables.salvage({name(1): b""}, name(1))
    assert len(pairs(tables.cluster.kvctl("export", "--skip-unreadable", "--limit=5", check=False).stdout)) == 5


def test_keys_between_damaged_blocks_and_in_newer_tables_are_saved(tables):
    tables.flip("sst", *(tables.values[name(n)] for n in (2, 1002, 1072, 1999, *range(2502, 4000, 10))))
    done, lost = tables.salvage(tables.values)
    assert not lost & {name(1000), name(1037), name(3000), name(4999)}
    assert "ranges skipped: 5" in done.stderr
    tables.salvage({key: value for key, value in tables.values.items() if key.startswith("/1/")}, "/1/", "--prefix")
    tables.salvage(tables.old, revision=tables.old_revision)


def test_a_damaged_new_table_hides_few_keys_and_revives_none(tables):
    tables.flip("sst", tables.values[name(1000)], tables.values[name(1010)])
    assert len(tables.salvage(tables.values)[1]) < 100


def test_a_table_that_cannot_be_opened_leaves_the_newer_keys(tables):
    tables.flip("sst")
    max(tables.member.data_dir.glob("member/state-*/*.sst"), key=lambda path: path.stat().st_size).write_bytes(b"")
    done = tables.cluster.kvctl("export", "--skip-unreadable", check=False)
    assert done.returncode == PARTIAL, done.stderr
    assert 'from "/0/000" to the end' in done.stderr
    assert tables.values.items() - tables.old.items() <= set(pairs(done.stdout)) <= tables.values.items()


def test_each_read_is_right_or_reports_the_damage(tables):
    spans = [{"key": b64(name(n))} for n in (1001, 2002, 3000, 4000)]
    spans += [
        {"key": b64(name(a)), "range_end": b64(name(z))}
        for a, z in ((0, 5000), (990, 1010), (2002, 2100), (2990, 3010))
    ]
    ranges = [
        {**span, **more, "revision": revision, "serializable": True}
        for span in spans
        for revision in (0, tables.old_revision)
        for more in (
            {},
            {"count_only": True},
            {"keys_only": True},
            {"limit": 2},
            {"sort_order": "DESCEND", "limit": 200},
            {"sort_target": "VALUE", "sort_order": "ASCEND", "limit": 2},
        )
    ]
    reads = [("kv/range", each) for each in ranges]
    reads += [
        (
            "kv/txn",
            {
                "compare": [{**span, "target": "VALUE", "result": "GREATER", "value": ""}],
                "success": [{"request_range": ranges[1]}],
            },
        )
        for span in spans
    ]
    reads += [("kvd/browse/children", {"prefix": b64(prefix)}) for prefix in ("/", "/1/", "/2/")]
    reads += [("kvd/browse/value", span) for span in spans[:4]] + [("maintenance/hashkv", {})]

    def answers():
        with JsonClient(tables.member.endpoint) as client:
            return [json.load(client.ask(f"/v3/{path}", request)) | {"header": None} for path, request in reads]

    truth = answers()
    assert [answer for answer in truth if "code" in answer] == []
    tables.flip("*", tables.values[name(1001)], tables.values[name(2002)], tables.old[name(3000)])
    wrong = {
        (got.get("code"), got.get("message", str(read)))
        for read, got, right in zip(reads, answers(), truth)
        if got != right
    }
    assert wrong == {(DATA_LOSS, DAMAGED)}
    for number in 1001, 2002, 3000:
        with JsonClient(tables.member.endpoint) as client:
            assert next_result(client.watch(name(number), start_revision=2))["cancel_reason"] == DAMAGED
