"""The program of `kvctl lock NAME -- PROGRAM`, and its children, never run without the lock."""

import contextlib
import os
import pathlib
import select
import signal
import subprocess
import sys

import pytest

from kvdtest.cluster import await_condition
from kvdtest.environment import BIN, TIMEOUT
from kvdtest.faults import preload
from kvdtest.pidfd import pidfd_open, pidfd_send_signal
from kvdtest.programs import alias
from kvdtest.terminal import Terminal

# Prints the IDs of a shell and of an orphan in another session. Both ignore SIGTERM.
STUBBORN = "trap '' TERM; echo $$ $(setsid sleep 600 >/dev/null 2>&1 & echo $!); read line"


@pytest.fixture
def single(new_cluster):
    return new_cluster(1).start()


@pytest.fixture
def lock(single, stack):
    """Runs a shell script under the lock. Returns kvctl, and the process IDs in the script's first line."""

    def start(script, *flags, program=BIN / "kvctl"):
        command = [program, f"--endpoints={single.endpoints}", "lock", "job", *flags, "--", "sh", "-c", script]
        pipes = dict.fromkeys(["stdin", "stdout", "stderr"], subprocess.PIPE)
        kvctl = stack.enter_context(subprocess.Popen(command, text=True, start_new_session=True, **pipes))
        stack.callback(kvctl.kill)
        pids = [int(word) for word in kvctl.stdout.readline().split()]
        assert pids, kvctl.stderr.read()
        for pid in pids:
            stack.callback(kill, pidfd_open(pid))
        return kvctl, pids

    return start


def kill(pidfd):
    with contextlib.suppress(ProcessLookupError):
        pidfd_send_signal(pidfd, signal.SIGKILL)
    os.close(pidfd)


def running(pids):
    def runs(pid):
        with contextlib.suppress(OSError):
            return pathlib.Path(f"/proc/{pid}/stat").read_text().rsplit(") ", 1)[1][0] != "Z"

    return [pid for pid in pids if runs(pid)]


def holder(cluster):
    return cluster.kvctl("get", "job/", "--prefix", "--keys-only").stdout.strip()


def enter(kvctl):
    kvctl.stdin.write("\n")
    kvctl.stdin.flush()


@pytest.mark.parametrize("name", ["TERM", "HUP"])
def test_a_signal_is_forwarded_and_the_lock_is_held_during_the_cleanup(single, lock, name):
    kvctl, pids = lock(f"trap 'echo cleanup; read line; exit 7' {name}; sleep 600 & echo $$ $!; wait")
    kvctl.send_signal(signal.Signals[f"SIG{name}"])
    assert select.select([kvctl.stdout], [], [], TIMEOUT)[0] and kvctl.stdout.readline() == "cleanup\n"
    assert holder(single)
    enter(kvctl)
    assert kvctl.wait(TIMEOUT) == 7
    assert not running(pids) and not holder(single)


def test_the_lock_is_held_until_the_children_of_an_interrupted_program_exit(single, lock):
    kvctl, (shell, child) = lock("""sh -c 'trap "" TERM; echo $PPID $$; read line'; true""")
    kvctl.terminate()
    await_condition("the program to exit", lambda: running([shell, child]) == [child])
    assert holder(single)
    enter(kvctl)
    assert kvctl.wait(TIMEOUT) == 255


def test_a_program_that_finishes_can_leave_a_daemon(single, lock):
    kvctl, pids = lock(STUBBORN)
    enter(kvctl)
    assert kvctl.wait(TIMEOUT) == 0
    assert running(pids) == pids[1:] and not holder(single)


@pytest.mark.parametrize("victim", ["kvctl", "group", "parent"])
def test_the_program_dies_with_kvctl(lock, victim):
    kvctl, (parent, *pids) = lock(f"printf '%s ' $PPID; {STUBBORN}")
    assert b"kvctl" not in pathlib.Path(f"/proc/{parent}/cmdline").read_bytes()  # `pkill -f` would kill both.
    os.kill({"kvctl": kvctl.pid, "group": -kvctl.pid, "parent": parent}[victim], signal.SIGKILL)
    await_condition("all processes to exit", lambda: not running(pids))


def test_the_program_starts_only_when_its_parent_would_survive_the_group(single, folder):
    program = "import os; print(os.getpgid(0), os.getpgid(os.getppid()))"
    kvctl = [*preload("slow_setsid", folder), BIN / "kvctl", f"--endpoints={single.endpoints}"]
    output = subprocess.check_output([*kvctl, "lock", "job", "--", sys.executable, "-c", program], timeout=TIMEOUT)
    group, group_of_parent = map(int, output.split())
    assert group == os.getpgid(0) != group_of_parent


def test_the_program_is_stopped_if_the_cluster_hangs(single, lock):
    kvctl, pids = lock(STUBBORN, "--ttl=3")
    single.members[0].signal(signal.SIGSTOP)
    try:
        assert kvctl.wait(TIMEOUT) == 1
    finally:
        single.members[0].signal(signal.SIGCONT)
    assert not running(pids)
    assert "the program was stopped" in kvctl.stderr.read()


def test_the_program_is_stopped_before_the_lock_of_a_suspended_kvctl_expires(single, lock):
    kvctl, pids = lock(STUBBORN, "--ttl=3")
    kvctl.send_signal(signal.SIGSTOP)
    await_condition("the lock to expire", lambda: not holder(single))
    assert not running(pids)


def test_a_revoked_lock_sends_sigterm_first(single, lock):
    kvctl, _ = lock("trap 'echo cleanup; exit 0' TERM; echo $$; read line", "--ttl=600")
    single.kvctl("del", holder(single))
    assert kvctl.wait(TIMEOUT) == 1
    assert kvctl.stdout.read() == "cleanup\n"


def test_etcdctl_lets_the_program_continue(single, lock):
    etcdctl, _ = lock("echo $$; read line; exit 7", program=alias("etcdctl"))
    etcdctl.terminate()
    single.kvctl("del", holder(single))
    assert "the program is still running" in etcdctl.stderr.readline()
    enter(etcdctl)
    assert etcdctl.wait(TIMEOUT) == 7


def test_the_program_reads_the_terminal_and_gets_ctrl_c_once(single):
    program = """
import signal
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGINT, signal.SIGTERM])
print("hello", input("name? "))
while signal.sigwait([signal.SIGINT, signal.SIGTERM]) == signal.SIGINT:
    print("interrupted")
"""
    kvctl = [BIN / "kvctl", f"--endpoints={single.endpoints}"]
    with Terminal([*kvctl, "lock", "job", "--", sys.executable, "-c", program]) as terminal:
        terminal.expect("name? ")
        terminal.type("ann\n")
        terminal.expect("hello ann")
        terminal.type("\x03")
        terminal.expect("interrupted")
        terminal.process.kill(signal.SIGTERM)  # It arrives after a forwarded SIGINT would have.
        assert terminal.finish().code == 0
        assert terminal.text.count("interrupted") == 1
