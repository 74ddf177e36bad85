"""The scenarios, each in a namespace of its own; see README.md for what each is to show."""

import base64
import contextlib
import itertools
import json
import lzma
import pathlib
import re
import secrets
import shlex
import shutil
import subprocess
import sys
import tempfile
import time

from commands import PATIENCE, Failed, Skipped, await_condition, kubectl_json, sh
from control_plane import move
from load import KVCTL, Load, Pressure, ROOT, kvctl
from observers import ChartAlerts, await_console, console
from prober import Prober

sys.path.append(str(ROOT / "tests/e2e"))
from certificates import Authority, key_id  # noqa: E402
from cluster import free_ports  # noqa: E402
from printed import blocks  # noqa: E402
from s3_servers import KEY_ID, SECRET, Seaweed  # noqa: E402

CHART = ROOT / "helm/kvd"
# Small, so that five fit beside each other.
VALUES = {
    "resources": {"requests": {"cpu": "10m", "memory": "64Mi"}, "limits": {"memory": "512Mi"}},
    "persistence": {"size": "1Gi"},
    "minReadySeconds": 0,
}


class Release:
    """One installation in a namespace of its own."""

    def __init__(self, options, namespace):
        self.options = options
        self.namespace = namespace
        self.helm = options.helm

    def __enter__(self):
        sh("kubectl", "delete", "namespace", self.namespace, "--ignore-not-found", "--wait")
        sh("kubectl", "create", "namespace", self.namespace)
        return self

    def __exit__(self, kind, *_):
        if kind is not None:
            print(self.story(), flush=True)
            if self.options.keep:
                return
        # A namespace that is deleted ends its pods while they are still wanted: they would wait for
        # each other's return.
        sh(self.helm, "uninstall", "kvd", "-n", self.namespace, check=False)
        sh("kubectl", "delete", "namespace", self.namespace, "--wait=false", check=False)

    def k(self, *arguments, check=True):
        return sh("kubectl", "-n", self.namespace, *arguments, check=check)

    def get(self, *arguments):
        return kubectl_json("-n", self.namespace, "get", *arguments)

    def values(self, overrides):
        repository, tag = self.options.image.rsplit(":", 1)
        return json.dumps({**VALUES, "image": {"repository": repository, "tag": tag}, **overrides})

    def install(self, *flags, wait=True, chart=CHART, **overrides):
        waits = ("--wait", "--timeout", "5m") if wait else ()
        sh(self.helm, "upgrade", "--install", "kvd", chart, "-n", self.namespace, "-f", "-", *waits,
           *flags, stdin=self.values(overrides))
        return self

    def uninstall(self):
        sh(self.helm, "uninstall", "kvd", "-n", self.namespace, "--wait", "--timeout", "5m")

    def scale(self, count):
        self.k("scale", "statefulset/kvd", f"--replicas={count}")

    def endpoint(self):
        address = self.get("service", "kvd")["spec"]["clusterIP"]
        return f"{address}:2379"

    def pods(self):
        pods = self.get("pods", "-l", "app.kubernetes.io/component=server")["items"]
        return {pod["metadata"]["name"]: pod for pod in pods}

    def restarts(self):
        return sum(status["restartCount"] for pod in self.pods().values()
                   for status in pod["status"].get("containerStatuses", []))

    def ready(self, count):
        # From the pods themselves: right after a deletion the StatefulSet's own count is an old one.
        def all_ready():
            ready = [name for name, pod in self.pods().items()
                     if "deletionTimestamp" not in pod["metadata"] and any(
                         c["type"] == "Ready" and c["status"] == "True"
                         for c in pod["status"].get("conditions", []))]
            return True if len(ready) == count == len(self.pods()) else f"ready: {ready}"
        await_condition(f"{count} ready pods", all_ready)

    def members(self):
        result = kvctl(self.endpoint(), "member", "list", "-w", "json")
        return json.loads(result.stdout).get("members", []) if result.returncode == 0 else []

    def ids(self):
        return {member["name"]: member["ID"] for member in self.members()}

    def await_members(self, count, patience=PATIENCE):
        wanted = sorted(f"kvd-{n}" for n in range(count))

        def equal():
            members = self.members()
            names = sorted(member.get("name", "?") for member in members)
            voters = [m for m in members if not m.get("isLearner")]
            return True if names == wanted and len(voters) == count else names
        began = time.monotonic()
        await_condition(f"members {wanted}", equal, patience)
        return time.monotonic() - began

    def cluster_id(self):
        result = kvctl(self.endpoint(), "member", "list", "-w", "json", timeout="30s")
        if result.returncode != 0:
            raise Failed(f"no member list: {result.stderr}")
        return json.loads(result.stdout)["header"]["cluster_id"]

    def leader(self):
        """The name of the pod that leads."""
        statuses = kvctl(self.endpoint(), "endpoint", "status", "-w", "json").stdout
        leader = json.loads(statuses)[0]["Status"]["leader"]
        return next(m["name"] for m in self.members() if m["ID"] == leader)

    def log(self, pod):
        """Of this container and of the one before it."""
        return "".join(self.k("logs", pod, "--tail=200", *which, check=False).stdout
                       for which in (("--previous",), ()))

    def resident_bytes(self, pod):
        """Zero: it does not say."""
        metrics = sh("kubectl", "get", "--raw", f"/api/v1/namespaces/{self.namespace}/pods/{pod}:2381"
                     "/proxy/metrics", check=False).stdout
        return next((float(line.split()[1]) for line in metrics.splitlines()
                     if line.startswith("process_resident_memory_bytes ")), 0)

    def ended_for_memory(self):
        """Pods whose container the kernel ended last."""
        return [name for name, pod in self.pods().items()
                for status in pod["status"].get("containerStatuses", [])
                if status.get("lastState", {}).get("terminated", {}).get("reason") == "OOMKilled"]

    def node_of(self, pod):
        return self.pods()[pod]["spec"]["nodeName"]

    def hold_down(self, pod):
        """The pod stays, its container ends: there is no such image. Deleting the pod undoes it."""
        self.k("patch", "pod", pod, "-p", json.dumps(
            {"spec": {"containers": [{"name": "kvd", "image": "localhost/none:1"}]}}))
        await_condition(f"{pod} down", lambda: not any(
            "running" in status["state"]
            for status in self.pods()[pod]["status"]["containerStatuses"]) or "up")

    def in_volume(self, pod, command):
        """Runs a shell command in the volume of a pod that is down, at /volume."""
        claim = f"data-{pod}"
        spec = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "hand"}, "spec": {
            "restartPolicy": "Never",
            "nodeName": self.node_of_claim(claim),
            "securityContext": {"runAsUser": 65532, "runAsGroup": 65532, "fsGroup": 65532},
            "volumes": [{"name": "volume", "persistentVolumeClaim": {"claimName": claim}}],
            "containers": [{"name": "hand", "image": self.options.hand_image,
                            "imagePullPolicy": "IfNotPresent", "command": ["sh", "-c", command],
                            "volumeMounts": [{"name": "volume", "mountPath": "/volume"}]}]}}
        sh("kubectl", "-n", self.namespace, "create", "-f", "-", stdin=json.dumps(spec))

        def over():
            phase = self.get("pod", "hand")["status"].get("phase")
            if phase == "Failed":
                raise Failed(f"{command} in {claim}: {self.k('logs', 'hand', check=False).stdout}")
            return phase == "Succeeded" or phase
        await_condition(f"{command!r} in {claim}", over)
        self.k("delete", "pod", "hand", "--grace-period=0", "--force")
        await_condition("the hand to be gone", lambda: self.k(
            "get", "pod", "hand", check=False).returncode != 0 or "there")

    def node_of_claim(self, claim):
        volume = kubectl_json("get", "pv", self.get("pvc", claim)["spec"]["volumeName"])
        terms = volume["spec"].get("nodeAffinity", {}).get("required", {}).get(
            "nodeSelectorTerms", [])
        names = [value for term in terms for expression in term.get("matchExpressions", [])
                 if expression["key"] == "kubernetes.io/hostname"
                 for value in expression["values"]]
        return names[0] if names else None

    def story(self):
        lines = [self.k("get", "pods,pvc", "-o", "wide", check=False).stdout]
        for pod in self.pods():
            lines.append(f"--- {pod}\n{self.log(pod)}")
        return "\n".join(lines)

    def load(self):
        return Load(self.endpoint())

    def lasting_endpoint(self):
        """Of a Service that is not the chart's, and outlives an uninstallation."""
        spec = {"apiVersion": "v1", "kind": "Service", "metadata": {"name": "lasting"}, "spec": {
            "selector": {"app.kubernetes.io/instance": "kvd",
                         "app.kubernetes.io/component": "server"},
            "ports": [{"name": "client", "port": 2379}]}}
        sh("kubectl", "-n", self.namespace, "apply", "-f", "-", stdin=json.dumps(spec))
        return f"{self.get('service', 'lasting')['spec']['clusterIP']}:2379"


