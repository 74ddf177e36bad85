"""Faults of disks, processors and clocks."""

import contextlib
import os
import pathlib
import signal
import subprocess
import threading

from kvdtest.environment import ROOT
from kvdtest.users import Client


def preload(name, folder):
    """Compiles NAME.c of this package into `folder`. Returns the prefix for a command that loads it."""
    library = folder / f"{name}.so"
    subprocess.run(["cc", "-shared", "-fPIC", "-o", library, ROOT / f"tests/kvdtest/{name}.c"], check=True)
    return ["env", f"LD_PRELOAD={library}"]


def with_clock_step(file, seconds=3600):
    """The prefix for a command whose wall clock is `seconds` behind while `file` exists."""
    return [*preload("clock_step", file.parent), f"CLOCK_STEP={file}", f"CLOCK_STEP_SECONDS={seconds}"]


class DiskFaults:
    """Makes the disk of one member slow, hang or fail, with a library that its process loads."""

    def __init__(self, member):
        self.member = member
        self.folder = member.folder / "faults"
        self.folder.mkdir()
        self.prefix = [*preload("disk_faults", member.folder), f"DISK_FAULTS={self.folder}"]

    def start_member(self):
        self.member.start(prefix=self.prefix)

    def begin(self, fault, paths=""):
        (self.folder / fault).write_text(paths)

    def end(self, fault):
        (self.folder / fault).unlink()


def start_with_disk_faults(cluster):
    """Starts all members, and returns the DiskFaults of each."""
    disks = {member: DiskFaults(member) for member in cluster.members}
    for disk in disks.values():
        disk.start_member()
    cluster.await_healthy()
    return disks


def delete_under(member, *paths):
    """Deletes files of a running member. Pauses it meanwhile, so that it sees the whole deletion at once."""
    member.signal(signal.SIGSTOP)
    subprocess.run(["rm", "-r", *paths], check=True)
    member.signal(signal.SIGCONT)


@contextlib.contextmanager
def starved(member):
    """Lets the member's process run for only 20 ms of every 320."""
    ended = threading.Event()

    def starve(process):
        while not ended.wait(0.02):
            process.send_signal(signal.SIGSTOP)
            ended.wait(0.3)
            process.send_signal(signal.SIGCONT)

    thread = threading.Thread(target=starve, args=[member.process])
    thread.start()
    try:
        yield
    finally:
        ended.set()
        thread.join()


def start_with_values_in_files(cluster, count):
    """Stores the keys 0, 1, ... so that a put with ignore_value reads the disk. Returns the DiskFaults."""
    disks = start_with_disk_faults(cluster)
    for number in range(count):
        Client(cluster.members[0]).do("KV/Put", key=str(number), value=os.urandom(20_000))
    for member in cluster.members:
        cluster.kvctl("snapshot", "save", str(member.folder / "flushed"), endpoints=member.endpoint)
    for member in cluster.members:
        member.kill()
    for disk in disks.values():
        disk.start_member()
    cluster.await_healthy()
    return disks


def remove_empty_folders(folder: pathlib.Path) -> str:
    """Acts like a cleanup job, and returns the paths that it removed."""
    command = ["find", str(folder), "-type", "d", "-empty", "-print", "-delete"]
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout
