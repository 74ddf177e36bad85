"""Measures three members of kvd that are far apart.

Takes about two minutes.
"""

import argparse
import signal
import statistics
import sys
import time

from distant import DistantServers
from kvdtest.cluster import await_condition
from kvdtest.environment import BIN, clean_environment
from timed_client import Client, await_leader, await_ready, milliseconds, print_table

# The round trips as DistantServers takes them, and the priorities.
LAYOUTS = {
    "2": ([2, 2, 2], None),
    "20": ([20, 20, 20], None),
    "80": ([80, 80, 80], None),
    "tie-breaker": ([2, 80, 80], [2, 1, 0]),
}


def median_time(request, seconds):
    end = time.monotonic() + seconds
    samples = [request() for _ in range(3)]
    while time.monotonic() < end:
        samples.append(request())
    if not all(sample.ok for sample in samples):
        sys.exit("a request failed although the cluster has a quorum")
    return milliseconds(statistics.median(sample.took for sample in samples))


def time_to_next_put(client):
    begin = time.monotonic()
    await_condition("a put after the failure", lambda: client.put().ok)
    return milliseconds(1000 * (time.monotonic() - begin))


def measure(layout, options):
    """Returns the cells of both tables."""
    round_trips, priorities = LAYOUTS[layout]

    def new_cluster():
        return DistantServers("kvd", options.kvd, options.dir, round_trips, priorities)

    def connect(servers):
        await_ready(servers)
        leader = await_leader(servers, [0] if priorities else range(3))
        return leader, Client(servers, leader), Client(servers, (leader + 1) % 3)

    with new_cluster() as servers:
        leader, at_leader, at_follower = connect(servers)
        requests = (at_leader.put, at_follower.put, at_leader.get, at_follower.get)
        healthy = [median_time(request, options.seconds) for request in requests]
        if not at_leader.is_at_leader():
            sys.exit("the leader changed during the measurement; rerun on an idle machine")
        servers.kill(leader)
        killed = time_to_next_put(at_follower)
    with new_cluster() as servers:
        leader, _, at_follower = connect(servers)
        at_follower.put()
        servers.processes[leader].send_signal(signal.SIGSTOP)
        silent = time_to_next_put(at_follower)
        successor = await_leader(servers, [1] if priorities else {0, 1, 2} - {leader})
        return healthy, [killed, silent, median_time(Client(servers, successor).put, options.seconds)]


def main():
    clean_environment()
    parser = argparse.ArgumentParser(prog="./dev bench --sites", description=__doc__)
    add = parser.add_argument
    add("--sites", action="store_true", help=argparse.SUPPRESS)
    add("--only", nargs="+", choices=LAYOUTS, default=list(LAYOUTS), help="the layouts to measure (default: all)")
    add("--seconds", type=float, default=3, help="duration of each load (default: %(default)s)")
    add("--kvd", default=BIN / "kvd", help="the kvd binary to measure")
    add("--dir", help="parent of the data directories (default: a temporary directory)")
    options = parser.parse_args()
    latencies, failovers = [], []
    for layout in options.only:
        near, far, _ = LAYOUTS[layout][0]
        name = f"{near} ms" + (f", and {far} ms to a tie-breaker" if far != near else "")
        print(f"{time.strftime('%T')} {name}", file=sys.stderr)
        healthy, failed = measure(layout, options)
        latencies.append([name, *healthy])
        failovers.append([name, *failed])
    print_table(
        ["round trip", "put at the leader", "put at a follower", "get at the leader", "get at a follower"], latencies
    )
    print_table(
        ["round trip", "pause after `kill -9`", "pause after a silent failure", "put at the new leader"], failovers
    )


if __name__ == "__main__":
    main()
