"""Measures how quickly a fleet of 1,000 agents catches up after restarts, for kvd and etcd with three members.

Each agent uses etcd's Go client at its default settings. It has one connection, to a random member that listens,
as behind a Kubernetes Service. It lists and watches a shared prefix of 500 keys and its own prefix of 10 keys.
It keeps a lease of 30 s, takes one of 250 locks about every 10 s, and retries a failed request after 100 ms.
Before each restart, 5,000 other keys change.

An agent is up to date once it has seen, in both prefixes, a marker that was written after the event. The time counts
from the start of the new processes, because a member may still serve while it stops. If no member listens, gRPC
tries again after about 1, 2.6, 5.2, 9.3 and 16 s. So no store recovers from a restart of all members in less than
1.2 s. The members start when the last one has stopped, so a slow shutdown also lengthens these pauses. Only the phase
that kills the members gives both stores the same outage. The agents run on the same machine, so use an idle one:
etcd's client gives up on a lease if its first renewal takes 5 s.

The exit status is 1 if kvd rejects a request, cancels a watch, loses a lease, exceeds its memory limit or recovers
more slowly than etcd.
"""

import argparse
import collections
import json
import math
import pathlib
import sys
import time
from statistics import median_low

from crowd_driver import add_options, describe_errors, describe_limit, drive, new_cluster, set_up
from kvdtest.environment import clean_environment
from plot import recovery_plot
from servers import with_range
from timed_client import print_table

PHASES = {
    "start": "The agents start together",
    "rolling": "The members restart one by one",
    "all": "All members restart at once",
    "crash": "All members are killed and restart",
}


def seconds(event):
    return event["times"][-1] if len(event["times"]) == event["agents"] else math.inf


def errors_with(*words):
    return lambda event: sum(n for text, n in event["errors"].items() if any(word in text for word in words))


rejections = errors_with("too many requests", "ResourceExhausted")
CURRENT, MEMORY = "all agents are up to date, s", "peak memory of a member, MiB"
# Each figure has its value for an event, and a function that combines the three events of the phase "rolling".
FAILURES = {
    "rejected requests": (rejections, sum),
    "watches canceled": (errors_with("the watch ended"), sum),
    "leases lost": (errors_with("the lease was lost"), sum),
}
FIGURES = {
    CURRENT: (seconds, max),
    "the markers are written, s": (lambda event: event["write_seconds"], max),
    "the old processes stop, s": (lambda event: event["stop_seconds"], max),
    "CPU time of the members, s": (lambda event: event["cpu_seconds"], sum),
    "CPU time of the agents, s": (lambda event: event["agent_seconds"], sum),
    MEMORY: (lambda event: event["peak_mib"], max),
    **FAILURES,
    "all errors": (errors_with(""), sum),
}


def rounds_of(runs, kind, phase):
    """The events of a phase, in one list for each round."""
    return [[event for event in run["events"] if event["phase"] == phase] for run in runs if run["store"] == kind]


def misses_target(name, kvd, etcd, memory):
    if name == CURRENT:
        return max(kvd) == math.inf or median_low(kvd) > median_low(etcd or [math.inf])
    return 0 < memory < max(kvd) if name == MEMORY else name in FAILURES and any(kvd)


def report(runs):
    """Prints the table and the errors. Returns the targets that kvd has missed."""
    rows, missed, memory = [], [], min(run["memory"] for run in runs)
    for phase, title in PHASES.items():
        for name, (value, combine) in FIGURES.items():
            kvd, etcd = ([combine(map(value, it)) for it in rounds_of(runs, kind, phase)] for kind in ("kvd", "etcd"))
            ratio = f"{median_low(kvd) / median_low(etcd):.2f}" if kvd and etcd and median_low(etcd) >= 0.01 else "-"
            cells = [with_range([round(each, 2) for each in values], median_low) for values in (kvd, etcd)]
            rows.append([title if name == CURRENT else "", name, *cells, ratio])
            if kvd and misses_target(name, kvd, etcd, memory):
                missed.append(f"{title}: {name}")
    print_table(["phase", "median [min..max]", "kvd", "etcd", "kvd/etcd"], rows)
    rows = []
    for kind in "kvd", "etcd":
        for phase, title in PHASES.items():
            events = sum(rounds_of(runs, kind, phase), [])
            if errors := sum((collections.Counter(event["errors"]) for event in events), collections.Counter()):
                rows.append([kind, title, describe_errors(errors)])
    print_table(["store", "phase", "errors of all rounds"], rows)
    print(f"\n{describe_limit(memory)}")
    return missed


def panels_of(runs):
    """For each phase and store, the slowest event of the median round. With an even count, the faster of the two."""
    panels = {title: {} for title in PHASES.values()}
    for phase, title in PHASES.items():
        for kind in "kvd", "etcd":
            if events := sorted((max(each, key=seconds) for each in rounds_of(runs, kind, phase)), key=seconds):
                panels[title][kind] = events[(len(events) - 1) // 2]["times"]
    return panels


def measure(kind, options):
    events = []

    def on_report(event):
        events.append(event)
        line = (
            f"{kind}, {event['phase']}: stopped in {event['stop_seconds']:.2f} s, up to date in {seconds(event):.2f} s"
        )
        print(time.strftime("%T"), line, describe_errors(event["errors"]), file=sys.stderr)

    with new_cluster(kind, options) as servers:
        if not drive(servers, options, "fleet", [f"--scale={options.agents / 1000}"], on_report):
            sys.exit(f"the fleet exited early with {kind}")
    return {"store": kind, "memory": options.memory, "events": events}


def main():
    clean_environment()
    parser = argparse.ArgumentParser(
        prog="./dev bench --fleet", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    add("--fleet", action="store_true", help=argparse.SUPPRESS)
    add("--rounds", type=int, default=3, help="interleaved rounds (default: %(default)s)")
    add("--agents", type=int, default=1000, help="default: %(default)s")
    add_options(parser)
    add("--json", type=pathlib.Path, default="build/fleet.json", help="file for all results (default: %(default)s)")
    add("--svg", type=pathlib.Path, default="build/fleet.svg", help="file for the plot (default: %(default)s)")
    add("--report", type=pathlib.Path, nargs="+", help="report the results in these JSON files instead of measuring")
    options = parser.parse_args()
    runs = [run for file in options.report or () for run in json.loads(file.read_text())]
    if not options.report:
        set_up(options)
        for number in range(options.rounds):
            for kind in options.stores[:: -1 if number % 2 else 1]:
                runs.append(measure(kind, options))
                options.json.write_text(json.dumps(runs))
    missed = report(runs)
    rounds = sum(run["store"] == runs[0]["store"] for run in runs)
    options.svg.write_text(recovery_plot(panels_of(runs), runs[0]["events"][0]["agents"], rounds))
    print(f"the plot is in {options.svg}", file=sys.stderr)
    if missed:
        sys.exit("kvd missed these targets:\n  " + "\n  ".join(missed))


if __name__ == "__main__":
    main()
