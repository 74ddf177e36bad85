"""Tests what kvctl does for a person: questions, undo, readable values, find, history, contexts and
completion. The tests of keys also run against etcd, if KVD_ETCD names one.

Run: python3 tests/e2e/kvctl_test.py (see cluster.py).
"""

import base64
import gzip
import json
import os
import pathlib
import re
import shlex
import shutil
import subprocess
import tempfile
import termios
import unittest

from cluster import BIN, PATIENCE, Cluster, await_condition
from printed import transcript
from skipping import not_installed
from terminal import Terminal

ETCD = pathlib.Path(os.environ.get("KVD_ETCD") or pathlib.Path.home() / ".cache/kvd-peers/bin/etcd")
OBJECTS = pathlib.Path(__file__).parent.parent / "console/kubernetes-objects.jsonl.gz"
os.environ["PATH"] = f"{BIN}:{os.environ['PATH']}"


def encoded(data):
    return base64.b64encode(data if isinstance(data, bytes) else data.encode()).decode()


class KvctlCase(unittest.TestCase):
    """Each test has its own directory and file of contexts."""

    def setUp(self):
        self.folder = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.env = {"XDG_CONFIG_HOME": str(self.folder), "KVCTL_COMMAND_TIMEOUT": "30s"}

    def use(self, cluster):
        self.env["KVCTL_ENDPOINTS"] = cluster.endpoints
        return cluster

    def run_kvctl(self, *arguments, code=0, stdin="", **env):
        result = subprocess.run(["kvctl", *map(str, arguments)], input=stdin, capture_output=True, text=True,
                                env={**os.environ, **self.env, **env}, cwd=self.folder, timeout=5 * PATIENCE)
        self.assertEqual(result.returncode, code, f"{arguments}: {result.stdout[-500:]}{result.stderr}")
        return result

    def out(self, *arguments, **options):
        return self.run_kvctl(*arguments, **options).stdout

    def objects(self, *arguments, **options):
        return [json.loads(line) for line in self.out(*arguments, "-w", "json", **options).splitlines()]

    def terminal(self, *command, env=None, **options):
        return self.enterContext(Terminal(command, env={**self.env, **(env or {})}, cwd=self.folder, **options))

    def shown(self, *arguments, answer=None, code=0, **options):
        terminal = self.terminal("kvctl", *arguments, **options)
        if answer is not None:
            terminal.expect("[y/N] ")
            terminal.type(answer + "\n")
        self.assertEqual(terminal.finish().code, code, terminal.text)
        return terminal

    def put(self, pairs):
        lines = (json.dumps({"key": encoded(key), "value": encoded(value)}) + "\n" for key, value in pairs.items())
        self.run_kvctl("import", "-", stdin="".join(lines))
        return self.revision()

    def revision(self):
        return self.objects("get", "x")[0]["header"]["revision"]

    def state(self, prefix):
        pairs = self.objects("get", prefix, "--prefix")[0].get("kvs", [])
        return {base64.b64decode(p["key"]): (p.get("value"), p.get("lease")) for p in pairs}

    def grant(self):
        return f"{self.objects('lease', 'grant', 3600)[0]['ID']:016x}"


