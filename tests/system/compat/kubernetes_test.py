"""Tests kvd as the store of a real kube-apiserver, and kills kvd's leader during the test. The
API server connects with a client certificate. A quota stops a flood of custom resources.
`kvctl get --decode` shows the same objects as kubectl.
"""

import gzip
import json
import os
import secrets
import subprocess
import sys

import pytest

from kvdtest.cluster import await_condition
from kvdtest.decoded import RECORDED, comparable, decoded_objects, parse_yaml
from kvdtest.environment import ROOT
from kvdtest.ports import free_ports

pytestmark = [pytest.mark.etcd, pytest.mark.needs("kube-apiserver", "kubectl"), pytest.mark.usefixtures("tls")]


class ApiServer:
    def __init__(self, endpoints, folder):
        self.folder = folder
        self.endpoints = ",".join(f"https://{endpoint}" for endpoint in endpoints.split(","))
        self.port = free_ports(1)[0]
        self.token = secrets.token_hex(16)
        (folder / "tokens").write_text(f'{self.token},admin,1,"system:masters"\n')
        subprocess.run(["openssl", "genrsa", "-out", folder / "accounts.key", "2048"], check=True, capture_output=True)

    def __enter__(self):
        key = self.folder / "accounts.key"
        with open(self.folder / "log", "ab") as log:
            self.process = subprocess.Popen(
                [
                    "kube-apiserver",
                    f"--etcd-servers={self.endpoints}",
                    "--bind-address=127.0.0.1",
                    f"--etcd-cafile={os.environ['KVCTL_CACERT']}",
                    f"--etcd-certfile={os.environ['KVCTL_CERT']}",
                    f"--etcd-keyfile={os.environ['KVCTL_KEY']}",
                    f"--secure-port={self.port}",
                    f"--cert-dir={self.folder / 'certificates'}",
                    f"--token-auth-file={self.folder / 'tokens'}",
                    "--authorization-mode=RBAC",
                    "--service-account-issuer=https://kubernetes.default.svc",
                    f"--service-account-key-file={key}",
                    f"--service-account-signing-key-file={key}",
                    "--service-cluster-ip-range=10.0.0.0/24",
                    "--endpoint-reconciler-type=none",
                ],
                stdout=log,
                stderr=log,
            )
        await_condition("the API server to be ready", self.ready)
        return self

    def __exit__(self, kind, *_):
        self.process.terminate()
        self.process.wait()
        if kind is not None:
            print(*(self.folder / "log").read_text().splitlines()[-20:], sep="\n", file=sys.stderr)

    def ready(self):
        assert self.process.poll() is None, "kube-apiserver has exited"
        return self.run("get", "--raw", "/readyz", check=False).stdout == "ok"

    def command(self, *arguments):
        return [
            "kubectl",
            f"--server=https://127.0.0.1:{self.port}",
            "--insecure-skip-tls-verify",
            f"--token={self.token}",
            f"--cache-dir={self.folder / 'cache'}",
            *arguments,
        ]

    def run(self, *arguments, stdin=None, check=True):
        result = subprocess.run(self.command(*arguments), input=stdin, capture_output=True, text=True)
        assert not check or result.returncode == 0, f"kubectl {' '.join(arguments)}: {result.stderr}"
        return result

    def names(self, *arguments):
        return set(self.run("get", "configmaps", "-o", "name", *arguments).stdout.split())


def objects(numbers):
    return json.dumps(
        {
            "apiVersion": "v1",
            "kind": "List",
            "items": [
                {
                    "apiVersion": "v1",
                    "kind": "ConfigMap",
                    "data": {"value": "x" * 1000},
                    "metadata": {"name": f"c{n}", "namespace": "default", "labels": {"third": str(n % 3)}},
                }
                for n in numbers
            ],
        }
    )


DEFINITION = """
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: reports.example.com}
spec:
  group: example.com
  scope: Cluster
  names: {plural: reports, kind: Report}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]
"""
REPORT = "---\napiVersion: example.com/v1\nkind: Report\nmetadata: {name: r%d}\n"
NODE_LEASE = """---
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata: {name: node, namespace: kube-node-lease}
spec: {holderIdentity: node, renewTime: "2030-01-01T00:00:%02d.000000Z"}
"""


