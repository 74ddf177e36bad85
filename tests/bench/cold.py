"""Measures stores whose data is larger than their memory. Needs root, to limit each member with a cgroup.

Each store is filled once, and the stores then take turns in every round. All loads use random keys, with 200
requests in flight. Every row runs on the real disk, and again with a delay for each read that misses the page cache,
as on a cloud volume. etcd maps its file into memory, so its reads can't be delayed.
"""

import argparse
import collections
import contextlib
import json
import os
import pathlib
import statistics
import struct
import subprocess
import sys
import time

from kvdtest.attacks import memory_cgroup, memory_cgroup_path
from kvdtest.environment import BIN, clean_environment
from servers import Servers, describe_machine, figure, find_etcd, with_range
from timed_client import print_table

IN_FLIGHT = ["--conns=10", "--streams=20", "--target=leader"]
HISTORY_UPDATES = 10_000  # How many changes the watcher catches up on.
Dataset = collections.namedtuple("Dataset", "keys value_bytes")
DATASETS = {"small": Dataset(1_500_000, 500), "large": Dataset(600_000, 2000)}


class Store(Servers):
    def __init__(self, name, dataset, options, stack):
        self.name, self.dataset, self.options = name, dataset, options
        self.seed = 0
        self.groups = [f"kvd-cold-{os.getpid()}-{name}-{number}" for number in range(options.members)]
        self.prefixes = [stack.enter_context(memory_cgroup(group, options.mib << 20)) for group in self.groups]
        program = {"kvd": options.kvd, "baseline": options.baseline, "etcd": find_etcd()}[name]
        super().__init__("etcd" if name == "etcd" else "kvd", program, options.members, options.dir)
        stack.enter_context(self)

    def prepare(self):
        source = pathlib.Path(__file__).with_name("slow_reads.c")
        subprocess.run(["cc", "-O", "-shared", "-fPIC", "-o", self.folder / "slow_reads.so", source], check=True)
        (self.folder / "delay").write_bytes(bytes(16))

    def command(self, number):
        delay = ["env", f"LD_PRELOAD={self.folder}/slow_reads.so", f"SLOW_READS={self.folder}/delay"]
        return [*self.prefixes[number], *(delay if self.kind == "kvd" else []), *super().command(number)]

    @contextlib.contextmanager
    def delayed_reads(self, milliseconds):
        with open(self.folder / "delay", "r+b", buffering=0) as file:
            os.pwrite(file.fileno(), struct.pack("QQ", round(1000 * milliseconds), 0), 0)
            yield
            _, count = struct.unpack("QQ", os.pread(file.fileno(), 16, 0))
            os.pwrite(file.fileno(), bytes(16), 0)
        if milliseconds and count == 0:
            sys.exit(f"no read of {self.name} missed the page cache, so the data isn't larger than memory")

    def evict_page_cache(self):
        for group in map(memory_cgroup_path, self.groups):
            version1 = group / "memory.force_empty"
            with contextlib.suppress(BlockingIOError):  # The kernel could not reclaim that much.
                (version1 if version1.exists() else group / "memory.reclaim").write_text(f"{self.options.mib}M")

    def load(self, *arguments):
        """Returns the requests per second."""
        self.seed += 1  # The keys of an earlier run would be cached.
        sizes = [f"--key-space={self.dataset.keys}", f"--value-bytes={self.dataset.value_bytes}"]
        result = self.bench(*arguments, *IN_FLIGHT, *sizes, f"--seed={self.seed}")
        if set(result["answers"]) != {"0"} or result["unanswered"]:
            sys.exit(f"{self.name} failed requests of `kvbench {arguments[0]}`; by gRPC status: {result['answers']}")
        return result["per_second"]

    def timed_load(self, *arguments):
        return self.load(*arguments, f"--duration={self.options.seconds + 1}", "--warmup=1")

    def statuses(self):
        return [each["Status"] for each in json.loads(self.kvctl("endpoint", "status", "-w", "json").stdout)]

    def revision(self):
        return max(status["header"]["revision"] for status in self.statuses())

    def compact(self):
        self.kvctl("put", "compaction", "1")  # A revision can be compacted only once.
        self.kvctl("--command-timeout=30m", "compaction", "--physical", str(self.revision()))

    def was_killed(self):
        time.sleep(1)  # The clients may notice before the process is gone.
        return any(process.poll() == -9 for process in self.processes)


def overwrite(store):
    rate = store.timed_load("put")
    applied = [status["raftAppliedIndex"] for status in store.statuses()]
    if max(applied) - min(applied) > rate:
        log(f"WARNING: a follower of {store.name} is {max(applied) - min(applied)} entries behind")
    return rate


def catch_up(store):
    first = store.revision() + 1
    store.load("put", f"--total={HISTORY_UPDATES}")
    store.evict_page_cache()
    command = [BIN / "kvctl", f"--endpoints={store.endpoints}", "watch", "k", "--prefix", "--prev-kv", "-w", "json"]
    began, events = time.monotonic(), 0
    with subprocess.Popen([*command, f"--rev={first}"], stdout=subprocess.PIPE) as watch:
        while events < HISTORY_UPDATES:
            events += (watch.stdout.readline() or sys.exit(f"the watch of {store.name} ended")).count(b'"kv":')
        watch.kill()
    return events / (time.monotonic() - began)


