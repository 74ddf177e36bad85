"""Checks which compilers a plain `cmake` picks and accepts."""

import os
import subprocess

import pytest

from kvdtest.environment import ROOT

pytestmark = pytest.mark.needs("cmake", "ninja", "clang++-19", "g++-12")


def configure(folder, *options, **variables):
    command = ["cmake", "-G", "Ninja", "-S", ROOT, "-B", folder / "out", *options]
    return subprocess.run(command, env={"PATH": os.environ["PATH"]} | variables, capture_output=True, text=True)


def test_clang_19_is_the_default(folder):
    done = configure(folder)
    assert done.returncode == 0, done.stderr
    assert "compiler identification is Clang 19" in done.stdout


def test_gcc_12_is_refused_for_the_server_but_not_for_the_client(folder):
    done = configure(folder, CXX="g++-12")
    assert done.returncode == 1
    assert "miscompiles" in done.stderr and "-DCMAKE_CXX_COMPILER=clang++-19" in done.stderr
    done = configure(folder, "-DKVD_CLIENT_ONLY=ON", CXX="g++-12")
    assert done.returncode == 0, done.stderr
