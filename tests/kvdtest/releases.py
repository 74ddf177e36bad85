"""The programs that play later releases (server/CMakeLists.txt), and what the upgrade tests share."""

import json

from kvdtest.backups import backup_metric
from kvdtest.cluster import await_condition
from kvdtest.environment import BIN, ROOT
from kvdtest.members import joiners
from kvdtest.stores import QUICK_ELECTION

NEXT = BIN / "kvd_next"  # Supports one more machine version than kvd.
AFTER_NEXT = BIN / "kvd_after_next"  # Supports two more, but not those of kvd.
RELEASES = ROOT / "tests/system/upgrade/releases"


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
