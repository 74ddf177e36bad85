"""Runs the programs of docs/develop/recipes.md. The three languages work together in each test.

Most tests use TLS, a client certificate, and a user who may only use /app/.
"""

import base64
import contextlib
import json
import os
import pathlib
import shutil
import signal
import socket
import subprocess
import tempfile
import threading

import pytest

from kvdtest.cluster import await_condition
from kvdtest.environment import BIN, ROOT, TIMEOUT
from kvdtest.printed import blocks
from kvdtest.programs import download, python_with_grpc

pytestmark = [pytest.mark.needs("go"), pytest.mark.xdist_group("examples")]

LANGUAGES = "cpp", "go", "python"
SOURCE = ROOT / "client/examples/recipes"


@pytest.fixture(scope="module")
def commands():
    """The command of each language, with {} for the name of the recipe."""
    with tempfile.TemporaryDirectory() as folder:
        download(["go", "mod", "download"], SOURCE / "go", "the modules of go.mod")
        build = ["go", "build", "-buildvcs=false", "-ldflags=-s -w", "-o", folder, "./..."]
        subprocess.run(build, cwd=SOURCE / "go", check=True)
        python = python_with_grpc()
        shutil.copytree(SOURCE / "python", f"{folder}/build/recipes")
        os.symlink(ROOT / "proto", f"{folder}/proto")
        (generate,) = (
            line
            for line in "".join(blocks("docs/develop/recipes.md", "Run the examples")).split("\n")
            if "protoc" in line
        )
        subprocess.run(generate, shell=True, cwd=folder, env={"PATH": os.path.dirname(python)}, check=True)
        yield {
            "cpp": [f"{BIN}/recipe_{{}}"],
            "go": [f"{folder}/{{}}"],
            "python": [python, f"{folder}/build/recipes/{{}}.py"],
        }


class Program:
    def __init__(self, stack, language, command):
        self.language = language
        folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory()))
        self.output, self.errors = folder / "output", folder / "errors"
        with open(self.output, "w") as output, open(self.errors, "w") as errors:
            self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=output, stderr=errors, text=True)
        stack.enter_context(self.process)
        stack.callback(self.process.kill)
        stack.callback(lambda: print(command, self.lines(), self.errors.read_text()))

    def lines(self):
        return self.output.read_text().split("\n")[:-1]

    def await_lines(self, count):
        await_condition(f"{count} lines from {self.language}", lambda: len(self.lines()) >= count)

    def enter(self, *lines):
        print(*lines, sep="\n", file=self.process.stdin, flush=True)

    def finish(self, status=0):
        self.process.stdin.close()
        assert self.process.wait(TIMEOUT) == status, self.language
        return self.lines()


@pytest.fixture
def start(commands, stack):
    """Starts a recipe in each language. With `named`, its argument is the language."""
    return lambda recipe, named=False, languages=LANGUAGES: [
        Program(stack, language, [word.format(recipe) for word in commands[language]] + [language] * named)
        for language in languages
    ]


@pytest.fixture
def cluster(tls, new_cluster, folder):
    cluster = new_cluster(3, ["--bcrypt-cost=4"]).start()
    cluster.kvctl("user", "add", "root:secret")
    cluster.kvctl("user", "add", "app:secret", "--prefix", "/app/")
    cluster.kvctl("auth", "enable")
    (folder / "password").write_text("secret\n")
    os.environ.update(KVCTL_USER="app", KVCTL_PASSWORD_FILE=str(folder / "password"))
    # The leader comes first, so that its death breaks the connections of the programs.
    leader = cluster.leader()
    members = sorted(cluster.members, key=lambda member: member is not leader)
    os.environ["KVCTL_ENDPOINTS"] = ",".join(f"https://{member.endpoint}" for member in members)
    return cluster


@contextlib.contextmanager
def leader_killed(cluster):
    leader = cluster.leader()
    leader.kill()
    cluster.leader()
    yield
    leader.start()
    cluster.await_healthy()


