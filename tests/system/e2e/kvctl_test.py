"""Tests what kvctl does for a person: questions, undo, readable values, find, history, contexts and
completion. The tests of keys also run against etcd, if version 3.7 is in PATH.
"""

import base64
import contextlib
import gzip
import json
import os
import pathlib
import re
import select
import shlex
import shutil
import signal
import socket
import socketserver
import subprocess
import tempfile
import threading

import pytest

from kvdtest.cluster import Cluster, assert_if_idle, await_condition
from kvdtest.environment import BIN, KVD, ROOT, TIMEOUT
from kvdtest.json_client import b64
from kvdtest.printed import transcript
from kvdtest.programs import require_program
from kvdtest.terminal import Terminal
from kvdtest.users import Client

OBJECTS = ROOT / "tests/kvdtest/kubernetes-objects.jsonl.gz"


@pytest.fixture(autouse=True)
def kvctl_in_path(monkeypatch):
    monkeypatch.setenv("PATH", str(BIN), prepend=os.pathsep)


ETCD = pytest.param("etcd", marks=pytest.mark.no_sanitizers)


@pytest.fixture(params=["kvd", ETCD])
def server(request):
    return KVD if request.param == "kvd" else require_program("etcd", "3.7")


# A core test must not need etcd, so only its run against kvd gets the marker.
core_with_kvd = pytest.mark.parametrize("server", [pytest.param("kvd", marks=pytest.mark.core), ETCD], indirect=True)


class Cli:
    """Runs kvctl with its own directory and file of contexts."""

    def __init__(self, stack):
        self.stack = stack
        self.folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory()))
        self.env = {"XDG_CONFIG_HOME": str(self.folder), "KVCTL_COMMAND_TIMEOUT": "30s"}

    def use(self, cluster):
        self.env["KVCTL_ENDPOINTS"] = cluster.endpoints
        return cluster

    def run_kvctl(self, *arguments, code=0, stdin="", **env):
        result = subprocess.run(
            ["kvctl", *map(str, arguments)],
            input=stdin,
            capture_output=True,
            text=True,
            env={**os.environ, **self.env, **env},
            cwd=self.folder,
            timeout=5 * TIMEOUT,
        )
        expected = code(result) if callable(code) else code
        assert result.returncode == expected, f"{arguments}: {result.stdout[-500:]}{result.stderr}"
        return result

    def out(self, *arguments, **options):
        return self.run_kvctl(*arguments, **options).stdout

    def objects(self, *arguments, **options):
        return [json.loads(line) for line in self.out(*arguments, "-w", "json", **options).splitlines()]

    def terminal(self, *command, env=None, **options):
        return self.stack.enter_context(Terminal(command, env={**self.env, **(env or {})}, cwd=self.folder, **options))

    def shown(self, *arguments, answer=None, code=0, **options):
        terminal = self.terminal("kvctl", *arguments, **options)
        if answer is not None:
            terminal.expect("[y/N] ")
            terminal.type(answer + "\n")
        assert terminal.finish().code == code, terminal.text
        return terminal

    def put(self, pairs):
        lines = (json.dumps({"key": b64(k), "value": b64(v), "version": 1}) + "\n" for k, v in pairs.items())
        self.run_kvctl("import", "-", stdin="".join(lines))
        return self.revision()

    def revision(self):
        return self.objects("get", "x", "--count-only")[0]["header"]["revision"]

    def state(self, prefix):
        pairs = self.objects("get", prefix, "--prefix")[0].get("kvs", [])
        return {base64.b64decode(p["key"]): (p.get("value"), p.get("lease")) for p in pairs}

    def grant(self):
        return f"{self.objects('lease', 'grant', 3600)[0]['ID']:016x}"


@pytest.fixture
def cli(stack):
    return Cli(stack)


class Session(Cli):
    """Runs kvctl against one member of the program `server`."""

    def __init__(self, stack, server):
        super().__init__(stack)
        self.cluster = stack.enter_context(Cluster(1))
        self.cluster.program = server
        self.cluster.start()
        self.use(self.cluster)

    def undo(self, terminal, answer=None):
        """Runs the last line of the output in a shell."""
        command = re.fullmatch(r"(?s).*\nTo undo: ([^\n]*)\n", terminal.text)[1]
        shell = self.terminal("bash", "-c", command)
        if answer:
            shell.expect("[y/N] ")
            shell.type(answer + "\n")
        assert shell.finish().code == 0, shell.text
        return shell

    def complete(self, shell, setup, typed):
        """Types into an interactive shell, and returns the arguments that result."""
        terminal = self.terminal(*shell, columns=200, env={"HOME": str(self.folder)})
        terminal.type(f"{setup}; echo re''ady\n")
        terminal.expect("ready")
        # Ctrl-A goes to the beginning of the line.
        terminal.type(f"{typed}\001printf '%s\\n' > words \nexit\n")
        terminal.finish()
        return (self.folder / "words").read_text().splitlines()[1:]


@pytest.fixture
def session(stack, server):
    return Session(stack, server)


def test_a_large_deletion_needs_a_yes_and_can_be_undone(session):
    session.put({f"/d/pods/ns{n % 3}/{n}": str(n) for n in range(300)} | {"/d/podsx/keep": "x", "/d/other": "y"})
    before = session.state("/d/")
    assert (
        session.out("del", "/d/pods", "--prefix", "--dry-run")
        == "      300  /d/pods/\n        1  /d/podsx/\nWould delete 301 keys under /d/pods.\n"
    )
    assert session.objects("del", "/d/pods", "--prefix", "--dry-run")[-1] == {"would_delete": 301}
    for answer in "", "n", "yes please":
        refused = session.shown("del", "/d/pods", "--prefix", answer=answer, code=1)
        assert "1  /d/podsx/\nDelete 301 keys under /d/pods? [y/N] " in refused.text
    assert session.state("/d/") == before

    deleted = session.shown("del", "/d/pods", "--prefix", answer="y")
    assert list(session.state("/d/")) == [b"/d/other"]
    assert "Reverted 301 keys" in session.undo(deleted, answer="y").text
    assert session.state("/d/") == before

    for flags, env in (["--yes"], {}), (["--in-parts"], {"KVCTL_YES": "1"}):
        session.undo(session.shown("del", "/d/pods", "--prefix", *flags, env=env), answer="y")
        assert session.state("/d/") == before
    session.undo(session.shown("del", "/d/pods/ns0/", "--prefix"))  # Exactly 100 keys.
    assert session.state("/d/") == before


