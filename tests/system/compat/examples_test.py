"""Tests the examples for the kvd.v1 API in client/examples, the tutorial and the service config.

Generates the code from proto/kvd/v1/kv.proto, as the examples' page describes. If the toolchain or
the packages are not available, the test is skipped.
"""

import os
import shutil
import subprocess

import pytest

from kvdtest.environment import BIN, ROOT
from kvdtest.printed import blocks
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
    options = ["--go_out=.", "--go-grpc_out=."]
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


@pytest.mark.xdist_group("examples")
def test_the_program_in_the_readme_runs(folder, new_cluster):
    (python, _), _, environment = make_python(folder)
    (program,) = blocks("README.md", "Write a client")
    program = program.replace("127.0.0.1:2379", new_cluster(1).start().members[0].endpoint)
    said = subprocess.run([python, "-c", program], env=os.environ | environment, capture_output=True, text=True)
    assert (said.returncode, said.stdout) == (0, "hello\n"), said


@pytest.mark.parametrize(
    "language",
    [
        pytest.param("Python", marks=pytest.mark.xdist_group("examples")),
        pytest.param("Go", marks=pytest.mark.needs("go")),
    ],
)
def test_the_tutorial_runs_as_printed(folder, new_cluster, language):
    environment = dict(os.environ)
    if language == "Python":
        environment["PATH"] = os.path.dirname(python_with_grpc()) + os.pathsep + os.environ["PATH"]
    else:
        download(["go", "mod", "download"], SOURCE / "go", "the modules of go.mod")
    for name in "client", "proto":
        (folder / name).symlink_to(ROOT / name)
    (commands,), (output,) = blocks("docs/develop/tutorial.md", language), blocks("docs/develop/tutorial.md", "Output")
    cluster = new_cluster(1).start()
    environment["KVD_ENDPOINT"] = cluster.members[0].endpoint

    def run(**login):
        said = subprocess.run(
            ["bash", "-ec", commands], cwd=folder, env=environment | login, capture_output=True, text=True
        )
        assert (said.returncode, said.stdout) == (0, output), said

    run()
    cluster.kvctl("user", "add", "root:secret")
    cluster.kvctl("auth", "enable")
    run(KVD_USER="root", KVD_PASSWORD="secret")


# Calls each method that its arguments name on a server that fails the first attempt, and prints the outcome.
RETRIES = """
import collections, concurrent.futures, pathlib, sys
import grpc

attempts = collections.Counter()

class FailsOnce(grpc.GenericRpcHandler):
    def service(self, details):
        def handle(request, context):
            attempts[details.method] += 1
            if attempts[details.method] == 1:
                context.abort(grpc.StatusCode.UNAVAILABLE, "try again")
            return b""
        return grpc.unary_unary_rpc_method_handler(handle)

server = grpc.server(concurrent.futures.ThreadPoolExecutor(1), [FailsOnce()])
port = server.add_insecure_port("127.0.0.1:0")
server.start()
config = pathlib.Path("service_config.json").read_text()
channel = grpc.insecure_channel(f"127.0.0.1:{port}", [("grpc.service_config", config)])
for name in sys.argv[1:]:
    path = f"/kvd.v1.KV/{name}"
    code = channel.unary_unary(path).future(b"").code()
    print(name, code.name, attempts[path])
server.stop(None).wait()
"""


@pytest.mark.xdist_group("examples")
def test_the_service_config_retries_a_read_but_not_a_write():
    command = [python_with_grpc(), "-c", RETRIES, "Get", "Put"]
    assert subprocess.check_output(command, cwd=ROOT / "proto/kvd/v1", text=True) == "Get OK 2\nPut UNAVAILABLE 1\n"
