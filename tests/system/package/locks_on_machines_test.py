"""The lock of docs/develop/recipes.md in each language, on three machines that docs/operate/install.md has secured."""

import re
import shutil

import pytest

from kvdtest.environment import ROOT
from kvdtest.package.machines import DIST, MARKERS, Network, in_folder, run
from kvdtest.package.steps import commands, three_members, value

pytestmark = [*MARKERS, pytest.mark.needs("go")]


def test_a_program_in_each_language_holds_a_lock(folder):
    with Network() as network:
        machine = three_members(network)[0]
        home = machine.disk / "root"
        shutil.copytree(ROOT / "client/examples/recipes", home, dirs_exist_ok=True)
        install = commands("From the Debian package", "docs/develop/cpp.md")[0]
        in_folder(machine.disk, f"cd /root; apt-get install python3; {install}")
        # The machines reach no registry, so Go's and Python's libraries come from outside, the latter for Debian's Python.
        run("go", "build", "-C", ROOT / "client/examples/recipes/go", "-o", home / "lock", "./lock")
        run("/usr/bin/python3", "-m", "venv", folder / "venv")
        run(folder / "venv/bin/pip", "install", "--target", home / "python", *DIST.glob("*.whl"))
        machine.run("cmake -S cpp -B build; cmake --build build --target lock")

        add_user, variables = commands("Connect to a secured cluster", "docs/develop/recipes.md")
        machine.run(add_user)
        tokens = []
        for program in "build/lock", "./lock", "python3 python/lock.py":
            tokens.append(int(re.search(r"token (\d+)", machine.run(f"{variables}\necho {program} | {program}"))[1]))
            assert value(machine, "/app/report") == program
        assert tokens == sorted(set(tokens))