def test_scripts_get_no_question_and_no_further_output(session):
    pairs = {f"/s/{n}": "x" for n in range(101)}
    session.put(pairs)
    assert session.shown("del", "/s/", "--prefix", redirect="< /dev/null").text == "101\n"
    session.put(pairs)
    assert session.shown("del", "/s/", "--prefix", redirect="> out").text == ""
    assert (session.folder / "out").read_text() == "101\n"


def test_the_undo_command_names_the_cluster_and_any_key(session):
    endpoints = session.env["KVCTL_ENDPOINTS"]
    for key in "-q it's $(x)", "q\n\033[2J'\\":
        session.put({key: "x"})
        dead = {"KVCTL_ENDPOINTS": "127.0.0.1:1"}
        deleted = session.shown("del", "--prefix", "--", key)
        session.env |= dead
        session.undo(deleted)
        session.env["KVCTL_ENDPOINTS"] = endpoints
        assert session.out("get", "--print-value-only", "--", key) == "x\n"


def test_revert_restores_resets_and_deletes(session):
    lease = session.grant()
    session.run_kvctl("put", "/r/leased", "l", "--lease", lease)
    large = {f"/r/large{n}": bytes([n]) * size for n, size in enumerate([400_000, 1_400_000, 400_000])}
    old = session.put({"/r/changed": "1", "/r/deleted": "2", "/r/same": "3", "/r/again": "4"} | large)
    before = session.state("/r/")
    session.put({"/r/changed": "x", "/r/new": "y", "/r/again": "4", "/r/leased": "l"})
    session.run_kvctl("del", "/r/deleted")
    session.run_kvctl("del", "/r/large", "--prefix")
    now = session.revision()
    plan = session.out("revert", "/r/", "--prefix", "--rev", old, "--dry-run")
    assert plan.splitlines() == [
        'reset   "/r/changed"',
        'restore "/r/deleted"',
        *(f'restore "{key}"' for key in large),
        'reset   "/r/leased"',
        'delete  "/r/new"',
        "Plan: restore 4 keys, reset 2, delete 1.",
    ]
    session.shown("revert", "/r/", "--prefix", "--rev", old, answer="n", code=1)
    assert session.revision() == now
    assert session.objects("revert", "/r/", "--prefix", "--rev", old) == [
        {"restore": 4, "reset": 2, "delete": 1, "lease_gone": 0, "changed_meanwhile": 0}
    ]
    assert session.state("/r/") == before
    assert "Nothing under /r/ differs" in session.out("revert", "/r/", "--prefix", "--rev", old)
    assert "does not exist yet" in session.run_kvctl("revert", "/r/", "--rev", 10**9, code=1).stderr


def test_revert_leaves_alone_what_changes_meanwhile(session):
    lease = session.grant()
    session.run_kvctl("put", "/m/leased", "l", "--lease", lease)
    old = session.put({f"/m/{n:03}": "old" for n in range(150)})
    session.run_kvctl("del", "/m/", "--prefix")
    session.put({"/m/001": "planned", "/m/new": "planned"})
    terminal = session.terminal("kvctl", "revert", "/m/", "--prefix", "--rev", old)
    terminal.expect(f"Revert 152 keys under /m/ to revision {old}? [y/N] ")
    theirs = {"/m/000": "theirs", "/m/001": "theirs", "/m/new": "theirs"}
    session.put(theirs)
    session.run_kvctl("lease", "revoke", lease)
    terminal.type("y\n")
    assert terminal.finish().code == 1
    assert f"Reverted 148 keys to revision {old} and skipped 4 keys." in terminal.text
    assert 'skipped "/m/leased" because its lease no longer exists' in terminal.text
    wanted = {f"/m/{n:03}": "old" for n in range(150)} | theirs
    assert session.state("/m/") == {key.encode(): (b64(value), None) for key, value in wanted.items()}


def test_revert_says_that_a_lease_is_gone(session):
    lease = session.grant()
    session.run_kvctl("put", "/g/k", "v", "--lease", lease)
    old = session.revision()
    session.run_kvctl("lease", "revoke", lease)
    result = session.run_kvctl("revert", "/g/k", "--rev", old, code=1)
    assert f"its lease {lease} no longer exists" in result.stdout
    assert session.state("/g/") == {}
    session.run_kvctl("revert", "/g/k", "--rev", old, "--without-lease")
    assert session.state("/g/") == {b"/g/k": (b64("v"), None)}


