"""Flips a bit of each file of a stopped follower, cuts it, or deletes it. The members run with --join and default
settings, under load. Each case must end with three sound members, without an operator and without an exit.

It takes about ten minutes.
"""

import os
import re
import time

import pytest

from kvdtest.cluster import await_condition
from kvdtest.damage import await_sound, fill, flip, follower_of, gauge
from kvdtest.load import assert_acknowledged, write_new_keys
from kvdtest.members import identity, joiners

pytestmark = [pytest.mark.long, pytest.mark.corruption]


def middle(path):
    return len(path.read_bytes().rstrip(b"\0")) // 2  # The write-ahead log ends with unused zeros.


FAULTS = {
    "flip": lambda path: flip(path, middle(path)),
    "cut": lambda path: os.truncate(path, middle(path)),
    "delete": os.unlink,
}


def files(member):
    return sorted(path for path in member.data_dir.rglob("*") if path.is_file() and path.stat().st_size > 0)


def try_case(number, fault):
    """Returns whether more files follow. Their number differs between clusters."""
    with joiners().start() as cluster:
        fill(cluster)
        member = follower_of(cluster)
        before = identity(member)
        writer = write_new_keys(cluster)
        member.stop()
        paths = files(member)
        number = min(number, len(paths) - 1)
        name = str(paths[number].relative_to(member.data_dir))
        FAULTS[fault](paths[number])
        began = time.monotonic()
        member.start()
        await_condition(
            f"a check of {name} after a {fault}",
            lambda: gauge(member, "last_scrub_timestamp_seconds") or gauge(member, "last_repair_timestamp_seconds"),
        )
        await_sound(cluster)
        assert_acknowledged(cluster, writer.finish())
        kept_id = identity(member) == before
        assert kept_id or re.match("identity|member/log/", name), name
        repaired = gauge(member, "last_repair_timestamp_seconds")
        print(
            fault,
            name,
            "new id" if not kept_id else "new state" if repaired else "harmless",
            f"{time.monotonic() - began:.0f} s",
            flush=True,
        )
        return number + 1 < len(paths)


@pytest.mark.parametrize("fault", FAULTS)
def test_each_damaged_file_is_repaired(fault):
    number = 0
    while try_case(number, fault):
        number += 1
