"""Measures kvd and etcd under the load of a Kubernetes cluster, with three members on this machine.

Part "table": the cost of updates and of a list, disk, memory, and the time of a failover.
Part "nodes": the most nodes at which the 99th percentiles of write latency and of watch delay stay
below 100 ms. Part "pauses": all waits above 100 ms in a long run, beside the stalls of the machine.
Part "hold": the load of the nodes part at Kubernetes' own pace, with a compaction every five minutes. A compaction
keeps the last five minutes, so the one after ten minutes is the first of full size. So the run lasts 12.5 minutes.
tests/bench/kubernetes_load.h describes the load.
"""

import argparse
import concurrent.futures
import contextlib
import json
import os
import pathlib
import sys
import time
from statistics import median, median_low

from kvdtest.environment import BIN, clean_environment
from plot import latency_plot
from servers import PRODUCTION_HELP, Servers, figure, fill, find_etcd, steal, with_range

LIMIT_MS = 100
LADDER = [1000, 2000, 5000, 10_000, 15_000, 20_000, 30_000, 45_000, 65_000, 100_000, 130_000]
GENERATED = "WARNING: the objects are GENERATED and compress unlike real ones; --objects names real ones"


class Store(Servers):
    def __init__(self, kind, options, pod_bytes=None, kvd=None):
        program, flags = (kvd or options.kvd, options.kvd_flag) if kind == "kvd" else (find_etcd(), ())
        super().__init__(kind, program, 3, options.dir, flags, production=options.production)
        self.options = options
        self.object_flags = [f"--objects={options.objects}"] if options.objects else []
        self.object_flags += [f"--pod-bytes={pod_bytes}"] if pod_bytes else []

    def run(self, phase, *arguments):
        stolen, ticks = steal()
        result = self.bench("kubernetes", phase, *arguments, *self.object_flags)
        stolen_now, ticks_now = steal()
        return result | {
            "steal": (stolen_now - stolen) / max(1, ticks_now - ticks),
            "disk_bytes": [disk_bytes(self.folder / f"m{n}") for n in range(3)],
        }

    def grow(self, nodes):
        """Fills the store, and lets it finish the background work that the fill has caused."""
        self.await_serving()
        result = self.run("fill", f"--nodes={nodes}")
        self.settle()
        return result

    def settle(self):
        deadline = time.monotonic() + self.options.settle
        while time.monotonic() < deadline:
            before = self.cpu_seconds()
            time.sleep(0.5)
            if self.cpu_seconds() - before < 0.1:
                break

    def proc(self, name):
        return [pathlib.Path(f"/proc/{p.pid}/{name}").read_text().split() for p in self.processes]

    def cpu_seconds(self):
        return sum(int(stat[13]) + int(stat[14]) for stat in self.proc("stat")) / os.sysconf("SC_CLK_TCK")

    def written_bytes(self):
        return sum(int(io[io.index("write_bytes:") + 1]) for io in self.proc("io"))

    def memory_mb(self):
        return median(int(statm[1]) for statm in self.proc("statm")) * os.sysconf("SC_PAGESIZE") / 1e6


def disk_bytes(folder):
    total = 0
    for parent, _, names in os.walk(folder):
        for name in names:
            with contextlib.suppress(FileNotFoundError):
                total += 512 * os.stat(os.path.join(parent, name)).st_blocks
    return total