def test_history_and_revert_know_the_compacted_revision(session):
    revisions = [session.put({"/h/k": value}) for value in ("a", "b", "b")]
    session.run_kvctl("del", "/h/k")
    rows = [line.split(None, 1) for line in session.out("history", "/h/k").splitlines() if line.startswith(" ")]
    assert [int(row[0]) for row in rows] == [*revisions, revisions[-1] + 1]
    assert [re.sub(" +", " ", row[1]) for row in rows] == [
        '1 1 B created: "a"',
        '2 1 B "a" -> "b"',
        "3 1 B same value",
        "- - deleted",
    ]
    session.put({"/h/k": "c"})
    assert [(v["change"], v["value"]) for v in session.objects("history", "/h/k", "--limit=2")] == [
        ("deleted", ""),
        ("created", b64("c")),
    ]
    assert "has no history" in session.out("history", "/h/never")

    assert session.objects("compaction", revisions[1]) == [{"compacted_revision": revisions[1]}]
    history = session.out("history", "/h/k")
    assert f"history before revision {revisions[1]}" in history
    assert 'oldest retained: "b"' in history
    assert '"a"' not in history
    error = session.run_kvctl("revert", "/h/", "--prefix", "--rev", revisions[0], code=1).stderr
    assert f"the oldest available revision is {revisions[1]}" in error
    assert f"revert --from-backup URL --key-file FILE --rev {revisions[0]} /h/ --prefix" in error
    session.run_kvctl("del", "/h/k")
    session.run_kvctl("compaction", session.revision())
    assert "has no history" in session.out("history", "/h/k")


def test_values_are_readable(session):
    pairs = [json.loads(line) for line in gzip.open(OBJECTS)]
    key, pod = next(
        (base64.b64decode(p["key"]).decode(), base64.b64decode(p["value"]))
        for p in pairs
        if b"/pods/" in base64.b64decode(p["key"]) and b"Running" in base64.b64decode(p["value"])
    )
    old = session.put(
        {key: pod, "/v/json": '{"a":[1,2]}', "/v/binary": b"\0\1abc", "/v/evil\033]0;x\a": "a\033[2J\u009b"}
    )
    namespace, name = key.split("/")[-2:]
    decoded = session.out("get", key, "--decode")
    for line in "kind: Pod", f"  name: {name}", f"  namespace: {namespace}":
        assert line in decoded.splitlines()
    assert re.search(r"fieldsV1: \(\d+ bytes, not shown\)", decoded)
    assert session.out("get", "/v/json", "--decode", "--print-value-only") == '{\n  "a": [\n    1,\n    2\n  ]\n}\n'
    assert session.out("get", "/v/binary", "--decode") == f"000000  {'00 01 61 62 63':47}  ..abc\n"

    for command in ["get", "/v/", "--prefix"], ["get", "/v/", "--prefix", "--decode"], ["find", "/v/"]:
        assert not re.search("[\0-\t\033\a\u009b]", session.shown(*command).raw.decode())
    assert "a\033[2J" in session.out("get", "/v/", "--prefix")  # A script gets the bytes.

    session.put({key: pod.replace(b"Running", b"Unknown")})
    for changes in session.out("diff", key, "--rev", old), session.out("history", key):
        assert re.search(r"- +phase: Running\n +\+ +phase: Unknown\n", changes)
        assert len(changes) < 600, changes
    session.put({key: pod.replace(b"/dev/termination-log", b"/tmp/termination-log")})
    assert re.search(r"\n +containers:\n +- ", session.out("diff", key, "--rev", old)), "the diff names the list"


def test_find(session):
    lease = session.grant()
    old = session.put({f"/f/{n % 3}/widget-{n}": "x" * (n % 10) for n in range(700)})
    session.put({"/f/large": "x" * 2000, "/f/nul\0widget-7": ""})
    session.run_kvctl("put", "/f/leased", "x", "--lease", lease)

    def found(*arguments):
        return session.out("find", *arguments).splitlines()

    assert found("/f/", "*widget-7") == ["/f/1/widget-7", "/f/nul\0widget-7"]
    assert found("/f/", "1/widget-?") == ["/f/1/widget-1", "/f/1/widget-4", "/f/1/widget-7"]
    assert found("/f/*-69[89]") == ["/f/0/widget-699", "/f/2/widget-698"]
    assert len(found("/f/")) == 703
    assert len(found("/f/", "--rev", old, "--min-size=9", "--max-size=9")) == 70
    assert found("/f/", "--min-size=2k") == ["/f/large"]
    assert found("/f/", "l*", "--min-mod-rev", old + 1, "--lease=none") == ["/f/large"]
    assert found("/f/", "--lease", lease) == ["/f/leased"]
    assert found("/f/", "*9", "--limit=1") == ["/f/0/widget-129"]
    assert [(o["size"], o["lease"]) for o in session.objects("find", "/f/", "--lease=any")] == [(1, lease)]
    assert "'*word*'" in session.shown("find", "widget-7").text
    assert "No match among 703 keys" in session.shown("find", "/f/", "widget").text


def test_long_commands_show_their_progress_and_remove_it(session):
    old = session.put({f"/p/{n:04}": "x" for n in range(1000)})
    for command, lines in (
        (["tree", "/p", "--depth=0"], 1001),
        (["diff", "/p/", "--rev", old], 0),
        (["export", "/p/", "--prefix"], 1000),
        (["find", "/p/", "*7"], 100),
    ):
        terminal = session.shown(*command)
        assert b"100 of 1000 keys" in terminal.raw, command
        assert "of 1000 keys" not in terminal.text
        assert terminal.text.count("\n") == lines, command
        assert session.run_kvctl(*command).stderr == ""


def test_tree_does_not_count_the_first_slash_as_a_level(session):
    session.put({"/t/pods/a": "", "/t/pods/b": "", "/t/events/c": ""})
    assert session.out("tree", "/t", "--depth=1") == "/t/  3 keys\n├── events/  1 key\n└── pods/  2 keys\n"
    session.put({"/tx": ""})
    assert session.out("tree", "/t", "--depth=1") == "/t  4 keys\n├── /events/  1 key\n├── /pods/  2 keys\n└── x\n"


