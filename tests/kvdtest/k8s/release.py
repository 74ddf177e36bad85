"""An installation of the chart on a real Kubernetes cluster."""

import json
import re
import shlex
import time

import pytest
import yaml

from kvdtest.chart.helm import CHART
from kvdtest.environment import ROOT
from kvdtest.k8s.clients import Clients, kvctl
from kvdtest.k8s.commands import TIMEOUT, await_condition, kubectl_json, sh
from kvdtest.metrics import metric_in
from kvdtest.printed import blocks

# Small, so that five fit beside each other.
VALUES = {
    "resources": {"requests": {"cpu": "10m", "memory": "64Mi"}, "limits": {"memory": "512Mi"}},
    "persistence": {"size": "1Gi"},
    "minReadySeconds": 0,
}


def image_values(image):
    return dict(zip(("repository", "tag"), image.rsplit(":", 1)))


class Release:
    """One installation in a namespace of its own."""

    def __init__(self, options, namespace):
        self.options = options
        self.namespace = namespace
        self.helm = "helm"
        self.values_file = {}  # What the user of the docs would have in values.yaml.

    def __enter__(self):
        sh("kubectl", "delete", "namespace", self.namespace, "--ignore-not-found", "--wait")
        sh("kubectl", "create", "namespace", self.namespace)
        return self

    def __exit__(self, kind, *_):
        if kind not in (None, pytest.skip.Exception):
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
        """Most scenarios have anonymous clients. Pass `auth={}` for the chart's default."""
        image = image_values(self.options.image)
        return json.dumps({**VALUES, "image": image, "auth": {"enabled": False}, **overrides})

    def install(self, *flags, wait=True, chart=CHART, **overrides):
        waits = ("--wait", "--timeout", "5m") if wait else ()
        self.values_file = json.loads(self.values(overrides))
        sh(
            self.helm,
            "upgrade",
            "--install",
            "kvd",
            chart,
            "-n",
            self.namespace,
            "-f",
            "-",
            *waits,
            *flags,
            stdin=self.values(overrides),
        )
        return self

    def change(self, block):
        """Adds a page's YAML block to the values file, and upgrades the release as the docs describe."""
        self.values_file |= yaml.safe_load(block)
        self.shell(blocks("docs/operate/kubernetes.md", "Change settings")[0])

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
        return sum(
            status["restartCount"]
            for pod in self.pods().values()
            for status in pod["status"].get("containerStatuses", [])
        )

    def ready(self, count):
        # From the pods themselves: right after a deletion the StatefulSet's own count is an old one.
        def all_ready():
            ready = [
                name
                for name, pod in self.pods().items()
                if "deletionTimestamp" not in pod["metadata"]
                and any(c["type"] == "Ready" and c["status"] == "True" for c in pod["status"].get("conditions", []))
            ]
            return True if len(ready) == count == len(self.pods()) else f"ready: {ready}"

        await_condition(f"{count} ready pods", all_ready)

    def request_member_list(self):
        return kvctl(self.endpoint(), "member", "list", "-w", "json")

    def member_list(self):
        """Waits for a response, because kube-proxy can take seconds to route the Service to a pod that is ready."""
        result = None

        def responds():
            nonlocal result
            result = self.request_member_list()
            return result.returncode == 0 or result.stderr.strip()

        await_condition("the member list", responds)
        return json.loads(result.stdout)

    def members(self):
        return self.member_list().get("members", [])

    def ids(self):
        return {member["name"]: member["ID"] for member in self.members()}

    def await_members(self, count, timeout=TIMEOUT):
        wanted = sorted(f"kvd-{n}" for n in range(count))

        def equal():
            # Not self.members(), which could wait for longer than `timeout`.
            result = self.request_member_list()
            if result.returncode != 0:
                return result.stderr.strip()
            members = json.loads(result.stdout).get("members", [])
            names = sorted(member.get("name", "?") for member in members)
            voters = [m for m in members if not m.get("isLearner")]
            return True if names == wanted and len(voters) == count else names

        began = time.monotonic()
        await_condition(f"members {wanted}", equal, timeout)
        return time.monotonic() - began

    def cluster_id(self):
        return self.member_list()["header"]["cluster_id"]

    def leader(self):
        """The name of the pod that leads."""
        statuses = kvctl(self.endpoint(), "endpoint", "status", "-w", "json").stdout
        leader = json.loads(statuses)[0]["Status"]["leader"]
        return next(m["name"] for m in self.members() if m["ID"] == leader)

    def log(self, pod):
        """The log of this container and of the one before it."""
        return "".join(self.k("logs", pod, "--tail=200", *which, check=False).stdout for which in (("--previous",), ()))

    def resident_bytes(self, pod):
        """Zero: it does not say."""
        metrics = sh(
            "kubectl", "get", "--raw", f"/api/v1/namespaces/{self.namespace}/pods/{pod}:2381/proxy/metrics", check=False
        ).stdout
        return metric_in(metrics, "process_resident_memory_bytes") or 0

    def ended_for_memory(self):
        """Pods whose container the kernel ended last."""
        return [
            name
            for name, pod in self.pods().items()
            for status in pod["status"].get("containerStatuses", [])
            if status.get("lastState", {}).get("terminated", {}).get("reason") == "OOMKilled"
        ]

    def node_of(self, pod):
        return self.pods()[pod]["spec"]["nodeName"]

    def hold_down(self, pod):
        """The pod stays, its container ends: there is no such image. Deleting the pod undoes it."""
        self.k(
            "patch",
            "pod",
            pod,
            "-p",
            json.dumps({"spec": {"containers": [{"name": "kvd", "image": "localhost/none:1"}]}}),
        )
        await_condition(
            f"{pod} down",
            lambda: (
                not any("running" in status["state"] for status in self.pods()[pod]["status"]["containerStatuses"])
                or "up"
            ),
        )

    def kill_process(self, pod):
        """Sends SIGKILL to kvd, and waits until the same pod is ready with a new process."""

        def container():
            return self.pods()[pod]["status"]["containerStatuses"][0]

        old = container()["containerID"]
        script = f"kill -9 $(grep -l {old.split('/')[-1]} /proc/[0-9]*/cgroup | cut -d/ -f3)"
        spec = json.dumps({"spec": {"hostPID": True, "nodeName": self.node_of(pod)}})
        flags = (f"--image={self.options.hand_image}", "--image-pull-policy=IfNotPresent", f"--overrides={spec}")
        self.k("run", "killer", "--restart=Never", *flags, "--", "sh", "-c", script)
        await_condition(f"{pod} to return", lambda: (now := container())["containerID"] != old and now["ready"] or now)
        self.k("delete", "pod", "killer")

    def await_updated(self, count=3):
        """Waits until all pods have the newest template, and are ready."""

        def updated():
            found = self.get("statefulset", "kvd")
            status = found["status"]
            current = status.get("observedGeneration") == found["metadata"]["generation"]
            return current and status.get("updatedReplicas") == count or status

        await_condition("the update", updated)
        self.ready(count)

    def shell(self, commands, check=True):
        """Runs the commands of a page at the top of the checkout, in the namespace of this release."""
        commands = re.sub(r"-n kvd(?= )", f"-n {self.namespace}", commands)
        commands = commands.replace("-f values.yaml", f"-f <(echo {shlex.quote(json.dumps(self.values_file))})")
        return sh("bash", "-ec", f"cd {shlex.quote(str(ROOT))}\n{commands}", check=check)

    def in_volume(self, pod, command):
        """Runs a shell command in the volume of a pod that is down, at /volume."""
        claim = f"data-{pod}"
        spec = {
            "apiVersion": "v1",
            "kind": "Pod",
            "metadata": {"name": "hand"},
            "spec": {
                "restartPolicy": "Never",
                "nodeName": self.node_of_claim(claim),
                "securityContext": {"runAsUser": 65532, "runAsGroup": 65532, "fsGroup": 65532},
                "volumes": [{"name": "volume", "persistentVolumeClaim": {"claimName": claim}}],
                "containers": [
                    {
                        "name": "hand",
                        "image": self.options.hand_image,
                        "imagePullPolicy": "IfNotPresent",
                        "command": ["sh", "-c", command],
                        "volumeMounts": [{"name": "volume", "mountPath": "/volume"}],
                    }
                ],
            },
        }
        sh("kubectl", "-n", self.namespace, "create", "-f", "-", stdin=json.dumps(spec))

        def over():
            phase = self.get("pod", "hand")["status"].get("phase")
            assert phase != "Failed", f"{command} in {claim}: {self.k('logs', 'hand', check=False).stdout}"
            return phase == "Succeeded" or phase

        await_condition(f"{command!r} in {claim}", over)
        self.k("delete", "pod", "hand", "--grace-period=0", "--force")
        await_condition(
            "the hand to be gone", lambda: self.k("get", "pod", "hand", check=False).returncode != 0 or "there"
        )

    def node_of_claim(self, claim):
        volume = kubectl_json("get", "pv", self.get("pvc", claim)["spec"]["volumeName"])
        terms = volume["spec"].get("nodeAffinity", {}).get("required", {}).get("nodeSelectorTerms", [])
        names = [
            value
            for term in terms
            for expression in term.get("matchExpressions", [])
            if expression["key"] == "kubernetes.io/hostname"
            for value in expression["values"]
        ]
        return names[0] if names else None

    def story(self):
        lines = [self.k("get", "pods,pvc", "-o", "wide", check=False).stdout]
        for pod in self.pods():
            lines.append(f"--- {pod}\n{self.log(pod)}")
        return "\n".join(lines)

    def load(self, pause=0):
        return Clients(self.endpoint(), pause=max(pause, self.options.pause))

    def lasting_endpoint(self):
        """The endpoint of a Service that is not the chart's, and outlives an uninstallation."""
        spec = {
            "apiVersion": "v1",
            "kind": "Service",
            "metadata": {"name": "lasting"},
            "spec": {
                "selector": {"app.kubernetes.io/instance": "kvd", "app.kubernetes.io/component": "server"},
                "ports": [{"name": "client", "port": 2379}],
            },
        }
        sh("kubectl", "-n", self.namespace, "apply", "-f", "-", stdin=json.dumps(spec))
        return f"{self.get('service', 'lasting')['spec']['clusterIP']}:2379"
