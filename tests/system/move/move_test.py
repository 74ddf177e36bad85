"""Tests the move from etcd to kvd and back, without an etcd.

files/ has a small backup of each etcd from 3.4 to 3.7, and the answers that this etcd gave. It also
has two data directories of etcd 3.4 (record_directories).
KVD_REWRITE=1 makes them anew with the real programs (find_program in stores.py).

Run: python3 tests/move/move_test.py (see ../e2e/cluster.py).
"""

import contextlib
import fcntl
import hashlib
import json
import lzma
import math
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
import tarfile
import tempfile
import threading
import unittest

from stores import (BIN, PASSWORD, VERSIONS, Store, Writer, answers, assert_same, b64, files_below, fill, find_program,
                    run, single, snapshot)

from certificates import Authority
from cluster import Cluster, await_condition, fetch, kvctl, with_mounts
from join_test import joiners
from users import INVALID, Client

FILES = pathlib.Path(__file__).resolve().parent / "files"
ROOT = f"--user=root:{PASSWORD}"
PAGE = 4096
LONG_PASSWORD = "0123456789" * 8


def record(version):
    with single(find_program("etcd", version)) as etcd:
        etcd.members[0].start()
        store = Store(etcd.members[0])
        writer = fill(store, seed=int(version[-1]), steps=80)
        writer.compacts = False
        if writer.compacted == 0:
            writer.compact()
        for _ in range(60):
            writer.step()
        (FILES / f"etcd-{version}.json.xz").write_bytes(lzma.compress(json.dumps(answers(store)).encode()))
        (FILES / f"etcd-{version}.db.xz").write_bytes(lzma.compress(store.save(etcd.folder / "db").read_bytes()))


def jwt_flag(public_key):
    return f"--auth-token=jwt,sign-method=ES256,pub-key={public_key}"


def record_directories():
    """Both directories have a key of the v2 API: "wal" in its write-ahead log, and "snap" only in a snapshot.
    root has changed its password to LONG_PASSWORD. `tokens` has its JWTs from before and after that."""
    with tarfile.open(FILES / "etcd-3.4-directories.tar.xz", "w:xz") as archive:
        for name, flags in ("wal", []), ("snap", ["--snapshot-count=2"]):
            with single(find_program("etcd", "3.4")) as etcd:
                member, signer = etcd.members[0], Authority(etcd.folder / "ca").own
                run("openssl", "ec", "-in", signer.key, "-out", etcd.folder / "key")  # etcd 3.4 needs this format.
                store = started(member, "--enable-v2", f"{jwt_flag(signer.cert)},priv-key={etcd.folder}/key,ttl=800000h", *flags)
                store.connection.ask("/v2/keys/network/config?value=x", method="PUT").read()
                Writer(store, seed=1).add_users(enable=True)
                store.call("auth/user/changepw", name="root", password=LONG_PASSWORD)
                new = store.call("auth/authenticate", token="", name="root", password=LONG_PASSWORD)["token"]
                member.stop()
                (member.data_dir / "tokens").write_text(f"{store.token} {new}")
                shutil.copy(signer.cert, member.data_dir / "jwt.crt")
                for log in member.data_dir.glob("member/wal/*"):
                    os.truncate(log, 4 * PAGE if name == "wal" else 0)  # etcd reserves 64 MB.
                archive.add(member.data_dir, name)


def recorded(version="3.7"):
    return json.loads(lzma.decompress((FILES / f"etcd-{version}.json.xz").read_bytes()))


def newest(found):
    return found['kv/range {"key": "AA==", "range_end": "AA=="}']


def started(member, *flags):
    member.start(*flags)
    return Store(member)


@contextlib.contextmanager
def proxy_that_cuts_once(port, after_bytes):
    """Yields its endpoint."""
    class Forwarder(socketserver.BaseRequestHandler):
        def handle(self):
            nonlocal after_bytes
            with contextlib.suppress(ConnectionError), socket.create_connection(("127.0.0.1", port)) as member:
                others = {member: self.request, self.request: member}
                while after_bytes > 0:
                    sender = select.select(others, [], [])[0][0]
                    if not (data := sender.recv(1 << 16)):
                        return
                    others[sender].sendall(data)
                    after_bytes -= len(data)
                after_bytes = math.inf

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Forwarder) as proxy:
        proxy.daemon_threads = True
        threading.Thread(target=proxy.serve_forever).start()
        try:
            yield f"127.0.0.1:{proxy.server_address[1]}"
        finally:
            proxy.shutdown()


