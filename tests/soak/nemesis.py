"""The faults of the soak, in two phases that take turns.

In the first, each lane is a thread that causes one fault after the other, so the lanes overlap.
In the second, only one member is sick at a time.
"""

import concurrent.futures
import contextlib
import dataclasses
import itertools
import os
import random
import re
import secrets
import shutil
import signal
import ssl
import subprocess
import threading
import time

from kvdtest.backups import backup, replace
from kvdtest.certificates import key_id
from kvdtest.damage import flip, gauge, values
from kvdtest.members import identity
from kvdtest.metrics import metric
from soak.bystanders import LONGEST_WAIT, Sickness, send_crowd
from soak.machines import ip

# The longest rest between two faults in seconds, and the faults. A lane takes them in shuffled rounds.
# Only two lanes destroy a copy, and each waits for the repair. So three of the five voters are always intact.
LANES = [
    (60, ["flipped_state", "flipped_log"]),
    (120, ["replaced_member"]),
    (25, ["kill", "pause", "kill_majority"]),
    (25, ["slow_disk", "full_disk"]),
    (240, ["io_errors"]),
    (25, ["partition", "one_way_partition", "broken_links"]),
    (60, ["new_certificate", "new_peer_key", "new_backup_key"]),
    (120, ["absent_bucket"]),
]
KINDS = [kind for _, kinds in LANES for kind in kinds]
# The faults that can hit a single member. The first of them may restart its process.
RESTARTING_KINDS = ["flipped_state", "flipped_log", "replaced_member", "kill", "full_disk", "io_errors"]
SINGLE_KINDS = [*RESTARTING_KINDS, "pause", "slow_disk", "partition", "one_way_partition"]
PHASE = 300  # About this many seconds. Both halves of a run need both phases, because resources.py compares them.
# A replacement needs ten seconds with one leader, which endless faults could prevent. So no new fault begins while
# another has lasted this many seconds.
OVERDUE = 75
PATIENCE = 300  # Seconds until a repair has failed.
IO_ERROR = "Input/output error"
DISK_IS_FULL = "restarting to wait for free space"


@dataclasses.dataclass
class Fault:
    kind: str
    details: str
    began: float
    ended: float | None = None


