"""Changes what the paths of kvd's directories name while kvd uses them. The other directory must never suffer.

The random tests print their seed, and KVD_SEED=N repeats its choices. The timing differs from run to run.
"""

import base64
import contextlib
import ctypes
import json
import os
import random
import re
import shutil
import signal
import subprocess
import sys
import time

import pytest

from kvdtest.backups import flags as backup_flags
from kvdtest.cluster import await_condition, fetch
from kvdtest.load import Load, assert_acknowledged, write_new_keys
from kvdtest.programs import alias
from kvdtest.releases import await_restorable
from kvdtest.stores import QUICK_ELECTION

CHANGED = "the data directory has changed"
WAITS = "To start empty instead"
LIBC = ctypes.CDLL(None, use_errno=True)


def contents(folder):
    return {path.relative_to(folder): path.is_file() and path.read_bytes() for path in folder.rglob("*")}


def exchange(first, second):
    """Swaps two paths atomically."""
    at_cwd, rename_exchange = -100, 2
    assert LIBC.renameat2(at_cwd, bytes(first), at_cwd, bytes(second), rename_exchange) == 0, ctypes.get_errno()


def await_status(cluster, words):
    def reported():
        status = cluster.kvctl("status", check=False)
        return words in status.stdout + status.stderr

    await_condition(words, reported)


def require_mounts():
    if subprocess.run(["unshare", "--mount", "true"], capture_output=True).returncode != 0:
        pytest.skip("cannot mount over a directory (needs root)")


# Each way makes `path` name the directory `other` for a while, and yields where that directory is meanwhile.


@contextlib.contextmanager
def swap(path, other):
    exchange(path, other)
    yield path
    exchange(path, other)


@contextlib.contextmanager
def mount(path, other):
    subprocess.run(["mount", "--bind", other, path], check=True)
    try:
        yield path
    finally:
        subprocess.run(["umount", "--lazy", path], check=True)


@contextlib.contextmanager
def link(path, other):
    pointer = other.with_name("link")
    pointer.symlink_to(other)
    with swap(path, pointer):
        yield other
    pointer.unlink()


@contextlib.contextmanager
def swap_parent(path, other):
    parent = other.with_name("parent")
    parent.mkdir()
    other.rename(parent / path.name)
    with swap(path.parent, parent):
        yield path
    (parent / path.name).rename(other)
    parent.rmdir()


