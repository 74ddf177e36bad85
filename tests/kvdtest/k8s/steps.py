"""The steps that the tests on Kubernetes take with a release."""

import base64
import contextlib
import json
import pathlib
import shlex
import subprocess
import tempfile

import pytest

from kvdtest.certificates import Authority
from kvdtest.chart.helm import CHART
from kvdtest.k8s.clients import KVCTL, kvctl
from kvdtest.k8s.commands import await_condition, kubectl_json, sh
from kvdtest.ports import free_ports
from kvdtest.printed import blocks
from kvdtest.s3_servers import KEY_ID, SECRET, Seaweed


def settle(load, writes=20):
    """Some writes, so that there is something to lose."""
    least = len(load.acknowledged) + writes
    await_condition("more writes", lambda: len(load.acknowledged) >= least or "few")


def judge(release, load, cluster_id, members):
    assert not load.faults, "; ".join(load.faults)
    assert release.cluster_id() == cluster_id, "this is another cluster"
    release.await_members(members)


@contextlib.contextmanager
def name_server(release):
    """A way to the cluster's name server for this release alone, not open yet: a Service without
    addresses. Yields what the pods need, and the function that opens it."""
    service = {
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {"name": "names"},
        "spec": {
            "ports": [
                {"name": name, "port": 53, "protocol": protocol}
                for name, protocol in (("dns", "UDP"), ("dns-tcp", "TCP"))
            ]
        },
    }
    sh("kubectl", "-n", release.namespace, "create", "-f", "-", stdin=json.dumps(service))
    address = release.get("service", "names")["spec"]["clusterIP"]
    slices = kubectl_json("-n", "kube-system", "get", "endpointslices", "-l", "kubernetes.io/service-name=kube-dns")[
        "items"
    ]
    if not slices:
        pytest.skip("kube-system has no endpoints of kube-dns")

    def open_it():
        for n, one in enumerate(slices):
            mine = {
                "apiVersion": one["apiVersion"],
                "kind": "EndpointSlice",
                "metadata": {"name": f"names-{n}", "labels": {"kubernetes.io/service-name": "names"}},
                "addressType": one["addressType"],
                "ports": one["ports"],
                "endpoints": [{"addresses": endpoint["addresses"]} for endpoint in one["endpoints"]],
            }
            sh("kubectl", "-n", release.namespace, "create", "-f", "-", stdin=json.dumps(mine))

    suffix = "svc.cluster.local"
    yield (
        {
            "dnsPolicy": "None",
            "dnsConfig": {
                "nameservers": [address],
                "options": [{"name": "ndots", "value": "5"}],
                "searches": [f"{release.namespace}.{suffix}", suffix, "cluster.local"],
            },
        },
        open_it,
    )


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
    upgraded = sh(
        helm,
        "upgrade",
        "kvd",
        CHART,
        "-n",
        release.namespace,
        "-f",
        "-",
        check=False,
        stdin=release.values({"replicaCount": 1, "podAnnotations": {"changed": "yes"}}),
    )
    count = release.get("statefulset", "kvd")["spec"]["replicas"]
    release.await_members(count)
    release.ready(count)
    if upgraded.returncode == 0:
        return f"another upgrade sets the count to {count}"
    assert "conflict" in upgraded.stderr and count == 3, (
        f"the upgrade failed, and {count} are wanted: {upgraded.stderr}"
    )
    # The way out that the chart's notes give.
    release.install(replicaCount=3, wait=False, podAnnotations={"changed": "yes"})
    release.await_members(3)
    release.ready(3)
    return "another upgrade is refused as a conflict; with replicaCount=3 it goes through"


def lose_volume(release, pod):
    claim = f"data-{pod}"
    before = release.get("pvc", claim)["metadata"]["uid"]
    release.k("delete", "pvc", claim, "--wait=false")
    release.k("delete", "pod", pod, "--grace-period=1", "--wait=false")

    def replaced():
        result = release.k("get", "pvc", claim, "-o", "jsonpath={.metadata.uid}", check=False)
        return result.returncode == 0 and result.stdout != before

    await_condition("another volume", lambda: replaced() or "the old one")


def chaos(options, command, node, *others):
    """Does something to a machine. Skipped: there is no driver for it."""
    if not options.chaos:
        pytest.skip(f"nodes cannot be made to {command} without --chaos")
    number = node.removeprefix("node")
    sh(pathlib.Path(options.chaos) / "node", command, number, *(other.removeprefix("node") for other in others))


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
    return next(
        (
            node["metadata"]["name"]
            for node in kubectl_json("get", "nodes")["items"]
            if any(one["address"] == via for one in node["status"]["addresses"])
        ),
        None,
    )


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
        await_condition(
            "kvd-0 to have a node",
            lambda: "kvd-0" in release.pods() and "nodeName" in release.pods()["kvd-0"]["spec"] or "none",
        )
    release.k("delete", "quota", "one")
    release.ready(3)
    release.await_members(3)
    return {pod: release.node_of(pod) for pod in release.pods()}


