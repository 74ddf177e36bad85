"""Compares each client library with bare gRPC stubs that send the same requests, on three members of kvd.

Takes about ten minutes.
"""

import argparse
import collections
import itertools
import os
import statistics
import subprocess
import sys

from kvdtest.drivers import PYTHON_LIBRARY, build_go
from kvdtest.environment import BIN, ROOT, clean_environment
from servers import Servers, describe_machine, figure, with_range
from timed_client import print_table

SOURCE = ROOT / "tests/bench/libraries"
COMMANDS = {
    "cpp": lambda: [BIN / "library_bench"],
    "go": lambda: [build_go(SOURCE / "go", "library_bench")],
    "python": lambda: [sys.executable, SOURCE / "python/bench.py"],
}
CACHE_SIZES = 1000, 100_000


def run(language, servers, **options):
    flags = [word for name, value in options.items() for word in (f"-{name}", str(value))]
    command = [*COMMANDS[language](), "-endpoints", servers.endpoints, *flags]
    return float(subprocess.check_output(command, env=os.environ | PYTHON_LIBRARY))


def throughput_row(language, op, size, workers, options):
    clients = ["library", "stubs", *["etcd"] * (language == "go")]
    rates = collections.defaultdict(list)
    with Servers("kvd", options.kvd, 3, options.dir) as servers:
        servers.await_serving()
        for turn in range(options.rounds):
            # The store grows during a run, so each client gets to go first.
            for client in clients[turn % len(clients) :] + clients[: turn % len(clients)]:
                load = {"op": op, "bytes": size, "workers": workers, "seconds": options.seconds}
                rates[client].append(run(language, servers, client=client, **load))
    ratio = statistics.median(rates["library"]) / statistics.median(rates["stubs"])
    cells = [with_range(rates["library"]), with_range(rates["stubs"]), f"{ratio:.2f}", with_range(rates["etcd"])]
    row = [language, op, str(size), str(workers), *cells]
    print(*row, file=sys.stderr)
    return row


def cache_row(language, options):
    times = collections.defaultdict(list)
    with Servers("kvd", options.kvd, 3, options.dir) as servers:
        servers.await_serving()
        for _, keys in itertools.product(range(options.rounds), CACHE_SIZES):
            times[keys].append(run(language, servers, op="cache", keys=keys))
    return [language, *(figure(statistics.median(times[keys])) for keys in CACHE_SIZES)]


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--libraries", nargs="*", choices=COMMANDS, metavar="LANGUAGE", help="the default is all")
    parser.add_argument("--kvd", default=BIN / "kvd")
    parser.add_argument("--dir", help="where to put the data directories")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=1)
    parser.add_argument("--workers", type=int, nargs="+", default=[1, 16], help="the numbers of concurrent calls")
    options = parser.parse_args()
    clean_environment()
    languages = options.libraries or list(COMMANDS)
    print(describe_machine(options.dir))
    cases = itertools.product(languages, ("put", "get"), (100, 100_000), options.workers)
    head = ["Language", "Call", "Bytes", "Concurrent calls", "Library, calls/s", "Stubs", "Ratio", "etcd's client"]
    print_table(head, [throughput_row(*case, options) for case in cases])
    head = ["Language", *(f"CPU µs per put and change, cache of {keys:,} keys" for keys in CACHE_SIZES)]
    print_table(head, [cache_row(language, options) for language in languages if language != "cpp"])


if __name__ == "__main__":
    main()
