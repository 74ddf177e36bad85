"""Tests the two file formats of `kvctl import` and `kvctl export`: JSON lines and config trees."""

import base64
import gzip
import json
import random
import re
import subprocess

import pytest
import yaml

from kvdtest.backups import backup, flags, single, write
from kvdtest.environment import BIN
from kvdtest.programs import require_program
from kvdtest.terminal import Terminal
from kvdtest.users import Client


def encoded(data):
    return base64.b64encode(data if isinstance(data, bytes) else data.encode()).decode()


def line(key, value, **more):
    return json.dumps({"key": encoded(key), "value": encoded(value), **more}) + "\n"


class Store:
    def __init__(self, cluster):
        self.cluster, self.kvctl, self.client = cluster, cluster.kvctl, Client(cluster.members[0])
        self.file = cluster.folder / "input"

    def everything(self):
        return self.client.do("KV/Range", key=b"\0", range_end=b"\0")

    def pairs(self):
        return {pair.key: pair.value for pair in self.everything().kvs}

    def texts(self):
        return {key.decode(): value.decode() for key, value in self.pairs().items()}

    def revision(self):
        return self.everything().header.revision

    def ttl(self, key):
        return json.loads(self.kvctl("ttl", key, "-w", "json").stdout).get("ttl_seconds")

    def clear(self):
        self.client.do("KV/DeleteRange", key=b"\0", range_end=b"\0")

    def load(self, content, *arguments, code=0):
        self.file.write_bytes(content if isinstance(content, bytes) else content.encode())
        done = self.kvctl("import", str(self.file), *arguments, check=False)
        assert done.returncode == code, (content[:200], done)
        return done

    def tree(self, content, *arguments, code=0):
        return self.load(content, "--tree=/app/", *arguments, code=code)

    def refuses(self, content, words, *arguments, code=3):
        before = self.revision()
        error = self.load(content, *arguments, code=code).stderr
        assert re.search(words, error), (content[:200], error)
        assert self.revision() == before

    def terminal(self, content, *arguments):
        self.file.write_text(content)
        command = [BIN / "kvctl", f"--endpoints={self.cluster.endpoints}", "import", "--tree=/app/", self.file]
        return Terminal([*command, *arguments])


@pytest.fixture(scope="module")
def shared_store():
    with single() as cluster:
        yield Store(cluster.start())


@pytest.fixture
def store(shared_store):
    shared_store.clear()
    return shared_store


def test_a_bad_line_is_refused_before_any_line_is_written(store):
    store.kvctl("put", "live", "value")
    good, key = line("first", "1"), encoded("live")
    for bad, words in {
        '{"key":"/app/env","value":"prod"}': "binary.*--tree",
        **{f'{{"key":"{word}","value":"prod"}}': "binary.*--tree" for word in ("file", "disk", "edit", "List")},
        '{"key":"/app/name","value":"prod"}': "base64.*--tree",
        f'{{"key":"{key}","Value":"YQ=="}}': 'unknown field "Value"',
        store.kvctl("find", "live", "-w", "json").stdout: 'unknown field "size"',
        store.kvctl("get", "live", "-w", "json").stdout: 'unknown field "header"',
        f'{{"key":"{key}"}}': '"value" is missing',
        '{"value":"YQ=="}': '"key" is missing',
        f'{{"key":"{key}","value":"YQ==","value":""}}': '"value" appears twice',
        f'{{"key":"{key}","value":null}}': '"value" is not a string',
        f'{{"key":"{key}","value":{{}}}}': '"value" is not a string',
        line("live", "", ttl_seconds="30s"): '"ttl_seconds" is not a whole number',
        line("live", "", ttl_seconds=1.5): '"ttl_seconds" is not a whole number',
        line("live", "", ttl_seconds=0): '"ttl_seconds" must be between',
        line("live", "", ttl_seconds=2**63): '"ttl_seconds" must be between',
        line("live", "", lease=""): '"lease" is not a whole number',
        good.strip() + good: "text follows",
        good.strip() + "\0" + good: "NUL",
        "[" * 100_000: "not a JSON object",
        "env: prod": "not valid JSON.*--tree",
    }.items():
        store.refuses(good + "\n" + bad, f"input:3: .*{words}.*nothing was imported")
    store.refuses(gzip.compress(good.encode()), "gzip")
    for encoding in "utf-16", "utf-16-le", "utf-16-be":
        store.refuses(good.encode(encoding), "UTF-16")
    store.refuses(good + line("large", "x" * 1_600_000), "input:2: .*too large", code=1)
    store.refuses(good + line("k" * 17_000, "") + line("v", "x" * 20_000), "input:2: .*too long", code=1)
    store.refuses(good, "need --tree", "--dry-run", code=128)

    store.file.write_text(good + "wrong\n")
    with store.file.open() as file:
        command = [BIN / "kvctl", f"--endpoints={store.cluster.endpoints}", "import", "-"]
        assert subprocess.run(command, stdin=file, capture_output=True).returncode == 3
    assert store.texts() == {"live": "value"}


