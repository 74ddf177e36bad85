"""Checks which toolchain `./dev` chooses on other systems. Stand-ins play their package managers and CMake."""

import shutil
import subprocess

import pytest

from kvdtest.environment import ROOT

pytestmark = pytest.mark.core

DOCKER = "docker compose -f packaging/compose.yaml up -d"
OLD_APT = {"apt-get": '[ "$1" != install ]', "dpkg-query": "false", "id": "echo 0"}
MICROMAMBA = {"micromamba": 'mkdir -p "$6/bin" && echo "#!/bin/sh" >"$6/bin/cmake" && chmod +x "$6/bin/cmake"'}


def build(folder, stand_ins):
    path = folder / "bin"
    path.mkdir()
    for name in "bash cat chmod cmp cp dirname env grep mkdir mktemp nproc rm sort tail".split():
        (path / name).symlink_to(shutil.which(name))
    for name, script in ({"uname": "echo Linux", "ninja": "true"} | stand_ins).items():
        (path / name).write_text(f"#!/bin/sh\n{script}\n")
        (path / name).chmod(0o755)
    for name in "dev", "environment.yml", "packaging":
        (folder / name).symlink_to(ROOT / name)
    return subprocess.run([folder / "dev", "build", "release"], env={"PATH": path}, capture_output=True, text=True)


@pytest.mark.parametrize(
    "stand_ins, toolchain",
    [
        pytest.param(OLD_APT | MICROMAMBA | {"apt-get": "true", "cmake": "true"}, "apt", id="debian"),
        pytest.param(MICROMAMBA | {"cmake": "true"}, "system", id="all_libraries"),
        pytest.param(OLD_APT | MICROMAMBA | {"cmake": "false"}, "conda", id="old_ubuntu"),
    ],
)
def test_the_first_toolchain_that_works_is_chosen(folder, stand_ins, toolchain):
    done = build(folder, stand_ins)
    assert done.returncode == 0, done.stderr
    assert (folder / "build/toolchain").read_text() == toolchain + "\n"


@pytest.mark.parametrize("stand_ins", [{"uname": "echo Darwin"}, OLD_APT, {}], ids=["macos", "old_ubuntu", "nothing"])
def test_without_a_toolchain_docker_is_offered(folder, stand_ins):
    done = build(folder, stand_ins)
    assert done.returncode == 1
    assert DOCKER in done.stderr
    assert DOCKER in (ROOT / "README.md").read_text()