class MoveCase(unittest.TestCase):
    def setUp(self):
        self.folder = pathlib.Path(tempfile.mkdtemp(prefix="kvd-move-"))
        self.addCleanup(shutil.rmtree, self.folder)

    def backup(self, version="3.7"):
        file = self.folder / f"etcd-{version}.db"
        file.write_bytes(lzma.decompress((FILES / f"{file.name}.xz").read_bytes()))
        return file

    def etcd_directory(self, path):
        """The data directory of a stopped etcd."""
        (path / "member/snap").mkdir(parents=True)
        (path / "member/snap/db").write_bytes(self.backup().read_bytes()[:-32])
        return path

    def check_all_serve(self, cluster):
        await_condition("three voters", lambda: cluster.kvctl("member", "list", ROOT, check=False).stdout.count(", false") == 3)
        for member in cluster.members:
            assert_same(answers(Store(member)), recorded(), member.name)


class FileTest(MoveCase):
    def test_everything_arrives_and_survives_the_way_back(self):
        for version in VERSIONS:
            file = self.backup(version)
            for trip in "there", "there again":
                with self.subTest(version=version, trip=trip), single() as kvd:
                    done = snapshot("restore", file, "--data-dir", kvd.members[0].data_dir, "--bump-revision=0")
                    self.assertEqual(done.stderr, "")
                    self.assertIn(f"Restored {newest(recorded(version))['count']} keys at revision", done.stdout)
                    store = started(kvd.members[0])
                    assert_same(answers(store), recorded(version), "kvd")
                    file = self.folder / f"{version} {trip}"
                    snapshot("convert", store.save(kvd.folder / "kvd.db"), "--to", "etcd", file)
            self.assertEqual(file.read_bytes(), (self.folder / f"{version} there").read_bytes())

    def test_by_default_the_revision_is_raised_and_the_history_is_compacted(self):
        expected = newest(recorded())
        file = self.backup()
        for bump in [], ["--bump-revision=0"]:  # The second one restores the converted first one.
            with single() as kvd:
                snapshot("restore", file, "--data-dir", kvd.members[0].data_dir, *bump)
                store = started(kvd.members[0])
                self.assertEqual(store.revision(), int(expected["header"]) + 10**9)
                self.assertEqual(store.call("kv/range", key="AA==", range_end="AA==")["kvs"], expected["kvs"])
                self.assertIn("compacted", store.ask("kv/range", key=b64("a"), revision=expected["header"])["error"])
                file = self.folder / f"converted{len(bump)}"
                snapshot("convert", store.save(kvd.folder / "kvd.db"), "--to", "etcd", file)

    def test_the_file_may_be_restored_on_one_member_or_on_all(self):
        for count in 1, 3:
            with self.subTest(count=count), Cluster(3, flags=["--bcrypt-cost=4"]) as cluster:
                for member in cluster.members[:count]:
                    snapshot("restore", self.backup(), "--data-dir", member.data_dir, "--bump-revision=0")
                for member in cluster.members:
                    member.start()
                self.check_all_serve(cluster)

    def test_restore_from_takes_a_file_of_etcd(self):
        flags = [f"--restore-from={self.backup()}", "--restore-bump-revision=0", "--initial-cluster-state=new"]
        with joiners(1, flags=flags) as cluster:
            assert_same(answers(started(cluster.members[0])), recorded(), "kvd")

    def test_a_member_waits_for_a_backup_from_standard_input(self):
        def send(member, file):
            with file.open("rb") as backup:
                return snapshot("restore", "-", "--bump-revision=0", stdin=backup, check=False,
                                env=os.environ | {"KVD_DATA_DIR": str(member.data_dir)})

        with joiners(3, flags=["--restore-from=-", "--initial-cluster-state=new"]) as cluster:
            first, second, _ = cluster.members
            for member in cluster.members:
                member.start()
            first.await_log("waiting for a backup to create the cluster from")
            self.assertEqual((fetch(first, "/startupz")[0], fetch(first, "/readyz")[0]), (200, 503))
            self.assertIn("send the backup to the member whose log says", send(second, self.backup()).stderr)
            cut = self.folder / "cut"
            cut.write_bytes(self.backup().read_bytes()[:3 * PAGE])
            self.assertIn("is cut off", send(first, cut).stderr)
            first.kill()
            first.start()
            first.await_log("waiting for a backup to create the cluster from", times=2)
            self.assertIn("now creates the cluster", send(first, self.backup()).stdout)
            self.check_all_serve(cluster)
            self.assertIn("is not empty", send(first, self.backup()).stderr)
            self.assertEqual(list(first.data_dir.glob("restore*")), [])
            # The flag has no effect on a cluster that exists.
            first.kill()
            shutil.rmtree(first.data_dir)
            first.start()
            self.check_all_serve(cluster)

    def test_kvd_on_the_directory_of_etcd_prints_commands_that_move_it(self):
        with Cluster(3) as cluster:
            first = cluster.members[0]
            before = files_below(self.etcd_directory(first.data_dir))
            first.start()
            self.assertEqual(first.await_exit(), 2)
            restore, alone, *adding = map(shlex.split, re.findall(r"^    (.*)$", first.log(), re.M))
            self.assertIn("may lack the last 100 ms", run(BIN / restore[0], *restore[1:]).stderr)
            started(first, *alone)
            for member, add, flags in zip(cluster.members[1:], adding[::2], adding[1::2], strict=True):
                await_condition("the member to be added", lambda: run(BIN / add[0], *add[1:], ROOT, check=False).returncode == 0)
                started(member, *flags)
            self.check_all_serve(cluster)
            self.assertEqual(files_below(first.data_dir), before)


