"""What sessions remember survives failures, stays behind in a restore, and includes no keys or values."""

import random

import pytest

from kvdtest.backups import backup, flags, restore, single
from kvdtest.cluster import await_condition
from kvdtest.members import identity
from kvdtest.native import KV, RememberedWrites, contents, new_write_id, result_of, revision
from kvdtest.releases import await_restorable, make_leader
from kvdtest.stores import files_below
from kvdtest.users import Client


def test_results_survive_a_failover_a_snapshot_a_compaction_and_a_restart(new_cluster):
    # Little memory makes the log short.
    cluster = new_cluster(3, ["--memory-bytes=64Mi", "--max-request-bytes=1Mi"]).start()
    lost = cluster.leader()
    before_failover = RememberedWrites(Client(lost), "before/")
    lost.kill()
    client = Client(cluster.leader())
    cluster.await_healthy([member for member in cluster.members if member is not lost])
    before_failover.assert_remembered(client)

    only_in_snapshot = RememberedWrites(client, "after/")
    for _ in range(32):
        client.do(KV + "Put", key="large", value=bytes(1_000_000))
    client.do("KV/Compact", revision=revision(client), physical=True)
    lost.start()
    lost.await_log("installed a snapshot")
    make_leader(cluster, lost)
    for writes in before_failover, only_in_snapshot:
        writes.assert_remembered(Client(lost))

    only_in_log = RememberedWrites(Client(lost), "last/")
    for member in cluster.members:
        member.kill()
    cluster.start()
    for writes, member in zip((before_failover, only_in_snapshot, only_in_log), cluster.members):
        writes.assert_remembered(Client(member))
    cluster.await_caught_up()
    assert len(set(cluster.hashes())) == 1


def assert_starts_over(client, writes, keys):
    """The cluster has the keys and refuses the identities, even once it has sessions of its own."""
    assert contents(client, "w/") == keys
    writes.assert_refused(client)
    RememberedWrites(client, "again/").assert_remembered(client)
    writes.assert_refused(client)


@pytest.fixture(scope="module")
def source(tmp_path_factory):
    """Returns a folder with backups of a cluster that has ended, its writes and its keys."""
    folder = tmp_path_factory.mktemp("backups")
    with single(flags(f"file://{folder}/backup")) as cluster:
        client = Client(cluster.start().members[0])
        # Once the base exists, a restore has to replay the writes.
        await_restorable(cluster, client.do(KV + "Put", key="base").revision)
        writes = RememberedWrites(client, "w/")
        writes.assert_remembered(client)  # The replay must not apply these retries either.
        await_restorable(cluster, client.do(KV + "Increment", key="w/counter", write_id=new_write_id(client)).revision)
        cluster.kvctl("snapshot", "save", folder / "kvd.db")
        cluster.kvctl("snapshot", "convert", "--to=etcd", folder / "kvd.db", folder / "etcd.db")
        keys = contents(client, "w/")
    assert keys["w/counter"] == "8"
    return folder, writes, keys


@pytest.mark.parametrize("name", ["kvd.db", "etcd.db", "backup"])
def test_a_restored_cluster_has_the_writes_and_refuses_their_identities(source, name):
    folder, writes, keys = source
    with single() as cluster:
        (member,) = cluster.members
        if name == "backup":
            backup("restore", f"file://{folder}/backup", f"--data-dir={member.data_dir}")
        else:
            assert restore(folder / name, member.data_dir).returncode == 0
        cluster.start()
        assert_starts_over(Client(member), writes, keys)


def test_a_forced_recovery_refuses_earlier_identities(new_cluster):
    cluster = new_cluster(2).start()
    survivor = cluster.leader()
    client = Client(survivor)
    writes = RememberedWrites(client, "w/")
    keys = contents(client, "w/")
    force = f"--force-new-cluster={survivor.name}={identity(survivor)[0]}"
    for member in cluster.members:
        member.kill()
    survivor.start(force)
    cluster.await_healthy([survivor])
    assert_starts_over(client, writes, keys)


def test_sessions_do_not_change_the_hash_of_the_keys():
    hashes = []
    for has_ids in False, True:
        with single() as cluster:
            client = Client(cluster.start().members[0])
            for method, fields in ("Put", {"value": "41"}), ("Put", {"if_mod_revision": 0}), ("Increment", {}):
                write_id = {"write_id": new_write_id(client)} if has_ids else {}
                result_of(client, method, key="k", **fields, **write_id)
            assert contents(client, "") == {"k": "42"}
            hashes += cluster.hashes()
    assert hashes[0] == hashes[1] != 0


def test_no_file_has_the_erased_keys_or_values_of_remembered_writes():
    # Compression leaves random bytes as they are, and an error's text would quote this key unchanged.
    chance = random.Random(110)
    key, value = "".join(chance.choices("abcdefghijklmnopqrstuvwxyz", k=24)).encode(), chance.randbytes(24)
    with single() as cluster:
        (member,) = cluster.start().members

        def found():
            # RocksDB's manifest names the first and last key of each file, whether or not there are sessions.
            files = files_below(member.data_dir).items()
            data = b"".join(content for path, content in files if content and "MANIFEST" not in path.name)
            return key in data, value in data

        client = Client(member)
        writes = [
            ("Put", {"value": value}),
            ("Put", {"value": value, "if_mod_revision": 0}),
            ("Increment", {}),
            ("Delete", {}),
            ("PutWithTtl", {"value": value, "keep_ttl": True}),
        ]
        writes = [(method, {"key": key, "write_id": new_write_id(client), **fields}) for method, fields in writes]
        results = [result_of(client, method, **fields) for method, fields in writes]
        member.kill()
        assert found() == (True, True)

        cluster.start()
        client.do("KV/Compact", revision=client.do(KV + "Put", key="other").revision)
        await_condition("the erasure", lambda: cluster.kvctl("erase", check=False).returncode == 0)
        member.kill()
        assert found() == (False, False)
        cluster.start()
        assert [result_of(client, method, **fields) for method, fields in writes] == results
