"""The lock of docs/develop/recipes.md in each language, on three machines that docs/operate/install.md has secured."""

import re
import shutil

import pytest

from kvdtest.environment import ROOT
from kvdtest.package.machines import MARKERS, Network, in_folder, run
from kvdtest.package.steps import commands, three_members, value
from kvdtest.programs import python_with_grpc

pytestmark = [*MARKERS, pytest.mark.needs("go")]


def test_a_program_in_each_language_holds_a_lock():
    with Network() as network:
        machine = three_members(network)[0]
        home = machine.disk / "root"
        shutil.copytree(ROOT / "client/examples/recipes", home, dirs_exist_ok=True)
        install = commands("From the Debian package", "docs/develop/clients.md")[0]
        in_folder(machine.disk, f"cd /root; apt-get install python3; {install}")
        # The machines reach no registry, so Go's and Python's libraries come from outside, the latter for Debian's Python.
        run("go", "build", "-C", home / "go", "-o", home / "lock", "./lock")
        python = python_with_grpc("/usr/bin/python3")
        libraries = run(python, "-c", "import site; print(site.getsitepackages()[0])").strip()
        shutil.copytree(libraries, home / "python", dirs_exist_ok=True)
        machine.run("""cmake -S cpp -B build; cmake --build build --target lock; cd python; protos=/usr/share/kvd/proto
            python3 -m grpc_tools.protoc -I $protos --python_out=. --grpc_python_out=. $protos/etcd/*.proto""")

        add_user, variables = commands("Connect to a secured cluster", "docs/develop/recipes.md")
        machine.run(add_user)
        tokens = []
        for program in "build/lock", "./lock", "python3 python/lock.py":
            tokens.append(int(re.search(r"token (\d+)", machine.run(f"{variables}\necho {program} | {program}"))[1]))
            assert value(machine, "/app/report") == program
        assert tokens == sorted(set(tokens))
