"""Tests that kvctl uses all of its input or refuses it: transactions, `watch -i`, flags and contexts."""

import gzip
import json
import os
import shlex
import subprocess

import pytest

from kvdtest.cluster import await_condition
from kvdtest.environment import BIN, TIMEOUT
from kvdtest.programs import alias
from kvdtest.terminal import Terminal


class Store:
    def __init__(self, cluster):
        self.flags = [f"--endpoints={cluster.endpoints}", f"--command-timeout={TIMEOUT}s"]

    def run(self, line, stdin=b"", code=0, program=BIN / "kvctl"):
        """Returns standard output followed by standard error."""
        stdin = stdin.encode() if isinstance(stdin, str) else stdin
        done = subprocess.run(
            [program, *self.flags, *shlex.split(line)], input=stdin, capture_output=True, timeout=TIMEOUT
        )
        text = (done.stdout + done.stderr).decode(errors="replace")
        assert done.returncode == code, f"{line} < {stdin[:200]!r}: {text[:1000]}"
        return text

    def revision(self):
        return json.loads(self.run("get x --count-only -w json"))["header"]["revision"]


@pytest.fixture
def store(new_cluster):
    return Store(new_cluster(1, ["--bcrypt-cost=4"]).start())


@pytest.mark.core
def test_a_transaction_is_refused_with_the_line_and_the_cause(store):
    store.run("put a 1")
    whole = 'mod("a") > "0"\n\nput b 1\n\nput c 1\n\n'
    for text, code, facts in [
        ('\ndel "" --prefix\n\n\n', 128, ["line 2", "--yes"]),
        ('mod("a") = "0"\n\n\ndel "" --from-key\n\n', 128, ["line 4", "--yes"]),
        ("\nput b 1\ndel a z\n\n\n", 128, ["line 3", "--range"]),
        ("\ndel a --dry-run\n\n\n", 128, ["line 2", "--dry-run"]),
        ("\ndel a --prefix --if-mod-revision 2\n\n\n", 128, ["line 2", "single key"]),
        ("\ndel a --help\n\n\n", 3, ["line 2", "--help"]),
        ("\nget z a\n\n\n", 128, ["line 2", "sorts before"]),
        ("\nput b 1 --ttl 5s --lease 7\n\n\n", 128, ["line 2", "--lease"]),
        ('\nput "b"1\n\n\n', 3, ["line 2", "closing quote"]),
        ('mod("a") > "0" && mod("b") > "0"\n\nput b 1\n\n\n', 3, ["line 1", "text follows the value"]),
        (whole + "put d 1\n", 3, ["line 7", "third section"]),
        (whole + "\n\nput d 1", 3, ["line 9", "third section"]),
        ("\nput b 1\n\nput c 1\n\n", 3, ["line 4", "never run"]),
        ("put b 1\n\n\n", 3, ["line 1", "empty line"]),
        (whole[:-2], 3, ["failure requests must end with an empty line"]),
        (whole.encode("utf-16"), 3, ["UTF-16"]),
        (gzip.compress(whole.encode(), mtime=0), 3, ["gzip"]),
    ]:
        error = store.run("txn", text, code)
        assert all(fact in error for fact in facts), error
    assert len(store.run("txn", "x" * 1_000_000 + "\n", 3)) < 1000
    for command in "txn", "put b", "watch -i":
        with open("/dev/zero", "rb") as endless:
            done = subprocess.run([BIN / "kvctl", *store.flags, *command.split()], stdin=endless, capture_output=True)
        assert done.returncode == 3
    assert store.revision() == 2

    assert store.run("txn", '\ndel "" --prefix --yes\n\n\n') == "SUCCESS\n\n1\n"
    assert store.run("txn --yes", '\ndel "" --prefix\n\n\n') == "SUCCESS\n\n0\n"
    lenient = 'mod("a") = "0" junk\n\ndel "" --prefix\n\n\nmore\n'
    assert store.run("txn", lenient, program=alias("etcdctl")) == "SUCCESS\n\n0\n"


