"""Runs short, well-behaved programs with many clients against kvd and etcd. Each gets a new cluster.

The programs are in tests/bench/crowd, and use etcd's Go client at its default settings. CPU time is the sum
of all members, and memory is the peak of the largest one. The exit status is 1 if a program gets errors from kvd
but none from etcd, or if kvd exceeds its memory limit. The exceptions are the requests beyond the limits for one
request in docs/reference/limits.md.
"""

import argparse
import fnmatch
import json
import subprocess
import sys
import time

from crowd_driver import CROWD, add_options, describe_errors, describe_limit, drive, new_cluster, set_up
from kvdtest.environment import clean_environment
from timed_client import print_table

HEAD = ["program", "store", "served", "failed", "seconds", "CPU time (s)", "memory (MiB)", "errors and notes"]
BEYOND_A_LIMIT = """nested-txn large-list sorted-list json-list large-deletion txn-deletion txn-compare txn-touch txn-list
    txn-large-list take previous-values busy-leases""".split()


def measure(program, kind, options, rows):
    """Adds a row for each measurement. Returns whether the store has served everything."""
    name, failures = program["name"], []

    def add_row(*cells):
        rows.append(cells)
        print(time.strftime("%T"), " | ".join(cells), file=sys.stderr)

    def on_report(result):
        errors = result["errors"]
        if kind == "kvd" and 0 < options.memory < result["peak_mib"]:
            errors["THE MEMBER EXCEEDS ITS MEMORY LIMIT"] = 1
        failures.extend(errors)
        add_row(
            f"`{name}` {result['label']}".strip(),
            kind,
            str(result["served"]),
            str(sum(errors.values())),
            f"{result['seconds']:.2f}",
            f"{result['cpu_seconds']:.2f}",
            f"{result['peak_mib']:.0f}",
            "; ".join(filter(None, [result["note"], describe_errors(errors)])),
        )

    with new_cluster(kind, options, **program["cluster"]) as servers:
        finished = drive(servers, options, name, [f"--scale={options.scale}"], on_report)
    if not finished:
        add_row(f"`{name}`", kind, *["-"] * 5, "the program exited early")
    return finished and not failures


def main():
    clean_environment()
    parser = argparse.ArgumentParser(prog="./dev bench --crowds", description=__doc__)
    add = parser.add_argument
    add("--crowds", action="store_true", help=argparse.SUPPRESS)
    add("names", nargs="*", metavar="NAME", help="programs, or patterns such as 'overload-*' (default: all)")
    add("--list", action="store_true", help="describe the programs, and run none")
    add("--scale", type=float, default=1, help="a factor for the number of clients and keys")
    add_options(parser)
    options = parser.parse_args()
    set_up(options)
    known = {program["name"]: program for program in json.loads(subprocess.check_output([CROWD]))}
    names = []
    for pattern in options.names or ["*"]:
        names += fnmatch.filter(known, pattern) or parser.error(f"no program matches {pattern}; see --list")
    if options.list:
        return print_table(["program", "what it does"], [[f"`{name}`", known[name]["about"]] for name in names])
    rows, missed = [], []
    for name in names:
        served = {kind: measure(known[name], kind, options, rows) for kind in options.stores}
        if not served.get("kvd", True) and served.get("etcd", True) and name not in BEYOND_A_LIMIT:
            missed.append(name)
    print_table(HEAD, rows)
    print(f"\n{describe_limit(options.memory)}")
    if missed:
        sys.exit("kvd failed these programs: " + " ".join(missed))


if __name__ == "__main__":
    main()