def test_a_lock_shows_its_holder_and_checks_its_program_first(session):
    assert session.objects("lock", "l", "--holder") == [{"held": False}]
    holder = session.terminal("kvctl", "lock", "l", "--ttl=600")
    holder.expect("\n")
    assert 'cannot run "nosuchprog"' in session.run_kvctl("lock", "l", "--", "nosuchprog", code=1).stderr
    session.terminal("kvctl", "lock", "l", "--ttl=600")
    await_condition("the second candidate", lambda: "Waiting: 1" in session.out("lock", "l", "--holder"))
    assert f"Holder:  {holder.text.split()[0]}\n" in session.out("lock", "l", "--holder")


def test_snapshot_save_asks_before_it_overwrites(session):
    file = session.folder / "backup.db"
    file.write_text("precious")
    assert "Overwrite backup.db? [y/N]" in session.shown("snapshot", "save", file.name, answer="n", code=1).text
    assert file.read_text() == "precious"
    assert b"downloading" in session.shown("snapshot", "save", file.name, answer="y").raw
    assert session.objects("snapshot", "save", file.name)[0]["file"] == file.name


def test_import_says_that_nothing_was_imported(session):
    assert "nothing was imported" in session.run_kvctl("import", "-", stdin="nonsense\n", code=3).stderr


@pytest.mark.needs("zsh")
def test_completion_of_keys_members_and_contexts(session):
    session.put(
        {f"/c/pods/{n}": "" for n in range(500)} | {"/c/user:1/a b$(touch x)": "", "/c/zebra": "", "--debug": ""}
    )
    assert "--debug" not in session.out("__complete", "get", "")
    assert session.out("__complete", "get", "/c/").splitlines() == ["/c/pods/", "/c/user:1/", "/c/zebra"]
    assert session.out("__complete", "get", "/c/pods/").splitlines()[-1] == "/c/pods/..."
    assert session.out("__complete", "put", "/c/zebra", "/c/") == ""
    assert session.out("__complete", "member", "remove", "") == "m1\n"
    assert session.out("__complete", "get", "--endpoints=127.0.0.1:1", "/c/") == ""
    session.run_kvctl("context", "set", "staging", "--user=x")
    assert session.out("__complete", "context", "use", "s") == "staging\n"
    assert session.out("__complete", "get", "--context=s") == "--context=staging\n"

    flag = "--endpoints=" + session.env.pop("KVCTL_ENDPOINTS")
    shells = {
        ("bash", "--norc"): "source <(kvctl completion bash)",
        ("zsh", "-f"): "bindkey -e; autoload -U compinit; compinit -uD; source <(kvctl completion zsh)",
    }
    for shell, setup in shells.items():
        assert session.complete(shell, setup, f"kvctl {flag} get /c/u\ta\t --write-out=j\t") == [
            flag,
            "get",
            "/c/user:1/a b$(touch x)",
            "--write-out=json",
        ], shell[0]
        for begun in "'/c/u\t\t", "'/c/user:1/'\t", '"/c/user:1/"\t', "'/c/user:1/\t":
            session.complete(shell, setup, f"kvctl {flag} get {begun}")
        assert not (session.folder / "x").exists(), shell[0]
    if shutil.which("fish"):
        script = f"kvctl completion fish | source; complete -C 'kvctl {flag} get /c/z'"
        assert subprocess.run(["fish", "-c", script], capture_output=True).stdout == b"/c/zebra\n"


@pytest.mark.usefixtures("tolerate_slow_members")  # It runs `kvctl status` on terminals.
@pytest.mark.hostile  # That run has an idle machine.
def test_status_members_and_a_lost_quorum(cli, new_cluster):
    cluster = cli.use(new_cluster(3).start())
    version = cli.objects("version")[0]["version"]
    assert [m["version"] for m in cli.objects("status")[0]["members"]] == [version] * 3
    for command in (
        ["status"],
        ["status", "-w", "table"],
        ["member", "list", "-w", "table"],
        ["endpoint", "status", "-w", "table"],
    ):
        for columns in 60, 80:
            text = cli.shown(*command, columns=columns).text
            table = [line for line in text.splitlines() if not line.startswith("Warning")]
            assert max(map(len, table[:5])) <= columns, text
            assert "hidden; use -w json" in text
        assert "hidden; use -w json" not in cli.shown(*command, columns=400).text + cli.out(*command)
    assert re.search(rf"NAME .*ROLE .*LAG .*VERSION\n.* m1 .* {version}\n", cli.shown("status").text)

    leader = cluster.leader()
    other = next(member for member in cluster.members if member is not leader)
    assert cli.objects("move-leader", other.name)[0]["to"] == f"{other.status()['header']['member_id']:x}"
    assert "the members are: m1, m2, m3" in cli.run_kvctl("member", "remove", "m4", code=128).stderr

    cli.put({"leaders/1": "ann"})
    listener = cli.terminal("kvctl", "elect", "--listen", "leaders")
    listener.expect("ann")
    cluster.members[0].kill()
    await_condition(
        "a leader of the other two",
        lambda: "all members that responded agree" in cli.run_kvctl("check", "cluster", code=1).stdout,
    )
    cluster.members[1].kill()
    await_condition("no leader", lambda: not cluster.members[2].status().get("leader"))
    assert "\nm1: Connection refused\n" in cli.shown("status", code=5).text
    # kvctl cannot tell this from a partition in which m1 and m2 have a leader.
    assert "the members that responded have no leader" in cli.run_kvctl("status", code=5).stderr
    no_leader = "no leader found: 1 of 3 members reachable; see `kvctl status "

    def expect_no_leader(*command, **options):
        def explains():
            error = cli.run_kvctl(*command, "--command-timeout=1s", **options).stderr
            return no_leader in error if command[0] == "import" else error.startswith(f"Error: {no_leader}")

        # kvctl gives the members only half a second to explain a timeout, which a busy machine may miss.
        assert_if_idle(f"the error of {command}", explains)

    for command in "get k", "find", "history k", "member list":
        expect_no_leader(*command.split(), code=2)
    for command in "put k v", "auth enable":  # The member may or may not turn a write away before it times out.
        expect_no_leader(*command.split(), code=lambda result: 10 if "may have been applied" in result.stderr else 2)
    line = '{"key":"aw==","value":""}\n'
    expect_no_leader("import", "-", "--timeout=1s", stdin=line, code=lambda result: 2 if result.returncode == 2 else 10)
    watch = cli.terminal("kvctl", "watch", "after", "--rev=1")
    watch.expect("the watch will resume")
    assert "no leader" in watch.text
    listener.expect("the watch will resume")

    for member in cluster.members[:2]:
        member.start()
    cluster.await_healthy()
    cli.put({"after": "the outage"})
    watch.expect("the outage")
    await_condition("the removal", lambda: cluster.kvctl("member", "remove", "m3", check=False).returncode == 0)
    assert cluster.members[2].await_exit() == 0
    assert "m3" not in cli.out("member", "list", f"--endpoints={cluster.members[0].endpoint}")


