"""Measures what two standbys cost three voters, and how much of the watchers' load they take away.

A client writes to one prefix at a fixed rate, through the leader. Each watcher watches the whole prefix on a stream of
its own, and 100 streams share a connection. The exit status is 1 if the watchers on the standbys make the voters use
more than 1.3 times their CPU time.
"""

import argparse
import contextlib
import json
import pathlib
import selectors
import signal
import subprocess
import sys
from statistics import median

from kvdtest.environment import BIN, clean_environment
from kvdtest.grpc_client import DATA, Connection
from kvdtest.members import await_standbys, joiners
from kvdtest.protos import etcd
from servers import with_range
from timed_client import print_table

KEY = b"k00000000"  # Each key of kvbench begins so.


def processor_seconds(member):
    fields = pathlib.Path(f"/proc/{member.process.pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / 100


def open_watches(stack, members, count):
    selector = stack.enter_context(selectors.DefaultSelector())
    request = etcd.WatchRequest(create_request={"key": "k", "range_end": "l"})
    for number in range(count // 100 if members else 0):
        connection = stack.enter_context(Connection(members[number % len(members)].endpoint))
        calls = [connection.request("/etcdserverpb.Watch/Watch", request, close=False) for _ in range(100)]
        connection.send(b"".join(calls))
        for _ in calls:
            while connection.read_frame()[0] != DATA:
                pass
        selector.register(connection.socket, selectors.EVENT_READ, [b""])
    return selector


def measure(cluster, leader, watched, rate, options):
    """Returns the share of a core that each member uses, and the 99th percentile of the puts in ms."""
    puts = rate * options.seconds
    load = [f"--endpoints={leader.endpoint}", f"--rate={rate}", f"--total={puts}", "--warmup=0", "--streams=2"]
    with contextlib.ExitStack() as stack:
        selector = open_watches(stack, watched, options.watchers)
        before = {member: processor_seconds(member) for member in cluster.members}
        writer = subprocess.Popen([BIN / "kvbench", "put", "--conns=50", *load], stdout=subprocess.PIPE)
        events = 0
        while (ready := selector.select(timeout=0.2)) or writer.poll() is None:
            for key, _ in ready:
                data = key.data[0] + key.fileobj.recv(1 << 20)
                events += data.count(KEY)
                key.data[0] = data[1 - len(KEY) :]
        result = json.loads(writer.communicate()[0])
        # The header of a frame may split a key.
        assert events >= 0.99 * puts * options.watchers * bool(watched), f"only {events} events have arrived"
        cores = {member: (processor_seconds(member) - used) / options.seconds for member, used in before.items()}
        return cores, result["latency_ms"]["p99"]


def run_round(options, standbys):
    with joiners(3 + standbys, flags=["--max-voters=3", "--standby-learners", "--busy-poll=false"]) as cluster:
        await_standbys(cluster.start(), standbys)
        voters, others, leader = cluster.members[:3], cluster.members[3:], cluster.leader()

        def row(name, watched=(), rate=options.rate):
            cores, latency = measure(cluster, leader, watched, rate, options)
            shares = [sum(cores[member] for member in group) for group in ([leader], voters, others)]
            return f"{rate} puts per second, {name}", [*shares, latency]

        if not standbys:
            yield row("no standbys", rate=options.high_rate)
            return
        yield row("idle standbys")
        yield row("watchers on the voters", voters)
        yield row("watchers on the standbys", others)
        yield row("idle standbys", rate=options.high_rate)
        for member in others:
            member.signal(signal.SIGSTOP)
        yield row("both standbys hang", rate=options.high_rate)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--standbys", action="store_true", help=argparse.SUPPRESS)
    for name, default in {"watchers": 5000, "rate": 50, "high-rate": 5000, "seconds": 10, "rounds": 3}.items():
        parser.add_argument(f"--{name}", type=int, default=default, help="default: %(default)s")
    options, rows = parser.parse_args(), {}
    clean_environment()
    for standbys in [2, 0] * options.rounds:
        for name, figures in run_round(options, standbys):
            print(name, figures, file=sys.stderr)
            rows.setdefault(name, []).append(figures)
    head = ["", "cores of the leader", "of all voters", "of the standbys", "99th percentile of a put, ms"]
    print_table(head, [[name, *map(with_range, zip(*rounds))] for name, rounds in rows.items()])
    idle, _, moved, *_ = (median(figures[1] for figures in rounds) for rounds in rows.values())
    print(f"\nWith watchers on the standbys, the voters use {moved / idle:.2f} times their CPU time.")
    sys.exit(moved > 1.3 * idle)


if __name__ == "__main__":
    main()
