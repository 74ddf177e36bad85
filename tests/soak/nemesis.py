"""The faults of the soak. Each lane is a thread that causes one fault after the other, so the lanes overlap."""

import concurrent.futures
import contextlib
import dataclasses
import itertools
import os
import random
import secrets
import shutil
import signal
import ssl
import subprocess
import threading
import time

from kvdtest.backups import backup, replace
from kvdtest.certificates import key_id
from kvdtest.damage import flip, gauge
from kvdtest.metrics import metric
from soak.machines import ip

# The longest rest between two faults in seconds, and the faults. A lane takes them in shuffled rounds.
# Only two lanes destroy a copy, and each waits for the repair. So three of the five copies are always intact.
LANES = [
    (60, ["flipped_state", "flipped_log"]),
    (120, ["replaced_member"]),
    (25, ["kill", "pause", "kill_majority"]),
    (25, ["slow_disk", "full_disk"]),
    (25, ["partition", "one_way_partition", "broken_links"]),
    (60, ["new_certificate", "new_peer_key", "new_backup_key"]),
    (120, ["absent_bucket"]),
]
KINDS = [kind for _, kinds in LANES for kind in kinds]
# A replacement needs ten seconds with one leader, which endless faults could prevent. So no new fault begins while
# another has lasted this many seconds.
OVERDUE = 75
PATIENCE = 300  # Seconds until a repair has failed.


@dataclasses.dataclass
class Fault:
    kind: str
    details: str
    began: float
    ended: float | None = None