def test_the_leader_is_unknown_if_only_the_member_list_arrives(cli, new_cluster, stack):
    member = new_cluster(1, ["--advertise-client-urls=http://127.0.0.1:1"]).start().members[0]

    class LoadBalancer(socketserver.BaseRequestHandler):
        """Loses some connections, as a Service does while one of its machines is down."""

        def handle(self):
            with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", member.client_port)) as backend:
                others, lost = {backend: self.request, self.request: backend}, False
                while data := (sender := select.select(others, [], [])[0][0]).recv(1 << 16):
                    lost = lost or b"Status" in data or b"Range" in data
                    if not lost:
                        others[sender].sendall(data)

    balancer = stack.enter_context(socketserver.ThreadingTCPServer(("127.0.0.1", 0), LoadBalancer))
    threading.Thread(target=balancer.serve_forever).start()
    stack.callback(balancer.shutdown)
    cli.env["KVCTL_ENDPOINTS"] = f"127.0.0.1:{balancer.server_address[1]}"
    assert "no leader" not in cli.run_kvctl("get", "k", "--command-timeout=1s", code=2).stderr
    assert "the leader is unknown" in cli.run_kvctl("status", code=5).stderr
    assert "the leader is unknown" in cli.run_kvctl("check", "cluster", "--command-timeout=2s", code=1).stdout


@pytest.mark.core
def test_changes_that_cannot_be_undone_need_a_yes(cli, new_cluster):
    cluster = cli.use(new_cluster(1).start())
    revision = cli.put({"a": "1", "b": "2"})
    added = cli.objects("member", "add", "m2", "--learner", "--peer-urls=http://127.0.0.1:1")[0]
    name = f"cluster {added['header']['cluster_id']:x} at {cluster.endpoints}? [y/N]"
    assert "Remove member m1 (" in cli.shown("member", "remove", "m1", answer="", code=1).text
    assert "Abandon cluster 1f" in cli.shown("recover", "forget", "1f", answer="n", code=1).text
    for command in ["compaction", revision], ["member", "remove", f"{added['member']['ID']:x}"]:
        assert name in cli.shown(*command, answer="n", code=1).text
        cli.shown(*command, answer="y")
        assert re.search("has been compacted|not found", cli.shown(*command, "--yes", code=1).text)


@pytest.mark.core
def test_every_command_takes_json(cli, new_cluster):
    cluster = cli.use(new_cluster(1, ["--bcrypt-cost=4"]).start())
    cli.put({"k": "v"})
    cli.run_kvctl("user", "add", "root:r")
    cli.env["EDITOR"] = cli.env["VISUAL"] = "true"
    for command in (
        "version",
        "peer-key",
        "backup key",
        "defrag",
        "events",
        "debug bundle",
        "move-leader m1",
        "edit k",
        "export",
        "tree",
        "snapshot save s.db",
        "snapshot restore s.db --data-dir=d",
        "snapshot convert s.db e.db --to=etcd",
        f"compare {cluster.endpoints} {cluster.endpoints}",
        "check cluster",
        "top --count=2 --interval=100ms",
        "top --by=prefix --count=1 --interval=100ms",
        "context set c --user=u",
        "context list",
        "context show c",
        "context use c",
        "context unset",
        "context delete c",
        "auth enable",
        "auth disable --user=root:r",
        "init a",
        "cert host b",
        "cert client c",
        "cert renew",
        "cert ca --dir=other",
    ):
        assert cli.objects(*command.split()), command


@core_with_kvd
def test_get_prints_only_the_value_and_fails_for_a_missing_key(session):
    session.put({"/g/a": "1", "/g/b": "two\n"})
    assert [session.out("get", key) for key in ("/g/a", "/g/b")] == ["1", "two\n"]
    assert [session.shown("get", key).text for key in ("/g/a", "/g/b")] == ["1\n", "two\n"]
    assert session.run_kvctl("get", "/g/c", code=8).stderr == 'Error: key "/g/c" not found\n'
    for command in "get", "export":
        assert "Add --prefix to select the 2 keys" in session.run_kvctl(command, "/g/", code=8).stderr
    assert "Add --prefix" in session.run_kvctl("del", "/g/").stderr
    for command in "get", "del":
        assert "not a wildcard" in session.run_kvctl(command, "/g/*", code=8 if command == "get" else 0).stderr
    assert session.run_kvctl("get", "/g/a", "--rev=1", code=8).stderr.endswith("not found at revision 1\n")
    assert "revision filters" in session.run_kvctl("get", "/g/a", "--min-mod-rev=999", code=8).stderr
    assert 'not including, "/g/b"' in session.shown("get", "/g/a", "/g/b").text
    assert session.out("get", "/g/c", "--prefix") == ""
    assert session.out("get", "/g/", "--prefix", "--count-only") == "2\n"
    assert re.match(r"KEY +MOD REVISION .*VALUE\n/g/a .* 1\n", session.out("get", "/g/", "--prefix", "-w", "table"))
    assert json.loads(session.out("get", "/g/a", "-o", "json"))["count"] == 1


