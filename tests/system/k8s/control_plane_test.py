"""Moves the store of a running control plane from etcd to kvd and back, under load and without kubeadm.

The steps are those of "Migrate multiple nodes" in docs/migrate/kubernetes-control-plane.md. But kvd runs under its own name,
so this test adds the members and converts the backup itself. containers/kubeadm_test.py runs the commands of the page.
One etcd without TLS and one kube-apiserver must be processes of this machine that nothing restarts.
"""

import http.client
import json
import os
import pathlib
import re
import select
import shutil
import signal
import socket
import subprocess
import tempfile
import threading
import time
import urllib.error
import urllib.request

import pytest

from kvdtest.environment import KVD
from kvdtest.k8s.clients import KVCTL
from kvdtest.k8s.commands import TIMEOUT, await_condition, kubectl_json, sh
from kvdtest.pidfd import pidfd_open

pytestmark = [pytest.mark.long, pytest.mark.k8s, pytest.mark.needs("kubectl"), pytest.mark.xdist_group("k8s")]


NAMESPACE = "kvd-move"
PAUSE_MAX = 30  # Seconds without a write, on the way to kvd.
COPY_TIMEOUT = 10 * TIMEOUT  # For steps that grow with the store.


class Daemon:
    """A process of the control plane. Its file has its ID and its start time, as in /proc/ID/stat."""

    def __init__(self, pid_file):
        self.pid_file = pid_file
        self.pid = int(pid_file.read_text().split()[0])
        assert pid_file.read_text() == self.identity(), f"the process of {pid_file} has ended"
        proc = pathlib.Path(f"/proc/{self.pid}")
        self.program, self.folder, self.log = (os.readlink(proc / name) for name in ("exe", "cwd", "fd/2"))
        self.flags = (proc / "cmdline").read_text().split("\0")[1:-1]
        self.environment = dict(each.split("=", 1) for each in (proc / "environ").read_text().split("\0")[:-1])

    def identity(self):
        status = pathlib.Path(f"/proc/{self.pid}/stat").read_text()
        return f"{self.pid} {status.rpartition(')')[2].split()[19]}\n"

    def flag(self, name):
        return re.search(rf"--{name}[=\n](.*)", "\n".join(self.flags)).group(1)

    def stop(self, how=signal.SIGTERM):
        with os.fdopen(pidfd_open(self.pid)) as process:
            os.kill(self.pid, how)
            assert select.select([process], [], [], TIMEOUT)[0], f"{self.program} has not ended after {how.name}"

    def start(self):
        with open(self.log, "a") as log:
            self.pid = subprocess.Popen(
                [self.program, *self.flags],
                cwd=self.folder,
                env=self.environment,
                stdout=log,
                stderr=log,
                stdin=subprocess.DEVNULL,
                start_new_session=True,
            ).pid
        self.pid_file.write_text(self.identity())


class Renewer:
    """Renews a Lease object ten times a second. Like a controller, it names the resourceVersion that it knows."""

    def __enter__(self):
        self.proxy = subprocess.Popen(
            ["kubectl", "proxy", "--port=0"], stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True
        )
        address = self.proxy.stdout.readline().split()[-1]
        self.url = f"http://{address}/apis/coordination.k8s.io/v1/namespaces/{NAMESPACE}/leases"
        self.lease = self.call("POST", "", {"metadata": {"name": "renewed"}, "spec": {"leaseTransitions": 0}})
        self.times, self.faults = [time.monotonic()], []  # The times are those of acknowledged writes.
        self.ended = threading.Event()
        self.thread = threading.Thread(target=self.run)
        self.thread.start()
        return self

    def __exit__(self, *_):
        self.ended.set()
        self.thread.join()
        self.proxy.kill()
        self.proxy.communicate()

    def call(self, method, path, body=None):
        request = urllib.request.Request(
            self.url + path, body and json.dumps(body).encode(), {"Content-Type": "application/json"}, method=method
        )
        with urllib.request.urlopen(request, timeout=5) as response:
            return json.load(response)

    def renew(self):
        old = self.lease
        spec = {"leaseTransitions": old["spec"]["leaseTransitions"] + 1}
        try:
            self.lease = self.call("PUT", "/renewed", old | {"spec": spec})
            self.times.append(time.monotonic())
        except urllib.error.HTTPError as error:
            if error.code != 409:
                raise
            # A conflict is right only if this very write has succeeded before, and its response was lost.
            self.lease = self.call("GET", "/renewed")
        before, after = (int(each["metadata"]["resourceVersion"]) for each in (old, self.lease))
        if self.lease["spec"] != spec or after <= before:
            self.faults.append(f"{old['spec']} at version {before} was followed by {self.lease['spec']} at {after}")

    def run(self):
        while not self.ended.wait(0.1):
            try:
                self.renew()
            except (OSError, http.client.HTTPException):
                pass  # The API server is away. longest_pause measures that.

    def longest_pause(self):
        """Waits for more writes. Returns the longest time between two writes since the last call."""
        count = len(self.times) + 10
        await_condition("ten more writes", lambda: len(self.times) >= count)
        assert not self.faults, "; ".join(self.faults)
        times = self.times[:count]
        del self.times[: count - 1]
        return max(later - earlier for earlier, later in zip(times, times[1:]))


