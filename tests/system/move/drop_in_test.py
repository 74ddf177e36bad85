"""Tests kvd under the name etcd, and on the data directories of etcd (docs/migrate/from-etcd.md).

files/conversions.tar.xz has directories of each etcd from 3.4 to 3.7. As a program (with PYTHONPATH=tests), this
file records them again. That needs each etcd and etcdutl in PATH, and etcdctl 3.4.
"""

import fcntl
import json
import os
import pathlib
import re
import shlex
import shutil
import socket
import tempfile

import pytest

from kvdtest.cluster import SERVICE_USER, await_condition
from kvdtest.environment import BIN, clean_environment
from kvdtest.faults import DiskFaults, delete_under
from kvdtest.json_client import b64
from kvdtest.printed import blocks
from kvdtest.programs import alias, require_program
from kvdtest.stores import PASSWORD, VERSIONS, Store, answers, assert_same, files_below, fill, run, single, snapshot

FILES = pathlib.Path(__file__).resolve().parent / "files"
ARCHIVE = FILES / "conversions.tar.xz"
ROOT = f"--user=root:{PASSWORD}"
# A recorded directory cannot have free ports, so its members use sockets in the working directory.
PEERS = {name: f"unix://127.0.0.1:{name[1]}" for name in ("m1", "m2", "m3")}


def started(member, *flags):
    member.start(*flags)
    member.await_log("ready to serve|cannot start|^kvd: ")
    return Store(member)


def restore_on(program, file, name, directory):
    members = ",".join(f"{each}={url}" for each, url in PEERS.items())
    flags = [f"--name={name}", f"--initial-cluster={members}", f"--initial-advertise-peer-urls={PEERS[name]}"]
    run(program, "snapshot", "restore", file, f"--data-dir={directory}", *flags)


