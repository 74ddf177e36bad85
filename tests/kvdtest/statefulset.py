"""Simulates a StatefulSet for end-to-end tests: real kvd processes in the environment of a pod.

A test that uses it needs the marker `namespaces`. In its namespaces, it gets a DNS server that knows the
pods, an API server with the StatefulSet and the cluster marker, and the token of a service account.
"""

import contextlib
import fcntl
import http.server
import json
import os
import pathlib
import re
import shutil
import signal
import socket
import socketserver
import ssl
import struct
import subprocess
import tempfile
import threading

from kvdtest.cluster import Cluster, Member, await_condition
from kvdtest.environment import KVD, TIMEOUT

ACCOUNT = pathlib.Path("/run/secrets/kubernetes.io/serviceaccount")
DOMAIN = "kvd-peer.default.svc.cluster.local"


def loopback_up():
    """The same as `ip link set lo up`."""
    with socket.socket() as any_socket:
        up = struct.pack("16sH14x", b"lo", 0x1)  # IFF_UP
        fcntl.ioctl(any_socket, 0x8914, up)  # SIOCSIFFLAGS


def prepare_pod_environment():
    loopback_up()
    folder = pathlib.Path(tempfile.mkdtemp(prefix="kvd-pods-"))
    names = folder / "resolv.conf"
    names.write_text(
        "nameserver 127.0.0.1\noptions ndots:5\nsearch default.svc.cluster.local svc.cluster.local cluster.local\n"
    )
    subprocess.run(["mount", "--bind", names, "/etc/resolv.conf"], check=True)
    shutil.rmtree(folder)  # The mount keeps the file.
    subprocess.run(["mount", "-t", "tmpfs", "tmpfs", "/run"], check=True)
    ACCOUNT.mkdir(parents=True)
    (ACCOUNT / "token").write_text("token")
    subprocess.run(
        [
            "openssl",
            "req",
            "-x509",
            "-newkey",
            "ec",
            "-pkeyopt",
            "ec_paramgen_curve:P-256",
            "-nodes",
            "-days",
            "2",
            "-subj",
            "/CN=test",
            "-addext",
            "subjectAltName=IP:127.0.0.1",
            "-keyout",
            ACCOUNT / "key",
            "-out",
            ACCOUNT / "ca.crt",
        ],
        check=True,
        capture_output=True,
    )
    os.environ.update(KUBERNETES_SERVICE_HOST="127.0.0.1", KUBERNETES_SERVICE_PORT="6443")


class Names(socketserver.BaseRequestHandler):
    """The DNS server. It has the A and SRV records of a headless service."""

    def handle(self):
        question, sock = self.request
        labels, at = [], 12
        while question[at]:
            labels.append(question[at + 1 : at + 1 + question[at]].decode().lower())
            at += question[at] + 1
        kind = struct.unpack_from("!H", question, at + 1)[0]
        name, asked = ".".join(labels), question[12 : at + 5]
        pods = {pod.name: pod for pod in self.server.pods.members if pod.exists}
        records = []
        known = name == DOMAIN
        if name == f"_peer._tcp.{DOMAIN}":
            known = bool(pods)
            if kind == 33:
                records = [struct.pack("!HHH", 0, 100, 2380) + encode(f"{pod}.{DOMAIN}") for pod in pods]
        elif name.endswith("." + DOMAIN) and labels[0] in pods:
            known = True
            if kind == 1:
                records = [socket.inet_aton(pods[labels[0]].address)]
        body = b"".join(struct.pack("!HHHIH", 0xC00C, kind, 1, 1, len(r)) + r for r in records)
        head = struct.pack("!HHHHH", 0x8180 if known else 0x8183, 1, len(records), 0, 0)
        sock.sendto(question[:2] + head + asked + body, self.client_address)


def encode(name):
    return b"".join(bytes([len(label)]) + label.encode() for label in name.split(".")) + b"\0"


