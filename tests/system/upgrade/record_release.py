"""Records the data of a release with that release's own programs. releases_test.py opens it in every later release.

releases/VERSION.tar.xz has a data directory, a snapshot and an encrypted continuous backup of one small store.
clusters/VERSION.tar.xz has the directories and the backup of three members that were killed under load.
Both also have the answers that the release gave. A file that exists is never recorded again.

Run: KVD_BIN=build/release/bin PYTHONPATH=tests python3 tests/system/upgrade/record_release.py VERSION
"""

import http.client
import json
import pathlib
import shutil
import sys
import tarfile
import tempfile

from kvdtest.backups import flags, new_key
from kvdtest.certificates import write_secret
from kvdtest.cluster import await_condition
from kvdtest.environment import KVD, clean_environment
from kvdtest.json_client import JsonClient, b64
from kvdtest.load import Load
from kvdtest.metrics import metric
from kvdtest.native import KV, acquire
from kvdtest.ports import free_ports
from kvdtest.releases import await_restorable
from kvdtest.samples import (
    CLUSTERS,
    MEMBERS,
    OVERWRITTEN,
    UNDECIDED,
    backup_flags,
    cluster_answers,
    has_logged,
    numbers,
    remember_writes,
    three_members,
)
from kvdtest.stores import PASSWORD, Store, answers, fill, run, single
from kvdtest.users import Client


def without_owner(entry):
    entry.uid = entry.gid = 0
    entry.uname = entry.gname = ""
    return entry


def record_member(file):
    with single() as cluster:
        member = cluster.members[0]
        folder = member.folder
        member.start()
        writer = fill(Store(member), seed=1, steps=80)
        writer.compact()
        writer.compacts = False
        assert member.stop() == 0

        # What was written so far goes into the base of the backup and into the files of the state. The
        # rest goes into the segments of the backup, and must be replayed from the log.
        member.start(*flags(f"file://{folder}/backup", new_key(folder / "key")))
        store = writer.store = Store(member)
        await_restorable(cluster, store.revision())
        for _ in range(60):
            writer.step()
        store.call("auth/role/add", name="late")
        store.call("kv/put", **writer.put(b"a"))
        await_restorable(cluster, store.revision())
        (folder / "answers.json").write_text(json.dumps(answers(store)))
        member.kill()

        with tarfile.open(file, "x:xz") as packed:
            for name in "data", "backup", "key", "answers.json":
                packed.add(folder / name, name, filter=without_owner)
            # Only now, because a snapshot flushes the state.
            member.start()
            packed.add(Store(member).save(folder / "snapshot.db"), "snapshot.db", filter=without_owner)


def use_features(cluster, store, version):
    """Stores something of each kind that the release has. A release that adds a kind extends this and `cluster_answers`."""
    root = Client(cluster.members[0], store.token)

    def insist(method, **fields):  # A new cluster refuses some changes for its first seconds.
        return await_condition(method, lambda: not isinstance(answer := root.ask(method, **fields), str) and answer)

    learner = insist("Cluster/MemberAdd", peerURLs=[f"http://127.0.0.1:{free_ports(1)[0]}"], isLearner=True).member
    insist("Cluster/MemberRemove", ID=learner.ID)
    root.login("alice", PASSWORD).do("Lease/LeaseGrant", TTL=86400)
    if numbers(version) >= (0, 2):
        insist("/kvd.v1.Quotas/Set", prefix="load/", keys=100_000, bytes=1 << 30)
    if numbers(version) >= (0, 3):
        await_condition("the declared user", lambda: store.log_in("declared"))
    if numbers(version) >= (0, 4):
        insist("/kvd.v1.KV/PutWithTtl", key="expiring", ttl_seconds=10 * 86400 + 3600)
    if numbers(version) >= (0, 5):
        remember_writes(root, "in the log")
        root.do(KV + "Put", key="fenced", fence=acquire(root, "lock")[1])


def start_load(cluster, token):
    """Puts new keys through each member."""

    def writer(member):
        def put(number):
            try:
                with JsonClient(member.endpoint) as client:
                    body = {"key": b64(f"load/{number}"), "value": b64(str(number))}
                    return client.ask("/v3/kv/put", body, headers={"Authorization": token}).status == 200
            except (OSError, http.client.HTTPException):
                return False

        return put

    return Load(*map(writer, cluster.members), cluster=cluster, pause=0.03)


