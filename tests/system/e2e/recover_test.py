"""Tests the recovery of a cluster that has lost its quorum or has forked, with the commands that the plan and
docs/operate/recovery.md print.
"""

import datetime
import json
import re
import shlex
import shutil
import signal
import socket
import struct
import subprocess
import time

import pytest

from kvdtest.backups import chains, flags, new_key
from kvdtest.cluster import Cluster, await_condition, fetch
from kvdtest.environment import BIN
from kvdtest.members import identity, joiners, voters
from kvdtest.ports import free_ports
from kvdtest.printed import blocks

pytestmark = pytest.mark.usefixtures("s3_credentials")


def status(member):
    return member.cluster.kvctl("status", endpoints=member.endpoint, check=False, timeout="5s")


def status_text(member):
    result = status(member)
    return result.stdout + result.stderr


def await_status(member, pattern):
    await_condition(
        f"kvctl status of {member.name} to show {pattern!r}", lambda: re.search(pattern, status_text(member))
    )


def plan(member):
    """Returns the output of `kvctl recover plan` as text and as parsed JSON."""
    said = member.cluster.kvctl("recover", "plan", endpoints=member.endpoint)
    asked = member.cluster.kvctl("recover", "plan", "-w", "json", endpoints=member.endpoint)
    return said.stdout, json.loads(asked.stdout)


def answers(member):
    """Whether the process responds. One that does not serve needs some seconds before it does."""
    return member.cluster.kvctl("recover", "plan", endpoints=member.endpoint, check=False).returncode == 0


def await_plan(members, verdict):
    """Runs the page's command at these members until the plan has this verdict. Returns its text."""
    command = shlex.split(blocks("docs/operate/recovery.md", "Get a recovery plan")[0], comments=True)[1:]

    def ask():
        said = members[0].cluster.kvctl(*command, endpoints=",".join(m.endpoint for m in members), check=False).stdout
        return verdict in said and said

    return await_condition(f"a plan with {verdict!r}", ask)


def force_flag(text):
    return re.search(r"--force-new-cluster=\S+", text).group(0)


def put(member, key):
    """Returns the revision of the write."""

    def written():
        return member.cluster.kvctl("put", key, "v", "-w", "json", endpoints=member.endpoint, check=False).stdout

    return json.loads(await_condition(f"a put at {member.name}", written))["header"]["revision"]


def keys(member, *options):
    return member.cluster.kvctl(
        "get", "", "--prefix", "--keys-only", *options, endpoints=member.endpoint
    ).stdout.split()


def move_away(member):
    if member.process is not None:
        member.kill()
    member.data_dir.rename(member.folder / f"old-{len(list(member.folder.iterdir()))}")


def recorded_commit(member):
    """The commit index in the member's floor (storage/README.md)."""
    floor = (member.data_dir / "member/log/FLOOR").read_bytes()
    return max(struct.unpack_from("<8Q", floor, slot + 28)[5] for slot in (0, 4096))


def await_backup(member, url, revision):
    def uploaded():
        found = re.search(r"restorable up to \S+ \(revision (\d+)", status(member).stdout)
        return found and int(found[1]) >= revision

    await_condition(f"revision {revision} in {url}", uploaded)


def test_a_member_without_a_quorum_serves_and_saves_what_was_committed(cluster):
    saved = str(cluster.folder / "saved.db")
    # This comes before the put, because a snapshot flushes the state.
    await_condition("a snapshot without a warning", lambda: not cluster.kvctl("snapshot", "save", saved).stderr)
    began = time.time()
    revision = put(cluster.members[0], "a")
    cluster.await_caught_up()
    stopped, killed, third = cluster.members
    applied = killed.status()["raftAppliedIndex"]
    await_condition("the floor", lambda: recorded_commit(killed) >= applied)
    killed.kill()
    third.kill()
    assert stopped.stop() == 0
    ended = time.time()
    for member in stopped, killed:
        member.start()
        assert await_condition("its start", member.status)["header"]["revision"] == revision
        assert keys(member, "--consistency=s") == ["a"]
        warning = cluster.kvctl("snapshot", "save", saved).stderr
        said = re.search(rf"has no leader.* revision {revision}, as of (\S+)Z", warning)
        assert said, warning
        assert began <= datetime.datetime.fromisoformat(said[1] + "+00:00").timestamp() <= ended + 0.001
        assert json.loads(cluster.kvctl("snapshot", "status", saved, "-w", "json").stdout)["totalKey"] == 1
        assert f"(revision {revision})" in plan(member)[0]
        member.kill()


