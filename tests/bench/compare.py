"""Compares the performance of kvd and etcd on this machine. Run it as `./dev bench`.

Each round starts both servers one after the other, with empty data directories on the same disk,
and runs the same loads on each. The order alternates between rounds. The result shows medians and
their ratios. Without an etcd binary only kvd is measured. It looks for one in KVD_ETCD
and in PATH. For the load of a Kubernetes cluster, see `./dev bench --kubernetes --help`.
For a comparison with an older kvd, see `./dev bench --help --baseline`.
"""

import argparse
import json
import os
import pathlib
import statistics
import subprocess
import sys
import time
import urllib.request

from kvdtest.environment import BIN, clean_environment
from servers import PRODUCTION_HELP, Servers, describe_machine, fill, find_etcd, steal, with_range
from timed_client import print_table

UNAUTHENTICATED = "16"  # A gRPC status.
KEYS = 100_000
RANGE_KEYS = (90_000, 900_000)
MEMORY_KEYS = 1_000_000
SNAPSHOT_KEYS = 1_250_000  # With 16-byte keys and 256-byte values etcd's file has about 376 MB.


def loads(seconds):
    """The loads of an ordinary round: (name, figure to compare, arguments for kvbench)."""
    timed = [f"--duration={seconds}", f"--warmup={min(2, seconds / 4)}", f"--key-space={KEYS}"]
    wide = ["--conns=100", "--streams=10", "--target=leader", *timed]
    return [
        ("put 100x10", "per_second", ["put", *wide]),
        ("put 1x1", "per_second", ["put", "--target=leader", *timed]),
        (
            "put 4000/s open loop, p99 in ms",
            "p99",
            ["put", "--rate=4000", "--conns=10", "--streams=100", "--target=leader", *timed],
        ),
        ("linearizable get 100x10", "per_second", ["range", *wide]),
        ("linearizable get 10x10", "per_second", ["range", "--conns=10", "--streams=10", "--target=leader", *timed]),
        (
            "serializable get 10x10",
            "per_second",
            ["range", "--serializable", "--conns=10", "--streams=10", "--target=leader", *timed],
        ),
        ("txn 10x10", "per_second", ["txn", "--conns=10", "--streams=10", "--target=leader", *timed]),
        ("mixed 90/10 10x10", "per_second", ["mixed", "--conns=10", "--streams=10", "--target=leader", *timed]),
    ]


def figure(result, name):
    return result["latency_ms"][name] if name in ("p50", "p99") else result[name]


def row(result, which):
    return (figure(result, which), result.get("server_cpu_us_per_op"), result["latency_ms"]["p99"], result["answers"])


def ordinary_round(servers, seconds):
    servers.await_serving()
    fill(servers, KEYS)
    return {name: row(servers.bench(*arguments), which) for name, which, arguments in loads(seconds)}


def wide_loads(servers, seconds, suffix):
    return {
        name + suffix: row(servers.bench(*arguments), which)
        for name, which, arguments in loads(seconds)
        if name.endswith("100x10")
    }


def tls_round(servers, seconds):
    servers.await_serving()
    fill(servers, KEYS)
    return wide_loads(servers, seconds, ", TLS" if servers.scheme == "https" else "")


