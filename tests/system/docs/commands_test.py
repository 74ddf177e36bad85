"""Runs the commands of the first pages as they are printed: README.md, docs/start.md and docs/secure.md.

The pages name fixed ports. So each test has a shell with its own network, whose processes all end with it.
`./dev up` is the real one, but it finds the programs of KVD_BIN already built.

Run: python3 tests/docs/commands_test.py (see ../e2e/cluster.py).
"""

import os
import pathlib
import shutil
import subprocess
import sys
import tempfile
import unittest

sys.path.append(str(pathlib.Path(__file__).resolve().parent.parent / "e2e"))
from cluster import BIN, await_condition  # noqa: E402
from printed import ROOT, blocks, transcript  # noqa: E402
from skipping import not_installed, skip_all  # noqa: E402
from statefulset import NAMESPACES  # noqa: E402

ISOLATED = (*NAMESPACES, "--pid", "--mount-proc", "--kill-child")


class CommandsTest(unittest.TestCase):
    def setUp(self):
        self.folder = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))
        no_build = self.folder / "no-build"
        no_build.mkdir()
        for tool in "cmake", "ninja":
            (no_build / tool).symlink_to(shutil.which("true"))
        self.shell = self.enterContext(subprocess.Popen(
            [*ISOLATED, "bash"], stdin=subprocess.PIPE, text=True, cwd=self.folder,
            env={"PATH": f"{no_build}:{os.environ['PATH']}", "HOME": self.folder}))
        self.addCleanup(self.shell.kill)
        self.succeed(f"PYTHONPATH={ROOT}/tests/e2e python3 -B -c 'import statefulset; statefulset.loopback_up()'")

    def enter_checkout(self):
        checkout = self.folder / "checkout"
        (checkout / "build/release").mkdir(parents=True)
        (checkout / "build/release/bin").symlink_to(BIN)
        for entry in ROOT.iterdir():
            if entry.name not in ("build", ".dev"):
                (checkout / entry.name).symlink_to(entry)
        self.succeed("cd checkout")

    def enter(self, commands):
        """Enters commands into the shell. Returns their output, and whether all have succeeded."""
        step = pathlib.Path(tempfile.mkdtemp(dir=self.folder))
        print(f"trap 'touch {step}/failed' ERR\n{{ {commands}\n}} </dev/null &>{step}/output; touch {step}/done",
              file=self.shell.stdin, flush=True)
        await_condition(f"the end of {commands!r}", (step / "done").exists)
        return (step / "output").read_text(), not (step / "failed").exists()

    def succeed(self, commands):
        output, succeeded = self.enter(commands)
        self.assertTrue(succeeded, f"{commands}\n{output}")
        return output

    def test_readme(self):
        self.enter_checkout()
        (commands,) = blocks("README.md", "Try it")
        self.assertRegex(self.succeed(commands), "OK\ngreeting\nhello\n$")
        self.assertIn("<title>", self.succeed("curl --silent --fail http://127.0.0.1:2379/ui/"))

    def test_first_steps(self):
        if not shutil.which("etcdctl"):
            self.skipTest(not_installed("etcdctl not found; ./dev test installs it"))
        self.enter_checkout()
        steps = transcript("docs/start.md", "First steps")
        self.assertGreater(len(steps), 10)
        for command, printed in steps:
            output = "".join(f"{line}\n" for line in self.succeed(command).splitlines())  # curl ends no line.
            self.assertTrue(printed.fullmatch(output), f"{command}\n{output}")

    def test_secure_a_cluster(self):
        self.succeed(f"PATH={BIN}:$PATH")
        start, write_as_root, add_a_user = blocks("docs/secure.md", "An example")
        self.succeed(start)
        await_condition("the first write of root", lambda: self.enter(write_as_root)[1])
        self.succeed(add_a_user)
        for command, refusal in (("kvctl get greeting", "user name is empty; log in with --user"),
                                 ("kvctl --user cart --password-file cart.password get greeting", "permission denied")):
            self.assertIn(refusal, self.enter(command)[0])


if __name__ == "__main__":
    tried = subprocess.run([*ISOLATED, "true"], capture_output=True, text=True)
    if tried.returncode != 0:
        skip_all(f"cannot create namespaces: {tried.stderr.strip()}")
    unittest.main()
