"""Compares each API method with etcd, on a new store and on an aged one.

One client of etcd's Go library waits for each response from the leader of three members. kvd does not poll.
All clusters run at the same time, and take turns in short slices. The rows are in tests/bench/crowd/matrix_rows.go.
Both ratios are above 1 if kvd is better. The exit status is 1 if the stores return different responses.
"""

import argparse
import contextlib
import fnmatch
import json
import pathlib
import statistics
import subprocess
import sys
import time

from crowd_driver import CROWD, build_crowd
from kvdtest.environment import BIN, clean_environment
from kvdtest.releases import await_raised
from plot import ratio_plot
from servers import Servers, figure, find_etcd
from timed_client import print_table

LEAST_OPERATIONS = 2  # In a slice.
IDLE_CORES = 0.1  # A cluster that uses less has no background work.
LONGEST_SETTLING = 5  # Seconds.
# A cluster must be idle for this many seconds. etcd commits its database up to 0.1 s after a write.
QUIET_AFTER_READS, QUIET_AFTER_WRITES = 0.02, 0.11


def log(*words):
    print(time.strftime("%T"), *words, file=sys.stderr)


class Store:
    """A new cluster and its client. The verbs of the client are in crowd/matrix.go."""

    def __init__(self, name, options, stack):
        self.name = name
        if name == "etcd":
            servers = Servers("etcd", find_etcd(), 3, options.dir)
        else:
            program = options.kvd if name == "kvd" else options.baseline
            servers = Servers("kvd", program, 3, options.dir, ["--busy-poll=false", *options.kvd_flag])
        self.servers = stack.enter_context(servers)
        command = [CROWD, f"--endpoints={servers.endpoints}", f"--scale={options.scale}", "matrix"]
        self.client = stack.enter_context(
            subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)
        )
        stack.callback(self.client.kill)

    def send(self, verb, **arguments):
        self.client.stdin.write(json.dumps({"verb": verb, **arguments}).encode() + b"\n")

    def receive(self):
        return json.loads(self.client.stdout.readline() or sys.exit(f"the client of {self.name} has failed"))

    def cpu_seconds(self):
        # This is the clock of clock_getcpuclockid(3). The ticks in /proc are too coarse for a slice.
        return sum(time.clock_gettime(~process.pid << 3 | 2) for process in self.servers.processes)

    def describe(self, leader):
        pid = self.servers.processes[self.servers.endpoints.split(",").index(leader)].pid
        return f"{self.name} {self.servers.pids} (leader {pid})"


@contextlib.contextmanager
def new_stores(options):
    with contextlib.ExitStack() as stack:
        stores = [Store(name, options, stack) for name in ["kvd", "etcd", *(["baseline"] if options.baseline else [])]]
        for store in stores:
            store.servers.await_serving()
            if store.name != "etcd":
                await_raised(store.servers)
        yield stores


def ask_all(stores, verb, **arguments):
    """All clients execute the command at the same time. Returns their answers."""
    for store in stores:
        store.send(verb, **arguments)
    return [store.receive() for store in stores]


def settle(stores, quiet, longest=LONGEST_SETTLING):
    """Waits until no store works in the background."""
    deadline = time.monotonic() + longest
    while time.monotonic() < deadline:
        before = [store.cpu_seconds() for store in stores]
        time.sleep(quiet)
        if all(store.cpu_seconds() - start < IDLE_CORES * quiet for store, start in zip(stores, before)):
            return


def compare_results(stores, row):
    results = ask_all(stores, "result")
    if len(set(results)) > 1:
        lines = [f"{store.name}: {result}" for store, result in zip(stores, results)]
        sys.exit("\n".join([f"the stores returned different responses in the row {row['name']}:", *lines]))


def warm_up(stores, row, seconds):
    """Returns how many operations fill a slice of each store. Their preparation counts, to limit the total time."""
    costs, count, busy = {}, 1, stores
    while busy:
        start = time.monotonic()
        ask_all(busy, "before", count=count)
        preparation = (time.monotonic() - start) / len(busy)
        for store in busy:
            costs[store] = (preparation + ask_all([store], "run", count=count)[0]) / count
        if count == 1:
            compare_results(stores, row)
        if row["writes"]:
            costs = dict.fromkeys(stores, max(costs.values()))
        # The first operation may be much slower than the others, so it suffices only if it is very long.
        busy = [store for store in busy if costs[store] * count < (seconds if count == 1 else seconds / 5)]
        count *= 3
    return {store: max(LEAST_OPERATIONS, round(seconds / cost)) for store, cost in costs.items()}


def measure(stores, row, age, options):
    leaders = ask_all(stores, "set-up", row=row["name"])
    settle(stores, QUIET_AFTER_WRITES)
    log(f"{row['name']}, {age}: pids of", "; ".join(map(Store.describe, stores, leaders)))
    counts = warm_up(stores, row, options.seconds)
    quiet = QUIET_AFTER_WRITES if row["writes"] else QUIET_AFTER_READS
    slices = {store.name: {"per_second": [], "cpu_us": []} for store in stores}
    for number in range(options.rounds):
        prepared = ask_all(stores, "before", count=counts[stores[0]])  # Only rows that write prepare anything.
        if any(prepared) or number == 0:
            settle(stores, quiet)
        for store in stores[:: -1 if number % 2 else 1]:
            start = store.cpu_seconds()
            (seconds,) = ask_all([store], "run", count=counts[store])
            # The background work of a slice counts as its CPU time, and does not slow the next slice.
            settle(stores, quiet)
            slices[store.name]["per_second"].append(counts[store] / seconds)
            slices[store.name]["cpu_us"].append(1e6 * (store.cpu_seconds() - start) / counts[store])
    if row["writes"]:  # Otherwise the stores have run different numbers of operations.
        compare_results(stores, row)
    for store, changed in zip(stores, ask_all(stores, "end")):
        if changed:
            log(f"WARNING: the leader of {store.name} has changed, so the client was at a follower")
    result = {"name": row["name"], "about": row["about"], "must": row["must"], "age": age, "stores": slices}
    log(f"{row['name']}, {age}: {ratio(result, 'per_second'):.2f} times etcd's rate")
    return result