def users_round(servers, seconds):
    """Users cost less than the speed of a machine drifts. So they are turned on and off many times, and
    each run is compared with its neighbour. Returns the pair with the median ratio."""
    servers.await_serving()
    fill(servers, KEYS)
    for line in (
        "user add root:root",
        "user add reader:reader",
        "role add reader",
        "role grant-permission reader read k --prefix",
        "user grant-role reader reader",
    ):
        servers.kvctl(*line.split())
    name, which, gets = next(load for load in loads(0.5) if load[0].endswith("get 100x10"))

    def with_users():
        servers.kvctl("auth", "enable")
        with urllib.request.urlopen(
            f"http://127.0.0.1:{servers.client[0]}/v3/auth/authenticate", b'{"name": "reader", "password": "reader"}'
        ) as response:
            result = servers.bench(*gets, "--token=" + json.load(response)["token"])
        servers.kvctl("--user=root:root", "auth", "disable")
        return row(result, which)

    pairs = []
    for _ in range(round(1.5 * seconds)):
        plain, users, users_again, plain_again = (
            row(servers.bench(*gets), which),
            with_users(),
            with_users(),
            row(servers.bench(*gets), which),
        )
        pairs += [(plain, users), (plain_again, users_again)]
    pairs.sort(key=lambda pair: pair[1][1] / pair[0][1])
    return dict(zip((name, name + ", users"), pairs[len(pairs) // 2]))


def native_round(servers, seconds, native_first):
    """Runs each load through both APIs of the same cluster back to back, and puts also with identities."""
    servers.await_serving()
    fill(servers, KEYS)
    apis = [("", []), (", kvd.v1", ["--native"]), (", kvd.v1, identities", ["--native", "--sessions=1000"])]
    return {
        name + suffix: row(servers.bench(*arguments, *flags), which)
        for name, which, arguments in loads(seconds)
        if name.endswith("100x10")
        for suffix, flags in (apis[::-1] if native_first else apis)
        if arguments[0] == "put" or not suffix.endswith("identities")
    }


def one_round(servers, seconds):
    """Measures one client that waits for each answer."""
    servers.await_serving()
    fill(servers, KEYS)
    timed = ["--target=leader", f"--duration={seconds}", f"--warmup={min(2, seconds / 4)}"]
    keys = [*timed, f"--key-space={KEYS}"]
    return {
        f"{name}, p50 ms": row(servers.bench(*arguments), "p50")
        for name, arguments in [
            ("linearizable get", ["range", *keys]),
            ("serializable get", ["range", "--serializable", *keys]),
            ("put", ["put", *keys]),
            ("lease keep-alive", ["lease-keepalive", *timed]),
        ]
    }


def api_round(servers, seconds):
    """Measures watchers, leases, transactions, and puts during a backup."""
    servers.await_serving()
    # Measure memory first, before other loads use some.
    idle = servers.bench(
        "range", "--total=1", "--serializable", "--watchers=100000", "--watch-streams=1000", "--watch-conns=10"
    )
    answers = {"RSS with 100000 idle watchers, MiB": (idle["rss_bytes"][0] / (1 << 20), None, None, {})}
    fill(servers, KEYS)
    common = ["--conns=10", "--streams=10", f"--duration={seconds}", f"--warmup={min(2, seconds / 4)}"]
    watchers = ["--watchers=1000", "--watch-streams=100", "--watch-conns=10"]
    wide = [*common, f"--key-space={KEYS}"]
    for name, which, arguments in [
        (
            "watch fan-out, events/s",
            "events_per_second",
            ["put", *common, "--key-space=1", *watchers, "--watched=written"],
        ),
        ("lease grant", "per_second", ["lease-grant", *common]),
        ("txn (compare, put)", "per_second", ["txn", *wide]),
        ("put", "per_second", ["put", *wide]),
        ("put, 1000 watchers of other keys", "per_second", ["put", *wide, *watchers]),
        ("put again", "per_second", ["put", *wide]),
    ]:
        answers[name] = row(servers.bench(*arguments), which)
    fill(servers, SNAPSHOT_KEYS)
    # The puts are sent at a fixed rate for longer than the backup takes. The disk alone can cause
    # slow puts, too, so the same load runs without a backup first.
    for name, backup_too in [("slowest put without backup, ms", False), ("slowest put during a backup, ms", True)]:
        puts = servers.spawn(
            "put",
            "--conns=4",
            "--streams=10",
            "--rate=500",
            "--duration=15",
            "--warmup=1",
            f"--key-space={SNAPSHOT_KEYS}",
        )
        if backup_too:
            time.sleep(3)
            backup = servers.bench("snapshot", "--total=1")
            answers["snapshot, s"] = (backup["latency_ms"]["max"] / 1000, None, None, backup["answers"])
        result = servers.finish(puts)
        answers[name] = (result["latency_ms"]["max"], None, None, result["answers"])
    return answers


def big_round(servers, seconds, idle):
    """Measures a large store: ranges by page, memory, and a restart after kill -9."""
    servers.await_serving()
    answers = {}
    page = [
        "range",
        "--whole-range",
        "--limit=1000",
        "--conns=2",
        "--streams=2",
        "--target=leader",
        f"--duration={seconds}",
        "--warmup=0.5",
    ]
    for keys in RANGE_KEYS:
        fill(servers, keys)
        answers[f"range limit=1000 of {keys} keys"] = row(servers.bench(*page), "per_second")
    result = servers.bench(*page[:2], "--count-only", *page[3:])
    answers[f"count of {keys} keys"] = row(result, "per_second")
    fill(servers, MEMORY_KEYS)
    time.sleep(idle)
    rss = statistics.median(servers.bench("range", "--total=1", "--serializable")["rss_bytes"]) / (1 << 20)
    answers[f"RSS with {MEMORY_KEYS} keys, MiB"] = (rss, None, None, {})
    gets = [
        "range",
        "--conns=10",
        "--streams=10",
        "--target=leader",
        f"--key-space={MEMORY_KEYS}",
        f"--duration={seconds}",
    ]
    servers.bench(*gets, "--seed=2")  # Fills the caches, by another sequence of keys.
    answers[f"linearizable get of {MEMORY_KEYS} keys"] = row(servers.bench(*gets), "per_second")
    number = len(servers.processes) - 1
    servers.processes[number].kill()
    servers.processes[number].wait()
    began = time.monotonic()
    servers.start(number)
    probe = [BIN / "kvbench", "range", f"--endpoints=127.0.0.1:{servers.client[number]}", "--total=1", "--serializable"]
    while True:
        result = subprocess.run(probe + servers.bench_flags(), capture_output=True, text=True)
        statuses = json.loads(result.stdout)["answers"] if result.returncode == 0 else {}
        if "0" in statuses:
            break
        if UNAUTHENTICATED in statuses:
            servers.log_in("app")
        if time.monotonic() > began + 300:
            sys.exit(f"{servers.kind} served no read within 300 s of its restart: {statuses or result.stderr}")
        time.sleep(0.005)
    answers["kill -9 to first read, s"] = (time.monotonic() - began, None, None, {})
    return answers


def bytes_written(servers):
    """What was written to the members' disk, in bytes."""
    device = servers.folder.stat().st_dev
    counters = pathlib.Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat")
    if counters.exists():
        return 512 * int(counters.read_text().split()[6])
    # These counters may be too high: a write counts as a whole unit of the page cache, and newer
    # kernels have units far larger than a block.
    lines = (line for process in servers.processes for line in open(f"/proc/{process.pid}/io"))
    return sum(int(line.split()[1]) for line in lines if line.startswith("write_bytes"))


def settled_bytes_written(servers):
    """The same once they write nothing any more, after a minute at most. An idle kvd writes its
    buffers after 10 s."""
    last, since, deadline = bytes_written(servers), time.monotonic(), time.monotonic() + 60
    while time.monotonic() < min(since + 12, deadline):
        time.sleep(0.2)
        now = bytes_written(servers)
        if now > last + 1_000_000:
            last, since = now, time.monotonic()
    return bytes_written(servers)


def large_round(servers, gigabytes, value_sizes):
    """Puts random values of several sizes, a third of them over older ones, in parts of 2 GB."""
    servers.await_serving()
    answers = {}
    for number, value_bytes in enumerate(value_sizes):
        key_bytes = 20 + number  # Each size has its own keys.
        parts = max(1, round(gigabytes / 2))
        puts = int(gigabytes * 1e9 / parts / value_bytes)
        written = settled_bytes_written(servers)
        results = [
            servers.bench(
                "put",
                "--conns=10",
                "--streams=10",
                "--target=leader",
                f"--total={puts}",
                f"--value-bytes={value_bytes}",
                f"--key-bytes={key_bytes}",
                f"--key-space={int(1.14 * puts * parts)}",
                f"--seed={part + 1}",
            )
            for part in range(parts)
        ]
        written = settled_bytes_written(servers) - written
        rates = [result["per_second"] * value_bytes / 1e6 for result in results]
        statuses = {code: 1 for result in results for code in result["answers"]}
        size = f"{value_bytes} B"
        answers[f"{size}, MB/s"] = (statistics.mean(rates), None, None, statuses)
        if parts > 1:
            answers[f"{size}, last 2 GB / first"] = (rates[-1] / rates[0], None, None, {})
        answers[f"{size}, longest wait, ms"] = (max(result["latency_ms"]["max"] for result in results), None, None, {})
        answers[f"{size}, written / value bytes"] = (
            written / len(servers.processes) / (parts * puts * value_bytes),
            None,
            None,
            {},
        )
        reads = servers.bench(
            "range",
            "--conns=10",
            "--streams=10",
            "--target=leader",
            "--duration=5",
            f"--key-bytes={key_bytes}",
            f"--key-space={int(1.14 * puts * parts)}",
        )
        answers[f"{size}, linearizable gets"] = row(reads, "per_second")
    return answers


def compare_once(number, kinds, options):
    # --tls starts each server twice: without TLS and with it.
    runs = [
        (kind, program, secured) for kind, program in kinds for secured in ((False, True) if options.tls else (False,))
    ]
    answers = {kind: {} for kind, _ in kinds}
    for kind, program, secured in runs if number % 2 == 0 else runs[::-1]:
        stolen, all_ticks = steal()
        servers = Servers(
            kind,
            program,
            options.members,
            options.dir,
            options.kvd_flag if kind == "kvd" else (),
            tls=secured,
            production=options.production,
        )
        try:
            if options.tls:
                answers[kind] |= tls_round(servers, options.seconds)
            elif options.users:
                answers[kind] = users_round(servers, options.seconds)
            elif options.native:
                answers[kind] = native_round(servers, options.seconds, native_first=number % 2 == 1)
            elif options.large:
                answers[kind] = large_round(servers, options.gigabytes, options.value_bytes)
            elif options.big:
                answers[kind] = big_round(servers, options.seconds, options.idle)
            elif options.one:
                answers[kind] = one_round(servers, options.seconds)
            elif options.api:
                answers[kind] = api_round(servers, options.seconds)
            else:
                answers[kind] = ordinary_round(servers, options.seconds)
        finally:
            servers.stop()
        stolen_now, all_now = steal()
        share = 100 * (stolen_now - stolen) / max(1, all_now - all_ticks)
        print(f"round {number + 1}/{options.rounds} {kind}: done, {share:.1f} % CPU steal", file=sys.stderr)
    return answers


def main():
    clean_environment()
    parser = argparse.ArgumentParser(prog="./dev bench", description=__doc__)
    parser.add_argument("--rounds", type=int, default=5, help="number of rounds (default: 5)")
    parser.add_argument("--seconds", type=float, default=6, help="duration of each load (default: 6)")
    parser.add_argument(
        "--members", type=int, default=None, help="members of each cluster (default: 3, or 1 with --api)"
    )
    kind = parser.add_mutually_exclusive_group()
    kind.add_argument(
        "--big", action="store_true", help="measure a store of a million keys instead: ranges, memory, restart"
    )
    kind.add_argument("--one", action="store_true", help="measure one client that waits for each answer instead")
    kind.add_argument("--api", action="store_true", help="measure watchers, leases, transactions and backups instead")
    kind.add_argument(
        "--large", action="store_true", help="measure large values instead: throughput, waits, bytes written"
    )
    kind.add_argument(
        "--tls", action="store_true", help="measure puts and gets without and with TLS on both ports instead"
    )
    kind.add_argument(
        "--users", action="store_true", help="measure kvd's CPU time per get without and with users instead"
    )
    kind.add_argument(
        "--native",
        action="store_true",
        help="measure kvd's puts and gets through the etcd API and kvd.v1, and puts with identities, instead",
    )
    parser.add_argument("--production", action="store_true", help=PRODUCTION_HELP)
    parser.add_argument(
        "--gigabytes", type=float, default=1, help="with --large: how much to write of each size (default: 1)"
    )
    parser.add_argument(
        "--value-bytes",
        type=int,
        nargs="+",
        default=[16384, 4096, 256],
        help="with --large: sizes of the values (default: 16384 4096 256)",
    )
    parser.add_argument(
        "--idle", type=float, default=60, help="with --big: seconds to wait before memory is measured (default: 60)"
    )
    parser.add_argument("--only-kvd", action="store_true", help="do not measure etcd")
    parser.add_argument(
        "--kvd-flag",
        action="append",
        default=[],
        metavar="FLAG",
        help="a flag for kvd, for example --kvd-flag=--busy-poll=false",
    )
    parser.add_argument("--dir", default=None, help="parent of the data directories (default: a temporary directory)")
    parser.add_argument("--json", default=None, help="write all results to this file")
    options = parser.parse_args()
    if options.production and (options.tls or options.users):
        parser.error("--tls and --users compare with a cluster that has neither; leave out --production")
    options.members = options.members or (1 if options.api else 3)
    options.only_kvd |= options.users or options.native

    etcd = None if options.only_kvd else find_etcd()
    if etcd is None and not options.only_kvd:
        print("no etcd binary found, measuring kvd alone; set KVD_ETCD to its path", file=sys.stderr)
    kinds = [("kvd", str(BIN / "kvd"))] + ([("etcd", etcd)] if etcd else [])
    rounds = []
    try:
        for number in range(options.rounds):
            rounds.append(compare_once(number, kinds, options))
    except KeyboardInterrupt:
        if not rounds:
            raise
    report(rounds, kinds, options)


def report_cost(rounds):
    """Compares each load with TLS, users, kvd.v1 or identities to the same load without, in the same round."""
    for kind, names in rounds[0].items():
        for name in names:
            plain, _, feature = name.rpartition(", ")
            if plain:
                rate, cpu = (statistics.median(r[kind][name][n] / r[kind][plain][n] for r in rounds) for n in (0, 1))
                print(
                    f"{kind}, {plain}: with {feature}, {rate:.1%} of the rate and {cpu:.1%} of the CPU time per request"
                )


def report_identities(rounds):
    """Compares the medians of all rounds, which is how the target for identities is defined."""

    def median(name, column):
        return statistics.median(r["kvd"][name][column] for r in rounds)

    plain = "put 100x10, kvd.v1"
    rate, cpu = (median(f"{plain}, identities", column) / median(plain, column) for column in (0, 1))
    print(f"Ratio of the medians with and without identities: rate {rate:.3f} (target: 0.9), CPU time {cpu:.3f}")


def version_of(program):
    return subprocess.check_output([program, "--version"], text=True).splitlines()[0].replace(" Version:", "")


def report(rounds, kinds, options):
    print(f"\n{' and '.join(version_of(program) for _, program in kinds)}.\n{describe_machine(options.dir)}")
    print(f"{options.members} members and their clients on this machine. Medians [min..max] of {len(rounds)} rounds.")
    if options.production:
        print("With TLS, authentication and encrypted peer traffic, and without busy polling.")
    print("Figures are requests per second, unless a row says otherwise. 100x10 is 100 connections of 10 streams.")
    lines = []
    for name in rounds[0]["kvd"]:
        columns, cpu = [], []
        for kind in ("kvd", "etcd"):
            columns.append(with_range([r[kind][name][0] for r in rounds if kind in r]))
            spent = [r[kind][name][1] for r in rounds if kind in r and r[kind][name][1]]
            cpu.append(f"{statistics.median(spent):.1f}" if spent else "-")
        ratios = [r["kvd"][name][0] / r["etcd"][name][0] for r in rounds if "etcd" in r]
        failed = sorted({code for r in rounds for kind in r for code in r[kind][name][3] if code != "0"})
        warning = f" (**requests failed** with gRPC status {', '.join(failed)})" if failed else ""
        lines.append([name + warning, *columns, with_range(ratios), " / ".join(cpu)])
    print_table(["load", "kvd", "etcd", "kvd/etcd", "CPU µs per request, kvd / etcd"], lines)
    if options.tls or options.users or options.native:
        report_cost(rounds)
    if options.native:
        report_identities(rounds)
    if options.json:
        pathlib.Path(options.json).write_text(json.dumps(rounds, indent=1))


if __name__ == "__main__":
    main()
