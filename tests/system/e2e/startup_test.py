"""Tests what a start does with unusual directories and settings (docs/operate/cluster.md)."""

import json
import re
import shutil
import signal
import subprocess

import pytest

from kvdtest.backups import status_text
from kvdtest.cluster import await_condition
from kvdtest.damage import await_sound, fill, flip
from kvdtest.faults import DiskFaults
from kvdtest.members import identity, joiners
from kvdtest.ports import free_ports
from kvdtest.programs import alias
from kvdtest.releases import await_restorable
from kvdtest.statefulset import Pods
from kvdtest.stores import QUICK_ELECTION, files_below

RESTORE = "--bootstrap-on-total-loss=restore"


def dry_run(member, *flags):
    """Returns the step and the exit status."""
    before = member.process or files_below(member.folder)
    command = [member.cluster.program, *member.arguments(), *flags, "--dry-run"]
    done = subprocess.run(command, capture_output=True, text=True)
    assert before == (member.process or files_below(member.folder))
    return done.stdout.partition(":")[0], done.returncode


@pytest.mark.core
def test_a_dry_run_names_the_step_and_changes_no_byte(new_cluster):
    cluster = new_cluster(1)
    (member,) = cluster.members
    others = f"--initial-cluster=m1={member.peer_url},m2=http://127.0.0.1:1"
    assert dry_run(member) == ("bootstrap", 0)
    assert not member.data_dir.exists()
    cluster.start()
    assert dry_run(member) == ("wait", 1)
    member.stop()
    assert dry_run(member, others) == ("give up", 0)
    cluster.start().kvctl("put", "k", "v")
    member.kill()
    assert dry_run(member) == ("resume", 0)
    assert dry_run(member, others) == ("refuse", 2)
    assert dry_run(member, f"--force-new-cluster=m1={identity(member)[0]}") == ("force", 0)
    for path in member.data_dir.glob("member/log/*.log"):
        path.unlink()
    assert dry_run(member) == ("halt", 1)


def test_a_restored_backup_beside_a_damaged_member_is_kept(new_cluster):
    cluster = new_cluster(1).start()
    fill(cluster)
    (member,) = cluster.members
    member.stop()
    cluster.kvctl("snapshot", "restore", str(member.folder / "saved.db"), f"--data-dir={member.folder}/new")
    shutil.move(member.folder / "new/restore", member.data_dir)
    flip(member.data_dir / "identity", 40)
    before = files_below(member.data_dir)
    member.start()
    member.await_log("both a member and a restored backup|HALTED")
    assert files_below(member.data_dir) == before
    assert member.await_exit() == 2


def test_a_start_that_halts_on_a_damaged_log_changes_no_byte(new_cluster):
    cluster = new_cluster(1).start()
    (member,) = cluster.members
    cluster.kvctl("put", "k", "v")
    member.kill()
    for path in member.data_dir.glob("member/log/*.log"):
        path.unlink()
    before = files_below(member.data_dir)
    member.start()
    member.await_log("HALTED: .*must not vote")
    assert member.stop() == 0
    assert files_below(member.data_dir) == before


def test_a_reload_does_not_access_the_data_directory(new_cluster):
    cluster = new_cluster(1)
    (member,) = cluster.members
    settings = member.folder / "runtime.yaml"
    settings.write_text("")
    # Without --initial-cluster, a start reads the member list that a restore may have left.
    arguments = [each for each in member.arguments() if not each.startswith("--initial-cluster=")]
    member.arguments = lambda: arguments
    member.start(f"--runtime-config-file={settings}")
    cluster.await_healthy()
    (member.data_dir / "initial-cluster").write_text("not a list")
    settings.write_text("log-level: debug")
    member.signal(signal.SIGHUP)
    member.await_log("log-level changed|not reloaded")
    assert "not reloaded" not in member.log()


def test_a_member_with_a_new_address_and_an_old_list_repairs_its_state(cluster):
    fill(cluster)
    member = cluster.members[2]
    old_list = f"--initial-cluster={cluster.initial_cluster()}"
    member.stop()
    (member.peer_port,) = free_ports(1)
    member.start(old_list)
    member.await_log("published this member's addresses")
    member.stop()
    (member.data_dir / "member/STATE").unlink()
    member.start(old_list)
    await_sound(cluster)