@core_with_kvd
def test_conditions_and_ttls(session):
    assert session.out("put", "/cas/k", "1", "--if-absent", "--ttl=10m") == "OK\n"
    revision = session.objects("get", "/cas/k")[0]["kvs"][0]["mod_revision"]
    for flags in [], ["--ttl=5m"]:
        assert "already exists" in session.run_kvctl("put", "/cas/k", "2", "--if-absent", *flags, code=9).stderr
    session.run_kvctl("put", "/cas/k", "2", f"--if-mod-revision={revision}", "--keep-ttl")
    for command in ["put", "/cas/k", "3"], ["del", "/cas/k"]:
        assert f", not {revision};" in session.run_kvctl(*command, f"--if-mod-revision={revision}", code=9).stderr
    session.run_kvctl("put", "/cas/k", "3", "--keep-ttl")
    assert 300 < int(session.out("ttl", "/cas/k")) < 660
    assert session.out("txn", stdin='value("/cas/k") = "2"\n\n\n\n', code=9) == "FAILURE\n"

    assert "--ttl" in session.run_kvctl("put", "/cas/new", "1", "--keep-ttl", code=8).stderr
    session.run_kvctl("put", "/cas/new", "1", "--keep-ttl", "--if-absent", code=128)
    session.run_kvctl("put", "/cas/new", "1", "--if-absent")
    revision = session.objects("put", "/cas/new", "1", "--keep-ttl")[0]["header"]["revision"]
    assert session.out("ttl", "/cas/new") == "never\n"
    assert session.out("del", "/cas/new", f"--if-mod-revision={revision}") == "1\n"
    session.run_kvctl("ttl", "/cas/new", code=8)
    assert session.objects("lease", "grant", "5m")[0]["TTL"] == 300


@core_with_kvd
def test_lists_have_tables(session):
    lease = session.grant()
    session.run_kvctl("user", "add", "ann", "--no-password")
    session.run_kvctl("role", "add", "shop")
    tables = [session.out(noun, "list", "-w", "table") for noun in ("lease", "user", "role", "alarm")]
    assert tables == [f"LEASE\n{lease}\n", "USER\nann\n", "ROLE\nshop\n", "MEMBER  ALARM\n"]


@pytest.mark.core
def test_slips_are_rejected_before_connecting(cli):
    for line, advice in (
        ("put a hello world", "quote an argument"),
        ("put a", "needs a value"),
        ("put a b --ttl=soon", "30s"),
        ("version now", "no arguments"),
        ("get name age", "run get twice"),
        ("watch", "expects <key>"),
        ("del a b", "--range"),
        ("del '' --prefix", "--yes"),
    ):
        assert advice in cli.run_kvctl(*shlex.split(line), "--endpoints=127.0.0.1:1", code=128).stderr


def test_defrag_explains_itself_on_a_terminal(cli, new_cluster):
    cli.use(new_cluster(1).start())
    cli.put({"k": "x" * 50_000})
    assert re.search(r"(?s)^Finished defrag.*automatically.*In use: 50 kB of .*NOSPACE", cli.shown("defrag").text)
    assert re.search(r"^Finished defragmenting[^\n]*\n$", cli.out("defrag"))


def test_a_file_that_cannot_be_read_is_an_error(cli):
    for path, reason in (cli.folder, "Is a directory"), ("/dev/zero", "file is larger than 64 MiB"):
        for flag in "--cacert", "--cert", "--key", "--password-file":
            assert (
                cli.run_kvctl("get", "k", "--user=u", flag, path, code=128).stderr
                == f"Error: {flag}: cannot read {path}: {reason}\n"
            )
    (cli.folder / "kvd/config.yaml").mkdir(parents=True)
    assert "config.yaml: Is a directory" in cli.run_kvctl("get", "k", code=128).stderr


def test_a_token_with_a_line_break_is_an_error(cli):
    for token in "abc\r", "abc\nd", "abc\u00e4":
        assert (
            "byte 4 of the authentication token"
            in cli.run_kvctl("get", "k", "--auth-jwt-token", token, code=128).stderr
        )


def test_a_signal_at_the_password_prompt_restores_the_echo(cli):
    for command in "get k --user=u", "user add u", "compare --dest-user=u 127.0.0.1:1 127.0.0.1:2":
        for interrupt in lambda: terminal.type("\x03"), lambda: terminal.process.kill(signal.SIGTERM):
            terminal = cli.terminal("env", "--default-signal", "kvctl", *command.split())
            terminal.expect("Password")
            assert not terminal.process.getecho()
            interrupt()
            assert terminal.finish().code != 0
            assert terminal.process.getecho(), command


@pytest.mark.core
def test_a_wrong_word_gets_a_suggestion(cli):
    for words, meant in (
        ("stauts", "status"),
        ("member lsit", "list"),
        ("delete", "del"),
        ("undo", "revert"),
        ("exists k", "get"),
        ("get k --recurse", "--prefix"),
        ("expire k 10", "`put KEY --ignore-value --ttl 30s`"),
        ("setnx k v", "`put KEY VALUE --if-absent`"),
        ("get -recurse k", "--prefix"),
        ("get k -prefix", "--prefix"),
        ("get k --prefx", "--prefix"),
        ("re", "revert or retire or recover"),
    ):
        assert re.search(rf"; did you mean {meant}\?\n$", cli.run_kvctl(*words.split(), code=128).stderr)