def settle(load):
    """Some writes, so that there is something to lose."""
    least = len(load.acknowledged) + 20
    await_condition("twenty more writes", lambda: len(load.acknowledged) >= least or "few")


def judge(release, load, cluster_id, members):
    if load.faults:
        raise Failed("; ".join(load.faults))
    if release.cluster_id() != cluster_id:
        raise Failed("this is another cluster")
    release.await_members(members)


def s01(options):
    """install n=1,3,5 with --wait"""
    said = []
    for count in (1, 3, 5):
        times = []
        for n in range(options.times):
            with Release(options, f"kvd-s01-{count}-{n}") as release:
                began = time.monotonic()
                release.install(replicaCount=count)
                times.append(time.monotonic() - began)
                release.await_members(count)
                if release.restarts():
                    raise Failed(f"{release.restarts()} restarts")
        said.append(f"{count}: {len(times)} of {len(times)}, ready after "
                    f"{min(times):.0f} to {max(times):.0f} s")
    return said


def installs(options):
    """install three members, twenty times over: one cluster and no restart each time"""
    times = []
    for n in range(20):
        with Release(options, f"kvd-installs-{n}") as release:
            began = time.monotonic()
            release.install()
            times.append(time.monotonic() - began)
            release.await_members(3)
            if release.restarts():
                raise Failed(f"{release.restarts()} restarts in run {n + 1}")
        # Pods that are still going would make the next run slower than it is.
        await_condition(f"the end of run {n + 1}", lambda: sh(
            "kubectl", "get", "namespace", release.namespace, check=False).returncode != 0
            or "its namespace is there")
    return [f"{len(times)} of 20, ready after {', '.join(f'{one:.0f}' for one in times)} s"]


@contextlib.contextmanager
def name_server(release):
    """A way to the cluster's name server for this release alone, not open yet: a Service without
    addresses. Yields what the pods need, and the function that opens it."""
    service = {"apiVersion": "v1", "kind": "Service", "metadata": {"name": "names"}, "spec": {
        "ports": [{"name": name, "port": 53, "protocol": protocol}
                  for name, protocol in (("dns", "UDP"), ("dns-tcp", "TCP"))]}}
    sh("kubectl", "-n", release.namespace, "create", "-f", "-", stdin=json.dumps(service))
    address = release.get("service", "names")["spec"]["clusterIP"]
    slices = kubectl_json("-n", "kube-system", "get", "endpointslices", "-l",
                          "kubernetes.io/service-name=kube-dns")["items"]
    if not slices:
        raise Skipped("kube-system has no endpoints of kube-dns")

    def open_it():
        for n, one in enumerate(slices):
            mine = {"apiVersion": one["apiVersion"], "kind": "EndpointSlice",
                    "metadata": {"name": f"names-{n}",
                                 "labels": {"kubernetes.io/service-name": "names"}},
                    "addressType": one["addressType"], "ports": one["ports"],
                    "endpoints": [{"addresses": endpoint["addresses"]}
                                  for endpoint in one["endpoints"]]}
            sh("kubectl", "-n", release.namespace, "create", "-f", "-", stdin=json.dumps(mine))
    suffix = "svc.cluster.local"
    yield {"dnsPolicy": "None", "dnsConfig": {
        "nameservers": [address], "options": [{"name": "ndots", "value": "5"}],
        "searches": [f"{release.namespace}.{suffix}", suffix, "cluster.local"]}}, open_it


def s02(options):
    """installed while no name can be resolved; a minute later names are there"""
    with Release(options, "kvd-s02") as release, name_server(release) as (pod_names, open_it):
        began = time.monotonic()
        release.install(wait=False, podTemplate={"merge": {"spec": pod_names}})
        # Each says it every ten seconds: six times are the minute.
        await_condition("three pods that have said six times whom they wait for", lambda: (
            len(release.pods()) == 3 and all(release.log(pod).count("waiting for: ") >= 6
                                             for pod in release.pods())) or "not yet")
        if kvctl(release.endpoint(), "endpoint", "health", timeout="2s").returncode == 0:
            raise Failed("a cluster was founded without names")
        outage = time.monotonic() - began
        open_it()
        release.ready(3)
        release.await_members(3)
        if release.restarts():
            raise Failed(f"{release.restarts()} restarts")
        return [f"ready {time.monotonic() - began - outage:.0f} s after an outage of {outage:.0f} s"]


def s03(options):
    """each founder dies once at each step of the founding: one cluster comes of it

    Needs the image REPOSITORY:failpoints, besides --image, on every node:
      ./dev build release kvd_failpoints kvctl && cp build/release/bin/kvctl build/release/failpoints/
      python3 packaging/image.py archive build/release/failpoints localhost/kvd:failpoints build/kvd-failpoints.tar
    """
    repository = options.image.rsplit(":", 1)[0]
    points = sorted({point for path in (ROOT / "server").rglob("*.cc")
                     for point in re.findall(r'\bFAILPOINT\("([^"]+)"', path.read_text())})
    said = []
    for n, point in enumerate(points):
        with Release(options, f"kvd-s03-{n}") as release:
            release.install(wait=False, image={"repository": repository, "tag": "failpoints"}, extraEnv=[
                {"name": "FAILPOINT", "value": point},
                {"name": "FAILPOINT_ONCE", "value": "/var/lib/kvd/died"}])
            await_condition("three containers", lambda: len(release.pods()) == 3 and all(
                pod["status"].get("containerStatuses") for pod in release.pods().values()) or "fewer")
            if any("ImagePull" in status["state"].get("waiting", {}).get("reason", "")
                   for pod in release.pods().values() for status in pod["status"]["containerStatuses"]):
                raise Skipped(f"the nodes have no image {repository}:failpoints; --list says how it is made")
            release.ready(3)
            release.await_members(3)
            founded = {cluster for pod in release.pods() for cluster in re.findall(
                r"member of the cluster: cluster=([0-9a-f]+)", release.log(pod))}
            if len(founded) != 1:
                raise Failed(f"{point}: members of {founded}")
            if not release.restarts():
                raise Failed(f"nobody came to {point}")
            said.append(f"{point}: {release.restarts()} died")
    return said


def s04(options):
    """one founder Pending for a while: nothing is founded, and then it is"""
    with Release(options, "kvd-s04") as release:
        release.k("create", "quota", "two", "--hard=pods=2")
        release.install(wait=False)
        await_condition("two pods", lambda: len(release.pods()) == 2)
        # The pods are created in parallel, so the quota can refuse any of them.
        missing, = {"kvd-0", "kvd-1", "kvd-2"} - set(release.pods())
        await_condition(f"both pods to wait for {missing}", lambda: all(
            f"waiting for: {missing} " in release.log(pod) for pod in release.pods()))
        if kvctl(release.endpoint(), "endpoint", "health", timeout="2s").returncode == 0:
            raise Failed("two of three founded a cluster")
        release.k("delete", "quota", "two")
        # After so many refusals, Kubernetes would wait for minutes. A change makes it try again at once.
        release.k("annotate", "statefulset/kvd", "quota=removed")
        release.ready(3)
        release.await_members(3)
        return [f"{release.restarts()} restarts"]


def scale_steps(release, load, steps, scale):
    times = []
    for count in steps:
        scale(count)
        times.append(f"{count}: {release.await_members(count, release.options.scale_within):.0f} s")
        release.ready(count)
        settle(load)
    return times


def upgrades_keep_the_scale(release, helm):
    """After kubectl scale, an upgrade that changes something else: Helm 4 refuses to take the count
    back, Helm 3 takes it; said or not, the members follow the count and nothing is lost."""
    release.scale(3)
    release.await_members(3)
    release.ready(3)
    upgraded = sh(helm, "upgrade", "kvd", CHART, "-n", release.namespace, "-f", "-", check=False,
                  stdin=release.values({"replicaCount": 1, "podAnnotations": {"changed": "yes"}}))
    count = release.get("statefulset", "kvd")["spec"]["replicas"]
    release.await_members(count)
    release.ready(count)
    if upgraded.returncode == 0:
        return f"another upgrade sets the count to {count}"
    if "conflict" not in upgraded.stderr or count != 3:
        raise Failed(f"the upgrade failed, and {count} are wanted: {upgraded.stderr}")
    # The way out that the chart's notes give.
    release.install(replicaCount=3, wait=False, podAnnotations={"changed": "yes"})
    release.await_members(3)
    release.ready(3)
    return "another upgrade is refused as a conflict; with replicaCount=3 it goes through"


