"""Checks which compilers a plain `cmake` picks and accepts, and which versions of CMake work."""

import os
import subprocess

import pytest

from kvdtest.environment import ROOT

DEBIAN_CMAKE = "/usr/bin/cmake"

pytestmark = pytest.mark.needs("cmake", DEBIAN_CMAKE, "ninja", "clang++-19", "g++-12")


def configure(folder, *options, cmake="cmake", **variables):
    command = [cmake, "-G", "Ninja", "-S", ROOT, "-B", folder / "out", *options]
    return subprocess.run(command, env={"PATH": os.environ["PATH"]} | variables, capture_output=True, text=True)


def test_clang_19_is_the_default(folder):
    done = configure(folder)
    assert done.returncode == 0, done.stderr
    assert "compiler identification is Clang 19" in done.stdout


def test_the_server_refuses_gcc_12(folder):
    done = configure(folder, CXX="g++-12")
    assert done.returncode == 1
    assert "g++ 16" in " ".join(done.stderr.split()) and "-DCMAKE_CXX_COMPILER=clang++-19" in done.stderr


def test_only_the_client_accepts_the_cmake_and_gcc_of_debian(folder):
    done = configure(folder, cmake=DEBIAN_CMAKE, CXX="g++-12")
    assert done.returncode == 1
    assert "CMake 4.4 or higher is required" in done.stderr
    done = configure(folder, "-DKVD_CLIENT_ONLY=ON", cmake=DEBIAN_CMAKE, CXX="g++-12")
    assert done.returncode == 0, done.stderr