def stop_with_one_behind(cluster):
    behind, *rest = cluster.start().members
    behind.stop()
    put(rest[0], "late")
    for member in rest:
        member.kill()


def check_goes_on(cluster):
    before = [identity(member) for member in cluster.members]
    cluster.start()
    assert keys(cluster.members[0]) == ["late"]
    assert [identity(member) for member in cluster.members] == before
    await_condition(
        "the new addresses in the list of members",
        lambda: all(f"{m.name}, {m.peer_url}," in cluster.kvctl("member", "list").stdout for m in cluster.members),
    )


def test_members_find_each_other_under_new_names_and_addresses():
    with joiners() as cluster:
        stop_with_one_behind(cluster)
        for member in cluster.members:
            member.name, member.peer_port = f"new-{member.name}", free_ports(1)[0]
        cluster.listed = [member.name for member in cluster.members]
        check_goes_on(cluster)


def test_members_find_each_other_after_they_have_swapped_their_addresses(new_cluster):
    cluster = new_cluster(3)
    stop_with_one_behind(cluster)
    a, b, c = cluster.members
    a.peer_port, b.peer_port, c.peer_port = b.peer_port, c.peer_port, a.peer_port
    check_goes_on(cluster)


def test_the_plan_asks_every_endpoint(new_cluster):
    cluster = new_cluster(3)
    stop_with_one_behind(cluster)
    a, b, c = cluster.members
    for member in a, b:  # Neither knows where the other is.
        member.peer_port = free_ports(1)[0]
        cluster.initial_cluster = lambda: f"{member.name}={member.peer_url}"
        member.start()
        await_condition("its start", member.status)
    said = await_plan(cluster.members, "voters")
    assert "restart them with the new list" in said
    assert f"could not query: {c.endpoint}" in said
    assert "--force-new-cluster" not in said
    del cluster.initial_cluster
    for member in a, b:
        member.kill()
    check_goes_on(cluster)


class DiskLoss:
    """The loss of two disks of a cluster that has a continuous backup."""

    def lose_two_disks(self, cluster):
        """Returns the last member. It is stopped, and lacks a write that the backup has."""
        self.url = f"file://{cluster.folder}/backup"
        cluster.flags += flags(self.url, new_key(cluster.folder / "key"))
        a, b, c = cluster.start().members
        put(c, "early")
        c.stop()
        self.revision = put(a, "late")
        await_backup(a, self.url, self.revision)
        move_away(a)
        move_away(b)
        return c

    def restore(self, member, said):
        move_away(member)
        restore = re.search(rf"run this on {member.name}:\n +(kvctl .*)", said)[1]
        subprocess.run(f"{BIN}/{restore}", shell=True, check=True, capture_output=True)
        member.cluster.start()


@pytest.fixture
def loss():
    return DiskLoss()


@pytest.mark.core
def test_the_plan_restores_a_backup_that_is_newer_than_the_disk(loss):
    with joiners() as cluster:
        last = loss.lose_two_disks(cluster)
        last.start(f"--force-new-cluster=m3={identity(last)[0]}")
        last.await_log("HALTED: --force-new-cluster would lose writes: the backup|creating a new cluster")
        said = await_plan([last], "cluster")
        assert re.search(rf"(?m)^backup +found +{identity(last)[0]} .* {loss.revision} ", said)
        assert f"newer than the disk of m3 (revision {loss.revision - 1})" in said
        assert "--force-new-cluster" not in said.partition("\nnext:")[2]
        loss.restore(last, said)
        assert keys(last) == ["early", "late"]


