"""Runs the programs of docs/develop/recipes.md. The three languages work together in each test.

Most tests use TLS, a client certificate, and a user who may only use /app/.
"""

import base64
import contextlib
import json
import os
import pathlib
import re
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
import unittest.mock

import pytest

from kvdtest.cluster import await_condition
from kvdtest.environment import BIN, ROOT, TIMEOUT
from kvdtest.programs import download

pytestmark = [pytest.mark.needs("go"), pytest.mark.xdist_group("examples")]

LANGUAGES = "cpp", "go", "python"
RECIPES = "config", "discovery", "counter", "lock", "election"
SOURCE = ROOT / "client/examples/recipes"


@pytest.fixture(scope="module")
def commands():
    """The command of each language, with {} for the name of the recipe."""
    with tempfile.TemporaryDirectory() as folder:
        download(["go", "mod", "download"], SOURCE / "go", "the modules of go.mod")
        build = ["go", "build", "-buildvcs=false", "-ldflags=-s -w", "-o", folder, "./..."]
        subprocess.run(build, cwd=SOURCE / "go", check=True)
        yield {
            "cpp": [f"{BIN}/recipe_{{}}"],
            "go": [f"{folder}/{{}}"],
            "python": ["env", f"PYTHONPATH={ROOT}/client/python/src", sys.executable, f"{SOURCE}/python/{{}}.py"],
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

    def finish(self, fails=False):
        self.process.stdin.close()
        assert (self.process.wait(TIMEOUT) != 0) == fails, self.language
        return self.lines()


@pytest.fixture
def start(commands, stack):
    """Starts a recipe in each language. If it takes an argument, that is the language."""

    def start_one(recipe, language):
        arguments = [language] if recipe in ("discovery", "election") else []
        return Program(stack, language, [word.format(recipe) for word in commands[language]] + arguments)

    return lambda recipe, languages=LANGUAGES: [start_one(recipe, language) for language in languages]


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


def test_each_recipe_has_at_most_25_lines():
    patterns = "cpp/{}.cc", "go/{}/main.go", "python/{}.py"
    files = {SOURCE / pattern.format(recipe) for pattern in patterns for recipe in RECIPES}
    assert [file for file in files if len(file.read_text().splitlines()) > 25] == []
    assert {file for file in SOURCE.rglob("*") if file.suffix in (".cc", ".h", ".go", ".py")} == files, "no helpers"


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
    programs = start("discovery")
    for program in programs:
        program.await_lines(1)
    with leader_killed(cluster):
        for pair in pairs(cluster, "/app/instances/"):
            revoke(cluster, pair)
        for program in programs:
            program.await_lines(2)
            assert set(program.lines()) == {"registered"}
        instances = pairs(cluster, "/app/instances/")
    assert {pair["value"] for pair in instances} == set(LANGUAGES)
    assert all(base64.b64decode(pair["key"]) == b"/app/instances/%d" % pair["lease"] for pair in instances)


def test_each_increment_gets_one_number_without_gaps(cluster, start):
    programs = start("counter")
    for program in programs:
        program.enter("")
        program.await_lines(1)
    leader = cluster.leader()
    for program in programs:
        program.enter(*[""] * 100)
    programs[0].await_lines(3)
    leader.kill()
    for program in programs:
        program.enter("")
    assert sorted(int(line) for program in programs for line in program.finish()) == list(range(1, 307))
    assert values(cluster, "/app/counter") == ["306"]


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
    for number, language in enumerate(LANGUAGES, 1):
        proxy = LosingProxy(stack, cluster.members[0], b"/app/counter")
        os.environ["KVCTL_ENDPOINTS"] = proxy.endpoint
        (program,) = start("counter", languages=[language])
        program.enter("")
        await_condition("the increment", lambda: values(cluster, "/app/counter") == [str(number)])
        with contextlib.suppress(OSError):  # The program may have given up on that connection already.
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
            assert holder.finish(fails=True)[1:] == []
            assert re.search(r"lock .*(lost|no longer held)", holder.errors.read_text())
            assert values(cluster, "/app/report") == []
            continue
        with leader_killed(cluster):
            assert not any(program.lines() for program in waiting)
            holder.enter(holder.language)
            assert holder.finish()[1:] == ["written"]
            assert values(cluster, "/app/report") == [holder.language]


def test_a_deposed_leader_campaigns_again(cluster, start):
    programs = {program.language: program for program in start("election")}

    def settled_leader():
        queue, published = pairs(cluster, "/app/election/"), pairs(cluster, "/app/leader")
        is_settled = len(queue) == len(programs) and [pair["lease"] for pair in published] == [queue[0]["lease"]]
        return is_settled and (programs[published[0]["value"]], queue[0])

    await_condition("a leader", settled_leader)
    cluster.leader().kill()
    deposed = set()
    while deposed != set(LANGUAGES):
        leader, own = await_condition("a leader", settled_leader)
        await_condition("its announcement", lambda: leader.lines()[-1:] == ["leading"])
        count = len(leader.lines())
        # Its lease stays, so the renewals tell it nothing.
        cluster.kvctl("del", base64.b64decode(own["key"]).decode())
        leader.await_lines(count + 1)
        assert leader.lines()[count] == "deposed"
        deposed.add(leader.language)


def test_the_long_running_recipes_outlast_an_outage(new_cluster, start):
    cluster = new_cluster(1).start()
    cluster.kvctl("put", "/app/config/a", "1")
    (member,) = cluster.members
    member.kill()
    with unittest.mock.patch.dict(os.environ, KVCTL_ENDPOINTS=member.endpoint, KVCTL_COMMAND_TIMEOUT="500ms"):
        configs, instances, candidates = start("config"), start("discovery"), start("election")
    time.sleep(2)  # The outage lasts for several timeouts.
    cluster.start()
    for program in configs + instances:
        program.await_lines(1)
    await_condition("a leader", lambda: any("leading" in program.lines() for program in candidates))
    assert all(program.process.poll() is None for program in configs + instances + candidates)


@pytest.mark.parametrize("login, error", [("app:wrong", "invalid user"), ("other:secret", "permission denied")])
def test_a_wrong_password_and_a_missing_permission_are_not_retried(new_cluster, start, login, error):
    cluster = new_cluster(1, ["--bcrypt-cost=4"]).start()
    for user in "root", "app", "other":
        cluster.kvctl("user", "add", f"{user}:secret")
    cluster.kvctl("auth", "enable")
    os.environ.update(KVCTL_ENDPOINTS=cluster.endpoints, KVCTL_USER=login)
    for recipe in RECIPES:
        for program in start(recipe):
            if recipe == "counter":
                program.enter("")
            assert program.finish(fails=True) == []
            assert error in program.errors.read_text().lower()


def test_configuration_notices_a_new_cluster_at_the_same_address(new_cluster, start):
    cluster = new_cluster(1).start()
    (member,) = cluster.members
    os.environ["KVCTL_ENDPOINTS"] = member.endpoint
    programs = start("config")
    for count in 1, 2, 3:
        for program in programs:
            program.await_lines(count)
        cluster.kvctl("put", "/app/config/a", f"old{count}")
    member.kill()
    shutil.rmtree(member.data_dir)
    cluster.start().kvctl("put", "/app/config/b", "new")
    for program in programs:
        await_condition("the new settings", lambda: program.lines()[-1] == "settings: /app/config/b=new")
