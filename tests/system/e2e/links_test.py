"""Members whose links are long or narrow, or whose wall clocks jump."""

import signal
import subprocess
import unittest

from cluster import BIN, Cluster, await_condition, fetch, free_ports, with_clock_step
from slow_link import SlowLink


def distant_cluster(**link):
    """Three members that reach each other only through slow links."""
    cluster = Cluster(3)
    for member in cluster.members:
        (member.advertised_peer_port,) = free_ports(1)
        SlowLink(member.advertised_peer_port, member.peer_port, **link)
    return cluster


def applied(member):
    return int((member.status() or {}).get("raftAppliedIndex", 0))


class LinksTest(unittest.TestCase):
    def test_members_80_ms_apart_serve_with_the_default_timing(self):  # A round trip takes 160 ms.
        with distant_cluster(delay=0.08) as cluster:
            cluster.start()
            term = cluster.leader().status()["raftTerm"]
            for member in cluster.members:
                cluster.kvctl("put", member.name, "v", endpoints=member.endpoint)
                # Linearizable, so a follower asks the leader.
                self.assertIn("v", cluster.kvctl("get", member.name, endpoints=member.endpoint).stdout)
                self.assertEqual(fetch(member, "/readyz")[0], 200)
            self.assertEqual(cluster.leader().status()["raftTerm"], term)

    def test_a_follower_catches_up_over_a_narrow_link_under_load(self):
        with distant_cluster(bytes_per_second=8_000_000) as cluster:
            cluster.start()
            leader = cluster.leader()
            late = next(m for m in cluster.members if m is not leader)
            with subprocess.Popen(
                    [str(BIN / "kvbench"), "put", f"--endpoints={leader.endpoint}", "--rate=200",
                     "--conns=4", "--streams=50", "--value-bytes=10000", "--duration=600"],
                    stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as load:
                try:
                    late.signal(signal.SIGSTOP)
                    behind = applied(leader) + 2000  # 20 MB: more than appends in flight hold.
                    await_condition("the others to be ahead", lambda: applied(leader) >= behind)
                    late.signal(signal.SIGCONT)
                    await_condition("the follower to catch up under load",
                                    lambda: behind <= applied(leader) < applied(late) + 100)
                    self.assertIsNone(load.poll())
                finally:
                    load.kill()
            cluster.await_healthy()

    def test_members_connect_again_after_a_wall_clock_was_set_back(self):
        with Cluster(3) as cluster:
            jump = cluster.folder / "jump"
            stepped = with_clock_step(jump)
            for member in cluster.members:
                member.start(prefix=stepped)
            cluster.await_healthy()
            jump.touch()
            leader = cluster.leader()
            follower = next(m for m in cluster.members if m is not leader)
            self.assertEqual(follower.stop(), 0)
            follower.start(prefix=stepped)
            # Soon: timers that follow the wall clock would wait for an hour.
            cluster.await_healthy()
            leader.kill()
            cluster.await_healthy([m for m in cluster.members if m is not leader])


if __name__ == "__main__":
    unittest.main()
