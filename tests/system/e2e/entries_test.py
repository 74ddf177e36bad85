"""No request stalls a member, or takes it above the chart's memory limit. The tests of memory need root."""

import pathlib
import re

import pytest

from kvdtest.cluster import await_condition, with_mounts
from kvdtest.metrics import metric
from kvdtest.users import Client

LIMIT = 1 << 30
PREFIX = {"key": "k", "range_end": "l"}


@pytest.fixture
def limited(new_cluster):
    """A client of a member that sees the chart's memory limit, and takes keys of any length."""
    # A comparison of the data would add to the peak, but only if the machine is slow enough to reach one.
    cluster = new_cluster(1, ["--compact-hash-check-time=1h"])
    (member,) = cluster.members
    files = "/sys/fs/cgroup/memory.max /sys/fs/cgroup/memory/memory.limit_in_bytes"
    mounts = f"mount -t tmpfs tmpfs /sys/fs/cgroup; mkdir /sys/fs/cgroup/memory; echo {LIMIT} | tee {files}"
    member.start(prefix=[*with_mounts(mounts), "env", "KVD_MAX_KEY_BYTES=2000000"])
    cluster.await_healthy()
    return Client(member)


def peak(member):
    return int(re.search(r"VmHWM:\s*(\d+)", pathlib.Path(f"/proc/{member.process.pid}/status").read_text())[1]) << 10


def repeat(client, method, **request):
    """On a slow disk, so many large writes can time out."""
    await_condition(method, lambda: not isinstance(client.ask(method, **request), str))


def compact(client):
    revision = client.do("KV/Put", key="z").header.revision
    client.member.cluster.kvctl("compaction", "--physical", str(revision), timeout="10m")


def test_many_comparisons_of_deleted_keys_cost_at_most_twice_as_much_as_writing_them(new_cluster):
    (member,) = new_cluster(1).start().members
    client = Client(member)
    for start in range(0, 20_000, 100):
        client.do("KV/Txn", success=[{"request_put": {"key": f"k{n}"}} for n in range(start, start + 100)])
    client.do("KV/DeleteRange", **PREFIX)
    compact(client)
    before = metric(member, "process_cpu_seconds_total")
    nested = [{"request_txn": {"compare": [PREFIX] * 60}}] * 50
    assert client.do("KV/Txn", success=[{"request_put": {"key": "a"}}, *nested]).succeeded
    assert metric(member, "process_cpu_seconds_total") - before < 2 * before


@pytest.mark.costly
@pytest.mark.no_sanitizers
def test_a_compaction_of_long_keys_fits_the_memory(limited):
    for n in range(180):
        key = b"k%03d" % n + bytes(1_500_000)
        repeat(limited, "KV/Put", key=key)
        repeat(limited, "KV/DeleteRange", key=key)
    compact(limited)
    assert peak(limited.member) < LIMIT


@pytest.mark.no_sanitizers
def test_deletions_of_long_keys_fit_the_memory(limited, stack):
    lease = limited.do("Lease/LeaseGrant", TTL=3600).ID
    for n in range(2 * 530):
        repeat(limited, "KV/Put", key=b"k%d/%04d" % (n % 2, n) + bytes(100_000), lease=lease)
    ranges = [{"key": f"k{n}/", "range_end": f"k{n}0"} for n in (0, 1)]
    for deletion in [stack.enter_context(limited.open("KV/DeleteRange", each)) for each in ranges]:
        assert "kvctl del --in-parts" in str(deletion.read_answer())
    assert limited.member.cluster.kvctl("del", "--in-parts", "--prefix", "k0/", timeout="10m").stdout == "530\n"
    limited.member.cluster.kvctl("lease", "revoke", f"{lease:x}", timeout="10m")
    assert limited.do("KV/Range", **PREFIX).count == 0
    assert peak(limited.member) < LIMIT


def test_a_key_above_the_limit_can_be_moved_read_and_deleted_but_not_put(new_cluster):
    old, new = new_cluster(1, ["--max-key-bytes=20000"]).start(), new_cluster(1)
    (member,), key = new.members, "k" * 16385
    old.kvctl("put", key, "v")
    old.kvctl("snapshot", "save", str(old.folder / "kvd.db"))
    old.kvctl("snapshot", "convert", str(old.folder / "kvd.db"), str(old.folder / "etcd.db"), "--to=etcd")
    warning = old.kvctl("snapshot", "restore", str(old.folder / "etcd.db"), f"--data-dir={member.data_dir}").stderr
    client = Client(new.start().members[0])
    refusal = client.ask("KV/Put", key=key)
    assert "16385 bytes, limit 16384" in refusal and "--max-key-bytes" in refusal
    assert client.ask("KV/Txn", failure=[{"request_txn": {"success": [{"request_put": {"key": key}}]}}]) == refusal
    client.do("KV/Put", key=key[1:])
    assert client.do("KV/Range", key=key).kvs[0].value == b"v"
    assert client.do("KV/DeleteRange", key=key).deleted == 1
    member.stop()
    member.start(re.search(r"--max-key-bytes=\d+", warning)[0])
    new.await_healthy()
    client.do("KV/Put", key=key)
