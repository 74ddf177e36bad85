"""Causes the faults of the recovery and troubleshooting pages, and repairs them with the commands that they and kvd print.

The tests with a small disk need root.
"""

import json
import os
import re
import shutil
import subprocess
import tempfile

import pytest

from kvdtest.cluster import await_condition
from kvdtest.environment import BIN
from kvdtest.falsify import falsify
from kvdtest.members import identity, joiners, voters
from kvdtest.printed import blocks
from kvdtest.space import NO_SPACE, fill, shrink_disk

PAGE = "docs/operate/recovery.md"
TROUBLESHOOTING = "docs/operate/troubleshooting.md"


def writable(cluster, **options):
    return cluster.kvctl("put", "probe", "x", check=False, **options).returncode == 0


def await_problem(cluster, pattern):
    return await_condition(pattern, lambda: re.search(pattern, cluster.kvctl("status", check=False).stderr))


def shell(script, endpoints="127.0.0.1:1", code=0):
    """Returns the output of the script. Without `endpoints`, its commands must name the cluster."""
    env = {"PATH": f"{BIN}:{os.environ['PATH']}", "KVCTL_ENDPOINTS": endpoints, "KVCTL_COMMAND_TIMEOUT": "30s"}
    done = subprocess.run(["sh", "-ec", script], env=os.environ | env, capture_output=True, text=True)
    assert done.returncode == code, f"{script}\n{done.stdout}{done.stderr}"
    return done.stdout


@pytest.mark.core
def test_the_advice_of_status_frees_a_store_that_is_full_of_history(new_cluster):
    cluster = new_cluster(1, ["--quota-backend-bytes=4000000"]).start()
    member = cluster.members[0]
    cluster.kvctl("put", "large", stdin="x" * 1_000_000)
    fill(member, "small/", 500, keys=2000)
    advice = await_problem(cluster, r"store is full.*\n  History is (\d+)% .*")
    before = await_condition("the status", member.status)["dbSize"]
    for command in re.findall(r"`(kvctl (?:compaction|alarm) .*?)`", advice[0]):
        shell(command)
    after = await_condition("the status", member.status)["dbSize"]
    assert int(advice[1]) == pytest.approx(100 - 100 * after / before, abs=1.5)
    assert writable(cluster)


def test_a_store_that_is_full_of_keys(new_cluster):
    look, compact, disarm = blocks(TROUBLESHOOTING, "Store is full: database space exceeded")
    cluster = new_cluster(3, ["--quota-backend-bytes=2000000"]).start()

    def compact_as_printed():
        shown = shell(look, cluster.endpoints, code=5)
        assert "alarm:NOSPACE" in shown
        revision = re.search(r"^Revision: (\d+)$", shown, re.M)[1]
        assert json.loads(cluster.kvctl("status", "-w=json", check=False).stdout)["revision"] == int(revision)
        shell(compact.replace("<revision>", revision), cluster.endpoints)

    fill(cluster.members[0], "bulk/", 50_000)
    for member in cluster.members:
        assert NO_SPACE in cluster.kvctl("put", "k", "v", endpoints=member.endpoint, check=False).stderr
    assert "bulk/" in cluster.kvctl("get", "bulk/", "--prefix", "--keys-only").stdout
    advice = await_problem(cluster, "History is 0%.*")[0]
    assert "bulk/" in shell(re.search("`(.*?)`", advice)[1])
    compact_as_printed()
    await_problem(cluster, "The history is already compacted. To free more")
    cluster.kvctl("del", "bulk/", "--prefix")
    await_problem(cluster, "History is 100%")
    compact_as_printed()
    await_condition("all compactions", lambda: all(m.status()["dbSize"] < 100_000 for m in cluster.members))
    assert not writable(cluster)
    await_problem(cluster, r"only \d% of its limit. Run `kvctl alarm disarm")
    shell(disarm, cluster.endpoints)
    assert writable(cluster)


def on_small_disk(new_cluster, stack):
    cluster = new_cluster(1)
    member = cluster.members[0]
    member.data_dir.mkdir()
    if subprocess.run(["mount", "-t", "tmpfs", "-o", "size=300m", "tmpfs", member.data_dir]).returncode != 0:
        pytest.skip("cannot mount a small file system (needs root)")
    stack.callback(subprocess.run, ["umount", "-l", member.data_dir])
    stack.callback(lambda: member.process and member.kill())  # It would halt when its disk is unmounted.
    cluster.start().kvctl("put", "k", "good")
    return cluster, member


def occupy(stack, member):
    """Fills the member's disk with a file that it cannot see. Closing the file frees the space."""
    file = stack.enter_context(tempfile.TemporaryFile(dir=member.data_dir))
    os.posix_fallocate(file.fileno(), 0, shutil.disk_usage(member.data_dir).free)
    return file


def test_a_disk_that_is_short_of_space(new_cluster, stack):
    cluster, member = on_small_disk(new_cluster, stack)
    for number in range(55):
        cluster.kvctl("put", f"bulk/{number}", stdin=os.urandom(1_000_000), text=False)
    for repair in (
        lambda: other.close(),
        lambda: subprocess.run(["mount", "-o", "remount,size=600m", member.data_dir], check=True),
    ):
        other = stack.enter_context(tempfile.TemporaryFile(dir=member.data_dir))
        shrink_disk(member, other, 160)  # That is enough for 50 MB of data.
        await_problem(cluster, "the disk of member m1 is low on space")
        assert NO_SPACE in cluster.kvctl("put", "k", "v", check=False).stderr
        shell(blocks(TROUBLESHOOTING, "Disk is full")[0].replace("/var/lib/kvd", str(member.data_dir)))
        repair()
        await_condition("a put", lambda: writable(cluster))


