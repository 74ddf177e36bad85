"""`kvctl erase` removes compacted values from all files, and waits for whoever still needs them."""

import contextlib
import os
import subprocess

import pytest

from kvdtest import backups
from kvdtest.cluster import await_condition, with_mounts
from kvdtest.environment import BIN
from kvdtest.load import assert_acknowledged, write_new_keys
from kvdtest.printed import blocks
from kvdtest.s3_servers import FakeS3
from kvdtest.users import Client


def files_with(markers, *folders):
    """LZ4 stores random bytes as they are, so this also finds them in compressed files. It looks for several
    pieces, because the end of a block or an accidental match may split one."""
    pieces = [marker[at : at + 12] for marker in markers for at in (0, 20, 40)]
    found = []
    for parent, _, names in (entry for folder in folders for entry in os.walk(folder)):
        for name in names:
            with contextlib.suppress(FileNotFoundError), open(f"{parent}/{name}", "rb") as file:
                content = file.read()
                found += [file.name] * any(piece in content for piece in pieces)
    return found


def plant(client, round=0):
    """Writes secrets of each size between values that stay, and returns the secrets."""
    markers = [os.urandom(size) for size in (60, 1030, 2000, 300_000)]
    for marker in markers:
        client.do("KV/Put", key=f"secret/{len(marker)}", value=marker)
        client.do("KV/Put", key=f"stays/{round}/{len(marker)}", value=os.urandom(len(marker)))
    return markers


def delete_and_compact(client):
    revision = client.do("KV/DeleteRange", key="secret/", range_end="secret0").header.revision
    client.do("KV/Compact", revision=revision)


def flush(member):
    member.cluster.kvctl("snapshot", "save", str(member.cluster.folder / "old.db"), endpoints=member.endpoint)


def await_wait(cluster, reason):
    await_condition(reason, lambda: reason in cluster.kvctl("erase", check=False, timeout="2s").stderr)


@pytest.mark.core
def test_no_file_has_an_erased_value(cluster):
    client, markers = Client(cluster.leader()), []
    client.do("Auth/RoleAdd", name="x" * 2000)  # This row shares a blob file with the first secrets.
    for round in range(2):
        markers += plant(client, round)
        for member in cluster.members:
            flush(member)
    markers += plant(client, 2)
    stays = client.do("KV/Range", key="stays/", range_end="stays0").kvs
    disks = [member.data_dir for member in cluster.members]
    assert {name.rpartition(".")[2] for name in files_with(markers, *disks)} == {"log", "sst", "blob"}
    assert "run `kvctl compaction --endpoints=" in cluster.kvctl("erase", check=False).stderr

    with write_new_keys(cluster) as load:
        script = blocks("docs/operate/security.md", "Erase a value")[0].replace("/app/password", "--prefix secret/")
        variables = {"PATH": f"{BIN}:{os.environ['PATH']}", "KVCTL_ENDPOINTS": cluster.members[0].endpoint}
        assert subprocess.check_output(["sh", "-ec", script], env=os.environ | variables).count(b"has erased") == 3
        assert not files_with(markers, *disks)
    for member in cluster.members:
        member.kill()
    cluster.start()
    assert_acknowledged(cluster, load.acknowledged)
    for member in cluster.members:
        assert client.at(member).do("KV/Range", key="stays/", range_end="stays0").kvs == stays
        flush(member)
        assert not files_with(markers, cluster.folder)


def test_it_needs_every_member_and_names_data_that_was_set_aside(cluster):
    client = Client(cluster.leader())
    markers = plant(client)
    absent = next(member for member in cluster.members if member is not client.member)
    absent.kill()
    delete_and_compact(client)
    assert f"member {absent.name} cannot be reached" in cluster.kvctl("erase", check=False).stderr
    with client.open("/kvd.v1.Admin/Erase", {}) as call:
        await_condition("the wait for the member", lambda: call.read_answer().awaited.startswith("member "))
    (absent.data_dir / "superseded-1").mkdir()
    absent.start()
    cluster.await_healthy()
    assert str(absent.data_dir / "superseded-1") in cluster.kvctl("erase").stderr
    assert not files_with(markers, cluster.folder)
    assert "installed a snapshot" not in absent.log()


@pytest.mark.parametrize("format, reason", [("kvd", "outgoing/backup-"), ("etcd", "a long read or download")])
def test_it_waits_for_a_download_and_does_not_delay_a_stop(new_cluster, format, reason):
    cluster = new_cluster(1, [f"--snapshot-format={format}"]).start()
    client = Client(cluster.members[0])
    markers = plant(client)
    for number in range(30):  # More than the buffers of the connection take.
        client.do("KV/Put", key=f"large/{number}", value=os.urandom(1 << 20))
    with client.open("Maintenance/Snapshot", {}) as download:
        download.read_answer()
        delete_and_compact(client)
        await_wait(cluster, reason)
        with client.open("/kvd.v1.Admin/Erase", {}):
            await_wait(cluster, "another erasure")
            assert client.member.stop() == 0
    cluster.start().kvctl("erase")
    assert not files_with(markers, cluster.folder)


def test_the_backup_loses_nothing_and_its_next_base_is_clean(new_cluster, stack, folder, s3_credentials):
    s3, key = stack.enter_context(FakeS3()), backups.new_key(folder / "key")
    cluster = new_cluster(1, backups.flags(s3.url, key)).start()
    client = Client(cluster.members[0])
    backups.write(cluster, "put", "k", "v")
    s3.fault = lambda request: (503, "ServiceUnavailable")
    markers = plant(client)
    revision = client.do("KV/Range", key="k").header.revision
    flush(client.member)
    delete_and_compact(client)
    await_wait(cluster, "continuous backup")
    s3.fault = lambda request: None
    cluster.kvctl("erase", timeout="2m")
    assert not files_with(markers, client.member.data_dir)
    assert backups.exported(s3.url, f"--key-file={key}", f"--to-revision={revision}")["secret/60"] == markers[0]

    backups.write(cluster, "put", "k", "w")
    bases = backups.chains(s3.url)[0]["bases"]
    backups.replace(key, backups.backup("key") + key.read_text())
    await_condition("a new base", lambda: backups.chains(s3.url)[0]["bases"] > bases)
    backups.backup("restore", s3.url, f"--key-file={key}", f"--data-dir={folder / 'restored'}")
    assert not files_with(markers, folder / "restored")


def test_it_fails_before_it_takes_the_room_for_writes(new_cluster):
    cluster = new_cluster(1)
    member = cluster.members[0]
    member.data_dir.mkdir()
    member.start(prefix=with_mounts(f"mount -t tmpfs -o size=1g tmpfs {member.data_dir}"))
    cluster.await_healthy()

    def resize(size):
        command = ["mount", "-o", f"remount,size={size}", member.data_dir]
        subprocess.run(["nsenter", "-m", "-t", str(member.process.pid), *command], check=True)

    client, disk = Client(member), f"/proc/{member.process.pid}/root{member.data_dir}"
    markers = plant(client)
    for number in range(10):
        client.do("KV/Put", key=f"large/{number}", value=os.urandom(1 << 20))
    flush(member)
    delete_and_compact(client)
    resize("36m")
    assert "not enough disk space to rewrite" in cluster.kvctl("erase", check=False).stderr
    assert files_with(markers, disk)
    resize("1g")
    cluster.kvctl("erase")
    assert not files_with(markers, disk)
