"""Starts kvd with the unchanged settings that other projects give to etcd (deployments/).

The settings have fixed addresses and paths.
So the test runs in its own namespaces, and each process has its own root directory.
"""

import contextlib
import fcntl
import json
import pathlib
import re
import shutil
import socket
import struct
import subprocess
import tempfile
import urllib.request

import pytest

from kvdtest.certificates import Authority
from kvdtest.cluster import await_condition, kvctl
from kvdtest.environment import KVD, TIMEOUT

pytestmark = pytest.mark.namespaces


INPUTS = pathlib.Path(__file__).resolve().parent / "deployments"
ADDRESS = "192.168.0.10"
# The root directory gets the programs of this machine. It is the first argument; kvd is the second.
ENTER_ROOT = """
for folder in usr lib lib64 bin proc dev $SANITIZER_FOLDERS; do
  if [ -e /$folder ]; then mkdir -p "$1/$folder"; mount --rbind /$folder "$1/$folder"; fi
done
mkdir -p "$1/opt"; touch "$1/opt/etcd"; mount --bind "$2" "$1/opt/etcd"
PATH=/opt:$PATH:/usr/sbin exec chroot "$1" sh -ec "$3"
"""


def add_address():
    with socket.socket() as any_socket:  # The same as `ifconfig lo:1 ADDRESS`.
        request = struct.pack("16sH2x4s16x", b"lo:1", socket.AF_INET, socket.inet_aton(ADDRESS))
        fcntl.ioctl(any_socket, 0x8916, request)  # SIOCSIFADDR


class Machine:
    """The root directory of a machine, and its certificates."""

    def __init__(self, stack):
        self.folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="kvd-e2e-")))
        self.root = self.folder / "root"
        (self.root / "etc").mkdir(parents=True)
        (self.root / "etc/hosts").write_text("127.0.0.1 localhost\n")
        self.ca = Authority(self.folder / "ca")
        self.pair = self.ca.issue("node1", f"IP:127.0.0.1,IP:{ADDRESS}")
        self.tls = [f"--cacert={self.ca.cert}", f"--cert={self.pair.cert}", f"--key={self.pair.key}"]

    def install(self, source, path):
        target = self.root / path.lstrip("/")
        target.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(source, target)

    def install_certificates(self, settings):
        for path in re.findall(r"/\S+\.(?:crt|key|pem)", settings):
            name = pathlib.Path(path).name
            is_ca = re.search(r"\bca\b", name)
            self.install(self.ca.cert if is_ca else self.pair.key if "key" in name else self.pair.cert, path)

    @contextlib.contextmanager
    def running(self, script):
        """Runs the shell script, in which `etcd` is kvd, until kvd serves."""
        add_address()
        log = self.folder / "log"
        with log.open("w") as output:
            process = subprocess.Popen(
                ["unshare", "--mount", "sh", "-ec", ENTER_ROOT, "-", self.root, KVD, script],
                stdout=output,
                stderr=output,
            )
        try:
            await_condition("kvd to serve", lambda: "ready to serve" in log.read_text() or process.poll() is not None)
            assert process.poll() is None, log.read_text()
            yield log.read_text()
        finally:
            process.kill()
            process.wait()

    def check_member(self, name, data_dir):
        """The member has these settings, and serves only clients with a certificate."""
        url = f"https://{ADDRESS}:2379"
        kvctl(*self.tls, "put", "k", "v", endpoints=url)
        refused = kvctl(self.tls[0], "put", "k", "w", endpoints=url, check=False, timeout="1s")
        assert refused.returncode != 0
        assert kvctl(*self.tls, "get", "k", endpoints="https://127.0.0.1:2379").stdout == "v"
        (member,) = json.loads(kvctl(*self.tls, "member", "list", "-w", "json", endpoints=url).stdout)["members"]
        assert (member["name"], member["peerURLs"]) == (name, [f"https://{ADDRESS}:2380"])
        assert (self.root / data_dir / "member").is_dir()

    def get(self, url):
        with urllib.request.urlopen(url, timeout=TIMEOUT, context=self.ca.context(self.pair)) as answer:
            return answer.read().decode()


@pytest.fixture
def machine(stack):
    return Machine(stack)


def test_kubeadm(machine):
    script = (INPUTS / "kubeadm.sh").read_text()
    machine.install_certificates(script)
    with machine.running(script):
        machine.check_member("node1", "var/lib/etcd")
        for probe in "livez", "readyz":
            assert machine.get(f"http://127.0.0.1:2381/{probe}") == "ok\n"


def test_k3s(machine):
    path = "/var/lib/rancher/k3s/server/db/etcd/config"
    settings = (INPUTS / "k3s.yaml").read_text()
    machine.install(INPUTS / "k3s.yaml", path)
    machine.install_certificates(settings)
    for _ in "first start", "restart":
        with machine.running(f"exec etcd --config-file={path}"):
            machine.check_member("node1-5f3c9a1e", "var/lib/rancher/k3s/server/db/etcd")
            assert '"health":"true"' in machine.get("https://127.0.0.1:2382/health")
        # After the first start, k3s omits these.
        (machine.root / path[1:]).write_text(re.sub(r"(?m)^initial-.*\n", "", settings))


def test_kubespray(machine):
    machine.install(INPUTS / "kubespray.env", "/etc/etcd.env")
    machine.install_certificates((INPUTS / "kubespray.env").read_text())
    with machine.running("set -a; . /etc/etcd.env; exec etcd") as log:
        assert re.search("using etcd environment variables: ETCD_NAME .* ETCD_CLIENT_CERT_AUTH ", log)
        machine.check_member("etcd1", "var/lib/etcd")


def test_milvus(machine):
    with machine.running((INPUTS / "milvus.sh").read_text()) as log:
        assert "ETCD_QUOTA_BACKEND_BYTES ETCD_AUTO_COMPACTION_MODE ETCD_AUTO_COMPACTION_RETENTION" in log
        kvctl("put", "k", "v", endpoints=f"{ADDRESS}:2379")
        assert (machine.root / "etcd/member").is_dir()
