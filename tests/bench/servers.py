"""Starts clusters of kvd or etcd for the benchmarks, and runs kvbench on them."""

import json
import os
import pathlib
import re
import shutil
import statistics
import subprocess
import sys
import tempfile
import time

from kvdtest.certificates import Authority
from kvdtest.environment import BIN
from kvdtest.grpc_client import Connection
from kvdtest.ports import free_ports
from kvdtest.protos import request_for

PRODUCTION_HELP = "enable TLS, authentication and peer encryption for each store, and disable kvd's polling"


def find_etcd():
    return shutil.which(os.path.expanduser(os.environ.get("KVD_ETCD") or "etcd"))


def describe_machine(folder):
    """Describes the hardware, and the file system of the data directories in `folder`."""
    model = re.search(r"model name\s*: (.*)", pathlib.Path("/proc/cpuinfo").read_text())
    memory = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGESIZE") / (1 << 30)
    command = ["df", "--output=fstype", folder or tempfile.gettempdir()]
    file_system = subprocess.check_output(command, text=True).split()[-1]
    cpus = f"{len(os.sched_getaffinity(0))} CPUs ({model[1] if model else os.uname().machine})"
    return f"{cpus}, {memory:.0f} GiB of memory, Linux {os.uname().release}, {file_system}."


class Servers:
    """A new cluster of `count` members of one kind ("kvd" or "etcd"), with empty directories.

    `tls` encrypts both ports. `production` also turns kvd's polling off, as the chart does, and makes
    await_serving enable users. The loads then run as the user "app", unless they need root.
    """

    start_seconds = 60  # How long await_serving waits.

    def __init__(self, kind, program, count, folder, flags=(), tls=False, production=False):
        if production:
            tls = True
            # kvbench does not log in again, so a token must outlast the pauses between loads.
            flags = ["--auth-token-ttl=86400", *(["--busy-poll=false"] if kind == "kvd" else []), *flags]
        self.production = production
        self.tokens = {}  # By user.
        self.tls = None  # For clients in Python.
        self.kind = kind
        self.program = program
        self.flags = flags
        self.folder = pathlib.Path(tempfile.mkdtemp(prefix=f"kvd-bench-{kind}-", dir=folder))
        self.scheme = "https" if tls else "http"
        self.client_flags = []  # For kvctl and kvbench.
        if tls:
            ca = Authority(self.folder / "ca")
            pair = ca.issue("member")
            self.tls = ca.context()
            self.tls.set_alpn_protocols(["h2"])
            self.client_flags = [f"--cacert={ca.cert}"]
            self.flags = [
                *flags,
                f"--cert-file={pair.cert}",
                f"--key-file={pair.key}",
                f"--peer-cert-file={pair.cert}",
                f"--peer-key-file={pair.key}",
                f"--peer-trusted-ca-file={ca.cert}",
                "--peer-client-cert-auth",
            ]
        ports = free_ports(3 * count)
        self.client, self.peer, self.http = ports[:count], ports[count:-count], ports[-count:]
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
        flags = list(self.flags)
        if self.kind == "etcd" and self.tls:
            # If gRPC shares a TLS port with HTTP, etcd serves it more slowly, and advises against that.
            flags.append(f"--listen-client-http-urls=https://127.0.0.1:{self.http[number]}")
        return [
            self.program,
            f"--name=m{number}",
            f"--data-dir={self.folder}/m{number}",
            f"--listen-client-urls={self.scheme}://127.0.0.1:{self.client[number]}",
            f"--advertise-client-urls={self.scheme}://127.0.0.1:{self.client[number]}",
            f"--listen-peer-urls={self.scheme}://127.0.0.1:{self.peer[number]}",
            f"--initial-advertise-peer-urls={self.scheme}://127.0.0.1:{self.advertised_peer[number]}",
            f"--initial-cluster={cluster}",
            f"--quota-backend-bytes={64 << 30}",
            *flags,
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
        login = ["--user=root:root"] if self.tokens else []
        return subprocess.run(
            [BIN / "kvctl", f"--endpoints={self.endpoints}", *self.client_flags, *login, *arguments],
            capture_output=True,
            check=check,
        )

    def await_serving(self):
        deadline = time.monotonic() + self.start_seconds
        timeout = f"--command-timeout={self.start_seconds // 30}s"
        while self.kvctl(timeout, "endpoint", "health", check=False).returncode != 0:
            if time.monotonic() > deadline:
                sys.exit(f"{self.kind} did not become healthy within {self.start_seconds} s; see {self.folder}")
            time.sleep(0.1)
        if self.production:
            if not self.tokens:
                self.enable_users()
            # A member of etcd may forget its tokens when it restarts.
            for user in ("root", "app"):
                self.log_in(user)

    def enable_users(self):
        for line in (
            "user add root:root",
            "role add root",
            "user grant-role root root",
            "user add app:app",
            "role add app",
            "user grant-role app app",
            "role grant-permission app readwrite k --prefix",
            "role grant-permission app readwrite w --prefix",
            "auth enable",
        ):
            self.kvctl("--command-timeout=60s", *line.split())

    def log_in(self, user):
        path = "/etcdserverpb.Auth/Authenticate"
        with Connection(f"127.0.0.1:{self.client[0]}", tls=self.tls) as connection:
            response = connection.call(path, request_for(path, name=user, password=user))
        if response is None:
            sys.exit(f"{self.kind} failed to authenticate {user}")
        self.tokens[user] = response.token

    def bench_flags(self, user="app"):
        return self.client_flags + ([f"--token={self.tokens[user]}"] if self.tokens else [])

    def spawn(self, *arguments):
        # Only root may compact or take a snapshot.
        user = "root" if arguments[0] in ("kubernetes", "snapshot") else "app"
        return subprocess.Popen(
            [
                BIN / "kvbench",
                *map(str, arguments),
                f"--endpoints={self.endpoints}",
                f"--pids={self.pids}",
                *self.bench_flags(user),
            ],
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )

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


def figure(value):
    return f"{value:.0f}" if value >= 100 else f"{value:.3g}"


def with_range(values, middle=statistics.median):
    """Formats the figures of all rounds as "median [min..max]"."""
    return f"{figure(middle(values))} [{figure(min(values))}..{figure(max(values))}]" if values else "-"


def fill(servers, keys):
    result = servers.bench(
        "put", "--conns=10", "--streams=20", "--target=leader", "--sequential", f"--key-space={keys}", f"--total={keys}"
    )
    if result["answers"] != {"0": keys}:
        print(f"WARNING: {servers.kind} did not store all {keys} keys; responses by gRPC status: {result['answers']}")
