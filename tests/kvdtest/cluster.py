"""Starts real kvd processes on 127.0.0.1 for the end-to-end tests.

A Cluster owns its processes, ports and data directories. At its end it kills exactly these
processes. A test fails if a member crashes, or if it exits and the test does not take its exit status
with `await_exit` or `stop`. If a test fails, it keeps the data and the logs, and prints where they are.
Tests wait for conditions, never for a fixed time. The timeouts are generous, so that only a real
fault reaches them.
"""

import contextlib
import http.client
import json
import os
import pathlib
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.request

import pytest

from kvdtest.environment import BIN, KVD, STRICT, TIMEOUT
from kvdtest.ports import free_ports

SERVICE_USER = 65534  # The user id and group id of nobody.


def fetch(member, path):
    """Returns (status, body) of a GET from the member's admin port."""
    host = getattr(member, "admin_host", "127.0.0.1")
    try:
        with urllib.request.urlopen(f"http://{host}:{member.admin_port}{path}", timeout=10) as answer:
            return answer.status, answer.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()
    except (OSError, http.client.HTTPException):  # A member may also die while it responds.
        return 0, ""


open_clusters = []


def await_condition(what, condition, timeout=TIMEOUT):
    """Calls `condition` repeatedly until it returns something true, and returns that."""
    deadline = time.monotonic() + timeout
    while True:
        if value := condition():
            return value
        for cluster in list(open_clusters):
            for member in list(cluster.members):
                member.check_no_crash()
        if time.monotonic() > deadline:
            raise AssertionError(f"timeout: waited {timeout:.0f} s for {what}")
        time.sleep(0.05)


def assert_if_idle(what, attempt):
    """For an attempt that depends on a time limit of kvd or kvctl. With the marker `hostile`, the test also runs on an
    idle machine, where the first attempt must succeed. A busy machine can only show that some attempt succeeds."""
    if STRICT:
        assert attempt(), f"the first attempt did not give {what}"
    else:
        await_condition(what, attempt)


def readiness(member):
    """Returns (status, body) of /readyz?verbose. A busy machine can make a member slow, so this first waits
    until the member keeps up. It waits for no other check."""

    def answer():
        status, body = fetch(member, "/readyz?verbose")
        return "[-]keeps_up" not in body and (status, body)

    return await_condition(f"{member.name} to keep up", answer)


def with_mounts(commands):
    """The prefix for a command that sees the files as these shell commands mount them. Skips the test without root."""
    prefix = ["unshare", "--mount", "sh", "-ec", f'{commands}; exec "$@"', "-"]
    if subprocess.run([*prefix, "true"]).returncode != 0:
        pytest.skip("cannot make a mount namespace (needs root)")
    return prefix


def as_service_user(cluster):
    """The prefix for a kvd that runs like the package's: as a user that owns the empty data directory,
    but cannot write to its parent. Without root, kvd runs as the user of the test."""
    if os.geteuid() != 0:
        return []
    cluster.folder.chmod(0o755)
    for member in cluster.members:
        member.data_dir.mkdir(mode=0o700)
        os.chown(member.data_dir, SERVICE_USER, SERVICE_USER)
    return ["setpriv", f"--reuid={SERVICE_USER}", f"--regid={SERVICE_USER}", "--clear-groups"]