def s05(options):
    """1->3->5->3->1 with kubectl, then with helm, writes going on"""
    said = []
    for way in ("kubectl", "helm"):
        with Release(options, f"kvd-s05-{way}") as release:
            release.install(replicaCount=1)
            cluster = release.cluster_id()
            with release.load() as load:
                settle(load)
                scale = release.scale if way == "kubectl" else (
                    lambda count: release.install(replicaCount=count, wait=False))
                times = scale_steps(release, load, (3, 5, 3, 1), scale)
            judge(release, load, cluster, 1)
            said.append(f"{way}: members after {', '.join(times)}; {load.report()}")
    helms = [("helm", options.helm), *([("the other helm", options.other_helm)]
                                       if options.other_helm else [])]
    for n, (name, helm) in enumerate(helms):
        with Release(options, f"kvd-s05-upgrade{n}") as release:
            release.helm = helm
            release.install(replicaCount=1)
            cluster = release.cluster_id()
            with release.load() as load:
                settle(load)
                said.append(f"{name}: {upgrades_keep_the_scale(release, helm)}")
                settle(load)
            judge(release, load, cluster, release.get("statefulset", "kvd")["spec"]["replicas"])
    return said


def s06(options):
    """5->1 in one step"""
    with Release(options, "kvd-s06") as release:
        release.install(replicaCount=5)
        cluster = release.cluster_id()
        with release.load() as load:
            settle(load)
            release.scale(1)
            took = release.await_members(1)
            settle(load)
        judge(release, load, cluster, 1)
        return [f"members after {took:.0f} s", load.report()]


def s06b(options):
    """3->1 while kvd-0 is on a new disk, and back to 3"""
    with Release(options, "kvd-s06b") as release:
        # A learner for as long as it takes to scale.
        release.install(persistence={"size": "1Gi"})
        cluster = release.cluster_id()
        with release.load() as load:
            settle(load)
            lose_volume(release, "kvd-0")
            release.scale(1)
            release.await_members(1)
            settle(load)
            release.scale(3)
            release.await_members(3)
            release.ready(3)
            settle(load)
        judge(release, load, cluster, 3)
        return [load.report()]


def s07(options):
    """3->0->3 and 3->0->5: nobody leaves, the data is there"""
    with Release(options, "kvd-s07") as release:
        release.install()
        cluster, ids = release.cluster_id(), release.ids()
        with release.load() as load:
            for count in (3, 5):
                settle(load)
                release.scale(0)
                await_condition("no pod", lambda: not release.pods() or "pods are left")
                release.scale(count)
                release.await_members(count)
                release.ready(count)
                if release.cluster_id() != cluster or not ids.items() <= release.ids().items():
                    raise Failed("members came back as others")
            settle(load)
        judge(release, load, cluster, 5)
        return [load.report()]


def lose_volume(release, pod):
    claim = f"data-{pod}"
    before = release.get("pvc", claim)["metadata"]["uid"]
    release.k("delete", "pvc", claim, "--wait=false")
    release.k("delete", "pod", pod, "--grace-period=1", "--wait=false")

    def replaced():
        result = release.k("get", "pvc", claim, "-o", "jsonpath={.metadata.uid}", check=False)
        return result.returncode == 0 and result.stdout != before
    await_condition("another volume", lambda: replaced() or "the old one")


def s08(options):
    """the volume of a follower, of the leader, of pod 0 is lost"""
    said = []
    with Release(options, "kvd-s08") as release:
        release.install()
        cluster = release.cluster_id()
        with release.load() as load:
            settle(load)
            for victim in ("follower", "leader", "kvd-0"):
                leader = release.leader()
                pod = {"leader": leader, "kvd-0": "kvd-0"}.get(victim) or next(
                    name for name in release.ids() if name not in (leader, "kvd-0"))
                old = release.ids()[pod]
                began = time.monotonic()
                lose_volume(release, pod)
                await_condition("a new member id", lambda: release.ids().get(pod) not in (old, None)
                                or release.ids())
                release.await_members(3)
                release.ready(3)
                said.append(f"{victim} replaced in {time.monotonic() - began:.0f} s")
                settle(load)
        judge(release, load, cluster, 3)
        return [*said, load.report()]


def s08_damage(options):
    """the state of a pod is damaged, and then its log"""
    said = []
    with Release(options, "kvd-s08-damage") as release:
        release.install()
        cluster, ids = release.cluster_id(), release.ids()
        with release.load() as load:
            for files, keeps_id in ("state-*/*.sst", True), ("log/*.log", False):
                settle(load)
                release.hold_down("kvd-1")
                release.in_volume("kvd-1", f"for file in /volume/data/member/{files}; do echo x > $file; done")
                began = time.monotonic()
                release.k("delete", "pod", "kvd-1", "--grace-period=0", "--force")
                await_condition("a repair", lambda: "the damaged files are replaced" in release.log("kvd-1") or "none")
                release.await_members(3)
                release.ready(3)
                if (release.ids() == ids) != keeps_id:
                    raise Failed(f"after damage in {files}, the members are {release.ids()}; they were {ids}")
                said.append(f"{files.partition('/')[0].rstrip('-*')} repaired in {time.monotonic() - began:.0f} s")
            settle(load)
        judge(release, load, cluster, 3)
        return [*said, load.report()]


def chaos(options, command, node, *others):
    """Does something to a machine. Skipped: there is no driver for it."""
    if not options.chaos:
        raise Skipped(f"nodes cannot be made to {command} without --chaos")
    number = node.removeprefix("node")
    sh(pathlib.Path(options.chaos) / "node", command, number,
       *(other.removeprefix("node") for other in others))


@contextlib.contextmanager
def trouble(options, command, remedy, node, *others):
    """The remedy comes also after a failure: the next scenario needs the node."""
    try:
        for other in others or [None]:
            chaos(options, command, node, *([other] if other else []))
        yield
    finally:
        if options.chaos:
            chaos(options, remedy, node)
            await_node(node, True)


def await_node(node, ready):
    def is_so():
        got = sh("kubectl", "get", "node", node, "-o", "json", check=False)
        conditions = json.loads(got.stdout)["status"]["conditions"] if got.returncode == 0 else []
        status = next((c["status"] for c in conditions if c["type"] == "Ready"), "not there")
        return (status == "True") == ready or status
    await_condition(f"{node} {'ready' if ready else 'missed'}", is_so)


def gateway():
    """The node through which this machine reaches Services, if there is one: without it the clients
    of a scenario reach nobody."""
    address = kubectl_json("get", "service", "kubernetes", "-n", "default")["spec"]["clusterIP"]
    route = sh("ip", "route", "get", address, check=False).stdout.split()
    via = route[route.index("via") + 1] if "via" in route else None
    return next((node["metadata"]["name"] for node in kubectl_json("get", "nodes")["items"]
                 if any(one["address"] == via for one in node["status"]["addresses"])), None)


@contextlib.contextmanager
def cordoned(nodes):
    """No pod is put there meanwhile."""
    try:
        for node in nodes:
            sh("kubectl", "cordon", node)
        yield
    finally:
        for node in nodes:
            sh("kubectl", "uncordon", node)


def install_apart(release, **values):
    """Each of three pods on a node of its own, kvd-0 not on the gateway. The nodes, by pod."""
    behind = gateway()
    with cordoned([behind] if behind else []):
        release.k("create", "quota", "one", "--hard=pods=1")
        release.install(wait=False, spread={"mode": "hard"}, **values)
        await_condition("kvd-0 to have a node", lambda: "kvd-0" in release.pods() and
                        "nodeName" in release.pods()["kvd-0"]["spec"] or "none")
    release.k("delete", "quota", "one")
    release.ready(3)
    release.await_members(3)
    return {pod: release.node_of(pod) for pod in release.pods()}


def s09(options):
    """a lost volume while the others cannot be reached: it waits, and founds nothing"""
    if not options.chaos:
        raise Skipped("nodes cannot be cut off without --chaos")
    with Release(options, "kvd-s09") as release:
        nodes = install_apart(release)
        cluster, ids = release.cluster_id(), release.ids()
        others = [nodes[pod] for pod in ("kvd-1", "kvd-2")]
        with release.load() as load:
            settle(load)
            # The new volume is to be made where the old one was.
            with cordoned(others), trouble(options, "isolate", "heal", nodes["kvd-0"], *others):
                lose_volume(release, "kvd-0")
                await_condition("kvd-0 to say whom it waits for", lambda: all(
                    "waiting for: " in release.log("kvd-0") and other in release.log("kvd-0")
                    for other in ("kvd-1", "kvd-2")) or "silent")
                settle(load)
                if release.ids() != ids:
                    raise Failed("members changed while it was cut off")
            await_condition("a new member id", lambda: release.ids().get("kvd-0") not in
                            (ids["kvd-0"], None) or release.ids())
            release.ready(3)
            settle(load)
        judge(release, load, cluster, 3)
        return [load.report()]


def transfers(release):
    terms = json.loads(kvctl(release.endpoint(), "endpoint", "status", "-w", "json").stdout)
    return terms[0]["Status"]["raftTerm"]


