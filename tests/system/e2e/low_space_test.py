"""Nearly full disks must not cost a cluster its quorum. These tests need root."""

import os
import shutil
import signal
import subprocess
import tempfile
import time

import pytest

from kvdtest.cluster import Holder, await_condition
from kvdtest.grpc_client import Connection
from kvdtest.metrics import metric
from kvdtest.protos import etcd
from kvdtest.space import NO_SPACE, small_disk
from kvdtest.users import Client

MIB = 1 << 20
LIMIT = "etcd_server_quota_backend_bytes"
HALTED = "of free space"


def start_on_small_disks(cluster, members, stack):
    for member in members:
        small_disk(member, 500)
        stack.callback(subprocess.run, ["umount", "-l", member.data_dir], check=False)
    cluster.start()
    for member in members:
        stack.callback(member.kill)  # It would halt when its disk is unmounted.


def leave_free(member, megabytes, stack):
    """Fills the disk with another program's file, which it returns."""
    file = stack.enter_context(tempfile.TemporaryFile(dir=member.data_dir))
    os.posix_fallocate(file.fileno(), 0, shutil.disk_usage(member.data_dir).free - megabytes * MIB)
    return file


def put_small_values(member, megabytes, lease):
    """Deleting a key copies its value into the history only if it is smaller than 1 KiB."""
    with Connection(member.endpoint) as connection:
        for batch in range(megabytes * 8):
            puts = [
                {"request_put": {"key": f"bulk/{number}/{batch}", "value": os.urandom(1000), "lease": lease}}
                for number in range(125)
            ]
            request = etcd.TxnRequest(success=puts)
            await_condition(
                "room for a write", lambda request=request: connection.call("/etcdserverpb.KV/Txn", request)
            )


def count_keys(member):
    return Client(member).do("KV/Range", key="bulk/", range_end="bulk0", count_only=True).count


@pytest.mark.no_sanitizers  # They make one expiry take longer than a read may wait.
@pytest.mark.parametrize(("members", "megabytes", "free"), [(3, 50, 60), (1, 50, 35)])
def test_a_mass_expiry_halts_no_member(new_cluster, stack, members, megabytes, free):
    cluster = new_cluster(members, [f"--memory-bytes={180 * MIB}"])
    start_on_small_disks(cluster, cluster.members, stack)
    leader = cluster.leader()
    lease = Client(leader).do("Lease/LeaseGrant", TTL=15).ID
    with Holder(cluster, "lease", "keep-alive", f"{lease:x}"):
        put_small_values(leader, megabytes, lease)
        cluster.await_caught_up()
        other_programs = [leave_free(member, free, stack) for member in cluster.members]

    def reads_work():
        assert not [member.name for member in cluster.members if HALTED in member.log()]
        return [count_keys(member) for member in cluster.members]

    await_condition("the expiry to end or wait", lambda: not any(reads_work()) or "delaying the del" in leader.log())
    end = time.monotonic() + 4  # Flushes and compactions follow.
    await_condition("some seconds to pass", lambda: reads_work() and time.monotonic() > end)

    for file in other_programs:
        file.close()
    await_condition("the expiry to end", lambda: not any(reads_work()))
    cluster.kvctl("compact", str(Client(leader).do("KV/Range", key="k").header.revision))
    await_condition("the space to be reclaimed", lambda: metric(leader, "kvd_disk_used_bytes") < 80 * MIB)


TIMED = [pytest.mark.long, pytest.mark.hostile]  # That run has an idle machine.


@pytest.mark.parametrize("how", ["stopping", pytest.param("stopped", marks=TIMED), pytest.param("killed", marks=TIMED)])
def test_a_burst_after_a_voter_stops_does_not_fill_the_low_disk(new_cluster, stack, how):
    cluster = new_cluster(3, ["--shutdown-delay=10m"] * (how == "stopping"))
    healthy, leaving, short = cluster.members
    start_on_small_disks(cluster, [short], stack)
    if cluster.leader() is not healthy:
        cluster.kvctl("move-leader", healthy.name)
    for _ in range(20):
        Client(healthy).do("KV/Put", key="k", value=os.urandom(MIB))
    cluster.kvctl("snapshot", "save", str(short.folder / "flushed"), endpoints=short.endpoint)
    other_program = leave_free(short, 14, stack)
    short.await_log("low disk space: kvd uses")

    if how == "stopping":
        leaving.signal(signal.SIGTERM)
        for member in cluster.members:
            await_condition("the lower limit", lambda member=member: metric(member, LIMIT) < 500 * MIB)
    else:
        leaving.stop() if how == "stopped" else leaving.kill()
        time.sleep(0.4)  # The polls alone would take a second or more to notice.
    for member in [healthy, short, *[leaving] * (how == "stopping")] * 15:
        answer = Client(member).ask("KV/Put", key="k", value=os.urandom(MIB))
        assert not isinstance(answer, str) or NO_SPACE in answer
    cluster.kvctl("lock", "door", "true", endpoints=healthy.endpoint)
    assert HALTED not in short.log()

    # With room on the remaining disks, a stopping voter blocks nothing.
    other_program.close()
    await_condition("room", lambda: not isinstance(Client(healthy).ask("KV/Put", key="k", value=bytes(MIB)), str))