def pairs(cluster, prefix):
    """The pairs below a prefix, the oldest first."""
    found = json.loads(cluster.kvctl("get", prefix, "--prefix", "--sort-by=CREATE", "-w", "json").stdout)
    return [pair | {"value": base64.b64decode(pair.get("value", "")).decode()} for pair in found.get("kvs", [])]


def values(cluster, prefix):
    return [pair["value"] for pair in pairs(cluster, prefix)]


def revoke(cluster, pair):
    cluster.kvctl("lease", "revoke", f"{pair['lease']:x}")


def test_configuration_follows_transactions_and_survives_a_compaction(cluster, start):
    states = set()

    def await_settings(*settings):
        states.add(line := " /app/config/".join(["settings:", *settings]))
        await_condition(line, lambda: all(program.lines()[-1:] == [line] for program in programs))

    cluster.kvctl("put", "/app/config/a", "1")
    programs = start("config")
    await_settings("a=1")
    cluster.kvctl("txn", stdin="\ndel /app/config/a\nput /app/config/b 2\n\n\n")
    await_settings("b=2")
    with leader_killed(cluster):
        cluster.kvctl("put", "/app/config/c", "3")
        await_settings("b=2", "c=3")

    for program in programs:
        program.process.send_signal(signal.SIGSTOP)
        os.waitid(os.P_PID, program.process.pid, os.WSTOPPED)
    for member in cluster.members:  # Otherwise the events would wait in the sockets.
        member.kill()
    cluster.start()
    cluster.kvctl("del", "/app/config/b")
    cluster.kvctl("put", "/app/config/c", "4")
    cluster.kvctl("--user=root", "compact", str(pairs(cluster, "/app/config/c")[0]["mod_revision"]))
    cluster.await_healthy()  # Each member has applied the compaction.
    for program in programs:
        program.process.send_signal(signal.SIGCONT)
    await_settings("c=4")
    cluster.kvctl("put", "/app/config/c", "5")
    await_settings("c=5")
    for program in programs:
        assert set(program.lines()) == states, program.language


def test_an_instance_registers_again_after_it_has_lost_its_lease(cluster, start):
    programs = start("discovery", named=True)
    for program in programs:
        program.await_lines(1)
    with leader_killed(cluster):
        for pair in pairs(cluster, "/app/instances/"):
            revoke(cluster, pair)
        for program in programs:
            program.await_lines(2)
        for program in start("discovery"):
            assert set(program.finish()) == set(LANGUAGES)


def test_each_order_gets_one_number_without_gaps(cluster, start):
    programs = start("counter")
    for program in programs:
        program.enter("shared")
        program.await_lines(1)
    leader = cluster.leader()
    for program in programs:
        program.enter(*(f"{program.language}-{number}" for number in range(20)))
    programs[0].await_lines(3)
    leader.kill()
    for program in programs:
        program.enter(f"{program.language}-last")
    assert sorted(int(line) for program in programs for line in program.finish()) == [1, 1, *range(1, 65)]
    assert values(cluster, "/app/orders/") == [str(number) for number in range(1, 65)]


class LosingProxy:
    """Forwards connections to a member. The first one that sends `marker` gets no more responses, and becomes `muted`."""

    def __init__(self, stack, member, marker):
        self.marker, self.muted = marker, None
        self.listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        stack.callback(self.listener.shutdown, socket.SHUT_RDWR)
        self.endpoint = f"127.0.0.1:{self.listener.getsockname()[1]}"
        threading.Thread(target=self.accept, args=[member], daemon=True).start()

    def accept(self, member):
        with contextlib.suppress(OSError):
            while True:
                ends = self.listener.accept()[0], socket.create_connection(("127.0.0.1", member.client_port))
                for direction in ends, ends[::-1]:
                    threading.Thread(target=self.forward, args=direction, daemon=True).start()

    def forward(self, source, target):
        seen = b""
        with contextlib.suppress(OSError):
            while data := source.recv(65536):
                seen += data
                if not self.muted and self.marker in seen:
                    self.muted = source
                if target is not self.muted:
                    target.sendall(data)