@pytest.mark.core
@pytest.mark.usefixtures("tolerate_slow_members")  # It runs `kvctl status` with contexts.
def test_contexts(cli, new_cluster):
    prod, other = (new_cluster(1, ["--bcrypt-cost=4"]).start() for _ in range(2))
    prod.kvctl("user", "add", "root:secret")
    prod.kvctl("auth", "enable")
    other.kvctl("put", "name", "other")
    (cli.folder / "password").write_text("secret\n")
    file = cli.folder / "kvd/config.yaml"
    for secret in "--user=root:secret", "--password=secret", "--auth-jwt-token=secret":
        assert "cannot store a password" in cli.run_kvctl("context", "set", "prod", secret, code=128).stderr
    cli.run_kvctl("context", "set", "prod", "--endpoints", prod.endpoints, "--user=root", "--password-file=password")
    cli.run_kvctl("context", "set", "other", "--endpoints", other.endpoints)
    assert f"password-file: {cli.folder}/password" in file.read_text()
    assert "available contexts: other, prod" in cli.run_kvctl("context", "use", "prd", code=128).stderr
    cli.run_kvctl("context", "use", "prod")
    cli.put({"name": "prod"} | {f"k/{n}": "" for n in range(101)})

    def name(*flags, **env):
        return cli.out("get", "name", "--print-value-only", *flags, **env).strip()

    assert name() == "prod"
    assert name(KVCTL_CONTEXT="other") == "other"
    assert name("--context=prod", KVCTL_CONTEXT="other") == "prod"
    assert name(KVCTL_ENDPOINTS=other.endpoints) == "other"
    assert name("--endpoints", prod.endpoints, KVCTL_ENDPOINTS=other.endpoints) == "prod"
    assert cli.out("status").startswith("Context: prod\n")
    assert cli.objects("status")[0]["context"] == "prod"
    assert "Context" not in cli.out("status", "--endpoints", other.endpoints)
    text = cli.shown("del", "k/", "--prefix", answer="y").text
    assert "Delete 101 keys under k/ (context prod)? [y/N]" in text
    assert "To undo: kvctl --context=prod revert" in text

    # The command runs only for the context's own cluster and user.
    cli.run_kvctl("context", "set", "prod", "--password-file=", "--password-command=echo >> asked; cat password")
    assert name("--endpoints", other.endpoints) == "other"
    cli.run_kvctl("compare", other.endpoints, other.endpoints)
    assert name("--endpoints", other.endpoints, KVCTL_CONTEXT="prod") == "other"
    cli.run_kvctl("get", "name", "--user=alice:wrong", code=1)
    assert not (cli.folder / "asked").exists()
    assert name() == "prod"
    other.kvctl("user", "add", "root:secret")
    other.kvctl("auth", "enable")
    assert "the second store" in cli.run_kvctl("compare", prod.endpoints, other.endpoints, code=1).stderr
    assert "command failed" in cli.run_kvctl("get", "name", "--password-command=false", code=1).stderr

    for text, error in (
        ("contexts: {a: {password: x}}", "cannot store a password"),
        ("contexts: [", "line 1"),
        ("contexts: {a: {endpoint: x}}", "unknown context setting endpoint"),
        ("current-context: b", '"b"'),
    ):
        file.write_text(text)
        assert error in cli.run_kvctl("get", "name", code=128).stderr
        assert name("--endpoints", prod.endpoints, "--user=root:secret") == "prod"


@pytest.mark.core
@pytest.mark.usefixtures("tolerate_slow_members")  # The page has `kvctl status`.
def test_the_commands_of_the_page_run_as_printed(cli, new_cluster):
    cluster = new_cluster(1).start()
    steps = transcript("docs/develop/kvctl.md", "kvctl")
    assert len(steps) > 10
    for command, output in steps:
        terminal = cli.terminal("bash", "-c", command.replace("127.0.0.1:2379", cluster.endpoints))
        if re.escape("[y/N] y") in output.pattern:
            terminal.expect("[y/N] ")
            terminal.type("y\n")
        assert terminal.finish().code == 0, f"{command}\n{terminal.text}"
        assert output.fullmatch(terminal.text), f"{command}\n{terminal.text}"


def test_the_examples_in_the_help_are_valid_command_lines(cli):
    def examples(path):
        text = cli.out(*path, "--help")
        yield from re.findall(r"^  kvctl (?!.*\[flags\])(.*)", text, re.M)
        for line in cli.out("__complete", *path, "").splitlines() if "<command>" in text else []:
            yield from examples([*path, line.split()[0]])

    found = list(examples([]))
    assert len(found) > 50
    for example in found:
        cli.run_kvctl("--help", *shlex.split(re.split(r" [<>|#] ", example)[0]))


class TwoClusters(Cli):
    """Each cluster has its name as the password of root, and in the key `name`."""

    def __init__(self, stack):
        super().__init__(stack)
        for name in "prod", "staging":
            cluster = stack.enter_context(Cluster(1, ["--bcrypt-cost=4"])).start()
            for command in f"put name {name}", f"user add root:{name}", "auth enable":
                cluster.kvctl(*command.split())
            setattr(self, name, cluster.endpoints)
        self.run_kvctl(
            "context", "set", "staging", "--endpoints", self.staging, "--user=root", "--password-command=echo staging"
        )
        self.run_kvctl("context", "set", "anonymous", "--endpoints", self.staging)

    def name(self, *flags, **env):
        result = self.run_kvctl("get", "name", "--print-value-only", *flags, **env)
        return (result.stdout + result.stderr).strip()


@pytest.fixture
def clusters(stack):
    return TwoClusters(stack)


