"""Runs the commands of the first pages as they are printed: the README, the tour, the tutorial, Concepts and Security.

The pages name fixed ports. So each test has a shell with its own network, whose processes all end with it.
`./dev up` is the real one, but it finds the programs of KVD_BIN already built.
"""

import os
import pathlib
import re
import shutil
import subprocess
import sys
import tempfile

import pytest

from kvdtest.cluster import await_condition
from kvdtest.environment import BIN, ROOT, TOLERATE_SLOW_MEMBERS
from kvdtest.namespaces import NAMESPACES, require_namespaces
from kvdtest.printed import blocks, transcript
from kvdtest.programs import download

ISOLATED = (*NAMESPACES, "--pid", "--mount-proc", "--kill-child")
PYTHON = f"PYTHONPATH={ROOT}/client/python/src {sys.executable}"


class Shell:
    """A shell in its own namespaces."""

    def __init__(self, stack):
        require_namespaces(ISOLATED)
        self.folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory()))
        no_build = self.folder / "no-build"
        no_build.mkdir()
        for tool in "cmake", "ninja":
            (no_build / tool).symlink_to(shutil.which("true"))
        self.process = stack.enter_context(
            subprocess.Popen(
                [*ISOLATED, "bash"],
                stdin=subprocess.PIPE,
                text=True,
                cwd=self.folder,
                env={"PATH": f"{no_build}:{os.environ['PATH']}", "HOME": self.folder},
            )
        )
        stack.callback(self.process.kill)
        self.succeed(
            f"PYTHONPATH={ROOT}/tests {sys.executable} -B -c 'from kvdtest import statefulset; statefulset.loopback_up()'"
        )

    def enter_checkout(self):
        checkout = self.folder / "checkout"
        for preset in "dev", "release":
            (checkout / "build" / preset).mkdir(parents=True)
            (checkout / "build" / preset / "bin").symlink_to(BIN)
        for entry in ROOT.iterdir():
            if entry.name not in ("build", ".dev"):
                (checkout / entry.name).symlink_to(entry)
        self.succeed("cd checkout")

    def enter(self, commands):
        """Enters commands into the shell. Returns their output, and whether all have succeeded."""
        step = pathlib.Path(tempfile.mkdtemp(dir=self.folder))
        print(
            f"trap 'touch {step}/failed' ERR\n{{ {commands}\n}} </dev/null &>{step}/output; touch {step}/done",
            file=self.process.stdin,
            flush=True,
        )
        await_condition(f"the end of {commands!r}", (step / "done").exists)
        return (step / "output").read_text(), not (step / "failed").exists()

    def succeed(self, commands):
        output, succeeded = self.enter(commands)
        assert succeeded, f"{commands}\n{output}"
        return output


@pytest.fixture
def shell(stack):
    return Shell(stack)


def test_readme(shell):
    shell.enter_checkout()
    (commands,) = blocks("README.md", "Try it")
    assert re.search("OK\nhello$", shell.succeed(commands))
    assert "<title>" in shell.succeed("curl --silent --fail http://127.0.0.1:2379/ui/")
    # This network has no package registry, so python_package_test.py runs the command that installs the library.
    _, program = blocks("README.md", "Write a client")
    (shell.folder / "program.py").write_text(program)
    assert shell.succeed(f"{PYTHON} ../program.py") == program.rsplit("# ", 1)[1]


@pytest.mark.needs("go")
def test_the_flags_of_the_tutorial_survive_its_failures(shell):
    page = "docs/develop/tutorial.md"
    python, go = blocks(page, "Serve flags from a cache")
    (shell.folder / "flags.py").write_text(python)
    (shell.folder / "flags.go").write_text(go)
    download(["go", "mod", "download"], ROOT / "client/go", "the modules of go.mod")
    build = ["go", "build", "-ldflags=-s -w", "-o", shell.folder / "flags", shell.folder / "flags.go"]
    subprocess.run(build, cwd=ROOT / "client/go", check=True)
    shell.enter_checkout()
    shell.succeed("./dev up\n" + blocks(page, "Tutorial: kvd in Python and Go")[0])
    shell.succeed(f"touch ../python.out ../go.out; {PYTHON} ../flags.py &>../python.out & ../flags &>../go.out &")
    outputs = shell.folder / "python.out", shell.folder / "go.out"

    def await_new_lines(value):
        for output in outputs:
            seen = len(output.read_text())
            await_condition(f"{value} in {output.name}", lambda: f"dark: {value} " in output.read_text()[seen:])

    await_new_lines("unset")
    for commands in blocks(page, "Test a failure"):
        shell.succeed(commands)
        await_new_lines("on")
    shell.succeed("./dev up; kvctl put /flags/dark off")
    await_new_lines("off")
    assert all(line.startswith("dark: ") for output in outputs for line in output.read_text().splitlines())


@pytest.mark.needs("etcdctl")
def test_first_steps(shell):
    shell.enter_checkout()
    for name, value in TOLERATE_SLOW_MEMBERS.items():  # The page has `kvctl status`.
        shell.succeed(f"export {name}={value}")
    steps = transcript("docs/getting-started/local-cluster.md", "Run a local cluster")
    assert len(steps) > 10
    for command, printed in steps:
        output = "".join(f"{line}\n" for line in shell.succeed(command).splitlines())  # curl ends no line.
        assert printed.fullmatch(output), f"{command}\n{output}"


def test_secure_a_cluster(shell):
    shell.succeed(f"PATH={BIN}:$PATH")
    start, write_as_root, add_a_user = blocks("docs/operate/security.md", "Create a secure cluster")
    shell.succeed(start)
    await_condition("the first write of root", lambda: shell.enter(write_as_root)[1])
    shell.succeed(add_a_user)
    for command, refusal in (
        ("kvctl --context= --cacert kvd-cluster/ca.crt get greeting", "user name is empty; log in with --user"),
        ("kvctl --user cart --password-file cart.password get greeting", "permission denied"),
    ):
        assert refusal in shell.enter(command)[0]


def test_concepts(shell):
    shell.succeed(f"PATH={BIN}:$PATH; kvd &>log &")
    await_condition("the member", lambda: shell.enter("kvctl endpoint health")[1])
    steps = transcript("docs/develop/concepts.md", "Concepts")
    assert len(steps) > 10
    for command, printed in steps:
        if command.startswith("kvctl watch"):  # It never ends.
            shell.succeed(f"touch events; {command} >events &")
            await_condition("the events", lambda: printed.fullmatch(shell.succeed("cat events")))
        else:
            # On a terminal, `kvctl get` ends the value with a newline.
            output = "".join(f"{line}\n" for line in shell.succeed(command).splitlines())
            assert printed.fullmatch(output), f"{command}\n{output}"
