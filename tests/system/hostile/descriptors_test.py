"""Attacks on the file descriptors of a member: more connections than the process may open.

Run: python3 tests/hostile/descriptors_test.py (see siege.py).
"""

import contextlib
import os
import resource
import socket
import unittest
import urllib.request

from grpc_client import Connection, field
from siege import Siege

DESCRIPTORS = 1024  # The default of many systems.
CONNECTIONS = 1500


class DescriptorsTest(unittest.TestCase):
    def test_idle_connections_do_not_take_the_descriptors_of_the_store(self):
        most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
        if most != resource.RLIM_INFINITY and most < CONNECTIONS + 100:
            self.skipTest(f"this process may only open {most} files")
        resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
        with Siege() as siege:
            member = siege.cluster.members[0]
            member.stop()
            member.start(prefix=["prlimit", f"--nofile={DESCRIPTORS}:{DESCRIPTORS}"])
            siege.cluster.await_healthy()
            with Connection(member.endpoint) as older:
                # The first answer brings the settings that allow large requests.
                self.assertTrue(older.call("/etcdserverpb.KV/Put", field(1, "k") + field(2, "v")))
                for port in (member.peer_port, member.client_port):
                    with contextlib.ExitStack() as attack:
                        for _ in range(CONNECTIONS):
                            attack.enter_context(socket.create_connection(("127.0.0.1", port)))
                        for number in range(26):  # Enough for new files of the log and of the state.
                            put = field(1, f"large/{number}") + field(2, os.urandom(500_000))
                            self.assertTrue(older.call("/etcdserverpb.KV/Put", put))
                        if port == member.client_port:  # New clients are served, too.
                            siege.cluster.kvctl("snapshot", "save", str(member.folder / "backup"))
            if siege.cluster.client_scheme == "https":  # The connections never got past the handshake.
                return self.assertIn("handshakes are open", member.log())
            admin = f"http://127.0.0.1:{member.admin_port}"
            with urllib.request.urlopen(f"{admin}/readyz?verbose") as ready:
                self.assertIn("[ ]connections: too many", ready.read().decode())
            with urllib.request.urlopen(f"{admin}/metrics") as metrics:
                self.assertRegex(metrics.read().decode(), r"kvd_descriptor_shortages_total [1-9]")
            self.assertIn("too many connections on http://", member.log())
            self.check_that_the_largest_address_loses_its_oldest(member)

    def check_that_the_largest_address_loses_its_oldest(self, member):
        with contextlib.ExitStack() as held:
            bystander, oldest, *_, newest = [
                held.enter_context(Connection(socket.create_connection(("127.0.0.1", member.client_port), 60, (source, 0))))
                for source in ["127.0.0.2"] + CONNECTIONS * ["127.0.0.3"]]
            for kept in bystander, newest:
                self.assertTrue(kept.call("/etcdserverpb.KV/Range", field(1, "k")))
            with self.assertRaises(ConnectionError):
                oldest.call("/etcdserverpb.KV/Range", field(1, "k"))


if __name__ == "__main__":
    unittest.main()