def table_part(kind, options):
    def idle_memory():
        time.sleep(options.idle)
        return small.memory_mb()

    duration = f"--duration={options.seconds}"
    # To save time, the small cluster is idle while the large one is measured.
    with concurrent.futures.ThreadPoolExecutor() as pool, Store(kind, options) as small:
        small.await_serving()
        fill(small, 10 * options.table_nodes)
        loaded, idle = small.memory_mb(), pool.submit(idle_memory)
        with Store(kind, options) as store:
            runs = {
                "fill": store.grow(options.table_nodes),
                "steady": store.run("updates", f"--rate={options.rate}", duration),
                "list": store.run("list"),
                "fast": store.run("updates", duration),
                "failover": store.run("updates", "--rate=200", "--duration=0.5", "--kill-leader"),
            }
        rows = {
            "as fast as possible: updates per second": runs["fast"]["per_second"],
            "as fast as possible: CPU of an update, us": runs["fast"]["server_cpu_us_per_op"],
            f"{options.rate} per second: updates per second": runs["steady"]["per_second"],
            f"{options.rate} per second: CPU of an update, us": runs["steady"]["server_cpu_us_per_op"],
            f"{options.rate} per second: median latency, ms": runs["steady"]["latency_ms"]["p50"],
            "list of all pods: CPU, s": runs["list"]["server_cpu_seconds"],
            "list of all pods: duration, s": runs["list"]["seconds"],
            # Before the fast run, so that both stores have had the same writes.
            "files of a member, MB": median(runs["list"]["disk_bytes"]) / 1e6,
            f"memory with {10 * options.table_nodes} values of 256 B, MB": loaded,
            f"the same {options.idle:g} s later, MB": idle.result(),
            "kill -9 of the leader to next write, s": runs["failover"].get("failover_seconds", float("inf")),
        }
    return {"rows": rows, "runs": runs}


def worse_p99(step):
    return max(step["latency_ms"]["p99"], step["watch_delay_ms"]["p99"])


def longest_wait(run):
    return max(run["latency_ms"]["max"], run["watch_delay_ms"]["max"])


def holds(step):
    return not step["gave_up"] and worse_p99(step) < LIMIT_MS


def describe(steps):
    """One line with the medians of steps of one size. Resources are those of the member that uses most."""

    def middle(figure):
        return median([figure(step) for step in steps if figure(step) is not None] or [float("nan")])

    return (
        f"{steps[0]['nodes']:7} nodes: held {sum(map(holds, steps))}/{len(steps)}, "
        f"p99 write {middle(lambda s: s['latency_ms']['p99']):.1f} ms, "
        f"watch {middle(lambda s: s['watch_delay_ms']['p99']):.1f} ms; "
        f"list {middle(lambda s: s.get('list_seconds')):.1f} s, "
        f"failover {middle(lambda s: s.get('failover_seconds')):.2f} s; "
        f"a member: {middle(lambda s: max(s['cores'])):.2f} cores, "
        f"{middle(lambda s: max(s['rss_bytes'])) / 1e6:.0f} MB memory, "
        f"{middle(lambda s: max(s['disk_bytes'])) / 1e6:.0f} MB disk"
    )


def nodes_part(kind, options):
    steps, misses = [], 0
    with Store(kind, options, options.pod_bytes) as store:
        for nodes in sorted(options.etcd_nodes if kind == "etcd" else options.nodes):
            filled = store.grow(nodes)
            step = store.run("nodes", f"--duration={options.seconds}", "--kill-leader", f"--give-up={options.give_up}")
            steps.append(step | {"fill_seconds": filled["seconds"]})
            print(describe([step]) + f"; fill {filled['seconds']:.0f} s, steal {step['steal']:.0%}")
            misses = 0 if holds(step) else misses + 1
            if misses == options.misses:
                break
            if "killed" in step:
                store.processes[step["killed"]].wait()
                store.start(step["killed"])
    return {"rows": {"most nodes": max((s["nodes"] for s in steps if holds(s)), default=0)}, "steps": steps}


def hold_part(kind, options):
    """Tries the largest size first, each with a new cluster, and ends at the first size that holds."""
    rows, runs = {}, []
    for nodes in sorted(options.etcd_nodes if kind == "etcd" else options.nodes, reverse=True):
        with Store(kind, options, options.pod_bytes) as store:
            store.grow(nodes)
            run = store.run(
                "nodes",
                f"--duration={2.5 * options.compact_every}",
                "--kill-leader",
                f"--compact-every={options.compact_every}",
                f"--give-up={options.give_up}",
            )
        runs.append(run)
        print(f"{describe([run])}; {run['seconds']:.0f} s, {run['compactions']} compactions, steal {run['steal']:.0%}")
        rows |= {
            f"{nodes} nodes: p99 of writes or events, ms": worse_p99(run),
            f"{nodes} nodes: longest wait, ms": longest_wait(run),
            f"{nodes} nodes: pauses above {LIMIT_MS} ms": len(run["pauses"]),
        }
        if holds(run):
            break
    return {"rows": {"most nodes in a long run": nodes if holds(run) else 0, **rows}, "runs": runs}


