"""The cluster of the soak. Each member has its own network and disk. Needs the marker `namespaces`."""

import os
import pathlib
import subprocess
import threading

from kvdtest.backups import new_key, replace
from kvdtest.certificates import Authority, write_secret
from kvdtest.cluster import Cluster, Member
from kvdtest.damage import VALUES, await_sound, fill, gauge
from kvdtest.faults import DiskFaults
from kvdtest.members import await_standbys
from kvdtest.metrics import metric
from kvdtest.s3_servers import FakeS3

ROUTER = "10.63.0.254"  # The address of the test, the judge and the bucket.
PASSWORD = "soak"
VOTERS, STANDBYS = 5, 1


def ip(*commands, prefix=()):
    subprocess.run([*prefix, "ip", "-batch", "-"], input="\n".join(commands), text=True, check=True)


class Machine(Member):
    """A member whose packets all pass through the network namespace of the test."""

    def __init__(self, cluster, number):
        super().__init__(cluster, f"m{number}")
        self.host = self.admin_host = f"10.63.0.{number}"
        self.is_standby = False
        self.busy = threading.Lock()  # A fault holds it while the process may be paused or gone.
        self.flips = 0  # On the current disk.
        self.faults = DiskFaults(self)
        self.disk = self.folder / "disk"
        self.disk.mkdir()
        subprocess.run(["mount", "-t", "tmpfs", "-o", "size=2g", "tmpfs", self.disk], check=True)
        name = self.name
        self.enter = ["nsenter", f"--net=/run/netns/{name}"]
        ip(f"netns add {name}", f"link add name {name} type veth peer name eth0 netns {name}")
        ip(f"link set {name} up", f"route add {self.host} dev {name} src {ROUTER}")
        ip("link set lo up", "link set eth0 up", f"address add {self.host} dev eth0", prefix=self.enter)
        ip(f"route add default via {ROUTER} dev eth0 onlink", prefix=self.enter)

    @property
    def endpoint(self):
        return f"{self.host}:{self.client_port}"

    @property
    def data_dir(self):
        return self.disk / "data"

    def arguments(self):
        usual = [a.replace("127.0.0.1", self.host) for a in super().arguments() if "--initial-cluster=" not in a]
        return [*usual, "--join=" + ",".join(f"{m.name}={m.host}:{m.peer_port}" for m in self.cluster.members)]

    def start(self):
        super().start(prefix=[*self.enter, *self.faults.prefix])

    def kill(self):
        self.check_no_exit()
        super().kill()

    def flush(self):
        """Tries to make the member write a table."""
        saved = str(self.folder / "saved.db")
        self.cluster.kvctl("snapshot", "save", saved, endpoints=self.endpoint, check=False, timeout="3s")

    def starts(self):
        """How often kvd has started. A member that restarts itself keeps its process ID, so only the log tells."""
        return self.log().count(f": name={self.name} data-dir=")

    def sound_id(self):
        """The ID of a member that has its role and a leader, and knows of no damage. Otherwise None."""
        status = gauge(self, "corrupt") == 0 and self.status()
        if not status or not status.get("leader"):
            return None
        has_role = metric(self, "kvd_member_is_standby") if self.is_standby else not status.get("isLearner")
        return status["header"]["member_id"] if has_role else None


class SoakCluster(Cluster):
    """Voters and a standby with TLS, a peer secret, users, quotas and an encrypted backup. kvctl logs in as root."""

    def __init__(self):
        super().__init__(0)
        os.umask(0o077)  # For the files of keys.
        ip(f"address add {ROUTER} dev lo")
        pathlib.Path("/proc/sys/net/ipv4/ip_forward").write_text("1")
        self.members = [Machine(self, number) for number in range(1, VOTERS + STANDBYS + 1)]
        self.client_scheme = "https"
        self.s3 = FakeS3(ROUTER)
        self.ca = Authority(self.folder / "ca")
        # One file has the certificate and its key, so a member that starts during a renewal finds a matching pair.
        self.certificate = self.folder / "server.pem"
        self.renew_certificate()
        self.peer_secret = write_secret(self.folder / "peer.secret")
        self.backup_key = new_key(self.folder / "backup.key")
        for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
            del os.environ[name]
        os.environ.update(
            KVD_CERT_FILE=str(self.certificate),
            KVD_KEY_FILE=str(self.certificate),
            KVCTL_CACERT=str(self.ca.cert),
            KVCTL_USER=f"root:{PASSWORD}",
        )
        self.flags = [
            f"--peer-secret-file={self.peer_secret}",
            f"--auth-root-password-file={write_secret(self.folder / 'root.password', PASSWORD)}",
            f"--backup-url={self.s3.url}",
            f"--backup-key-file={self.backup_key}",
            f"--max-voters={VOTERS}",
            "--standby-learners",
            "--bcrypt-cost=4",
            "--busy-poll=false",
            # The caches must fill early, or their growth would look like a leak.
            f"--memory-bytes={64 << 20}",
            # The work of days must happen within the run.
            "--backup-interval=5s",
            "--backup-retention=10m",
            "--backup-verify-interval=5m",
            "--scrub-interval=20s",
            "--watch-progress-notify-interval=1s",
        ]

    def renew_certificate(self):
        pair = self.ca.issue("server", ",".join(["IP:127.0.0.1", *(f"IP:{m.host}" for m in self.members)]))
        replace(self.certificate, pair.cert.read_text() + pair.key.read_text())
        return pair.cert.read_text()

    def await_sound(self):
        await_sound(self, standbys=[member for member in self.members if member.is_standby])

    def start(self):
        super().start()
        await_standbys(self, STANDBYS)
        for member in self.members:  # The member that catches up last becomes the standby. No fault may change that.
            member.is_standby = bool(metric(member, "kvd_member_is_standby"))
        # The crowd lists these keys. Above 1 MiB, a list must wait for its turn.
        fill(self, VALUES | {f"list/{number}": os.urandom(500) for number in range(2500)})
        self.await_sound()
        self.kvctl("user", "add", f"app:{PASSWORD}", "--prefix=/soak/")
        self.kvctl("quota", "set", "/soak/", "--bytes=100MiB", "--keys=10000", "--writes-per-second=1000")
        self.kvctl("put", "/full/first", "1")
        self.kvctl("quota", "set", "/full/", "--keys=1")
        return self

    def __exit__(self, kind, *rest):
        self.s3.__exit__()
        for member in self.members:
            if kind:  # The disks end with the namespace.
                subprocess.run(["cp", "-a", member.data_dir, member.folder])
            subprocess.run(["umount", "--lazy", member.disk], check=True)
        if kind:
            for name, content in list(self.s3.objects.items()):
                path = self.folder / "bucket" / name
                path.parent.mkdir(parents=True, exist_ok=True)
                path.write_bytes(content)
        super().__exit__(kind, *rest)
