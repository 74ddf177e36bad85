"""Damages the files of real members, and checks that they repair themselves or give advice that works.

damage_sweep_test.py tries every file.
"""

import re
import shlex
import shutil
import subprocess

import pytest

from kvdtest.cluster import await_condition, fetch
from kvdtest.damage import VALUES, await_sound, fill, flip, flip_value, follower_of, gauge
from kvdtest.faults import delete_under
from kvdtest.load import assert_acknowledged, write_new_keys
from kvdtest.members import identity, joiners, voters


def await_advice(cluster, words):
    """Returns the output of `kvctl status` once it has these words."""

    def printed():
        done = cluster.kvctl("status", check=False)
        return done.returncode != 0 and words in done.stdout + done.stderr and done.stdout + done.stderr

    return await_condition(f"kvctl status to say {words!r}", printed)


def advised(text, command):
    return shlex.split(re.search(f"`kvctl ({command}[^`]*)`", text)[1])


def test_a_leader_repairs_its_state_twice_and_then_stays_out(new_cluster):
    cluster = new_cluster(flags=["--scrub-interval=1s"]).start()
    fill(cluster)
    member = cluster.leader()
    before = identity(member)
    writer = write_new_keys(cluster)
    for repairs, key in enumerate(["k150", "k300"], start=1):
        path = flip_value(member, key)
        member.await_log("repair: replaced the corrupt files", times=repairs)
        assert re.search(f"disk corruption: .*{path.name}", member.log())
        assert [kept.name for kept in (member.data_dir / "damaged").iterdir()] == [path.parent.name]
        await_sound(cluster)
    assert identity(member) == before
    assert f"Repair: {member.name} replaced" in cluster.status().stdout
    assert re.search(f"repair +{member.name} replaced corrupt files", cluster.kvctl("events").stdout)
    assert gauge(member, "last_repair_timestamp_seconds") > 0

    path = flip_value(member, "k150")
    assert path.name in await_advice(cluster, "the hardware is suspect")
    assert gauge(member, "corrupt") == 1
    await_condition("the member to step aside", lambda: fetch(member, "/readyz")[0] == 503)
    assert fetch(member, "/livez")[0] == 200
    assert cluster.kvctl("endpoint", "health", check=False, timeout="2s").returncode != 0
    cluster.kvctl("put", "a", "b", endpoints=f"{member.endpoint},{cluster.endpoints}")
    member.stop()
    (member.data_dir / "repairs").unlink()
    member.start()
    await_sound(cluster)
    assert_acknowledged(cluster, writer.finish())


@pytest.mark.core
def test_a_state_that_cannot_be_opened_serves_nobody_until_it_is_replaced(new_cluster):
    cluster = new_cluster().start()
    fill(cluster)
    for member in cluster.members:
        member.stop()
    damaged, *others = cluster.members
    before = identity(damaged)
    next(damaged.data_dir.glob("member/state-*/CURRENT")).unlink()
    damaged.start()
    assert "CURRENT" in await_advice(cluster, "Start the members that are down")
    read = cluster.kvctl("get", "k000", "--consistency=s", endpoints=damaged.endpoint, check=False, timeout="1s")
    assert read.returncode == 2
    assert gauge(damaged, "corrupt") == 1
    for member in others:
        member.start()
    await_sound(cluster)
    assert identity(damaged) == before


def test_a_member_asks_for_the_space_that_its_repair_needs(new_cluster, stack):
    cluster = new_cluster(flags=["--scrub-interval=1s"])
    member = cluster.members[0]
    member.data_dir.mkdir()
    if subprocess.run(["mount", "-t", "tmpfs", "-o", "size=60m", "tmpfs", member.data_dir]).returncode != 0:
        pytest.skip("cannot mount a small file system (needs root)")
    stack.callback(subprocess.run, ["umount", "-l", member.data_dir])
    stack.callback(lambda: member.process and member.kill())
    fill(cluster.start())
    flip_value(member, "k150")
    more = int(re.search(r"free (\d+) MiB", await_advice(cluster, "too full for a repair"))[1])
    subprocess.run(["mount", "-o", f"remount,size={60 + more}m", member.data_dir], check=True)
    await_sound(cluster)


def test_a_running_member_that_loses_its_log_joins_again():
    with joiners().start() as cluster:
        fill(cluster)
        member = cluster.leader()
        before = identity(member)
        writer = write_new_keys(cluster)
        max(member.data_dir.glob("member/log/*.log")).unlink()
        member.await_log("repair: replaced the corrupt files")
        await_sound(cluster)
        assert identity(member) != before
        assert (member.data_dir / "damaged/log").is_dir()
        assert "forked" not in member.log()
        assert_acknowledged(cluster, writer.finish())


def test_a_damaged_disk_does_not_join_the_successor_of_its_cluster():
    with joiners().start() as cluster:
        damaged, lost, forced = cluster.members
        forced.stop()
        await_condition("a write", lambda: cluster.kvctl("put", "ack", "x", check=False).returncode == 0)
        damaged.kill()
        lost.kill()
        flip(damaged.data_dir / "identity", 40)
        forced.start(f"--force-new-cluster={forced.name}={identity(forced)[0]}")
        cluster.await_healthy([forced])
        damaged.start()
        await_advice(cluster, "The history may have forked")
        await_advice(cluster, "is a member of another cluster")
        assert voters(cluster) == [forced.name]
        assert "different clusters" in cluster.kvctl("recover", "plan", check=False).stdout