class KeysTest(KvctlCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(Cluster(1)).start()

    def setUp(self):
        super().setUp()
        self.use(self.cluster)

    def undo(self, terminal, answer=None):
        """Runs the last line of the output in a shell."""
        command = re.fullmatch(r"(?s).*\nTo undo: ([^\n]*)\n", terminal.text)[1]
        shell = self.terminal("bash", "-c", command)
        if answer:
            shell.expect("[y/N] ")
            shell.type(answer + "\n")
        self.assertEqual(shell.finish().code, 0, shell.text)
        return shell

    def test_a_large_deletion_needs_a_yes_and_can_be_undone(self):
        self.put({f"/d/pods/ns{n % 3}/{n}": str(n) for n in range(300)} | {"/d/podsx/keep": "x", "/d/other": "y"})
        before = self.state("/d/")
        self.assertEqual(self.out("del", "/d/pods", "--prefix", "--dry-run"),
                         "      300  /d/pods/\n        1  /d/podsx/\nWould delete 301 keys under /d/pods.\n")
        self.assertEqual(self.objects("del", "/d/pods", "--prefix", "--dry-run")[-1], {"would_delete": 301})
        for answer in "", "n", "yes please":
            refused = self.shown("del", "/d/pods", "--prefix", answer=answer, code=1)
            self.assertIn("1  /d/podsx/\nDelete 301 keys under /d/pods? [y/N] ", refused.text)
        self.assertEqual(self.state("/d/"), before)

        deleted = self.shown("del", "/d/pods", "--prefix", answer="y")
        self.assertEqual(list(self.state("/d/")), [b"/d/other"])
        self.assertIn("Reverted 301 keys", self.undo(deleted, answer="y").text)
        self.assertEqual(self.state("/d/"), before)

        for flags, env in (["--yes"], {}), (["--in-parts"], {"KVCTL_YES": "1"}):
            self.undo(self.shown("del", "/d/pods", "--prefix", *flags, env=env), answer="y")
            self.assertEqual(self.state("/d/"), before)
        self.undo(self.shown("del", "/d/pods/ns0/", "--prefix"))  # Exactly 100 keys.
        self.assertEqual(self.state("/d/"), before)

    def test_scripts_get_no_question_and_no_further_output(self):
        pairs = {f"/s/{n}": "x" for n in range(101)}
        self.put(pairs)
        self.assertEqual(self.shown("del", "/s/", "--prefix", stdin=subprocess.DEVNULL).text, "101\n")
        self.put(pairs)
        with open(self.folder / "out", "w") as file:
            self.assertEqual(self.shown("del", "/s/", "--prefix", stdout=file).text, "")
        self.assertEqual((self.folder / "out").read_text(), "101\n")

    def test_the_undo_command_names_the_cluster_and_any_key(self):
        endpoints = self.env["KVCTL_ENDPOINTS"]
        for key in "-q it's $(x)", "q\n\033[2J'\\":
            self.put({key: "x"})
            dead = {"KVCTL_ENDPOINTS": "127.0.0.1:1"}
            deleted = self.shown("del", "--prefix", "--", key)
            self.env |= dead
            self.undo(deleted)
            self.env["KVCTL_ENDPOINTS"] = endpoints
            self.assertEqual(self.out("get", "--print-value-only", "--", key), "x\n")

    def test_revert_restores_resets_and_deletes(self):
        lease = self.grant()
        self.run_kvctl("put", "/r/leased", "l", "--lease", lease)
        large = {f"/r/large{n}": bytes([n]) * size for n, size in enumerate([400_000, 1_400_000, 400_000])}
        old = self.put({"/r/changed": "1", "/r/deleted": "2", "/r/same": "3", "/r/again": "4"} | large)
        before = self.state("/r/")
        self.put({"/r/changed": "x", "/r/new": "y", "/r/again": "4", "/r/leased": "l"})
        self.run_kvctl("del", "/r/deleted")
        self.run_kvctl("del", "/r/large", "--prefix")
        now = self.revision()
        plan = self.out("revert", "/r/", "--prefix", "--rev", old, "--dry-run")
        self.assertEqual(plan.splitlines(), [
            'reset   "/r/changed"', 'restore "/r/deleted"', *(f'restore "{key}"' for key in large),
            'reset   "/r/leased"', 'delete  "/r/new"', "Plan: restore 4 keys, reset 2, delete 1."])
        self.shown("revert", "/r/", "--prefix", "--rev", old, answer="n", code=1)
        self.assertEqual(self.revision(), now)
        self.assertEqual(self.objects("revert", "/r/", "--prefix", "--rev", old),
                         [{"restore": 4, "reset": 2, "delete": 1, "lease_gone": 0, "changed_meanwhile": 0}])
        self.assertEqual(self.state("/r/"), before)
        self.assertIn("Nothing under /r/ differs", self.out("revert", "/r/", "--prefix", "--rev", old))
        self.assertIn("does not exist yet", self.run_kvctl("revert", "/r/", "--rev", 10**9, code=1).stderr)

    def test_revert_leaves_alone_what_changes_meanwhile(self):
        lease = self.grant()
        self.run_kvctl("put", "/m/leased", "l", "--lease", lease)
        old = self.put({f"/m/{n:03}": "old" for n in range(150)})
        self.run_kvctl("del", "/m/", "--prefix")
        self.put({"/m/001": "planned", "/m/new": "planned"})
        terminal = self.terminal("kvctl", "revert", "/m/", "--prefix", "--rev", old)
        terminal.expect(f"Revert 152 keys under /m/ to revision {old}? [y/N] ")
        theirs = {"/m/000": "theirs", "/m/001": "theirs", "/m/new": "theirs"}
        self.put(theirs)
        self.run_kvctl("lease", "revoke", lease)
        terminal.type("y\n")
        self.assertEqual(terminal.finish().code, 1)
        self.assertIn(f"Reverted 148 keys to revision {old}, and left 4 keys alone.", terminal.text)
        self.assertIn('left "/m/leased" alone, because its lease is gone', terminal.text)
        wanted = {f"/m/{n:03}": "old" for n in range(150)} | theirs
        self.assertEqual(self.state("/m/"), {key.encode(): (encoded(value), None) for key, value in wanted.items()})

    def test_revert_says_that_a_lease_is_gone(self):
        lease = self.grant()
        self.run_kvctl("put", "/g/k", "v", "--lease", lease)
        old = self.revision()
        self.run_kvctl("lease", "revoke", lease)
        result = self.run_kvctl("revert", "/g/k", "--rev", old, code=1)
        self.assertIn(f"its lease {lease} is gone", result.stdout)
        self.assertEqual(self.state("/g/"), {})
        self.run_kvctl("revert", "/g/k", "--rev", old, "--without-lease")
        self.assertEqual(self.state("/g/"), {b"/g/k": (encoded("v"), None)})

    def test_history_and_revert_know_the_compacted_revision(self):
        revisions = [self.put({"/h/k": value}) for value in ("a", "b", "b")]
        self.run_kvctl("del", "/h/k")
        rows = [line.split(None, 1) for line in self.out("history", "/h/k").splitlines() if line.startswith(" ")]
        self.assertEqual([int(row[0]) for row in rows], [*revisions, revisions[-1] + 1])
        self.assertEqual([re.sub(" +", " ", row[1]) for row in rows],
                         ['1 1 B created: "a"', '2 1 B "a" -> "b"', "3 1 B same value", "- - deleted"])
        self.put({"/h/k": "c"})
        self.assertEqual([(v["change"], v["value"]) for v in self.objects("history", "/h/k", "--limit=2")],
                         [("deleted", ""), ("created", encoded("c"))])
        self.assertIn("has no history", self.out("history", "/h/never"))

        self.assertEqual(self.objects("compaction", revisions[1]), [{"compacted_revision": revisions[1]}])
        history = self.out("history", "/h/k")
        self.assertIn(f"removed the history before revision {revisions[1]}", history)
        self.assertIn('oldest version left: "b"', history)
        self.assertNotIn('"a"', history)
        error = self.run_kvctl("revert", "/h/", "--prefix", "--rev", revisions[0], code=1).stderr
        self.assertIn(f"the oldest one left is {revisions[1]}", error)
        self.assertIn(f"revert --from-backup URL --key-file FILE --rev {revisions[0]} /h/ --prefix", error)
        self.run_kvctl("del", "/h/k")
        self.run_kvctl("compaction", self.revision())
        self.assertIn("has no history", self.out("history", "/h/k"))

    def test_values_are_readable(self):
        pairs = [json.loads(line) for line in gzip.open(OBJECTS)]
        key, pod = next((base64.b64decode(p["key"]).decode(), base64.b64decode(p["value"])) for p in pairs
                        if b"/pods/" in base64.b64decode(p["key"]) and b"Running" in base64.b64decode(p["value"]))
        old = self.put({key: pod, "/v/json": '{"a":[1,2]}', "/v/binary": b"\0\1abc", "/v/evil\033]0;x\a": "a\033[2J\u009b"})
        namespace, name = key.split("/")[-2:]
        decoded = self.out("get", key, "--decode")
        for line in "kind: Pod", f"  name: {name}", f"  namespace: {namespace}":
            self.assertIn(line, decoded.splitlines())
        self.assertEqual(self.out("get", "/v/json", "--decode", "--print-value-only"),
                         '{\n  "a": [\n    1,\n    2\n  ]\n}\n')
        self.assertEqual(self.out("get", "/v/binary", "--decode"), f"/v/binary\n000000  {'00 01 61 62 63':47}  ..abc\n")

        for command in ["get", "/v/", "--prefix"], ["get", "/v/", "--prefix", "--decode"], ["find", "/v/"]:
            self.assertNotRegex(self.shown(*command).raw.decode(), "[\0-\t\033\a\u009b]")
        self.assertIn("a\033[2J", self.out("get", "/v/", "--prefix"))  # A script gets the bytes.

        self.put({key: pod.replace(b"Running", b"Unknown")})
        for changes in self.out("diff", key, "--rev", old), self.out("history", key):
            self.assertRegex(changes, r"- +1: Running\n +\+ +1: Unknown\n")
            self.assertLess(len(changes), 600, changes)

    def test_find(self):
        lease = self.grant()
        old = self.put({f"/f/{n % 3}/widget-{n}": "x" * (n % 10) for n in range(700)})
        self.put({"/f/large": "x" * 2000, "/f/nul\0widget-7": ""})
        self.run_kvctl("put", "/f/leased", "x", "--lease", lease)

        def found(*arguments):
            return self.out("find", *arguments).splitlines()

        self.assertEqual(found("/f/", "*widget-7"), ["/f/1/widget-7", "/f/nul\0widget-7"])
        self.assertEqual(found("/f/", "1/widget-?"), ["/f/1/widget-1", "/f/1/widget-4", "/f/1/widget-7"])
        self.assertEqual(found("/f/*-69[89]"), ["/f/0/widget-699", "/f/2/widget-698"])
        self.assertEqual(len(found("/f/")), 703)
        self.assertEqual(len(found("/f/", "--rev", old, "--min-size=9", "--max-size=9")), 70)
        self.assertEqual(found("/f/", "--min-size=2k"), ["/f/large"])
        self.assertEqual(found("/f/", "l*", "--min-mod-rev", old + 1, "--lease=none"), ["/f/large"])
        self.assertEqual(found("/f/", "--lease", lease), ["/f/leased"])
        self.assertEqual(found("/f/", "*9", "--limit=1"), ["/f/0/widget-129"])
        self.assertEqual([(o["size"], o["lease"]) for o in self.objects("find", "/f/", "--lease=any")], [(1, lease)])
        self.assertIn("'*word*'", self.shown("find", "widget-7").text)
        self.assertIn("No match among 703 keys", self.shown("find", "/f/", "widget").text)

    def test_long_commands_show_their_progress_and_remove_it(self):
        old = self.put({f"/p/{n:04}": "x" for n in range(1000)})
        for command, lines in ((["tree", "/p", "--depth=0"], 1001), (["diff", "/p/", "--rev", old], 0),
                               (["export", "/p/", "--prefix"], 1000), (["find", "/p/", "*7"], 100)):
            terminal = self.shown(*command)
            self.assertIn(b"100 of 1000 keys", terminal.raw, command)
            self.assertNotIn("of 1000 keys", terminal.text)
            self.assertEqual(terminal.text.count("\n"), lines, command)
            self.assertEqual(self.run_kvctl(*command).stderr, "")

    def test_tree_does_not_count_the_first_slash_as_a_level(self):
        self.put({"/t/pods/a": "", "/t/pods/b": "", "/t/events/c": ""})
        self.assertEqual(self.out("tree", "/t", "--depth=1"), "/t/  3 keys\n├── events/  1 key\n└── pods/  2 keys\n")
        self.put({"/tx": ""})
        self.assertEqual(self.out("tree", "/t", "--depth=1"),
                         "/t  4 keys\n├── /events/  1 key\n├── /pods/  2 keys\n└── x\n")

    def test_a_lock_shows_its_holder_and_checks_its_program_first(self):
        self.assertEqual(self.objects("lock", "l", "--holder"), [{"held": False}])
        holder = self.terminal("kvctl", "lock", "l", "--ttl=600")
        holder.expect("\n")
        self.assertIn('cannot run the program "nosuchprog"',
                      self.run_kvctl("lock", "l", "--", "nosuchprog", code=1).stderr)
        self.terminal("kvctl", "lock", "l", "--ttl=600")
        await_condition("the second candidate", lambda: "Waiting: 1" in self.out("lock", "l", "--holder"))
        self.assertIn(f"Holder:  {holder.text.split()[0]}\n", self.out("lock", "l", "--holder"))

    def test_snapshot_save_asks_before_it_overwrites(self):
        file = self.folder / "backup.db"
        file.write_text("precious")
        self.assertIn("Overwrite backup.db? [y/N]", self.shown("snapshot", "save", file.name, answer="n", code=1).text)
        self.assertEqual(file.read_text(), "precious")
        self.assertIn(b"downloading", self.shown("snapshot", "save", file.name, answer="y").raw)
        self.assertEqual(self.objects("snapshot", "save", file.name)[0]["file"], file.name)

    def test_import_says_that_nothing_was_imported(self):
        self.assertIn("nothing was imported", self.run_kvctl("import", "-", stdin="nonsense\n", code=3).stderr)

    def complete(self, shell, setup, typed):
        """Types into an interactive shell, and returns the arguments that result."""
        terminal = self.terminal(*shell, columns=200, env={"HOME": str(self.folder)})
        terminal.type(f"{setup}; echo re''ady\n")
        terminal.expect("ready")
        # Ctrl-A goes to the beginning of the line.
        terminal.type(f"{typed}\001printf '%s\\n' > words \nexit\n")
        terminal.finish()
        return (self.folder / "words").read_text().splitlines()[1:]

    def test_completion_of_keys_members_and_contexts(self):
        self.put({f"/c/pods/{n}": "" for n in range(500)} | {"/c/user:1/a b$(touch x)": "", "/c/zebra": "", "--debug": ""})
        self.assertNotIn("--debug", self.out("__complete", "get", ""))
        self.assertEqual(self.out("__complete", "get", "/c/").splitlines(), ["/c/pods/", "/c/user:1/", "/c/zebra"])
        self.assertEqual(self.out("__complete", "get", "/c/pods/").splitlines()[-1], "/c/pods/...")
        self.assertEqual(self.out("__complete", "put", "/c/zebra", "/c/"), "")
        self.assertEqual(self.out("__complete", "member", "remove", ""), "m1\n")
        self.assertEqual(self.out("__complete", "get", "--endpoints=127.0.0.1:1", "/c/"), "")
        self.run_kvctl("context", "set", "staging", "--user=x")
        self.assertEqual(self.out("__complete", "context", "use", "s"), "staging\n")
        self.assertEqual(self.out("__complete", "get", "--context=s"), "--context=staging\n")

        flag = "--endpoints=" + self.env.pop("KVCTL_ENDPOINTS")
        shells = {("bash", "--norc"): "source <(kvctl completion bash)",
                  ("zsh", "-f"): "bindkey -e; autoload -U compinit; compinit -uD; source <(kvctl completion zsh)"}
        for shell, setup in shells.items():
            if not shutil.which(shell[0]):
                print("SKIPPED:", not_installed(f"{shell[0]} is not installed"))
                continue
            with self.subTest(shell=shell[0]):
                self.assertEqual(self.complete(shell, setup, f"kvctl {flag} get /c/u\ta\t --write-out=j\t"),
                                 [flag, "get", "/c/user:1/a b$(touch x)", "--write-out=json"])
                for begun in "'/c/u\t\t", "'/c/user:1/'\t", '"/c/user:1/"\t', "'/c/user:1/\t":
                    self.complete(shell, setup, f"kvctl {flag} get {begun}")
                self.assertFalse((self.folder / "x").exists())
        if shutil.which("fish"):
            script = f"kvctl completion fish | source; complete -C 'kvctl {flag} get /c/z'"
            self.assertEqual(subprocess.run(["fish", "-c", script], capture_output=True).stdout, b"/c/zebra\n")


class KeysOfEtcdTest(KeysTest):
    @classmethod
    def setUpClass(cls):
        if not os.access(ETCD, os.X_OK):
            print("SKIPPED: kvctl against a real etcd; KVD_ETCD can name one")
            raise unittest.SkipTest("no etcd")
        cls.cluster = cls.enterClassContext(Cluster(1))
        cls.cluster.program = ETCD
        cls.cluster.start()


class ClusterTest(KvctlCase):
    def test_status_members_and_a_lost_quorum(self):
        cluster = self.use(self.enterContext(Cluster(3)).start())
        version = self.objects("version")[0]["version"]
        self.assertEqual([m["version"] for m in self.objects("status")[0]["members"]], [version] * 3)
        for command in (["status"], ["status", "-w", "table"], ["member", "list", "-w", "table"],
                        ["endpoint", "status", "-w", "table"]):
            for columns in 60, 80:
                text = self.shown(*command, columns=columns).text
                table = [line for line in text.splitlines() if not line.startswith("Warning")]
                self.assertLessEqual(max(map(len, table[:5])), columns, text)
                self.assertIn("not fit", text)
            self.assertNotIn("not fit", self.shown(*command, columns=400).text + self.out(*command))
        self.assertRegex(self.shown("status").text, rf"NAME .*ROLE .*LAG .*VERSION\n.* m1 .* {version}\n")

        leader = cluster.leader()
        other = next(member for member in cluster.members if member is not leader)
        self.assertEqual(self.objects("move-leader", other.name)[0]["to"], f"{other.status()['header']['member_id']:x}")
        self.assertIn("the members are: m1, m2, m3", self.run_kvctl("member", "remove", "m4", code=128).stderr)

        self.put({"leaders/1": "ann"})
        listener = self.terminal("kvctl", "elect", "--listen", "leaders")
        listener.expect("ann")
        for member in cluster.members[:2]:
            member.kill()
        await_condition("no leader", lambda: not cluster.members[2].status().get("leader"))
        self.assertIn("\nm1: Connection refused\n", self.shown("status", code=5).text)
        no_leader = "no leader: 1 of 3 members answers; see `kvctl recover plan`"
        for command in (["get", "k"], ["put", "k", "v"], ["find"], ["history", "k"], ["member", "list"],
                        ["auth", "enable"]):
            # A busy machine may miss the time that kvctl takes to ask.
            await_condition(f"the error of {command}", lambda: self.run_kvctl(
                *command, "--command-timeout=1s", code=1).stderr.startswith(f"Error: {no_leader}"))
        await_condition("the error of import", lambda: no_leader in self.run_kvctl(
            "import", "-", "--timeout=1s", "--command-timeout=1s", stdin='{"key":"aw=="}\n', code=2).stderr)
        watch = self.terminal("kvctl", "watch", "after", "--rev=1")
        watch.expect("The watch keeps trying")
        self.assertIn("no leader", watch.text)
        listener.expect("The watch keeps trying")

        for member in cluster.members[:2]:
            member.start()
        cluster.await_healthy()
        self.put({"after": "the outage"})
        watch.expect("the outage")
        await_condition("the removal", lambda: cluster.kvctl("member", "remove", "m3", check=False).returncode == 0)
        self.assertEqual(cluster.members[2].await_exit(), 0)
        self.assertNotIn("m3", self.out("member", "list", f"--endpoints={cluster.members[0].endpoint}"))

    def test_changes_that_cannot_be_undone_need_a_yes(self):
        cluster = self.use(self.enterContext(Cluster(1)).start())
        revision = self.put({"a": "1", "b": "2"})
        added = self.objects("member", "add", "m2", "--learner", "--peer-urls=http://127.0.0.1:1")[0]
        name = f"cluster {added['header']['cluster_id']:x} at {cluster.endpoints}? [y/N]"
        self.assertIn(name, self.shown("check", "perf", "--duration=1s", "--auto-compact", answer="n", code=1).text)
        self.assertIn("Remove member m1 (", self.shown("member", "remove", "m1", answer="", code=1).text)
        self.assertIn("Give up cluster 1f", self.shown("cluster", "forget", "1f", answer="n", code=1).text)
        for command in ["compaction", revision], ["member", "remove", f"{added['member']['ID']:x}"]:
            self.assertIn(name, self.shown(*command, answer="n", code=1).text)
            self.shown(*command, answer="y")
            self.assertRegex(self.shown(*command, "--yes", code=1).text, "has been compacted|not found")

    def test_every_command_takes_json(self):
        cluster = self.use(self.enterContext(Cluster(1, ["--bcrypt-cost=4"])).start())
        self.put({"k": "v"})
        self.run_kvctl("user", "add", "root:r")
        self.env["EDITOR"] = self.env["VISUAL"] = "true"
        for command in ("version", "peer-key", "backup key", "defrag", "move-leader m1", "edit k", "export", "tree",
                        "snapshot save s.db", "snapshot restore s.db --data-dir=d", "snapshot convert s.db e.db --to=etcd",
                        f"compare {cluster.endpoints} {cluster.endpoints}", "check cluster",
                        "top --count=2 --interval=100ms", "top --by=prefix --count=1 --interval=100ms",
                        "context set c --user=u", "context list", "context show c", "context use c", "context unset",
                        "context delete c", "auth enable", "auth disable --user=root:r"):
            self.assertTrue(self.objects(*command.split()), command)
        result = cluster.kvctl("check", "perf", "--duration=1s", "--auto-compact", "-w", "json", check=False)
        self.assertEqual(json.loads(result.stdout)["passed"], result.returncode == 0)

    def test_defrag_explains_itself_on_a_terminal(self):
        self.use(self.enterContext(Cluster(1)).start())
        self.put({"k": "x" * 50_000})
        self.assertRegex(self.shown("defrag").text, r"(?s)^Finished defrag.*by itself.*In use: 50 kB of .*NOSPACE")
        self.assertRegex(self.out("defrag"), r"^Finished defragmenting[^\n]*\n$")

    def test_a_file_that_cannot_be_read_is_an_error(self):
        for path, reason in (self.folder, "Is a directory"), ("/dev/zero", "it is larger than 64 MiB"):
            for flag in "--cacert", "--cert", "--key", "--password-file":
                self.assertEqual(self.run_kvctl("get", "k", "--user=u", flag, path, code=128).stderr,
                                 f"Error: {flag}: cannot read {path}: {reason}\n")
        (self.folder / "kvd/config.yaml").mkdir(parents=True)
        self.assertIn("config.yaml: Is a directory", self.run_kvctl("get", "k", code=128).stderr)

    def test_a_token_with_a_line_break_is_an_error(self):
        for token in "abc\r", "abc\nd", "abc\u00e4":
            self.assertIn("byte 4 of the authentication token",
                          self.run_kvctl("get", "k", "--auth-jwt-token", token, code=128).stderr)

    def test_a_signal_at_the_password_prompt_restores_the_echo(self):
        for command in "get k --user=u", "user add u", "make-mirror --dest-user=u 127.0.0.1:1":
            for interrupt in lambda: terminal.type("\x03"), lambda: terminal.process.terminate():
                terminal = self.terminal("env", "--default-signal", "kvctl", *command.split())
                terminal.expect("Password")
                self.assertFalse(termios.tcgetattr(terminal.master)[3] & termios.ECHO)
                interrupt()
                self.assertNotEqual(terminal.finish().code, 0)
                self.assertTrue(termios.tcgetattr(terminal.master)[3] & termios.ECHO, command)

    def test_a_wrong_word_gets_a_suggestion(self):
        for words, meant in (("stauts", "status"), ("member lsit", "list"), ("delete", "del"), ("undo", "revert"),
                             ("get k --prefx", "--prefix"), ("re", "revert or recover")):
            self.assertRegex(self.run_kvctl(*words.split(), code=1).stderr, rf"; did you mean {meant}\?\n$")

    def test_contexts(self):
        prod, other = (self.enterContext(Cluster(1, ["--bcrypt-cost=4"])).start() for _ in range(2))
        prod.kvctl("user", "add", "root:secret")
        prod.kvctl("auth", "enable")
        other.kvctl("put", "name", "other")
        (self.folder / "password").write_text("secret\n")
        file = self.folder / "kvd/config.yaml"
        for secret in "--user=root:secret", "--password=secret", "--auth-jwt-token=secret":
            self.assertIn("holds no password", self.run_kvctl("context", "set", "prod", secret, code=128).stderr)
        self.run_kvctl("context", "set", "prod", "--endpoints", prod.endpoints, "--user=root", "--password-file=password")
        self.run_kvctl("context", "set", "other", "--endpoints", other.endpoints)
        self.assertIn(f"password-file: {self.folder}/password", file.read_text())
        self.assertIn("the contexts are: other, prod", self.run_kvctl("context", "use", "prd", code=128).stderr)
        self.run_kvctl("context", "use", "prod")
        self.put({"name": "prod"} | {f"k/{n}": "" for n in range(101)})

        def name(*flags, **env):
            return self.out("get", "name", "--print-value-only", *flags, **env).strip()

        self.assertEqual(name(), "prod")
        self.assertEqual(name(KVCTL_CONTEXT="other"), "other")
        self.assertEqual(name("--context=prod", KVCTL_CONTEXT="other"), "prod")
        self.assertEqual(name(KVCTL_ENDPOINTS=other.endpoints), "other")
        self.assertEqual(name("--endpoints", prod.endpoints, KVCTL_ENDPOINTS=other.endpoints), "prod")
        self.assertTrue(self.out("status").startswith("Context: prod\n"))
        self.assertEqual(self.objects("status")[0]["context"], "prod")
        self.assertNotIn("Context", self.out("status", "--endpoints", other.endpoints))
        text = self.shown("del", "k/", "--prefix", answer="y").text
        self.assertIn("Delete 101 keys under k/ (context prod)? [y/N]", text)
        self.assertIn("To undo: kvctl --context=prod revert", text)

        # The command runs only for the context's own cluster and user.
        self.run_kvctl("context", "set", "prod", "--password-file=", "--password-command=echo >> asked; cat password")
        self.assertEqual(name("--endpoints", other.endpoints), "other")
        self.run_kvctl("compare", other.endpoints, other.endpoints)
        self.assertEqual(name("--endpoints", other.endpoints, KVCTL_CONTEXT="prod"), "other")
        self.run_kvctl("get", "name", "--user=alice:wrong", code=1)
        self.assertFalse((self.folder / "asked").exists())
        self.assertEqual(name(), "prod")
        other.kvctl("user", "add", "root:secret")
        other.kvctl("auth", "enable")
        self.assertIn("the second store", self.run_kvctl("compare", prod.endpoints, other.endpoints, code=1).stderr)
        self.assertIn("has failed", self.run_kvctl("get", "name", "--password-command=false", code=1).stderr)

        for text, error in (("contexts: {a: {password: x}}", "holds no password"), ("contexts: [", "line 1"),
                            ("contexts: {a: {endpoint: x}}", "no setting endpoint"), ("current-context: b", '"b"')):
            file.write_text(text)
            self.assertIn(error, self.run_kvctl("get", "name", code=128).stderr)
            self.assertEqual(name("--endpoints", prod.endpoints, "--user=root:secret"), "prod")

    def test_the_commands_of_the_page_run_as_printed(self):
        cluster = self.enterContext(Cluster(1)).start()
        steps = transcript("docs/kvctl.md", "kvctl")
        self.assertGreater(len(steps), 10)
        for command, output in steps:
            terminal = self.terminal("bash", "-c", command.replace("127.0.0.1:2379", cluster.endpoints))
            if re.escape("[y/N] y") in output.pattern:
                terminal.expect("[y/N] ")
                terminal.type("y\n")
            self.assertEqual(terminal.finish().code, 0, f"{command}\n{terminal.text}")
            self.assertTrue(output.fullmatch(terminal.text), f"{command}\n{terminal.text}")

    def test_the_examples_in_the_help_are_valid_command_lines(self):
        def examples(path):
            text = self.out(*path, "--help")
            yield from re.findall(r"^  kvctl (?!.*\[flags\])(.*)", text, re.M)
            for line in self.out("__complete", *path, "").splitlines() if "<command>" in text else []:
                yield from examples([*path, line.split()[0]])

        found = list(examples([]))
        self.assertGreater(len(found), 50)
        for example in found:
            self.run_kvctl("--help", *shlex.split(re.split(r" [<>|#] ", example)[0]))


class ChoiceOfClusterTest(KvctlCase):
    """Each cluster has its name as the password of root, and in the key `name`."""

    @classmethod
    def setUpClass(cls):
        for name in "prod", "staging":
            cluster = cls.enterClassContext(Cluster(1, ["--bcrypt-cost=4"])).start()
            for command in f"put name {name}", f"user add root:{name}", "auth enable":
                cluster.kvctl(*command.split())
            setattr(cls, name, cluster.endpoints)

    def setUp(self):
        super().setUp()
        self.run_kvctl("context", "set", "staging", "--endpoints", self.staging, "--user=root",
                       "--password-command=echo staging")
        self.run_kvctl("context", "set", "anonymous", "--endpoints", self.staging)

    def name(self, *flags, **env):
        result = self.run_kvctl("get", "name", "--print-value-only", *flags, **env)
        return (result.stdout + result.stderr).strip()

    def test_the_variables_of_etcdctl_count_as_one_set(self):
        self.env |= {"ETCDCTL_API": "3", "ETCDCTL_ENDPOINTS": self.prod, "ETCDCTL_USER": "root",
                     "ETCDCTL_PASSWORD": "prod"}
        self.assertEqual(self.name(), "prod")
        self.assertEqual(self.name("--endpoints", self.prod, ETCDCTL_ENDPOINTS=""), "prod")
        self.assertEqual(self.name("--context=staging", ETCDCTL_CACERT="missing"), "staging")
        self.assertIn("user name is empty", self.name(KVCTL_ENDPOINTS=self.staging, code=1))
        self.assertRegex(self.name("--endpoints", self.staging, code=1), "are not used.*\n.*user name is empty")
        self.assertIn("unrecognized environment variable ETCDCTL_ENDPOINT", self.name(ETCDCTL_ENDPOINT="x"))
        self.assertIn("ETCDCTL_INSECURE_TRANSPORT", self.name(ETCDCTL_INSECURE_TRANSPORT="no", code=128))
        self.assertIn('"kvs"', self.out("get", "name", "--context=staging", ETCDCTL_WRITE_OUT="json"))
        self.assertEqual(self.name(ETCDCTL_WRITE_OUT="json", KVCTL_WRITE_OUT="simple"), "prod")
        self.terminal("kvctl", "watch", "--rev=1", env={"ETCDCTL_WATCH_KEY": "name"}).expect("prod")

    def test_the_password_of_the_higher_source_wins(self):
        self.env["ETCDCTL_ENDPOINTS"] = self.prod
        (self.folder / "password").write_text("prod")
        for tool in "KVCTL", "ETCDCTL":
            self.assertEqual(self.name("--user=root:prod", **{f"{tool}_PASSWORD": "bad"}), "prod")
            for flag in "--password=prod", "--password-file=password", "--password-command=echo prod":
                self.assertEqual(self.name(flag, **{f"{tool}_USER": "root:bad"}), "prod")
        self.assertEqual(self.name(KVCTL_USER="root:prod", ETCDCTL_PASSWORD="bad"), "prod")
        self.assertEqual(self.name(KVCTL_PASSWORD="prod", ETCDCTL_USER="root:bad"), "prod")

    def test_a_question_names_the_endpoints_that_override_the_context(self):
        self.run_kvctl("context", "use", "staging")
        self.env |= {"KVCTL_ENDPOINTS": self.prod, "KVCTL_USER": "root:prod"}
        self.put({f"q/{n}": "" for n in range(101)})
        self.assertIn(f"(at {self.prod}, without a context)?", self.shown("del", "q/", "--prefix", answer="n", code=1).text)

    def test_variables_that_contradict_the_context_are_refused(self):
        self.run_kvctl("context", "use", "staging")
        for env in ({"ETCDCTL_ENDPOINTS": self.prod, "ETCDCTL_USER": "root:prod"},
                    {"KVCTL_ENDPOINTS": self.prod, "KVCTL_USER": "root:prod", "KVCTL_CONTEXT": "staging"}):
            advice = re.findall(r"--context=\S*", self.name(code=128, **env))
            self.assertEqual([self.name(flag, **env) for flag in advice], ["staging", "prod"])
        self.assertIn("names 127.0.0.1:2379, but", self.name(ETCDCTL_USER="root:x", code=128))
        self.assertIn("ETCDCTL_USER names ann, but",
                      self.name(ETCDCTL_ENDPOINTS=self.staging, ETCDCTL_USER="ann:x", code=128))
        self.assertEqual(self.name(ETCDCTL_ENDPOINTS=self.staging), "staging")

    def test_the_flag_context_wins_and_sends_no_login_of_another_cluster(self):
        for other in {"KVCTL_ENDPOINTS": self.prod}, {"KVCTL_DISCOVERY_SRV": "prod.invalid"}, {"KVCTL_CONTEXT": "prod"}:
            for login in ({"KVCTL_USER": "root", "KVCTL_PASSWORD": "prod"}, {"KVCTL_AUTH_JWT_TOKEN": "x"},
                          {"KVCTL_CERT": "x"}):
                self.assertEqual(self.name("--context=staging", **other, **login), "staging")
                self.assertIn("user name is empty",
                              self.name("--context=anonymous", "--endpoints", self.staging, code=1, **other, **login))
        self.assertEqual(self.name("--context=anonymous", KVCTL_USER="root:staging"), "staging")


if __name__ == "__main__":
    unittest.main()
