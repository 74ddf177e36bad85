"""The settings that tests and benchmarks take from environment variables. tests/README.md lists them."""

import os
import pathlib

ROOT = pathlib.Path(__file__).resolve().parents[2]
BIN = pathlib.Path(os.environ.get("KVD_BIN", ROOT / "build/dev/bin")).resolve()
SANITIZED = "SANITIZED_KVD" in os.environ
KVD = pathlib.Path(os.environ.get("SANITIZED_KVD", BIN / "kvd")).resolve()
# How long a test waits for a condition, in seconds. Only a real fault may reach this limit.
TIMEOUT = float(os.environ.get("KVDTEST_TIMEOUT", 120))
# The machine is idle, so tests may check times. `./dev test hostile` sets it.
STRICT = bool(os.environ.get("KVD_HOSTILE_STRICT"))
# With this variable, `kvctl status`, the console and /readyz report no slow member.
TOLERATE_SLOW_MEMBERS = {"KVD_SLOW_MEMBER_TOLERANCE": "1h"}
# This flag restores the default, also where that variable is set, as in a run with a sanitizer.
REPORT_SLOW_MEMBERS = "--slow-member-tolerance=0s"


def clean_environment():
    """Removes the settings of the caller's shell that would change what kvd and its clients do."""
    for name in list(os.environ):
        if name.startswith(("KVCTL_", "KVD_BACKUP_", "ETCD_", "ETCDCTL_", "AWS_")):
            del os.environ[name]
    # No test may get the credentials of the user, or the role of a machine in a cloud.
    os.environ["AWS_SHARED_CREDENTIALS_FILE"] = "/nonexistent"
    os.environ["AWS_EC2_METADATA_SERVICE_ENDPOINT"] = "http://127.0.0.1:1"
    os.environ["no_proxy"] = "127.0.0.1,localhost," + os.environ.get("no_proxy", os.environ.get("NO_PROXY", ""))


def uses_tls():
    """Whether the current test has the fixture `tls`."""
    return "KVCTL_CERT" in os.environ