def test_lines_of_release_0_4_0_and_of_other_tools_import(store):
    lines = [
        '{"key":"/app/env","create_revision":2,"mod_revision":2,"version":1,"value":"/wA="}',
        '{"key":"ZW1wdHk=","create_revision":3,"mod_revision":3,"version":1}',
        '{"key":"bGVhc2Vk","create_revision":4,"mod_revision":4,"version":1,"value":"YQ==","lease":7587869753155676165}',
        '  {"key": "Z2F0ZXdheQ==", "mod_revision": "5", "value": "Yg==", "lease": "0"}\t',
        '{"key":"/wA=","value":""}',
    ]
    expected = {base64.b64decode("/app/env"): b"\xff\0", b"empty": b"", b"leased": b"a", b"gateway": b"b", b"\xff\0": b""}
    for text in "\n".join(lines), "\ufeff" + "\r\n".join(lines), "\ufeff\r\n" + "\n \n".join(lines) + "\n\n":
        store.clear()
        assert re.search("1 key had a lease.*will not expire", store.load(text).stderr)
        assert store.pairs() == expected


def test_an_encoded_key_without_padding_may_have_a_binary_value(store):
    store.load(line("foo", b"\xff\0\1") + line("bin", "abc") + line("~)^", b"\xff\0\1", version=1))
    assert store.pairs() == {b"foo": b"\xff\0\1", b"bin": b"abc", b"~)^": b"\xff\0\1"}


def test_a_list_of_keys_does_not_empty_them(store):
    store.tree("empty:\nlive: value\n")
    listed = json.loads(store.kvctl("get", "/app/", "--prefix", "--keys-only", "-w", "json").stdout)["kvs"]
    lines = "".join(json.dumps(pair) + "\n" for pair in listed)
    store.refuses(lines, 'input:2: .*--keys-only.*"/app/live"')
    assert store.kvctl("import", "-", stdin=lines, check=False).returncode == 3
    assert store.texts() == {"/app/empty": "", "/app/live": "value"}
    assert store.load(store.kvctl("export").stdout).stderr == ""
    store.clear()
    assert re.search("--keys-only.*2 keys", store.load(lines).stderr)


def test_lines_keep_expiry(store):
    leases = [store.client.do("Lease/LeaseGrant", TTL=5000 + 100 * n).ID for n in range(70)]
    for n, lease in enumerate(leases):
        store.client.do("KV/Put", key=f"leased/{n:02}", value="v", lease=lease)
    store.kvctl("put", "permanent", "v")
    store.kvctl("put", "ttl", "v", "--ttl=1h")
    before, revision, exported = store.pairs(), store.revision(), store.kvctl("export").stdout
    lines = list(map(json.loads, exported.splitlines()))
    assert [base64.b64decode(each["key"]) for each in lines] == sorted(before)
    assert [each["ttl_seconds"] for each in lines[:70]] == [pytest.approx(4960 + 100 * n, abs=40) for n in range(70)]
    store.clear()
    assert store.load(exported).stderr == ""
    assert store.pairs() == before
    assert store.ttl("permanent") is None
    assert store.ttl("ttl") == pytest.approx(3600, rel=0.05)
    assert store.ttl("leased/69") == pytest.approx(11_900, rel=0.05)

    store.client.do("Lease/LeaseRevoke", ID=leases[0])
    store.kvctl("put", "leased/00", "newer")
    assert "skipped 1 key" in store.load(store.kvctl("export", "leased/00", f"--rev={revision}").stdout).stderr
    assert store.texts()["leased/00"] == "newer"


