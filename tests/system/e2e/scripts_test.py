"""Tests kvctl under the names etcdctl and etcdutl.

golden/scripts-*.txt have shell commands, each with the standard output and the exit status that etcd's own programs
gave. KVD_REWRITE=1 records them anew from etcd 3.7. A command after "3.4$" is recorded with etcdctl 3.4.
"""

import bz2
import gzip
import lzma
import os
import pathlib
import re
import shutil
import socket
import subprocess

import pytest

from kvdtest.environment import BIN, ROOT, TIMEOUT
from kvdtest.programs import alias, require_program
from kvdtest.terminal import Terminal

GOLDEN = pathlib.Path(__file__).parent / "golden"
# A command, and its answer up to the next command or heading.
STEP = re.compile(r"^(3\.4)?\$ (.*)\n((?:(?!(?:3\.4)?\$ |\n#).*\n)*)", re.MULTILINE)


@pytest.fixture
def backups(folder):
    """A directory with the backups etcd-3.4.db to etcd-3.7.db."""
    for packed in (ROOT / "tests/system/move/files").glob("etcd-3.?.db.xz"):
        (folder / packed.stem).write_bytes(lzma.decompress(packed.read_bytes()))
    return folder


def run(*command, **options):
    return subprocess.run(command, input="", capture_output=True, text=True, timeout=TIMEOUT, **options)


def masked(text):
    """Masks what differs between two clusters: IDs, the storage version, terms, times and ports."""
    text = re.sub(r"( ?) *\b[0-9a-f]{11,20}\b", r"\1ID", text)
    text = re.sub(r"Server version 3\.\d", "Server version 3.N", text)
    text = re.sub(r'"raft_term":\d+', '"raft_term":N', text)
    text = re.sub(r"(127\.0\.0\.1|localhost):\d{4,5}", r"\1:PORT", text)
    return re.sub(r"(took (= )?)[\d.]+[µm]?s", r"\1TIME", text)


@pytest.mark.parametrize("transport", ["plain", "tls"])
def test_scripts_get_the_answers_of_etcd(transport, request, new_cluster, backups):
    records = os.environ.get("KVD_REWRITE")
    program = require_program if records else lambda name, version: alias(name)
    flags, variables, defaults = ["--bcrypt-cost=4", "--strict-reconfig-check=false"], {}, {}
    if transport == "tls":
        request.getfixturevalue("tls")
        for name, flag in ("CA", "CACERT"), ("CERT", "CERT"), ("KEY", "KEY"):
            variables[name] = defaults[flag] = os.environ[f"KVCTL_{flag}"]
        for name in "CERT_FILE", "KEY_FILE", "TRUSTED_CA_FILE":
            os.environ[f"ETCD_{name}"] = os.environ[f"KVD_{name}"]
    cluster = new_cluster(3, flags)
    cluster.program = program("etcd", "3.7")
    leader = cluster.start().leader()
    urls = [f"{cluster.client_scheme}://{member.endpoint}" for member in cluster.members]
    defaults["ENDPOINTS"] = urls[cluster.members.index(leader)]
    variables.update(PATH=os.environ["PATH"], PORT=str(leader.client_port), ALL=",".join(urls))

    def answer(step):
        version, line, _ = step.groups()
        names = f'etcdctl() {{ "{program("etcdctl", version or "3.7")}" "$@"; }}\n'
        names += f'etcdutl() {{ "{program("etcdutl", "3.7")}" "$@"; }}\n'
        # etcdctl refuses a flag together with its variable.
        env = {f"ETCDCTL_{name}": value for name, value in defaults.items() if not re.search(f"(?i)--{name}[ =]", line)}
        done = run("bash", "-o", "pipefail", "-c", names + line, cwd=backups, env=variables | env)
        print(line, done.stderr, sep="\n")
        status = f"[exit {done.returncode}]\n" if done.returncode else ""
        return f"{version or ''}$ {line}\n{masked(done.stdout)}{status}"

    golden = GOLDEN / f"scripts-{transport}.txt"
    if records:
        golden.write_text(STEP.sub(answer, golden.read_text()))
        return
    steps = list(STEP.finditer(golden.read_text()))
    wrong = [f"{got}--- but etcd gave:\n{step[3]}" for step in steps if (got := answer(step)) != step[0]]
    assert steps and not wrong, "\n".join([f"{len(wrong)} of {len(steps)} answers differ", *wrong])