def test_a_transaction_as_people_save_it(store):
    clean = 'mod("no") = "0"\nversion("no") = "0"\n\nput k "é "\nget k\n\nput k lost\n\n'
    for text in [
        clean,
        clean.replace("\n", "\r\n"),
        "\ufeff" + clean,
        "  " + clean.replace("\n", " \n\t"),
        "\n\n\n\n" + clean + "\n\n",
        clean.replace("\nversion", "\n\nversion"),
    ]:
        store.run("del k")
        assert store.run("txn", text) == "SUCCESS\n\nOK\n\nk\né \n"


def test_the_lines_of_a_transaction_take_their_usual_flags(store):
    store.run("txn", 'mod("t") = "0"\n\nput t 1 --ttl 1h --if-absent\nput p 1\n\nput u 1 --ttl 1h\n\n')
    assert store.run("lease list").startswith("found 1 leases")
    store.run("txn", "\nput t 2 --keep-ttl --if-mod-revision 2\n\n\n")
    assert 3000 < int(store.run("ttl t")) <= 3600

    error = store.run("txn", "\nput n 1 --ttl 1h --if-absent\ndel t --if-mod-revision 2\n\n\n", code=9)
    assert 'key "t" has mod revision 3, not 2; nothing was changed' in error
    assert store.revision() == 3
    assert store.run("lease list").startswith("found 1 leases")

    reads = '\nget t --print-value-only\nget "" --prefix --count-only\ndel p --if-mod-revision 2\n\n\n'
    assert store.run("txn", reads) == "SUCCESS\n\n2\n\n2\n\n1\n"


def test_a_large_deletion_in_a_transaction_asks_first(store):
    store.run("txn", "\n" + "".join(f"put k/{n} v\n" for n in range(101)) + "\n\n")
    with Terminal([BIN / "kvctl", *store.flags, "txn"]) as terminal:
        terminal.type("\ndel k/ --prefix\n\n\n")
        terminal.expect("Delete 101 keys under k/")
        terminal.type("n\n")
        assert terminal.finish().code == 1
    assert store.revision() == 2


def test_watch_uses_all_of_its_lines(store, folder):
    store.run("put a first")
    store.run("put b second")
    for text, code in ("wacth a\n", 3), ("progress a\n", 128), ("watch a -h\n", 128), ("watch a b c\n", 128):
        assert "line 2" in store.run("watch -i", "\n" + text, code)
    assert "each `watch` line" in store.run("watch -i --rev 1", code=128)
    (folder / "lines").write_bytes("\ufeffwatch a --rev 1 -- cat\r\n\r\n  watch b --rev 1".encode())
    with Terminal([BIN / "kvctl", *store.flags, "watch", "-i"], redirect="< lines", cwd=folder) as terminal:
        terminal.expect("first")
        terminal.expect("second")
        store.run("put b third")
        terminal.expect("third")


def test_a_pattern_in_place_of_a_prefix_gets_a_hint(store):
    store.run("put /shop/a 1")
    store.run("role add r")
    endpoint = store.flags[0].split("=")[1]
    for code, lines in {
        128: [
            "quota set /shop/* --keys 5",
            "quota set /shop/*/carts/ --keys 5",
            "role grant-permission r read /shop/*",
            "role grant-permission r read /shop/* --prefix",
            "user add ann:secret --prefix /shop/*",
            "watch /shop/*",
            "watch /shop/* --prefix",
            f"compare {endpoint} {endpoint} --prefix /shop/*",
        ],
        0: [
            "get /shop/* --prefix",
            "del /shop/* --prefix",
            "export /shop/* --prefix",
            "export --tree /shop/*/",
            "tree /shop/*",
            "diff /shop/* --rev 1",
            "find /shop/* a",
            "history /shop/*",
            "revert /shop/* --prefix --rev 1",
        ],
    }.items():
        for line in lines:
            assert "`*` is not a wildcard here" in store.run(line, code=code), line
    assert "not a wildcard" in store.run("txn", "\ndel /shop/*\n\n\n")
    assert "shop" not in store.run("quota list") + store.run("role get r")
    assert store.run("user list") == ""

    store.run("role grant-permission r read /shop/*", program=alias("etcdctl"))
    store.run("put /dns/* 1")
    assert store.run("role grant-permission r read /dns/*") == "Role r updated\n"
    assert store.run("get /dns/* --prefix") == "/dns/*\n1\n"