def s12(options):
    """a rolling restart under load, with fifty probes a second"""
    with Release(options, "kvd-s12") as release:
        release.install()
        cluster, ids = release.cluster_id(), release.ids()
        with release.load() as load, Prober(release.endpoint()) as prober:
            settle(load)
            before = transfers(release)
            began = time.monotonic()
            release.k("rollout", "restart", "statefulset/kvd")
            release.k("rollout", "status", "statefulset/kvd", "--timeout=10m")
            took = time.monotonic() - began
            settle(load)
        judge(release, load, cluster, 3)
        if release.ids() != ids:
            raise Failed("members changed")
        moved = transfers(release) - before
        said = [f"{took:.0f} s, {moved} transfers", prober.report(), load.report()]
        if moved > 2:
            raise Failed(f"leadership moved more than twice: {'; '.join(said)}")
        if prober.silence() >= options.gaps_within:
            raise Failed(f"gaps of {options.gaps_within} s or more in all: {'; '.join(said)}")
        return said


def s13(options):
    """a rolling restart while another pod is down: the permit keeps the quorum"""
    with Release(options, "kvd-s13") as release:
        release.install(shutdown={"quorumGuardMaxWait": "60s"})
        cluster = release.cluster_id()
        with release.load() as load:
            settle(load)
            release.hold_down("kvd-0")
            release.k("rollout", "restart", "statefulset/kvd")
            await_condition("a pod that waits for its permit", lambda: any(
                "waiting for the permit" in release.log(pod) for pod in release.pods()) or "none")
            settle(load)
            release.k("delete", "pod", "kvd-0", "--grace-period=0", "--force")
            release.k("rollout", "status", "statefulset/kvd", "--timeout=10m")
        judge(release, load, cluster, 3)
        return [load.report()]


def s14(options):
    """kubectl delete pod --all"""
    with Release(options, "kvd-s14") as release:
        release.install()
        cluster, ids = release.cluster_id(), release.ids()
        with release.load() as load:
            settle(load)
            release.k("delete", "pod", "-l", "app.kubernetes.io/component=server")
            release.ready(3)
            settle(load)
        judge(release, load, cluster, 3)
        if release.ids() != ids:
            raise Failed("members changed")
        return [load.report()]


def drain(node):
    return subprocess.Popen(["kubectl", "drain", node, "--ignore-daemonsets",
                             "--delete-emptydir-data", "--timeout=60s"],
                            stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)


def s15(options):
    """two nodes are drained at once: the budget lets one member go at a time, and nobody is removed"""
    with Release(options, "kvd-s15") as release:
        release.install(spread={"mode": "hard"})
        cluster, ids = release.cluster_id(), release.ids()
        nodes = sorted({release.node_of(pod) for pod in ids})
        if len(nodes) < 3:
            raise Skipped("the three pods share nodes")
        least = 3
        with release.load() as load:
            settle(load)
            drains = [drain(node) for node in nodes[:2]]
            try:
                while any(one.poll() is None for one in drains):
                    bound = [pod for pod in release.pods().values()
                             if "deletionTimestamp" not in pod["metadata"] and any(
                                 c["type"] == "Ready" and c["status"] == "True"
                                 for c in pod["status"].get("conditions", []))]
                    least = min(least, len(bound))
                    time.sleep(0.5)
            finally:
                for node in nodes[:2]:
                    sh("kubectl", "uncordon", node)
            release.ready(3)
            settle(load)
        judge(release, load, cluster, 3)
        if release.ids() != ids:
            raise Failed("members changed")
        if least < 2:
            raise Failed(f"{least} pods were ready at one moment")
        refused = sum(one.returncode != 0 for one in drains)
        return [f"{refused} of 2 drains had to wait for the other node", load.report()]


def s16(options):
    """SIGKILL of each member in turn, by force"""
    with Release(options, "kvd-s16") as release:
        release.install()
        cluster, ids = release.cluster_id(), release.ids()
        with release.load() as load:
            for pod in ("kvd-0", "kvd-1", "kvd-2", release.leader()):
                settle(load)
                release.k("delete", "pod", pod, "--force", "--grace-period=0")
                release.ready(3)
        judge(release, load, cluster, 3)
        if release.ids() != ids:
            raise Failed("members changed")
        return [load.report()]


def leader_that_may_fail(release, load, nodes):
    """Its name. A leader on the gateway is restarted: that hands the leadership to another machine."""
    behind = gateway()
    for _ in nodes:
        leader = release.leader()
        if nodes[leader] != behind:
            return leader
        release.k("delete", "pod", leader)
        release.ready(3)
        settle(load)
    raise Failed(f"the leadership comes back to {leader}, on the node that clients come through")


def without_a_machine(options, name, command, remedy):
    """The leader's machine."""
    if not options.chaos:
        raise Skipped(f"no machine can be made to {command} without --chaos")
    with Release(options, name) as release:
        nodes = install_apart(release)
        cluster, ids = release.cluster_id(), release.ids()
        with release.load() as load:
            settle(load)
            pod = leader_that_may_fail(release, load, nodes)
            with trouble(options, command, remedy, nodes[pod]):
                settle(load)
                # Until it is missed its pod counts as ready, and would once more afterwards.
                await_node(nodes[pod], False)
                settle(load)
            release.ready(3)
            settle(load)
        judge(release, load, cluster, 3)
        if release.ids() != ids:
            raise Failed("members changed")
        return [f"it was {pod}, the leader", load.report()]


def s16_power(options):
    """the machine of a member loses its power, and gets it back"""
    return without_a_machine(options, "kvd-s16-power", "stop", "start")


def s16_pause(options):
    """the machine of a member hangs, is given up by the others, and goes on where it was"""
    return without_a_machine(options, "kvd-s16-pause", "pause", "resume")


def s08_machine(options):
    """a machine is lost with its disk; an empty one of the same name takes its place"""
    if not options.chaos:
        raise Skipped("no machine can be wiped without --chaos")
    with Release(options, "kvd-s08-machine") as release:
        nodes = install_apart(release)
        cluster, ids = release.cluster_id(), release.ids()
        with release.load() as load:
            settle(load)
            with trouble(options, "stop", "start", nodes["kvd-0"]):
                chaos(options, "wipe", nodes["kvd-0"])
                sh("kubectl", "delete", "node", nodes["kvd-0"])
                release.k("delete", "pvc", "data-kvd-0", "--wait=false")
                release.k("delete", "pod", "kvd-0", "--force", "--grace-period=0")
                settle(load)
            await_condition("a new member id", lambda: release.ids().get("kvd-0") not in
                            (ids["kvd-0"], None) or release.ids())
            release.ready(3)
            settle(load)
        judge(release, load, cluster, 3)
        after = release.ids()
        if any(after.get(pod) != ids[pod] for pod in ("kvd-1", "kvd-2")):
            raise Failed(f"others were replaced too: {ids}, then {after}")
        return [load.report()]


def s16_twin(options):
    """a machine is given up while it lives: its pod begins anew elsewhere, the old member is nobody"""
    if not options.chaos:
        raise Skipped("nodes cannot be cut off without --chaos")
    with Release(options, "kvd-s16-twin") as release:
        nodes = install_apart(release)
        # Two members on one machine are better than one on none.
        release.install(wait=False, spread={"mode": "soft"})
        release.k("rollout", "status", "statefulset/kvd", "--timeout=10m")
        cluster, ids = release.cluster_id(), release.ids()
        claim = release.get("pvc", "data-kvd-0")["metadata"]["uid"]
        with release.load() as load:
            settle(load)
            with trouble(options, "isolate", "heal", nodes["kvd-0"]):
                await_node(nodes["kvd-0"], False)
                release.k("delete", "pvc", "data-kvd-0", "--wait=false")
                release.k("delete", "pod", "kvd-0", "--force", "--grace-period=0")
                await_condition("another claim", lambda: release.k(
                    "get", "pvc", "data-kvd-0", "-o", "jsonpath={.metadata.uid}",
                    check=False).stdout not in ("", claim) or "the old one, or none")
                await_condition("a new member id", lambda: release.ids().get("kvd-0") not in
                                (ids["kvd-0"], None) or release.ids())
                release.ready(3)
                settle(load)
                after = release.ids()
            # The old one speaks again until its machine hears that it is to end.
            settle(load)
            release.await_members(3)
        judge(release, load, cluster, 3)
        if release.ids() != after:
            raise Failed("the old member came back")
        return [load.report()]