def test_an_export_from_a_backup_keeps_expiry(folder):
    with single(flags(f"file://{folder}")) as cluster:
        write(cluster.start(), "put", "ttl", "v", "--ttl=1h")
        assert json.loads(backup("export", f"file://{folder}"))["ttl_seconds"] == pytest.approx(3600, rel=0.05)


def test_an_export_without_a_quorum_says_that_it_lacks_expiry(new_cluster):
    cluster = new_cluster(2).start()
    cluster.kvctl("put", "ttl", "v", "--ttl=1h")
    cluster.await_caught_up()
    cluster.members[1].kill()
    done = cluster.kvctl("export", "--consistency=s", endpoints=cluster.members[0].endpoint, timeout="2s", check=False)
    assert (done.returncode, json.loads(done.stdout)["value"]) == (7, encoded("v"))
    assert 'TTL of key "ttl"' in done.stderr


TREE = """\
# A comment.
typed: {a: no, b: 010, c: 1.10, d: null, e: ~, f: 0x1F, g: 1e3, h: 2027-01-06, 010: "\\u00e9\\t"}
empty:
nothing: {}
base: &base
  host: db  # Another comment.
  port: 5432
prod:
  <<: *base
  host: prod-db
prod/pool/size: 10
prod/pool: on
text: |
  one

  two
"""
TREE_KEYS = {
    **dict(zip((f"typed/{name}" for name in "abcdefgh"), "no 010 1.10 null ~ 0x1F 1e3 2027-01-06".split())),
    "typed/010": "é\t",
    "empty": "",
    "base/host": "db",
    "base/port": "5432",
    "prod/host": "prod-db",
    "prod/port": "5432",
    "prod/pool": "on",
    "prod/pool/size": "10",
    "text": "one\n\ntwo\n",
}


@pytest.mark.core
def test_a_tree_arrives_as_typed_in_one_revision(store):
    before = store.revision()
    assert store.tree(TREE).stderr == ""
    assert store.texts() == {f"/app/{key}": value for key, value in TREE_KEYS.items()}
    assert store.revision() == before + 1
    indented = "".join(f"  {each}" for each in TREE.splitlines(keepends=True))
    for same in TREE, "\ufeff" + TREE.replace("\n", "\r\n"), f"\n---\n{TREE}\n\n", indented:
        store.tree(same, "--prune")
        assert store.revision() == before + 1

    document = {"a": {"b": 1.5, "c": True, "d": None}, "e": "😀 \0 \x85 \u2028 / \\ud83d", "<<": "x"}
    for text in json.dumps(document, indent="\t"), json.dumps(document, separators=(",", ":"), ensure_ascii=False):
        store.clear()
        store.kvctl("import", "--tree=/", "-", stdin=text)
        assert store.texts() == {"/a/b": "1.5", "/a/c": "true", "/a/d": "null", "/e": document["e"], "/<<": "x"}


def test_a_tree_may_resemble_what_is_refused(store):
    store.tree('%YAML 1.2\n---\na: # see: #1\nb: ## c\nc: #d\n  "e": #\n"%f": &f ""\n"\u00a0g": {h: , i: *f}\nj: |\n  %k\n')
    expected = dict.fromkeys(["/app/a", "/app/b", "/app/c/e", "/app/%f", "/app/\u00a0g/h", "/app/\u00a0g/i"], "")
    assert store.texts() == {**expected, "/app/j": "%k\n"}
    store.tree('{"key":"abcd","version":"2"}', "--prune")
    assert store.texts() == {"/app/key": "abcd", "/app/version": "2"}