class Etcd34Test(MoveCase):
    def setUp(self):
        super().setUp()
        run("tar", "-C", self.folder, "-xf", FILES / "etcd-3.4-directories.tar.xz")

    def moved(self, *flags):
        member = self.enterContext(single()).members[0]
        snapshot("restore", self.folder / "wal", "--data-dir", member.data_dir)
        member.start(*flags)
        member.await_log("ready to serve")
        return member

    def test_the_first_72_bytes_of_a_long_password_count(self):
        member = self.moved()
        for password, right in (LONG_PASSWORD, True), (LONG_PASSWORD[:72] + "x" * 999, True), (LONG_PASSWORD[:71], False):
            done = kvctl("get", "k", f"--user=root:{password}", endpoints=member.endpoint, check=False)
            self.assertEqual(done.returncode == 0, right, done.stderr)

    def test_a_jwt_from_before_a_new_password_stays_revoked(self):
        member = self.moved(jwt_flag(self.folder / "wal/jwt.crt"))
        old, new = (self.folder / "wal/tokens").read_text().split()
        Client(member, new).do("KV/Put", "k")
        for method in "KV/Range", "KV/Put":
            self.assertEqual(Client(member, old).ask(method, "k"), INVALID)

    def test_a_restore_warns_about_keys_of_the_v2_api(self):
        def warnings(source):
            return snapshot("restore", self.folder / source, "--data-dir", tempfile.mkdtemp(dir=self.folder)).stderr

        for source in "wal", "snap", "wal/member/snap/db":
            self.assertIn("have written keys to this etcd with the v2 API", warnings(source))
        for file in *self.folder.glob("*/member/wal/*.wal"), *self.folder.glob("*/member/snap/*.snap"):
            file.write_bytes(file.read_bytes().replace(b"/1/network", b"/0/network"))  # etcd's own keys are below /0.
        self.assertNotIn("v2 API", warnings("wal") + warnings("snap"))
        shutil.rmtree(self.folder / "wal/member/wal")  # etcd's --wal-dir may name another place.
        self.assertIn("cannot check whether this etcd has keys of the v2 API", warnings("wal"))


