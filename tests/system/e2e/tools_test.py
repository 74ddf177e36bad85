"""Tests the commands of kvctl that are more than one request: tree, diff, edit, make-mirror, check,
top and completion.

Run: python3 tests/e2e/tools_test.py (see cluster.py).
"""

import base64
import json
import os
import pathlib
import re
import shutil
import signal
import socket
import stat
import subprocess
import tempfile
import unittest

from cluster import BIN, PATIENCE, Cluster, await_condition, kvctl, with_mounts
from members_test import join
from skipping import not_installed
from terminal import Terminal


def base64_of(text):
    return base64.b64encode(text.encode()).decode()


def revision(cluster):
    return json.loads(cluster.kvctl("get", "x", "-w", "json").stdout)["header"]["revision"]


def pairs(cluster, prefix=""):
    lines = cluster.kvctl("get", prefix, "--prefix").stdout.split("\n")[:-1]
    return dict(zip(lines[::2], lines[1::2]))


class ToolsTest(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(Cluster(1)).start()

    def test_tree_and_diff_read_several_pages(self):
        cluster = self.cluster
        many = {f"big/{n % 7}/{n:05}": "x" * 500 for n in range(12_000)}
        with tempfile.TemporaryDirectory() as folder:
            file = pathlib.Path(folder) / "pairs"
            file.write_text("".join(json.dumps({"key": base64_of(k), "value": base64_of(v)}) + "\n"
                                    for k, v in many.items()))
            cluster.kvctl("import", str(file))
        before = revision(cluster)
        tree = json.loads(cluster.kvctl("tree", "big/", "--depth=1", "--sizes", "-w", "json").stdout)
        self.assertEqual(tree["keys"], len(many))
        self.assertEqual(tree["bytes"], sum(len(k) + len(v) for k, v in many.items()))
        self.assertEqual({c["name"]: c["keys"] for c in tree["children"]},
                         {f"{n}/": sum(k.startswith(f"big/{n}/") for k in many) for n in range(7)})
        whole = cluster.kvctl("tree", "big/")
        self.assertLessEqual(len(whole.stdout.splitlines()), 10_001)
        self.assertIn("depth 1", whole.stderr)

        cluster.kvctl("put", "big/3/00003", "y")
        cluster.kvctl("put", "big/3/zzz", "new")
        cluster.kvctl("put", "big/4/00004", "x" * 500)  # The same value again.
        cluster.kvctl("del", "big/0/00000")
        cluster.kvctl("del", "big/6/", "--prefix")
        changes = [json.loads(line) for line in
                   cluster.kvctl("diff", "big/", f"--rev={before}", "-w", "json").stdout.splitlines()]
        counts = {kind: sum(c["change"] == kind for c in changes)
                  for kind in ("added", "removed", "changed")}
        self.assertEqual(counts, {"added": 1, "changed": 1,
                                  "removed": 1 + sum(k.startswith("big/6/") for k in many)})
        again = cluster.kvctl("diff", "big/4/", f"--rev={before}", "--keys-only").stdout
        self.assertEqual(again, '~ "big/4/00004"\n')
        self.assertEqual(cluster.kvctl("diff", f"--rev={before}", f"--rev2={before}").stdout, "")

    def edit(self, key, script):
        """Runs `kvctl edit` with an editor that executes `script`, with the file as "$1"."""
        with tempfile.TemporaryDirectory() as folder:
            editor = pathlib.Path(folder) / "editor"
            editor.write_text(f"#!/bin/sh\n{script}\n")
            editor.chmod(editor.stat().st_mode | stat.S_IEXEC)
            environment = {**os.environ, "EDITOR": str(editor), "TMPDIR": folder}
            environment.pop("VISUAL", None)
            result = subprocess.run(
                [BIN / "kvctl", f"--endpoints={self.cluster.endpoints}", "edit", key],
                env=environment, capture_output=True, text=True)
            left = [p.read_text() for p in pathlib.Path(folder).glob("kvctl-edit-*")]
            return result, left

    def test_edit_never_overwrites_a_concurrent_change(self):
        cluster = self.cluster
        lease = json.loads(cluster.kvctl("lease", "grant", "1000", "-w", "json").stdout)["ID"]
        cluster.kvctl("put", "edit/k", "before", f"--lease={lease:x}")
        result, left = self.edit("edit/k", 'echo after > "$1"')
        self.assertEqual((result.returncode, left), (0, []), result.stderr)
        found = json.loads(cluster.kvctl("get", "edit/k", "-w", "json").stdout)["kvs"][0]
        self.assertEqual((found["value"], found["lease"]), ("YWZ0ZXI=", lease))

        at = revision(cluster)
        result, left = self.edit("edit/k", "true")
        self.assertEqual((result.returncode, left, revision(cluster)), (0, [], at))

        theirs = f"{BIN / 'kvctl'} --endpoints={cluster.endpoints} put edit/k theirs"
        result, left = self.edit("edit/k", f'{theirs} && echo mine > "$1"')
        self.assertEqual((result.returncode, left), (1, ["mine\n"]))
        self.assertIn("changed meanwhile", result.stderr)
        self.assertEqual(pairs(cluster, "edit/k"), {"edit/k": "theirs"})

        result, left = self.edit("edit/k", 'echo half > "$1"; exit 1')
        self.assertEqual((result.returncode, left), (1, ["half\n"]))
        self.assertEqual(pairs(cluster, "edit/k"), {"edit/k": "theirs"})

        result, left = self.edit("edit/new", 'echo made > "$1"')
        self.assertEqual((result.returncode, left), (0, []))
        self.assertEqual(pairs(cluster, "edit/new"), {"edit/new": "made"})

    def test_the_error_names_a_wrong_port(self):
        member = self.cluster.members[0]
        for port, text in ((member.peer_port, "not its peer port"), (member.admin_port, "not its admin port")):
            for command in (("get", "a"), ("put", "a", "b"), ("endpoint", "health"), ("status",)):
                result = self.cluster.kvctl(*command, endpoints=f"127.0.0.1:{port}", check=False)
                self.assertNotEqual(result.returncode, 0, command)
                self.assertIn(text, result.stderr, command)
                self.assertNotIn("is healthy", result.stdout)

    def test_the_error_says_what_kvctl_met(self):
        member = self.cluster.members[0]
        silent = self.enterContext(socket.create_server(("127.0.0.1", 0)))
        plain = "write http:// before the endpoint"
        for endpoint, words in {
                f"https://{member.endpoint}": plain,
                f"https://127.0.0.1:{member.admin_port}": plain,
                f"https://127.0.0.1:{silent.getsockname()[1]}": plain,
                f"127.0.0.1:{silent.getsockname()[1]}": "connection timed out",
                "no-such-host.invalid:2379": "no-such-host.invalid:2379: Domain name not found",
                "unix:///no/such/socket": "unix:///no/such/socket: No such file or directory",
        }.items():
            for command in (["get", "k"], ["put", "k", "v"]):
                result = kvctl(*command, endpoints=endpoint, check=False)
                self.assertNotEqual(result.returncode, 0, endpoint)
                self.assertIn(words, result.stderr, f"{command} with {endpoint}")

    def test_the_hosts_file_is_enough_while_dns_is_down(self):
        folder, port = self.cluster.folder, self.cluster.members[0].client_port
        server = f"127.53.{port >> 8}.{port & 255}"
        (folder / "hosts").write_text("# 127.0.0.9 unlisted.example\n::1 db2\n127.0.0.1\tDB1.example db2 # a comment\n")
        (folder / "resolv.conf").write_text(f"nameserver {server}\noptions timeout:30 attempts:5\n")
        prefix = with_mounts(self, f"for f in hosts resolv.conf; do mount --bind {folder}/$f /etc/$f; done")
        self.enterContext(socket.socket(type=socket.SOCK_DGRAM)).bind((server, 53))  # It never answers.
        for endpoints in f"db1.example:{port}", f"unlisted.example:{port},db2:{port}":
            for command in ["put", "dns", "down"], ["get", "dns"]:
                subprocess.run([*prefix, BIN / "kvctl", f"--endpoints={endpoints}", "--command-timeout=10s", *command],
                               check=True, stdout=subprocess.DEVNULL, timeout=PATIENCE)

    def test_a_mirror_into_its_own_range_is_refused(self):
        cluster = self.cluster
        cluster.kvctl("put", "loop/a", "x")

        def mirror(*flags):
            return subprocess.Popen(
                [BIN / "kvctl", f"--endpoints={cluster.endpoints}", "make-mirror", *flags, cluster.endpoints],
                stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True)

        before = revision(cluster)
        for flags in ((), ("--prefix=loop/",), ("--prefix=loop/", "--dest-prefix=loop/b/"),
                      ("--dest-prefix=copy/",), ("--prefix=loop/b/", "--dest-prefix=loop/"),
                      ("--prefix=loop/", "--no-dest-prefix"), ("--rev=1",)):
            _, said = mirror(*flags).communicate(timeout=120)
            self.assertIn("is the source cluster", said, flags)
        self.assertEqual(revision(cluster), before)

        process = mirror("--prefix=loop/", "--dest-prefix=apart/")
        self.addCleanup(process.stderr.close)
        self.addCleanup(process.wait)
        self.addCleanup(process.kill)
        await_condition("the copy", lambda: pairs(cluster, "apart/") == {"apart/a": "x"})

    def test_a_mirror_can_be_continued(self):
        cluster = self.cluster
        for n in range(30):
            cluster.kvctl("put", f"mirror/{n:03}", str(n))
        with Cluster(1) as other:
            other.start()

            def mirror(*flags):
                process = subprocess.Popen(
                    [BIN / "kvctl", f"--endpoints={cluster.endpoints}", "make-mirror", "--prefix=mirror/",
                     "--dest-prefix=copy/", "--max-txn-ops=7", *flags, other.endpoints],
                    stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True)
                self.addCleanup(process.stderr.close)
                self.addCleanup(process.wait)
                self.addCleanup(process.kill)
                return process

            def same():
                here = {k.removeprefix("mirror/"): v for k, v in pairs(cluster, "mirror/").items()}
                there = {k.removeprefix("copy/"): v for k, v in pairs(other).items()}
                return here == there

            process = mirror()
            await_condition("a complete copy", same)
            cluster.kvctl("put", "mirror/005", "changed")
            cluster.kvctl("del", "mirror/01", "--prefix")  # More than one transaction there.
            cluster.kvctl("put", "elsewhere", "x")
            await_condition("the changes in the copy", same)
            process.terminate()
            _, said = process.communicate(timeout=120)
            self.assertEqual(process.returncode, 5)
            at = int(re.search(r"interrupted; run it again with --rev (\d+) to continue", said).group(1))

            cluster.kvctl("put", "mirror/new", "x")
            cluster.kvctl("del", "mirror/002")
            process = mirror(f"--rev={at}")
            await_condition("the remaining changes in the copy", same)
            process.kill()
            process.wait()

            # A compacted revision cannot be continued. The error says what to do.
            cluster.kvctl("compaction", str(revision(cluster)))
            process = mirror(f"--rev={at}")
            _, said = process.communicate(timeout=120)
            self.assertEqual(process.returncode, 1)
            self.assertIn("required revision has been compacted; run it again without --rev", said)

    def test_a_mirror_stops_if_a_cluster_is_replaced(self):
        for side in "source", "destination":
            with self.subTest(side), Cluster(1).start() as source, Cluster(1).start() as other:
                source.kvctl("put", "a", "1")
                with Terminal([BIN / "kvctl", f"--endpoints={source.endpoints}", "make-mirror", other.endpoints]) as mirror:
                    await_condition("the copy", lambda: pairs(other))
                    (member,) = (source if side == "source" else other).members
                    member.stop()
                    shutil.rmtree(member.data_dir)
                    member.start("--initial-cluster-token=new")
                    member.cluster.await_healthy()
                    source.kvctl("put", "b", "2")
                    self.assertEqual(mirror.process.wait(PATIENCE), 1)
                    self.assertRegex(mirror.finish().text, f"the {side} was restored or replaced.*again without --rev")

    def test_a_mirror_warns_of_a_future_revision(self):
        with Terminal([BIN / "kvctl", f"--endpoints={self.cluster.endpoints}", "make-mirror", "--rev=999999",
                       "--prefix=a/", "--dest-prefix=b/", self.cluster.endpoints]) as mirror:
            mirror.expect("nothing is copied until it reaches --rev 999999")

    def test_a_mirror_names_the_key_that_would_be_empty(self):
        self.cluster.kvctl("put", "bare/", "x")
        with Cluster(1).start() as other:
            done = self.cluster.kvctl("make-mirror", "--prefix=bare/", "--no-dest-prefix", other.endpoints, check=False)
        self.assertIn('the key "bare/" would have an empty name', done.stderr)

    def test_a_late_write_of_a_mirror_undoes_nothing(self):
        source = self.cluster
        other = self.enterContext(Cluster(3)).start()
        for prefix, change, wanted in (("late1/", ["put", "late1/k", "2"], {"late1/k": "2"}),
                                       ("late2/", ["del", "late2/k"], {})):
            leader = other.leader()
            follower = next(member for member in other.members if member is not leader)
            source.kvctl("put", prefix + "step", "copied")

            def await_step(step):
                await_condition(step, lambda: step in kvctl("get", prefix + "step", endpoints=leader.endpoint).stdout)

            with self.subTest(change=change), Terminal([
                    BIN / "kvctl", f"--endpoints={source.endpoints}", "make-mirror", f"--prefix={prefix}",
                    f"{follower.endpoint},{leader.endpoint}"]):
                await_step("copied")
                source.kvctl("put", prefix + "step", "following")
                await_step("following")
                follower.signal(signal.SIGSTOP)
                source.kvctl("put", prefix + "k", "1")
                source.kvctl(*change)
                source.kvctl("put", prefix + "step", "done")
                await_step("done")
                follower.signal(signal.SIGCONT)
                await_condition("a write behind the late one", lambda: kvctl(
                    "put", "x", "y", endpoints=follower.endpoint, check=False).returncode == 0)
                self.assertEqual(pairs(other, prefix + "k"), wanted)

    def test_a_mirror_that_may_not_read_stops_at_an_unknown_outcome(self):
        other = self.enterContext(Cluster(1, ["--bcrypt-cost=4"])).start()
        for command in ("user add root:r", "user add u:p", "role add w", "user grant-role u w",
                        "role grant-permission w write blind/ --prefix", "auth enable"):
            other.kvctl(*command.split())
        self.cluster.kvctl("put", "blind/k", "1")
        with Terminal([BIN / "kvctl", f"--endpoints={self.cluster.endpoints}", "make-mirror", "--prefix=blind/",
                       "--dest-user=u:p", other.endpoints]) as mirror:
            await_condition("the copy", lambda: other.kvctl("get", "blind/k", "--user=root:r").stdout)
            other.members[0].signal(signal.SIGSTOP)
            self.cluster.kvctl("put", "blind/k", "2")
            self.assertEqual(mirror.finish().code, 1)
            self.assertIn("the last write may still arrive", mirror.text)

    def test_import_warns_if_a_late_put_may_undo_a_later_line(self):
        other = self.enterContext(Cluster(3)).start()
        leader = other.leader()
        follower = next(member for member in other.members if member is not leader)
        with subprocess.Popen([BIN / "kvctl", f"--endpoints={follower.endpoint},{leader.endpoint}", "import", "-"],
                              stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as run:
            print(json.dumps({"key": base64_of("first")}), file=run.stdin, flush=True)
            await_condition("the first key", lambda: pairs(other))
            follower.signal(signal.SIGSTOP)
            _, said = run.communicate(2 * (json.dumps({"key": base64_of("k")}) + "\n"), timeout=PATIENCE)
        self.assertIn('line 3 has the key "k" of line 2, whose first put got no answer', said)

    def test_check_deletes_its_keys_and_reports_failure_in_its_exit_status(self):
        cluster = self.cluster
        member = cluster.members[0]
        result = cluster.kvctl("check", "perf", "--duration=1s", "--prefix=check/", check=False)
        lines = result.stdout.splitlines()
        self.assertEqual(len(lines), 4, result)
        self.assertIn(lines[-1], ("PASS", "FAIL"))
        self.assertEqual(result.returncode == 0, lines[-1] == "PASS")
        self.assertRegex(lines[0], r"^(PASS: Throughput is|FAIL: Throughput too low:) \d+ writes/s$")
        self.assertEqual(pairs(cluster, "check/"), {})

        url = f"http://127.0.0.1:{member.admin_port}/metrics"
        result = cluster.kvctl("check", "datascale", f"--metrics-url={url}", "--auto-compact",
                               "--auto-defrag", "--prefix=check/")
        self.assertRegex(result.stdout, r"PASS: Approximate system memory used : -?\d+\.\d\d MB\.\n$")
        self.assertIn("Start data scale check for work load [10000 key-value pairs, 1024 bytes per "
                      "key-value, 50 concurrent clients].", result.stdout)
        self.assertRegex(result.stdout, r"Compacting with revision (\d+)\nCompacted with revision \1\n")
        self.assertEqual(pairs(cluster, "check/"), {})

        cluster.kvctl("put", "check/mine", "precious")
        for kind in ("perf", "datascale"):
            self.assertEqual(cluster.kvctl("check", kind, "--prefix=check/", check=False).returncode, 3)
        self.assertEqual(pairs(cluster, "check/"), {"check/mine": "precious"})

    def test_check_cluster_passes_with_all_members_and_fails_without_one(self):
        with Cluster(3) as cluster:
            cluster.start()
            cluster.await_healthy()
            result = cluster.kvctl("check", "cluster", "--members=3")
            self.assertEqual(result.stdout.splitlines()[-1], "PASS", result.stdout)
            self.assertEqual(result.stdout.count("PASS: read it at "), 3)
            self.assertIn("PASS: a watch reported the write and the deletion\n", result.stdout)
            self.assertEqual(pairs(cluster, "/kvctl-check-cluster/"), {})
            result = cluster.kvctl("check", "cluster", "--members=4", check=False)
            self.assertEqual(result.returncode, 1)
            self.assertIn("FAIL: the cluster has 3 voting members, expected 4\n", result.stdout)
            follower = next(m for m in cluster.members if m is not cluster.leader())
            follower.kill()
            result = cluster.kvctl("check", "cluster", check=False)
            self.assertEqual(result.returncode, 1)
            self.assertRegex(result.stdout, r"FAIL: no status from member .* at 127\.0\.0\.1:")
            self.assertEqual(result.stdout.splitlines()[-1], "FAIL")

    def test_top_shows_the_write_rate(self):
        cluster = self.cluster
        process = subprocess.Popen(
            [BIN / "kvctl", f"--endpoints={cluster.endpoints}", "top", "--interval=100ms"],
            stdout=subprocess.PIPE, text=True)
        try:
            busy = False
            for line in process.stdout:
                cells = line.split()
                if cells and cells[0] == "m1":
                    self.assertEqual(cells[1], "leader")
                    if float(cells[3]) > 0:
                        busy = True
                        break
                cluster.kvctl("put", "top", "x")
            self.assertTrue(busy)
        finally:
            process.kill()
            process.wait()
            process.stdout.close()
        once = cluster.kvctl("top", "--count=2", "--interval=100ms").stdout
        self.assertEqual(len(re.findall(r"^NAME ", once, re.M)), 2)
        self.assertNotIn("\033", once)

    def test_shell_completion(self):
        """Uses the shells' own completion. zsh completes only at a terminal, so its script is only
        parsed."""
        kvctl = BIN / "kvctl"
        scripts = {"bash": 'source <("$0" completion bash); COMP_WORDS=("$0" "$@"); COMP_CWORD=$#; '
                           '_kvctl; printf "%s\\n" "${COMPREPLY[@]}"',
                   "fish": '$argv[1] completion fish | source; '
                           'complete -C "kvctl $argv[2..-1]" | cut -f 1'}
        for shell, script in scripts.items():
            if not shutil.which(shell):
                print("SKIPPED:", not_installed(f"{shell} is not installed"))
                continue
            for words, wanted in ((["end"], "endpoint"),
                                  (["endpoint", "h"], "health hashkv"),
                                  (["get", "-w", "j"], "json"),
                                  (["make-mirror", "--dest-p"], "--dest-prefix --dest-password")):
                out = subprocess.run([shell, "-c", script, kvctl, *words], capture_output=True, text=True,
                                     env={**os.environ, "PATH": f"{BIN}:{os.environ['PATH']}"})
                self.assertEqual(sorted(out.stdout.split()), sorted(wanted.split()), (shell, words, out.stderr))
        if shutil.which("zsh"):
            script = subprocess.run([kvctl, "completion", "zsh"], capture_output=True).stdout
            self.assertEqual(subprocess.run(["zsh", "-n"], input=script).returncode, 0)
        else:
            print("SKIPPED:", not_installed("zsh is not installed"))


class LearnerTest(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(Cluster(1)).start()
        cls.learner, _ = join(cls.cluster, "standby", "--learner")
        await_condition("the learner", lambda: cls.learner.endpoint in cls.cluster.kvctl("member", "list").stdout
                        and cls.learner.status())

    def test_requests_and_streams_pass_over_a_learner(self):
        both = f"{self.learner.endpoint},{self.cluster.members[0].endpoint}"
        lease = kvctl("lease", "grant", "600", endpoints=both).stdout.split()[1]
        for command in "put k seen", "get k", "get k --stream", f"lease keep-alive --once {lease}", "lock l true":
            kvctl(*command.split(), endpoints=both)
        with Terminal([BIN / "kvctl", f"--endpoints={both}", "watch", "k", "--rev=1"]) as watch:
            watch.expect("seen")
        self.assertIn("Error: etcdserver: rpc not supported for learner",
                      kvctl("get", "k", endpoints=self.learner.endpoint, check=False).stderr)

    def test_check_cluster_reads_at_a_learner(self):
        self.assertIn(f"PASS: read it at http://{self.learner.endpoint}\n",
                      self.cluster.kvctl("check", "cluster", "--members=1").stdout)


if __name__ == "__main__":
    unittest.main()
