"""Makes releases/VERSION.tar.xz with the programs of the release build. releases_test.py reads it.

The file has a data directory, a snapshot and an encrypted continuous backup of one small store, and the
answers that the store gave. Never make it again for a version that was released.

Run: KVD_BIN=build/release/bin PYTHONPATH=tests python3 tests/system/upgrade/record_release.py VERSION
"""

import json
import sys
import tarfile

from kvdtest.backups import flags, new_key
from kvdtest.environment import clean_environment
from kvdtest.releases import RELEASES, await_restorable
from kvdtest.stores import Store, answers, fill, single


def without_owner(entry):
    entry.uid = entry.gid = 0
    entry.uname = entry.gname = ""
    return entry


def record(version):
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

        RELEASES.mkdir(exist_ok=True)
        with tarfile.open(RELEASES / f"{version}.tar.xz", "w:xz") as packed:
            for name in "data", "backup", "key", "answers.json":
                packed.add(folder / name, name, filter=without_owner)
            # Only now, because a snapshot flushes the state.
            member.start()
            packed.add(Store(member).save(folder / "snapshot.db"), "snapshot.db", filter=without_owner)


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    clean_environment()
    record(sys.argv[1])