class BadInputTest(MoveCase):
    def check_refused(self, file, pattern, *flags):
        done = snapshot("restore", file, "--data-dir", self.folder / "new", *flags, check=False)
        self.assertEqual(done.returncode, 1, done.stdout)
        self.assertRegex(done.stderr, pattern)
        self.assertFalse((self.folder / "new").exists())

    def test_damaged_files(self):
        whole = self.backup().read_bytes()
        file = self.folder / "bad"
        without_leaves = bytearray(whole[:-32])
        for page in range(2 * PAGE, len(without_leaves), PAGE):
            without_leaves[page + 8] = 0x55
        for content, pattern in [
            (whole[:-1], "is cut off"),
            (whole[:3 * PAGE], "is cut off: it has 12288 bytes, but its meta page announces"),
            (whole[:-500] + bytes([whole[-500] ^ 1]) + whole[-499:], "its SHA-256 is"),
            (without_leaves, r"is damaged at page \d+: it is neither a branch nor a leaf"),
            (without_leaves + hashlib.sha256(without_leaves).digest(), r"is damaged at page \d+"),
            (whole[:40] + bytes(2 * PAGE) + whole[40 + 2 * PAGE:-32], "neither this meta page nor the next one"),
        ]:
            with self.subTest(pattern=pattern):
                file.write_bytes(content)
                self.check_refused(file, pattern)

    def test_the_directory_of_a_running_etcd(self):
        directory = self.etcd_directory(self.folder / "etcd")
        with (directory / "member/snap/db").open("rb") as database:
            fcntl.flock(database, fcntl.LOCK_EX)
            self.check_refused(directory, "is in use by a running etcd")
            self.check_refused(database.name, "is in use by a running etcd")

    def test_a_directory_that_is_not_empty(self):
        directory = self.etcd_directory(self.folder / "etcd")
        before = files_below(directory)
        self.assertIn("is not empty", snapshot("restore", directory, "--data-dir", directory, check=False).stderr)
        self.assertEqual(files_below(directory), before)

    def test_kvd_does_not_start_empty_while_a_backup_is_being_received(self):
        with single() as kvd:
            member = kvd.members[0]
            with subprocess.Popen([BIN / "kvctl", "snapshot", "restore", "-", "--data-dir", member.data_dir],
                                  stdin=subprocess.PIPE, stderr=subprocess.DEVNULL):
                await_condition("kvctl to receive", (member.data_dir / "restore.download").exists)
                member.start()
                self.assertEqual(member.await_exit(), 1)

    def test_a_disk_without_room(self):
        small = self.folder / "small"
        small.mkdir()
        prefix = with_mounts(self, f"mount -t tmpfs -o size=8k tmpfs {small}")
        done = run(*prefix, "sh", "-c", f'"$@"; ls {small}', "-", BIN / "kvctl", "snapshot", "restore", self.backup(),
                   "--data-dir", small / "a/b")
        self.assertRegex(done.stderr, "needs about 1 MiB, but the disk of .* has only 0 MiB free")
        self.assertEqual(done.stdout, "")

    def test_commands_for_the_other_format_say_so(self):
        self.assertIn("is a file of etcd", snapshot("status", self.backup(), check=False).stderr)
        out = self.folder / "out"
        self.assertIn("is a file of etcd", snapshot("convert", self.backup(), "--to=etcd", out, check=False).stderr)
        out.write_text("precious")
        self.assertIn("exists already", snapshot("convert", out, "--to=etcd", out, check=False).stderr)
        self.assertIn("is not a backup", snapshot("convert", out, "--to=etcd", self.folder / "x", check=False).stderr)
        self.assertEqual(list(self.folder.glob("x*")), [])
        self.assertIn("add --follow", snapshot("restore", "https://etcd:2379", check=False).stderr)


