"""Starts clusters of kvd or etcd for the benchmarks, and runs kvbench on them."""

import json
import os
import pathlib
import shutil
import subprocess
import sys
import tempfile
import time

from kvdtest.certificates import Authority
from kvdtest.environment import BIN
from kvdtest.ports import free_ports


def find_etcd():
    return shutil.which(os.path.expanduser(os.environ.get("KVD_ETCD") or "etcd"))


class Servers:
    """A new cluster of `count` members of one kind ("kvd" or "etcd"), with empty directories."""

    def __init__(self, kind, program, count, folder, flags=(), tls=False):
        self.kind = kind
        self.program = program
        self.flags = flags
        self.folder = pathlib.Path(tempfile.mkdtemp(prefix=f"kvd-bench-{kind}-", dir=folder))
        self.scheme = "https" if tls else "http"
        self.client_flags = []  # For kvctl and kvbench.
        if tls:
            ca = Authority(self.folder / "ca")
            pair = ca.issue("member")
            self.client_flags = [f"--cacert={ca.cert}"]
            self.flags = [*flags, f"--cert-file={pair.cert}", f"--key-file={pair.key}",
                          f"--peer-cert-file={pair.cert}", f"--peer-key-file={pair.key}",
                          f"--peer-trusted-ca-file={ca.cert}", "--peer-client-cert-auth"]
        ports = free_ports(2 * count)
        self.client, self.peer = ports[:count], ports[count:]
        self.advertised_peer = self.peer
        self.processes = [None] * count
        self.prepare()
        for number in range(count):
            self.start(number)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.stop()

    def prepare(self):
        """A hook for subclasses. It runs before the first member starts."""

    def command(self, number):
        cluster = ",".join(f"m{n}={self.scheme}://127.0.0.1:{p}" for n, p in enumerate(self.advertised_peer))
        return [
            self.program, f"--name=m{number}", f"--data-dir={self.folder}/m{number}",
            f"--listen-client-urls={self.scheme}://127.0.0.1:{self.client[number]}",
            f"--advertise-client-urls={self.scheme}://127.0.0.1:{self.client[number]}",
            f"--listen-peer-urls={self.scheme}://127.0.0.1:{self.peer[number]}",
            f"--initial-advertise-peer-urls={self.scheme}://127.0.0.1:{self.advertised_peer[number]}",
            f"--initial-cluster={cluster}", f"--quota-backend-bytes={64 << 30}", *self.flags,
        ]

    def start(self, number):
        log = open(self.folder / f"m{number}.log", "ab")
        self.processes[number] = subprocess.Popen(self.command(number), stdout=log, stderr=log)
        log.close()

    @property
    def endpoints(self):
        return ",".join(f"127.0.0.1:{port}" for port in self.client)

    @property
    def pids(self):
        return ",".join(str(p.pid) for p in self.processes)

    def kvctl(self, *arguments, check=True):
        return subprocess.run([BIN / "kvctl", f"--endpoints={self.endpoints}", *self.client_flags,
                               *arguments], capture_output=True, check=check)

    def await_serving(self):
        deadline = time.monotonic() + 60
        while self.kvctl("--command-timeout=2s", "endpoint", "health", check=False).returncode != 0:
            if time.monotonic() > deadline:
                sys.exit(f"{self.kind} did not become healthy within 60 s; see {self.folder}")
            time.sleep(0.1)

    def spawn(self, *arguments):
        return subprocess.Popen(
            [BIN / "kvbench", *map(str, arguments), f"--endpoints={self.endpoints}",
             f"--pids={self.pids}", *self.client_flags],
            stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)

    def finish(self, process):
        output, complaint = process.communicate()
        if process.returncode != 0:
            sys.exit(f"{self.kind}: {' '.join(map(str, process.args))} failed: {complaint}")
        return json.loads(output)

    def bench(self, *arguments):
        return self.finish(self.spawn(*arguments))

    def stop(self):
        for process in self.processes:
            process.kill()
        for process in self.processes:
            process.wait()
        shutil.rmtree(self.folder)
        os.sync()


def steal():
    """CPU time that the hypervisor took from this machine, and all CPU time, in ticks."""
    fields = open("/proc/stat").readline().split()[1:]
    return int(fields[7]), sum(map(int, fields))


def fill(servers, keys):
    servers.bench("put", "--conns=10", "--streams=20", "--target=leader", "--sequential",
                  f"--key-space={keys}", f"--total={keys}")
