"""The fixtures that every test can use."""

import contextlib
import os
import pathlib
import re
import resource
import tempfile

import pytest

from kvdtest.certificates import RSA, Authority, write_secret
from kvdtest.cluster import Cluster
from kvdtest.environment import ROOT, SANITIZED, TOLERATE_SLOW_MEMBERS, clean_environment
from kvdtest.ports import releasing_ports
from kvdtest.s3_servers import CREDENTIALS

FAILURE = pytest.StashKey()


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item, call):
    if (yield).get_result().failed and call.excinfo:
        item.stash[FAILURE] = call.excinfo.type, call.excinfo.value, call.excinfo.tb


@contextlib.contextmanager
def failing_on_sanitizer_reports():
    """Tests kill processes and expect some to fail, so an exit status would not show a report.
    Therefore the sanitizers write to files."""
    with tempfile.TemporaryDirectory(prefix="kvd-sanitizer-") as folder:
        os.chmod(folder, 0o777)  # Some tests run kvd as another user.
        for name in "ASAN_OPTIONS", "UBSAN_OPTIONS", "TSAN_OPTIONS":
            os.environ[name] = f"{os.environ.get(name, '')}:log_path={folder}/report"
        # A test that runs kvd in a chroot must mount the folders of the reports and of tsan.supp.
        os.environ["SANITIZER_FOLDERS"] = f"{folder} {ROOT / 'tests'}"
        yield
        reports = [path.read_text(errors="replace") for path in sorted(pathlib.Path(folder).iterdir())]
    # LeakSanitizer writes only this if a test kills a process during the search for leaks.
    reports = [text for text in reports if not re.fullmatch(r"(==\d+==Unable to get registers from .*\n)+", text)]
    if reports:
        pytest.fail("\n".join([f"the sanitizer has reported on {len(reports)} processes:", *reports[:3]]))


@pytest.fixture(scope="session", autouse=True)
def session_environment():
    clean_environment()
    if SANITIZED:  # These members are always slow.
        os.environ.update(TOLERATE_SLOW_MEMBERS)


@pytest.fixture(autouse=True)
def isolation():
    """Undoes what a test has changed in this process: its variables, its limit of files and its ports."""
    variables, limit = dict(os.environ), resource.getrlimit(resource.RLIMIT_NOFILE)
    try:
        with releasing_ports(), failing_on_sanitizer_reports() if SANITIZED else contextlib.nullcontext():
            yield
    finally:
        os.environ.clear()
        os.environ.update(variables)
        resource.setrlimit(resource.RLIMIT_NOFILE, limit)


@pytest.fixture
def stack(request, isolation):
    """An ExitStack that ends with the test. Its contexts see the failure of the test, as in a `with` block."""
    contexts = contextlib.ExitStack()
    yield contexts
    contexts.__exit__(*request.node.stash.get(FAILURE, (None, None, None)))


@pytest.fixture
def folder(stack):
    """An empty directory. Unlike tmp_path, it has a short path and is deleted right after the test."""
    return pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="kvd-")))


@pytest.fixture
def new_cluster(stack):
    """Makes a Cluster that is not started yet, and that ends with the test."""
    return lambda *arguments, **options: stack.enter_context(Cluster(*arguments, **options))


@pytest.fixture
def cluster(new_cluster):
    """A healthy cluster of three members."""
    return new_cluster(3).start()


@pytest.fixture(scope="session")
def tls_files(tmp_path_factory):
    folder = tmp_path_factory.mktemp("tls")
    ca = Authority(folder / "ca")
    server, client = ca.issue("server", "IP:127.0.0.1,DNS:localhost", kind=RSA), ca.issue("client")
    return {
        "KVD_CERT_FILE": server.cert,
        "KVD_KEY_FILE": server.key,
        "KVD_TRUSTED_CA_FILE": ca.cert,
        "KVD_PEER_SECRET_FILE": write_secret(folder / "secret"),
        "KVCTL_CACERT": ca.cert,
        "KVCTL_CERT": client.cert,
        "KVCTL_KEY": client.key,
    }


@pytest.fixture
def tls(tls_files):
    """Clusters that are made after this fixture have a peer secret, and accept only clients with a certificate.
    Members and clients find their files in the environment."""
    os.environ.update({name: str(path) for name, path in tls_files.items()})


@pytest.fixture(params=[pytest.param("plain", marks=pytest.mark.no_sanitizers), "tls"])
def plain_and_tls(request):
    """Runs a test without and with TLS. Sanitizers are slow, so they get only the variant that reaches more code."""
    if request.param == "tls":
        request.getfixturevalue("tls")


@pytest.fixture
def tolerate_slow_members(isolation):
    """Members that start after this fixture are never reported as slow. Use it only if the test cannot wait for
    the end of such a report, as `Cluster.status` and `readiness` do."""
    os.environ.update(TOLERATE_SLOW_MEMBERS)


@pytest.fixture
def s3_credentials():
    """kvd and kvctl find the credentials of the tests' S3 servers in the environment."""
    os.environ.update(CREDENTIALS)