def test_a_bad_tree_changes_nothing(store):
    store.kvctl("put", "/app/live", "value")
    bomb = "".join(f"n{n + 1}: &n{n + 1} {{a: *n{n}, b: *n{n}}}\n" for n in range(40))
    for bad, words in {
        "a: 1\nb:\n  - x\n": 'line 2: "/app/b" is a list',
        "a: 1\na: 2\n": "line 2: duplicate.*line 1",
        '{"a": 1,\n"a": 2}': "line 2: duplicate",
        "a:\n  b: 1\na/b: 2\n": 'line 3: duplicate key "/app/a/b".*line 2',
        "/app/a: 1\n": "line 1: .*empty path segment",
        "a/:\n  b: 1\n": "line 1: .*empty path segment",
        '"": 1\n': "line 1: .*empty path segment",
        "a: 1\n---\nb: 2\n": "line 2: .*second document",
        **{
            f"a: 1\nb: {value}\n{rest}": 'line 2: "/app/b.*would be empty.*quote'
            for value in ("&Xy12abc", "#ff0000", ">5", ">", "|", "!", "{name}", "{c:1}", '{"c"}', "{c: 1, d}")
            for rest in ("", "z: 1\n")
        },
        "%cpu: 90\na: 1\n": "line 1: .*directive.*quote",
        "a: 1\n%cpu: 90\n": "line 2: .*directive.*quote",
        "a:\n\tb: 1\n": "line 2: .*with a tab",
        "a:\n  b: 1\n\tc: 1\n": "line 3: .*with a tab",
        "a:\n\u00a0\u00a0b: 1\n": "line 2: .*no-break",
        "a: !secret x\n": "line 1: .*tags",
        'a: "open\nb: 2\n': "quote",
        "a=1\nb=2\n": "expected a mapping",
        "- a\n": "expected a mapping",
        "null\n": "expected a mapping",
        "n0: &n0 x\n" + bomb: "aliases",
        '{"a":' * 1000 + "1" + "}" * 1000: "nested",
        store.kvctl("export").stdout: "without --tree",
        line("a", "1") + line("b", "2"): "without --tree",
        b"a: caf\xe9\n": "line 1: .*UTF-8",
        "a: 1\n".encode("utf-16"): "UTF-16",
        gzip.compress(b"a: 1\n"): "gzip",
    }.items():
        store.refuses(bad, words, "--tree=/app/", "--prune")
    many = "".join(f"k{n}: v\n" for n in range(300))
    store.refuses(f"{many}z: {'x' * 1_600_000}\n", "line 301: .*too large", "--tree=/app/", code=1)
    for prefix in "/app", "/app/*", "":
        store.refuses("a: 1", "ends in a slash", f"--tree={prefix}", code=128)


def test_a_tree_import_previews_and_prunes_but_leaves_leases(store):
    store.tree("same: 1\nchanged: old\nextra: 1\n")
    store.kvctl("put", "/app-other", "1")
    store.kvctl("put", "/app/lock", "1", "--ttl=1h")
    store.kvctl("put", "/app/override", "old", "--ttl=1h")
    before, file = store.revision(), "same: 1\nchanged: new\nadded: 1\noverride: new\n"
    assert store.tree(file, "--prune", "--dry-run").stdout.splitlines()[:4] == [
        '+ "/app/added": "1"',
        '~ "/app/changed": "old" -> "new"',
        '~ "/app/override": "old" -> "new"',
        '- "/app/extra"',
    ]
    *changes, summary = map(json.loads, store.tree(file, "--dry-run", "-w", "json").stdout.splitlines())
    assert [change["change"] for change in changes] == ["added", "changed", "changed"]
    assert (summary["removed"], summary["unchanged"], summary["atomic"]) == (0, 1, True)
    assert store.revision() == before

    done = store.tree(file)
    assert "new" not in done.stdout and re.search('still expire.*"/app/override"', done.stderr)
    assert store.texts()["/app/extra"] == "1"
    store.tree(file, "--prune")
    spared = {"/app-other": "1", "/app/lock": "1", "/app/override": "new"}
    assert store.texts() == {"/app/same": "1", "/app/changed": "new", "/app/added": "1", **spared}
    assert {pair.key: pair.version for pair in store.everything().kvs}[b"/app/same"] == 1
    assert store.ttl("/app/override") == pytest.approx(3600, rel=0.05)

    for empty in "", "# Nothing.\n", "{}", "a: {}":
        store.refuses(empty, "--yes", "--tree=/app/", "--prune")
    store.tree("", "--prune", "--yes")
    assert store.texts() == spared


@pytest.mark.parametrize("key", ["/app/added", "/app/changed", "/app/extra"])
def test_a_tree_import_never_overwrites_a_concurrent_change(store, key):
    store.tree("changed: old\nextra: old\n")
    with store.terminal("added: new\nchanged: new\n", "--prune") as terminal:
        terminal.expect("[y/N] ")
        store.kvctl("put", key, "theirs")
        terminal.type("y\n")
        assert terminal.finish().code == 9
        assert re.search(f'nothing was imported.*"{key}" was modified concurrently', terminal.text)
    assert store.texts() == {"/app/changed": "old", "/app/extra": "old", key: "theirs"}