def test_a_failure_to_lock_is_named(new_cluster):
    (member,) = new_cluster(1).members
    disk = DiskFaults(member)
    disk.begin("no-locks")
    disk.start_member()
    member.await_log("cannot lock .*No locks available")
    assert member.await_exit() == 1


def test_a_refused_order_stays_refused_and_the_plan_prints_a_new_one(cluster):
    member, *others = cluster.members
    order = f"--force-new-cluster={member.name}={identity(member)[0]}"
    member.stop()
    member.start(order)
    assert member.await_exit() == 1
    cluster.kvctl("put", "k", "v")
    for other in others:
        other.kill()
    flip(member.data_dir / "refused-orders", 30)
    member.start(order)
    member.await_log("this value was rejected before")
    others[0].start()
    assert cluster.kvctl("get", "k", endpoints=member.endpoint).stdout == "v"
    others[0].kill()
    new_order = await_condition(
        "a plan", lambda: re.search(r"--force-new-cluster=\S+", cluster.kvctl("recover", "plan", check=False).stdout)
    )[0]
    assert new_order == order + ":2"
    member.stop()
    member.start(new_order)
    cluster.await_healthy([member])


def test_as_etcd_only_the_flags_of_kvd_count_beside_a_file(new_cluster, monkeypatch):
    cluster = new_cluster(1)
    cluster.program = alias("etcd")
    (member,) = cluster.start().members
    cluster.kvctl("put", "k", "v")
    member.stop()
    file, other = member.folder / "etcd.yaml", member.folder / "other"
    file.write_text("".join(flag[2:].replace("=", ": ", 1) + "\n" for flag in member.arguments()))
    monkeypatch.setenv("ETCD_MAX_REQUEST_BYTES", "1024")
    left_over = [f"--data-dir={other}", f"--listen-client-urls=http://127.0.0.1:{free_ports(1)[0]}"]
    member.start(f"--config-file={file}", *left_over, "--max-key-bytes=2000")
    cluster.await_healthy()
    assert cluster.kvctl("get", "k").stdout == "v"
    cluster.kvctl("put", "k", "v" * 3000)
    assert cluster.kvctl("put", "k" * 3000, "v", check=False).returncode != 0
    member.stop()
    assert dry_run(member, f"--config-file={file}", f"--data-dir={member.data_dir}/.") == ("resume", 0)
    member.data_dir.rename(other)
    member.start(f"--config-file={file}", *left_over)
    assert member.await_exit() == 2
    assert f"{other} contains kvd data" in member.log()
    monkeypatch.setenv("KVD_DATA_DIR", str(other))
    assert dry_run(member, f"--config-file={file}", *left_over) == ("resume", 0)


def test_as_etcd_a_config_file_does_not_hide_the_directory_of_an_ignored_name(new_cluster, monkeypatch):
    cluster = new_cluster(1)
    cluster.program = alias("etcd")
    (member,) = cluster.start().members
    member.stop()
    monkeypatch.chdir(member.folder)
    member.data_dir.rename("m1.etcd")
    (member.folder / "file").write_text("log-level: info")
    done = subprocess.run(
        [cluster.program, "--config-file=file", "--name=m1", "--dry-run"], capture_output=True, text=True
    )
    assert done.returncode == 2
    assert "m1.etcd contains kvd data" in done.stdout + done.stderr


def backup_flags(folder):
    return [f"--backup-url=file://{folder}/backup", "--backup-key-file=none", "--backup-interval=100ms"]


def put_into_backup(cluster, value):
    revision = json.loads(cluster.kvctl("put", "k", value, "-w=json").stdout)["header"]["revision"]
    await_restorable(cluster, revision)
    return revision


def lose_disks(cluster):
    for member in cluster.members:
        member.stop()
        shutil.rmtree(member.folder / "lost", ignore_errors=True)
        member.data_dir.rename(member.folder / "lost")


def await_waiting(cluster, words):
    for member in cluster.members:
        member.start()
    await_condition(words, lambda: words in cluster.kvctl("status", check=False).stdout)
    assert cluster.kvctl("status", check=False).returncode != 0
    assert cluster.kvctl("get", "k", "--count-only", check=False, timeout="1s").returncode != 0