@contextlib.contextmanager
def locked(data_dir):
    """Holds the lock of a data directory in another process, because reading the file would release ours."""
    script = "import fcntl, sys; f = open(sys.argv[1], 'r+'); fcntl.lockf(f, fcntl.LOCK_EX); print(flush=True); input()"
    lock = min(data_dir.rglob("LOCK"), key=lambda path: len(path.parts))
    with subprocess.Popen([sys.executable, "-c", script, lock], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as child:
        child.stdout.readline()
        try:
            yield
        finally:
            child.kill()


def pause(rng, seconds_max):
    """Picks the moment of a change. Any moment is valid, so a slow machine only shifts the distribution."""
    time.sleep(seconds_max * rng.random() ** 2)


def seeds(count):
    if "KVD_SEED" in os.environ:
        return [int(os.environ["KVD_SEED"])]
    first = int(os.environ.get("KVD_FIRST_SEED", 1))
    return range(first, first + count)


DATA_CASES = [(swap, ""), (mount, ""), (link, ""), (swap_parent, ""), (swap, "member"), (mount, "member")]


def change_data_directory(new_cluster, seed):
    """Replaces a single member's data directory, or a part of it, at a random point of each phase of its life."""
    way, part = DATA_CASES[seed % len(DATA_CASES)]
    if way is mount:
        require_mounts()
    print(f"KVD_SEED={seed} way={way.__name__} part={part!r}")
    rng = random.Random(seed)
    cluster = new_cluster(1, QUICK_ELECTION)
    (member,) = cluster.members
    data, other = member.folder / "volume/data", member.folder / "other"
    if part == "member" or rng.random() < 0.5:  # In etcd's layout, member/ holds all of kvd's files.
        cluster.program = alias("etcd")
    cluster.flags += [f"--data-dir={data}", "--peer-auto-tls"]
    cluster.peer_scheme = "https"
    # Both directories have the same history, so their files have the same names.
    cluster.start().kvctl("put", "k", "other")
    member.stop()
    data.rename(other)
    cluster.start().kvctl("put", "k", "own")
    member.stop()
    before = contents(other / part)

    def flush(_):  # This creates, renames and deletes files.
        return cluster.kvctl("snapshot", "save", str(member.folder / "saved.db"), check=False, timeout="1s")

    writer, flusher = write_new_keys(cluster), Load(flush, cluster=cluster, pause=0.05)
    with locked(other):  # So a restarted kvd cannot rightfully take the other directory over.
        for phase in "startup", "operation", "shutdown":
            member.start()
            if phase != "startup":
                cluster.await_healthy()
            changes = member.log().count(CHANGED)
            if phase == "shutdown":
                member.signal(signal.SIGTERM)
            pause(rng, {"startup": 0.3, "operation": 0.3, "shutdown": 0.03}[phase])
            with way(data / part, other / part) as now:
                if phase == "operation" and rng.random() < 0.5:
                    member.await_log(CHANGED, times=changes + 1)
                pause(rng, 0.3)
                if phase != "shutdown":
                    member.signal(signal.SIGTERM)
                assert member.await_exit() in (0, -signal.SIGTERM), phase
                assert contents(now) == before, phase
    flusher.finish()
    acknowledged = writer.finish()
    assert cluster.start().kvctl("get", "k").stdout == "own"
    assert_acknowledged(cluster, acknowledged)
    member.stop()


@pytest.mark.parametrize("seed", seeds(len(DATA_CASES)))
def test_another_directory_at_the_data_path_never_changes(new_cluster, seed):
    change_data_directory(new_cluster, seed)


@pytest.mark.long
@pytest.mark.mounts
@pytest.mark.parametrize("seed", seeds(200))
def test_many_changes_of_the_data_directory(new_cluster, seed):
    change_data_directory(new_cluster, seed)


@pytest.mark.parametrize("way", [mount, swap])
def test_members_that_booted_without_their_volumes_serve_the_real_data_once_they_are_mounted(new_cluster, stack, way):
    if way is mount:
        require_mounts()
    cluster = new_cluster(3, QUICK_ELECTION).start()
    cluster.kvctl("put", "k", "real")
    for member in cluster.members:
        member.stop()
        member.data_dir.rename(member.folder / "volume")
    cluster.start().kvctl("put", "k", "interim")

    def value(member):
        return cluster.kvctl("get", "k", "--consistency=s", endpoints=member.endpoint, check=False, timeout="1s").stdout

    # The first member is left alone, and meets the interim cluster. The operator restarts the others at once.
    first, *others = cluster.members
    stack.enter_context(way(first.data_dir, first.folder / "volume"))
    await_condition("the real data", lambda: value(first) == "real")
    for member in others:
        before = contents(member.folder / "volume")
        stack.enter_context(way(member.data_dir, member.folder / "volume"))
        with locked(member.data_dir):
            assert member.stop() == 0
        assert contents(member.data_dir) == before
        member.start()
    cluster.await_healthy()
    assert [value(member) for member in cluster.members] == ["real"] * 3
    for member in cluster.members:
        assert member.stop() == 0


@pytest.mark.core
def test_a_member_waits_while_its_directory_is_gone_and_starts_empty_only_when_restarted(new_cluster):
    cluster = new_cluster(1, QUICK_ELECTION)
    (member,) = cluster.members
    volume = member.folder / "volume"
    cluster.start().kvctl("put", "k", "v")
    member.data_dir.rename(volume)
    member.await_log(WAITS)
    assert not member.data_dir.exists()

    # The remains of a failed start are no data, and the wait survives another restart.
    (member.folder / "remains/member/kvd").mkdir(parents=True)
    (member.folder / "remains/member/kvd/LOCK").touch()
    before = contents(member.folder / "remains")
    (member.folder / "remains").rename(member.data_dir)
    member.await_log(WAITS, times=2)
    await_status(cluster, WAITS)
    probes = {"/livez": 200, "/health?serializable=true": 200, "/health": 503, "/readyz": 503}
    assert {path: fetch(member, path)[0] for path in probes} == probes
    assert contents(member.data_dir) == before

    exchange(member.data_dir, volume)
    cluster.await_healthy()
    assert cluster.kvctl("get", "k").stdout == "v"

    member.data_dir.rename(member.folder / "away")
    member.await_log(WAITS, times=3)
    assert member.stop() == 0
    assert cluster.start().kvctl("get", "k", "--count-only").stdout == "0\n"


@pytest.mark.parametrize("part", ["", "member"])
def test_a_member_keeps_the_last_copy_when_its_directory_is_deleted_and_created_again(new_cluster, part):
    cluster = new_cluster(1, QUICK_ELECTION).start()
    (member,) = cluster.members
    cluster.kvctl("put", "k", "precious")
    member.signal(signal.SIGSTOP)
    shutil.rmtree(member.data_dir / part)
    (member.data_dir / part).mkdir()
    member.signal(signal.SIGCONT)
    member.await_log(f"kvctl export|{CHANGED}")
    assert CHANGED not in member.log()
    exported = cluster.kvctl("export", "--skip-unreadable", check=False).stdout
    assert base64.b64decode(json.loads(exported)["value"]) == b"precious"
    assert not list((member.data_dir / part).iterdir())
    member.kill()


@pytest.mark.parametrize("way", [mount, swap])
def test_a_member_does_not_return_by_itself_to_the_data_under_its_volume(new_cluster, way):
    if way is mount:
        require_mounts()
    cluster = new_cluster(1, QUICK_ELECTION).start()
    (member,) = cluster.members
    cluster.kvctl("put", "k", "real")
    member.stop()
    volume = member.data_dir.rename(member.folder / "volume")
    cluster.start().kvctl("put", "k", "interim")

    def value():
        return cluster.kvctl("get", "k", check=False, timeout="1s").stdout

    for times in 1, 2:
        with way(member.data_dir, volume):
            await_condition("the real data", lambda: value() == "real")
        member.await_log("To use the outdated files instead", times=times)
        await_status(cluster, "Mount the volume again")
    assert member.stop() == 0

    member.start()
    assert member.await_exit() == 1
    with way(member.data_dir, volume):
        cluster.start()
        assert value() == "real"
        assert member.stop() == 0
    os.remove(re.findall(r"cannot start: .* delete (\S+)", member.log())[-1])
    assert cluster.start().kvctl("get", "k").stdout == "interim"


def test_files_under_an_empty_volume_are_abandoned_unless_it_is_unmounted_again(new_cluster):
    require_mounts()
    cluster = new_cluster(1, QUICK_ELECTION).start()
    (member,) = cluster.members
    cluster.kvctl("put", "k", "hidden")
    (volume := member.folder / "volume").mkdir()
    with mount(member.data_dir, volume):
        member.await_log(WAITS)
    cluster.await_healthy()
    assert member.stop() == 0
    assert cluster.start().kvctl("get", "k").stdout == "hidden"

    with mount(member.data_dir, volume):
        member.await_log(WAITS, times=2)
        assert member.stop() == 0
        cluster.start().kvctl("put", "k", "new")
        assert member.stop() == 0
    member.start()
    assert member.await_exit() == 1
    assert "outdated files" in member.log()
    member.start("--dry-run")
    assert member.await_exit() == 1
    assert member.log().count("refuse: ") == 1


def test_a_new_data_directory_may_be_named_with_a_trailing_dot(new_cluster, folder):
    cluster = new_cluster(1, [*QUICK_ELECTION, f"--data-dir={folder}/new/././"]).start()
    cluster.kvctl("put", "k", "v")
    assert (folder / "new/identity").exists()


def test_files_that_are_moved_into_the_directory_of_a_blank_member_are_used(new_cluster):
    cluster = new_cluster(2, QUICK_ELECTION).start()
    cluster.kvctl("put", "k", "v")
    member, other = cluster.members
    for each in cluster.members:
        each.stop()
    volume = member.data_dir.rename(member.folder / "volume")
    member.start()
    await_condition("a blank identity", (member.data_dir / "identity").exists)
    member.signal(signal.SIGSTOP)
    for name in "identity", "member":
        (volume / name).rename(member.data_dir / name)
    member.signal(signal.SIGCONT)
    member.await_log(CHANGED)
    other.start()
    cluster.await_healthy()
    assert cluster.kvctl("get", "k").stdout == "v"


def change_backup_and_log_directories(new_cluster, seed):
    way = [swap_parent, swap, mount][seed % 3]
    if way is mount:
        require_mounts()
    print(f"KVD_SEED={seed} way={way.__name__}")
    rng = random.Random(seed)
    cluster = new_cluster(1, QUICK_ELECTION)
    (member,) = cluster.members
    store, logs = member.folder / "share/backup", member.folder / "var/logs"
    other_store, other_logs = member.folder / "old-backup", member.folder / "other/logs"
    for folder in logs, other_logs:
        folder.mkdir(parents=True)
    cluster.flags += backup_flags(f"file://{store}", verify="1s")
    cluster.flags += [f"--log-outputs=stderr,{logs}/kvd.log", f"--enable-log-rotation={seed % 2 == 1}".lower()]

    def back_up(value):
        revision = json.loads(cluster.kvctl("put", "k", value, "-w=json").stdout)["header"]["revision"]
        await_restorable(cluster, revision)

    # An old copy of the same backup is the hardest case, because its objects have the same names.
    cluster.start()
    back_up("copied")
    member.stop()
    shutil.copytree(store, other_store)
    if rng.random() < 0.3:  # An empty mount point.
        shutil.rmtree(other_store)
        other_store.mkdir()
    before = contents(other_store)
    (other_logs / "kvd.log").write_text("earlier\n")
    (other_logs / "kvd.1.log").write_text("rotated\n")

    cluster.start()
    back_up("newer")
    writer = write_new_keys(cluster)
    pause(rng, 0.5)
    with way(store, other_store) as now:
        await_status(cluster, "a different directory")
        assert contents(now) == before
    writer.finish()
    back_up("after its return")

    with way(store, other_store) as now, way(logs, other_logs) as logs_now:
        pause(rng, 0.2)
        cluster.kvctl("put", "k", "for the last upload")
        assert member.stop() == 0
        assert contents(now) == before
        text = (logs_now / "kvd.log").read_text()
        assert text.startswith("earlier\n") and "stopped" in text
        assert (logs_now / "kvd.1.log").read_text() == "rotated\n"


@pytest.mark.parametrize("seed", seeds(2))
def test_a_backup_stays_out_of_another_directory_and_a_log_only_appends_there(new_cluster, seed):
    change_backup_and_log_directories(new_cluster, seed)


@pytest.mark.long
@pytest.mark.mounts
@pytest.mark.parametrize("seed", seeds(30))
def test_many_changes_of_the_backup_and_log_directories(new_cluster, seed):
    change_backup_and_log_directories(new_cluster, seed)


def test_a_backup_continues_in_a_complete_copy_of_its_directory(new_cluster, folder):
    cluster = new_cluster(1, [*QUICK_ELECTION, *backup_flags(f"file://{folder}/backup")]).start()
    (member,) = cluster.members
    await_restorable(cluster, 1)
    member.signal(signal.SIGSTOP)
    exchange(shutil.copytree(folder / "backup", folder / "copy"), folder / "backup")
    member.signal(signal.SIGCONT)
    await_restorable(cluster, json.loads(cluster.kvctl("put", "k", "v", "-w=json").stdout)["header"]["revision"])