def s16_oom(options):
    """a load that would fill its memory many times over: each member lives within its limit; told of
    memory that they do not have, members are ended by the kernel, and come back"""
    limit = 256 << 20
    resources = {"resources": {"requests": {"cpu": "10m", "memory": "64Mi"},
                               "limits": {"memory": f"{limit >> 20}Mi"}},
                 # What is put here is not to meet the quota, which follows from the volume's size.
                 "storage": {"quotaBackendBytes": "0"}}
    with Release(options, "kvd-s16-oom") as release:
        release.install(**resources)
        cluster, ids = release.cluster_id(), release.ids()
        most = 0

        def taken(pressure):
            nonlocal most
            most = max([most, *(release.resident_bytes(pod) for pod in ids)])
            if release.restarts():
                raise Failed(f"restarted with {most / 2**20:.0f} MiB: {release.ended_for_memory()}")
            return pressure.taken() >= 4 * limit or f"{pressure.taken() >> 20} MiB"
        with release.load() as load:
            settle(load)
            with Pressure(release.endpoint(), limit // 4, value_bytes=256 << 10) as pressure:
                await_condition("four times the limit to be put", lambda: taken(pressure), 900)
            if not most:
                raise Failed("no member says how much memory it has")
            settle(load)
            release.install(**resources, config={"memory-bytes": 16 * limit})
            # The caches must outgrow the limit. They keep only small values.
            with Pressure(release.endpoint(), limit, value_bytes=1000):
                await_condition("a member that the kernel ends",
                                lambda: bool(release.ended_for_memory()) or "none", 900)
                ended = release.ended_for_memory()
            release.ready(3)
            settle(load)
            # What they left in their logs has to fit as well.
            release.install(**resources)
            settle(load)
        judge(release, load, cluster, 3)
        if release.ids() != ids:
            raise Failed("members changed")
        if release.restarts():
            raise Failed("restarted with the right setting")
        return [f"at most {most / 2**20:.0f} of {limit >> 20} MiB resident",
                f"then ended for their memory: {', '.join(sorted(ended))}", load.report()]


def s17(options):
    """a rollout of an image that is not there, and the way back"""
    with Release(options, "kvd-s17") as release:
        release.install()
        cluster = release.cluster_id()
        with release.load() as load:
            settle(load)
            release.install(wait=False, image={"repository": "localhost/none", "tag": "1"})
            await_condition("a pod without its image", lambda: any(
                "waiting" in s.get("state", {}) for pod in release.pods().values()
                for s in pod["status"].get("containerStatuses", [])) or "none")
            settle(load)
            sh(release.helm, "rollback", "kvd", "1", "-n", release.namespace)
            release.ready(3)
        judge(release, load, cluster, 3)
        return [load.report()]


def s18(options):
    """helm uninstall and install, volumes kept"""
    with Release(options, "kvd-s18") as release:
        release.install()
        cluster, ids = release.cluster_id(), release.ids()
        with Load(release.lasting_endpoint()) as load:
            settle(load)
            began = time.monotonic()
            release.uninstall()
            await_condition("no pod", lambda: not release.pods() or "pods are left")
            took = time.monotonic() - began
            release.install()
            settle(load)
        judge(release, load, cluster, 3)
        if release.ids() != ids:
            raise Failed("other members")
        if took >= options.uninstall_within:
            raise Failed(f"uninstalling took {took:.0f} s")
        return [f"uninstalled in {took:.0f} s", load.report()]


def s19(options):
    """scale down and up again with kept volumes: old disks begin anew"""
    with Release(options, "kvd-s19") as release:
        release.install()
        cluster, ids = release.cluster_id(), release.ids()
        with release.load() as load:
            settle(load)
            release.scale(1)
            release.await_members(1)
            await_condition("one pod", lambda: len(release.pods()) == 1 or "more")
            settle(load)
            release.scale(3)
            release.await_members(3)
        judge(release, load, cluster, 3)
        again = release.ids()
        if any(again[f"kvd-{n}"] == ids[f"kvd-{n}"] for n in (1, 2)):
            raise Failed("a removed id came back")
        return [load.report()]


def s20(options):
    """an old copy of a volume is put back: of one member, then of all at once"""
    with Release(options, "kvd-s20") as release:
        release.install()
        cluster, ids = release.cluster_id(), release.ids()
        with release.load() as load:
            settle(load)
            release.hold_down("kvd-2")
            release.in_volume("kvd-2", "cp -a /volume/data /volume/copy")
            release.k("delete", "pod", "kvd-2")
            release.ready(3)
            settle(load)
            release.hold_down("kvd-2")
            release.in_volume("kvd-2", "rm -r /volume/data && mv /volume/copy /volume/data")
            release.k("delete", "pod", "kvd-2")
            await_condition("the old copy to be found out", lambda: (
                "is older than what its member acknowledged" in release.log("kvd-2")) or "silent")
            await_condition("a new member id", lambda: release.ids().get("kvd-2") not in
                            (ids["kvd-2"], None) or release.ids())
            release.ready(3)
            settle(load)
        judge(release, load, cluster, 3)

        # All of them: nobody is left who knows better, and nothing is thrown away.
        ids = release.ids()
        kvctl(release.endpoint(), "put", "before", "yes")
        claims = sorted(ids)

        def with_all_down(command):
            release.scale(0)
            await_condition("no pod", lambda: not release.pods() or "pods are left")
            for pod in claims:
                release.in_volume(pod, command)
            release.scale(3)
            release.ready(3)
        with_all_down("cp -a /volume/data /volume/copy")
        kvctl(release.endpoint(), "put", "after", "yes")
        with_all_down("rm -r /volume/data && mv /volume/copy /volume/data")
        release.await_members(3)
        if release.cluster_id() != cluster or release.ids() != ids:
            raise Failed("another cluster, or other members")
        if "yes" not in kvctl(release.endpoint(), "get", "before").stdout:
            raise Failed("what the copies held is gone")
        return [load.report()]


def s21(options):
    """the right to read the count is gone during a scale-down: nobody is removed; then it is back"""
    with Release(options, "kvd-s21") as release:
        release.install()
        cluster, ids = release.cluster_id(), release.ids()
        with release.load() as load:
            settle(load)
            binding = release.k("get", "rolebinding", "kvd", "-o", "json").stdout
            release.k("delete", "rolebinding", "kvd")
            release.scale(1)
            await_condition("one pod", lambda: len(release.pods()) == 1 or "more")
            sh("kubectl", "apply", "-f", "-", stdin=binding)
            # One of three has no quorum: it serves again only with the others.
            release.scale(3)
            release.ready(3)
        judge(release, load, cluster, 3)
        if release.ids() != ids:
            raise Failed("somebody was removed, or came anew")
        return [load.report()]


def s22(options):
    """source=file: helm scales, pods that only kubectl asked for are not taken in"""
    with Release(options, "kvd-s22") as release:
        file = {"membership": {"desiredReplicas": {"source": "file", "pollInterval": "2s"},
                               "stabilityWindow": "5s", "unreachableBeforeRemove": "5s"}}
        release.install(**file)
        cluster = release.cluster_id()
        with release.load() as load:
            settle(load)
            release.scale(5)
            await_condition("pods that are not wanted", lambda: all(
                re.search("not wanted|which excludes", release.log(pod))
                for pod in ("kvd-3", "kvd-4")) or "silent")
            release.await_members(3)
            settle(load)
            release.install(replicaCount=5, wait=False, **file)
            release.await_members(5)
            release.ready(5)
            settle(load)
        judge(release, load, cluster, 5)
        return [load.report()]


def in_pod(release, pod, *command, check=True):
    """kvctl as a person runs it, in a pod that may be no member."""
    return release.k("exec", pod, "-c", "kvd", "--", "kvctl", *command, check=check)


def lose_volumes(release, pods):
    """All of them before any of them is back."""
    release.k("delete", "pvc", *(f"data-{pod}" for pod in pods), "--wait=false")
    release.k("delete", "pod", *pods, "--force", "--grace-period=0")
    await_condition("other volumes", lambda: all(
        "deletionTimestamp" not in claim["metadata"]
        for claim in release.get("pvc")["items"]) or "old ones")


def await_said(release, pods, words):
    """In kvctl status of each, which answers whatever the process waits for."""
    def said():
        silent = [pod for pod in pods if words not in in_pod(
            release, pod, "status", check=False).stdout]
        return not silent or f"{silent} do not say {words!r}"
    await_condition(f"{words!r}", said)


def written(release, load):
    """What was acknowledged and is gone."""
    result = kvctl(release.endpoint(), "get", load.prefix, "--prefix", "--keys-only", timeout="60s")
    if result.returncode != 0:
        raise Failed(f"the keys cannot be read: {result.stderr}")
    there = {int(line.split("/")[-1]) for line in result.stdout.split() if line}
    return [number for number in load.acknowledged if number not in there]


def s10(options):
    """two of three volumes are lost: what is left waits, and goes on alone when a person says so"""
    with Release(options, "kvd-s10") as release:
        release.install()
        cluster = release.cluster_id()
        with release.load() as load:
            settle(load)
        if load.faults:
            raise Failed("; ".join(load.faults))
        lose_volumes(release, ["kvd-0", "kvd-2"])
        await_said(release, ["kvd-0", "kvd-2"], "waits for")
        if kvctl(release.endpoint(), "put", "x", "y", timeout="5s").returncode == 0:
            raise Failed("one of three acknowledged a write")

        # Asked of a pod that has nothing, and done as it says.
        plan = json.loads(in_pod(release, "kvd-0", "recover", "plan", "-w", "json").stdout)
        if plan.get("survivor") != "kvd-1":
            raise Failed(f"the plan goes on with {plan.get('survivor')}: {plan}")
        began = time.monotonic()
        commands = [step.split() for step in plan["steps"] if step.split()[0] in ("helm", "kubectl")]
        if len(commands) != 2:
            raise Failed(f"the plan has no two commands: {plan['steps']}")
        for program, *arguments in commands:
            arguments = [str(CHART) if word == "helm/kvd" else word for word in arguments]
            sh(release.helm if program == "helm" else program, *arguments)
        release.await_members(3)
        release.ready(3)
        took = time.monotonic() - began
        after = release.cluster_id()
        if after == cluster:
            raise Failed("it goes on under the old id")
        if lost := written(release, load):
            raise Failed(f"{len(lost)} writes that kvd-1 held are lost: {lost[:10]}")

        # The setting stays, and does nothing more.
        ids = release.ids()
        release.k("delete", "pod", "kvd-1")
        release.ready(3)
        if (release.cluster_id(), release.ids()) != (after, ids):
            raise Failed("a restart forced once more")
        with release.load() as load:
            settle(load)
        judge(release, load, after, 3)
        return [f"three members {took:.0f} s after the first command", load.report()]


def s11(options):
    """all volumes are lost: halted, until a person gives the cluster up, for a backup or for nothing"""
    with Release(options, "kvd-s11") as release:
        release.install()
        with release.load() as load:
            settle(load)
        pods = sorted(release.ids())
        backup = pathlib.Path(tempfile.mkdtemp()) / "last.db"
        saved = kvctl(release.endpoint(), "snapshot", "save", str(backup), timeout="60s")
        if saved.returncode != 0:
            raise Failed(f"no backup: {saved.stderr}")
        keep_in_claim(release, backup)

        def lose_all():
            cluster = release.cluster_id()
            lose_volumes(release, pods)
            await_said(release, pods, "no disk holds data, but cluster")
            return f"{int(cluster):x}"

        # With the backup. Its claim can be mounted on one node only: one pod begins, others join it.
        lost = lose_all()
        wrong = in_pod(release, "kvd-0", "cluster", "forget", "1", check=False)
        if wrong.returncode == 0:
            raise Failed("a cluster was forgotten by a wrong id")
        restore_first_pod(release, lost)
        release.await_members(1)
        release.install()
        release.await_members(3)
        if gone := written(release, load):
            raise Failed(f"{len(gone)} writes of the backup are lost: {gone[:10]}")

        # And with nothing.
        lost = lose_all()
        in_pod(release, "kvd-2", "cluster", "forget", lost)
        release.await_members(3)
        release.ready(3)
        if len(written(release, load)) != len(load.acknowledged):
            raise Failed("a new cluster holds what the old one did")
        with release.load() as load:
            settle(load)
        judge(release, load, release.cluster_id(), 3)
        return [load.report()]


def restore_first_pod(release, lost, **values):
    """Gives up the cluster with the ID `lost`, and starts kvd-0 from the backup of keep_in_claim."""
    restore = {"enabled": True, "source": {"pvc": {"claim": "backups", "file": "last.db"}}}
    release.install(wait=False, replicaCount=1, restore=restore, **values)
    await_condition("one pod", lambda: len(release.pods()) == 1 or "more")
    # With local volumes, the empty volume of kvd-0 may be on another node than the backup.
    lose_volumes(release, ["kvd-0"])
    await_said(release, ["kvd-0"], "no disk holds data, but cluster")
    in_pod(release, "kvd-0", "cluster", "forget", lost)


def keep_in_claim(release, file):
    """In a claim `backups`, by a pod that ends."""
    claim = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "backups"},
             "spec": {"accessModes": ["ReadWriteOnce"],
                      "resources": {"requests": {"storage": "100Mi"}}}}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "keeper"}, "spec": {
        "securityContext": {"runAsUser": 65532, "runAsGroup": 65532, "fsGroup": 65532},
        "volumes": [{"name": "volume", "persistentVolumeClaim": {"claimName": "backups"}}],
        "containers": [{"name": "keeper", "image": release.options.hand_image,
                        "imagePullPolicy": "IfNotPresent", "command": ["sleep", "3600"],
                        "volumeMounts": [{"name": "volume", "mountPath": "/volume"}]}]}}
    for thing in (claim, pod):
        sh("kubectl", "-n", release.namespace, "create", "-f", "-", stdin=json.dumps(thing))
    release.k("wait", "pod/keeper", "--for=condition=Ready", "--timeout=5m")
    with open(file, "rb") as content:
        subprocess.run(["kubectl", "-n", release.namespace, "exec", "-i", "keeper", "--", "sh", "-c",
                        "cat > /volume/last.db"], stdin=content, check=True)
    release.k("delete", "pod", "keeper", "--grace-period=0", "--force")


