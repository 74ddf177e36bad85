"""Runs the Go program in crowd/ against a cluster, and measures what the members use meanwhile."""

import contextlib
import json
import os
import pathlib
import resource
import shutil
import signal
import subprocess
import sys
import threading
import time

from distant import DistantServers
from kvdtest.environment import BIN, ROOT
from kvdtest.releases import await_raised
from servers import Servers, find_etcd

CROWD = ROOT / "build/bench/crowd"
CHART_MEMORY_MIB = 1024  # resources.limits.memory in helm/kvd/values.yaml.
SPARE_KIB = 1 << 20  # A program ends if the machine has less memory left.


def add_options(parser):
    add = parser.add_argument
    add("--stores", nargs="+", choices=["kvd", "etcd"], default=["kvd", "etcd"], help="default: both, if etcd is found")
    add("--kvd", default=BIN / "kvd", help="the kvd binary to measure")
    add("--kvd-flag", action="append", default=[], help="a flag for kvd, for example --kvd-flag=--busy-poll=false")
    add("--memory", type=int, default=CHART_MEMORY_MIB, help="kvd's limit in MiB; 0 for none (default: the chart's)")
    add("--patience", type=float, default=60, help="deadline of each measurement, in seconds (default: %(default)s)")
    add("--logs", type=pathlib.Path, help="folder that gets a copy of the members' logs")
    add("--dir", help="parent of the data directories (default: a temporary directory)")


def build_crowd():
    if not shutil.which("go"):
        sys.exit("this benchmark requires Go in PATH")
    subprocess.run(["go", "build", "-buildvcs=false", "-o", CROWD], cwd=ROOT / "tests/bench/crowd", check=True)


def set_up(options):
    """Builds the Go program, and drops the options that this machine cannot meet."""
    build_crowd()
    if "etcd" in options.stores and not find_etcd():
        print("no etcd binary found, skipping etcd; set KVD_ETCD to its path", file=sys.stderr)
        options.stores.remove("etcd")
    if options.memory and subprocess.run([*container(options.memory), "true"]).returncode != 0:
        options.memory = 0
    most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    print(describe_limit(options.memory), file=sys.stderr)


def describe_limit(mib):
    if not mib:
        return "WARNING: kvd runs WITHOUT A MEMORY LIMIT, unlike in the chart. A limit needs root or user namespaces."
    return f"kvd sees a memory limit of {mib} MiB. The kernel does not enforce it, so compare it with the peaks."


def container(mib):
    """The prefix for a command that finds this memory limit in the files of its cgroup."""
    script = f"""mount -t tmpfs tmpfs /sys/fs/cgroup; mkdir /sys/fs/cgroup/memory
        echo {mib << 20} | tee /sys/fs/cgroup/memory.max > /sys/fs/cgroup/memory/memory.limit_in_bytes; exec "$@" """
    return ["unshare", "--mount", *(["--map-root-user"] if os.geteuid() else []), "sh", "-ec", script, "-"]


def kib(path, name):
    """A figure of a file such as /proc/meminfo, or 0 if its process has ended."""
    with contextlib.suppress(OSError, IndexError):
        return int(pathlib.Path(path).read_text().split(f"{name}:")[1].split()[0])
    return 0


def new_cluster(kind, options, members=3, round_trip=0, tls=False, flags=()):
    class Cluster(DistantServers if round_trip else Servers):
        def command(self, number):
            if kind == "etcd":
                return super().command(number)
            limit = container(options.memory) if options.memory else []
            return [*limit, *super().command(number), "--busy-poll=false", *options.kvd_flag]  # As in the chart.

    program = options.kvd if kind == "kvd" else find_etcd()
    if round_trip:
        return Cluster(kind, program, options.dir, [round_trip] * 3)
    return Cluster(kind, program, members, options.dir, flags, tls)