@pytest.mark.parametrize("joins", [False, True])
def test_empty_members_wait_beside_their_backup_or_restore_it(new_cluster, stack, folder, joins):
    cluster = stack.enter_context(joiners()) if joins else new_cluster()
    cluster.flags = backup_flags(folder)
    put_into_backup(cluster.start(), "first")
    lose_disks(cluster)
    await_waiting(cluster, RESTORE)
    for member in cluster.members:
        member.stop()
    cluster.flags.append(RESTORE)
    assert cluster.start().kvctl("get", "k").stdout == "first"
    second = put_into_backup(cluster, "second")
    assert second > 10**9
    lose_disks(cluster)
    assert cluster.start().kvctl("get", "k").stdout == "second"
    assert put_into_backup(cluster, "third") > second + 1000


def test_a_waiting_member_takes_the_other_ways_on(new_cluster, folder):
    cluster = new_cluster(1, backup_flags(folder))
    (member,) = cluster.members
    cluster.makes_backup_folder = False
    await_waiting(cluster, "mount or create it")
    (folder / "backup").mkdir()
    cluster.await_healthy()
    put_into_backup(cluster, "first")

    lose_disks(cluster)
    await_waiting(cluster, "check their mounts")
    member.data_dir.rename(member.folder / "below")
    (member.folder / "lost").rename(member.data_dir)
    cluster.await_healthy()
    assert cluster.kvctl("get", "k").stdout == "first"

    lose_disks(cluster)
    await_waiting(cluster, "a new --backup-url")
    member.stop()
    old_backup = files_below(folder / "backup")
    (folder / "new/backup").mkdir(parents=True)
    cluster.flags = backup_flags(folder / "new")
    assert cluster.start().kvctl("get", "k", "--count-only").stdout == "0\n"
    assert files_below(folder / "backup") == old_backup

    member.stop()
    cluster.flags = backup_flags(folder)  # Two unrelated clusters now share this URL.
    cluster.start().kvctl("put", "other", "x")
    put_into_backup(cluster, "unrelated")
    lose_disks(cluster)
    cluster.flags.append(RESTORE)
    await_waiting(cluster, "unclear which state is the newest")


def test_no_backup_is_restored_beside_a_member_that_the_list_lacks(new_cluster, folder):
    cluster = new_cluster(2, [*backup_flags(folder), RESTORE])
    put_into_backup(cluster.start(), "first")
    member = cluster.members[0]
    member.stop()
    shutil.rmtree(member.data_dir)
    member.start(f"--initial-cluster=m1={member.peer_url}")
    member.await_log("m2 may still have the data")
    cluster.members[1].kill()
    member.await_log("m2 may still have the data", times=3)  # It has asked m2 again between these lines.
    member.stop()
    member.start(f"--initial-cluster=m1={member.peer_url}")
    cluster.await_healthy([member])
    assert cluster.kvctl("get", "k", endpoints=member.endpoint).stdout == "first"


def lose_volumes(pods):
    pods.scale(0)
    for pod in pods.members:
        shutil.rmtree(pod.data_dir)
    pods.scale(3)


def await_forget_command(pods):
    """Waits until the pods report the loss, and returns the arguments of the kvctl command that they advise."""

    def advice():
        pods.tend()
        return re.search('"kvctl (recover forget .*?)"', pods.kvctl("status", check=False).stdout)

    return await_condition("the advice to forget the cluster", advice)[1].split()


def forget(pods):
    command, endpoint = await_forget_command(pods), pods.members[0].endpoint
    await_condition("forget to succeed", lambda: pods.kvctl(*command, endpoints=endpoint, check=False).returncode == 0)


@pytest.mark.namespaces
def test_pods_restore_although_the_marker_names_their_lost_cluster(folder):
    with Pods(3, [*backup_flags(folder), RESTORE]) as pods:
        pods.await_members()
        for pod in pods.members:
            pod.admin_host, pod.admin_port = pod.address, 2381
        put_into_backup(pods, "first")
        lose_volumes(pods)
        pods.await_members()
        assert pods.kvctl("get", "k").stdout == "first"