def read_secret(release, name):
    return {key: base64.b64decode(value).decode()
            for key, value in release.get("secret", name).get("data", {}).items()}


def write_secret(release, name, **entries):
    release.k("patch", "secret", name, "-p", json.dumps({"stringData": entries}))


def await_kvctl(release, pod, *command):
    def succeeds():
        result = in_pod(release, pod, *command, check=False)
        return result.returncode == 0 and "Warning" not in result.stderr or result.stdout + result.stderr
    await_condition(f"kvctl {' '.join(command)} in {pod}", succeeds)


def await_tls_required(release):
    await_condition("the keys in the Secret", lambda: "keys" in read_secret(release, "kvd-peer"))
    await_kvctl(release, "kvd-0", "status")  # Warns about each member that does not require TLS.


def s23(options):
    """a plain install requires TLS; a new peer key, 3->5->3, a lost volume"""
    with Release(options, "kvd-s23") as release:
        release.install()
        cluster = release.cluster_id()
        await_tls_required(release)
        old, new = read_secret(release, "kvd-peer")["keys"], secrets.token_hex(32)
        with release.load() as load:
            write_secret(release, "kvd-peer", keys=f"{new}\n{old}")
            await_condition("all members to log the new key", lambda: all(
                key_id(new) in release.log(pod) for pod in release.pods()))
            write_secret(release, "kvd-peer", keys=new)
            scale_steps(release, load, (5, 3), lambda count: release.install(replicaCount=count, wait=False))
            lose_volume(release, "kvd-0")
            release.ready(3)
            settle(load)
        judge(release, load, cluster, 3)
        await_tls_required(release)
        if read_secret(release, "kvd-peer")["keys"] != new:
            raise Failed("helm or a new member has replaced the key")
        return [load.report()]


def s24(options):
    """rolling update from a chart without the peer secret"""
    if not options.old_chart:
        raise Skipped("needs --old-chart")
    with Release(options, "kvd-s24") as release:
        release.install(chart=options.old_chart)
        cluster, ids = release.cluster_id(), release.ids()
        await_condition("a warning about the peer port", lambda: "does not authenticate" in in_pod(
            release, "kvd-0", "status", check=False).stderr)
        with release.load() as load:
            settle(load)
            release.install()
            await_tls_required(release)
            settle(load)
        judge(release, load, cluster, 3)
        if release.ids() != ids or release.restarts():
            raise Failed("a member was replaced or has crashed")
        return [load.report()]


def create_tls_secret(release):
    domain = f"{release.namespace}.svc"
    with tempfile.TemporaryDirectory() as folder:
        ca = Authority(pathlib.Path(folder) / "ca")
        pair = ca.issue("tls", f"DNS:kvd.{domain},DNS:*.kvd-peer.{domain},DNS:localhost")
        release.k("create", "secret", "generic", "kvd-tls", f"--from-file={ca.cert},{pair.cert},{pair.key}")


def expect_refusal(release, words, *command):
    result = in_pod(release, "kvd-0", *command, check=False)
    if result.returncode == 0 or words not in result.stderr:
        raise Failed(f"kvctl {command[0]} was not refused with {words!r}: {result.stderr}")


def check_secured(release, anonymous="user name is empty"):
    expect_refusal(release, anonymous, "get", "k", "--user=")
    expect_refusal(release, "", "get", "k", "--endpoints=http://localhost:2379")
    expect_refusal(release, "", "auth", "disable")
    await_kvctl(release, "kvd-1", "status")
    sh(release.helm, "test", "kvd", "-n", release.namespace)
    in_pod(release, "kvd-2", "snapshot", "save", "/tmp/backup")
    in_pod(release, "kvd-2", "snapshot", "status", "/tmp/backup")
    if not release.resident_bytes("kvd-0"):
        raise Failed("kvd-0 has no metrics")


