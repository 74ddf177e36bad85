"""Opens the data of every release, as record_release.py has recorded it."""

import json
import shutil

import pytest

from kvdtest.backups import backup
from kvdtest.cluster import Cluster, await_condition
from kvdtest.environment import KVD
from kvdtest.json_client import b64
from kvdtest.members import join
from kvdtest.programs import alias
from kvdtest.releases import AFTER_NEXT, assert_refused, await_raised, await_restorable, restoring
from kvdtest.samples import (
    CLUSTERS,
    MEMBERS,
    OVERWRITTEN,
    UNDECIDED,
    backup_flags,
    cluster_answers,
    has_logged,
    three_members,
    unpack,
    versions,
)
from kvdtest.stores import EVERYTHING, PASSWORD, QUICK_ELECTION, Store, answers, assert_same, single, snapshot
from kvdtest.users import Client

each_release = pytest.mark.parametrize("version", versions())


@pytest.fixture(autouse=True)
def as_root(monkeypatch):
    monkeypatch.setenv("KVCTL_USER", f"root:{PASSWORD}")


@pytest.fixture
def member(stack):
    """A single member that is not started yet."""
    return stack.enter_context(single()).members[0]


def install(version, folder, member):
    """Gives the member the data directory of a release, and returns the recorded answers."""
    recorded = unpack(MEMBERS, version, folder)
    shutil.move(folder / "data", member.data_dir)
    return recorded


def pairs(store, **fields):
    return store.call("kv/range", **EVERYTHING, **fields)["kvs"]


def assert_accepts_a_write(store):
    before, revision = pairs(store), store.revision()
    store.call("kv/put", key=b64(b"\xff\xff\xff"), value=b64("new"))  # It sorts last.
    *old, new = pairs(store)
    assert old == before and (new["value"], int(new["mod_revision"])) == (b64("new"), revision + 1)


def assert_opens(member, recorded):
    store = Store(member)
    assert_same(answers(store), recorded, member.name)
    assert_accepts_a_write(store)
    return store


def kvctl_backup(command, folder, *flags):
    return backup(command, f"file://{folder}/backup", f"--key-file={folder}/key", *flags)


def restorable_range(folder):
    """Fails unless the backup is one range of revisions without a hole."""
    (only,) = json.loads(kvctl_backup("list", folder, "-w", "json"))
    return only["cluster_id"], only["from_revision"], only["to_revision"]


def restoring_backup(folder, *flags):
    return restoring(KVD, f"file://{folder}/backup", f"--backup-key-file={folder}/key", *flags)


def assert_backup_continues(cluster, store, folder, old_range, expected):
    """The range that the release has uploaded now reaches the present."""
    await_restorable(cluster, store.revision())
    assert restorable_range(folder) == (*old_range[:2], store.revision())
    kvctl_backup("verify", folder)
    with restoring_backup(folder) as restored:
        assert_same(answers(Store(restored.members[0])), expected, "the continued backup")


@pytest.mark.core
@each_release
def test_the_data_directory_opens_and_continues_its_backup(version, folder, member):
    recorded = install(version, folder, member)
    old_range = restorable_range(folder)
    member.cluster.flags += backup_flags(folder)
    member.start()
    expected = answers(assert_opens(member, recorded))

    member.kill()
    member.start()
    store = Store(member)
    assert_same(answers(store), expected, "the restarted member")
    assert_backup_continues(member.cluster, store, folder, old_range, expected)
    # A new snapshot still has table files of the release.
    with restoring(KVD, store.save(folder / "new.db")) as restored:
        assert_same(answers(Store(restored.members[0])), expected, "a new snapshot")


@each_release
def test_the_users_survive_the_move_to_separate_rows(version, folder, member):
    recorded = install(version, folder, member)
    old_range = restorable_range(folder)
    member.cluster.flags += backup_flags(folder)
    member.start()
    await_raised(member.cluster)
    for change in "add", "delete":
        member.cluster.kvctl("role", change, "newcomer")

    member.stop()
    member.start()
    store = assert_opens(member, recorded)
    expected = answers(store)
    assert_backup_continues(member.cluster, store, folder, old_range, expected)
    with restoring(KVD, store.save(folder / "new.db")) as restored:
        assert_same(answers(Store(restored.members[0])), expected, "a new snapshot")


@pytest.mark.core
@each_release
def test_kvd_restores_the_snapshot_and_the_backup(version, folder):
    recorded = unpack(MEMBERS, version, folder)
    for start in lambda: restoring(KVD, folder / "snapshot.db"), lambda: restoring_backup(folder):
        with start() as restored:
            assert_opens(restored.members[0], recorded)