class Workloads:
    """A Deployment, and a StatefulSet with volumes."""

    def __init__(self, image):
        sh("kubectl", "delete", "namespace", NAMESPACE, "--ignore-not-found", "--wait")
        sh("kubectl", "create", "namespace", NAMESPACE)
        claim = {
            "metadata": {"name": "data"},
            "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}},
        }
        for kind, more in ("Deployment", {}), ("StatefulSet", {"volumeClaimTemplates": [claim]}):
            container = {
                "name": "sleep",
                "image": image,
                "imagePullPolicy": "IfNotPresent",
                "command": ["sleep", "86400"],
            }
            if more:
                container["volumeMounts"] = [{"name": "data", "mountPath": "/data"}]
            pod = {
                "metadata": {"labels": {"app": kind}},
                "spec": {"containers": [container], "terminationGracePeriodSeconds": 0},
            }
            sh(
                "kubectl",
                "-n",
                NAMESPACE,
                "create",
                "-f",
                "-",
                stdin=json.dumps(
                    {
                        "apiVersion": "apps/v1",
                        "kind": kind,
                        "metadata": {"name": "work"},
                        "spec": {"selector": {"matchLabels": {"app": kind}}, "template": pod, **more},
                    }
                ),
            )
        self.replicas, self.containers = 1, set()
        self.grow()

    def running(self):
        return {
            status["containerID"]
            for pod in kubectl_json("-n", NAMESPACE, "get", "pods")["items"]
            for status in pod["status"].get("containerStatuses", [])
            if status["ready"]
        }

    def grow(self):
        """Adds a pod to each, which takes controllers, scheduler and kubelets. The old containers must still run."""
        self.replicas += 1
        sh("kubectl", "-n", NAMESPACE, "scale", "deployment/work", "statefulset/work", f"--replicas={self.replicas}")
        await_condition(f"{2 * self.replicas} running pods", lambda: len(self.running()) == 2 * self.replicas)
        before, self.containers = self.containers, self.running()
        assert before <= self.containers, f"these containers have ended: {before - self.containers}"