class Api(http.server.BaseHTTPRequestHandler):
    """The API server. It has the objects that the chart's Role allows."""

    protocol_version = "HTTP/1.1"

    def handle(self):
        with contextlib.suppress(OSError):  # The pod was killed, or its request has timed out.
            super().handle()

    def answer(self, code, body):
        text = json.dumps(body).encode()
        self.send_response(code)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text)

    def stored(self):
        pods = self.server.pods
        return {
            "configmaps/kvd-cluster": pods.marker,
            "secrets/kvd-peer": pods.secret,
            "secrets/kvd-root": pods.root_secret,
            "secrets/kvd-auto-ca": pods.ca_secret,
            "configmaps/kvd-auto-ca": pods.published_ca,
            "/openid/v1/jwks": pods.key_set,
        }.get(self.path.removeprefix("/api/v1/namespaces/default/"))

    def do_GET(self):
        pods = self.server.pods
        if pods.api_refuses:
            self.answer(pods.api_refuses, {"message": "not now"})
        elif self.path == "/apis/apps/v1/namespaces/default/statefulsets/kvd":
            spec = {"replicas": pods.says, "selector": {"matchLabels": {"app": "kvd"}}, **pods.storage()}
            self.answer(
                200, {"metadata": {"name": "kvd", "namespace": "default"}, "spec": spec, "status": pods.rollout}
            )
        elif self.stored():
            self.answer(200, self.stored())
        else:
            self.answer(404, {"message": f"no {self.path}"})

    def do_PATCH(self):
        pods = self.server.pods
        patch = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        with pods.lock:
            stored = self.stored()
            version = stored["metadata"]["resourceVersion"]
            if patch.get("metadata", {}).get("resourceVersion", version) != version:
                return self.answer(409, {"message": "the object has been modified"})
            stored["data"] = {**stored.get("data", {}), **patch["data"]}
            stored["metadata"]["resourceVersion"] = str(int(version) + 1)
        return self.answer(200, stored)

    def log_message(self, *_):
        pass


def empty_secret():
    return {"metadata": {"resourceVersion": "1"}}


class Pod(Member):
    """The pod of slot N. It has the address 127.0.1.N+1 and the chart's ports."""

    def __init__(self, pods, slot):
        super().__init__(pods, f"kvd-{slot}")
        self.address = f"127.0.1.{slot + 1}"
        self.exists = False  # Whether DNS knows its name.
        self.exits = []  # The exit statuses of all its processes.

    @property
    def endpoint(self):
        return f"{self.address}:2379"

    def arguments(self):
        return [
            f"--name={self.name}",
            f"--data-dir={self.data_dir}",
            "--kubernetes-statefulset=kvd",
            "--kubernetes-namespace=default",
            *(
                f"--listen-{what}-urls=http://{self.address}:{port}"
                for what, port in (("client", 2379), ("peer", 2380), ("metrics", 2381))
            ),
            "--membership-timeout=1s",
            "--shutdown-guard-max-wait=60s",
            "--termination-grace-period=100s",
            *(["--peer-secret-name=kvd-peer"] if self.cluster.secret else []),
            *(flag.replace("{endpoint}", self.endpoint) for flag in self.cluster.flags),
        ]

    def end(self):
        """Ends the pod as Kubernetes does: its name disappears after the process, its volume
        stays."""
        self.exits.append(self.stop())
        self.exists = False