def machine_stalls(path, done):
    """Writes and syncs a block every 10 ms. Returns (start, end) of the turns that took over 50 ms."""
    stalls, last = [], time.time()
    with open(path, "wb", buffering=0) as file:
        while not done():
            time.sleep(0.01)
            os.pwrite(file.fileno(), os.urandom(4096), 0)
            os.fdatasync(file.fileno())
            start, last = last + 0.01, time.time()
            if last - start > 0.05:
                stalls.append((start, last))
    return stalls


def pauses_part(kind, options):
    with concurrent.futures.ThreadPoolExecutor() as pool, Store(kind, options) as store:
        store.grow(options.table_nodes)
        load = pool.submit(
            store.run,
            "updates",
            f"--rate={options.rate}",
            f"--duration={options.pause_seconds}",
            f"--compact-every={options.pause_seconds / 4}",
        )
        stalls = machine_stalls(store.folder / "probe", load.done)
        run = load.result()
    for pause in run["pauses"]:
        start, end = pause["unix_time"], pause["unix_time"] + pause["ms"] / 1000
        pause["machine_ms"] = 1000 * sum(max(0, min(end, b) - max(start, a)) for a, b in stalls)
        print(
            f"  {time.strftime('%T', time.localtime(start))}, second {pause['second_of_run']:.1f}: "
            f"waits of up to {pause['longest_wait_ms']} ms during {pause['ms']} ms; "
            f"the machine stalled for {pause['machine_ms']:.0f} ms"
        )
    own = [p for p in run["pauses"] if p["longest_wait_ms"] - p["machine_ms"] >= LIMIT_MS]
    return {
        "run": run,
        "stalls": stalls,
        "rows": {
            "length of the run for pauses, s": run["seconds"],
            "longest wait, ms": longest_wait(run),
            f"pauses above {LIMIT_MS} ms": len(run["pauses"]),
            "the same without the machine's stalls": len(own),
        },
    }


PARTS = {"table": table_part, "nodes": nodes_part, "hold": hold_part, "pauses": pauses_part}


def report(results, svg):
    rows, ladders = {}, {}
    for result in results:
        for name, value in result["rows"].items():
            rows.setdefault(name, {"kvd": [], "etcd": []})[result["store"]].append(value)
        for step in result.get("steps", []):
            ladders.setdefault(result["store"], {}).setdefault(step["nodes"], []).append(step)
    for kind, ladder in ladders.items():
        print(f"\n{kind}, medians:", *(describe(ladder[nodes]) for nodes in sorted(ladder)), sep="\n")
    print(f"\n{'medians [min..max]':44} {'kvd':>24} {'etcd':>24} {'kvd/etcd':>9}")
    for name, row in rows.items():
        kvd, etcd = (with_range(values, median_low) for values in row.values())
        base = median_low(row["etcd"] or [0])
        ratio = f"{median_low(row['kvd']) / base:.2f}" if base and row["kvd"] else "-"
        print(f"{name:44} {kvd:>24} {etcd:>24} {ratio:>9}")
    if ladders:
        svg.write_text(
            latency_plot(
                {
                    kind: {nodes: list(map(worse_p99, steps)) for nodes, steps in ladder.items()}
                    for kind, ladder in ladders.items()
                },
                LIMIT_MS,
            )
        )
        print(f"the plot is in {svg}")
    if not all(result["real_objects"] for result in results):
        print(GENERATED)


