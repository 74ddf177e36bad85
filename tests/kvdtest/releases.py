"""The programs that play later releases (server/CMakeLists.txt), and what the upgrade tests share."""

import json
import re
import subprocess

from kvdtest.backups import backup_metric
from kvdtest.cluster import await_condition
from kvdtest.environment import BIN
from kvdtest.members import ids_by_name, joiners
from kvdtest.stores import EVERYTHING, QUICK_ELECTION, Store, files_below
from kvdtest.workload import revision_of

NEXT = BIN / "kvd_next"  # Supports one more machine version than kvd.
AFTER_NEXT = BIN / "kvd_after_next"  # Supports two more, and refuses kvd as a peer.


def upgrade_status(cluster, **options):
    """The part "upgrade" of `kvctl status -w json`; empty if no member has answered."""
    answer = cluster.kvctl("status", "-w", "json", check=False, **options).stdout
    return json.loads(answer or "{}").get("upgrade", {})


def await_raised(cluster):
    """Waits until the cluster has the newest machine version that its members support, and returns that."""

    def version():
        status = upgrade_status(cluster)
        return status.get("in_progress") is False and status["machine_version"]

    return await_condition("the machine version to rise", version)


def start_without_last_founder(cluster, program):
    """Creates the cluster with `program`. Its last member agrees to that, and then crashes before it has a log."""
    *running, missing = cluster.members
    cluster.program = BIN.parent / "failpoints" / "kvd"
    missing.start(prefix=["env", "FAILPOINT=member.log_laid", f"FAILPOINT_ONCE={missing.folder}/died"])
    cluster.program = program
    for member in running:
        member.start()
    assert missing.await_exit() == 137
    cluster.members.remove(missing)
    cluster.await_healthy()
    return missing


def assert_refused(member, program, message, *flags):
    """`program` exits with this message, and changes no file of the member."""
    before, logged = files_below(member.data_dir), len(member.log())
    member.cluster.program = program
    member.start(*flags)
    assert member.await_exit() == 2
    assert re.search(message, member.log()[logged:])
    assert files_below(member.data_dir) == before


def await_restorable(cluster, revision):
    await_condition(
        f"revision {revision} to be restorable",
        lambda: any(backup_metric(member, "restorable_revision") >= revision for member in cluster.members),
    )


def restoring(program, source, *flags):
    """A started cluster of one member, which `program` creates from a backup with all its revisions."""
    cluster = joiners(
        1,
        flags=[
            f"--restore-from={source}",
            "--restore-bump-revision=0",
            "--initial-cluster-state=new",
            *QUICK_ELECTION,
            *flags,
        ],
    )
    cluster.program = program
    cluster.members[0].start()
    return cluster


def overflow_log(cluster, megabytes, but):
    """Writes more than the log holds, so that a member that is down needs a snapshot."""
    endpoints = ",".join(m.endpoint for m in cluster.members if m is not but)
    subprocess.run(
        [
            str(BIN / "kvbench"),
            "put",
            f"--endpoints={endpoints}",
            "--conns=4",
            "--streams=4",
            "--value-bytes=16000",
            f"--total={megabytes * 1000 // 16}",
            "--key-space=3000",
        ],
        check=True,
        capture_output=True,
    )


def make_leader(cluster, member):
    def leads():
        cluster.kvctl(
            "move-leader", f"{ids_by_name(cluster)[member.name]:x}", endpoints=cluster.leader().endpoint, check=False
        )
        return cluster.leader() is member

    await_condition(f"{member.name} to lead", leads)


def assert_restores(program, source, expected, *flags):
    with restoring(program, source, *flags) as restored:
        found = Store(restored.members[0]).call("kv/range", **EVERYTHING, revision=revision_of(expected))
        assert found["kvs"] == expected["kvs"]
