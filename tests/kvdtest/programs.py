"""Finds other programs in PATH."""

import atexit
import functools
import glob
import os
import pathlib
import re
import shutil
import subprocess
import sys
import tempfile

import pytest

from kvdtest.environment import BIN, KVD, ROOT


@functools.cache
def folder_of_aliases():
    folder = pathlib.Path(tempfile.mkdtemp(prefix="kvd-aliases-"))
    atexit.register(shutil.rmtree, folder, ignore_errors=True)
    folder.chmod(0o755)
    for name, program in ("etcd", KVD), ("etcdctl", BIN / "kvctl"), ("etcdutl", BIN / "kvctl"):
        (folder / name).symlink_to(program)
    return folder


def alias(name):
    """The path of kvd as etcd, or of kvctl as etcdctl or etcdutl. All three are in one folder."""
    return folder_of_aliases() / name


@functools.cache
def etcd_programs(name):
    """Each etcd, etcdctl or etcdutl in PATH, by its version. A file may also have a name such as etcd-3.5."""
    found = {}
    for folder in os.get_exec_path():
        for path in glob.glob(f"{folder}/{name}") + sorted(glob.glob(f"{folder}/{name}-3.*")):
            output = subprocess.check_output([path, "--version" if name == "etcd" else "version"], text=True)
            found.setdefault(re.search(r"ersion: (\S+)", output)[1], os.path.abspath(path))
    return found


def find_program(name, version):
    """The program of etcd with a version such as 3.7 or 3.7.3, or None."""
    return next((path for found, path in etcd_programs(name).items() if f"{found}.".startswith(f"{version}.")), None)


def require_program(name, version):
    """Like find_program, but skips the test if the program is missing."""
    return find_program(name, version) or pytest.skip(f"{name} {version} is not in PATH")


def download(command, folder, what):
    """Runs a command that needs the network. If it fails, the test is skipped."""
    result = subprocess.run(command, cwd=folder, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    if result.returncode != 0:
        pytest.skip(f"{what} cannot be installed:\n{result.stdout[-2000:]}")


@functools.cache
def python_with_grpc():
    """The path of a Python with gRPC and its code generator. The xdist_group "examples" installs them only once."""
    folder = tempfile.mkdtemp(prefix="kvd-python-")
    atexit.register(shutil.rmtree, folder, ignore_errors=True)
    download([sys.executable, "-m", "venv", folder], folder, "a virtual environment")
    install = [f"{folder}/bin/pip", "install", "--quiet", "-r", ROOT / "client/examples/requirements.txt"]
    download(install, folder, "the packages of requirements.txt")
    return f"{folder}/bin/python"