def test_a_listed_member_that_loses_its_identity_prints_the_commands(new_cluster):
    cluster = new_cluster().start()
    fill(cluster)
    member = follower_of(cluster)
    (member.data_dir / "identity").unlink()
    advice = await_advice(cluster, "must not vote again")
    assert "identity is missing" in advice
    assert member.stop() == 0
    shutil.move(member.data_dir, member.folder / "away")
    for command in "member remove", "member add":
        await_condition(command, lambda: cluster.kvctl(*advised(advice, command), check=False).returncode == 0)
    member.start("--initial-cluster-state=existing")
    await_sound(cluster)


@pytest.mark.no_sanitizers  # Their suppressions need symbols, which a deleted program lacks.
def test_a_member_restarts_itself_after_its_program_was_replaced(new_cluster):
    cluster = new_cluster()
    original, cluster.program = cluster.program, cluster.folder / "kvd"
    shutil.copy(original, cluster.program)
    fill(cluster.start())
    cluster.program.unlink()
    shutil.copy(original, cluster.program)
    (follower_of(cluster).data_dir / "identity").unlink()
    assert "identity is missing" in await_advice(cluster, "must not vote again")


def test_a_single_member_serves_what_it_can_and_names_its_backup(new_cluster):
    cluster = new_cluster(1)
    cluster.flags = [
        f"--backup-url=file://{cluster.folder}/backup",
        "--backup-key-file=none",
        "--backup-interval=100ms",
    ]
    (member,) = cluster.start().members
    member.await_log("base uploaded")
    fill(cluster)
    member.stop()
    path = flip_value(member, "k150")
    member.start()
    advice = await_advice(cluster, "No other member has a healthy copy")
    assert path.name in advice
    assert "corrupt" in cluster.kvctl("put", "k150", "x", check=False, timeout="2s").stderr
    cluster.kvctl("put", "later", "x")
    assert cluster.kvctl("get", "later").stdout == "x"
    assert fetch(member, "/readyz")[0] == 200
    assert "kvctl backup restore" in cluster.kvctl("recover", "plan", check=False).stdout
    member.stop()
    assert path.exists()
    shutil.move(member.data_dir, member.folder / "away")
    cluster.kvctl(*advised(advice.replace("NEW", str(member.data_dir)), "backup restore"))
    member.start()
    await_sound(cluster)
    assert cluster.kvctl("get", "later").stdout == "x"


def test_the_plan_collects_the_keys_of_members_that_are_all_damaged(new_cluster):
    cluster = new_cluster(flags=["--scrub-interval=1s"]).start()
    fill(cluster)
    for member in cluster.members:
        member.stop()
    for member, key in zip(cluster.members, ["k050", "k150", "k300"]):
        flip_value(member, key)
        member.start()
    await_advice(cluster, "No other member has a healthy copy")
    plan = cluster.kvctl("recover", "plan", check=False).stdout
    exports = [
        cluster.kvctl("export", "--skip-unreadable", endpoints=endpoint, check=False)
        for endpoint in re.findall(r"kvctl --endpoints (\S+) export --skip-unreadable", plan)
    ]
    assert [export.returncode for export in exports] == [7, 7, 7]
    for member in cluster.members:
        member.stop()
        shutil.move(member.data_dir, member.folder / "away")
    cluster.start()
    for export in exports:
        cluster.kvctl("import", "-", stdin=export.stdout)
    await_sound(cluster)


def test_a_single_member_without_its_directory_still_exports(new_cluster):
    cluster = new_cluster(1, flags=["--scrub-interval=1s"]).start()
    fill(cluster)
    cluster.kvctl("put", "later", "x")
    delete_under(cluster.members[0], cluster.members[0].data_dir)
    await_advice(cluster, "kvctl export --skip-unreadable")
    export = cluster.kvctl("export", "--skip-unreadable", check=False)
    assert len(export.stdout.splitlines()) >= len(VALUES)


def test_a_single_member_that_cannot_replay_its_log_says_what_is_missing(new_cluster):
    cluster = new_cluster(1).start()
    fill(cluster)
    (member,) = cluster.members
    for key in "before", "k150", "after":
        cluster.kvctl("put", key, "x")
    member.kill()  # A clean stop would flush the writes.
    flip_value(member, "k150")
    member.start()
    await_advice(cluster, "cannot apply any write after revision")
    assert "damaged" in cluster.kvctl("get", "after", check=False, timeout="2s").stderr
    export = cluster.kvctl("export", "a", "c", "--skip-unreadable", check=False)
    assert (export.returncode, len(export.stdout.splitlines())) == (7, 1)
    assert "skipped the writes after revision" in export.stderr


def test_a_single_member_is_sound_again_when_its_files_are_put_back(new_cluster):
    cluster = new_cluster(1).start()
    fill(cluster)
    (member,) = cluster.members
    for name in "identity", "member/STATE", "member/log/FLOOR", "member/state-*/*.blob":
        member.stop()
        path = next(member.data_dir.glob(name))
        path.rename(member.folder / "away")
        member.start()
        await_advice(cluster, path.name)
        member.stop()
        (member.folder / "away").rename(path)
        member.start()
        await_sound(cluster)


def test_a_single_member_with_a_damaged_log_continues_as_the_plan_says(new_cluster):
    cluster = new_cluster(1).start()
    fill(cluster)
    (member,) = cluster.members
    member.stop()
    flip(max(member.data_dir.glob("member/log/*.log"), key=lambda path: path.stat().st_size), 2000)
    member.start()
    await_advice(cluster, "kvctl recover plan")
    flag = re.search(r"--force-new-cluster=\S+", cluster.kvctl("recover", "plan", check=False).stdout)[0]
    member.stop()
    member.start(flag)
    await_sound(cluster)
