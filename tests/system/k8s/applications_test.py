"""Connects applications as the pages say. README.md explains how to run these tests."""

import contextlib
import itertools
import json
import os
import subprocess
import time

import pytest
import yaml

from kvdtest.chart.helm import CHART
from kvdtest.environment import BIN
from kvdtest.k8s.commands import await_condition, sh
from kvdtest.k8s.steps import await_kvctl, check_secured, in_pod, read_secret
from kvdtest.load import Load
from kvdtest.persistent_client import PersistentWriter
from kvdtest.printed import blocks

pytestmark = [pytest.mark.long, pytest.mark.k8s, pytest.mark.needs("kubectl", "helm"), pytest.mark.xdist_group("k8s")]

QUICKSTART, CONNECTING = "docs/getting-started/kubernetes.md", "docs/operate/kubernetes-security.md"


@pytest.fixture
def registry(options, monkeypatch):
    if not options.registry:
        pytest.skip("needs --registry")
    monkeypatch.setenv("REGISTRY", options.registry)


def begin(stack, release, command):
    """Starts a command that does not end by itself. Returns its output, as a file."""
    command = command.replace("-n kvd ", f"-n {release.namespace} ")
    process = stack.enter_context(subprocess.Popen(f"exec {command}", shell=True, stdout=subprocess.PIPE, text=True))
    stack.callback(process.kill)
    return process.stdout


def push_images(release):
    _, build = blocks(QUICKSTART, "Build the images")[0].split("\n", 1)  # The first line sets REGISTRY.
    release.shell(build + blocks(QUICKSTART, "Push the images")[0])


@pytest.mark.needs("docker", "grpcurl")
def test_readme_and_quickstart(registry, release, stack, folder, report):
    install, forward, calls = blocks("README.md", "Run it on Kubernetes")
    assert release.shell(install).stdout.endswith("OK\nhello")
    with contextlib.ExitStack() as forwarding:
        assert "Forwarding" in begin(forwarding, release, forward).readline()
        assert "revision" in release.shell(calls).stdout
    release.uninstall()
    sh("kubectl", "delete", "namespace", release.namespace)

    push_images(release)
    *install, logs = blocks(QUICKSTART, "Install kvd and the application")[0].splitlines()
    began = time.monotonic()
    release.shell("\n".join(install))
    assert begin(stack, release, logs).readline() == "hello at revision 2\n"
    took = time.monotonic() - began
    check_secured(release)

    assert "Forwarding" in begin(stack, release, forward).readline()
    login = f"cd {folder}; PATH={BIN}:$PATH\n" + blocks(CONNECTING, "Connect with kvctl from your machine")[0]
    assert "down" not in release.shell(login + "kvctl check cluster; kvctl debug bundle - | tar tz").stdout
    report(f"the first put came {took:.0f} s after the first helm command")


def cut_off(stack, options, release, pod, one_way=False):
    """Drops the pod's peer traffic until `stack` is closed. Clients and the kubelet still reach it.

    With `one_way`, it only drops the packets that the pod sends.
    """
    iptables = (os.path.join(options.chaos, "node"), "exec", release.node_of(pod).removeprefix("node"), "iptables")
    address = release.pods()[pod]["status"]["podIP"]
    directions = ["--source"] if one_way else ["--source", "--destination"]
    for direction, side in itertools.product(directions, ["--sport", "--dport"]):
        rule = ("FORWARD", direction, address, "-p", "tcp", side, "2380", "-j", "DROP")
        sh(*iptables, "-I", *rule)
        stack.callback(sh, *iptables, "-D", *rule)


@pytest.mark.usefixtures("chaos_driver")
@pytest.mark.parametrize("kind", ["full", "one_way"])
@pytest.mark.parametrize("role", ["leader", "follower"])
def test_a_partition_moves_only_the_clients_of_that_pod(options, release, stack, report, role, kind):
    # In a one-way partition, the pod can still hear from a leader until its connections time out after 5 s.
    seconds_max = 15 if kind == "one_way" else 10
    release.install(spread={"mode": "hard"})
    writers = {
        name: PersistentWriter(release.endpoint()).move_to(f"{pod['status']['podIP']}:2379")
        for name, pod in release.pods().items()
    }
    leader = release.leader()
    victim = leader if role == "leader" else min(writers.keys() - {leader})
    moving = writers.pop(victim)
    connections = [writer.connection for writer in writers.values()]
    with Load(*(writer.put for writer in writers.values()), pause=0.1) as others:
        cut_off(stack, options, release, victim, one_way=kind == "one_way")
        began = time.monotonic()
        with Load(moving.put, pause=0.1) as load:
            load.await_more(1)
            took = time.monotonic() - began
        others.await_more(10)
    assert moving.failed > 0 and took < seconds_max
    assert [writer.connection for writer in writers.values()] == connections
    report(f"puts succeeded again after {took:.1f} s")


