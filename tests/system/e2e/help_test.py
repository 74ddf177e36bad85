"""Runs the examples on the first screens of `kvd --help` and `kvctl --help`.

The examples use the default ports, so the tests run them in their own namespaces.
"""

import os
import re
import shlex
import subprocess

import pytest

from kvdtest.cluster import await_condition
from kvdtest.environment import BIN, TIMEOUT
from kvdtest.terminal import Terminal

HOSTS = ["127.0.0.1", "127.0.0.2", "127.0.0.3"]


@pytest.fixture(autouse=True)
def in_own_folder(folder, monkeypatch):
    monkeypatch.chdir(folder)
    monkeypatch.setenv("PATH", str(BIN), prepend=os.pathsep)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(folder))
    monkeypatch.setenv("KVCTL_COMMAND_TIMEOUT", f"{TIMEOUT}s")


def output(*command):
    return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout


def first_screen(program):
    """All of kvd's help, or kvctl's up to its list of commands."""
    return output(program, "--help").split("Keys and values:")[0]


def examples(program):
    """The words of each example, with loopback addresses for the hosts and a relative data directory."""
    screen = re.sub(r"host(\d)", r"127.0.0.\1", first_screen(program)).replace("/var/lib/", "")
    return [shlex.split(line, comments=True) for line in re.findall(r"^  (kv\w+ [^<].*)", screen, re.M)]


def start(stack, command, **options):
    process = stack.enter_context(subprocess.Popen(command, **options))
    stack.callback(process.kill)


def await_voters(count):
    command = ["kvctl", "check", "cluster", f"--members={count}"]
    await_condition("a healthy cluster", lambda: subprocess.run(command).returncode == 0)


@pytest.mark.parametrize("program, reference", [("kvd", "--help-all"), ("kvctl", "options")])
def test_the_first_screen_fits_a_terminal_and_names_real_flags(program, reference):
    screen = first_screen(program)
    assert len(screen.splitlines()) <= 24
    assert max(map(len, screen.splitlines())) <= 80
    named = set(re.findall(r"--[\w-]+", screen.split("Common flags")[1]))
    assert named and named <= set(output(program, reference).removeprefix(screen).split())


@pytest.mark.namespaces
def test_the_examples_of_kvctl_work_with_the_example_of_one_member(stack):
    alone, _, _ = examples("kvd")
    start(stack, alone)
    await_voters(1)
    printed = {}
    for command in examples("kvctl"):
        if command[1] == "watch":
            with Terminal([*command, "--rev=1"]) as watch:  # The put has happened already.
                watch.expect("blue")
        else:
            printed[command[1]] = output(*command)
    assert printed["get"] == "/app/color\nblue\n"
    assert printed["del"] == "1\n"


@pytest.mark.namespaces
def test_the_example_with_join_starts_a_cluster(stack):
    _, join, _ = examples("kvd")
    for host in HOSTS:
        os.mkdir(host)
        start(stack, [*join, f"--name={host}"], cwd=host)  # This machine has the addresses of all hosts.
    await_voters(3)


@pytest.mark.namespaces
def test_the_example_with_init_starts_a_cluster(stack):
    _, _, init = examples("kvd")
    output(*init, "--config-dir=.", "--data-dir=data")
    for host in HOSTS:
        start(stack, ["kvd", "--config-file=kvd.yaml"], cwd=f"kvd-cluster/hosts/{host}")
    await_voters(3)
