"""A cluster under attack, with an honest client beside the attacker.

    with Siege(members=1) as siege:
        … attack siege.cluster …

At the end all members must still run, the honest client must be served, and no member may have used
more memory than its budget allows. With KVD_HOSTILE_STRICT=1 (`./dev test hostile` sets it) the honest
client must also never have waited longer than two seconds. That depends on the speed of the machine,
so the default run does not check it.
"""

import contextlib
import json
import math
import os
import pathlib
import re
import subprocess
import sys

from kvdtest.cluster import Cluster, await_condition, kvctl
from kvdtest.environment import ROOT, SANITIZED, STRICT
from kvdtest.users import READ, Client

MIB = 1 << 20
LONGEST_WAIT = 2.0  # Seconds.
STORE_BYTES = 180 * MIB  # For log, write buffers and caches. The default depends on the machine.
MEMORY_MAX = STORE_BYTES + (512 + 100) * MIB  # With the clients' budget and the rest of the process.


def peak_memory(member):
    """The most memory that the process has used, in bytes."""
    status = pathlib.Path(f"/proc/{member.process.pid}/status").read_text()
    return int(re.search(r"VmHWM:\s+(\d+)", status).group(1)) * 1024


class Siege:
    def __init__(self, members=1, flags=(), memory_max=MEMORY_MAX, users=False, prefix=()):
        """With `users`, kvctl and the honest client are root. With TLS, the certificate of an attacker then
        names a user that may only read the keys from "key" to "n". `prefix` goes before a member's command.
        With another `memory_max`, the flags or the prefix must limit the memory of the store."""
        self.users, self.prefix = users, prefix
        self.cluster = Cluster(members, flags)
        if memory_max == MEMORY_MAX:
            self.cluster.flags.append(f"--memory-bytes={STORE_BYTES}")
        if users and self.cluster.client_scheme == "https":
            self.cluster.flags.append("--client-cert-auth")
        self.memory_max = math.inf if SANITIZED else memory_max  # A sanitizer takes much memory itself.
        self.honest = None
        self.token = ""  # The token of root.

    def __enter__(self):
        with contextlib.ExitStack() as on_failure:
            on_failure.enter_context(self.cluster)
            self.start()
            on_failure.pop_all()
        return self

    def start(self):
        for member in self.cluster.members:
            member.start(prefix=self.prefix)
        self.cluster.await_healthy()
        if not STRICT:
            os.environ["KVCTL_DIAL_TIMEOUT"] = "20s"
        if self.users:
            root = Client(self.cluster.members[0]).enable()
            root.add_user("client", (READ, "key", "n"))
            os.environ["KVCTL_USER"], self.token = "root:root-password", root.token
        endpoints = [member.endpoint for member in self.cluster.members]
        self.honest = subprocess.Popen(
            [sys.executable, "-m", "kvdtest.honest_client", *endpoints],
            cwd=ROOT / "tests",
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            env=os.environ | {"HONEST_TOKEN": self.token},
        )
        self.honest.stdout.readline()

    def report(self, outage=False):
        """What the honest client has seen since the last report (honest_client.py). `outage`: the test itself
        has stopped the cluster in that time, so the client may have waited for long."""
        print(file=self.honest.stdin, flush=True)
        report = json.loads(self.honest.stdout.readline() or "{}")
        assert report, "the honest client has failed"
        print(f"honest client: {report}", file=sys.stderr)
        if STRICT and not outage:
            assert report["longest_wait"] <= LONGEST_WAIT, "the honest client had to wait"
        return report

    def __exit__(self, kind, error, trace):
        try:
            if kind is None:
                self.report()
                self.check()
        except BaseException:
            self.cluster.__exit__(*sys.exc_info())
            raise
        finally:
            self.honest.kill()
            self.honest.communicate()
            os.environ.pop("KVCTL_USER", None)
            os.environ.pop("KVCTL_DIAL_TIMEOUT", None)
        self.cluster.__exit__(kind, error, trace)

    def check(self):
        for member in self.cluster.members:
            assert member.process.poll() is None, f"{member.name} has ended"
            peak = peak_memory(member)
            print(f"{member.name}: {peak // MIB} MiB at most", file=sys.stderr)
            assert peak <= self.memory_max, (
                f"{member.name} used {peak // MIB} MiB; its budget is {self.memory_max // MIB} MiB"
            )
            await_condition(
                f"{member.name} to serve",
                lambda: kvctl("put", "after", "attack", endpoints=member.endpoint, check=False).returncode == 0,
            )