class Nemesis:
    """Causes faults for `seconds`, and longer if a kind has not happened by then."""

    def __init__(self, cluster, seed, seconds, crowd_program=None):
        self.cluster, self.seed, self.seconds, self.crowd_program = cluster, seed, seconds, crowd_program
        # After the first fault, this process is never restarted, because a restart would hide its leaks.
        self.survivor, *self.mortals = cluster.members
        self.repairing = {member: threading.Lock() for member in cluster.members}
        self.faults, self.sicknesses = [], []
        self.single_phases = []  # When each has begun and ended.
        self.sick = None  # If this is set, a fault hits only this member.
        self.aborted = threading.Event()

    def __enter__(self):
        self.pool = concurrent.futures.ThreadPoolExecutor(len(LANES) + 1)
        self.running = self.pool.submit(self.run)
        return self

    def __exit__(self, *_):
        self.aborted.set()
        self.pool.shutdown()

    def finished(self):
        """Fails if a fault has failed, or if a member has exited by itself."""
        for member in self.cluster.members:
            if member.busy.acquire(blocking=False):
                try:
                    member.check_no_exit()
                finally:
                    member.busy.release()
        if not self.running.done():
            return False
        self.running.result()
        return True

    def run(self):
        self.io_errors(random.Random(self.seed), spares_survivor=False)
        starts = self.survivor.starts()
        rounds = max(1, round(self.seconds / 2 / PHASE))
        spent = {self.overlap_faults: 0, self.sicken_members: 0}
        for number in range(1, rounds + 1):
            for phase in spent:
                # A phase finishes its faults, so it ends late. Its next round is shorter by that time.
                began = time.monotonic()
                phase(f"{self.seed} {number}", began + self.seconds / 2 * number / rounds - spent[phase])
                spent[phase] += time.monotonic() - began
        assert self.survivor.starts() == starts, f"{self.survivor.name} has restarted itself, which hides its leaks"

    def overlap_faults(self, seed, end):
        lanes = [self.pool.submit(self.run_lane, seed, end, *lane) for lane in LANES]
        for lane in concurrent.futures.as_completed(lanes):
            lane.result()
        self.await_recovery(self.cluster.members)

    def run_lane(self, seed, end, rest, kinds):
        schedule = random.Random(f"{seed} {kinds}")
        for turn in itertools.count():
            for kind in schedule.sample(kinds, len(kinds)):
                self.wait(min(schedule.uniform(0, min(rest, self.seconds / 8)), end - time.monotonic()))
                while any(not fault.ended and time.time() - fault.began > OVERDUE for fault in self.faults):
                    self.wait(1)
                if turn > 0 and time.monotonic() >= end:
                    return
                # How many numbers a fault draws depends on timing. That must not change the later faults.
                getattr(self, kind)(random.Random(schedule.random()))

    def sicken_members(self, seed, end):
        schedule, began = random.Random(seed), time.time()
        for count, kind in enumerate(itertools.cycle(schedule.sample(SINGLE_KINDS, len(SINGLE_KINDS)))):
            if count >= len(SINGLE_KINDS) and time.monotonic() >= end:
                break
            self.sicken(kind, random.Random(schedule.random()))
        self.single_phases.append((began, time.time()))

    def sicken(self, kind, chance):
        """Causes a fault of one member. Half of the time, a crowd arrives at another member meanwhile."""
        members = self.cluster.members
        sick = self.sick = self.shuffled(chance, self.mortals if kind in RESTARTING_KINDS else members)[0]
        role = "standby" if sick.is_standby else "leader" if metric(sick, "etcd_server_is_leader") else "follower"
        began, crowd = time.time(), None
        if len(self.sicknesses) % 2 == 0:
            # The survivor gets no crowd, because that peak of memory would hide a leak.
            host = chance.choice([member for member in self.mortals if member is not sick])
            crowd = self.pool.submit(self.crowd, host, chance.uniform(0, 5))
        getattr(self, kind)(chance)
        self.await_recovery([sick])
        outcome = crowd.result() if crowd else (0, {})
        others = {place: member.name for place, member in enumerate(members) if member is not sick}
        self.sicknesses.append(Sickness(kind, sick.name, role, others, began, time.time(), *outcome))
        self.sick = None

    def crowd(self, member, delay):
        self.wait(delay)
        with self.recording("crowd", member.name):
            return send_crowd(self.crowd_program, member)

    def await_recovery(self, members):
        for member in members:
            self.until(f"{member.name} to serve again", lambda: member.sound_id() and values(member))
        self.wait(2)  # The judge's clients pause for up to half a second between two attempts to connect.

    def hold(self, chance, shortest, longest):
        """Lets a fault last. That of a single member outlasts the limit, or clients could just wait for its end."""
        if self.sick:
            shortest, longest = LONGEST_WAIT + 4, LONGEST_WAIT + 8
        self.wait(chance.uniform(shortest, longest))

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
        """Moves the sick member to the front. If there is none, it moves the leader there half of the time."""
        members = chance.sample(members, len(members))
        if self.sick:
            members.sort(key=lambda member: member is not self.sick)
        elif chance.random() < 0.5:
            members.sort(key=lambda member: member.busy.locked() or not metric(member, "etcd_server_is_leader"))
        return members

    # ---- processes and disks

    def kill(self, chance, kind="kill", count=1):
        candidates = [member for member in self.mortals if count == 1 or not member.is_standby]
        members = sorted(self.shuffled(chance, candidates)[:count], key=lambda member: member.name)
        with contextlib.ExitStack() as stack:
            for member in members:
                stack.enter_context(member.busy)
            stack.enter_context(self.recording(kind, *(member.name for member in members)))
            for member in members:
                member.kill()
            self.hold(chance, 0, 12 / count)
            for member in members:
                member.start()

    def kill_majority(self, chance):
        self.kill(chance, "kill_majority", chance.choice([3, 4]))

    def pause(self, chance):
        member = self.shuffled(chance, self.cluster.members)[0]
        with member.busy, self.recording("pause", member.name):
            member.check_no_exit()
            member.signal(signal.SIGSTOP)
            self.hold(chance, 0.5, 12)
            member.signal(signal.SIGCONT)

    def slow_disk(self, chance):
        member, how = self.shuffled(chance, self.cluster.members)[0], chance.choice(["slow", "very-slow", "hang"])
        with self.recording("slow_disk", member.name, how):
            member.faults.begin(how)
            self.hold(chance, 3, 20)
            member.faults.end(how)

    def full_disk(self, chance):
        member = self.shuffled(chance, self.mortals)[0]

        def resize(size):  # Fails if the member has meanwhile written more.
            command = ["mount", "--options-mode=ignore", "-o", f"remount,size={size}", member.disk]
            return subprocess.run(command, capture_output=True).returncode == 0

        def write_has_failed():
            member.check_no_exit()
            fill_up()  # The member may have deleted files.
            member.flush()
            return member.log().count(DISK_IS_FULL) > reports

        def fill_up():
            return resize(shutil.disk_usage(member.disk).used + 4096)

        with member.busy, self.recording("full_disk", member.name):
            size, reports = shutil.disk_usage(member.disk).total, member.log().count(DISK_IS_FULL)
            may_be_empty = self.repairing[member].locked()
            self.until("a full disk", fill_up)
            # Without a flush, the space that the log has reserved may outlast the fault.
            if self.sick:
                self.until(f"a write of {member.name} to fail", write_has_failed)
            elif chance.random() < 0.5:
                member.flush()
            self.hold(chance, 5, 15)
            assert resize(size)
            self.wait(1)  # A member whose write has just failed is still exiting.
            # A member exits if its disk is full at its first start. systemd would start it again.
            if may_be_empty and member.exit_status() == 1:
                assert re.search("cannot start: .*disk full", member.log()[-2000:]), member.log()[-2000:]
                member.await_exit()
                member.start()
            member.check_no_exit()

    def io_errors(self, chance, spares_survivor=True):
        """Reads fail on all members at once, and half of the time syncs too. No byte changes, and the errors end
        within 30 seconds. So each member must return by itself, with its ID and without a repair."""
        members = [self.sick] if self.sick else self.cluster.members
        errors = {"unreadable": "/data/"} | ({"failing-syncs": ""} if chance.random() < 0.5 else {})
        plan = dict.fromkeys(members, errors)
        if spares_survivor and self.survivor in plan:
            plan[self.survivor] = {"unreadable": "/member/log/MANIFEST"}  # The other errors can restart it.

        def reports():
            return sum(member.log().count(IO_ERROR) for member in members)

        def restart_after_failed_writes():
            """Does what systemd does. A failed read can fail a write too, because a flush reads its new table."""
            for member in members:
                if (status := member.exit_status()) is None:
                    continue
                last = "\n".join(member.log().splitlines()[-5:])
                assert status == 1 and IO_ERROR in last, f"{member.name} has exited with status {status}:\n{last}"
                member.await_exit()
                member.start()

        with contextlib.ExitStack() as stack:
            for member in members:
                stack.enter_context(member.busy)
            # Another lane may have destroyed a copy. That member needs a repair, and perhaps a new ID.
            intact = {member: identity(member) for member in members if self.repairing[member].acquire(blocking=False)}
            stack.enter_context(self.recording("io_errors", *(member.name for member in members), *errors))
            began, reported = time.time(), reports()
            for member in members:
                for error, paths in plan[member].items():
                    member.faults.begin(error, paths)
            for _ in range(chance.randint(3, 5)):  # Each member reads some files every five seconds.
                self.wait(4)
                restart_after_failed_writes()
            for member in members:
                for error in plan[member]:
                    member.faults.end(error)
            self.wait(1)  # A member whose write has just failed is still exiting.
            assert reports() > reported, "no member has logged the I/O errors"
            for member, before in intact.items():
                self.until(
                    f"{member.name} to return after I/O errors",
                    lambda: restart_after_failed_writes() or member.sound_id(),
                )
                assert identity(member) == before, f"passing I/O errors have cost {member.name} its ID"
                repaired = gauge(member, "last_repair_timestamp_seconds") or 0
                assert repaired < began, f"{member.name} has replaced its files after passing I/O errors"
                self.repairing[member].release()

    # ---- destroyed copies

    @contextlib.contextmanager
    def victim(self, chance):
        """Chooses a member for whose repair or return no other lane waits."""
        members = self.shuffled(chance, self.mortals)
        member = self.until(
            "an intact member", lambda: next((m for m in members if self.repairing[m].acquire(blocking=False)), None)
        )
        yield member
        self.repairing[member].release()

    def await_sound(self, member, but=None):
        def sound():
            found = member.sound_id()
            return found != but and found

        return self.until(f"{member.name} to be sound", sound)

    def replace_disk(self, member):
        old = self.await_sound(member)
        with self.recording("replaced_member", member.name):
            with member.busy:
                member.kill()
                shutil.rmtree(member.data_dir)
                member.flips = 0
                member.start()
            self.await_sound(member, but=old)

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
                self.await_sound(member)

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
            self.await_sound(member)

    # ---- the network; clients still reach every member

    def drop(self, chance, kind, links):
        rules = [f"from {source.host} to {target.host} blackhole" for source, target in links]
        with self.recording(kind, *(f"{source.name}>{target.name}" for source, target in links)):
            ip(*(f"rule add {rule}" for rule in rules))
            self.hold(chance, 2, 15)
            ip(*(f"rule delete {rule}" for rule in rules))

    def links_of_minority(self, chance):
        members, count = self.shuffled(chance, self.cluster.members), 1 if self.sick else chance.choice([1, 2])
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

    # ---- keys, changed as docs/operate/security.md and docs/operate/backup.md say, and the bucket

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
