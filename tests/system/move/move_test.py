"""Tests the move from etcd to kvd and back, without an etcd.

files/ has a small backup of each etcd from 3.4 to 3.7, and the answers that this etcd gave. It also
has two data directories of etcd 3.4 (record_directories).
As a program (with PYTHONPATH=tests), this file records them again. That needs each etcd in PATH.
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
import shutil
import signal
import socket
import socketserver
import subprocess
import tarfile
import tempfile
import threading

import pytest

from kvdtest.certificates import Authority
from kvdtest.cluster import await_condition, fetch, kvctl, with_mounts
from kvdtest.environment import BIN, clean_environment
from kvdtest.json_client import b64
from kvdtest.members import joiners
from kvdtest.programs import require_program
from kvdtest.stores import (
    PASSWORD,
    VERSIONS,
    RandomChanges,
    Store,
    answers,
    assert_same,
    files_below,
    fill,
    run,
    single,
    snapshot,
)
from kvdtest.users import INVALID, Client

FILES = pathlib.Path(__file__).resolve().parent / "files"
ROOT = f"--user=root:{PASSWORD}"
PAGE = 4096
LONG_PASSWORD = "0123456789" * 8


def record(version):
    with single(require_program("etcd", version)) as etcd:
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
            with single(require_program("etcd", "3.4")) as etcd:
                member, signer = etcd.members[0], Authority(etcd.folder / "ca").own
                run("openssl", "ec", "-in", signer.key, "-out", etcd.folder / "key")  # etcd 3.4 needs this format.
                store = started(
                    member, "--enable-v2", f"{jwt_flag(signer.cert)},priv-key={etcd.folder}/key,ttl=800000h", *flags
                )
                store.connection.ask("/v2/keys/network/config?value=x", method="PUT").read()
                RandomChanges(store, seed=1).add_users(enable=True)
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


def backup(folder, version="3.7"):
    file = folder / f"etcd-{version}.db"
    file.write_bytes(lzma.decompress((FILES / f"{file.name}.xz").read_bytes()))
    return file


def etcd_directory(folder, path):
    """The data directory of a stopped etcd."""
    (path / "member/snap").mkdir(parents=True)
    (path / "member/snap/db").write_bytes(backup(folder).read_bytes()[:-32])
    return path


def check_all_serve(cluster):
    await_condition(
        "three voters", lambda: cluster.kvctl("member", "list", ROOT, check=False).stdout.count(", false") == 3
    )
    for member in cluster.members:
        assert_same(answers(Store(member)), recorded(), member.name)


@pytest.mark.core
def test_everything_arrives_and_survives_the_way_back(folder):
    for version in VERSIONS:
        file = backup(folder, version)
        for trip in "there", "there again":
            with single() as kvd:
                done = snapshot("restore", file, "--data-dir", kvd.members[0].data_dir, "--bump-revision=0")
                assert done.stderr == "", (version, trip)
                assert f"Restored {newest(recorded(version))['count']} keys at revision" in done.stdout, (version, trip)
                store = started(kvd.members[0])
                assert_same(answers(store), recorded(version), "kvd")
                file = folder / f"{version} {trip}"
                snapshot("convert", store.save(kvd.folder / "kvd.db"), "--to", "etcd", file)
        assert file.read_bytes() == (folder / f"{version} there").read_bytes()


def test_a_member_streams_the_same_file_as_convert_writes(folder):
    with single() as kvd:
        member = kvd.members[0]
        snapshot("restore", backup(folder), "--data-dir", member.data_dir, "--bump-revision=0")
        snapshot("convert", started(member).save(folder / "kvd.db"), "--to", "etcd", folder / "converted.db")
        member.stop()
        streamed = started(member, "--snapshot-format=etcd").save(folder / "streamed.db")
    assert streamed.read_bytes() == (folder / "converted.db").read_bytes()


def test_by_default_the_revision_is_raised_and_the_history_is_compacted(folder):
    expected = newest(recorded())
    file, revisions = backup(folder), []
    for bump in [], ["--bump-revision=0"]:  # The second one restores the converted first one.
        with single() as kvd:
            snapshot("restore", file, "--data-dir", kvd.members[0].data_dir, *bump)
            store = started(kvd.members[0])
            revisions.append(store.revision())
            assert revisions[0] == revisions[-1] > int(expected["header"]) + 10**9
            assert store.call("kv/range", key="AA==", range_end="AA==")["kvs"] == expected["kvs"]
            assert "compacted" in store.ask("kv/range", key=b64("a"), revision=expected["header"])["error"]
            file = folder / f"converted{len(bump)}"
            snapshot("convert", store.save(kvd.folder / "kvd.db"), "--to", "etcd", file)


@pytest.mark.parametrize("count", [1, 3])
def test_the_file_may_be_restored_on_one_member_or_on_all(folder, new_cluster, count):
    cluster = new_cluster(3, flags=["--bcrypt-cost=4"])
    for member in cluster.members[:count]:
        snapshot("restore", backup(folder), "--data-dir", member.data_dir, "--bump-revision=0")
    for member in cluster.members:
        member.start()
    check_all_serve(cluster)


def test_restore_from_takes_a_file_of_etcd(folder):
    flags = [f"--restore-from={backup(folder)}", "--restore-bump-revision=0", "--initial-cluster-state=new"]
    with joiners(1, flags=flags) as cluster:
        assert_same(answers(started(cluster.members[0])), recorded(), "kvd")


def test_a_member_waits_for_a_backup_from_standard_input(folder):
    def send(member, file):
        with file.open("rb") as source:
            return snapshot(
                "restore",
                "-",
                "--bump-revision=0",
                stdin=source,
                check=False,
                env=os.environ | {"KVD_DATA_DIR": str(member.data_dir)},
            )

    with joiners(3, flags=["--restore-from=-", "--initial-cluster-state=new"]) as cluster:
        first, second, _ = cluster.members
        for member in cluster.members:
            member.start()
        first.await_log("waiting for a backup to create the cluster from")
        assert (fetch(first, "/startupz")[0], fetch(first, "/readyz")[0]) == (200, 503)
        assert "send the backup to the member whose log says" in send(second, backup(folder)).stderr
        cut = folder / "cut"
        cut.write_bytes(backup(folder).read_bytes()[: 3 * PAGE])
        assert "is truncated" in send(first, cut).stderr
        first.kill()
        first.start()
        first.await_log("waiting for a backup to create the cluster from", times=2)
        assert "now bootstrap the cluster" in send(first, backup(folder)).stdout
        check_all_serve(cluster)
        assert "is not empty" in send(first, backup(folder)).stderr
        assert list(first.data_dir.glob("restore*")) == []
        # The flag has no effect on a cluster that exists.
        first.kill()
        shutil.rmtree(first.data_dir)
        first.start()
        check_all_serve(cluster)


@pytest.fixture
def directories_of_etcd_34(folder):
    run("tar", "-C", folder, "-xf", FILES / "etcd-3.4-directories.tar.xz")


def moved(folder, stack, *flags):
    member = stack.enter_context(single()).members[0]
    snapshot("restore", folder / "wal", "--data-dir", member.data_dir)
    member.start(*flags)
    member.await_log("ready to serve")
    return member


@pytest.mark.usefixtures("directories_of_etcd_34")
def test_the_first_72_bytes_of_a_long_password_count(folder, stack):
    member = moved(folder, stack)
    for password, right in (LONG_PASSWORD, True), (LONG_PASSWORD[:72] + "x" * 999, True), (LONG_PASSWORD[:71], False):
        done = kvctl("get", "k", "--count-only", f"--user=root:{password}", endpoints=member.endpoint, check=False)
        assert (done.returncode == 0) == right, done.stderr


@pytest.mark.usefixtures("directories_of_etcd_34")
def test_a_jwt_from_before_a_new_password_stays_revoked(folder, stack):
    member = moved(folder, stack, jwt_flag(folder / "wal/jwt.crt"))
    old, new = (folder / "wal/tokens").read_text().split()
    Client(member, new).do("KV/Put", key="k")
    for method in "KV/Range", "KV/Put":
        assert Client(member, old).ask(method, key="k") == INVALID


@pytest.mark.usefixtures("directories_of_etcd_34")
def test_a_restore_warns_about_keys_of_the_v2_api(folder):
    def warnings(source):
        return snapshot("restore", folder / source, "--data-dir", tempfile.mkdtemp(dir=folder)).stderr

    for source in "wal", "snap", "wal/member/snap/db":
        assert "have written keys to this etcd with the v2 API" in warnings(source)
    for file in *folder.glob("*/member/wal/*.wal"), *folder.glob("*/member/snap/*.snap"):
        file.write_bytes(file.read_bytes().replace(b"/1/network", b"/0/network"))  # etcd's own keys are below /0.
    assert "v2 API" not in warnings("wal") + warnings("snap")
    shutil.rmtree(folder / "wal/member/wal")  # etcd's --wal-dir may name another place.
    assert "cannot check whether this etcd has v2 API keys" in warnings("wal")


def check_refused(folder, file, pattern, *flags):
    done = snapshot("restore", file, "--data-dir", folder / "new", *flags, check=False)
    assert done.returncode == 1, done.stdout
    assert re.search(pattern, done.stderr)
    assert not (folder / "new").exists()


def test_damaged_files(folder):
    whole = backup(folder).read_bytes()
    file = folder / "bad"
    without_leaves = bytearray(whole[:-32])
    for page in range(2 * PAGE, len(without_leaves), PAGE):
        without_leaves[page + 8] = 0x55
    for content, pattern in [
        (whole[:-1], "is truncated"),
        (whole[: 3 * PAGE], "is truncated: it has 12288 bytes, but its meta page specifies"),
        (whole[:-500] + bytes([whole[-500] ^ 1]) + whole[-499:], "its SHA-256 is"),
        (without_leaves, r"is corrupt at page \d+: it is neither a branch nor a leaf"),
        (without_leaves + hashlib.sha256(without_leaves).digest(), r"is corrupt at page \d+"),
        (whole[:40] + bytes(2 * PAGE) + whole[40 + 2 * PAGE : -32], "neither this meta page nor the next one"),
    ]:
        file.write_bytes(content)
        check_refused(folder, file, pattern)


def test_the_directory_of_a_running_etcd(folder):
    directory = etcd_directory(folder, folder / "etcd")
    with (directory / "member/snap/db").open("rb") as database:
        fcntl.flock(database, fcntl.LOCK_EX)
        check_refused(folder, directory, "is in use by a running etcd")
        check_refused(folder, database.name, "is in use by a running etcd")


def test_a_directory_that_is_not_empty(folder):
    directory = etcd_directory(folder, folder / "etcd")
    before = files_below(directory)
    assert "is not empty" in snapshot("restore", directory, "--data-dir", directory, check=False).stderr
    assert files_below(directory) == before


def test_kvd_does_not_start_empty_while_a_backup_is_being_received():
    with single() as kvd:
        member = kvd.members[0]
        with subprocess.Popen(
            [BIN / "kvctl", "snapshot", "restore", "-", "--data-dir", member.data_dir],
            stdin=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
        ):
            await_condition("kvctl to receive", (member.data_dir / "restore.download").exists)
            member.start()
            assert member.await_exit() == 1


def test_a_disk_without_room(folder):
    small = folder / "small"
    small.mkdir()
    prefix = with_mounts(f"mount -t tmpfs -o size=8k tmpfs {small}")
    done = run(
        *prefix,
        "sh",
        "-c",
        f'"$@"; ls {small}',
        "-",
        BIN / "kvctl",
        "snapshot",
        "restore",
        backup(folder),
        "--data-dir",
        small / "a/b",
    )
    assert re.search("needs about 1 MiB, but only 0 MiB of disk space is free", done.stderr)
    assert done.stdout == ""


def test_commands_for_the_other_format_say_so(folder):
    out = folder / "out"
    assert "already in etcd's format" in snapshot("convert", backup(folder), "--to=etcd", out, check=False).stderr
    out.write_text("precious")
    assert "already exists" in snapshot("convert", out, "--to=etcd", out, check=False).stderr
    assert "not a kvd or etcd backup" in snapshot("convert", out, "--to=etcd", folder / "x", check=False).stderr
    assert list(folder.glob("x*")) == []
    assert "add --follow" in snapshot("restore", "https://etcd:2379", check=False).stderr


# The source is a kvd here. round_trip_test.py follows each etcd.


def follow(folder, stack, store, member, *other_stores):
    endpoints = ",".join(each.endpoint for each in (store, *other_stores))
    with (folder / "log").open("w") as output:
        follower = subprocess.Popen(
            [
                BIN / "kvctl",
                "snapshot",
                "restore",
                endpoints,
                "--follow",
                *store.flags(),
                f"--data-dir={member.data_dir}",
            ],
            stdout=output,
            stderr=output,
        )
    stack.callback(follower.kill)
    return follower


def await_following(folder, follower, times=1, meanwhile=lambda: None):
    def follows():
        meanwhile()
        assert follower.poll() is None, (folder / "log").read_text()
        return (folder / "log").read_text().count("Following changes") >= times

    await_condition("kvctl to follow", follows)


def finish(follower):
    follower.send_signal(signal.SIGINT)
    return follower.wait()


@pytest.mark.core
def test_the_restore_ends_at_the_revision_of_the_source(folder, stack):
    with single() as old, single() as new:
        source = started(old.members[0])
        writer = fill(source, seed=1, steps=50)
        writer.compacts = False
        follower = follow(folder, stack, source, new.members[0])
        await_following(folder, follower, meanwhile=writer.step)
        for _ in range(100):
            writer.step()
        source.call("kv/compaction", revision=writer.compacted + 2)
        assert finish(follower) == 0, (folder / "log").read_text()
        assert list(new.members[0].data_dir.iterdir()) == [new.members[0].data_dir / "restore"]
        copy = started(new.members[0])
        assert_same(answers(copy), answers(source), "the copy")


def test_follow_starts_again_if_a_compaction_overtakes_the_watch(folder, stack):
    with single() as old, single() as new:
        source = started(old.members[0])
        follower = follow(folder, stack, source, new.members[0])
        await_following(folder, follower)
        follower.send_signal(signal.SIGSTOP)
        for _ in range(64):  # More than the connection and the member keep for a watcher.
            source.call("kv/put", key=b64("a"), value=b64(bytes(1 << 20)))
        source.call("kv/put", key=b64("a"))
        source.call("kv/put", key=b64("b"))
        source.call("kv/compaction", revision=source.revision())
        follower.send_signal(signal.SIGCONT)
        await_following(folder, follower, times=2)
        assert "compacted changes before they were received; starting over" in (folder / "log").read_text()
        assert finish(follower) == 0, (folder / "log").read_text()
        assert_same(answers(started(new.members[0])), answers(source), "the copy")


@pytest.mark.parametrize("later_puts", [0, 1, 3])
def test_follow_does_not_join_two_histories_of_one_cluster(folder, stack, later_puts):
    # The second history is shorter, as long, or longer.
    with single() as old, single() as new:
        member = old.members[0]
        started(member).call("kv/put", key=b64("both"))
        member.stop()
        shutil.copytree(member.data_dir, old.folder / "copy")
        source = started(member)
        source.call("kv/put", key=b64("lost"))
        follower = follow(folder, stack, source, new.members[0])
        await_following(folder, follower)
        follower.send_signal(signal.SIGSTOP)
        member.kill()
        shutil.rmtree(member.data_dir)
        (old.folder / "copy").rename(member.data_dir)
        source = started(member)
        for _ in range(later_puts):
            source.call("kv/put", key=b64("later"))
        follower.send_signal(signal.SIGCONT)
        await_following(folder, follower, times=2)
        assert "the connection to the source was lost; starting over" in (folder / "log").read_text()
        assert finish(follower) == 0, (folder / "log").read_text()
        assert_same(answers(started(new.members[0])), answers(source), "the copy")


def test_follow_does_not_take_the_leases_of_another_endpoint(folder, stack):
    with single() as old, single() as other, single() as new:
        stores = started(old.members[0]), started(other.members[0])
        other.members[0].kill()
        follower = follow(folder, stack, stores[0], new.members[0], stores[1])
        await_following(folder, follower)
        started(other.members[0])
        old.members[0].process.send_signal(signal.SIGSTOP)  # The watch stays open.
        follower.send_signal(signal.SIGINT)
        await_condition("a timeout", lambda: follower.poll() is not None or "retrying" in (folder / "log").read_text())
        old.members[0].kill()
        assert follower.wait() == 1, (folder / "log").read_text()


def test_follow_starts_again_if_the_download_is_cut(folder, stack):
    with single() as old, single() as new:
        source = started(old.members[0])
        source.call("kv/put", key=b64("large"), value=b64(os.urandom(1 << 20)))
        with proxy_that_cuts_once(old.members[0].client_port, after_bytes=1 << 19) as source.endpoint:
            follower = follow(folder, stack, source, new.members[0])
            await_following(folder, follower)
            assert finish(follower) == 0, (folder / "log").read_text()
        assert re.search("(?s)starting over.*Restored 1 keys", (folder / "log").read_text())


def test_sigterm_cancels_it_and_no_second_restore_runs_beside_it(folder, stack):
    with single() as old, single() as new:
        follower = follow(folder, stack, started(old.members[0]), new.members[0])
        await_following(folder, follower)
        second = snapshot("restore", backup(folder), "--data-dir", new.members[0].data_dir, check=False)
        assert "another restore" in second.stderr
        follower.terminate()
        assert follower.wait() == -signal.SIGTERM
        new.members[0].start()
        assert new.members[0].await_exit() == 1


def test_follow_refuses_to_finish_if_users_have_changed(folder, stack):
    with single() as old, single() as new:
        source = started(old.members[0])
        RandomChanges(source, seed=1).add_users(enable=True)
        follower = follow(folder, stack, source, new.members[0])
        await_following(folder, follower)
        source.call("auth/user/changepw", name="alice", password="another")
        assert finish(follower) == 1
        assert "users or roles changed" in (folder / "log").read_text()
        new.members[0].start()
        assert new.members[0].await_exit() == 1
        assert "interrupted restore" in new.members[0].log()


def test_compare_names_each_difference(folder):
    with single() as first, single() as second:
        stores = []
        for cluster in first, second:
            snapshot("restore", backup(folder), "--data-dir", cluster.members[0].data_dir, "--bump-revision=0")
            stores.append(started(cluster.members[0]))

        def compare(*flags):
            return kvctl("compare", first.endpoints, second.endpoints, ROOT, *flags, endpoints="unused:1", check=False)

        same = compare()
        assert (same.returncode, same.stderr) == (0, "")
        revision = stores[0].revision()
        assert re.search(rf"^The stores are equal. Compared: \d+ keys at revision {revision}, ", same.stdout)

        for store, ttl, own in zip(stores, (1000, 2000), ("x/first", "x/second")):
            store.call("lease/grant", ID=10, TTL=ttl)
            store.call("kv/put", key=b64(own))
            store.call("kv/put", key=b64("x/both"), value=b64(own), lease=10 if ttl == 2000 else 0)
        stores[1].call("auth/role/add", name="new")
        stores[1].call("auth/user/grant", user="certificate", role="new")
        stores[1].call("kv/put", key=b64("x/later"))
        differs = compare()
        assert differs.returncode == 1
        assert f"its changes after revision {revision + 2} are not compared" in differs.stderr
        assert differs.stdout.splitlines()[:-1] == [
            'key "x/both": different values of 7 and 8 bytes; lease 0 and a',
            'key "x/first": only in the first store',
            'key "x/second": only in the second store',
            "lease 000000000000000a: TTL 1000 s and TTL 2000 s",
            'user "certificate": roles [] and roles ["new"]',
            'role "new": only in the second store',
        ]
        assert re.search(
            r'^key "x/both".*\nThe stores have 6 differences; use --limit=0 to see all', compare("--limit=1").stdout
        )
        assert compare(f"--rev={revision}").returncode == 0
        assert compare("--prefix=b/").returncode == 0

        reverse = kvctl(
            "compare", second.endpoints, first.endpoints, ROOT, "--prefix=b/", endpoints="unused:1", check=False
        )
        assert reverse.returncode == 1
        assert f"revisions {revision + 3} to {revision + 3}: only in the first store" in reverse.stdout

        stores[1].call("kv/compaction", revision=revision + 3)
        assert 'key "x/later": only in the second store' in compare().stdout
        assert "the second store: etcdserver: authentication failed" in compare("--dest-user=root:wrong").stderr


if __name__ == "__main__":
    clean_environment()
    for each in VERSIONS:
        record(each)
    record_directories()