class Pods(Cluster):
    """A StatefulSet. `wanted` pods run; the API server reports `says` as the number of replicas."""

    def __init__(self, wanted=3, flags=(), environment=None, program=KVD):
        super().__init__(0, flags)
        self.program = program
        self.environment = environment or (lambda pod: {})
        self.lock = threading.Lock()
        self.wanted = self.says = wanted
        self.persistent = True  # If false, the StatefulSet says that the data is in an emptyDir.
        self.rollout = {}  # The status of the StatefulSet.
        self.api_refuses = 0  # An HTTP status that the API server returns for every GET. 0: none.
        self.marker = {"metadata": {"name": "kvd-cluster", "resourceVersion": "1"}}
        self.secret = empty_secret()  # None: new processes do without.
        self.root_secret = empty_secret()
        self.ca_secret, self.published_ca = empty_secret(), empty_secret()
        self.key_set = {"keys": []}
        self.cores = []  # The only cores that new processes may use. Empty: all.
        self.servers = contextlib.ExitStack()

    def __enter__(self):
        socketserver.ThreadingUDPServer.allow_reuse_address = True
        names = socketserver.ThreadingUDPServer(("127.0.0.1", 53), Names)
        api = http.server.ThreadingHTTPServer(("127.0.0.1", 6443), Api)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(ACCOUNT / "ca.crt", ACCOUNT / "key")
        # Each handshake runs in the thread of its connection. Otherwise one paused pod would block all others.
        api.socket = context.wrap_socket(api.socket, server_side=True, do_handshake_on_connect=False)
        for server in (names, api):
            server.pods, server.daemon_threads = self, True
            threading.Thread(target=server.serve_forever, daemon=True).start()
            self.servers.callback(server.server_close)
            self.servers.callback(server.shutdown)
        return super().__enter__()

    def __exit__(self, *fault):
        with self.servers:
            super().__exit__(*fault)

    def storage(self):
        """The part of the StatefulSet's spec that describes the data volume."""
        pod = {"containers": [{"volumeMounts": [{"name": "data", "mountPath": str(self.folder)}]}], "volumes": []}
        if self.persistent:
            return {"template": {"spec": pod}, "volumeClaimTemplates": [{"metadata": {"name": "data"}}]}
        return {"template": {"spec": pod | {"volumes": [{"name": "data", "emptyDir": {}}]}}}

    def pod(self, slot):
        while len(self.members) <= slot:
            self.members.append(Pod(self, len(self.members)))
        return self.members[slot]

    def run(self, pod):
        environment = [f"{name}={value}" for name, value in self.environment(pod).items()]
        pod.exists = True
        pinned = ("taskset", "-c", ",".join(map(str, self.cores))) if self.cores else ()
        pod.start(prefix=(*pinned, "env", *environment))

    def tend(self):
        """Starts all wanted pods that do not run, as the StatefulSet controller does."""
        for slot in range(self.wanted):
            pod = self.pod(slot)
            if pod.process is not None and pod.process.poll() is not None:
                pod.exits.append(pod.await_exit())
            if pod.process is None:
                self.run(pod)

    def scale(self, wanted):
        """Scales a StatefulSet with parallel pod management: all surplus pods get SIGTERM at
        once."""
        self.wanted = self.says = wanted
        beyond = [pod for pod in self.members[wanted:] if pod.process is not None]
        for pod in beyond:
            pod.signal(signal.SIGTERM)
        for pod in beyond:
            pod.exits.append(pod.await_exit())
            pod.exists = False

    def await_members(self, timeout=TIMEOUT):
        """Waits until the members are exactly the wanted pods, all voters and healthy."""
        wanted = [f"kvd-{slot}" for slot in range(self.wanted)]

        def are_wanted():
            self.tend()
            endpoints = ",".join(pod.endpoint for pod in self.members[: self.wanted])
            listed = self.kvctl("member", "list", "-w", "json", endpoints=endpoints, check=False, timeout="2s")
            if listed.returncode != 0:
                return False
            members = json.loads(listed.stdout)["members"]
            names = sorted(m.get("name", "") for m in members if not m.get("isLearner"))
            if names != wanted or len(members) != len(wanted):
                return False
            return self.kvctl("endpoint", "health", endpoints=endpoints, check=False, timeout="2s").returncode == 0

        await_condition(f"members {wanted}", are_wanted, timeout)

    def cluster_ids(self):
        """The ids of all clusters of which any pod was ever a member."""
        return {
            found
            for pod in self.members
            for found in re.findall(r"member of the cluster: cluster=([0-9a-f]+)", pod.log())
        }