def test_an_increment_whose_response_is_lost_counts_once(new_cluster, start, stack):
    cluster = new_cluster(1).start()
    cluster.kvctl("put", "/app/counter", "7000000")
    for number, language in enumerate(LANGUAGES, 7000001):
        proxy = LosingProxy(stack, cluster.members[0], b"%d" % number)
        os.environ["KVCTL_ENDPOINTS"] = proxy.endpoint
        (program,) = start("counter", languages=[language])
        program.enter(language)
        await_condition("the increment", lambda: values(cluster, f"/app/orders/{language}"))
        proxy.muted.shutdown(socket.SHUT_RDWR)
        assert program.finish() == values(cluster, "/app/counter") == [str(number)]


@pytest.mark.parametrize("lease", ["kept", "revoked"])
def test_only_the_holder_of_the_lock_writes(cluster, start, lease):
    waiting = start("lock")
    await_condition("all candidates", lambda: len(pairs(cluster, "/app/lock/")) >= len(waiting))
    while waiting:
        (holder,) = await_condition("a holder", lambda: [program for program in waiting if program.lines()])
        waiting.remove(holder)
        own = pairs(cluster, "/app/lock/")[0]
        assert holder.lines() == [f"locked with token {own['create_revision']}"]
        if lease == "revoked":
            revoke(cluster, own)
            holder.enter(holder.language)
            holder.finish(status=1)
            assert "the lock is lost" in holder.errors.read_text()
            assert values(cluster, "/app/report") == []
            continue
        with leader_killed(cluster):
            assert not any(program.lines() for program in waiting)
            holder.enter(holder.language)
            assert holder.finish()[1:] == ["written"]
            assert values(cluster, "/app/report") == [holder.language]


def test_a_deposed_leader_stops_its_work_and_campaigns_again(cluster, start):
    programs = {program.language: program for program in start("election", named=True)}

    def await_candidates():
        await_condition("all candidates", lambda: sorted(values(cluster, "/app/election/")) == sorted(LANGUAGES))

    def working_leader():
        first = pairs(cluster, "/app/election/")[0]
        return values(cluster, "/app/work") == [first["value"]] and first

    await_candidates()
    cluster.leader().kill()
    deposed = set()
    while deposed != set(LANGUAGES):
        leader = await_condition("a working leader", working_leader)
        # Its lease stays, so the renewals tell it nothing.
        cluster.kvctl("del", base64.b64decode(leader["key"]).decode())
        await_candidates()
        assert "the leadership is lost" in programs[leader["value"]].errors.read_text()
        deposed.add(leader["value"])


def test_a_wrong_password_and_a_missing_permission_are_not_retried(cluster, start):
    cluster.kvctl("--user=root", "user", "add", "other:secret")
    del os.environ["KVCTL_PASSWORD_FILE"]
    for login, error in ("app:wrong", "authentication failed"), ("other:secret", "permission denied"):
        os.environ["KVCTL_USER"] = login
        for program in start("lock"):
            assert program.finish(status=1) == []
            assert error in program.errors.read_text()


def test_the_cpp_client_notices_a_new_cluster_at_the_same_address(new_cluster, start):
    cluster = new_cluster(1).start()
    (member,) = cluster.members
    os.environ["KVCTL_ENDPOINTS"] = member.endpoint
    (program,) = start("config", languages=["cpp"])
    for count in 1, 2:
        program.await_lines(count)
        cluster.kvctl("put", "/app/config/a", "old")
    program.await_lines(3)
    member.kill()
    shutil.rmtree(member.data_dir)
    cluster.start().kvctl("put", "/app/config/b", "new")
    await_condition("the new settings", lambda: program.lines()[-1] == "settings: /app/config/b=new")