def record(version, folder):
    """alone: it once had a learner, and was killed while idle. pair, young-pair: it has a learner, which is in a Raft
    snapshot or only in the log. behind: its database lacks a write. m1 to m3: restored from the backup of `alone`."""
    with single(require_program("etcd", version)) as etcd:
        (member,) = etcd.members

        def keep(name, *flags):
            member.stop()
            shutil.copytree(member.data_dir, folder / name)
            return started(member, *flags)

        added = started(member).call("cluster/member/add", peerURLs=["http://127.0.0.1:1"], isLearner=True)
        fill(keep("young-pair", "--snapshot-count=20"), seed=int(version[-1]), steps=30)
        keep("pair").call("cluster/member/remove", ID=added["member"]["ID"])
        keep("older").call("kv/put", key=b64("last"))
        store = keep("behind")
        shutil.move(folder / "older/member/snap/db", folder / "behind/member/snap/db")
        shutil.rmtree(folder / "older")
        (folder / "answers.json").write_text(json.dumps(answers(store)))
        store.save(folder / "backup.db")
        store.call("maintenance/alarm")  # A health check does this, and it goes through the log.
        member.kill()
        shutil.copytree(member.data_dir, folder / "alone")
    for name in PEERS:
        program = require_program("etcdctl" if version == "3.4" else "etcdutl", version)
        restore_on(program, folder / "backup.db", name, folder / name)
    for file in folder.glob("*/member/*/*"):  # etcd preallocates its files.
        file.write_bytes(file.read_bytes()[: len(file.read_bytes().rstrip(b"\0")) // 2**18 * 2**18 + 2**18])


@pytest.fixture(scope="module")
def recorded(tmp_path_factory):
    folder = tmp_path_factory.mktemp("conversions")
    run("tar", "-C", folder, "--no-same-owner", "-xf", ARCHIVE)
    return folder


@pytest.fixture
def member(stack):
    """The only member of a cluster, called as etcd. It is not started yet."""
    return stack.enter_context(single(alias("etcd"))).members[0]


def check_data(store, source):
    assert_same(answers(store), json.loads((source / "answers.json").read_text()), "the store")


def refusal(member, *flags):
    before = files_below(member.data_dir)
    (member.folder / "log").write_text("")
    member.start(*flags)
    assert member.await_exit() != 0
    assert files_below(member.data_dir) == before
    return member.log()


def await_three_voters(cluster):
    await_condition(
        "three voters", lambda: cluster.kvctl("member", "list", ROOT, check=False).stdout.count(", false") == 3
    )


def test_the_name_etcd_brings_its_version_and_defaults(member):
    first, *rest = run(alias("etcd"), "--version").stdout.splitlines()
    assert first == "etcd Version: 3.7.3"
    assert "kvd" in rest[-1]
    member.start("--data-dir=", prefix=["env", "-C", member.folder])
    member.await_log("ready to serve")
    assert json.loads(member.log().splitlines()[0])["level"]
    assert os.listdir(member.folder / "m1.etcd") == ["member"]
    assert (member.folder / "m1.etcd").stat().st_mode & 0o777 == 0o700


def test_an_erasure_names_the_directory_of_etcd(recorded, member):
    shutil.copytree(recorded / VERSIONS[-1] / "alone", member.data_dir)
    started(member)
    member.cluster.kvctl("compaction", "2", ROOT)
    assert f"{member.data_dir}/member/etcd," in member.cluster.kvctl("erase", ROOT).stderr


def test_a_taken_peer_port_leaves_the_directory_to_etcd(recorded, member):
    shutil.copytree(recorded / VERSIONS[-1] / "alone", member.data_dir)
    with socket.create_server(("127.0.0.1", member.peer_port)):
        assert "peer port: " in refusal(member)


def test_the_password_of_bitnami_is_not_ignored(member, monkeypatch):
    monkeypatch.setenv("ETCD_ROOT_PASSWORD", PASSWORD)
    assert "set --auth-root-password-file" in refusal(member)
    (member.folder / "password").write_text(PASSWORD)
    assert started(member, f"--auth-root-password-file={member.folder}/password").token


@pytest.mark.parametrize("version", VERSIONS)
def test_the_directory_of_a_single_member_starts(recorded, member, version):
    shutil.copytree(recorded / version / "alone", member.data_dir)
    if os.geteuid() == 0:  # A compose file mounts a folder of its user, and runs etcd as root.
        os.chown(member.data_dir, SERVICE_USER, SERVICE_USER)
    flags = ["--initial-cluster-state=existing", f"--initial-cluster=m1={member.peer_url},gone=http://127.0.0.1:1"]
    store = started(member, *flags)
    check_data(store, recorded / version)
    run("diff", "-r", recorded / version / "alone/member", member.data_dir / "member/etcd")
    store.call("kv/put", key=b64("new"))
    member.kill()
    member.cluster.program = BIN / "kvd"
    assert started(member, *flags).call("kv/range", key=b64("new"))["kvs"]


@pytest.mark.parametrize("version", [*VERSIONS, "kvctl"])
def test_three_restored_machines_make_one_cluster(recorded, new_cluster, version):
    cluster, source = new_cluster(3), recorded / version.replace("kvctl", "3.7")
    for member in cluster.members:
        if version == "kvctl":
            restore_on(alias("etcdutl"), source / "backup.db", member.name, member.data_dir)
        else:
            shutil.copytree(source / member.name, member.data_dir)
        url = PEERS[member.name]
        alone = [f"--initial-cluster={member.name}={url}", f"--initial-advertise-peer-urls={url}"]
        for times in 1, 2:  # The list also counts after a restart.
            member.start(*alone, f"--listen-peer-urls={url}", prefix=["env", "-C", cluster.folder])
            member.await_log("contains a restored backup of", times)
            if times == 2 or member.name != "m1":
                break
            member.kill()
    await_three_voters(cluster)
    check_data(Store(cluster.members[2]), source)


@pytest.mark.parametrize("version", VERSIONS)
def test_a_directory_that_may_lack_writes_is_refused(recorded, member, version):
    for name, reason in ("pair", "other members"), ("young-pair", "other members"), ("behind", "log ends at entry"):
        shutil.rmtree(member.data_dir, ignore_errors=True)
        shutil.copytree(recorded / version / name, member.data_dir)
        assert reason in refusal(member)
    assert "snapshot restore" not in member.log()  # That advice would lose the write.


def test_the_refusal_prints_commands_that_move_the_data(recorded, new_cluster):
    cluster = new_cluster(3)
    cluster.program = alias("etcd")
    first = cluster.members[0]
    shutil.copytree(recorded / "3.7/pair", first.data_dir)
    restore, alone, *adding = map(shlex.split, re.findall(r"^    (.*)$", refusal(first), re.M))
    assert "may be missing the last 100 ms" in run(BIN / restore[0], *restore[1:]).stderr
    started(first, *alone)
    for member, add, flags in zip(cluster.members[1:], adding[::2], adding[1::2], strict=True):
        await_condition("a new member", lambda: run(BIN / add[0], *add[1:], ROOT, check=False).returncode == 0)
        started(member, *flags)
    await_three_voters(cluster)
    Store(first).call("kv/put", key=b64("last"))
    check_data(Store(cluster.members[2]), recorded / "3.7")


def test_a_failed_start_leaves_the_directory_to_etcd(recorded, member):
    shutil.copytree(recorded / "3.7/alone", member.data_dir)
    assert "missing.crt" in refusal(member, "--peer-cert-file=missing.crt", "--peer-key-file=missing.crt")
    with (member.data_dir / "member/snap/db").open("rb") as database:
        fcntl.flock(database, fcntl.LOCK_EX)
        assert "is in use by etcd" in refusal(member)
    wal = (member.data_dir / "member/wal").rename(member.folder / "wal")
    assert "is missing or incomplete" in refusal(member)
    (log,) = wal.glob("*.wal")
    intact = log.read_bytes()
    log.write_bytes(intact.replace(b"last", b"lost"))
    assert "is corrupt after entry" in refusal(member, f"--wal-dir={wal}")
    log.write_bytes(intact)
    check_data(started(member, f"--wal-dir={wal}"), recorded / "3.7")


def test_keys_of_the_v2_api_prevent_the_conversion_wherever_the_wal_is(member):
    run("tar", "-xf", FILES / "etcd-3.4-directories.tar.xz", "-C", member.folder)
    (member.folder / "wal").rename(member.data_dir)  # This directory has its v2 key only in the WAL.
    assert "v2 API" in refusal(member)
    wal = (member.data_dir / "member/wal").rename(member.folder / "wal")
    assert "v2 API" in refusal(member, f"--wal-dir={wal}")


def test_a_start_that_halts_leaves_the_directory_to_etcd(recorded, member):
    shutil.copytree(recorded / "3.7/alone", member.data_dir)
    before = files_below(member.data_dir)
    disk = DiskFaults(member)
    disk.begin("inaccessible", "identity")
    disk.start_member()
    member.await_log("HALTED")
    assert files_below(member.data_dir) == before
    disk.end("inaccessible")
    member.await_log("ready to serve")
    check_data(Store(member), recorded / "3.7")


def test_a_start_that_halts_does_not_bootstrap_once_the_data_of_etcd_is_gone(recorded, member):
    shutil.copytree(recorded / "3.7/alone", member.data_dir)
    disk = DiskFaults(member)
    disk.begin("inaccessible", "identity")
    disk.start_member()
    member.await_log("HALTED")
    (member.data_dir / "member").rename(member.folder / "volume")
    disk.end("inaccessible")
    member.await_log("To start empty instead")
    assert os.listdir(member.data_dir) == []


def test_etcd_has_run_on_a_directory_of_kvd(recorded, stack):
    (member,) = stack.enter_context(single()).members
    started(member).call("kv/put", key=b64("k"))
    member.stop()
    shutil.copytree(recorded / "3.7/alone", member.data_dir, dirs_exist_ok=True)
    assert "To keep kvd's data, move snap and wal out of it" in refusal(member)
    run("mv", "snap", "wal", member.folder, cwd=member.data_dir / "member")
    member.cluster.program = alias("etcd")
    assert started(member).revision() == 2


def test_a_script_replaces_the_folder_member(recorded, member):
    started(member).call("kv/put", key=b64("old"))
    member.stop()
    file = recorded / "3.7/backup.db"
    assert "not empty" in snapshot("restore", file, "--data-dir", member.data_dir, check=False).stderr
    assert run(alias("etcdutl"), "snapshot", "restore", file, "--wal-dir=wal", cwd=member.folder).stdout == ""
    run("sh", "-ec", "mv data/member data/member.old; mv default.etcd/member data/", cwd=member.folder)
    check_data(started(member), recorded / "3.7")
    member.stop()
    shutil.rmtree(member.data_dir / "member/kvd")
    assert "member away to start without data" in refusal(member)
    shutil.rmtree(member.data_dir / "member")
    assert started(member).revision() == 1


@pytest.mark.parametrize("program", ["etcdutl", "kvctl"])
def test_a_restore_that_is_copied_over_a_member_is_not_ignored(recorded, member, program):
    started(member).call("kv/put", key=b64("old"))
    member.stop()
    path = alias(program) if program == "etcdutl" else BIN / program
    run(path, "snapshot", "restore", recorded / "3.7/backup.db", "--data-dir=restored", cwd=member.folder)
    run("cp", "-a", "restored/.", member.data_dir, cwd=member.folder)
    member.start()
    assert member.await_exit() == 2
    shutil.rmtree(re.search(r"To keep the member, move (\S+/restore) aside", member.log())[1])
    (member.folder / "log").write_text("")
    assert started(member).revision() == 2


@pytest.mark.parametrize("left", ["wal/0.wal", "data/proxy"])
def test_a_member_does_not_start_empty_beside_the_remains_of_another(member, left):
    (member.folder / left).parent.mkdir()
    (member.folder / left).touch()
    flag = f"--wal-dir={member.folder}/wal"
    os.rename(re.search(r"without data, move (\S+) away", refusal(member, flag))[1], member.folder / "aside")
    (member.folder / "log").write_text("")
    assert started(member, flag).revision() == 1


def test_the_backup_of_a_restored_store_has_its_revision(recorded, member):
    snapshot("restore", recorded / "3.7/backup.db", "--data-dir", member.data_dir)
    store = started(member)
    status = snapshot("status", store.save(member.folder / "again.db"), "-w", "json")
    assert json.loads(status.stdout)["revision"] == store.revision() > 10**9


@pytest.mark.parametrize("name", ["kvd", "etcd"])
def test_a_removed_member_leaves_its_emptied_directory_empty(new_cluster, name):
    cluster = new_cluster(3)
    if name == "etcd":
        cluster.program = alias("etcd")
    leader = cluster.start().leader()
    member = next(each for each in cluster.members if each is not leader)
    # The raise of the machine version writes files, so the member must have applied it. The read waits for that.
    cluster.kvctl("get", "k", "--count-only", endpoints=member.endpoint)
    remove = ["member", "remove", f"{member.status()['header']['member_id']:x}"]
    delete_under(member, *member.data_dir.iterdir())
    await_condition(
        "the removal", lambda: not cluster.kvctl(*remove, endpoints=leader.endpoint, check=False).returncode
    )
    # If the member notices the loss of its files before its removal, it waits for them.
    await_condition("its end", lambda: member.exit_status() is not None or "To start empty" in member.log())
    member.stop()
    assert os.listdir(member.data_dir) == []


@pytest.mark.parametrize("version", VERSIONS)
def test_genuine_etcd_repairs_a_refused_directory_and_fails_on_a_converted_one(recorded, member, version):
    etcd, cluster = require_program("etcd", version), member.cluster
    shutil.copytree(recorded / version / "behind", member.data_dir)
    assert "write any key, stop etcd with SIGTERM" in refusal(member)
    cluster.program = etcd
    store = started(member)
    store.call("kv/put", key=b64("any"))
    expected = answers(store)
    member.stop()
    cluster.program = alias("etcd")
    assert_same(answers(started(member)), expected, "kvd")
    member.stop()
    cluster.program = etcd
    assert "not a directory" in refusal(member)
    run("sh", "-ec", blocks("docs/migrate/from-etcd.md", "Undo a drop-in conversion")[-1], cwd=member.data_dir)
    (member.data_dir / "proxy").touch()  # This file stops etcd during a conversion.
    assert "member and proxy" in refusal(member)
    (member.data_dir / "proxy").unlink()
    assert_same(answers(started(member)), expected, "etcd")


if __name__ == "__main__":
    clean_environment()
    with tempfile.TemporaryDirectory() as scratch:
        for each in VERSIONS:
            record(each, pathlib.Path(scratch, each))
        run("tar", "-C", scratch, "--exclude=*.tmp", "-cJf", ARCHIVE, *VERSIONS)