@pytest.mark.needs("docker")
def test_a_client_leaves_a_pod_that_is_cut_off(registry, chaos_driver, options, release, stack, report):
    push_images(release)
    release.install(spread={"mode": "hard"}, **yaml.safe_load(blocks(QUICKSTART, "How it works")[0]))
    release.shell(blocks(QUICKSTART, "Install kvd and the application")[0].splitlines()[2])
    output = begin(stack, release, "kubectl -n kvd logs --follow deployment/greeter")
    assert "hello" in output.readline()

    def has_the_client(pod):
        metrics = sh("kubectl", "get", "--raw", f"/api/v1/namespaces/{release.namespace}/pods/{pod}:2381/proxy/metrics")
        return any("kvd.v1.KV" in line and not line.endswith(" 0") for line in metrics.stdout.splitlines())

    (used,) = filter(has_the_client, release.pods())
    cut_off(stack, options, release, used)
    began = time.monotonic()

    def stored():  # Another pod answers, because the one that is cut off has no quorum.
        other = min(release.pods().keys() - {used})
        found = release.shell(f"kubectl -n kvd exec {other} -- kvctl get /greeter/greeting -w json", check=False)
        return found.returncode == 0 and json.loads(found.stdout)["kvs"][0]["mod_revision"]

    await_condition("a leader", lambda: stored() > 0)
    before = stored()
    assert before
    await_condition("a put at another member", lambda: stored() > before, timeout=90)
    report(f"puts succeeded again after {time.monotonic() - began:.0f} s")


def test_securing_a_running_application(release, report):
    first, check, last = blocks(CONNECTING, "Secure a running application")
    release.install()
    release.shell(blocks(CONNECTING, "Passwords")[0])
    flags, errors = [f"--endpoints={release.endpoint()}"], []

    def put(number):
        done = sh(BIN / "kvctl", *flags, "put", "/shop/k", number, "--dial-timeout=10s", check=False)
        return done.returncode == 0 or errors.append(done.stderr)

    with Load(put, pause=0.2) as load:
        release.change(first)
        release.shell(check)
        load.await_more(10)
        password = read_secret(release, "kvd-users")["shop"]
        # This machine cannot resolve the names in the certificate.
        flags = [f"--endpoints=https://{release.endpoint()}", "--insecure-skip-tls-verify", f"--user=shop:{password}"]
        load.await_more(10)
        release.change(last)
        load.await_more(10)
    assert errors == []
    check_secured(release)
    report(f"{len(load.acknowledged)} puts, none failed")


def test_a_subchart_gives_its_parent_a_login(release, folder, report):
    (folder / "charts").mkdir()
    (folder / "templates").mkdir()
    (folder / "charts/kvd").symlink_to(CHART)
    parent = {"apiVersion": "v2", "name": "shop", "version": "1.0.0", "dependencies": [{"name": "kvd", "version": "*"}]}
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "kvd-login"}, "stringData": {"password": "p"}}
    (folder / "Chart.yaml").write_text(yaml.dump(parent))
    (folder / "templates/secret.yaml").write_text(yaml.dump(secret))
    (folder / "values.yaml").write_text(blocks("docs/operate/kubernetes.md", "Use kvd as a subchart")[0])
    values = json.loads(release.values({"auth": {}}))
    release.install(chart=folder, kvd=values)

    def put(key):
        return in_pod(release, "kvd-0", "put", key, "v", "--user=shop", "--password=p", check=False).stderr

    assert put("/shop/k") == ""
    assert "permission denied" in put("/other")
    await_kvctl(release, "kvd-0", "status")
    release.install(chart=folder, kvd=values | {"auth": {"users": {"shop": None}}})
    began = time.monotonic()
    await_condition("the removal of the user", lambda: "authentication failed" in put("/shop/k"))
    report(f"the user was removed {time.monotonic() - began:.0f} s after the upgrade")
