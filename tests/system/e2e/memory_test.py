"""A member gives memory back when it is idle, and when its machine is short of memory. It fits into its cgroup.

It needs root.
"""

import re
import subprocess

import pytest

from kvdtest.cluster import await_condition, with_mounts
from kvdtest.environment import BIN
from kvdtest.metrics import metric

MIB = 1 << 20


def memory_for(member, use):
    return metric(member, "kvd_memory_bytes", use=use)


@pytest.mark.parametrize(
    ("limits", "setting", "expected"),
    [
        ({"slice/kvd/memory.high": 256 * MIB, "slice/kvd/memory.max": 1024 * MIB}, None, 128 * MIB),
        ({"slice/memory.high": 256 * MIB, "slice/kvd/memory.high": "max"}, None, 128 * MIB),
        ({"slice/kvd/memory.high": 1024 * MIB, "slice/kvd/memory.max": 256 * MIB}, None, 128 * MIB),
        ({"slice/kvd/memory.max": 256 * MIB}, 192 * MIB, 192 * MIB),
        ({"slice/kvd/memory.max": 256 * MIB}, 512 * MIB, 128 * MIB),
    ],
)
def test_the_lowest_limit_decides_how_much_memory_kvd_uses(folder, limits, setting, expected):
    (folder / "groups/slice/kvd").mkdir(parents=True)
    for name, limit in limits.items():
        (folder / "groups" / name).write_text(f"{limit}\n")
    (folder / "own").write_text("0::/slice/kvd\n")
    prefix = with_mounts(f"mount --bind {folder}/groups /sys/fs/cgroup; mount --bind {folder}/own /proc/$$/cgroup")
    # Requests of this size don't fit, so the message about them says how much memory there is.
    flags = [f"--data-dir={folder}/data", "--dry-run", f"--max-request-bytes={60 * MIB}"]
    if setting:
        flags.append(f"--memory-bytes={setting}")
    said = subprocess.run([*prefix, BIN / "kvd", *flags], capture_output=True, text=True).stderr
    assert re.search(f"only {expected} bytes|too large for --memory-bytes={expected}", said), said
    assert (f"75% of the memory limit of {256 * MIB}" in said) == (setting not in (None, expected)), said


def test_buffers_and_caches_shrink(new_cluster):
    cluster = new_cluster(1, [f"--memory-bytes={180 * MIB}"])
    member, meminfo = cluster.members[0], cluster.folder / "meminfo"

    def set_available(percent):
        meminfo.write_text(f"MemTotal: 10000000 kB\nMemAvailable: {percent * 100_000} kB\n")

    def bench(load):
        subprocess.run(
            [
                BIN / "kvbench",
                load,
                f"--endpoints={member.endpoint}",
                "--streams=50",
                "--sequential",
                "--value-bytes=900",
                "--key-space=70000",
                "--total=70000",
            ],
            check=True,
            capture_output=True,
        )

    set_available(50)
    member.start(prefix=with_mounts(f"mount --bind {meminfo} /proc/meminfo"))
    cluster.await_healthy()
    bench("put")
    await_condition("the idle member to free the buffers of its log", lambda: memory_for(member, "log") < 20 * MIB)
    bench("range")
    full = memory_for(member, "caches")
    assert full > 50 * MIB

    set_available(4)
    member.await_log("low on memory .390 of 9765 MiB available")
    await_condition("the caches to shrink", lambda: memory_for(member, "caches") < full / 2)
    set_available(11)
    member.await_log("restoring the cache size")
    await_condition("the caches to grow", lambda: bench("range") or memory_for(member, "caches") > full * 0.8)