class Member:
    def __init__(self, cluster, name):
        self.cluster = cluster
        self.name = name
        self.client_port, self.peer_port, self.admin_port = free_ports(3)
        self.advertised_peer_port = None  # If it differs from the port that the member opens.
        self.folder = cluster.folder / name
        self.folder.mkdir()
        (self.folder / "log").touch()
        self.process = None
        self.signals = set()  # The test has sent these to the current process, or expects them.

    @property
    def endpoint(self):
        return f"127.0.0.1:{self.client_port}"

    @property
    def peer_url(self):
        return f"{self.cluster.peer_scheme}://127.0.0.1:{self.advertised_peer_port or self.peer_port}"

    @property
    def data_dir(self):
        return self.folder / "data"

    def arguments(self):
        return [
            f"--name={self.name}",
            f"--data-dir={self.data_dir}",
            f"--listen-client-urls={self.cluster.client_scheme}://{self.endpoint}",
            f"--advertise-client-urls={self.cluster.client_scheme}://{self.endpoint}",
            f"--listen-peer-urls={self.cluster.peer_scheme}://127.0.0.1:{self.peer_port}",
            f"--initial-advertise-peer-urls={self.peer_url}",
            f"--listen-metrics-urls=http://127.0.0.1:{self.admin_port}",
            f"--initial-cluster={self.cluster.initial_cluster()}",
            *self.cluster.flags,
        ]

    def start(self, *extra, prefix=()):
        assert self.process is None, f"{self.name} already runs"
        for flag in (*self.arguments(), *extra):
            # Empty members take a missing folder for a missing mount.
            if self.cluster.makes_backup_folder and str(flag).startswith("--backup-url=file://"):
                with contextlib.suppress(OSError):
                    os.makedirs(flag.removeprefix("--backup-url=file://"))
        self.signals = set()
        log = open(self.folder / "log", "ab")
        self.process = subprocess.Popen(
            [*prefix, str(self.cluster.program), *self.arguments(), *extra], stdout=log, stderr=log
        )
        log.close()

    def log(self):
        return (self.folder / "log").read_text(errors="replace")

    def exit_status(self):
        """The status of a process that has exited, until the test takes it. Otherwise None."""
        process = self.process
        return process and process.poll()

    def check_no_exit(self):
        status = self.exit_status()
        assert status is None, f"{self.name} has exited with status {status}; its log ends with:\n{self.log()[-3000:]}"

    def check_no_crash(self):
        """Fails if the process has died of a signal that the test did not send."""
        status = self.exit_status()
        if status is not None and status < 0 and -status not in self.signals:
            self.check_no_exit()

    def await_log(self, pattern, times=1):
        def logged():
            status = self.exit_status()  # Before the log is read, because its last line may match.
            found = len(re.findall(pattern, self.log())) >= times
            assert found or status is None, f"{self.name} has exited with status {status} and not logged {pattern!r}"
            return found

        try:
            await_condition(f"{self.name} to log {pattern!r}", logged)
        except AssertionError as error:
            raise AssertionError(f"{error}; its log ends with:\n{self.log()[-3000:]}") from None

    def signal(self, number):
        self.check_no_crash()
        self.signals.add(number)
        self.process.send_signal(number)
        if number == signal.SIGSTOP:  # Its other threads run on until one has taken the signal.
            os.waitid(os.P_PID, self.process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)

    def kill(self):
        self.check_no_exit()
        self.signal(signal.SIGKILL)
        self.await_exit()

    def stop(self):
        """Sends SIGTERM and returns the exit status."""
        self.signal(signal.SIGTERM)
        return self.await_exit()

    def await_exit(self):
        status = self.process.wait(timeout=TIMEOUT)
        self.check_no_crash()
        self.process = None
        return status

    def status(self):
        """Returns this member's Status response, or None if it does not respond."""
        result = kvctl("endpoint", "status", "-w", "json", endpoints=self.endpoint, check=False, timeout="2s")
        if result.returncode != 0:
            return None
        return json.loads(result.stdout)[0]["Status"]


def kvctl(*arguments, endpoints, check=True, timeout="20s", stdin=None, text=True):
    result = subprocess.run(
        [str(BIN / "kvctl"), f"--endpoints={endpoints}", f"--command-timeout={timeout}", *arguments],
        input=stdin,
        capture_output=True,
        text=text,
    )
    if check and result.returncode != 0:
        raise AssertionError(f"kvctl {' '.join(arguments)} exited {result.returncode}: {result.stderr}")
    return result


