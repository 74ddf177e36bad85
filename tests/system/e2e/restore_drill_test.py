"""Tests that kvd restores automatically only along one unbroken history (docs/operate/backup.md)."""

import json
import re
import shlex
import shutil

import pytest

from kvdtest.backups import backup, flags, status_text, write
from kvdtest.cluster import await_condition
from kvdtest.members import identity, joiners
from kvdtest.stores import QUICK_ELECTION, files_below

RESTORE = "--bootstrap-on-total-loss=restore"


def lose_disk(cluster):
    (member,) = cluster.members
    member.kill()
    shutil.rmtree(member.data_dir)
    return member


def await_status(cluster, *facts):
    await_condition(f"a status with {facts}", lambda: all(fact in status_text(cluster) for fact in facts))


def value(cluster):
    return cluster.kvctl("get", "k", "--print-value-only").stdout.strip()


def restore_event(cluster):
    events = map(json.loads, cluster.kvctl("events", "-w", "json").stdout.splitlines())
    (event,) = (event for event in events if event["kind"] == "RESTORE")
    return f"{event['summary']}: {event['reason']}"


@pytest.mark.parametrize("idle", [False, True], ids=["busy", "idle"])
def test_production_never_restores_a_drill(new_cluster, folder, idle):
    url = f"file://{folder}/backup"
    settings = [*flags(url), RESTORE, *QUICK_ELECTION]
    production, drill = new_cluster(1, settings).start(), new_cluster(1, [*settings, "--backup-retention=1s"])
    revision = write(production, "put", "k", "real")
    production_id = identity(production.members[0])[0]
    backup("restore", url, f"--data-dir={drill.members[0].data_dir}")
    write(drill.start(), "put", "k", "drill")
    drill_id = identity(drill.members[0])[0]
    assert re.search(f"{production_id} at revision {revision}.* old", restore_event(drill))
    await_status(production, "Warning", "same backup URL", drill_id)
    await_status(drill, "Warning", "same backup URL", production_id)
    drill.members[0].stop()
    if not idle:
        write(production, "put", "later", "real")

    member = lose_disk(production)
    member.start()
    await_status(production, f"cluster {production_id} (", f"cluster {drill_id} (", "kvctl recover plan")
    assert production.kvctl("get", "k", "--count-only", check=False, timeout="1s").returncode != 0
    steps = json.loads(production.kvctl("recover", "plan", "-w", "json").stdout)["steps"]
    (command,) = (step for step in steps if "backup restore" in step and production_id in step)
    lose_disk(production)
    backup(*shlex.split(command)[2:])
    assert value(production.start()) == "real"

    # The drill's folder is all that stands in the way of the next automatic restore.
    await_status(production, "automatically", drill_id)
    shutil.move(folder / "backup" / drill_id.zfill(16), folder / "drill")
    await_condition("a status without warnings", lambda: "Warning" not in status_text(production))


def test_a_leftover_restore_from_does_not_hide_newer_data(folder):
    url, file = f"file://{folder}/backup", folder / "old.db"
    with joiners(1, flags=["--initial-cluster-state=new", *QUICK_ELECTION]) as cluster:
        cluster.start().kvctl("put", "k", "old")
        cluster.kvctl("snapshot", "save", str(file))
        lose_disk(cluster)
        usual = [*cluster.flags, *flags(url)]
        cluster.flags = [*usual, f"--restore-from={file}", "--bootstrap-on-total-loss=halt"]
        write(cluster.start(), "put", "k", "new")
        newer = identity(cluster.members[0])[0]

        member = lose_disk(cluster)
        before = files_below(folder / "backup")
        member.start()
        await_status(cluster, "--restore-from", "left over", newer)
        assert cluster.kvctl("get", "k", "--count-only", check=False, timeout="1s").returncode != 0
        assert files_below(folder / "backup") == before

        member.stop()
        leftover, cluster.flags = cluster.flags, [*usual, RESTORE]
        assert value(cluster.start()) == "new"
        write(cluster, "put", "k", "newest")
        assert re.search(f"{newer}.*automatic", restore_event(cluster))

        # An operator who does want the old file follows the other advice.
        lose_disk(cluster)
        cluster.flags = leftover
        member.start()
        await_status(cluster, f"move the folder {newer.zfill(16)}")
        shutil.move(folder / "backup" / newer.zfill(16), folder / "aside")
        cluster.await_healthy()
        assert value(cluster) == "old"


def test_restore_from_accepts_the_only_backup_as_its_source(folder):
    url = f"file://{folder}/backup"
    with joiners(1, flags=["--initial-cluster-state=new", *QUICK_ELECTION, *flags(url)]) as cluster:
        write(cluster.start(), "put", "k", "old")
        first = identity(cluster.members[0])[0]
        lose_disk(cluster)
        cluster.flags = [*cluster.flags, f"--restore-from={url}"]
        write(cluster.start(), "put", "k", "new")
        second = identity(cluster.members[0])[0]
        lose_disk(cluster)
        shutil.rmtree(folder / "backup" / first.zfill(16))

        # Without a bump, kvd can't rule out a leftover, but it never advises moving the source away.
        usual, cluster.flags = cluster.flags, [*cluster.flags, "--restore-bump-revision=0"]
        cluster.members[0].start()
        await_status(cluster, f"add --restore-cluster-id={second}")
        cluster.members[0].stop()
        cluster.flags = usual
        assert value(cluster.start()) == "new"


def test_restore_from_may_be_set_before_the_disks_are_emptied(folder):
    url, file = f"file://{folder}/backup", folder / "good.db"
    with joiners(1, flags=["--initial-cluster-state=new", *QUICK_ELECTION, *flags(url)]) as cluster:
        write(cluster.start(), "put", "k", "good")
        cluster.kvctl("snapshot", "save", str(file))
        cluster.members[0].stop()
        cluster.flags = [*cluster.flags, f"--restore-from={file}"]
        write(cluster.start(), "put", "k", "bad")
        lose_disk(cluster)
        assert value(cluster.start()) == "good"
