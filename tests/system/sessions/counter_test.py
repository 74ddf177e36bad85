"""32 clients increment one counter through faults and retry blindly, and each increment counts exactly once.

The clients are those of tests/bench/counter_load.h. KVD_SEED selects the faults, and each one begins and ends at a
certain number of increments, so a slow machine sees as many faults as a fast one.
"""

import collections
import contextlib
import json
import os
import pathlib
import random
import shutil
import signal
import subprocess

import pytest

from kvdtest.cluster import Cluster, await_condition
from kvdtest.environment import BIN, TIMEOUT
from kvdtest.members import ids_by_name, voters
from kvdtest.users import Client
from soak.machines import ROUTER, Machine, ip

pytestmark = [pytest.mark.long, pytest.mark.sessions, pytest.mark.namespaces, pytest.mark.needs("ip")]

SEED = int(os.environ.get("KVD_SEED") or random.randrange(1 << 30))
KINDS = ["kill", "kill_all", "pause", "partition", "lost_responses", "cut_connections", "replaced_disk"]
# The gRPC statuses that a fault may cause: CANCELLED, DEADLINE_EXCEEDED, RESOURCE_EXHAUSTED and UNAVAILABLE.
TRANSIENT = {"1", "4", "8", "14"}


class Machines(Cluster):
    """Three members, each with its own network and disk."""

    def __init__(self):
        super().__init__(0, ["--busy-poll=false"])
        ip(f"address add {ROUTER} dev lo")
        pathlib.Path("/proc/sys/net/ipv4/ip_forward").write_text("1")
        self.members = [Machine(self, number) for number in (1, 2, 3)]

    def __exit__(self, kind, *rest):
        for member in self.members:
            if kind:  # The disks end with the namespace.
                subprocess.run(["cp", "-a", member.data_dir, member.folder])
            subprocess.run(["umount", "--lazy", member.disk], check=True)
        super().__exit__(kind, *rest)


