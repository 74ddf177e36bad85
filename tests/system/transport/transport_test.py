"""Runs two test suites that other projects wrote against kvd's HTTP/2 and gRPC code. go.mod pins their versions.

docs/design/architecture.md cites the results, so update it if they change.
"""

import pathlib
import re
import subprocess

import pytest

from kvdtest.certificates import Authority
from kvdtest.environment import BIN, TIMEOUT
from kvdtest.programs import download

pytestmark = [pytest.mark.long, pytest.mark.transport, pytest.mark.needs("go")]

HERE = pathlib.Path(__file__).resolve().parent
INTEROP_CLIENT = "google.golang.org/grpc/interop/client"
H2SPEC = "github.com/summerwind/h2spec/cmd/h2spec"

# The cases of the interop client that do not run, and the Google Cloud credentials that each of them needs.
CLOUD_CASES = {
    "compute_engine_creds": "a token from the metadata server of a Compute Engine VM",
    "compute_engine_channel_credentials": "a token from the metadata server of a Compute Engine VM",
    "google_default_credentials": "application default credentials",
    "service_account_creds": "the key of a service account, to get an OAuth token from Google",
    "oauth2_auth_token": "the key of a service account, to get an OAuth token from Google",
    "per_rpc_creds": "the key of a service account, to get an OAuth token from Google",
    "jwt_token_creds": "the key of a service account, to sign a JWT",
}
# The ORCA cases get the server's load reports from this load balancer.
ORCA_FLAG = '--service_config_json={"loadBalancingConfig": [{"test_backend_metrics_load_balancer": {}}]}'
# These flags only concern the two soak cases, which must not fail just because the machine is slow.
SOAK_FLAGS = [
    "--soak_iterations=200",
    "--soak_num_threads=4",
    f"--soak_overall_timeout_seconds={TIMEOUT:.0f}",
    f"--soak_per_iteration_max_acceptable_latency_ms={TIMEOUT * 1000:.0f}",
]

# h2spec tests RFC 7540, which required an error for a frame on a stream that the client has reset. Its successor,
# RFC 9113, allows a server to discard frames on any closed stream (section 5.1), and nghttp2 does.
OBSOLETE_CASES = {
    "http2/5.1: closed: Sends a DATA frame after sending RST_STREAM frame",
    "http2/5.1: closed: Sends a HEADERS frame after sending RST_STREAM frame",
}
# Without TLS, only a valid preface says that the client wants HTTP/2. kvd takes anything else for HTTP/1, so it
# responds with status 400 before it closes the connection (RFC 9112, section 2.2), and h2spec cannot parse that.
HTTP1_CASES = {"http2/3.5: Sends invalid connection preface"}


@pytest.fixture(scope="module")
def go_programs(tmp_path_factory):
    folder = tmp_path_factory.mktemp("transport")
    download(["go", "mod", "download"], HERE, "the modules of go.mod")
    subprocess.run(["go", "build", "-o", folder, INTEROP_CLIENT, H2SPEC], cwd=HERE, check=True)
    return folder


@pytest.fixture(params=["plain", "tls"])
def authority(request, folder):
    """Runs a test without TLS, where the result is None, and with it. Neither suite can send a client certificate."""
    return Authority(folder / "ca") if request.param == "tls" else None


def interop_cases():
    """Reads the cases from the client's source, because its help omits some."""
    folder = subprocess.check_output(["go", "list", "-f", "{{.Dir}}", INTEROP_CLIENT], cwd=HERE, text=True).strip()
    _, switch = pathlib.Path(folder, "client.go").read_text().split("switch *testCase {")
    return re.findall(r'case "(\w+)":', switch)


def test_grpc_go_interop_client(go_programs, authority, stack, record_property):
    cases = interop_cases()
    assert CLOUD_CASES.keys() < set(cases)
    cases = [case for case in cases if case not in CLOUD_CASES]

    command = [BIN / "grpc_test_server"]
    client = [go_programs / "client", "--server_host=127.0.0.1", *SOAK_FLAGS]
    if authority:
        pair = authority.issue("server")
        command += [pair.cert, pair.key]
        client += ["--use_tls", "--use_test_ca", f"--ca_file={authority.cert}"]
    server = stack.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True))
    stack.callback(server.kill)
    port = next(line.split()[1] for line in server.stdout if line.startswith("port "))

    failures = []
    for case in cases:
        flags = [f"--server_port={port}", f"--test_case={case}", *([ORCA_FLAG] if case.startswith("orca") else [])]
        result = subprocess.run([*client, *flags], capture_output=True, text=True, timeout=2 * TIMEOUT)
        if result.returncode != 0:
            failures.append(f"{case}: {result.stderr[-2000:]}")
    assert not failures, "\n".join(failures)
    # The server only stops once all calls have ended, so this finds a call that was never told that its client left.
    server.stdin.close()
    assert server.wait(TIMEOUT) == 0
    record_property("result", f"grpc-go {'with' if authority else 'without'} TLS: {len(cases)} cases passed")


def h2spec_results(report):
    """Returns the names of all cases in a JUnit report, and those of the cases that failed or were skipped."""
    # h2spec does not escape its error texts, so an XML parser may reject the report.
    cases = re.findall(r'<testcase package="(.*?)" classname="(.*?)".*?>(.*?)</testcase>', report, re.S)
    named = [(f"{section}: {title}", problem) for section, title, problem in cases]
    return [name for name, _ in named], {name for name, problem in named if problem}


def test_h2spec(go_programs, authority, new_cluster, folder, record_property):
    # One case opens streams until it exceeds this limit, which is 2^32 - 1 by default.
    cluster = new_cluster(1, ["--max-concurrent-streams=100"])
    (member,) = cluster.members
    report = folder / "report.xml"
    # The flow control cases need a response with a body.
    command = [go_programs / "h2spec", "--strict", "--path=/version", f"--port={member.client_port}"]
    command += ["--timeout=10", f"--junit-report={report}"]
    if authority:
        pair = authority.issue("server")
        cluster.client_scheme = "https"
        cluster.flags += [f"--cert-file={pair.cert}", f"--key-file={pair.key}"]
        command += ["--tls", "--insecure"]  # h2spec has no flag for a CA.
    member.start()
    member.await_log("ready to serve")

    subprocess.run(command, timeout=2 * TIMEOUT)  # Its exit status is 1 even if only the listed cases fail.
    cases, failed = h2spec_results(report.read_text())
    assert failed == (OBSOLETE_CASES if authority else OBSOLETE_CASES | HTTP1_CASES)
    passed = f"{len(cases) - len(failed)} of {len(cases)} cases passed"
    record_property("result", f"h2spec {'with' if authority else 'without'} TLS: {passed}")
