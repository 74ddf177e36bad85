"""Measures how one degraded member out of three affects clients, for kvd and etcd. Takes about five minutes.

Prints a table and plots latency over time. Exits with 1 if kvd misses a target.
"""

import argparse
import concurrent.futures
import itertools
import json
import math
import pathlib
import signal
import statistics
import subprocess
import sys
import time

from distant import DistantServers
from kvdtest.environment import BIN, clean_environment
from plot import timeline_plot
from servers import PRODUCTION_HELP, Servers, find_etcd, with_range
from timed_client import Client, Sample, await_leader, await_ready, milliseconds, print_table

FAULTS = {
    "slow-leader": "Leader's fsync takes 300 ms",
    "slow-follower": "Follower's fsync takes 300 ms",
    "hanging-leader": "Leader's fsync hangs",
    "starved-leader": "Leader runs for 20 ms in every 320 ms",
    "killed-leader": "`kill -9` of the leader, with 50 writers and 20 ms round trips",
}
CLIENTS = {"healthy": "Healthy members", "sick": "Degraded member", "follower": "A follower"}
HEALTHY_SECONDS, FAULT_SECONDS = 5, 20
PERIOD = 0.05  # Seconds between the puts of a client.
WRITERS = 50


class SlowSyncServers(Servers):
    """Every member runs under slow_syncs.c from its start, so a healthy put has the same overhead."""

    def prepare(self):
        source = pathlib.Path(__file__).with_name("slow_syncs.c")
        subprocess.run(["cc", "-O", "-o", self.folder / "slow_syncs", source], check=True)

    def delay_file(self, number):
        return self.folder / f"m{number}.delay"

    def command(self, number):
        return [self.folder / "slow_syncs", self.delay_file(number), *super().command(number)]


def sleep_until(moment):
    time.sleep(max(0, moment - time.monotonic()))


def put_and_get(client, start, end):
    """Skips the turns that pass while a request waits."""
    puts, gets = [], []
    while (turn := start + PERIOD * math.ceil((time.monotonic() - start) / PERIOD)) < end:
        sleep_until(turn)
        puts.append(client.put())
        gets.append(client.get())
    return {"puts": puts, "gets": gets}


def starve(process, end):
    while time.monotonic() < end:
        process.send_signal(signal.SIGSTOP)
        time.sleep(0.3)
        process.send_signal(signal.SIGCONT)
        time.sleep(0.02)


def since(begin, samples):
    return [Sample(round(sent - begin, 4), round(took, 3), ok) for sent, took, ok in samples]


def measure_degradation(fault, kind, program, folder, production):
    """Returns {clients: {"puts": samples, "gets": samples}}. The fault begins at the time 0."""
    with (
        concurrent.futures.ThreadPoolExecutor(3) as pool,
        SlowSyncServers(kind, program, 3, folder, production=production) as servers,
    ):
        await_ready(servers)
        leader = await_leader(servers)
        victim = (leader + 1) % 3 if fault == "slow-follower" else leader
        begin = time.monotonic() + 1 + HEALTHY_SECONDS  # The first second is a warm-up.
        end = begin + FAULT_SECONDS
        # The clients take turns, so that they do not wait for Python's lock.
        loads = [pool.submit(put_and_get, Client(servers, n), begin + PERIOD * n / 3, end) for n in range(3)]
        sleep_until(begin)
        if await_leader(servers) != leader:
            sys.exit(f"{kind} changed its leader before the fault; rerun on an idle machine")
        if fault == "starved-leader":
            starve(servers.processes[victim], end)
        else:
            servers.delay_file(victim).write_text("3600000" if fault == "hanging-leader" else "300")
            sleep_until(end)
            if "." not in servers.delay_file(victim).read_text():
                sys.exit(f"no sync of {kind} was delayed; add its system call to slow_syncs.c")
        result = {clients: {"puts": [], "gets": []} for clients in ("healthy", "sick")}
        for number, load in enumerate(loads):
            for requests, samples in load.result().items():
                result["sick" if number == victim else "healthy"][requests] += since(begin, samples)
        return result


