"""Checks what `./dev` and `.ci/run` choose to run. Stand-ins play the package managers, CMake and the test runners."""

import shutil
import subprocess

import pytest

from kvdtest.environment import ROOT

pytestmark = pytest.mark.core

DOCKER = "docker compose -f packaging/compose.yaml up -d"
OLD_APT = {"apt-get": '[ "$1" != install ]', "dpkg-query": "false", "id": "echo 0"}
MICROMAMBA = {"micromamba": 'mkdir -p "$6/bin" && echo "#!/bin/sh" >"$6/bin/cmake" && chmod +x "$6/bin/cmake"'}
# Plays python3, and the python and pip of each virtual environment. The CMake "from PyPI" is in the folder pypi.
PYTHON = {
    "python3": """case "$1 $2" in
        "-VV ") cat python-version 2>/dev/null || true ;;
        "-m venv") mkdir -p "$3/bin"; ln -s "$0" "$3/bin/pip"; ln -s "$0" "$3/bin/python" ;;
        "-m pytest") echo "$KVD_BIN $6" >>runs ;;
        "-c import cmake"*) echo "$PWD/pypi" ;;
        install*) echo "$5" >>installs ;;
    esac"""
}


def dev(folder, stand_ins, *arguments):
    path = folder / "bin"
    path.mkdir()
    for name in "bash cat chmod cmp cp dirname env grep ln mkdir mktemp nice nproc rm sort tail tee touch".split():
        (path / name).symlink_to(shutil.which(name))
    for name, script in ({"uname": "echo Linux", "ninja": "true"} | stand_ins).items():
        (path / name).write_text(f"#!/bin/sh\n{script}\n")
        (path / name).chmod(0o755)
    for name in ".ci", "dev", "environment.yml", "packaging", "tests":
        (folder / name).symlink_to(ROOT / name)
    return dev_again(folder, *arguments)


def dev_again(folder, *arguments):
    return subprocess.run([folder / "dev", *arguments], env={"PATH": folder / "bin"}, capture_output=True, text=True)


def build(folder, stand_ins):
    return dev(folder, stand_ins, "build", "release")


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


@pytest.mark.parametrize("cached, fresh", [("/usr/bin/c++", True), ("clang++-19", False)])
def test_debian_builds_the_release_with_clang(folder, cached, fresh):
    (folder / "build/release").mkdir(parents=True)
    (folder / "build/toolchain").write_text("apt\n")
    (folder / "build/release/CMakeCache.txt").write_text(f"CMAKE_CXX_COMPILER:STRING={cached}\n")
    done = build(folder, {"dpkg-query": "echo ok installed", "cmake": 'echo "$@" >options'})
    assert done.returncode == 0, done.stderr
    options = (folder / "options").read_text().split()
    assert "-DCMAKE_CXX_COMPILER=clang++-19" in options
    assert ("--fresh" in options) == fresh


@pytest.mark.parametrize(
    "installed, used",
    [({}, "pypi"), ({"cmake": "false"}, "pypi"), ({"cmake": "echo installed >used"}, "installed")],
    ids=["missing", "old", "current"],
)
def test_cmake_comes_from_pypi_only_if_needed(folder, installed, used):
    (folder / "pypi").mkdir()
    (folder / "pypi/cmake").write_text("#!/bin/sh\necho pypi >used\n")
    (folder / "pypi/cmake").chmod(0o755)
    done = build(folder, PYTHON | {"apt-get": "true", "dpkg-query": "echo ok installed"} | installed)
    assert done.returncode == 0, done.stderr
    assert (folder / "used").read_text() == used + "\n"
    assert (folder / "installs").exists() == (used == "pypi")


def test_the_python_libraries_are_installed_again_only_for_another_python(folder):
    assert dev(folder, PYTHON | {"cmake": "true"}, "pytest").returncode == 0
    assert dev_again(folder, "pytest").returncode == 0
    assert (folder / "installs").read_text() == "tests/requirements.txt\n"
    (folder / "python-version").write_text("Python 4\n")
    assert dev_again(folder, "pytest").returncode == 0
    assert (folder / "installs").read_text() == "tests/requirements.txt\n" * 2


@pytest.mark.parametrize(
    "arguments, runs",
    [([], ["build/dev/bin core or sim"]), (["all"], ["build/dev/bin not long and not costly"])],
    ids=["test", "test_all"],
)
def test_the_tests_run_once_and_need_only_the_dev_build(folder, arguments, runs):
    done = dev(folder, PYTHON | {"cmake": "true", "ctest": "true"}, "test", *arguments)
    assert done.returncode == 0, done.stderr
    assert (folder / "runs").read_text().splitlines() == runs


@pytest.mark.parametrize("failing", ["nothing", "lint --quick", "lint", "test all"])
def test_ci_fails_if_any_step_does(folder, failing):
    (folder / "build").mkdir()
    (folder / ".ci").mkdir()
    (folder / ".ci/run").symlink_to(ROOT / ".ci/run")
    (folder / "dev").write_text(f'#!/bin/sh\n[ "$*" != "{failing}" ] || {{ echo "$* failed"; exit 1; }}\n')
    (folder / "dev").chmod(0o755)
    done = subprocess.run([folder / ".ci/run"], capture_output=True, text=True)
    assert (done.returncode, done.stdout) == ((0, "") if failing == "nothing" else (1, f"{failing} failed\n"))