@each_release
def test_kvctl_reads_and_restores_the_snapshot_and_the_backup(version, folder, member):
    recorded = unpack(MEMBERS, version, folder)
    now = recorded[f"kv/range {json.dumps(EVERYTHING, sort_keys=True)}"]
    revision, keys = int(now["header"]), len(now["kvs"])

    status = json.loads(snapshot("status", folder / "snapshot.db", "-w", "json").stdout)
    assert (status["revision"], status["totalKey"]) == (revision, keys)
    assert restorable_range(folder)[2] == revision
    verified = kvctl_backup("verify", folder)
    assert f"{keys} keys" in verified and f"revision {revision}" in verified

    kvctl_backup("restore", folder, f"--data-dir={member.data_dir}", "--bump-revision=0")
    member.start()
    assert_opens(member, recorded)

    with Cluster(2) as cluster:  # The empty member receives the release's files from the other one.
        first, empty = cluster.members
        snapshot("restore", folder / "snapshot.db", f"--data-dir={first.data_dir}", "--bump-revision=0")
        for each in first, empty:
            each.start("--heartbeat-interval=30", "--election-timeout=300")
        assert_opens(empty, recorded)


@each_release
def test_a_release_that_refuses_these_programs_as_peers_opens_their_data(version, folder, member):
    recorded = install(version, folder, member)
    member.cluster.program = AFTER_NEXT
    member.start()
    assert_opens(member, recorded)


def test_a_new_member_replays_the_log_of_every_cluster_version(folder, member):
    recorded = install("0.1.0", folder, member)
    cluster = member.cluster
    member.start()
    Store(member)  # Waits until it serves.
    # The recorded data has another peer URL, which `member add` would pass on to the new member.
    await_condition("the current peer URL", lambda: member.peer_url in cluster.kvctl("member", "list").stdout)
    assert_opens(join(cluster, "m2")[0], recorded)


@pytest.mark.namespaces  # So the members can have their recorded addresses.
@each_release
def test_a_killed_cluster_starts(version, folder, stack, tolerate_slow_members):
    recorded = unpack(CLUSTERS, version, folder)
    facts = json.loads((folder / "cluster.json").read_text())
    old_range = restorable_range(folder)
    cluster = stack.enter_context(three_members(version, folder))
    cluster.flags += backup_flags(folder)
    roles = {}
    for role, (name, peer_port, client_port) in facts["members"].items():
        (member,) = [each for each in cluster.members if each.name == name]
        member.peer_port, member.client_port = peer_port, client_port
        shutil.move(folder / role, member.data_dir)
        roles[role] = member
    logs = {
        role: [key for key in (OVERWRITTEN, UNDECIDED) if has_logged(member, key)] for role, member in roles.items()
    }
    assert logs == {"deposed": [OVERWRITTEN], "leader": [UNDECIDED], "follower": []}

    # The follower comes last, as when the answers were recorded. If it won, the leader's last entries would be dropped.
    for role in "leader", "deposed":
        roles[role].start()
    store = Store(roles["leader"])
    roles["follower"].start()
    for role, member in roles.items():
        assert_same(cluster_answers(member, Store(member), version), recorded, f"the {role}")
    values = {pair["key"]: pair.get("value") for pair in pairs(store)}
    assert facts["acknowledged"] and all(values.get(b64(f"load/{n}")) == b64(str(n)) for n in facts["acknowledged"])
    assert b64(UNDECIDED) in values and b64(OVERWRITTEN) not in values

    assert "NOSPACE" in cluster.kvctl("alarm", "list").stdout
    cluster.kvctl("alarm", "disarm")
    with Cluster(1, QUICK_ELECTION) as fresh:
        assert await_raised(cluster) == await_raised(fresh.start())
    assert_accepts_a_write(store)
    cluster.await_caught_up()
    assert len(set(cluster.hashes())) == 1
    assert_backup_continues(cluster, store, folder, old_range, answers(store))
    cluster.status()
    diagnosis = Client(roles["leader"], store.token).do("/kvd.v1.Admin/ClusterStatus")
    assert len(diagnosis.members) == 3
    # This test leaves out the file of declared users, from which the leader would recreate a lost user.
    assert [each.summary for each in diagnosis.problems if "no --auth-users-file" not in each.summary] == []


def test_the_version_that_0_1_0_wrote_with_one_digit_is_read(folder, member):
    # 0.1.0 left this behind when it stopped at a log entry that raised the version.
    recorded = install("0.1.0", folder, member)
    (member.data_dir / "member/STATE").write_text("state-000001 2\n")
    member.start()
    assert_opens(member, recorded)


@pytest.mark.parametrize("flag", ["--client-cert-auth", "--listen-client-urls=https://127.0.0.1:1"])
def test_data_of_0_2_0_does_not_start_without_a_protection_that_it_had(folder, member, flag):
    # 0.2.0 obeyed flags beside etcd's --config-file. Later releases ignore them, as etcd does.
    recorded = install("0.2.0", folder, member)
    file = folder / "etcd.yaml"
    file.write_text("".join(each[2:].replace("=", ": ", 1) + "\n" for each in member.arguments()))
    member.arguments = lambda: [f"--config-file={file}"]
    assert_refused(member, alias("etcd"), f"{flag.split('=')[0]} .*--config-file.*0.2.0", flag)

    member.start()
    Store(member)  # Waits until it serves, by when it has raised the cluster version.
    assert member.stop() == 0
    member.start(flag)  # The data is no longer that of 0.2.0.
    assert_opens(member, recorded)
