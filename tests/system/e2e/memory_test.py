"""A member gives memory back when it is idle, and when its machine is short of memory.

It needs root.
"""

import subprocess

from kvdtest.cluster import await_condition, with_mounts
from kvdtest.environment import BIN
from kvdtest.metrics import metric

MIB = 1 << 20


def memory_for(member, use):
    return metric(member, "kvd_memory_bytes", use=use)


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
