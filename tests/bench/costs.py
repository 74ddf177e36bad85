"""Counts the instructions and allocations of a request under callgrind, and prints them as JSON.

Usage: costs.py FOLDER [FLAG_OF_KVD...]. The profiles stay in FOLDER, for callgrind_annotate.

A figure is the sum of a leader and a follower, with TLS and authentication. It excludes the kernel.
These measures keep the speed of the machine out of it:

- One client waits for each response and each event, so requests form no batches. Concurrent requests are sent in one
  packet once the members sleep, so they form exactly one batch.
- The cluster has two members. Each quorum needs the follower, so it cannot fall behind and catch up in a batch.
- Polling is off, and the members' clocks stand still (stopped_clock.c). So no timer starts background work.
- A figure is the median of several windows.
"""

import json
import pathlib
import re
import subprocess
import sys
import time

from kvdtest.environment import BIN, TIMEOUT, clean_environment
from kvdtest.grpc_client import DATA, Connection
from kvdtest.protos import request_for
from kvdtest.releases import await_raised
from servers import Servers
from timed_client import await_leader

WINDOWS, REQUESTS, CONCURRENT = 5, 100, 25
VALUE = "v" * 256
FLAGS = ["--election-timeout=3000", "--bcrypt-cost=4", "--slow-member-tolerance=1h"]
ALLOCATOR = re.compile(r"(malloc|calloc|realloc|mallocx|aligned_alloc|posix_memalign|memalign|operator new.*)('\d+)?")


def read_profile(path):
    instructions = allocations = 0
    caller = callee = ""
    for line in path.read_text().splitlines():
        if line.startswith("totals:"):
            instructions = int(line.split()[1])
        elif line.startswith("fn="):
            caller = line.removeprefix("fn=")
        elif line.startswith("cfn="):
            callee = line.removeprefix("cfn=")
        elif line.startswith("calls=") and ALLOCATOR.fullmatch(callee) and not ALLOCATOR.fullmatch(caller):
            allocations += int(line.removeprefix("calls=").split()[0])
    if not instructions or not allocations:
        sys.exit(f"{path} shows no call of an allocator; use a kvd with symbols")
    return {"instructions": instructions, "allocations": allocations}


class CountedServers(Servers):
    start_seconds = 600
    dumps = 0

    def prepare(self):
        source = pathlib.Path(__file__).with_name("stopped_clock.c")
        subprocess.run(["cc", "-O", "-shared", "-fPIC", "-o", self.folder / "clock.so", source], check=True)
        (self.folder / "clock").write_text("0")

    def stop_clocks(self):
        with open(self.folder / "clock", "r+") as file:  # The file is mapped, so it must not be truncated.
            file.write("1")

    def command(self, number):
        options = ["--tool=callgrind", "--instr-atstart=no", "--compress-strings=no", "--fair-sched=yes"]
        files = [f"--callgrind-out-file={self.folder}/profile{number}", f"--vgdb-prefix={self.folder}/vgdb"]
        clock = [f"LD_PRELOAD={self.folder}/clock.so", f"STOPPED_CLOCK={self.folder}/clock"]
        return ["env", *clock, "valgrind", *options, *files, *super().command(number)]

    def tell_callgrind(self, *words):
        vgdb = ["vgdb", f"--vgdb-prefix={self.folder}/vgdb", "--max-invoke-ms=10"]
        for process in self.processes:
            subprocess.run([*vgdb, f"--pid={process.pid}", *words], check=True, capture_output=True, timeout=120)

    def await_sleep(self):
        def states():
            files = (file for p in self.processes for file in pathlib.Path(f"/proc/{p.pid}/task").glob("*/stat"))
            return {file.read_text().rpartition(")")[2].split()[0] for file in files}

        while states() != {"S"} or states() != {"S"}:  # A thread may wake one that the first pass has seen.
            time.sleep(0.01)

    def dump(self):
        """Returns a profile for each member, with its work since the last dump."""
        self.tell_callgrind("dump")
        self.dumps += 1
        return [self.folder / f"profile{number}.{self.dumps}" for number in range(len(self.processes))]