def measure_all(rows, options):
    """Yields the result of each row and age."""
    shared = [row for row in rows if not row["alone"]]
    for age in (["new", "aged"] if options.ages == "both" else [options.ages]) if shared else []:
        with new_stores(options) as stores:
            if age == "aged":
                log("aging the stores")
                ask_all(stores, "age")
                settle(stores, 0.5, longest=30)
            for row in shared:
                yield measure(stores, row, age, options)
    for row in rows:
        if row["alone"]:
            with new_stores(options) as stores:
                yield measure(stores, row, "own", options)


def median(result, store, what):
    return statistics.median(result["stores"][store][what])


def ratio(result, what, other="etcd"):
    return median(result, "kvd", what) / median(result, other, what)


def report(results):
    names = list(results[0]["stores"])
    head = ["row", "store", *(f"{name}, 1/s" for name in names)]
    for other in names[1:]:
        head += [f"rate: kvd/{other}", f"CPU time: {other}/kvd"]
    lines, missed = [], []
    for result in sorted(results, key=lambda result: ratio(result, "per_second")):
        cells = [f"`{result['name']}`", result["age"], *(figure(median(result, name, "per_second")) for name in names)]
        for other in names[1:]:
            cells += [f"{ratio(result, 'per_second', other):.2f}", f"{1 / ratio(result, 'cpu_us', other):.2f}"]
        must = f"{result['must']:g}" if result["must"] else ""
        if ratio(result, "per_second") < result["must"]:
            must += " MISSED"
            missed.append(f"{result['name']} ({result['age']})")
        lines.append([*cells, must])
    print_table([*head, "must"], lines)
    rates = [ratio(result, "per_second") for result in results]
    print(f"\nThe median ratio is {statistics.median(rates):.2f}.", end=" ")
    print(
        f"{sum(rate < 1 for rate in rates)} of {len(rates)} are below 1. Missed targets: {', '.join(missed) or 'none'}"
    )


def draw(results):
    rows = {}
    for result in results:
        rows.setdefault((result["about"], result["must"]), {})[result["age"]] = ratio(result, "per_second")
    return ratio_plot(rows)


def make_parser():
    parser = argparse.ArgumentParser(prog="./dev bench --matrix", description=__doc__)
    add = parser.add_argument
    add("--matrix", action="store_true", help=argparse.SUPPRESS)
    add("names", nargs="*", metavar="NAME", help="rows, or patterns such as 'list-*' (default: all)")
    add("--list", action="store_true", help="describe the rows, and run none")
    add("--rounds", type=int, default=5, help="slices of each store in each row (default: %(default)s)")
    add("--seconds", type=float, default=0.25, help="duration of a slice (default: %(default)s)")
    add("--ages", choices=["new", "aged", "both"], help="default: both; new if rows are named, because aging is slow")
    add("--scale", type=float, default=1, help="a factor for the 200,000 other keys of the aged store")
    add("--kvd", default=BIN / "kvd", help="the kvd binary to measure")
    add("--baseline", metavar="OLD_KVD", help="an older kvd, as a third store")
    add("--kvd-flag", action="append", default=[], help="a flag for each kvd, for example --kvd-flag=--busy-poll=false")
    add("--dir", help="parent of the data directories (default: a temporary directory)")
    add("--json", type=pathlib.Path, metavar="FILE", help="file for the figures of all slices")
    add("--plot", type=pathlib.Path, metavar="FILE.svg", help="file for a plot of all ratios")
    add("--from", type=pathlib.Path, metavar="FILE", dest="source", help="report a file of --json, and run nothing")
    return parser


def main():
    clean_environment()
    parser = make_parser()
    options = parser.parse_args()
    options.ages = options.ages or ("new" if options.names else "both")

    def select(rows):
        for pattern in options.names:
            if not fnmatch.filter([row["name"] for row in rows], pattern):
                parser.error(f"no row matches {pattern}; see --list")
        return [row for row in rows if any(fnmatch.fnmatch(row["name"], name) for name in options.names or ["*"])]

    if options.source:
        results = select(json.loads(options.source.read_text()))
    else:
        build_crowd()
        rows = select(json.loads(subprocess.check_output([CROWD, "matrix-rows"])))
        if options.list:
            lines = [[f"`{row['name']}`", row["about"], f"{row['must']:g}" if row["must"] else ""] for row in rows]
            return print_table(["row", "what it does", "must"], lines)
        if not find_etcd():
            parser.error("no etcd binary found; set KVD_ETCD to its path")
        results = []
        with contextlib.closing(measure_all(rows, options)) as measurements:
            for result in measurements:
                results.append(result)
                if options.json:
                    options.json.write_text(json.dumps(results, indent=1))
    report(results)
    if options.plot:
        options.plot.write_text(draw(results))


if __name__ == "__main__":
    main()
