"""Gives the current kvd the command lines and the flags that the last release documents."""

import re
import shlex
import subprocess
import textwrap

import pytest

import manuals
from kvdtest.environment import BIN, KVD
from kvdtest.printed import PART

pytestmark = pytest.mark.needs("git")


def command_lines(docs):
    """Each kvd command in a code block of the docs, on one line."""
    for page in sorted(docs.glob("docs/**/*.md")):
        for part in PART.finditer(page.read_text()):
            block = textwrap.dedent(part["fenced"] or part["indented"] or "").replace("\\\n", "")
            for line in re.findall(r"^kvd --.*", block, re.M):
                yield shlex.join(shlex.split(line, comments=True))


@pytest.mark.namespaces
def test_the_command_lines(docs, folder, assert_only_listed_breaks):
    """`--dry-run` exits with 0 if kvd would start. The machine is the first host of each list."""
    lines = set(command_lines(docs))
    assert len(lines) > 5
    failures = {}
    for line in sorted(lines):
        local = re.sub(r"\b(?:host|kvd|10\.0\.0\.)(\d)\b", r"127.0.0.\1", line).replace("/var/lib/", "")
        name = ["--name=127.0.0.1"] if "--join" in line else []  # This machine has the addresses of all hosts.
        command = [KVD, *shlex.split(local)[1:], *name, "--dry-run"]
        done = subprocess.run(command, cwd=folder, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        if done.returncode != 0:
            failures[line] = done.stdout
    assert_only_listed_breaks(failures)


def defaults(page):
    """The default of each flag on the page of flags. One that is described in words, which may change, is None."""
    rows = re.findall(r"^\| `(--[\w-]+)` \| (?:`([^`]*)`|.*?) \|", page, re.M)
    return {flag: default or None for flag, default in rows}


def test_the_flags_and_their_defaults(docs, assert_only_listed_breaks):
    """The keys of a settings file and the environment variables follow from the flags."""
    before, now = defaults((docs / "docs/reference/flags.md").read_text()), defaults(manuals.flags_page(BIN))
    assert len(before) > 50
    failures = {flag: "the flag is gone" for flag in before if flag not in now}
    for flag in before.keys() & now.keys():
        if before[flag] != now[flag]:
            failures[flag] = f"the default was {before[flag]}, and is now {now[flag]}"
    assert_only_listed_breaks(failures)