class FollowTest(MoveCase):
    """The source is a kvd here. round_trip_test.py follows each etcd."""

    def follow(self, store, member, *other_stores):
        endpoints = ",".join(each.endpoint for each in (store, *other_stores))
        self.log = self.folder / "log"
        with self.log.open("w") as output:
            follower = subprocess.Popen([BIN / "kvctl", "snapshot", "restore", endpoints, "--follow", *store.flags(),
                                         f"--data-dir={member.data_dir}"], stdout=output, stderr=output)
        self.addCleanup(follower.kill)
        return follower

    def await_following(self, follower, times=1, meanwhile=lambda: None):
        def follows():
            meanwhile()
            self.assertIsNone(follower.poll(), self.log.read_text())
            return self.log.read_text().count("Following the changes") >= times

        await_condition("kvctl to follow", follows)

    def finish(self, follower):
        follower.send_signal(signal.SIGINT)
        return follower.wait()

    def test_the_restore_ends_at_the_revision_of_the_source(self):
        with single() as old, single() as new:
            source = started(old.members[0])
            writer = fill(source, seed=1, steps=50)
            writer.compacts = False
            follower = self.follow(source, new.members[0])
            self.await_following(follower, meanwhile=writer.step)
            for _ in range(100):
                writer.step()
            source.call("kv/compaction", revision=writer.compacted + 2)
            self.assertEqual(self.finish(follower), 0, self.log.read_text())
            self.assertEqual(list(new.members[0].data_dir.iterdir()), [new.members[0].data_dir / "restore"])
            copy = started(new.members[0])
            assert_same(answers(copy), answers(source), "the copy")

    def test_it_starts_again_if_a_compaction_overtakes_the_watch(self):
        with single() as old, single() as new:
            source = started(old.members[0])
            follower = self.follow(source, new.members[0])
            self.await_following(follower)
            follower.send_signal(signal.SIGSTOP)
            for _ in range(64):  # More than the connection and the member keep for a watcher.
                source.call("kv/put", key=b64("a"), value=b64(bytes(1 << 20)))
            source.call("kv/put", key=b64("a"))
            source.call("kv/put", key=b64("b"))
            source.call("kv/compaction", revision=source.revision())
            follower.send_signal(signal.SIGCONT)
            self.await_following(follower, times=2)
            self.assertIn("compacted changes before they were received; starting again", self.log.read_text())
            self.assertEqual(self.finish(follower), 0, self.log.read_text())
            assert_same(answers(started(new.members[0])), answers(source), "the copy")

    def test_it_does_not_join_two_histories_of_one_cluster(self):
        for later_puts in 0, 1, 3:  # The second history is shorter, as long, or longer.
            with self.subTest(later_puts=later_puts), single() as old, single() as new:
                member = old.members[0]
                started(member).call("kv/put", key=b64("both"))
                member.stop()
                shutil.copytree(member.data_dir, old.folder / "copy")
                source = started(member)
                source.call("kv/put", key=b64("lost"))
                follower = self.follow(source, new.members[0])
                self.await_following(follower)
                follower.send_signal(signal.SIGSTOP)
                member.kill()
                shutil.rmtree(member.data_dir)
                (old.folder / "copy").rename(member.data_dir)
                source = started(member)
                for _ in range(later_puts):
                    source.call("kv/put", key=b64("later"))
                follower.send_signal(signal.SIGCONT)
                self.await_following(follower, times=2)
                self.assertIn("the connection to the source was lost; starting again", self.log.read_text())
                self.assertEqual(self.finish(follower), 0, self.log.read_text())
                assert_same(answers(started(new.members[0])), answers(source), "the copy")

    def test_it_does_not_take_the_leases_of_another_endpoint(self):
        with single() as old, single() as other, single() as new:
            stores = started(old.members[0]), started(other.members[0])
            other.members[0].kill()
            follower = self.follow(stores[0], new.members[0], stores[1])
            self.await_following(follower)
            started(other.members[0])
            old.members[0].process.send_signal(signal.SIGSTOP)  # The watch stays open.
            follower.send_signal(signal.SIGINT)
            await_condition("a timeout", lambda: follower.poll() is not None or "trying again" in self.log.read_text())
            old.members[0].kill()
            self.assertEqual(follower.wait(), 1, self.log.read_text())

    def test_it_starts_again_if_the_download_is_cut(self):
        with single() as old, single() as new:
            source = started(old.members[0])
            source.call("kv/put", key=b64("large"), value=b64(os.urandom(1 << 20)))
            with proxy_that_cuts_once(old.members[0].client_port, after_bytes=1 << 19) as source.endpoint:
                follower = self.follow(source, new.members[0])
                self.await_following(follower)
                self.assertEqual(self.finish(follower), 0, self.log.read_text())
            self.assertRegex(self.log.read_text(), "(?s)starting again.*Restored 1 keys")

    def test_sigterm_cancels_it_and_no_second_restore_runs_beside_it(self):
        with single() as old, single() as new:
            follower = self.follow(started(old.members[0]), new.members[0])
            self.await_following(follower)
            second = snapshot("restore", self.backup(), "--data-dir", new.members[0].data_dir, check=False)
            self.assertIn("another restore", second.stderr)
            follower.terminate()
            self.assertEqual(follower.wait(), -signal.SIGTERM)
            new.members[0].start()
            self.assertEqual(new.members[0].await_exit(), 1)

    def test_it_refuses_to_finish_if_users_have_changed(self):
        with single() as old, single() as new:
            source = started(old.members[0])
            Writer(source, seed=1).add_users(enable=True)
            follower = self.follow(source, new.members[0])
            self.await_following(follower)
            source.call("auth/user/changepw", name="alice", password="another")
            self.assertEqual(self.finish(follower), 1)
            self.assertIn("users or roles have changed", self.log.read_text())
            new.members[0].start()
            self.assertEqual(new.members[0].await_exit(), 1)
            self.assertIn("interrupted restore", new.members[0].log())