def test_the_variables_of_etcdctl_count_as_one_set(clusters):
    clusters.env |= {
        "ETCDCTL_API": "3",
        "ETCDCTL_ENDPOINTS": clusters.prod,
        "ETCDCTL_USER": "root",
        "ETCDCTL_PASSWORD": "prod",
    }
    assert clusters.name() == "prod"
    assert clusters.name("--endpoints", clusters.prod, ETCDCTL_ENDPOINTS="") == "prod"
    assert clusters.name("--context=staging", ETCDCTL_CACERT="missing") == "staging"
    assert "user name is empty" in clusters.name(KVCTL_ENDPOINTS=clusters.staging, code=1)
    assert re.search(
        "ignoring the ETCDCTL_.*\n.*user name is empty", clusters.name("--endpoints", clusters.staging, code=1)
    )
    assert "unrecognized environment variable ETCDCTL_ENDPOINT" in clusters.name(ETCDCTL_ENDPOINT="x")
    assert "ETCDCTL_INSECURE_TRANSPORT" in clusters.name(ETCDCTL_INSECURE_TRANSPORT="no", code=128)
    assert '"kvs"' in clusters.out("get", "name", "--context=staging", ETCDCTL_WRITE_OUT="json")
    assert clusters.name(ETCDCTL_WRITE_OUT="json", KVCTL_WRITE_OUT="simple") == "prod"
    clusters.terminal("kvctl", "watch", "--rev=1", env={"ETCDCTL_WATCH_KEY": "name"}).expect("prod")


def test_the_password_of_the_higher_source_wins(clusters):
    clusters.env["ETCDCTL_ENDPOINTS"] = clusters.prod
    (clusters.folder / "password").write_text("prod")
    for tool in "KVCTL", "ETCDCTL":
        assert clusters.name("--user=root:prod", **{f"{tool}_PASSWORD": "bad"}) == "prod"
        for flag in "--password=prod", "--password-file=password", "--password-command=echo prod":
            assert clusters.name(flag, **{f"{tool}_USER": "root:bad"}) == "prod"
    assert clusters.name(KVCTL_USER="root:prod", ETCDCTL_PASSWORD="bad") == "prod"
    assert clusters.name(KVCTL_PASSWORD="prod", ETCDCTL_USER="root:bad") == "prod"


def test_a_question_names_the_endpoints_that_override_the_context(clusters):
    clusters.run_kvctl("context", "use", "staging")
    clusters.env |= {"KVCTL_ENDPOINTS": clusters.prod, "KVCTL_USER": "root:prod"}
    clusters.put({f"q/{n}": "" for n in range(101)})
    assert (
        f"(at {clusters.prod}, without a context)?" in clusters.shown("del", "q/", "--prefix", answer="n", code=1).text
    )


def test_variables_that_contradict_the_context_are_refused(clusters):
    clusters.run_kvctl("context", "use", "staging")
    for env in (
        {"ETCDCTL_ENDPOINTS": clusters.prod, "ETCDCTL_USER": "root:prod"},
        {"KVCTL_ENDPOINTS": clusters.prod, "KVCTL_USER": "root:prod", "KVCTL_CONTEXT": "staging"},
    ):
        advice = re.findall(r"--context=\S*", clusters.name(code=128, **env))
        assert [clusters.name(flag, **env) for flag in advice] == ["staging", "prod"]
    assert "specifies 127.0.0.1:2379, but" in clusters.name(ETCDCTL_USER="root:x", code=128)
    assert "ETCDCTL_USER specifies ann, but" in clusters.name(
        ETCDCTL_ENDPOINTS=clusters.staging, ETCDCTL_USER="ann:x", code=128
    )
    assert clusters.name(ETCDCTL_ENDPOINTS=clusters.staging) == "staging"


def test_the_flag_context_wins_and_sends_no_login_of_another_cluster(clusters):
    for other in {"KVCTL_ENDPOINTS": clusters.prod}, {"KVCTL_DISCOVERY_SRV": "prod.invalid"}, {"KVCTL_CONTEXT": "prod"}:
        for login in (
            {"KVCTL_USER": "root", "KVCTL_PASSWORD": "prod"},
            {"KVCTL_AUTH_JWT_TOKEN": "x"},
            {"KVCTL_CERT": "x"},
        ):
            assert clusters.name("--context=staging", **other, **login) == "staging"
            assert "user name is empty" in clusters.name(
                "--context=anonymous", "--endpoints", clusters.staging, code=1, **other, **login
            )
    assert clusters.name("--context=anonymous", KVCTL_USER="root:staging") == "staging"


def test_move_leader_passes_over_an_endpoint_that_is_down(cluster):
    leader = cluster.leader()
    down, target = (member for member in cluster.members if member is not leader)
    down.kill()
    cluster.kvctl("move-leader", target.name, endpoints=f"{down.endpoint},{leader.endpoint},{target.endpoint}")
    assert cluster.leader() is target


def test_revert_skips_the_largest_value_that_the_server_allows_and_import_writes_it(new_cluster):
    limit = 3_000_000
    cluster = new_cluster(1, [f"--max-request-bytes={limit}"]).start()
    client = Client(cluster.members[0])
    sizes = range(limit, 0, -8)
    size = next(size for size in sizes if not isinstance(client.ask("KV/Put", key="k1", value="v" * size), str))
    fits = size - 100  # This leaves room for the condition.
    revision = client.do("KV/Put", key="k2", value="v" * fits).header.revision
    exported = cluster.folder / "keys.jsonl"
    exported.write_text(cluster.kvctl("export").stdout)

    def sizes_of_values():
        return list(map(len, cluster.kvctl("get", "k", "--prefix", "--print-value-only").stdout.split()))

    cluster.kvctl("del", "k", "--prefix")
    reverted = cluster.kvctl("revert", "k", "--prefix", f"--rev={revision}", check=False)
    assert reverted.returncode == 1 and re.search('skipped "k1".*--max-request-bytes', reverted.stderr)
    assert sizes_of_values() == [fits]
    assert "Warning" not in cluster.kvctl("import", str(exported)).stderr
    assert sizes_of_values() == [size, fits]