def parse_options():
    parser = argparse.ArgumentParser(prog="./dev bench --kubernetes", description=__doc__)

    def add(name, text, **more):
        parser.add_argument(name, help=text + (" (default: %(default)s)" if more.get("default") else ""), **more)

    parser.add_argument("--kubernetes", action="store_true", help=argparse.SUPPRESS)
    add("--parts", "default: table and nodes, or only nodes with --nodes", nargs="+", choices=PARTS)
    add("--stores", "default: both, if etcd is found", nargs="+", choices=["kvd", "etcd"])
    add("--rounds", "interleaved rounds; hold and pauses run only in the first", type=int, default=3)
    add("--nodes", f"one size, or the sizes through which a store grows (default: {LADDER})", type=int, nargs="+")
    add("--etcd-nodes", "other sizes for etcd", type=int, nargs="+")
    add("--misses", "stop growing after this many sizes in a row have failed", type=int, default=2)
    add("--give-up", "a size fails at once if a write waits this many seconds", type=float, default=3)
    add("--pod-bytes", "shorten the pods of the nodes and hold parts to this mean size", type=int)
    add("--seconds", "duration of each load, without warm-up and failover", type=float, default=8)
    add("--settle", "longest wait for idle members after a fill, in seconds", type=float, default=10)
    add("--table-nodes", "nodes in the table and pauses parts", type=int, default=10_000)
    add("--rate", "updates per second in the table and pauses parts", type=int, default=2000)
    add("--idle", "seconds until memory is measured again", type=float, default=45)
    add("--pause-seconds", "duration of the pauses part", type=float, default=600)
    add("--compact-every", "seconds between compactions in the hold part", type=float, default=300)
    add("--production", PRODUCTION_HELP, action="store_true")
    add("--objects", "real Kubernetes objects in the format of kvctl import; may be gzipped")
    add("--kvd", "the kvd binary to measure", default=BIN / "kvd")
    add("--kvd-flag", "a flag for kvd, for example --kvd-flag=--busy-poll=false", action="append", default=[])
    add("--dir", "parent of the data directories (default: a temporary directory)")
    add("--json", "file for all results", type=pathlib.Path, default="build/kubernetes.json")
    add("--svg", "file for the plot", type=pathlib.Path, default="build/kubernetes.svg")
    add("--report", "report the results in these JSON files instead of measuring", type=pathlib.Path, nargs="+")
    options = parser.parse_args()
    options.parts = options.parts or (["nodes"] if options.nodes else ["table", "nodes"])
    if "hold" in options.parts and not options.nodes:
        parser.error("the hold part needs --nodes; the nodes part finds the sizes that are worth trying")
    options.nodes = options.nodes or LADDER
    options.etcd_nodes = options.etcd_nodes or options.nodes
    options.stores = options.stores or ["kvd", "etcd"]
    if "etcd" in options.stores and not find_etcd():
        print("no etcd binary found, skipping etcd; set KVD_ETCD to its path", file=sys.stderr)
        options.stores.remove("etcd")
    return options


def measure(options):
    if not options.objects:
        print(GENERATED)
    results = []
    runs = [
        (number, part, kind)
        for number in range(options.rounds)
        for part in options.parts
        for kind in options.stores[:: -1 if number % 2 else 1]
        if part not in ("hold", "pauses") or number == 0
    ]
    with contextlib.suppress(KeyboardInterrupt):
        for number, part, kind in runs:
            print(f"{time.strftime('%T')} round {number + 1}/{options.rounds}, {part}, {kind}")
            result = PARTS[part](kind, options)
            for name, value in result["rows"].items():
                print(f"  {name}: {figure(value)}")
            results.append(
                {
                    "part": part,
                    "store": kind,
                    "real_objects": bool(options.objects),
                    "arguments": sys.argv[1:],
                    **result,
                }
            )
            options.json.write_text(json.dumps(results, indent=1))
    return results


def main():
    clean_environment()
    sys.stdout.reconfigure(line_buffering=True)
    options = parse_options()
    if options.report:
        report([result for file in options.report for result in json.loads(file.read_text())], options.svg)
    else:
        report(measure(options), options.svg)


if __name__ == "__main__":
    main()