def transfers(release):
    terms = json.loads(kvctl(release.endpoint(), "endpoint", "status", "-w", "json").stdout)
    return terms[0]["Status"]["raftTerm"]


def drain(node):
    return subprocess.Popen(
        ["kubectl", "drain", node, "--ignore-daemonsets", "--delete-emptydir-data", "--timeout=60s"],
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
    )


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
    raise AssertionError(f"the leadership comes back to {leader}, on the node that clients come through")


def in_pod(release, pod, *command, check=True):
    """kvctl as a person runs it, in a pod that may be no member."""
    return release.k("exec", pod, "-c", "kvd", "--", "kvctl", *command, check=check)


def lose_volumes(release, pods):
    """All of them before any of them is back."""
    release.k("delete", "pvc", *(f"data-{pod}" for pod in pods), "--wait=false")
    release.k("delete", "pod", *pods, "--force", "--grace-period=0")
    await_condition(
        "other volumes",
        lambda: (
            all("deletionTimestamp" not in claim["metadata"] for claim in release.get("pvc")["items"]) or "old ones"
        ),
    )


def await_said(release, pods, words):
    """In kvctl status of each, which answers whatever the process waits for."""

    def said():
        silent = [pod for pod in pods if words not in in_pod(release, pod, "status", check=False).stdout]
        return not silent or f"{silent} do not say {words!r}"

    await_condition(f"{words!r}", said)


def written(release, load):
    """What was acknowledged and is gone."""
    result = kvctl(release.endpoint(), "get", load.prefix, "--prefix", "--keys-only", timeout="60s")
    assert result.returncode == 0, f"the keys cannot be read: {result.stderr}"
    there = {int(line.split("/")[-1]) for line in result.stdout.split() if line}
    return [number for number in load.acknowledged if number not in there]


def restore_first_pod(release, lost, **values):
    """Gives up the cluster with the ID `lost`, and starts kvd-0 from the backup of keep_in_claim."""
    restore = {"enabled": True, "source": {"pvc": {"claim": "backups", "file": "last.db"}}}
    release.install(wait=False, replicaCount=1, restore=restore, **values)
    await_condition("one pod", lambda: len(release.pods()) == 1 or "more")
    # With local volumes, the empty volume of kvd-0 may be on another node than the backup.
    lose_volumes(release, ["kvd-0"])
    await_said(release, ["kvd-0"], "all members are empty, but cluster")
    in_pod(release, "kvd-0", "recover", "forget", lost)


def keep_in_claim(release, file):
    """In a claim `backups`, by a pod that ends."""
    claim = {
        "apiVersion": "v1",
        "kind": "PersistentVolumeClaim",
        "metadata": {"name": "backups"},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "100Mi"}}},
    }
    pod = {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": "keeper"},
        "spec": {
            "securityContext": {"runAsUser": 65532, "runAsGroup": 65532, "fsGroup": 65532},
            "volumes": [{"name": "volume", "persistentVolumeClaim": {"claimName": "backups"}}],
            "containers": [
                {
                    "name": "keeper",
                    "image": release.options.hand_image,
                    "imagePullPolicy": "IfNotPresent",
                    "command": ["sleep", "3600"],
                    "volumeMounts": [{"name": "volume", "mountPath": "/volume"}],
                }
            ],
        },
    }
    for thing in (claim, pod):
        sh("kubectl", "-n", release.namespace, "create", "-f", "-", stdin=json.dumps(thing))
    release.k("wait", "pod/keeper", "--for=condition=Ready", "--timeout=5m")

    def copied():
        """On an overloaded node, `kubectl exec -i` can lose its input and still succeed."""
        command = ["kubectl", "-n", release.namespace, "exec", "-i", "keeper", "--", "sh", "-c"]
        done = subprocess.run([*command, "tee /volume/last.db | wc -c"], input=file.read_bytes(), capture_output=True)
        return done.stdout.strip() == b"%d" % file.stat().st_size or done

    await_condition("a complete copy of the backup", copied)
    release.k("delete", "pod", "keeper", "--grace-period=0", "--force")


def read_secret(release, name):
    return {key: base64.b64decode(value).decode() for key, value in release.get("secret", name).get("data", {}).items()}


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


def create_tls_secret(release):
    domain = f"{release.namespace}.svc"
    with tempfile.TemporaryDirectory() as folder:
        ca = Authority(pathlib.Path(folder) / "ca")
        pair = ca.issue("tls", f"DNS:kvd.{domain},DNS:*.kvd-peer.{domain},DNS:localhost")
        release.k("create", "secret", "generic", "kvd-tls", f"--from-file={ca.cert},{pair.cert},{pair.key}")


def expect_refusal(release, words, *command):
    result = in_pod(release, "kvd-0", *command, check=False)
    assert result.returncode != 0 and words in result.stderr, (
        f"kvctl {command[0]} was not refused with {words!r}: {result.stderr}"
    )