class Cluster:
    makes_backup_folder = True

    def __init__(self, members=3, flags=()):
        base = os.environ.get("KVD_E2E_DIR")
        self.folder = pathlib.Path(tempfile.mkdtemp(prefix="kvd-e2e-", dir=base))
        self.flags = list(flags)
        self.client_scheme = "https" if "KVD_CERT_FILE" in os.environ else "http"
        self.peer_scheme = "http"
        self.program = KVD
        self.members = []
        for number in range(1, members + 1):
            self.members.append(Member(self, f"m{number}"))
        self.closed = False
        self.loads = []  # Each Load here ends with the cluster.

    def initial_cluster(self):
        return ",".join(f"{m.name}={m.peer_url}" for m in self.members)

    @property
    def endpoints(self):
        return ",".join(m.endpoint for m in self.members)

    def __enter__(self):
        open_clusters.append(self)
        return self

    def __exit__(self, kind, *_):
        self.closed = True
        for load in self.loads:
            load.stopping.set()
        if self in open_clusters:
            open_clusters.remove(self)
        running = [member for member in self.members if member.process is not None]
        exited = {member.name: status for member in running if (status := member.exit_status()) is not None}
        for member in running:
            member.process.kill()  # Works on a stopped process too.
            if (status := member.process.wait()) < 0 and status != -signal.SIGKILL:
                exited[member.name] = status
        for load in self.loads:  # A paused member could have blocked them until now.
            load.stop()
        passed = kind in (None, pytest.skip.Exception)
        if passed and not exited:
            shutil.rmtree(self.folder)
            return
        print(f"data and logs are in {self.folder}", file=sys.stderr)
        for member in self.members:
            tail = member.log().splitlines()[-15:]
            print(f"--- {member.name}", *tail, sep="\n", file=sys.stderr)
        assert not passed, f"members have exited unexpectedly, with these statuses: {exited}"

    def start(self):
        for member in self.members:
            member.start()
        self.await_healthy()
        return self

    def await_healthy(self, members=None):
        endpoints = ",".join(m.endpoint for m in members or self.members)

        def healthy():
            for member in members or self.members:
                member.check_no_exit()
            result = kvctl("endpoint", "health", endpoints=endpoints, check=False, timeout="2s")
            return result.returncode == 0

        await_condition(f"health of {endpoints}", healthy)

    def leader(self, but=()):
        """Waits until a member, not one of `but`, reports itself as the leader, and returns it."""

        def find():
            for member in self.members:
                if member.process is None or member in but:
                    continue
                status = member.status()
                if status and status.get("leader") and status["leader"] == status["header"]["member_id"]:
                    return member
            return None

        return await_condition("a leader", find)

    def kvctl(self, *arguments, **options):
        return kvctl(*arguments, endpoints=options.pop("endpoints", self.endpoints), **options)

    def status(self, *flags, **options):
        """Runs `kvctl status`, which must succeed. A busy machine can make a member slow, so this first waits
        until none is. It waits for the end of no other problem."""

        def answer():
            result = self.kvctl("status", *flags, check=False, **options)
            return "Error: slow members: " not in result.stderr and result

        result = await_condition("a status without slow members", answer)
        assert result.returncode == 0, f"kvctl status exited {result.returncode}: {result.stdout}{result.stderr}"
        return result

    def hashes(self):
        answer = self.kvctl("endpoint", "hashkv", "-w", "json")
        # JSON omits 0, the hash of a store without keys.
        return [entry["HashKV"].get("hash", 0) for entry in json.loads(answer.stdout)]

    def await_caught_up(self):
        """Waits until all members have the same revision."""

        def same():
            revisions = set()
            for member in self.members:
                status = member.status()
                if not status:
                    return False
                revisions.add(status["header"]["revision"])
            return len(revisions) == 1

        await_condition("all members to have the same revision", same)


class Holder:
    """A kvctl process that runs until it gets a signal."""

    def __init__(self, cluster, *arguments, endpoints=None):
        self.process = subprocess.Popen(
            [str(BIN / "kvctl"), f"--endpoints={endpoints or cluster.endpoints}", *arguments],
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.communicate()

    def line(self):
        return self.process.stdout.readline()

    def end(self, number):
        """Sends a signal and returns the exit status and standard error."""
        self.process.send_signal(number)
        _, complaint = self.process.communicate(timeout=TIMEOUT)
        return self.process.returncode, complaint