@pytest.mark.namespaces
def test_pods_ignore_a_restore_until_they_are_reinstalled(folder):
    def forget_steps():
        steps = json.loads(pods.kvctl("recover", "plan", "-w", "json").stdout)["steps"]
        assert any("restore.enabled=true" in step for step in steps), steps
        return [step.partition(" -- ")[2] for step in steps if "forget" in step]

    with Pods(1, [*backup_flags(folder), *QUICK_ELECTION]) as pods:
        pods.await_members()
        (pod,) = pods.members
        pod.admin_host, pod.admin_port = pod.address, 2381
        put_into_backup(pods, "good")
        pods.kvctl("snapshot", "save", str(folder / "good.db"))
        put_into_backup(pods, "bad")
        assert "no effect" not in status_text(pods)

        pods.scale(0)
        usual, restoring = pods.flags, [*pods.flags, f"--restore-from={folder}/good.db"]
        pods.flags = restoring
        pods.scale(1)
        pods.await_members()
        assert pods.kvctl("get", "k").stdout == "bad"
        assert re.search("kvd-0: .*restore.* have no effect.*#undo-a-bad-write", status_text(pods))

        # The plan names the cluster in the marker, even if the backup belongs to another one.
        pods.scale(0)
        shutil.rmtree(pod.data_dir)
        pods.marker["data"]["clusterId"] = "1f"
        pods.flags = usual
        pods.scale(1)
        await_forget_command(pods)
        assert forget_steps() == ["kvctl recover forget 1f"]

        # The marker is deleted with the release or the namespace, which leaves nothing to forget.
        pods.marker["data"] = {}
        assert forget_steps() == []
        pods.scale(0)
        pods.flags = restoring
        pods.scale(1)
        pods.await_members()
        assert pods.kvctl("get", "k").stdout == "good"


@pytest.mark.namespaces
def test_pods_with_a_backup_start_empty_only_with_a_new_url(folder):
    with Pods(3, backup_flags(folder)) as pods:
        pods.persistent = False
        pods.await_members()
        for pod in pods.members:
            pod.admin_host, pod.admin_port = pod.address, 2381
        put_into_backup(pods, "first")
        lose_volumes(pods)
        forget(pods)

        def waits_only_for_the_backup():
            status = pods.kvctl("status", check=False).stdout
            return "a new --backup-url" in status and "forget" not in status

        await_condition("the advice to change the URL", waits_only_for_the_backup)
        pods.scale(0)
        pods.flags = backup_flags(folder / "new")
        pods.scale(3)
        pods.await_members()
        assert pods.kvctl("get", "k", "--count-only").stdout == "0\n"


@pytest.mark.namespaces
@pytest.mark.parametrize(("persistent", "flags"), [(True, []), (False, ["--bootstrap-on-total-loss=halt"])])
def test_pods_wait_until_their_lost_cluster_is_forgotten(persistent, flags):
    with Pods(3, flags) as pods:
        pods.persistent = persistent
        pods.await_members()
        lose_volumes(pods)
        forget(pods)
        pods.await_members()
        assert len(pods.cluster_ids()) == 2


@pytest.mark.namespaces
def test_a_persistent_cluster_is_not_replaced_after_the_statefulset_drops_its_volumes():
    with Pods(3) as pods:
        pods.await_members()
        pods.persistent = False
        lose_volumes(pods)
        forget(pods)  # Only possible while the pods wait for it.
        pods.await_members()


@pytest.mark.namespaces
def test_pods_without_persistence_or_a_backup_start_empty():
    with Pods(3) as pods:
        pods.persistent = False
        pods.await_members()
        pods.kvctl("put", "k", "v")
        (lost,) = pods.cluster_ids()
        lose_volumes(pods)
        pods.await_members()
        assert pods.kvctl("get", "k", "--count-only").stdout == "0\n"
        assert f"replaces cluster {lost}" in pods.members[0].log()


def test_a_failed_read_revives_no_refused_order(cluster):
    member = cluster.members[0]
    order = f"--force-new-cluster={member.name}={identity(member)[0]}"
    member.stop()
    member.start(order)
    assert member.await_exit() == 1
    disk = DiskFaults(member)
    disk.begin("unreadable", "/refused-orders")
    member.start(order + ":2", prefix=disk.prefix)
    member.await_log("remains unreadable, remove --force-new-cluster|rejected before")
    member.stop()
    assert dry_run(member, order) == ("resume", 0)