def test_after_a_fork_the_plan_restores_the_timeline_of_the_disk(loss):
    with joiners() as cluster:
        url = f"file://{cluster.folder}/backup"
        cluster.flags += flags(url)
        a, b, c = cluster.start().members
        await_backup(a, url, put(a, "both"))
        for member in cluster.members:
            member.kill()
            shutil.copytree(member.data_dir, member.folder / "copy")
        cluster.start()
        await_backup(a, url, [put(a, "foreign") for _ in range(20)][-1])
        for member in cluster.members:
            move_away(member)
            shutil.copytree(member.folder / "copy", member.data_dir)
        cluster.start()
        await_backup(c, url, put(c, "early"))
        c.stop()
        await_backup(a, url, put(a, "late"))
        move_away(a)
        move_away(b)
        c.start()
        said = await_plan([c], "lost its quorum")
        assert "--force-new-cluster" not in said
        loss.restore(c, said)
        assert keys(c) == ["both", "early", "late"]


def test_an_operator_may_discard_the_newer_backup(loss, new_cluster):
    cluster = new_cluster(3)
    last = loss.lose_two_disks(cluster)
    old = identity(last)[0]
    plain, discarding = (
        force_flag(block).replace("host1", "m3").replace("1f2e3d4c5b6a7988", old)
        for block in blocks("docs/operate/recovery.md", "Recover from quorum loss")
    )
    last.start(plain)
    assert last.await_exit() == 1
    assert force_flag(last.log()) == discarding
    last.start(discarding)
    revision = put(last, "new")
    assert keys(last) == ["early", "new"]
    # The page says what becomes of revisions, history and the backup.
    assert revision > 10**9
    assert "compacted" in cluster.kvctl("get", "early", "--rev=2", check=False).stderr
    await_backup(last, loss.url, revision)
    assert {chain["cluster_id"] for chain in chains(loss.url)} == {old, identity(last)[0]}

    # The new cluster is lost too, and a disk of the old one turns up.
    move_away(last)
    found = cluster.members[0]
    next(found.folder.glob("old-*")).rename(found.data_dir)
    found.start(plain.replace("m3", "m1"))
    assert found.await_exit() == 1
    assert f"which has already replaced cluster {old}" in found.log()
    found.start()
    loss.restore(found, await_plan([found], "was abandoned earlier"))
    assert keys(found) == ["early", "new"]


def test_a_backup_that_hangs_is_named_and_must_be_discarded():
    with Cluster(2) as cluster, socket.create_server(("127.0.0.1", 0)) as mute:
        last, lost = cluster.start().members
        put(last, "a")
        lost.kill()
        last.kill()
        cluster.flags += flags(f"s3://bucket/p?endpoint=http://127.0.0.1:{mute.getsockname()[1]}")
        last.start()
        said = await_plan([last], "lost its quorum")
        assert "could not query: the backup (" in said
        last.kill()
        assert ":discard-newer" in said
        last.start(force_flag(said) + ":discard-newer")
        cluster.await_healthy([last])
        assert keys(last) == ["a"]
        assert "cannot tell whether the backup has newer data" in last.log()


