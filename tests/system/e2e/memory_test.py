"""A member gives memory back when it is idle, and when its machine is short of memory.

Run: python3 tests/e2e/memory_test.py (see cluster.py). It needs root.
"""

import re
import subprocess
import unittest
import urllib.request

from cluster import BIN, Cluster, await_condition, with_mounts

MIB = 1 << 20


def memory_for(member, use):
    with urllib.request.urlopen(f"http://127.0.0.1:{member.admin_port}/metrics") as metrics:
        return float(re.search(rf'^kvd_memory_bytes{{use="{use}"}} (\S+)', metrics.read().decode(), re.M).group(1))


class MemoryTest(unittest.TestCase):
    def test_buffers_and_caches_shrink(self):
        with Cluster(1, [f"--memory-bytes={180 * MIB}"]) as cluster:
            member, meminfo = cluster.members[0], cluster.folder / "meminfo"

            def set_available(percent):
                meminfo.write_text(f"MemTotal: 10000000 kB\nMemAvailable: {percent * 100_000} kB\n")

            def bench(load):
                subprocess.run([BIN / "kvbench", load, f"--endpoints={member.endpoint}", "--streams=50", "--sequential",
                                "--value-bytes=900", "--key-space=70000", "--total=70000"], check=True, capture_output=True)

            set_available(50)
            member.start(prefix=with_mounts(self, f"mount --bind {meminfo} /proc/meminfo"))
            cluster.await_healthy()
            bench("put")
            await_condition("the idle member to free the buffers of its log", lambda: memory_for(member, "log") < 20 * MIB)
            bench("range")
            full = memory_for(member, "caches")
            self.assertGreater(full, 50 * MIB)

            set_available(4)
            member.await_log("the machine is short of memory: 390 of 9765 MiB are available")
            await_condition("the caches to shrink", lambda: memory_for(member, "caches") < full / 2)
            set_available(11)
            member.await_log("the caches may grow")
            await_condition("the caches to grow", lambda: bench("range") or memory_for(member, "caches") > full * 0.8)


if __name__ == "__main__":
    unittest.main()
