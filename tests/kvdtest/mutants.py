"""Builds kvd with a known bug, in a scratch copy of the source. tests/mutants/README.md describes the patches.

python3 -m kvdtest.mutants NAME TARGET...    builds the targets with tests/mutants/NAME.patch applied
"""

import os
import re
import shlex
import shutil
import subprocess
import sys

from kvdtest.environment import ROOT

PATCHES = ROOT / "tests/mutants"
SCRATCH = ROOT / "build/mutants"
SCRATCH_BIN = SCRATCH / "build/dev/bin"


def names():
    return sorted(path.stem for path in PATCHES.glob("*.patch"))


def detecting_test(name):
    """The command on the patch's `Test:` line. Its first word is both a program and a build target."""
    (line,) = re.findall(r"^Test: (.+)$", (PATCHES / f"{name}.patch").read_text(), re.M)
    return shlex.split(line)


def git_apply(name, tree, *options):
    # Without the ceiling, git would find the checkout around the scratch copy and silently skip every file.
    environment = {**os.environ, "GIT_CEILING_DIRECTORIES": str(tree.parent)}
    command = ["git", "apply", *options, PATCHES / f"{name}.patch"]
    return subprocess.run(command, cwd=tree, env=environment, capture_output=True, text=True)


def copy_source():
    """Makes the scratch copy equal to the checkout. Unchanged files keep their times, so builds are incremental."""
    listing = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    for file in filter(None, subprocess.check_output(listing, cwd=ROOT, text=True).split("\0")):
        source, copy = ROOT / file, SCRATCH / file
        if not source.exists():
            copy.unlink(missing_ok=True)
        elif not copy.exists() or copy.read_bytes() != source.read_bytes():
            copy.parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(source, copy)


def build(targets, mutant=None):
    """Builds `targets` into SCRATCH_BIN, from the current source plus the patch `mutant` if there is one."""
    copy_source()
    if mutant:
        applied = git_apply(mutant, SCRATCH)
        assert applied.returncode == 0, applied.stderr
    subprocess.run([SCRATCH / "dev", "build", "dev", *targets], check=True)


if __name__ == "__main__":
    build(sys.argv[2:], mutant=sys.argv[1])
