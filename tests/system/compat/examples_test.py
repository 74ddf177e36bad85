"""Runs the programs of the tutorial, Concepts and the section on stubs, and tests the service config.

If the toolchain or the packages are not available, the test is skipped.
"""

import os
import shutil
import subprocess
import sys

import pytest

from kvdtest.environment import BIN, ROOT
from kvdtest.printed import blocks
from kvdtest.programs import download, python_with_grpc

TUTORIAL = "docs/develop/tutorial.md"


@pytest.fixture
def cluster(new_cluster):
    cluster = new_cluster(1, ["--bcrypt-cost=4"]).start()
    os.environ["KVCTL_ENDPOINTS"] = cluster.endpoints
    return cluster


@pytest.mark.parametrize("language", ["Python", pytest.param("Go", marks=pytest.mark.needs("go"))])
def test_the_tutorial_runs_as_printed_in_a_directory_outside_the_checkout(folder, cluster, language):
    """Nothing is installed beforehand, so this also checks the dependencies that each library declares."""
    (commands,), (output,) = blocks(TUTORIAL, language), blocks(TUTORIAL, "Output")
    if language == "Go":
        download(["go", "mod", "download"], ROOT / "client/go", "the modules of go.mod")
    (folder / "own").mkdir()
    os.environ.pop("PYTHONPATH", None)
    # The second run finds the keys of the first.
    again = f"""kvctl user add root:secret >&2; kvctl auth enable >&2
        KVCTL_USER=root KVCTL_PASSWORD=secret {commands.splitlines()[-1]}"""
    environment = os.environ | {"CHECKOUT": str(ROOT), "PATH": f"{BIN}:{os.environ['PATH']}"}
    assert (
        subprocess.check_output(["bash", "-ec", commands + again], cwd=folder / "own", env=environment, text=True)
        == output * 2
    )


def test_the_batch_of_the_concepts_page(cluster):
    (batch,) = (block for block in blocks("docs/develop/concepts.md", "Transactions") if "kv.batch" in block)
    cluster.kvctl("put", "/app/standby", "db2")
    environment = os.environ | {"PYTHONPATH": str(ROOT / "client/python/src")}
    subprocess.run([sys.executable, "-c", f"import kvd\nkv = kvd.connect()\n{batch}"], env=environment, check=True)
    assert cluster.kvctl("get", "/app/", "--prefix").stdout.split() == ["/app/host", "db2", "/app/port", "5433"]


@pytest.mark.core
def test_the_cpp_stubs_greet(cluster):
    said = subprocess.check_output([BIN / "greet"], env=os.environ | {"KVD_ENDPOINT": cluster.endpoints}, text=True)
    assert said == cluster.kvctl("get", "greeting").stdout + "\n" == "hello from C++\n"


@pytest.mark.needs("node", "npm")
def test_the_node_program_avoids_both_traps(folder, cluster):
    source = shutil.copytree(ROOT / "tests/system/compat/node", folder / "node")
    download(["npm", "ci", "--no-audit", "--no-fund"], source, "the packages of package-lock.json")
    shutil.copy(ROOT / "proto/kvd/v1/kv.proto", source)
    program = blocks("docs/develop/clients.md", "Generate stubs")[0].replace("127.0.0.1:2379", cluster.endpoints)

    def run(text):
        printed = subprocess.check_output(["node", "-e", text], cwd=source, text=True)
        return printed.strip(), subprocess.check_output([BIN / "kvctl", "get", "greeting"])

    assert run(program) == ("2", b"blue")
    assert not run(program)[0].isdigit(), "the key exists, so the condition must fail"
    trapped = program.replace("keepCase: true, ", "").replace("Buffer.from('blue')", "'blue'")
    assert run(trapped) == ("3", b"\x6e\x5b\x9e")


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
