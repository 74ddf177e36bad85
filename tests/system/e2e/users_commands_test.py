"""Tests kvctl with a user: passwords, streams and expired tokens. compare_test.py checks the output
of `auth`, `user` and `role`.
"""

import contextlib
import os
import resource
import signal
import subprocess
import threading

import pytest

from kvdtest.cluster import Cluster, await_condition
from kvdtest.environment import BIN, TIMEOUT
from kvdtest.members import joiners
from kvdtest.terminal import Terminal
from kvdtest.users import jwt

ROOT, ANN = "--user=root:r", "--user=ann:a b"


@contextlib.contextmanager
def with_users(enable=True):
    """One member. The user ann may read and write the keys below ann/."""
    with Cluster(1, flags=["--bcrypt-cost=4"]) as cluster:
        cluster.start()
        cluster.kvctl("user", "add", "ann", "--interactive=false", stdin="a b\n")
        for line in (
            "user add root:r",
            "role add own",
            "user grant-role ann own",
            "role grant-permission own readwrite ann/ --prefix",
        ):
            cluster.kvctl(*line.split())
        if enable:
            cluster.kvctl("auth", "enable")
        yield cluster


@contextlib.contextmanager
def running(cluster, *arguments):
    with subprocess.Popen(
        [BIN / "kvctl", f"--endpoints={cluster.endpoints}", *arguments],
        stdout=subprocess.PIPE,
        text=True,
        cwd=cluster.folder,
    ) as process:
        rescue = threading.Timer(TIMEOUT, process.kill)
        rescue.start()
        try:
            yield process
        finally:
            rescue.cancel()
            process.kill()


def read_words(process, lines):
    return "".join(process.stdout.readline() for _ in range(lines)).split()


@pytest.mark.core
def test_commands_log_in():
    with with_users() as cluster:
        lease = cluster.kvctl(ANN, "lease", "grant", "600").stdout.split()[1]
        # `endpoint health` reads a key that ann may not read.
        for line in (
            "put ann/k v",
            "get ann/k --stream",
            "tree ann/",
            "export ann/ --prefix",
            "lock ann/lock true",
            f"lease keep-alive --once {lease}",
            "endpoint health --cluster",
            "member list",
        ):
            cluster.kvctl(ANN, *line.split())
        cluster.status(ANN)
        with running(cluster, ANN, "elect", "ann/leader", "me") as campaign:
            assert read_words(campaign, 2)[1] == "me"
        backup = f"snapshot save {cluster.folder}/backup"
        for line in (backup, "check cluster", "endpoint hashkv", "defrag"):
            cluster.kvctl(ROOT, *line.split())
        for line in (backup, "get k", "watch k"):
            assert "permission denied" in cluster.kvctl(ANN, *line.split(), check=False).stderr


def test_a_password_on_the_command_line_overrides_the_file():
    with with_users() as cluster:
        file = cluster.folder / "password"
        file.write_text("r\n")
        env = os.environ | {
            "KVCTL_ENDPOINTS": cluster.endpoints,
            "KVCTL_USER": "root",
            "KVCTL_PASSWORD_FILE": str(file),
        }
        for flags, said in (
            ([], "OK"),
            ([ANN], "permission denied"),
            (["--user=ann", "--password=a b"], "permission denied"),
            (["--password-file=/missing"], "cannot read /missing"),
        ):
            result = subprocess.run([BIN / "kvctl", "put", "k", "v", *flags], env=env, capture_output=True, text=True)
            assert said in result.stdout + result.stderr


def test_a_new_password_is_typed_twice_and_not_shown():
    with with_users() as cluster:
        for first, second, code in ((b"canary\n", b"canary\n", 0), (b"one\n", b"two\n", 128)):
            with Terminal(
                [BIN / "kvctl", f"--endpoints={cluster.endpoints}", ROOT, "user", "passwd", "ann"]
            ) as terminal:
                for prompt, typed in ("of ann: ", first), ("confirmation: ", second):
                    terminal.expect(prompt)
                    terminal.type(typed)
                assert terminal.finish().code == code
            assert b"canary" not in terminal.raw
        cluster.kvctl("--user=ann:canary", "get", "ann/k", "--count-only")


