"""Moves random stores from a real etcd to kvd and back, and compares them request by request.

It needs that etcd, and etcd 3.6, etcd 3.7 and etcdutl 3.7 for the way back (kvdtest/programs.py).
KVD_MOVE_STORES is the number of stores (default: 50). They begin at the seed KVD_FIRST_SEED;
KVD_SEED replays one.
"""

import os
import signal
import subprocess

import pytest

from kvdtest.cluster import await_condition
from kvdtest.environment import BIN
from kvdtest.programs import find_program, require_program
from kvdtest.stores import VERSIONS, Store, answers, assert_same, fill, run, single, snapshot

pytestmark = [pytest.mark.long, pytest.mark.move]


STORES = 1 if "KVD_SEED" in os.environ else int(os.environ.get("KVD_MOVE_STORES", 50))


def seeds(count):
    """Yields each version of etcd with `count` seeds."""
    for version in VERSIONS:
        first = int(os.environ.get("KVD_SEED") or os.environ.get("KVD_FIRST_SEED") or 1000 * int(version[-1]))
        yield from ((version, seed) for seed in range(first, first + count))


def hash_of(backup):
    """etcdutl opens the file for writing, so it gets a copy."""
    copy = backup.with_suffix(".copy")
    copy.write_bytes(backup.read_bytes()[:-32])
    return run(require_program("etcdutl", "3.7"), "hashkv", copy).stdout


def started(cluster):
    cluster.members[0].start()
    return Store(cluster.members[0])


def check_way_back(store, folder, expected, seed):
    """Returns the converted file."""
    converted = folder / "converted.db"
    snapshot("convert", store.save(folder / "kvd.db"), "--to", "etcd", converted)
    version = ("3.6", "3.7")[seed % 2]
    program = require_program("etcd", version)
    etcdutl = find_program("etcdutl", version) or require_program("etcdutl", "3.7")
    run(etcdutl, "snapshot", "status", converted)
    with single(program) as back:
        member = back.members[0]
        run(
            etcdutl,
            "snapshot",
            "restore",
            converted,
            f"--data-dir={member.data_dir}",
            f"--name={member.name}",
            f"--initial-cluster={back.initial_cluster()}",
            f"--initial-advertise-peer-urls={member.peer_url}",
        )
        again = started(back)
        assert_same(answers(again), expected, f"etcd after the way back (KVD_SEED={seed})")
        # Deletions make bbolt merge the pages that kvctl has written.
        again.call("kv/deleterange", key="AA==", range_end="AA==")
        again.call("kv/put", key="YQ==")
        again.call("kv/compaction", revision=again.revision(), physical=True)
        run(etcdutl, "snapshot", "status", again.save(folder / "later.db"))
    return converted


@pytest.mark.parametrize("version, seed", list(seeds(STORES)))
def test_random_stores(version, seed):
    with single(require_program("etcd", version)) as etcd, single() as kvd:
        source = started(etcd)
        fill(source, seed)
        expected = answers(source)
        backup = source.save(etcd.folder / "etcd.db")
        etcd.members[0].stop()
        file = etcd.members[0].data_dir if seed % 3 == 0 else backup
        snapshot("restore", file, "--data-dir", kvd.members[0].data_dir, "--bump-revision=0")
        store = started(kvd)
        assert_same(answers(store), expected, f"kvd (KVD_SEED={seed})")
        assert hash_of(check_way_back(store, kvd.folder, expected, seed)) == hash_of(backup)


@pytest.mark.parametrize("version, seed", list(seeds(max(STORES // 10, 1))))
def test_following_under_load(stack, version, seed):
    with single(require_program("etcd", version)) as etcd, single() as kvd:
        source = started(etcd)
        writer = fill(source, seed)
        log = kvd.folder / "follow.log"
        with log.open("w") as output:
            follower = subprocess.Popen(
                [
                    BIN / "kvctl",
                    "snapshot",
                    "restore",
                    f"http://{source.endpoint}",
                    "--follow",
                    *source.flags(),
                    f"--data-dir={kvd.members[0].data_dir}",
                ],
                stdout=output,
                stderr=output,
            )
        stack.callback(follower.kill)

        def follows():
            writer.step()
            assert follower.poll() is None, log.read_text()
            return " behind" in log.read_text().split("starting over")[-1]

        await_condition("kvctl to follow", follows)
        writer.compacts = False  # One compaction at the end cannot overtake the watch.
        for _ in range(100):
            writer.step()
        if source.revision() - 50 > writer.compacted:
            source.call("kv/compaction", revision=max(writer.compacted + 1, 2), physical=True)
        follower.send_signal(signal.SIGINT)
        assert follower.wait() == 0, log.read_text()
        expected = answers(source)
        store = started(kvd)
        assert_same(answers(store), expected, f"kvd (KVD_SEED={seed})")
        converted = check_way_back(store, kvd.folder, expected, seed)
        assert hash_of(converted) == hash_of(source.save(etcd.folder / "etcd.db"))