class Move:
    """The steps. After a failure, the processes and their folder stay, because they have the cluster's data."""

    def __init__(self, pid_files):
        self.etcd, self.api_server = (Daemon(pid_files / f"{name}.pid") for name in ("etcd", "kube-apiserver"))
        self.url = self.etcd.flag("advertise-client-urls")
        self.etcd_data = pathlib.Path(self.etcd.folder, self.etcd.flag("data-dir"))
        self.folder = pathlib.Path(tempfile.mkdtemp(prefix="move-", dir=self.etcd_data.parent))
        self.members = {}  # The command line of each kvd, by the name of its folder.
        self.processes = {}
        print(f"the data and the logs of the move are in {self.folder}", flush=True)

    def spawn(self, name, *command):
        with open(self.folder / f"{name}.log", "a") as log:
            self.processes[name] = subprocess.Popen(
                command, cwd=self.etcd.folder, env=self.etcd.environment, stdout=log, stderr=log
            )

    def end(self, *names, how=signal.SIGTERM):
        for name in names:
            self.processes[name].send_signal(how)
        return [self.processes.pop(name).wait(TIMEOUT) for name in names]

    def kvctl(self, *arguments, check=True):
        return sh(KVCTL, f"--endpoints={self.url}", *arguments, check=check)

    def await_serving(self, url):
        await_condition(
            f"{url} to serve",
            lambda: (
                sh(
                    KVCTL, f"--endpoints={url}", "--command-timeout=1s", "get", "x", "--count-only", check=False
                ).returncode
                == 0
            ),
            COPY_TIMEOUT,
        )

    def free_url(self):
        host = self.url.removeprefix("http://").rpartition(":")[0]
        with socket.create_server((host, 0)) as listener:
            return f"http://{host}:{listener.getsockname()[1]}"

    def start_member(self, name, *flags):
        """With etcd's flags. Later flags replace earlier ones."""
        self.members[name] = [
            KVD,
            *self.etcd.flags,
            f"--data-dir={self.folder / name}",
            f"--listen-metrics-urls={self.free_url()}",
            *flags,
        ]
        self.spawn(name, *self.members[name])

    def to_kvd(self):
        """Returns the last revision that was moved."""
        self.spawn("follow", KVCTL, "snapshot", "restore", self.url, "--follow", f"--data-dir={self.folder / 'first'}")
        log = self.folder / "follow.log"
        await_condition(
            "kvctl to catch up",
            lambda: self.processes["follow"].poll() is not None or bool(re.search(r", \d\d? behind", log.read_text())),
            COPY_TIMEOUT,
        )
        assert self.processes["follow"].poll() is None, log.read_text()
        self.api_server.stop(signal.SIGKILL)
        if self.end("follow", how=signal.SIGINT) != [0]:
            self.api_server.start()
            raise AssertionError(log.read_text())
        self.etcd.stop()
        self.start_member("first")
        self.await_serving(self.url)
        self.api_server.start()
        return re.search(r"keys at revision (\d+)", log.read_text()).group(1)

    def add_member(self, name):
        client, peer = self.free_url(), self.free_url()
        printed = self.kvctl("member", "add", name, f"--peer-urls={peer}").stdout
        members = re.search(r'_INITIAL_CLUSTER="(.*)"', printed).group(1)
        self.start_member(
            name,
            f"--name={name}",
            f"--listen-client-urls={client}",
            f"--advertise-client-urls={client}",
            f"--listen-peer-urls={peer}",
            f"--initial-advertise-peer-urls={peer}",
            f"--initial-cluster={members}",
            "--initial-cluster-state=existing",
        )
        self.await_serving(client)

    def to_etcd(self):
        """Returns the last revision that was moved."""
        self.api_server.stop(signal.SIGKILL)
        self.kvctl("snapshot", "save", self.folder / "kvd.db")
        printed = self.kvctl("snapshot", "convert", self.folder / "kvd.db", "--to=etcd", self.folder / "etcd.db").stdout
        self.end(*self.members)
        self.etcd_data.rename(self.folder / "etcd.old")
        sh(
            "etcdutl",
            "snapshot",
            "restore",
            self.folder / "etcd.db",
            f"--data-dir={self.etcd_data}",
            *(
                f"--{name}={self.etcd.flag(name)}"
                for name in ("name", "initial-cluster", "initial-advertise-peer-urls")
            ),
        )
        self.etcd.start()
        self.await_serving(self.url)
        self.api_server.start()
        return re.search(r"keys at revision (\d+)", printed).group(1)

    def compare(self, revision, commands):
        """Starts the members of the former store on other ports. Both stores must be equal at `revision`,
        and the former one must have no later put. It may have later deletions, because its leases expire."""
        urls = {name: self.free_url() for name in commands}
        for name, command in commands.items():
            peer = [f"--listen-peer-urls={self.free_url()}"] if name == "etcd" else []
            self.spawn(name, *command, f"--listen-client-urls={urls[name]}", *peer)
        former = next(iter(urls.values()))
        self.await_serving(former)
        compared = sh(
            KVCTL,
            "compare",
            former,
            self.url,
            f"--rev={revision}",
            "--prefix=/registry/",
            "--command-timeout=60s",
            check=False,
        )
        later = sh(
            KVCTL,
            f"--endpoints={former}",
            "get",
            "/registry/",
            "--prefix",
            "--keys-only",
            f"--min-mod-rev={int(revision) + 1}",
        ).stdout.split()
        self.end(*commands)
        assert not later, f"the last writes of these keys were not moved: {later}"
        assert compared.returncode == 0, compared.stdout + compared.stderr


def test_the_control_plane_moves_from_etcd_to_kvd_and_back(options, report):
    if not options.control_plane or not shutil.which("etcdutl"):
        pytest.skip("needs --control-plane and etcdutl")
    steps = Move(pathlib.Path(options.control_plane))
    workloads = Workloads(options.hand_image)
    size = (steps.etcd_data / "member/snap/db").stat().st_size
    with Renewer() as renewer:
        revision = steps.to_kvd()
        there = renewer.longest_pause()
        steps.compare(revision, {"etcd": [steps.etcd.program, *steps.etcd.flags]})
        for name in "second", "third":
            steps.add_member(name)
        workloads.grow()
        adding = renewer.longest_pause()

        revision = steps.to_etcd()
        back = renewer.longest_pause()
        # etcd has the ports of the first member now. The other two are a quorum.
        steps.compare(revision, {name: steps.members[name] for name in ("second", "third")})
        workloads.grow()
        renewer.longest_pause()
    sh("kubectl", "delete", "namespace", NAMESPACE, "--wait=false")
    if not options.keep:
        shutil.rmtree(steps.folder)
    said = (
        f"etcd's file had {size / 1e6:.0f} MB; writes paused for {there:.1f} s on the way to kvd, for {adding:.1f} s while "
        f"two members were added, and for {back:.1f} s on the way back"
    )
    assert max(there, adding) < PAUSE_MAX, said
    report(said, f"{renewer.lease['spec']['leaseTransitions']} writes")