class Nemesis:
    """Causes faults for `seconds`, and longer if a kind has not happened by then."""

    def __init__(self, cluster, seed, seconds):
        self.cluster, self.seed, self.seconds = cluster, seed, seconds
        # This process is never restarted, because a restart would hide its leaks.
        self.survivor, *self.mortals = cluster.members
        self.repairing = {member: threading.Lock() for member in self.mortals}
        self.faults = []
        self.aborted = threading.Event()

    def __enter__(self):
        self.end = time.monotonic() + self.seconds
        pool = concurrent.futures.ThreadPoolExecutor(len(LANES))
        self.lanes = [pool.submit(self.run_lane, *lane) for lane in LANES]
        pool.shutdown(wait=False)
        return self

    def __exit__(self, *_):
        self.aborted.set()
        concurrent.futures.wait(self.lanes)

    def finished(self):
        """Fails if a lane has failed, or if a member has exited by itself."""
        for member in self.cluster.members:
            if member.busy.acquire(blocking=False):
                try:
                    member.check_no_exit()
                finally:
                    member.busy.release()
        return len([lane.result() for lane in self.lanes if lane.done()]) == len(self.lanes)

    def run_lane(self, rest, kinds):
        schedule = random.Random(f"{self.seed} {kinds}")
        for turn in itertools.count():
            for kind in schedule.sample(kinds, len(kinds)):
                self.wait(min(schedule.uniform(0, min(rest, self.seconds / 4)), self.end - time.monotonic()))
                while any(not fault.ended and time.time() - fault.began > OVERDUE for fault in self.faults):
                    self.wait(1)
                if turn > 0 and time.monotonic() >= self.end:
                    return
                # How many numbers a fault draws depends on timing. That must not change the later faults.
                getattr(self, kind)(random.Random(schedule.random()))

    def wait(self, seconds):
        if self.aborted.wait(seconds):
            raise concurrent.futures.CancelledError

    def until(self, what, condition):
        """Like await_condition, but it polls slowly, and ends when the run has failed."""
        deadline = time.monotonic() + PATIENCE
        while not (value := condition()):
            assert time.monotonic() < deadline, f"timeout: waited {PATIENCE} s for {what}"
            self.wait(1)
        return value

    @contextlib.contextmanager
    def recording(self, kind, *details):
        fault = Fault(kind, " ".join(details), time.time())
        self.faults.append(fault)
        yield
        fault.ended = time.time()

    def shuffled(self, chance, members):
        """Half of the time, the leader is moved to the front."""
        members = chance.sample(members, len(members))
        if chance.random() < 0.5:
            members.sort(key=lambda member: member.busy.locked() or not metric(member, "etcd_server_is_leader"))
        return members

    # ---- processes and disks

    def kill(self, chance, kind="kill", count=1):
        members = sorted(self.shuffled(chance, self.mortals)[:count], key=lambda member: member.name)
        with contextlib.ExitStack() as stack:
            for member in members:
                stack.enter_context(member.busy)
            stack.enter_context(self.recording(kind, *(member.name for member in members)))
            for member in members:
                member.kill()
            self.wait(chance.uniform(0, 12 / count))
            for member in members:
                member.start()

    def kill_majority(self, chance):
        self.kill(chance, "kill_majority", chance.choice([3, 4]))

    def pause(self, chance):
        member = self.shuffled(chance, self.cluster.members)[0]
        with member.busy, self.recording("pause", member.name):
            member.check_no_exit()
            member.signal(signal.SIGSTOP)
            self.wait(chance.uniform(0.5, 12))
            member.signal(signal.SIGCONT)

    def slow_disk(self, chance):
        member, how = self.shuffled(chance, self.cluster.members)[0], chance.choice(["slow", "very-slow", "hang"])
        with self.recording("slow_disk", member.name, how):
            member.faults.begin(how)
            self.wait(chance.uniform(3, 20))
            member.faults.end(how)

    def full_disk(self, chance):
        member = self.shuffled(chance, self.mortals)[0]

        def resize(size):  # Fails if the member has meanwhile written more.
            command = ["mount", "--options-mode=ignore", "-o", f"remount,size={size}", member.disk]
            return subprocess.run(command, capture_output=True).returncode == 0

        with member.busy, self.recording("full_disk", member.name):
            size = shutil.disk_usage(member.disk).total
            self.until("a full disk", lambda: resize(shutil.disk_usage(member.disk).used + 4096))
            if chance.random() < 0.5:  # Otherwise the space that the log has reserved may outlast the fault.
                member.flush()
            self.wait(chance.uniform(5, 15))
            assert resize(size)
            member.check_no_exit()

    # ---- destroyed copies

    @contextlib.contextmanager
    def victim(self, chance):
        """Chooses a member that the other lane is not repairing."""
        member = next(m for m in self.shuffled(chance, self.mortals) if self.repairing[m].acquire(blocking=False))
        yield member
        self.repairing[member].release()

    def await_voter(self, member, but=None):
        def sound():
            found = member.voter_id()
            return found != but and found

        return self.until(f"{member.name} to be a sound voter", sound)

    def replace_disk(self, member):
        old = self.await_voter(member)
        with self.recording("replaced_member", member.name):
            with member.busy:
                member.kill()
                shutil.rmtree(member.data_dir)
                member.flips = 0
                member.start()
            self.await_voter(member, but=old)

    def replaced_member(self, chance):
        with self.victim(chance) as member:
            self.replace_disk(member)

    @contextlib.contextmanager
    def flip_victim(self, chance):
        with self.victim(chance) as member:
            if member.flips == 2:  # By design, a member does not repair itself a third time in a day.
                self.replace_disk(member)
            member.flips += 1
            yield member

    def flipped_state(self, chance):
        """Flips a bit in a table of a running member."""

        def flip_table():
            tables = list(member.data_dir.glob("member/state-*/*.sst"))
            if not tables:
                member.flush()
                return None
            with contextlib.suppress(FileNotFoundError, ValueError):  # Compactions delete and begin tables.
                table = max(tables, key=os.path.getsize)
                flip(table, chance.randrange(table.stat().st_size))
                return table, table.stat().st_ino

        def is_gone():
            try:
                return table.stat().st_ino != inode
            except FileNotFoundError:
                return True

        with self.flip_victim(chance) as member:
            table, inode = self.until(f"a table of {member.name}", flip_table)
            with self.recording("flipped_state", member.name, table.name):
                self.until(f"{member.name} to replace {table}", is_gone)
                self.await_voter(member)

    def flipped_log(self, chance):
        """Kills a member, and flips a bit in its write-ahead log. The member may no longer need that part."""
        with self.flip_victim(chance) as member, self.recording("flipped_log", member.name):
            with member.busy:
                member.kill()
                used = {path: len(path.read_bytes().rstrip(b"\0")) for path in member.data_dir.glob("member/log/*.log")}
                path = max(used, key=used.get)
                if used[path] > 1:  # Damage near the end would be a disk that drops a sync, which kvd excludes.
                    flip(path, chance.randrange(used[path] // 2))
                member.start()
            self.until(f"{member.name} to check its files", lambda: gauge(member, "last_scrub_timestamp_seconds"))
            self.await_voter(member)

    # ---- the network; clients still reach every member

    def drop(self, chance, kind, links):
        rules = [f"from {source.host} to {target.host} blackhole" for source, target in links]
        with self.recording(kind, *(f"{source.name}>{target.name}" for source, target in links)):
            ip(*(f"rule add {rule}" for rule in rules))
            self.wait(chance.uniform(2, 15))
            ip(*(f"rule delete {rule}" for rule in rules))

    def links_of_minority(self, chance):
        members, count = self.shuffled(chance, self.cluster.members), chance.choice([1, 2])
        return list(itertools.product(members[:count], members[count:]))

    def partition(self, chance):
        links = self.links_of_minority(chance)
        self.drop(chance, "partition", links + [link[::-1] for link in links])

    def one_way_partition(self, chance):
        direction = chance.choice([1, -1])
        self.drop(chance, "one_way_partition", [link[::direction] for link in self.links_of_minority(chance)])

    def broken_links(self, chance):
        links = chance.sample(list(itertools.combinations(self.cluster.members, 2)), chance.randint(1, 5))
        self.drop(chance, "broken_links", links + [link[::-1] for link in links])

    # ---- keys, changed as docs/secure.md and docs/backups.md say, and the bucket

    def new_certificate(self, _):
        def serves(member):
            with contextlib.suppress(OSError):
                return ssl.get_server_certificate((member.host, member.client_port), timeout=2) == new

        with self.recording("new_certificate"):
            new = self.cluster.renew_certificate()
            for member in self.cluster.members:
                self.until(f"{member.name} to serve the new certificate", lambda: serves(member))

    def new_peer_key(self, _):
        path, key = self.cluster.peer_secret, secrets.token_hex(32)
        with self.recording("new_peer_key"):
            replace(path, f"{key}\n{path.read_text()}")
            for member in self.cluster.members:
                self.until(f"{member.name} to log the new key", lambda: key_id(key) in member.log())
            self.wait(10)
            replace(path, f"{key}\n")

    def new_backup_key(self, _):
        path, key = self.cluster.backup_key, backup("key")
        old = "".join(path.read_text().splitlines(keepends=True)[:63])  # The file holds 64 keys.
        with self.recording("new_backup_key"):
            replace(path, old + key)
            self.wait(10)
            replace(path, key + old)

    def absent_bucket(self, chance):
        refusal = chance.choice([(404, "NoSuchBucket"), (503, "ServiceUnavailable")])
        with self.recording("absent_bucket", refusal[1]):
            self.cluster.s3.fault = lambda request: refusal
            self.wait(chance.uniform(10, 60))
            self.cluster.s3.fault = lambda request: None
