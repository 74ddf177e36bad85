"""Compares kvd with an older kvd, with three members on this machine.

Each round measures both programs with new clusters, and the order alternates. A ratio compares the two runs of one
round, because the speed of a machine drifts. Part "keys": gets, puts and memory with values of 256 B.
Part "kubernetes": the updates of tests/bench/kubernetes_load.h. Part "idle": the memory some time after the keys part.
"""

import argparse
import concurrent.futures
import contextlib
import json
import math
import pathlib
import sys
import time

from kubernetes import GENERATED, Store
from kvdtest.environment import BIN, clean_environment
from servers import PRODUCTION_HELP, figure, fill, find_etcd, with_range

PARTS = ["keys", "kubernetes", "idle"]
WARMUP = 0.7  # Seconds.


def steady_rows(name, rate, result):
    """A store that misses the rate or waits for larger batches uses less CPU, so the rows show that too."""
    return {
        f"{name} at {rate}/s: CPU of each, us": result["server_cpu_us_per_op"],
        f"{name} at {rate}/s: median latency, ms": result["latency_ms"]["p50"],
        f"{name} at {rate}/s: rate reached": result["per_second"],
    }


def keys_part(store, options):
    def load(*arguments):
        timing = [f"--duration={WARMUP + options.seconds}", f"--warmup={WARMUP}"]
        api = ["--native"] if options.native else []
        result = store.bench(*arguments, *timing, *api, "--target=leader", f"--key-space={options.keys}")
        if set(result["answers"]) != {"0"} or result["unanswered"]:
            sys.exit(f"{store.program} did not serve all requests: {result}")
        return result

    store.await_serving()
    fill(store, options.keys)
    rows = {"memory after the fill, MB": store.memory_mb()}
    store.settle()
    wide = ["--conns=100", "--streams=10"]
    rows["linearizable gets per second, 100 x 10"] = load("range", *wide)["per_second"]
    for rate in (500, 4000):
        rows |= steady_rows("puts", rate, load("put", "--conns=10", "--streams=100", f"--rate={rate}"))
    # This load comes last, because it leaves more data and more background work in a faster store.
    rows["puts per second, 100 x 10"] = load("put", *wide)["per_second"]
    return rows | {"memory after all loads, MB": store.memory_mb()}


def kubernetes_part(store, options):
    store.grow(options.nodes)
    compactions = [f"--compact-every={options.compact_every}"] if options.compact_every else []
    before = store.written_bytes()
    result = store.run("updates", "--rate=2000", f"--duration={2 * options.seconds}", *compactions)
    return steady_rows("Kubernetes", 2000, result) | {
        "Kubernetes: 99th percentile, ms": result["latency_ms"]["p99"],
        "Kubernetes: written to the disks, MB": (store.written_bytes() - before) / 1e6,
    }


def idle_part(store, options):
    time.sleep(options.idle)
    return {f"memory {options.idle:g} s after all loads, MB": store.memory_mb()}


def measure(name, options):
    def new_store():
        return Store("etcd" if name == "etcd" else "kvd", options, kvd=options.baseline if name == "baseline" else None)

    rows, idle = {}, None
    with concurrent.futures.ThreadPoolExecutor() as pool, contextlib.ExitStack() as stack:
        if "keys" in options.parts:
            small = stack.enter_context(new_store())
            rows |= keys_part(small, options)
            if "idle" in options.parts:  # To save time, this cluster is idle while the next one is measured.
                idle = pool.submit(idle_part, small, options)
            else:
                stack.close()
        if "kubernetes" in options.parts:
            with new_store() as large:
                rows |= kubernetes_part(large, options)
        return rows | (idle.result() if idle else {})


def report(rounds, names):
    def line(first, cells):
        print(f"{first:42}", *(f"{cell:>23}" for cell in cells))

    line(f"medians [min..max] of {len(rounds)} rounds", names + [f"kvd/{name}" for name in names[1:]])
    for row in rounds[0]["kvd"]:
        values = [[each[name][row] for each in rounds] for name in names]
        ratios = [[each["kvd"][row] / (each[name][row] or math.nan) for each in rounds] for name in names[1:]]
        line(row, map(with_range, values + ratios))


def parse_options():
    parser = argparse.ArgumentParser(prog="./dev bench", description=__doc__)

    def add(name, text, **more):
        parser.add_argument(name, help=text + (" (default: %(default)s)" if more.get("default") else ""), **more)

    add("--baseline", "the older kvd binary", metavar="OLD_KVD", required=True)
    add("--kvd", "the kvd binary to measure", default=BIN / "kvd")
    add("--etcd", "also measure the etcd of KVD_ETCD or PATH", action="store_true")
    add("--native", "send the gets and puts of the keys part through kvd.v1", action="store_true")
    add("--production", PRODUCTION_HELP, action="store_true")
    add("--kvd-flag", "a flag for both programs, for example --kvd-flag=--busy-poll=false", action="append", default=[])
    add("--parts", "what to measure", nargs="+", choices=PARTS, default=PARTS)
    add("--rounds", "interleaved rounds", type=int, default=5)
    add("--seconds", "duration of each load; that of Kubernetes takes twice as long", type=float, default=4)
    add("--keys", "keys in the keys part", type=int, default=100_000)
    add("--nodes", "nodes in the kubernetes part", type=int, default=10_000)
    add("--compact-every", "seconds between compactions in the kubernetes part", type=float)
    add("--objects", "real Kubernetes objects in the format of kvctl import; may be gzipped")
    add("--settle", "longest wait for idle members after a fill, in seconds", type=float, default=10)
    add("--idle", "seconds until memory is measured again", type=float, default=45)
    add("--dir", "parent of the data directories (default: a temporary directory)")
    add("--json", "file for all results", type=pathlib.Path, default="build/baseline.json")
    options = parser.parse_args()
    if "idle" in options.parts and "keys" not in options.parts:
        parser.error("the idle part needs the keys part")
    if options.etcd and options.native:
        parser.error("etcd doesn't serve kvd.v1; leave out --etcd or --native")
    if options.etcd and not find_etcd():
        parser.error("no etcd binary found; set KVD_ETCD to its path")
    return options


def main():
    clean_environment()
    options = parse_options()
    names = ["kvd", "baseline"] + (["etcd"] if options.etcd else [])
    rounds = []
    try:
        for number in range(options.rounds):
            results = {}
            for name in names[:: -1 if number % 2 else 1]:
                results[name] = measure(name, options)
                figures = map(figure, results[name].values())
                print(f"{time.strftime('%T')} round {number + 1}/{options.rounds}, {name}:", *figures, file=sys.stderr)
            rounds.append(results)
            options.json.write_text(json.dumps(rounds, indent=1))
    finally:
        if rounds:
            report(rounds, names)
    if "kubernetes" in options.parts and not options.objects:
        print(GENERATED)


if __name__ == "__main__":
    main()