def compact(store):
    store.compact()
    store.load("put", f"--total={HISTORY_UPDATES}")
    store.evict_page_cache()
    began = time.monotonic()
    store.compact()
    return HISTORY_UPDATES / (time.monotonic() - began)


def list_pages(store):
    return store.timed_load("range", "--from-random-key", "--limit=100")


# By name: the dataset, what the rate counts, and the function that measures it.
ROWS = {
    "overwrite": ("small", "overwrites", overwrite),
    "list-small": ("small", "range reads of 100 keys", list_pages),
    "compact": ("small", "compacted revisions", compact),
    "get": ("large", "gets", lambda store: store.timed_load("range")),
    "update": (
        "large",
        "conditional updates with a watcher",
        lambda store: store.timed_load("txn", "--watchers=1", "--watched=all"),
    ),
    "list-large": ("large", "range reads of 100 keys", list_pages),
    "watch": ("large", "events of a watcher that catches up", catch_up),
}


def log(*words):
    print(time.strftime("%T"), *words, file=sys.stderr)


@contextlib.contextmanager
def dropped_if_killed(store, stores):
    """A store that runs out of memory is a result, and the others go on without it."""
    try:
        yield
    except (SystemExit, subprocess.CalledProcessError):
        if not store.was_killed():
            raise
        print(f"{store.name} ran out of memory with {store.dataset.keys:,} keys of {store.dataset.value_bytes} B.")
        stores.remove(store)


def measure(names, rows, dataset, options, results):
    """Appends each rate to results[row, delay][store]."""
    with contextlib.ExitStack() as stack:
        stores = [Store(name, dataset, options, stack) for name in names]
        for store in list(stores):
            log(f"filling {store.name} with {dataset.keys:,} keys of {dataset.value_bytes} B")
            with dropped_if_killed(store, stores):
                store.await_serving()
                store.load("put", "--sequential", f"--total={dataset.keys}")
        terms = {store: store.statuses()[0]["raftTerm"] for store in stores}
        for number in range(options.rounds):
            for row, delay in ((row, delay) for row in rows for delay in (options.delay, 0)):
                for store in stores[:: -1 if number % 2 else 1]:
                    if delay and store.kind == "etcd":
                        continue
                    with dropped_if_killed(store, stores), store.delayed_reads(delay):
                        rate = ROWS[row][2](store)
                        results[row, delay][store.name].append(rate)
                        log(f"round {number + 1}, {row}, {delay:g} ms, {store.name}: {figure(rate)}/s")
        for store in stores:
            if store.statuses()[0]["raftTerm"] != terms[store]:
                print(f"WARNING: the leader of {store.name} changed.")


def report(results, names, options):
    lines = []
    for (row, delay), rates in results.items():
        dataset, about, _ = ROWS[row]
        ratios = [
            f"{statistics.median(rates['kvd']) / statistics.median(rates[name]):.2f}"
            if rates["kvd"] and rates[name]
            else "-"
            for name in names[1:]
        ]
        label = f"{about}, {DATASETS[dataset].value_bytes} B"
        lines.append([label, f"{delay:g} ms", *(with_range(rates[name]) for name in names), *ratios])
    print(f"\n{describe_machine(options.dir)}")
    print(f"Members: {options.members}, with {options.mib} MiB each. Medians [min..max] of {options.rounds} rounds.")
    print_table(["per second", "read delay", *names, *(f"kvd/{name}" for name in names[1:])], lines)


def main():
    clean_environment()
    parser = argparse.ArgumentParser(prog="./dev bench --cold", description=__doc__)
    add = parser.add_argument
    add("--cold", action="store_true", help=argparse.SUPPRESS)
    add("rows", nargs="*", metavar="ROW", help=f"any of {', '.join(ROWS)} (default: all)")
    add("--rounds", type=int, default=5, help="number of rounds (default: %(default)s)")
    add("--seconds", type=float, default=3, help="duration of each load (default: %(default)s)")
    add("--members", type=int, default=1, help="members of each cluster (default: %(default)s)")
    add("--mib", type=int, default=512, help="memory limit of each member (default: %(default)s)")
    add("--delay", type=float, default=1, help="delay of a read in milliseconds (default: %(default)s)")
    add("--kvd", default=BIN / "kvd", help="the kvd binary to measure")
    add("--baseline", metavar="OLD_KVD", help="also measure an older kvd")
    add("--only-kvd", action="store_true", help="don't measure etcd")
    add("--dir", help="parent of the data directories (default: a temporary directory)")
    options = parser.parse_args()
    if unknown := set(options.rows) - set(ROWS):
        parser.error(f"unknown row {unknown.pop()}; choose from {', '.join(ROWS)}")
    if os.geteuid() != 0:
        parser.error("limiting the members' memory requires root")
    wanted = {"kvd": True, "baseline": options.baseline, "etcd": find_etcd() and not options.only_kvd}
    names = [name for name in wanted if wanted[name]]
    results = collections.defaultdict(lambda: collections.defaultdict(list))
    try:
        for name, dataset in DATASETS.items():
            if rows := [row for row in options.rows or ROWS if ROWS[row][0] == name]:
                measure(names, rows, dataset, options, results)
    finally:
        if results:
            report(results, names, options)


if __name__ == "__main__":
    main()