class Clients(subprocess.Popen):
    def __init__(self, cluster, *flags):
        member = cluster.members[0]
        await_condition("sessions", lambda: not isinstance(Client(member).ask("/kvd.v1.KV/OpenSession"), str))
        self.values_file, self.allowed = cluster.folder / "values", 0
        command = [BIN / "kvbench", "counter", "--clients=32", f"--endpoints={cluster.endpoints}", *flags]
        super().__init__(
            [*command, f"--values={self.values_file}"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )

    def __exit__(self, *_):
        self.kill()
        self.wait()

    def tell(self, command):
        """Returns the counts so far."""
        print(command, file=self.stdin, flush=True)
        line = self.stdout.readline()
        assert line, f"kvbench has exited with status {self.wait()}"
        counts = json.loads(line)
        assert counts["errors"].keys() <= TRANSIENT, counts
        return counts

    def allow(self, total):
        self.allowed = total
        self.tell(f"allow {total}")

    def await_done(self, total):
        await_condition(f"increment number {total}", lambda: self.tell("status")["done"] >= total)

    def finish(self):
        """Returns the value that each increment has returned."""
        self.communicate(timeout=TIMEOUT)
        assert self.returncode == 0
        return [int(line) for line in self.values_file.read_text().split()]


class Faults:
    """Each kind of fault is a context that lasts as long as the fault does."""

    def __init__(self, cluster, clients):
        self.cluster, self.clients = cluster, clients

    @contextlib.contextmanager
    def kill(self, victim):
        victim.kill()
        yield
        victim.start()

    @contextlib.contextmanager
    def kill_all(self, _):
        for member in self.cluster.members:
            member.kill()
        for member in self.cluster.members:
            member.start()
        yield

    @contextlib.contextmanager
    def pause(self, victim):
        victim.signal(signal.SIGSTOP)
        yield
        victim.signal(signal.SIGCONT)

    @contextlib.contextmanager
    def partition(self, victim):
        """Clients still reach the victim."""
        others = [member.host for member in self.cluster.members if member is not victim]
        links = [link for other in others for link in ((victim.host, other), (other, victim.host))]
        ip(*(f"rule add from {source} to {target} blackhole" for source, target in links))
        yield
        ip(*(f"rule delete from {source} to {target} blackhole" for source, target in links))

    @contextlib.contextmanager
    def lost_responses(self, victim):
        """The victim receives and applies requests, but none of its packets reach the clients."""
        ip(f"rule add to {ROUTER} blackhole", prefix=victim.enter)
        yield
        ip(f"rule delete to {ROUTER} blackhole", prefix=victim.enter)

    @contextlib.contextmanager
    def cut_connections(self, _):
        for _ in range(10):
            self.clients.tell("cut")
            self.clients.await_done(min(self.clients.tell("status")["done"] + 100, self.clients.allowed))
        yield

    @contextlib.contextmanager
    def replaced_disk(self, victim):
        """The victim comes back as a new member, which gets the sessions from a snapshot."""
        victim.kill()
        shutil.rmtree(victim.data_dir)
        yield
        victim.start()

    def have_ended(self):
        members = self.cluster.members
        for member in members:
            member.check_no_exit()
        return all(member.sound_id() for member in members) and voters(self.cluster) == [m.name for m in members]

    def run(self, kind, chance, end):
        """Causes one fault while the clients count up to `end`. Returns how many attempts had an unknown outcome."""
        clients, start = self.clients, self.clients.allowed

        def at(share):
            return start + int(share * (end - start))

        def has_recovered():
            # A recovery may take long, so a trickle of increments keeps the cluster under load until it is over.
            clients.allow(min(clients.allowed + 64, at(0.9)))
            return self.have_ended()

        leader = self.cluster.leader()
        victim = chance.choice([leader, chance.choice([m for m in self.cluster.members if m is not leader])])
        ids = ids_by_name(self.cluster)
        clients.tell("spread")
        clients.allow(at(0.6))
        clients.await_done(at(chance.uniform(0.02, 0.1)))
        before = clients.tell("status")
        with getattr(self, kind)(victim):
            clients.await_done(at(0.6))
            unknown = clients.tell("status")["unknown"] - before["unknown"]
            clients.allow(at(0.7))
        await_condition(f"the recovery from {kind}", has_recovered)
        changed = [name for name, new in ids_by_name(self.cluster).items() if new != ids.get(name)]
        assert changed == ([victim.name] if kind == "replaced_disk" else [])
        clients.tell("spread")
        clients.allow(end)
        clients.await_done(end)
        role = "leader" if victim is leader else "follower"
        print(f"at {before['done']}: {kind}, {victim.name} ({role}), {unknown} unknown outcomes", flush=True)
        return unknown


def count(stack, total, rounds, *flags):
    """Sends `total` increments through `rounds` of all faults. Returns the counter on each member, the returned values
    and the clients' counts."""
    print(f"KVD_SEED={SEED}")
    cluster = stack.enter_context(Machines()).start()
    clients = stack.enter_context(Clients(cluster, *flags))
    faults, chance, unknown = Faults(cluster, clients), random.Random(SEED), collections.Counter()
    schedule = [kind for _ in range(rounds) for kind in chance.sample(KINDS, len(KINDS))]
    for number, kind in enumerate(schedule, 1):
        unknown[kind] += faults.run(kind, chance, total * number // len(schedule))
    counts = clients.tell("status")
    print(counts)
    assert all(unknown[kind] > 0 for kind in KINDS), f"a kind of fault has hit no request in flight: {unknown}"
    values = clients.finish()
    cluster.await_caught_up()
    assert len(set(cluster.hashes())) == 1
    return [int(cluster.kvctl("get", "counter", endpoints=m.endpoint).stdout) for m in cluster.members], values, counts


def test_a_million_increments_count_once_each(stack):
    total = 1_000_000
    counters, values, counts = count(stack, total, 4)
    assert counters == [total] * 3
    assert len(values) == total
    assert [(got, wanted) for wanted, got in enumerate(sorted(values), 1) if got != wanted][:5] == []
    assert counts["stale"] == 0, "increments have returned less than one that had finished before they began"
    assert counts["differing"] == 0, "attempts of the same increment have returned different values"
    assert counts["replayed"] > 0, "no retry has followed an attempt that was applied"


def test_without_identities_the_same_faults_count_some_twice(stack):
    total = 250_000
    counters, values, _ = count(stack, total, 1, "--no-identities")
    assert len(values) == total
    assert min(counters) > total