def check_service_account(release):
    user = f"system:serviceaccount:{release.namespace}:default"
    for line in ("role add app", "role grant-permission app readwrite app/ --prefix",
                 f"user add {user} --no-password", f"user grant-role {user} app"):
        in_pod(release, "kvd-0", *line.split())
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "app"}, "spec": {
        "terminationGracePeriodSeconds": 0,
        "volumes": [{"name": "kvd-token", "projected": {
            "sources": [{"serviceAccountToken": {"audience": "kvd", "path": "token"}}]}}],
        "containers": [{"name": "app", "image": release.options.hand_image,
                        "imagePullPolicy": "IfNotPresent", "command": ["sleep", "3600"],
                        "volumeMounts": [{"name": "kvd-token", "mountPath": "/kvd"}]}]}}
    sh("kubectl", "-n", release.namespace, "create", "-f", "-", stdin=json.dumps(pod))
    release.k("wait", "pod/app", "--for=condition=Ready", "--timeout=5m")
    for_kvd, for_api_server = (
        "--auth-jwt-token=" + release.k("exec", "app", "--", "cat", f"{folder}/token").stdout
        for folder in ("/kvd", "/var/run/secrets/kubernetes.io/serviceaccount"))
    for member in release.pods():
        in_pod(release, member, "put", "app/k", "v", for_kvd)
    expect_refusal(release, "permission denied", "get", "other", for_kvd)
    expect_refusal(release, "invalid auth token", "get", "app/k", for_api_server)


def s25(options):
    """TLS and users: helm test, kvctl, backup, metrics, a ServiceAccount, a new password, lost volumes"""
    with Release(options, "kvd-s25") as release:
        create_tls_secret(release)
        release.install(tls={"client": {"secretName": "kvd-tls"}},
                        auth={"enabled": True, "serviceAccountAudience": "kvd"})
        check_secured(release)
        check_service_account(release)
        old = read_secret(release, "kvd-root")["password"].strip()
        write_secret(release, "kvd-root", password="changed")
        await_kvctl(release, "kvd-0", "get", "k", "--password=changed")
        lose_volume(release, "kvd-1")
        release.ready(3)
        await_kvctl(release, "kvd-1", "check", "cluster")
        expect_refusal(release, "authentication failed", "get", "k", f"--password={old}")

        header = json.loads(in_pod(release, "kvd-0", "get", "k", "-w", "json").stdout)["header"]
        pods = sorted(release.pods())
        lose_volumes(release, pods)
        await_said(release, pods, "no disk holds data, but cluster")
        in_pod(release, "kvd-0", "recover", "plan")
        in_pod(release, "kvd-0", "cluster", "forget", f"{header['cluster_id']:x}")
        release.ready(3)
        check_secured(release)
        return []


def s26(options):
    """your own peer key and password, client certificates, no access to the API server"""
    with Release(options, "kvd-s26") as release:
        create_tls_secret(release)
        release.k("create", "secret", "generic", "mine", f"--from-literal=keys={secrets.token_hex(32)}",
                  "--from-literal=password=secret\n")
        release.install(rbac={"create": False}, membership={"desiredReplicas": {"source": "file"}},
                        peer={"secretName": "mine"}, auth={"enabled": True, "secretName": "mine"},
                        tls={"client": {"secretName": "kvd-tls", "requireCertificates": True}})
        # Without a password, kvctl is the user "tls", the common name of its certificate.
        check_secured(release, anonymous="permission denied")
        in_pod(release, "kvd-0", "user", "add", "tls", "--no-password", "--password=secret")
        in_pod(release, "kvd-0", "user", "grant-role", "tls", "root")
        in_pod(release, "kvd-0", "get", "k", "--user=")
        return []


def s27(options):
    """a certificate from cert-manager, and a restore with TLS and users"""
    if sh("kubectl", "get", "crd", "certificates.cert-manager.io", check=False).returncode != 0:
        raise Skipped("needs cert-manager")
    with Release(options, "kvd-s27") as release, tempfile.TemporaryDirectory() as folder:
        ca, backup = Authority(pathlib.Path(folder) / "ca"), pathlib.Path(folder) / "last.db"
        release.k("create", "secret", "tls", "ca", f"--cert={ca.cert}", f"--key={ca.own.key}")
        sh("kubectl", "-n", release.namespace, "create", "-f", "-", stdin=json.dumps({
            "apiVersion": "cert-manager.io/v1", "kind": "Issuer", "metadata": {"name": "ca"},
            "spec": {"ca": {"secretName": "ca"}}}))
        secured = {"tls": {"client": {"issuerRef": {"name": "ca"}}}, "auth": {"enabled": True}}
        release.install(**secured)
        check_secured(release)
        in_pod(release, "kvd-0", "user", "add", "ann:hers")
        header = json.loads(in_pod(release, "kvd-0", "get", "k", "-w", "json").stdout)["header"]
        password = read_secret(release, "kvd-root")["password"].strip()
        saved = kvctl(release.endpoint(), "--insecure-skip-tls-verify", f"--user=root:{password}",
                      "snapshot", "save", str(backup), timeout="60s")
        if saved.returncode != 0:
            raise Failed(f"no backup: {saved.stderr}")
        keep_in_claim(release, backup)
        lose_volumes(release, sorted(release.pods()))
        restore_first_pod(release, f"{header['cluster_id']:x}", **secured)
        await_kvctl(release, "kvd-0", "user", "get", "ann")
        release.install(**secured)
        check_secured(release)
        return []


def s28(options):
    """the pods wait for a backup of etcd from kubectl exec"""
    with Release(options, "kvd-s28") as release:
        release.install(wait=False, restore={"enabled": True, "source": {"upload": True}})
        await_said(release, ["kvd-0"], "a backup to create the cluster from")
        files = ROOT / "tests/move/files"
        backup = lzma.decompress((files / "etcd-3.7.db.xz").read_bytes())

        def send(content):
            return subprocess.run(["kubectl", "-n", release.namespace, "exec", "-i", "kvd-0", "--", "kvctl", "snapshot",
                                   "restore", "-"], input=content, capture_output=True)
        if b"is cut off" not in (sent := send(backup[:-100])).stderr:
            raise Failed(f"a part of the backup was not refused as such: {sent.stderr}")
        if (sent := send(backup)).returncode != 0:
            raise Failed(f"the backup was refused: {sent.stderr}")
        release.ready(3)
        answers = json.loads(lzma.decompress((files / "etcd-3.7.json.xz").read_bytes()))
        expected = answers['kv/range {"key": "AA==", "range_end": "AA=="}']

        def versions(response):
            return [(each["key"], each.get("value"), int(each["mod_revision"])) for each in response["kvs"]]
        for pod in release.pods():
            found = json.loads(in_pod(release, pod, "get", "", "--prefix", "--user=root:secret", "-w", "json").stdout)
            if versions(found) != versions(expected):
                raise Failed(f"{pod} has other keys than etcd had")
        if release.restarts():
            raise Failed(f"{release.restarts()} restarts")
        return []


def s29(options):
    """the console and the alerts, in a rolling restart and without a machine"""
    if not options.chaos:
        raise Skipped("no machine can be made to stop without --chaos")
    with Release(options, "kvd-s29") as release:
        nodes = install_apart(release)
        with ChartAlerts(release, CHART) as prometheus:
            prometheus.await_states()
            before = {pod["metadata"]["uid"] for pod in release.pods().values()}
            release.install(wait=False, spread={"mode": "hard"}, config={
                "log-format": "json", "audit-log": "stdout", "audit-prefix": "/secrets/",
                "warning-unary-request-duration": "1s"})

            def restarted():
                prometheus.discover()
                return before.isdisjoint(pod["metadata"]["uid"] for pod in release.pods().values())
            await_condition("the rolling restart", restarted)
            release.ready(3)
            prometheus.await_states()
            if fired := prometheus.query('count_over_time(ALERTS{alertstate="firing"}[1h])'):
                raise Failed(f"the rolling restart has fired {fired}")
            in_pod(release, "kvd-0", "get", "/secrets/a")
            await_condition("an audit line", lambda: "/secrets/a" in release.log("kvd-0"))

            pod = next(pod for pod in ("kvd-1", "kvd-2") if nodes[pod] != gateway())
            with console(release) as url:
                await_console(url, down=[])
                with trouble(options, "stop", "start", nodes[pod]):
                    began = time.monotonic()
                    problems = await_console(url, down=[pod])
                    said = [f"the console after {time.monotonic() - began:.0f} s: {' '.join(problems)}"]
                    prometheus.await_states(KvdMemberDown="pending", KvdNoSpareVoter="pending")
                    said.append(f"two alerts pending after {time.monotonic() - began:.0f} s")
                    release.k("delete", "pod", pod, "--force")  # Its target vanishes.
                    prometheus.await_states(KvdMemberDown="firing", KvdNoSpareVoter="pending")
                    text = prometheus.alerts()["KvdMemberDown"]["annotations"]["description"]
                    if pod not in text or prometheus.query("count(up) != 2"):
                        raise Failed(f"{pod} is still a target, or the alert does not name it: {text}")
                    said.append(f"KvdMemberDown fired after {time.monotonic() - began:.0f} s: {text}")
                release.ready(3)
                await_console(url, down=[])
                prometheus.await_states()
        return said


NO_INSTANCE_ROLE = [{"name": "AWS_EC2_METADATA_DISABLED", "value": "true"}]