class CompareTest(MoveCase):
    def test_it_names_each_difference(self):
        with single() as first, single() as second:
            stores = []
            for cluster in first, second:
                snapshot("restore", self.backup(), "--data-dir", cluster.members[0].data_dir, "--bump-revision=0")
                stores.append(started(cluster.members[0]))

            def compare(*flags):
                return kvctl("compare", first.endpoints, second.endpoints, ROOT, *flags, endpoints="unused:1", check=False)

            same = compare()
            self.assertEqual((same.returncode, same.stderr), (0, ""))
            revision = stores[0].revision()
            self.assertRegex(same.stdout, rf"^The stores are equal. Compared: \d+ keys at revision {revision}, ")

            for store, ttl, own in zip(stores, (1000, 2000), ("x/first", "x/second")):
                store.call("lease/grant", ID=10, TTL=ttl)
                store.call("kv/put", key=b64(own))
                store.call("kv/put", key=b64("x/both"), value=b64(own), lease=10 if ttl == 2000 else 0)
            stores[1].call("auth/role/add", name="new")
            stores[1].call("auth/user/grant", user="certificate", role="new")
            stores[1].call("kv/put", key=b64("x/later"))
            differs = compare()
            self.assertEqual(differs.returncode, 1)
            self.assertIn(f"its changes after revision {revision + 2} are not compared", differs.stderr)
            self.assertEqual(differs.stdout.splitlines()[:-1], [
                'key "x/both": different values of 7 and 8 bytes; lease 0 and a',
                'key "x/first": only in the first store',
                'key "x/second": only in the second store',
                "lease 000000000000000a: TTL 1000 s and TTL 2000 s",
                'user "certificate": roles [] and roles ["new"]',
                'role "new": only in the second store'])
            self.assertRegex(compare("--limit=1").stdout, r'^key "x/both".*\nThe stores have 6 differences; --limit=0 shows all')
            self.assertEqual(compare(f"--rev={revision}").returncode, 0)
            self.assertEqual(compare("--prefix=b/").returncode, 0)

            reverse = kvctl("compare", second.endpoints, first.endpoints, ROOT, "--prefix=b/", endpoints="unused:1", check=False)
            self.assertEqual(reverse.returncode, 1)
            self.assertIn(f"revisions {revision + 3} to {revision + 3}: only in the first store", reverse.stdout)

            stores[1].call("kv/compaction", revision=revision + 3)
            self.assertIn('key "x/later": only in the second store', compare().stdout)
            self.assertIn("the second store: etcdserver: authentication failed", compare("--dest-user=root:wrong").stderr)


if __name__ == "__main__":
    if os.environ.get("KVD_REWRITE"):
        for each in VERSIONS:
            record(each)
        record_directories()
    unittest.main()