def numbered(count, value="v"):
    return "".join(f"k{n:03}: {value}\n" for n in range(count))


@pytest.mark.parametrize("size", [2, 300])
def test_two_tree_imports_never_leave_a_mix(store, size):
    rest = numbered(size - 2)
    store.tree(rest + "y: 1\nz: 1\nold: 1\n")
    with store.terminal(rest + "y: 2\nz: 1\n", "--prune") as terminal:
        terminal.expect("[y/N] ")
        store.tree(rest + "y: 1\nz: 2\n")
        terminal.type("y\n")
        assert terminal.finish().code == 9 and "nothing was imported" in terminal.text
    assert (store.texts()["/app/y"], store.texts()["/app/z"]) == ("1", "2")


@pytest.mark.parametrize("size", [2, 300])
def test_a_tree_import_tolerates_writes_to_leased_keys(store, size):
    store.tree(numbered(size) + "old: 1\n")
    store.kvctl("put", "/app/k000-alive", "1", "--ttl=1h")
    with store.terminal(numbered(size), "--prune") as terminal:
        terminal.expect("[y/N] ")
        store.kvctl("put", "/app/k000-alive", "2", "--ttl=1h")
        terminal.type("y\n")
        assert terminal.finish().code == 0
    assert "/app/old" not in store.texts()


def test_a_tree_import_that_exceeds_a_quota_says_what_it_applied():
    with single() as cluster:
        store = Store(cluster.start())
        store.kvctl("quota", "set", "/app/", "--keys=150")
        error = store.tree(numbered(200), code=1).stderr
        assert re.search("128 of 200 changes.*the last error: .*quota", error) and "nothing was imported" not in error


def test_a_large_tree_says_beforehand_that_it_is_not_atomic(store):
    before = store.revision()
    assert store.tree(numbered(128)).stderr == ""
    assert store.tree(numbered(129)).stderr == ""  # Only the changes count.
    assert store.revision() == before + 2
    assert "not be atomic" in store.tree(numbered(129, "w"), "--dry-run").stderr
    assert "not be atomic" in store.tree(numbered(3, "w" * 600_000), "--dry-run", "-w", "json").stderr
    with store.terminal(numbered(129, "w")) as terminal:
        terminal.expect("[y/N] ")
        assert "not be atomic" in terminal.text and store.revision() == before + 2
        store.kvctl("put", "/app/k128", "theirs")
        terminal.type("y\n")
        assert terminal.finish().code == 9 and "128 of 129 changes" in terminal.text
    assert list(store.texts().values()) == ["w"] * 128 + ["theirs"]


@pytest.mark.parametrize(("limit", "revisions"), [(1000, 1), (100, 5)])
def test_a_tree_import_follows_the_limits_of_the_server(limit, revisions):
    with single([f"--max-txn-ops={limit}"]) as cluster:
        store = Store(cluster.start())
        before = store.revision()
        assert ("not be atomic" in store.tree(numbered(300)).stderr) == (revisions > 1)
        assert (len(store.pairs()), store.revision()) == (300, before + revisions)


def test_a_tree_export_is_readable_or_refused(store):
    store.tree("db: {host: db1, port: 5432}\ndebug: no\nmotd: |\n  Hello\n  ❤️\n")
    assert store.kvctl("export", "--tree", "/app/").stdout == (
        'db:\n  host: db1\n  port: 5432\ndebug: "no"\nmotd: |\n  Hello\n  ❤️\n'
    )
    lease = store.client.do("Lease/LeaseGrant", TTL=3600).ID
    for put, words in (
        ({"key": "/app/z", "value": b"\xff"}, "not UTF-8"),
        ({"key": b"/app/\xff"}, "not UTF-8"),
        ({"key": "/app/"}, "empty path segment"),
        ({"key": "/app/a//b"}, "empty path segment"),
        ({"key": "/app/" + "k" * 2000}, "too long"),
        ({"key": "/app/z", "lease": lease}, "lease"),
    ):
        store.client.do("KV/Put", **put)
        done = store.kvctl("export", "--tree", "/app/", check=False)
        assert (done.returncode, done.stdout) == (4, "")
        assert re.search(f'key "/app/.*{words}.*JSON lines', done.stderr)
        store.client.do("KV/DeleteRange", key=put["key"])
    for flag in "--limit=1", "--hex", "--write-out=table":
        assert store.kvctl("export", "--tree", "/app/", flag, check=False).returncode == 128
    for pattern in ("--tree", "/app/*/"), ("/app/*", "--prefix"):
        assert "not a wildcard" in store.kvctl("export", *pattern).stderr