def find_leader(members):
    def leads(member):
        return metric(member, "etcd_server_is_leader")

    return await_condition("a leader", lambda: next(filter(leads, members), None))


def append_alone(leader, token, method, **fields):
    """Makes a leader whose followers are dead append an entry. The request gets no answer."""
    last = metric(leader, "kvd_raft_last_index")
    with Client(leader, token).open(method, fields):
        await_condition(
            f"{method} to be in the log",
            lambda: (
                metric(leader, "kvd_raft_durable_index") > last
                and ("key" not in fields or has_logged(leader, fields["key"]))
            ),
        )


def kill_under_load(cluster, token):
    """Leaves three different logs. Returns the acknowledged puts, and the members by their last role."""
    load = start_load(cluster, token)
    load.await_more(15)
    deposed = find_leader(cluster.members)
    others = [member for member in cluster.members if member is not deposed]
    for member in others:
        member.kill()
    append_alone(deposed, token, "KV/Put", key=OVERWRITTEN)
    deposed.kill()

    for member in others:
        member.start()
    leader = find_leader(others)
    (follower,) = [member for member in others if member is not leader]
    load.await_more(15)
    follower.kill()
    append_alone(leader, token, "KV/Put", key=UNDECIDED)
    # An alarm comes last, because it would have stopped the load.
    append_alone(leader, token, "Maintenance/Alarm", action="ACTIVATE", alarm="NOSPACE", memberID=1)
    leader.kill()

    for key, holder in (OVERWRITTEN, deposed), (UNDECIDED, leader):
        assert [member for member in cluster.members if has_logged(member, key)] == [holder], key
    return load.finish(), {"deposed": deposed, "leader": leader, "follower": follower}


def record_cluster(version, file, folder):
    write_secret(folder / "peer-secret")
    new_key(folder / "key")
    with three_members(version, folder) as cluster:
        # A leader without followers keeps leading for long enough to append to its log.
        cluster.flags.append("--election-timeout=3000")
        if numbers(version) >= (0, 3):
            (folder / "password").write_text(PASSWORD)
            (folder / "users").write_text(f"declared: {{password-file: {folder}/password, readwrite: [declared/]}}")
            cluster.flags.append(f"--auth-users-file={folder}/users")
        writer = fill(Store(cluster.start().members[0]), seed=1, steps=80)
        writer.compact()
        writer.compacts = False
        if numbers(version) >= (0, 5):
            remember_writes(Client(cluster.members[0], writer.store.token), "in the state")
        for member in cluster.members:  # What was written so far goes into the files of the state.
            assert member.stop() == 0
        cluster.flags += backup_flags(folder)
        for member in cluster.members:
            member.start()
        store = writer.store = Store(cluster.members[0])
        use_features(cluster, store, version)
        for _ in range(20):
            writer.step()
        await_restorable(cluster, store.revision())
        acknowledged, roles = kill_under_load(cluster, store.token)

        for role, member in roles.items():
            shutil.copytree(member.data_dir, folder / role)
        shutil.copytree(folder / "backup", folder / "backup at the kill")
        # The answers are those of the release itself after a restart. Of these two, only the last leader can win.
        for role in "leader", "deposed":
            roles[role].start()
        leader = roles["leader"]
        (folder / "answers.json").write_text(json.dumps(cluster_answers(leader, Store(leader), version)))
        members = {role: [member.name, member.peer_port, member.client_port] for role, member in roles.items()}
        (folder / "cluster.json").write_text(json.dumps({"members": members, "acknowledged": acknowledged}))

    with tarfile.open(file, "x:xz") as packed:
        for name in *roles, "key", "peer-secret", "answers.json", "cluster.json":
            packed.add(folder / name, name, filter=without_owner)
        packed.add(folder / "backup at the kill", "backup", filter=without_owner)


def record(version):
    assert version in run(KVD, "--version").stdout.split(), f"{KVD} is not release {version}"
    if not (file := MEMBERS / f"{version}.tar.xz").exists():
        record_member(file)
    if not (file := CLUSTERS / f"{version}.tar.xz").exists():
        with tempfile.TemporaryDirectory(prefix="kvd-") as folder:
            record_cluster(version, file, pathlib.Path(folder))


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    clean_environment()
    record(sys.argv[1])