def test_streams_get_a_new_token():
    with with_users(enable=False) as cluster:
        lease = cluster.kvctl("lease", "grant", "4").stdout.split()[1]
        with running(cluster, ANN, "lease", "keep-alive", lease) as keeper:
            assert "keepalived" in read_words(keeper, 1)
            cluster.kvctl("auth", "enable")
            assert read_words(keeper, 2).count("keepalived") == 2
            with running(cluster, ANN, "watch", "ann/k", "--rev=1") as watcher:
                cluster.kvctl(ROOT, "put", "ann/k", "1")
                assert read_words(watcher, 3) == ["PUT", "ann/k", "1"]
            # This invalidates all tokens of ann, although the password is the same.
            cluster.kvctl(ROOT, "user", "passwd", "ann", "--interactive=false", stdin="a b\n")
            assert read_words(keeper, 3).count("keepalived") == 3


def test_a_crash_leaves_no_core_file():
    with with_users() as cluster, running(cluster, ANN, "lock", "ann/lock") as holder:
        assert read_words(holder, 1)
        most = resource.getrlimit(resource.RLIMIT_CORE)[1]
        with contextlib.suppress(PermissionError):
            resource.prlimit(holder.pid, resource.RLIMIT_CORE, (most, most))
        holder.send_signal(signal.SIGABRT)
        ended = os.waitid(os.P_PID, holder.pid, os.WEXITED | os.WNOWAIT)
        assert ended.si_code == os.CLD_KILLED  # With a core file: CLD_DUMPED.


def test_a_process_that_is_not_a_member_answers_without_a_login():
    with joiners() as cluster:
        first = cluster.members[0]
        first.start()

        def ask(line):
            result = cluster.kvctl(ROOT, *line.split(), endpoints=first.endpoint, check=False)
            return result.stdout + result.stderr

        await_condition("the status of m1", lambda: "waiting for: " in ask("status"))
        assert "none of the responding processes has data" in ask("recover plan")
        assert "there is no bootstrap marker" in ask("recover forget 7")
        assert "no member serves here; waiting for: " in ask("get k --dial-timeout=100ms")


def test_a_process_that_is_not_a_member_needs_the_password_of_root_from_its_file():
    with joiners() as cluster:
        first, file = cluster.members[0], cluster.folder / "password"
        file.write_text("")
        first.start(f"--auth-root-password-file={file}", "--bcrypt-cost=4")

        def ask(line):
            result = cluster.kvctl(*line.split(), endpoints=first.endpoint, check=False)
            return result.stdout + result.stderr

        await_condition("the status of m1", lambda: "waiting for: " in ask("status"))
        assert "cannot check the root password" in ask("--user=root: recover plan")
        file.write_text("r:s\n")
        for command, answer in (
            ("recover plan", "none of the responding processes has data"),
            ("recover forget 7", "there is no bootstrap marker"),
        ):
            for login, expected in (
                ("", "requires the root password"),
                ("--user=root:r", "authentication failed"),
                ("--user=ann:r:s", "permission denied"),
                ("--auth-jwt-token=x", "invalid auth token"),
                (f"--auth-jwt-token={jwt({'sub': 'system:serviceaccount:a:b'})}", "requires the root password"),
                ("--user=root:r:s", answer),
                (f"--user=root --password-file={file}", answer),
            ):
                assert expected in ask(f"{login} {command}")
        first.await_log('audit: authentication failed for user "root" from 127.0.0.1: wrong password')
        first.await_log('audit: user "root" from 127.0.0.1 called Admin/ForgetCluster to forget cluster 7: failed')