def a_quota_stops_custom_resources_but_not_node_leases(cluster, server):
    cluster.kvctl("quota", "set", "/registry/example.com/", "--keys=10")
    await_condition("the new resource", lambda: server.run("get", "reports", check=False).returncode == 0)
    apply = "apply", "--server-side", "--validate=false", "-f", "-"
    flood = server.run(*apply, stdin="".join(REPORT % n + NODE_LEASE % n for n in range(20)), check=False)
    assert flood.stderr.count("quota exceeded for prefix ") == 10, flood.stderr
    assert "/registry/example.com/" in flood.stderr
    assert flood.stdout.count("report.example.com/") == 10
    assert flood.stdout.count("lease.coordination.k8s.io/node") == 20
    assert server.ready()
    server.run("delete", "report", "r0", "--wait=false")
    server.run(*apply, stdin=REPORT % 20)


def remove_defaults(shown):
    """Removes the fields that the API server does not store, but adds when it reads."""
    if shown["kind"] == "PersistentVolumeClaim":
        del shown["status"]["phase"]
    if shown["kind"] == "Job":
        del shown["metadata"]["labels"]
    for claim in shown.get("spec", {}).get("volumeClaimTemplates", []):
        del claim["apiVersion"], claim["kind"]


def decoded_objects_equal_those_of_kubectl(cluster, server):
    server.run("create", "--validate=false", "-f", str(ROOT / "tests/system/compat/kinds.yaml"))
    revision = json.loads(cluster.kvctl("get", "none", "--count-only", "-w", "json").stdout)["header"]["revision"]
    stored = decoded_objects(cluster, f"--rev={revision}").values()
    decoded = {(each["apiVersion"], each["metadata"].get("uid")): each for each in stored}
    resources = server.run("api-resources", "--verbs=watch", "-o", "name").stdout.split()
    listed = server.run("get", ",".join(resources), "--all-namespaces", "--show-managed-fields", "-o", "yaml").stdout
    kinds = set()
    for shown in parse_yaml(listed)["items"]:
        key = shown["apiVersion"], shown["metadata"]["uid"]
        # Skip an object that has changed since, or that the API server has converted to another version.
        if int(shown["metadata"].pop("resourceVersion")) <= revision and key in decoded:
            remove_defaults(shown)
            assert comparable(decoded[key]) == comparable(shown)
            kinds.add(shown["kind"])
    assert len(kinds) >= 45 and {"Pod", "Node", "Event"} <= kinds, kinds


def test_kube_apiserver_keeps_its_objects_when_the_leader_dies(cluster, folder):
    wanted = {f"configmap/c{n}" for n in range(400)}
    thirds = {f"configmap/c{n}" for n in range(0, 400, 3)}
    with ApiServer(cluster.endpoints, folder) as server:
        with open(folder / "heard", "w") as heard:
            watcher = subprocess.Popen(server.command("get", "configmaps", "-o", "name", "--watch"), stdout=heard)
        try:
            server.run("create", "-f", "-", stdin=DEFINITION)
            server.run("create", "-f", "-", stdin=objects(range(200)))
            old = server.run("get", "configmap", "c1", "-o", "json").stdout
            cluster.leader().kill()
            server.run("create", "-f", "-", stdin=objects(range(200, 400)))
            assert wanted <= server.names("--chunk-size=50"), "objects are missing"
            assert server.names("-l", "third=0") == thirds

            # An update that is based on an old version of an object must fail.
            server.run("patch", "configmap", "c1", "-p", '{"data":{"value":"new"}}')
            late = server.run("replace", "-f", "-", stdin=old, check=False)
            assert late.returncode != 0 and "Conflict" in late.stderr, late.stderr

            server.run("delete", "configmaps", "-l", "third=0")
            assert server.names() & wanted == wanted - thirds

            # The watcher prints a name for each event: creation, update, deletion.
            told = sorted([*wanted, "configmap/c1", *thirds])
            await_condition(
                "the watcher to receive each change exactly once",
                lambda: sorted(name for name in (folder / "heard").read_text().split() if name in wanted) == told,
            )
        finally:
            watcher.kill()
            watcher.wait()
        a_quota_stops_custom_resources_but_not_node_leases(cluster, server)
    cluster.kvctl("import", "-", stdin=gzip.decompress(RECORDED.read_bytes()).decode())
    with ApiServer(cluster.endpoints, folder) as server:
        assert server.names() & wanted == wanted - thirds, "a second API server finds other objects"
        decoded_objects_equal_those_of_kubectl(cluster, server)
