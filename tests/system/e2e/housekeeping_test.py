"""Tests that the data directory stays small, and survives a cleanup job."""

import pytest

from kvdtest.cluster import await_condition
from kvdtest.faults import remove_empty_folders
from kvdtest.users import Client


def allocated_bytes(folder):
    return sum(path.stat().st_blocks * 512 for path in folder.rglob("*"))


@pytest.mark.parametrize("snapshot_format", ["kvd", "etcd"])
def test_snapshots_and_erasing_need_no_empty_folders(new_cluster, snapshot_format):
    cluster = new_cluster(1, [f"--snapshot-format={snapshot_format}"]).start()
    member = cluster.members[0]
    cluster.kvctl("put", "k", "v")
    cluster.kvctl("put", "k", "w")
    cluster.kvctl("compaction", "3")
    assert "outgoing" in remove_empty_folders(member.data_dir)
    cluster.kvctl("snapshot", "save", str(member.folder / "snapshot"))
    cluster.kvctl("snapshot", "status", str(member.folder / "snapshot"))
    remove_empty_folders(member.data_dir)
    cluster.kvctl("erase")
    assert "directory has changed" not in member.log()


def test_a_crash_loop_does_not_fill_the_disk(new_cluster):
    cluster = new_cluster(1).start()
    member = cluster.members[0]
    cluster.kvctl("put", "k", "v")
    member.kill()
    before = allocated_bytes(member.data_dir)
    for starts in range(2, 27):
        member.start()
        member.await_log("ready to serve", times=starts)
        member.kill()
    assert allocated_bytes(member.data_dir) < before + (4 << 20)
    member.start()
    cluster.await_healthy()
    assert cluster.kvctl("get", "k").stdout == "v"


def test_snapshots_do_not_leave_a_file_each(new_cluster):
    cluster = new_cluster(1).start()
    member = cluster.members[0]
    client = Client(member)
    for number in range(100):
        client.do("KV/Put", key=f"k{number}", value="v" * 2000)  # It goes into a blob file.
        with client.open("Maintenance/Snapshot", {}) as call:
            call.read_answer()

    def count(kind):
        return len(list(member.data_dir.glob(f"member/state-*/*.{kind}")))

    await_condition("files to be merged", lambda: count("sst") < 60 and count("blob") < 32)
    assert [pair.value for pair in client.do("KV/Range", key="k", range_end="l").kvs] == [b"v" * 2000] * 100
    history = [client.do("KV/Range", key="k", range_end="l", revision=revision).count for revision in range(2, 102)]
    assert history == list(range(1, 101))