@contextlib.contextmanager
def s3_server(options):
    """SeaweedFS on this machine, with TLS. Yields the URL for the pods, and the certificate of the CA."""
    if not shutil.which(options.weed):
        raise Skipped("SeaweedFS not found; name its program with --weed")
    node = kubectl_json("get", "nodes")["items"][0]["status"]["addresses"][0]["address"]
    address = json.loads(sh("ip", "-json", "route", "get", node).stdout)[0]["prefsrc"]
    with tempfile.TemporaryDirectory() as folder, Seaweed(options.weed, pathlib.Path(folder, "s3")) as server:
        authority = Authority(pathlib.Path(folder, "ca"))
        pair, (port,) = authority.issue("s3", f"IP:{address}"), free_ports(1)
        server.command += [f"-s3.ip.bind={address}", f"-s3.port.https={port}", f"-s3.cert.file={pair.cert}",
                           f"-s3.key.file={pair.key}"]
        server.endpoint = server.endpoint.replace("127.0.0.1", address)
        server.start()
        yield f"s3://backups/kvd?endpoint=https://{address}:{port}", authority.cert.read_text()


def restore_as_the_page_says(release, url, lost):
    text = blocks("docs/kubernetes.md", "From the continuous backup")[0]
    for example, value in {"\\\n": "", "-n kvd": f"-n {release.namespace}", "helm/kvd": shlex.quote(str(CHART)),
                           "s3://bucket/kvd": url, "1f2e3d4c5b6a7988": lost}.items():
        text = text.replace(example, value)
    upgrade, delete, forget = map(shlex.split, text.splitlines())
    sh(release.helm, *upgrade[1:])
    sh(*delete)
    await_condition("forget", lambda: (result := sh(*forget, check=False)).returncode == 0 or result.stderr)


def await_plan(release, pod, words):
    """Returns the steps of the recovery plan, once it has these words."""
    plans = []

    def planned():
        plans.append(in_pod(release, pod, "recover", "plan", "-w", "json", check=False).stdout)
        return words in plans[-1] or plans[-1]
    await_condition(f"a plan with {words!r}", planned)
    return json.loads(plans[-1])["steps"]


def follow(release, steps):
    """Runs the commands among the steps of a plan. `forget` works only when its pod has halted."""
    for step in map(str.strip, steps):
        if step.startswith("helm "):
            sh(release.helm, *(str(CHART) if word == "helm/kvd" else word for word in shlex.split(step)[1:]))
        elif "cluster forget" in step:
            await_condition(step, lambda: (result := sh(*shlex.split(step), check=False)).returncode == 0 or result.stderr)
        elif step.startswith("kubectl "):
            sh(*shlex.split(step))


def put_in(release, pod, key):
    await_condition(f"a put in {pod}", lambda: (
        result := in_pod(release, pod, "put", key, "v", check=False)).returncode == 0 or result.stderr)


def check_keys(release, expected):
    release.await_members(3)
    release.ready(3)
    for pod in release.pods():
        if (keys := in_pod(release, pod, "get", "/", "--prefix", "--keys-only").stdout.split()) != expected:
            raise Failed(f"{pod} has {keys} instead of {expected}")


def s10_fork(options):
    """a pod that is only cut off is forced; the operator then keeps the history of the others"""
    if not options.chaos:
        raise Skipped("nodes cannot be cut off without --chaos")
    with Release(options, "kvd-s10-fork") as release:
        nodes = install_apart(release)
        with trouble(options, "isolate", "heal", nodes["kvd-2"], nodes["kvd-0"], nodes["kvd-1"]):
            put_in(release, "kvd-0", "/old")
            follow(release, await_plan(release, "kvd-2", "lost its quorum"))
            put_in(release, "kvd-2", "/new")
        await_said(release, ["kvd-0", "kvd-1"], "the history has forked")
        steps = await_plan(release, "kvd-2", "(kvd-0, kvd-1; revision")
        follow(release, itertools.dropwhile(lambda step: not step.startswith("or keep"), steps))
        check_keys(release, ["/old"])
        return ["three members have the chosen history"]


def s10_backup(options):
    """two volumes are lost, and the backup is newer than the third; the plan restores it"""
    if not options.chaos:
        raise Skipped("nodes cannot be cut off without --chaos")
    with s3_server(options) as (url, ca), Release(options, "kvd-s10-backup") as release:
        release.k("create", "secret", "generic", "kvd-backup", f"--from-literal=ca.crt={ca}",
                  f"--from-literal=keys={sh(KVCTL, 'backup', 'key').stdout}",
                  f"--from-literal=credentials=[default]\naws_access_key_id = {KEY_ID}\naws_secret_access_key = {SECRET}")
        nodes = install_apart(release, extraEnv=NO_INSTANCE_ROLE,
                              backup={"url": url, "secretName": "kvd-backup", "privateCa": True})
        with trouble(options, "isolate", "heal", nodes["kvd-2"], nodes["kvd-0"], nodes["kvd-1"]):
            put_in(release, "kvd-0", "/late")
            await_said(release, ["kvd-0"], "all writes")
            lose_volumes(release, ["kvd-0", "kvd-1"])
            await_said(release, ["kvd-0", "kvd-1"], "waits for")
        follow(release, await_plan(release, "kvd-0", "newer than the disk of kvd-2"))
        check_keys(release, ["/late"])
        return ["three members have the write that only the backup had"]


def s30(options):
    """all volumes are lost during writes; the cluster comes back from S3, and has lost at most 15 s"""
    with s3_server(options) as (url, ca), Release(options, "kvd-s30") as release:
        credentials = f"[default]\naws_access_key_id = {KEY_ID}\naws_secret_access_key = "
        release.k("create", "secret", "generic", "kvd-backup", f"--from-literal=ca.crt={ca}",
                  f"--from-literal=keys={sh(KVCTL, 'backup', 'key').stdout}",
                  f"--from-literal=credentials={credentials}wrong")
        release.install(extraEnv=NO_INSTANCE_ROLE, backup={"url": url, "secretName": "kvd-backup", "privateCa": True})
        pods, lost = sorted(release.pods()), f"{release.cluster_id():x}"
        in_pod(release, "kvd-0", "put", "/app/greeting", "hello")
        await_condition("a warning about the credentials", lambda: "SignatureDoesNotMatch" in in_pod(
            release, "kvd-0", "status", check=False).stderr)
        write_secret(release, "kvd-backup", credentials=credentials + SECRET)

        def await_verified(count):
            def verified():
                result = in_pod(release, "kvd-0", "backup", "list", "-w", "json", check=False)
                clusters = {each["cluster_id"] for each in json.loads(result.stdout or "[]") if each["verified"]}
                return len(clusters) == count or result.stdout + result.stderr
            await_condition(f"backups that {count} clusters have verified by themselves", verified)

        await_verified(1)
        in_pod(release, "kvd-0", "backup", "verify")
        exported = in_pod(release, "kvd-0", "backup", "export", "--prefix", "/app/").stdout
        if len(exported.splitlines()) != 1 or release.restarts():
            raise Failed(f"{release.restarts()} restarts; exported: {exported}")

        with Load(release.endpoint(), judged=False) as load:
            settle(load)
            times, numbers = load.acknowledged_at, load.acknowledged
            await_condition("45 s of writes", lambda: times[numbers[-1]] - times[numbers[0]] > 45)
            lose_volumes(release, pods)
            await_said(release, pods, f"no disk holds data, but cluster {lost}")
        began = time.monotonic()
        restore_as_the_page_says(release, url, lost)
        release.await_members(3)
        release.ready(3)
        took = time.monotonic() - began
        gone = written(release, load)
        seconds = times[numbers[-1]] - times[gone[0]] if gone else 0
        loss = f"lost {len(gone)} of {len(numbers)} writes, of the last {seconds:.1f} s"
        if seconds > 15 or gone != numbers[len(numbers) - len(gone):] or release.restarts():
            raise Failed(f"{loss}: {gone}; {release.restarts()} restarts")
        await_verified(2)
        return [loss, f"three members were ready {took:.0f} s after the first command"]


ALL = {
    "S01": s01,
    "installs": installs,
    "S02": s02,
    "S03": s03,
    "S04": s04, "S05": s05, "S06": s06, "S06b": s06b, "S07": s07, "S08": s08,
    "S08-machine": s08_machine, "S08-damage": s08_damage,
    "S09": s09,
    "S10": s10, "S10-fork": s10_fork, "S10-backup": s10_backup, "S11": s11,
    "S12": s12, "S13": s13, "S14": s14,
    "S15": s15, "S16": s16, "S16-power": s16_power, "S16-pause": s16_pause,
    "S16-twin": s16_twin, "S16-oom": s16_oom,
    "S17": s17, "S18": s18, "S19": s19,
    "S20": s20, "S21": s21, "S22": s22,
    "S23": s23, "S24": s24, "S25": s25, "S26": s26, "S27": s27, "S28": s28, "S29": s29,
    "S30": s30,
    "move": move,
}


def run(name, options):
    if sh("kubectl", "version", check=False).returncode != 0:
        raise Skipped("no cluster answers; set KUBECONFIG")
    return ALL[name](options)