def test_a_disk_that_is_completely_full(new_cluster, stack):
    cluster, member = on_small_disk(new_cluster, stack)
    with occupy(stack, member):
        # A deletion is never refused, and needs space in the log.
        await_condition(
            "a failed write",
            lambda: (
                subprocess.run(
                    [BIN / "kvctl", "--endpoints", member.endpoint, "del", os.urandom(50_000).hex()],
                    capture_output=True,
                ).returncode
            ),
        )
        member.await_log("waiting for .* of free space")
        assert "No space left on device" in member.log()
        assert member.stop() == 0
        member.start()
        await_condition("the reason", lambda: "the disk was full" in cluster.kvctl("status", check=False).stdout)
    cluster.await_healthy()
    assert writable(cluster)
    assert_has_data(member)


def test_a_stop_on_a_full_disk_is_clean(new_cluster, stack):
    cluster, member = on_small_disk(new_cluster, stack)
    with occupy(stack, member):
        assert member.stop() == 0
    member.start()
    assert_has_data(member)


def assert_has_data(member):
    await_condition(
        f"the data at {member.name}",
        lambda: member.cluster.kvctl("get", "k", endpoints=member.endpoint, check=False).stdout == "good",
    )


def replace(member):
    """Follows the steps for --initial-cluster."""
    cluster = member.cluster
    script = re.sub(r" c\b", " " + member.name, blocks(PAGE, "Replace a lost disk")[0])
    cluster.leader(but=[member])
    shell(
        script.replace("http://10.0.0.3:2380", member.peer_url),
        ",".join(m.endpoint for m in cluster.members if m is not member),
    )
    shutil.rmtree(member.data_dir)
    member.start("--initial-cluster-state", "existing")
    assert_has_data(member)
    await_condition("three voters", lambda: voters(cluster) == ["m1", "m2", "m3"])


def test_a_lost_damaged_or_old_disk_with_a_list(cluster):
    member = cluster.members[2]
    for fault in "rm -r data", "echo damage > data/member/log/CURRENT", "rm -r data; mv copy data":
        member.stop()
        shell(f"cd {member.folder}; rm -rf copy; cp -a data copy")
        member.start()
        cluster.await_healthy()
        cluster.kvctl("put", "k", "good", endpoints=member.endpoint)
        member.stop()
        shell(f"cd {member.folder}; {fault}; : > log")
        member.start()
        if "damage" in fault:
            await_problem(cluster, "must not vote again")
            member.stop()
        else:
            assert member.await_exit() == 1, fault
        if fault == "rm -r data":
            assert "member remove" in member.log()
        replace(member)


def test_a_lost_disk_with_join():
    with joiners().start() as cluster:
        cluster.kvctl("put", "k", "good")
        member = cluster.members[2]
        cluster_id, old_id = identity(member)
        member.kill()
        shutil.rmtree(member.data_dir)
        member.start()
        assert_has_data(member)
        assert identity(member)[0] == cluster_id
        await_condition("the old member to go", lambda: old_id not in cluster.kvctl("member", "list").stdout)
        assert voters(cluster) == ["m1", "m2", "m3"]


def with_values(new_cluster, *values):
    """A cluster whose members have these values under one key. Only the first two run, and have noticed it."""
    cluster = new_cluster(len(values), ["--compact-hash-check-time=1s"]).start()
    cluster.kvctl("put", "k", "good")
    cluster.await_caught_up()
    for member in cluster.members:  # This writes the state to its files.
        cluster.kvctl("snapshot", "save", "-", endpoints=member.endpoint, text=False)
    for member, value in zip(cluster.members, values):
        member.stop()
        falsify(member, b"kk", value)
    for member in cluster.members[:2]:
        member.start()
    await_problem(cluster, "alarm CORRUPT")
    assert "corrupt cluster" in cluster.kvctl("put", "k", "v", check=False).stderr
    return cluster


def test_a_member_with_different_data(new_cluster):
    cluster = with_values(new_cluster, b"good", b"evil", b"good")
    _, odd, down = cluster.members
    down.start()
    odd.await_log("repair: replaced the corrupt files")
    assert_has_data(odd)
    cluster.await_caught_up()
    shown = shell(blocks(PAGE, "Members have different data")[0], cluster.endpoints)
    assert len({re.search(rf"{m.endpoint}, (\d+)", shown)[1] for m in cluster.members}) == 1, shown
    cluster.kvctl("alarm", "disarm")
    await_condition("the end of the alarm", lambda: writable(cluster))


def test_without_a_majority_of_equal_hashes_no_removal_is_advised(new_cluster):
    cluster = with_values(new_cluster, b"good", b"evil")
    logs = "".join(member.log() for member in cluster.members)
    assert "member remove" not in logs
    assert "restore a backup" in logs
    await_problem(cluster, "restore a backup")