class Fork:
    """A fork of the history, and its repair."""

    def fork(self, cluster):
        """Follows the plan at m3, while the others are only paused. Both sides write. Returns the next plan."""
        *majority, alone = cluster.start().members
        put(alone, "both")
        for member in majority:
            member.signal(signal.SIGSTOP)
        said = await_plan([alone], "lost its quorum")
        alone.kill()
        alone.start(force_flag(said))
        self.revision = put(alone, "new")
        alone.signal(signal.SIGSTOP)
        for member in majority:
            member.signal(signal.SIGCONT)
        put(majority[0], "old")
        alone.signal(signal.SIGCONT)
        for member in majority:
            member.await_log("HALTED: .* the history has forked")
        assert re.search("shut down.* cannot tell a dead member from a partitioned one", said)
        majority[1].kill()
        majority[1].start()
        for member in cluster.members:
            await_status(member, "the history has forked")
        for member in majority:
            read = cluster.kvctl("get", "old", "--consistency=s", endpoints=member.endpoint, check=False, timeout="1s")
            assert read.returncode == 2
            assert (fetch(member, "/livez")[0], fetch(member, "/readyz")[0]) == (200, 503)
        return await_plan([alone], "(m1, m2; revision")

    def check_healed(self, cluster, expected):
        await_condition("three voters", lambda: voters(cluster) == ["m1", "m2", "m3"])
        cluster.await_healthy()
        assert [keys(member) for member in cluster.members] == [expected] * 3
        await_condition("the end of the report", lambda: "forked" not in status_text(cluster.members[2]))


@pytest.fixture
def split():
    return Fork()


def test_the_operator_keeps_the_new_cluster(split):
    with joiners() as cluster:
        assert "stop m1, m2, and move each data directory away" in split.fork(cluster)
        a, b, c = cluster.members
        assert a.stop() == 0
        move_away(a)
        # On Kubernetes, the plan prints this command instead.
        assert cluster.kvctl("recover", "forget", identity(c)[0], endpoints=b.endpoint, check=False).returncode == 1
        cluster.kvctl("recover", "forget", identity(b)[0], endpoints=b.endpoint)
        assert b.await_exit() == 1
        a.start()
        b.start()
        split.check_healed(cluster, ["both", "new"])
        assert len(list(b.data_dir.glob("superseded-*/STATE"))) == 1


def test_the_operator_keeps_the_old_history(split, new_cluster):
    cluster = new_cluster(3)
    said = split.fork(cluster)
    flag = force_flag(said)
    *majority, alone = cluster.members
    other, chosen = sorted(majority, key=lambda member: f"={member.name}=" in flag)
    chosen.kill()
    chosen.start(flag)
    assert put(chosen, "third") > split.revision
    alone.await_log("HALTED: .* the history has forked")
    assert other.await_exit() == 1  # The chosen disk has all its writes.
    for member in other, alone:
        move_away(member)
        add = (
            re.search(r'"kvctl (member add .*?)"', said)[1].replace("NAME", member.name).replace("URL", member.peer_url)
        )
        await_condition(
            add, lambda: cluster.kvctl(*add.split(), endpoints=chosen.endpoint, check=False).returncode == 0
        )
        member.start("--initial-cluster-state=existing")
        cluster.await_healthy([member])
    split.check_healed(cluster, ["both", "old", "third"])


def test_the_correction_of_a_quota_is_no_fork(stack):
    cluster = stack.enter_context(joiners()).start()
    a, b, c = cluster.members

    def use():
        return json.loads(cluster.kvctl("quota", "list", "-w", "json").stdout)["quotas"][0]

    cluster.kvctl("quota", "set", "/a/", "--bytes=1MB")
    put(c, "/a/k")
    revision = put(c, "/a/k")
    await_condition("the measured history", lambda: int(use().get("history_bytes", 0)) > 0)
    cluster.await_caught_up()
    c.stop()
    cluster.await_healthy([a, b])
    cluster.kvctl("compaction", str(revision))
    await_condition("the correction", lambda: int(use().get("history_bytes", 0)) == 0)
    a.kill()
    b.kill()
    c.start()
    flag = force_flag(await_plan([c], "--force-new-cluster="))
    c.kill()
    c.start(flag)
    put(c, "new")
    a.start()
    a.await_log("will join the new cluster|has forked")
    assert "has forked" not in a.log()
    a.await_exit()