def write_new_keys(client, writer, end):
    puts = {}
    while time.monotonic() < end:
        key = f"w/{writer}/{len(puts)}"
        puts[key] = client.put(key)
        sleep_until(puts[key].sent + PERIOD)
    return puts


def measure_kill(kind, program, folder, production):
    with (
        concurrent.futures.ThreadPoolExecutor(WRITERS) as pool,
        DistantServers(kind, program, folder, [20] * 3, production=production) as servers,
    ):
        await_ready(servers)
        leader = await_leader(servers)
        follower = (leader + 1) % 3
        begin = time.monotonic() + 2
        loads = [pool.submit(write_new_keys, Client(servers, follower), n, begin + 4) for n in range(WRITERS)]
        sleep_until(begin)
        if await_leader(servers) != leader:
            sys.exit(f"{kind} changed its leader before the fault; rerun on an idle machine")
        servers.kill(leader)
        puts = {key: put for load in loads for key, put in load.result().items()}
        stored = Client(servers, follower).call("KV/Range", key="w/", range_end="w0", keys_only=True)
    versions = {kv.key.decode(): kv.version for kv in stored.kvs}
    wrong = sum(versions.get(key, 0) not in ((1,) if put.ok else (0, 1)) for key, put in puts.items())
    return {"follower": {"puts": since(begin, puts.values()), "gets": [], "wrong": wrong}}


def mean_put(load, start, end):
    """The mean time of the puts that were under way between `start` and `end`, or None."""
    times = [took for sent, took, _ in load["puts"] if sent < end and sent + took / 1000 >= start]
    return statistics.mean(times) if times else None


def healthy_put(load):
    return mean_put(load, -HEALTHY_SECONDS, -0.5)


# A figure is a function from a load to its text, and to whether it meets the target.


def slowdown(start, end, factor):
    def figure(load):
        mean, healthy = mean_put(load, start, end), healthy_put(load)
        if mean is None:
            return "no put", False
        failed = sum(not ok for sent, _, ok in load["puts"] if start <= sent < end)
        text = f"{milliseconds(mean)} ({mean / healthy:.{int(mean < 10 * healthy)}f}x)"
        return text + (f", {failed} failed" if failed else ""), mean <= factor * healthy and not failed

    return f"Put, {start} to {end} s", f"At most {factor}x", figure


def errors(load):
    count = sum(not ok for _, _, ok in load["puts"] + load["gets"])
    return str(count), count == 0


def longest_wait(load):
    longest = max(took for sent, took, _ in load["puts"] + load["gets"] if sent + took / 1000 >= 0)
    return milliseconds(longest), longest <= 500


ROWS = [
    ("slow-leader", "healthy", *slowdown(0, 1, 3)),
    ("slow-leader", "healthy", *slowdown(1, 10, 3)),
    ("slow-leader", "healthy", *slowdown(10, 20, 3)),
    ("slow-leader", "sick", *slowdown(10, 20, 10)),
    ("slow-follower", "sick", *slowdown(10, 20, 10)),
    ("hanging-leader", "healthy", "Errors", "None", errors),
    ("hanging-leader", "healthy", "Longest wait", "At most 500 ms", longest_wait),
    ("starved-leader", "healthy", *slowdown(10, 20, 3)),
    ("killed-leader", "follower", "Errors", "None", errors),
    ("killed-leader", "follower", "Puts lost or applied twice", "None", lambda it: (str(it["wrong"]), not it["wrong"])),
]


def report(results):
    """Prints the table of `results`, which is {fault: {store: {clients: load}}}. Returns the missed targets."""
    rows, missed, previous = [], [], None
    for fault, clients, name, target, figure in ROWS:
        if fault not in results:
            continue
        cells = {store: figure(loads[clients]) for store, loads in results[fault].items()}
        (kvd, met), (etcd, _) = (cells.get(store, ("not measured", True)) for store in ("kvd", "etcd"))
        if not met:
            missed.append(f"{fault}, {CLIENTS[clients].lower()}: {name}")
            target += ": **missed**"
        rows.append(["" if fault == previous else FAULTS[fault], CLIENTS[clients], name, kvd, etcd, target])
        previous = fault
    print_table(["Fault", "Clients of", "Metric", "kvd", "etcd", "kvd's target"], rows)
    return missed