def check_secured(release, anonymous="user name is empty"):
    expect_refusal(release, anonymous, "get", "k", "--user=")
    expect_refusal(release, "", "get", "k", "--count-only", "--endpoints=http://localhost:2379")
    expect_refusal(release, "", "auth", "disable")
    await_kvctl(release, "kvd-1", "status")
    sh(release.helm, "test", "kvd", "-n", release.namespace)
    in_pod(release, "kvd-2", "snapshot", "save", "/tmp/backup")
    in_pod(release, "kvd-2", "snapshot", "status", "/tmp/backup")
    assert release.resident_bytes("kvd-0"), "kvd-0 has no metrics"


def check_service_account(release):
    user = f"system:serviceaccount:{release.namespace}:default"
    for line in (
        "role add app",
        "role grant-permission app readwrite app/ --prefix",
        f"user add {user} --no-password",
        f"user grant-role {user} app",
    ):
        in_pod(release, "kvd-0", *line.split())
    pod = {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": "app"},
        "spec": {
            "terminationGracePeriodSeconds": 0,
            "volumes": [
                {
                    "name": "kvd-token",
                    "projected": {"sources": [{"serviceAccountToken": {"audience": "kvd", "path": "token"}}]},
                }
            ],
            "containers": [
                {
                    "name": "app",
                    "image": release.options.hand_image,
                    "imagePullPolicy": "IfNotPresent",
                    "command": ["sleep", "3600"],
                    "volumeMounts": [{"name": "kvd-token", "mountPath": "/kvd"}],
                }
            ],
        },
    }
    sh("kubectl", "-n", release.namespace, "create", "-f", "-", stdin=json.dumps(pod))
    release.k("wait", "pod/app", "--for=condition=Ready", "--timeout=5m")
    for_kvd, for_api_server = (
        "--auth-jwt-token=" + release.k("exec", "app", "--", "cat", f"{folder}/token").stdout
        for folder in ("/kvd", "/var/run/secrets/kubernetes.io/serviceaccount")
    )
    for member in release.pods():
        in_pod(release, member, "put", "app/k", "v", for_kvd)
    expect_refusal(release, "permission denied", "get", "other", for_kvd)
    expect_refusal(release, "invalid auth token", "get", "app/k", for_api_server)


NO_INSTANCE_ROLE = [{"name": "AWS_EC2_METADATA_DISABLED", "value": "true"}]


@contextlib.contextmanager
def s3_server():
    """SeaweedFS on this machine, with TLS. Yields the URL for the pods, and the certificate of the CA."""
    node = kubectl_json("get", "nodes")["items"][0]["status"]["addresses"][0]["address"]
    address = json.loads(sh("ip", "-json", "route", "get", node).stdout)[0]["prefsrc"]
    with tempfile.TemporaryDirectory() as folder, Seaweed("weed", pathlib.Path(folder, "s3")) as server:
        authority = Authority(pathlib.Path(folder, "ca"))
        pair, (port,) = authority.issue("s3", f"IP:{address}"), free_ports(1)
        server.command += [
            f"-s3.ip.bind={address}",
            f"-s3.port.https={port}",
            f"-s3.cert.file={pair.cert}",
            f"-s3.key.file={pair.key}",
        ]
        server.endpoint = server.endpoint.replace("127.0.0.1", address)
        server.start()
        yield f"s3://backups/kvd?endpoint=https://{address}:{port}", authority.cert.read_text()


def s3_credentials(secret=SECRET):
    return f"[default]\naws_access_key_id = {KEY_ID}\naws_secret_access_key = {secret}"


def backup_values(release, url, ca):
    """Creates the Secret for a continuous backup to s3_server, and returns the chart values that use it."""
    entries = {"ca.crt": ca, "keys": sh(KVCTL, "backup", "key").stdout, "credentials": s3_credentials()}
    release.k("create", "secret", "generic", "kvd-backup", *(f"--from-literal={k}={v}" for k, v in entries.items()))
    return {"extraEnv": NO_INSTANCE_ROLE, "backup": {"url": url, "secretName": "kvd-backup", "privateCa": True}}


def restore_as_the_page_says(release, url, lost):
    text = blocks("docs/operate/kubernetes-recovery.md", "From the continuous backup")[0]
    *restart, forget = text.replace("s3://bucket/kvd", url).replace("1f2e3d4c5b6a7988", lost).splitlines()
    release.shell("\n".join(restart))
    await_condition("forget", lambda: (result := release.shell(forget, check=False)).returncode == 0 or result.stderr)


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
            sh(release.helm, *(str(CHART) if word.endswith(".tgz") else word for word in shlex.split(step)[1:]))
        elif "recover forget" in step:
            await_condition(
                step, lambda: (result := sh(*shlex.split(step), check=False)).returncode == 0 or result.stderr
            )
        elif step.startswith("kubectl "):
            sh("sh", "-c", step)


def put_in(release, pod, key):
    await_condition(
        f"a put in {pod}",
        lambda: (result := in_pod(release, pod, "put", key, "v", check=False)).returncode == 0 or result.stderr,
    )


def check_keys(release, expected):
    release.await_members(3)
    release.ready(3)
    for pod in release.pods():
        if (keys := in_pod(release, pod, "get", "/", "--prefix", "--keys-only").stdout.split()) != expected:
            raise AssertionError(f"{pod} has {keys} instead of {expected}")