class Driver:
    """Executes the requests of the Go program. Each verb of `ask` in crowd/main.go is a method."""

    def __init__(self, servers, on_report):
        self.servers, self.on_report = servers, on_report
        self.stopped, self.usage = set(), {}
        self.cpu_of_stopped = self.peak_kib = self.cpu_at_begin = 0

    def running(self):
        return [process for number, process in enumerate(self.servers.processes) if number not in self.stopped]

    def cpu_seconds(self, processes):
        stats = [pathlib.Path(f"/proc/{process.pid}/stat").read_text().split() for process in processes]
        return sum(int(stat[13]) + int(stat[14]) for stat in stats) / os.sysconf("SC_CLK_TCK")

    def note_peak(self):
        self.peak_kib = max([self.peak_kib, *(kib(f"/proc/{p.pid}/status", "VmHWM") for p in self.running())])

    def begin(self, _):
        for process in self.running():
            pathlib.Path(f"/proc/{process.pid}/clear_refs").write_text("5")  # Resets VmHWM.
        self.cpu_of_stopped = self.peak_kib = 0
        self.cpu_at_begin = self.cpu_seconds(self.running())

    def end(self, _):
        self.note_peak()
        cpu = self.cpu_seconds(self.running()) + self.cpu_of_stopped - self.cpu_at_begin
        self.usage = {"cpu_seconds": cpu, "peak_mib": self.peak_kib / 1024}

    def report(self, result):
        if dead := sum(not kib(f"/proc/{process.pid}/status", "VmHWM") for process in self.running()):
            result["errors"]["A MEMBER HAS CRASHED"] = dead
        self.on_report(result | self.usage)

    def await_serving(self, _):
        self.servers.await_serving()

    def kill(self, numbers):
        self.stop(numbers, signal.SIGKILL)

    def stop(self, numbers, first_signal=signal.SIGTERM):
        """Stops members as Kubernetes does: with SIGTERM, and with SIGKILL after 30 s."""
        self.note_peak()
        processes = [self.servers.processes[number] for number in numbers]
        for process in processes:
            os.kill(process.pid, first_signal)
        deadline = time.monotonic() + 30
        for process in processes:
            # WNOWAIT keeps the process in /proc, which has its CPU time.
            while not os.waitid(os.P_PID, process.pid, os.WEXITED | os.WNOWAIT | os.WNOHANG):
                if time.monotonic() > deadline:
                    os.kill(process.pid, signal.SIGKILL)
                time.sleep(0.01)
            self.cpu_of_stopped += self.cpu_seconds([process])
            process.wait()
        self.stopped |= set(numbers)

    def start(self, numbers):
        for number in numbers:
            self.servers.start(number)
        self.stopped -= set(numbers)


def protect_machine(crowd):
    while crowd.poll() is None:
        if kib("/proc/meminfo", "MemAvailable") < SPARE_KIB:
            print("the machine is out of memory, so the clients are killed", file=sys.stderr)
            crowd.kill()
        time.sleep(0.1)


def drive(servers, options, name, flags, on_report):
    """Runs a program, and passes each of its measurements to `on_report`. Returns whether it ran to its end."""
    servers.await_serving()
    if servers.kind == "kvd":
        await_raised(servers)
    driver = Driver(servers, on_report)
    flags = [f"--endpoints={servers.endpoints}", f"--patience={options.patience}s", *servers.client_flags, *flags]
    with subprocess.Popen([CROWD, *flags, name], stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0) as crowd:
        threading.Thread(target=protect_machine, args=[crowd], daemon=True).start()
        try:
            for line in crowd.stdout:
                verb, argument = json.loads(line)
                getattr(driver, verb)(argument)
                crowd.stdin.write(b"\n")
        except BaseException:
            crowd.kill()
            raise
    if options.logs:
        options.logs.mkdir(parents=True, exist_ok=True)
        for log in servers.folder.glob("*.log"):
            shutil.copy(log, options.logs / f"{name}-{servers.kind}-{log.name}")
    return crowd.returncode == 0


def describe_errors(errors):
    return "; ".join(f"{count} × {text}" for text, count in sorted(errors.items(), key=lambda item: -item[1]))
