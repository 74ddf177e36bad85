"""Mixes the programs of KVD_BIN with those of `./dev test conda`, which have other versions of all libraries."""

import pytest

from kvdtest.damage import await_sound, fill, flip_value
from kvdtest.environment import KVD, ROOT

pytestmark = [pytest.mark.long, pytest.mark.conda]

CONDA_KVD = ROOT / "build/conda/bin/kvd"


@pytest.mark.parametrize("sender, receiver", [(KVD, CONDA_KVD), (CONDA_KVD, KVD)], ids=["to_conda", "from_conda"])
def test_both_builds_exchange_snapshots(tls, new_cluster, sender, receiver):
    cluster = new_cluster(3, ["--scrub-interval=1s"])
    member = cluster.members[2]
    for each, program in zip(cluster.members, (sender, sender, receiver)):
        cluster.program = program
        each.start()
    cluster.await_healthy()
    fill(cluster)

    flip_value(member, "k150")  # The repair replaces the state by the files of the other build.
    member.await_log("repair: replaced the corrupt files")
    await_sound(cluster)

    for cluster.program in receiver, sender:  # Each build also opens the other's directory after a crash.
        cluster.kvctl("put", "other", "value")
        member.kill()
        member.start()
        await_sound(cluster)
    cluster.await_caught_up()
    assert len(set(cluster.hashes())) == 1
    assert "".join(each.log() for each in cluster.members).count("repair: replaced the corrupt files") == 1
