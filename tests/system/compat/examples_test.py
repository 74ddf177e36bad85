"""Tests the examples for the kvd.v1 API in client/examples.

Generates the code from proto/kvd/v1/kv.proto, as the examples' page describes. If the toolchain or
the packages are not available, the test is skipped.
"""

import os
import shutil
import subprocess

import pytest

from kvdtest.environment import BIN, ROOT
from kvdtest.programs import download, python_with_grpc

SOURCE = ROOT / "client/examples"
PROTO = "kvd/v1/kv.proto"


def make_cpp(_):
    return [str(BIN / "greet")], "C++", {}


def make_python(folder):
    python = python_with_grpc()
    subprocess.run(
        [python, "-m", "grpc_tools.protoc", "-I", str(ROOT / "proto"), "--python_out=.", "--grpc_python_out=.", PROTO],
        cwd=folder,
        check=True,
    )
    return [python, str(SOURCE / "greet.py")], "Python", {"PYTHONPATH": str(folder)}


def make_go(folder):
    source = shutil.copytree(SOURCE / "go", folder / "go")
    download(["go", "mod", "download"], source, "the modules of go.mod")
    environment = os.environ | {"GOBIN": str(folder / "bin")}
    subprocess.run(
        [
            "go",
            "install",
            "google.golang.org/protobuf/cmd/protoc-gen-go",
            "google.golang.org/grpc/cmd/protoc-gen-go-grpc",
        ],
        cwd=source,
        env=environment,
        check=True,
    )
    options = [
        f"--{kind}_{option}"
        for kind in ("go", "go-grpc")
        for option in ("out=.", f"opt=M{PROTO}=example/kvdv1", "opt=module=example")
    ]
    path = f"{folder / 'bin'}{os.pathsep}{os.environ['PATH']}"
    subprocess.run(
        ["protoc", "-I", str(ROOT / "proto"), *options, PROTO], cwd=source, env=os.environ | {"PATH": path}, check=True
    )
    subprocess.run(["go", "build", "-o", "greet", "."], cwd=source, check=True)
    return [str(source / "greet")], "Go", {}


@pytest.mark.parametrize(
    "make",
    [
        pytest.param(make_cpp, id="cpp", marks=pytest.mark.core),
        pytest.param(make_python, id="python", marks=pytest.mark.xdist_group("examples")),
        pytest.param(make_go, id="go", marks=pytest.mark.needs("go")),
    ],
)
def test_the_example_greets(folder, new_cluster, make):
    command, language, environment = make(folder)
    cluster = new_cluster(1).start()
    environment = os.environ | environment | {"KVD_ENDPOINT": cluster.members[0].endpoint}
    said = subprocess.run(command, env=environment, capture_output=True, text=True)
    assert (said.returncode, said.stdout) == (0, f"hello from {language}\n"), said
    assert cluster.kvctl("get", "greeting").stdout + "\n" == said.stdout
