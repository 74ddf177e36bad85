"""Tests kvd with official client libraries of etcd: compat.py go|python|node|java

Starts a cluster of three members and runs the program in the language's folder. The program uses
its library as applications do, and fails if it gets other results than from etcd. When it prints
`kill`, this script kills the leader and then sends it an empty line. If the toolchain or the
packages are not available, the test prints the reason and exits with 77 (skipped).

The Node.js client connects without TLS and without a user. The others need a client certificate and
a password, which they find in kvctl's environment variables. Java is not part of `./dev test`.
"""

import os
import pathlib
import shutil
import subprocess
import sys
import tempfile

HERE = pathlib.Path(__file__).resolve().parent
sys.path.insert(0, str(HERE.parent / "e2e"))

from cluster import Cluster, use_tls  # noqa: E402
from skipping import not_installed, skip_all  # noqa: E402


def tool(name):
    """The path of a program. Also looks where Go's own installer puts it."""
    found = shutil.which(name, path=os.environ["PATH"] + os.pathsep + "/usr/local/go/bin")
    return found or skip_all(not_installed(f"{name} is not installed"))


def prepare(arguments, folder, what):
    """Runs a command that needs the network. If it fails, the test is skipped."""
    result = subprocess.run(arguments, cwd=folder, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    if result.returncode != 0:
        skip_all(not_installed(f"{what} cannot be installed:\n{result.stdout[-2000:]}"))


def prepare_go(folder):
    go = tool("go")
    source = shutil.copytree(HERE / "go", folder / "go")
    prepare([go, "mod", "download"], source, "the modules of go.mod")
    subprocess.run([go, "build", "-o", "client", "."], cwd=source, check=True)
    return [str(source / "client")], {}


def prepare_python(folder):
    python = tool("python3")
    prepare([python, "-m", "venv", "environment"], folder, "a virtual environment")
    pip = [str(folder / "environment/bin/pip"), "install", "--quiet", "-r"]
    prepare([*pip, str(HERE / "python/requirements.txt")], folder, "the packages of requirements.txt")
    # The library's generated code is too old for the compiled protobuf implementation.
    return ([str(folder / "environment/bin/python"), str(HERE / "python/client.py")],
            {"PROTOCOL_BUFFERS_PYTHON_IMPLEMENTATION": "python"})


def prepare_node(folder):
    node, npm = tool("node"), tool("npm")
    source = shutil.copytree(HERE / "node", folder / "node")
    prepare([npm, "ci", "--no-audit", "--no-fund"], source, "the packages of package-lock.json")
    return [node, str(source / "client.js")], {}


def prepare_java(folder):
    java, maven = tool("java"), tool("mvn")
    source = shutil.copytree(HERE / "java", folder / "java")
    prepare([maven, "--batch-mode", "--quiet", "dependency:build-classpath", "-Dmdep.outputFile=classpath"],
            source, "the libraries of pom.xml")
    return [java, "-enableassertions", "-cp", (source / "classpath").read_text(), source / "Main.java"], {}


PREPARE = {"go": prepare_go, "python": prepare_python, "node": prepare_node, "java": prepare_java}


def run(command, environment, secured):
    if secured:
        use_tls()
    with Cluster(3) as cluster:
        cluster.start()
        if secured:
            cluster.kvctl("user", "add", "root:secret")
            cluster.kvctl("auth", "enable")
            os.environ.update(KVCTL_USER="root", KVCTL_PASSWORD="secret")
        client = subprocess.Popen(
            command,
            env=os.environ | environment | {"KVD_ENDPOINTS": cluster.endpoints},
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True,
        )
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


if __name__ == "__main__":
    with tempfile.TemporaryDirectory(prefix="kvd-compat-") as made:
        run(*PREPARE[sys.argv[1]](pathlib.Path(made)), secured=sys.argv[1] != "node")
