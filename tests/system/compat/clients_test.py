"""Tests kvd with official client libraries of etcd.

Starts a cluster of three members and runs the program in the language's folder. The program uses
its library as applications do, and fails if it gets other results than from etcd. When it prints
`kill`, the test kills the leader and then sends it an empty line. If the toolchain or the
packages are not available, the test is skipped.

The Node.js client connects without TLS and without a user. The others need a client certificate and
a password, which they find in kvctl's environment variables.
"""

import os
import pathlib
import shutil
import subprocess
import sys

import pytest

from kvdtest.programs import download

HERE = pathlib.Path(__file__).resolve().parent


def prepare_go(folder):
    source = shutil.copytree(HERE / "go", folder / "go")
    download(["go", "mod", "download"], source, "the modules of go.mod")
    subprocess.run(["go", "build", "-o", "client", "."], cwd=source, check=True)
    return [str(source / "client")], {}


def prepare_python(folder):
    python = sys.executable
    download([python, "-m", "venv", "environment"], folder, "a virtual environment")
    pip = [str(folder / "environment/bin/pip"), "install", "--quiet", "-r"]
    download([*pip, str(HERE / "python/requirements.txt")], folder, "the packages of requirements.txt")
    # The library's generated code is too old for the compiled protobuf implementation.
    return (
        [str(folder / "environment/bin/python"), str(HERE / "python/client.py")],
        {"PROTOCOL_BUFFERS_PYTHON_IMPLEMENTATION": "python"},
    )


def prepare_node(folder):
    source = shutil.copytree(HERE / "node", folder / "node")
    download(["npm", "ci", "--no-audit", "--no-fund"], source, "the packages of package-lock.json")
    return ["node", str(source / "client.js")], {}


def prepare_java(folder):
    source = shutil.copytree(HERE / "java", folder / "java")
    goals = ["enforcer:enforce", "dependency:build-classpath", "-Dmdep.outputFile=classpath"]
    download(["mvn", "--batch-mode", "--quiet", *goals], source, "the libraries of pom.xml")
    return ["java", "-enableassertions", "-cp", (source / "classpath").read_text(), source / "Main.java"], {}


CLIENTS = [
    pytest.param(prepare_go, True, id="go", marks=pytest.mark.needs("go")),
    pytest.param(prepare_python, True, id="python"),
    pytest.param(prepare_node, False, id="node", marks=pytest.mark.needs("node", "npm")),
    pytest.param(
        prepare_java, True, id="java", marks=[pytest.mark.long, pytest.mark.apps, pytest.mark.needs("java", "mvn")]
    ),
]


@pytest.mark.parametrize("prepare, secured", CLIENTS)
def test_a_client_library_of_etcd(request, folder, new_cluster, stack, prepare, secured):
    command, environment = prepare(folder)
    if secured:
        request.getfixturevalue("tls")
    cluster = new_cluster(3).start()
    if secured:
        cluster.kvctl("user", "add", "root:secret")
        cluster.kvctl("auth", "enable")
        os.environ.update(KVCTL_USER="root", KVCTL_PASSWORD="secret")
    client = subprocess.Popen(
        command,
        env=os.environ | environment | {"KVD_ENDPOINTS": cluster.endpoints},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    )
    stack.callback(client.kill)
    killed = 0
    for line in client.stdout:
        print(line, end="", flush=True)
        if line.strip() == "kill":
            cluster.leader().kill()
            killed += 1
            client.stdin.write("\n")
            client.stdin.flush()
    assert client.wait() == 0, f"the client exited with status {client.returncode}"
    assert killed == 1, f"the client asked to kill the leader {killed} times, expected once"
    for member in cluster.members:
        if member.process is None:
            member.start()
    cluster.await_healthy()
    cluster.await_caught_up()
    assert len(set(cluster.hashes())) == 1, "the members have different data"