def test_the_settings_and_questions_of_kvctl_do_not_apply(new_cluster, folder):
    cluster = new_cluster(1).start()
    cluster.kvctl("put", "k", "a\x01b")
    os.environ["XDG_CONFIG_HOME"] = str(folder)
    run(BIN / "kvctl", "context", "set", "other", "--endpoints=127.0.0.1:1", check=True)
    run(BIN / "kvctl", "context", "use", "other", check=True)
    os.environ.update(KVCTL_CACERT="/missing", KVCTL_WRITE_OUT="json", KVCTL_WATCH_KEY="x", KVCTL_UNKNOWN="1")
    os.environ.update(ETCDCTL_ENDPOINTS=cluster.endpoints, ETCDCTL_COMMAND_TIMEOUT="60s")

    def on_terminal(line):
        with Terminal([alias("etcdctl"), *line.split()], columns=40, cwd=folder) as terminal:
            assert b"\033" not in terminal.finish().raw
            return terminal.text

    assert on_terminal("get k") == "k\na\x01b\n"
    assert on_terminal("watch k --rev=2 -- false").startswith("PUT\nk\n")
    assert on_terminal("del k --prefix") == "1\n"
    assert on_terminal("compact 3") == "compacted revision 3\n"
    assert "DOWNGRADE ENABLED" in on_terminal("endpoint status -w table")
    (folder / "old.db").touch()
    assert on_terminal("snapshot save old.db").startswith("Snapshot saved at old.db\n")
    assert (
        on_terminal("--context=other get k") == "Error: etcdctl does not support contexts; use kvctl or --endpoints\n"
    )


def test_a_command_waits_for_a_member_that_starts(new_cluster, stack):
    cluster = new_cluster(1)
    flags = [f"--endpoints={cluster.endpoints}", "--dial-timeout=300ms", f"--command-timeout={TIMEOUT}s"]
    early = stack.enter_context(Terminal([alias("etcdctl"), *flags, "put", "k", "v"]))
    assert run(BIN / "kvctl", *flags, "--dial-timeout=1s", "get", "k").returncode == 2
    cluster.start()
    assert early.finish().text == "OK\n"
    # A long timeout must not delay the step from a silent endpoint to the next one.
    silent = stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1]
    run(alias("etcdctl"), f"--endpoints=:{silent},{cluster.endpoints}", "--command-timeout=1h", "get", "k", check=True)


def test_a_packed_backup_is_named(backups):
    content = (backups / "etcd-3.7.db").read_bytes()
    for name, module in ("gzip", gzip), ("xz", lzma), ("bzip2", bz2):
        (backups / f"a.{name}").write_bytes(module.compress(content))
    for name in "zip", "tar":
        shutil.make_archive(str(backups / "a"), name, backups, "etcd-3.7.db")
    for name in "gzip", "xz", "bzip2", "zip", "tar":
        for command in "status", "restore":
            done = run(alias("etcdutl"), "snapshot", command, f"a.{name}", cwd=backups)
            assert done.returncode == 1 and f"is in {name} format; extract" in done.stderr


def test_status_finds_a_wrong_checksum(backups):
    path = backups / "etcd-3.7.db"
    path.write_bytes(path.read_bytes()[:-32] + bytes(32))
    done = run(BIN / "kvctl", "snapshot", "status", path)
    assert (done.returncode, done.stdout) == (1, "") and "SHA-256" in done.stderr


def test_etcdutl_says_what_it_cannot_do(new_cluster, folder):
    cluster = new_cluster(1).start()
    done = run(alias("etcdutl"), "migrate", "--data-dir", cluster.members[0].data_dir, "--target-version=3.6")
    assert done.returncode == 1 and "restore a snapshot" in done.stderr
    cluster.kvctl("snapshot", "save", str(folder / "kvd.db"))
    done = run(alias("etcdutl"), "hashkv", folder / "kvd.db")
    assert done.returncode == 1 and "kvctl snapshot convert" in done.stderr
    run(BIN / "kvctl", "snapshot", "convert", "--to=etcd", "kvd.db", "etcd.db", cwd=folder, check=True)
    assert run(alias("etcdutl"), "hashkv", folder / "etcd.db").stdout.endswith(", 1, -1\n")