PIECES = [
    *"ab01 \n\n\t\r\0\x1b\x7f\x85\xa0\u2028\u202e\ufeff\uffff:#-?,[]{}&*!|>'\"%@`\\~=.é😀",
    *"null true no 010 1.10 << --- ... \\u0041 \\ud83d word word word می\u200cشود ❤️".split(),
    *[": ", " #", "\r\n", "\n  ", "line\n", "line\n"],
]


def flattened(node, path):
    if isinstance(node, str):
        return {path: node}
    return {key: value for name, child in node.items() for key, value in flattened(child, f"{path}/{name}").items()}


@pytest.mark.parametrize("seed", range(3))
def test_random_trees_survive_a_round_trip(store, seed):
    rng = random.Random(seed)

    def text(least):
        return "".join(rng.choices(PIECES, k=rng.randint(least, rng.choice([1, 3, 8]))))

    names = [text(1) for _ in range(60)]
    keys = ["/".join(rng.choices(names, k=rng.choice([1, 2, 2, 3]))) for _ in range(600)] + ["deep/" * 80 + "key"]
    expected = {f"/app/{key}": text(0) for key in keys}
    store.load("".join(line(key, value, version=1) for key, value in expected.items()))
    for output, parse in ("simple", lambda data: yaml.load(data, yaml.BaseLoader)), ("json", json.loads):
        exported = store.kvctl("export", "--tree", "/app/", "-w", output, text=False).stdout
        assert flattened(parse(exported), "/app") == expected  # An independent parser agrees.
        before = store.revision()
        store.tree(exported, "--prune")
        assert store.revision() == before
        store.clear()
        store.tree(exported)
        assert store.texts() == expected


@pytest.mark.parametrize("seed", range(3))
def test_random_bytes_survive_a_round_trip_as_lines(store, seed):
    rng = random.Random(seed)
    expected = {rng.randbytes(rng.randint(1, 9)): rng.randbytes(rng.choice([0, 1, 2, 3, 500])) for _ in range(100)}
    expiring = set(rng.sample(sorted(expected), 30))
    lease = store.client.do("Lease/LeaseGrant", TTL=3600).ID
    puts = [{"key": key, "value": value, "lease": lease * (key in expiring)} for key, value in expected.items()]
    store.client.do("KV/Txn", success=[{"request_put": put} for put in puts])
    exported = store.kvctl("export").stdout
    store.clear()
    store.load(exported)
    assert store.pairs() == expected
    assert {pair.key for pair in store.everything().kvs if pair.lease} == expiring


@pytest.mark.no_sanitizers
def test_both_formats_work_with_etcd(new_cluster):
    cluster = new_cluster(1)
    cluster.program = require_program("etcd", "3.7")
    store = Store(cluster.start())
    store.load(line("ttl", "v", ttl_seconds=3600))
    assert json.loads(store.kvctl("export").stdout)["ttl_seconds"] == pytest.approx(3600, rel=0.05)
    assert "not be atomic" in store.tree(numbered(129)).stderr
    assert store.kvctl("export", "--tree", "/app/").stdout == numbered(129)


def test_a_preview_needs_no_write_permission_and_spares_the_write_rate():
    with single(["--bcrypt-cost=4"]) as cluster:
        store = Store(cluster.start())
        store.kvctl("quota", "set", "/app/", "--writes-per-second=2")
        store.client.add_user("reader", ("READ", "/app/", "/app0"))
        store.client.add_user("writer", ("READWRITE", "/app/", "/app0"))
        store.client.enable()
        reader, writer = "--user=reader:reader-password", "--user=writer:writer-password"
        assert "not be atomic" in store.tree(numbered(129), reader, "--dry-run").stderr
        assert re.search("nothing was imported.*permission denied", store.tree("a: 1", reader, code=1).stderr)
        store.tree(numbered(128), writer, "--dry-run")
        assert "128 added" in store.tree(numbered(128), writer, "--timeout=20s").stdout