def test_a_pattern_in_a_declared_quota_or_permission_gets_the_hint_too(new_cluster, folder):
    (folder / "root").write_text("root-password")
    (folder / "users").write_text("ann: {read: [/shop/*]}")
    flags = [f"--auth-root-password-file={folder}/root", f"--auth-users-file={folder}/users"]
    (member,) = new_cluster(1, [*flags, "--bcrypt-cost=4", "--quotas={/carts/*: {keys: 5}}"]).members
    member.start()
    for prefix in "/shop/*", "/carts/*":
        await_condition("the hint", lambda: f'"{prefix}": `*` is not a wildcard here' in member.log())


def test_a_flag_that_would_be_ignored_is_refused(store):
    for line, fact in [
        ("user add ann:a --prefix /a/ --prefix /b/", "--prefix is given twice"),
        ("put k v --ttl 1m --ttl 1h", "--ttl is given twice"),
        ("get k --rev -1", "--rev must not be negative"),
        ("get k --prefix --limit=-5", "--limit must not be negative"),
        ("find --max-mod-rev=-1", "--max-mod-rev must not be negative"),
        ("get k --rev 99999999999999999999", "whole number"),
        ("get k --limit 10k", "whole number"),
        ("del k --range", "range end"),
        ("user add ann --no-password --new-user-password a", "--no-password"),
        ("user add ann:a --password a", "requires --user"),
        ("get k --user a --password a --password-command true", "--password cannot be combined"),
        ("get k --user a:a --auth-jwt-token t", "--user cannot be combined"),
        ("get k --discovery-srv-name blue", "requires --discovery-srv"),
        ("lock l --holder --ttl 5", "--holder"),
        ("lock l --keep-running", "requires a program"),
        ("watch k --reload", "requires a program"),
    ]:
        assert fact in store.run(line, code=128), line
    assert "unsupported output format" in store.run("version -w yaml", code=4)
    assert store.run("get k --limit 1 --limit 2 --rev -1", program=alias("etcdctl")) == ""


def test_sizes_and_ttls_take_units(store):
    store.run("put k --max-request-bytes 2Ki", stdin="x" * 1900)
    store.run("put k --max-request-bytes 1Ki", stdin="x" * 1900, code=1)
    store.run("get k --max-recv-bytes 2Ki")
    store.run("get k --max-recv-bytes 1Ki", code=1)
    assert "2Mi" in store.run("get k --max-recv-bytes 2x", code=128)
    holder = shlex.join([str(BIN / "kvctl"), *store.flags, "lock", "l", "--holder", "-w", "json"])
    assert json.loads(store.run(f"lock l --ttl 1h -- {holder}"))["ttl"] == pytest.approx(3600, rel=0.05)


def test_the_file_of_contexts_is_used_or_refused(folder):
    file = folder / "kvd/config.yaml"
    file.parent.mkdir()

    def show(content):
        file.write_bytes(content.encode() if isinstance(content, str) else content)
        env = {**os.environ, "XDG_CONFIG_HOME": str(folder)}
        return subprocess.run([BIN / "kvctl", "context", "show"], env=env, capture_output=True, text=True)

    clean = "current-context: a\ncontexts:\n  a:\n    endpoints: [h:1, h:2]\n    user: no\n"
    for text in clean, "\ufeff" + clean.replace("\n", "\r\n\r\n"), "---\n  " + clean.replace("\n", "\n  "):
        assert show(text).stdout == "name: a\nendpoints: h:1,h:2\nuser: no\n"
    for text, facts in [
        (clean + "---\ncurrent-context: b\n", ["document"]),
        (clean + "  a:\n    user: b\n", ["line 6"]),
        (clean + "    user: b\n", ["line 6", "user"]),
        (clean + "    cacret:\n", ["line 6", "cacret"]),
        (clean + "    password-command: [pass, show]\n", ["line 6", "single value"]),
        (clean + "    discovery-srv: example.test\n", ["line 6", "endpoints"]),
        (clean.replace("[h:1, h:2]", ""), ["line 4", "endpoints has no value"]),
        (clean + "    dial-timeout: 5\n", ["line 6", "unit"]),
        (gzip.compress(clean.encode()), ["gzip"]),
    ]:
        done = show(text)
        assert done.returncode == 128 and all(fact in done.stderr for fact in [str(file), *facts]), (text, done)