def test_a_process_that_does_not_serve_reports_what_it_waits_for():
    with joiners() as cluster:
        first, second, third = cluster.members
        first.start()
        second.start()
        await_status(
            first,
            rf"{first.endpoint} +m1 .*BLANK.* waiting for: m3 "
            rf"\(http://127.0.0.1:{third.peer_port}\): \w",
        )
        assert status(first).returncode == 5
        refused = cluster.kvctl("put", "k", "v", endpoints=first.endpoint, check=False, timeout="3s")
        assert refused.returncode != 0
        assert "no member serves here; waiting for: " in refused.stderr
        assert "may have been applied" not in refused.stderr
        said, asked = plan(second)
        assert "none of the responding processes has data" in said
        assert [p["name"] for p in asked["processes"]] == ["m2", "m1", "m3"]
        # No cluster was lost, so there is nothing to forget.
        forget = cluster.kvctl("recover", "forget", "7", endpoints=first.endpoint, check=False)
        assert forget.returncode == 1
        assert "there is no bootstrap marker" in forget.stderr
        third.start()
        cluster.await_healthy()
        # Now the port serves client requests.
        cluster.status(endpoints=first.endpoint)


def test_a_cluster_continues_from_one_of_three_disks_and_the_old_disks_are_put_aside():
    with joiners() as cluster:
        cluster.start()
        first, second, third = cluster.members
        for number in range(20):
            cluster.kvctl("put", f"k{number}", "v")
        before = identity(first)
        revision = first.status()["header"]["revision"]
        assert "needs no recovery" in plan(first)[0]
        for member in cluster.members:
            member.kill()
        for member in (second, third):
            member.data_dir.rename(member.folder / "old")
        first.start()
        second.start()

        await_condition("a response from m2", lambda: answers(second))

        # Ask a process that has no data for a plan, and follow it.
        def lost():
            said, asked = plan(second)
            return (said, asked) if asked.get("survivor") else None

        said, asked = await_condition("a recovery plan", lost)
        assert asked["survivor"] == "m1"
        assert "worst-case data loss: writes that the others acknowledged without m1, after entry" in said
        flag = re.search(r"--force-new-cluster=\S+", said).group(0)
        assert flag == f"--force-new-cluster=m1={before[0]}"
        first.kill()
        first.start(flag)
        third.start()
        await_condition("three voters", lambda: voters(cluster) == ["m1", "m2", "m3"])
        cluster.await_healthy()
        after = identity(first)
        assert after[0] != before[0]
        assert {identity(m)[0] for m in cluster.members} == {after[0]}
        kept = cluster.kvctl("get", "k", "--prefix", "--keys-only").stdout.split()
        assert len(kept) == 20
        assert first.status()["header"]["revision"] >= revision + 10**9

        # The flag may stay. It has no effect at the next start.
        assert first.stop() == 0
        first.start(flag)
        cluster.await_healthy()
        assert identity(first) == after

        # The old disk of another member is recognized.
        assert third.stop() == 0
        shutil.rmtree(third.data_dir)
        (third.folder / "old").rename(third.data_dir)
        third.start()
        assert third.await_exit() == 1
        assert f"cluster {before[0]} was replaced by cluster {after[0]}" in third.log()
        third.start()
        await_condition(
            "three voters", lambda: voters(cluster) == ["m1", "m2", "m3"] and identity(third)[0] == after[0]
        )
        cluster.await_healthy()
        assert len(list(third.data_dir.glob("superseded-*/STATE"))) == 1


def test_a_cluster_that_still_has_a_quorum_is_not_replaced(cluster):
    first = cluster.members[0]
    before = identity(first)
    assert first.stop() == 0
    first.start(f"--force-new-cluster=m1={before[0]}")
    assert first.await_exit() == 1
    assert f"cluster {before[0]} is not lost: " in first.log()
    first.start()
    cluster.await_healthy()
    assert identity(first) == before