def report_ranges(rounds):
    """Prints the mean time of a put during each fault, as the median and the range of the rounds."""
    rows = []
    for fault, stores in rounds[0].items():
        for store, loads in stores.items():
            for clients in loads:
                means = [mean_put(results[fault][store][clients], 0, FAULT_SECONDS) or math.inf for results in rounds]
                rows.append([FAULTS[fault], CLIENTS[clients], store, with_range(means)])
    print_table(["Fault", "Clients of", "Store", "Put during the fault, ms: median [min..max]"], sorted(rows))


def panels_of(results):
    def curve(load):
        starts = [half / 2 for half in range(-2 * HEALTHY_SECONDS, 2 * FAULT_SECONDS)]
        # The last point before the fault must not include a put that the fault has caught.
        means = [(start + 0.25, mean_put(load, start, start + 0.5 - PERIOD * (start == -0.5))) for start in starts]
        failures = [(sent, took) for sent, took, ok in load["puts"] + load["gets"] if not ok and sent < FAULT_SECONDS]
        return [point for point in means if point[1]], failures

    return {
        (FAULTS[fault], f"Clients of the {CLIENTS[clients].lower()}"): {
            store: curve(loads[clients]) for store, loads in results[fault].items()
        }
        for fault, clients in itertools.product(FAULTS, ("healthy", "sick"))
        if fault in results and fault != "killed-leader"
    }


def parse_options():
    parser = argparse.ArgumentParser(prog="./dev bench --faults", description=__doc__)
    add = parser.add_argument
    add("--faults", action="store_true", help=argparse.SUPPRESS)
    add("--only", nargs="+", choices=FAULTS, default=list(FAULTS), help="the faults to measure (default: all)")
    add("--stores", nargs="+", choices=["kvd", "etcd"], default=["kvd", "etcd"], help="default: both, if etcd is found")
    add("--production", action="store_true", help=PRODUCTION_HELP)
    add("--rounds", type=int, default=1, help="interleaved rounds; the JSON file and the plot have the last one")
    add("--kvd", default=BIN / "kvd", help="the kvd binary to measure")
    add("--dir", help="parent of the data directories (default: a temporary directory)")
    add("--json", type=pathlib.Path, default="build/faults.json", help="file for all results (default: %(default)s)")
    add("--svg", type=pathlib.Path, default="build/faults.svg", help="file for the plot (default: %(default)s)")
    add(
        "--report",
        type=pathlib.Path,
        nargs="+",
        help="report these JSON files instead of measuring; later files take precedence",
    )
    return parser.parse_args()


def measure(options, number):
    programs = {"kvd": options.kvd, "etcd": find_etcd()}
    if "etcd" in options.stores and not programs["etcd"]:
        print("no etcd binary found, skipping etcd; set KVD_ETCD to its path", file=sys.stderr)
        options.stores.remove("etcd")
    results = {}
    for fault, kind in itertools.product(options.only, options.stores[:: -1 if number % 2 else 1]):
        print(f"{time.strftime('%T')} {fault}, {kind}", file=sys.stderr)
        store = (kind, programs[kind], options.dir, options.production)
        result = measure_kill(*store) if fault == "killed-leader" else measure_degradation(fault, *store)
        results.setdefault(fault, {})[kind] = result
        options.json.write_text(json.dumps(results))
    return results


def main():
    clean_environment()
    options = parse_options()
    rounds = [{}] if options.report else [measure(options, number) for number in range(options.rounds)]
    results = rounds[-1]
    for file in options.report or ():
        for fault, stores in json.loads(file.read_text()).items():
            results.setdefault(fault, {}).update(stores)
    missed = [target for each in rounds for target in report(each)]
    if len(rounds) > 1:
        report_ranges(rounds)
    if panels := panels_of(results):
        options.svg.write_text(timeline_plot(panels, -HEALTHY_SECONDS, FAULT_SECONDS))
        print(f"\nthe plot is in {options.svg}", file=sys.stderr)
    if missed:
        sys.exit("kvd missed these targets:\n  " + "\n  ".join(missed))


if __name__ == "__main__":
    main()
