"""Tests `kvctl watch --reload`, which runs a program with the contents of a key or a prefix."""

import json
import os
import signal

import pytest

from kvdtest.environment import BIN
from kvdtest.json_client import b64
from kvdtest.terminal import Terminal

SAVE = 'cat > $ETCD_WATCH_REVISION; echo "<$ETCD_WATCH_REVISION has $ETCD_WATCH_COUNT>"'


def watch(cluster, folder, *arguments, script):
    command = [BIN / "kvctl", f"--endpoints={cluster.endpoints}", "watch", *arguments, "--", "sh", "-c", script]
    return Terminal(command, cwd=folder, env={"ETCD_WATCH_REVISION": "inherited"})


@pytest.mark.core
def test_the_program_runs_at_the_start_and_once_per_revision(new_cluster, folder):
    cluster = new_cluster(1).start()
    cluster.kvctl("put", "/app/a", "1")
    # The first run blocks, so the later revisions queue up.
    os.mkfifo(folder / "go")
    script = SAVE + "; test $ETCD_WATCH_REVISION != 2 || cat go"
    with watch(cluster, folder, "/app/", "--prefix", "--reload", "-w", "json", script=script) as terminal:
        terminal.expect("<2 has 1>")
        cluster.kvctl("txn", stdin="\nput /app/b 2\nput /app/c 3\ndel /app/a\n\n\n")
        cluster.kvctl("put", "/other", "1")
        cluster.kvctl("del", "/app/", "--prefix")
        (folder / "go").write_text("")
        terminal.expect("<5 has 0>\n")
        assert terminal.text == "<2 has 1>\n<3 has 2>\n<5 has 0>\n"
    pairs = json.loads((folder / "3").read_text())["kvs"]
    assert [(pair["key"], pair["value"]) for pair in pairs] == [(b64("/app/b"), b64("2")), (b64("/app/c"), b64("3"))]


def test_the_watch_survives_the_program_and_the_value(new_cluster, folder):
    cluster = new_cluster(1).start()
    script = "case $ETCD_WATCH_REVISION in 2) exit 3;; 3) kill -KILL $$;; esac; " + SAVE
    values = [b"unread" * 100_000, b"killed", b"a\0b\xff\n", b"x" * 1_000_000]
    with watch(cluster, folder, "k", "--reload", script=script) as terminal:
        terminal.expect("<1 has 0>")
        for value in values:
            cluster.kvctl("put", "k", stdin=value, text=False)
        terminal.expect("<5 has 1>")
        assert "revision 2 (exit status 3)" in terminal.text and "revision 3 (signal 9)" in terminal.text
    assert [(folder / name).read_bytes() for name in "145"] == [b"", *values[2:]]


def test_after_a_compaction_the_program_gets_the_current_contents(new_cluster, folder):
    cluster = new_cluster(1).start()
    os.mkfifo(folder / "go")
    script = SAVE + "; test $ETCD_WATCH_REVISION != 1 || cat go"
    with watch(cluster, folder, "k", "--reload", script=script) as terminal:
        terminal.expect("<1 has 0>")
        for value in "abc":
            cluster.kvctl("put", "k", value)
        cluster.kvctl("compaction", "4")
        (folder / "go").write_text("")
        terminal.expect("<4 has 1>")
        cluster.kvctl("put", "k", "d")
        terminal.expect("<5 has 1>")
        assert "compacted" in terminal.text
    assert [(folder / name).read_text() for name in "45"] == ["c", "d"]


def test_sigterm_ends_the_program_and_then_the_watch(new_cluster, folder):
    cluster = new_cluster(1).start()
    script = "trap 'echo cleaned; exit' TERM; echo started; while :; do sleep 0.05; done"
    with watch(cluster, folder, "k", "--reload", script=script) as terminal:
        terminal.expect("started")
        terminal.process.kill(signal.SIGTERM)
        assert terminal.finish().code == -signal.SIGTERM and "cleaned" in terminal.text
    with watch(cluster, folder, "k", "--reload", script="exit 3") as terminal:
        terminal.expect("exit status 3")
        terminal.process.kill(signal.SIGTERM)
        assert terminal.finish().code == -signal.SIGTERM


def test_without_the_flag_the_program_runs_for_each_event(new_cluster, folder):
    cluster = new_cluster(1).start()
    cluster.kvctl("txn", stdin="\nput a 1\nput ab 2\n\n\n")
    cluster.kvctl("put", "a", "3")
    script = 'echo $ETCD_WATCH_REVISION $ETCD_WATCH_VALUE >> log; test $ETCD_WATCH_VALUE != \\"3\\"'
    with watch(cluster, folder, "a", "--prefix", "--rev=2", script=script) as terminal:
        assert terminal.finish().code == 1 and "--reload" in terminal.text
    assert (folder / "log").read_text() == '2 "1"\n2 "2"\n3 "3"\n'