class Requests:
    def __init__(self, servers, member):
        self.login = [("token", servers.tokens["app"])]
        self.servers = servers
        self.revisions = {}
        endpoint = f"127.0.0.1:{servers.client[member]}"
        self.connection, self.watch = (Connection(endpoint, timeout=TIMEOUT, tls=servers.tls) for _ in range(2))
        path = "/etcdserverpb.Watch/Watch"
        create = request_for(path, create_request={"key": "w", "range_end": "x", "prev_kv": True})
        self.watch.send(self.watch.request(path, create, close=False, extra=self.login))
        assert self.watch.read_answer().created

    def call(self, method, **fields):
        path = f"/etcdserverpb.{method}"
        return self.connection.call(path, request_for(path, **fields), extra=self.login)

    def put(self, number):
        assert self.call("KV/Put", key=f"k{number:015}", value=VALUE)

    def get(self, number):
        assert self.call("KV/Range", key=f"k{number:015}").kvs

    def concurrently(self, method, number, **fields):
        """Makes the requests of CONCURRENT numbers at once, when it gets the first of them."""
        if number % CONCURRENT != 0:
            return
        path = f"/etcdserverpb.{method}"
        requests = [request_for(path, key=f"k{number + i:015}", **fields) for i in range(CONCURRENT)]
        self.servers.await_sleep()
        self.connection.send(b"".join(self.connection.request(path, each, extra=self.login) for each in requests))
        responses = 0
        while responses < CONCURRENT:
            kind, *_ = self.connection.read_frame()
            responses += kind == DATA  # A failed call has only headers, so the next read times out.

    def concurrent_put(self, number):
        self.concurrently("KV/Put", number, value=VALUE)

    def concurrent_get(self, number):
        self.concurrently("KV/Range", number)

    def watched_transaction(self, number):
        """An update as Kubernetes makes it."""
        key = f"w{number:015}"
        response = self.call(
            "KV/Txn",
            compare=[{"key": key, "target": 2, "mod_revision": self.revisions.get(key, 0)}],  # The target MOD.
            success=[{"request_put": {"key": key, "value": VALUE}}],
            failure=[{"request_range": {"key": key}}],
        )
        assert response.succeeded
        self.revisions[key] = self.watch.read_answer().events[0].kv.mod_revision


def measure(servers, request, roles, folder):
    dumps = []
    for _ in range(1 + WINDOWS):
        for number in range(REQUESTS):
            request(number)
        dumps.append(servers.dump())
    counts = [list(map(read_profile, paths)) for paths in dumps[1:]]  # The first window is a warm-up.
    for role, path in zip(roles, dumps[-1]):
        path.rename(folder / f"{request.__name__}.{role}")
    figures = {}
    for name, digits in (("instructions", None), ("allocations", 1)):
        windows = [round(sum(member[name] for member in window) / REQUESTS, digits) for window in counts]
        print(f"{request.__name__}, {name} by window:", *windows, file=sys.stderr)
        figures[name] = sorted(windows)[WINDOWS // 2]
    return figures


def main(folder, *flags):
    clean_environment()
    folder = pathlib.Path(folder)
    folder.mkdir(parents=True, exist_ok=True)
    with CountedServers("kvd", BIN / "kvd", 2, folder, [*FLAGS, *flags], production=True) as servers:
        servers.await_serving()
        await_raised(servers)
        leader = await_leader(servers, range(2))
        roles = ["leader" if number == leader else "follower" for number in range(2)]
        requests = Requests(servers, leader)
        servers.stop_clocks()
        servers.tell_callgrind("instrumentation", "on")
        # The concurrent requests come last, because the leader then expects more of them, and delays single ones.
        kinds = (requests.put, requests.get, requests.watched_transaction)
        kinds += (requests.concurrent_get, requests.concurrent_put)
        figures = {request.__name__: measure(servers, request, roles, folder) for request in kinds}
        if await_leader(servers, range(2)) != leader:
            sys.exit("the leader changed before the count; repeat the run")
    print(json.dumps(figures))


if __name__ == "__main__":
    try:
        main(*sys.argv[1:])
    except TimeoutError as error:
        error.add_note("the members' clocks stand still; check whether this request now waits for a timer")
        raise
