"""Follows the docs through an outage. README.md explains how to run these tests."""

import json
import re
import shlex
import time

import pytest
import yaml

from kvdtest.chart.helm import CHART
from kvdtest.environment import ROOT
from kvdtest.k8s.clients import KVCTL
from kvdtest.k8s.commands import await_condition, sh
from kvdtest.k8s.release import VALUES
from kvdtest.k8s.steps import (
    await_plan,
    await_said,
    backup_values,
    check_keys,
    create_tls_secret,
    follow,
    gateway,
    in_pod,
    judge,
    put_in,
    read_secret,
    s3_server,
    settle,
    trouble,
)
from kvdtest.printed import blocks

pytestmark = [pytest.mark.long, pytest.mark.k8s, pytest.mark.needs("kubectl", "helm"), pytest.mark.xdist_group("k8s")]

PAGE = "docs/operate/kubernetes-recovery.md"
NO_EFFECT = "have no effect on a cluster that already has data"


def production_values():
    """Without the memory and the disk space that a small cluster lacks."""
    return yaml.safe_load((CHART / "values-production.yaml").read_text()) | VALUES


def cluster_id(release):
    """Unlike Release.cluster_id, this works with TLS and users."""
    response = json.loads(in_pod(release, "kvd-0", "get", "/", "--count-only", "-w", "json").stdout)
    return f"{response['header']['cluster_id']:x}"


def put_into_backup(release, key):
    put_in(release, "kvd-0", key)
    export = "backup", "export", "--prefix", key, "--cluster-id", cluster_id(release)
    await_condition(
        f"{key} in the backup",
        lambda: bool((result := in_pod(release, "kvd-0", *export, check=False)).stdout) or result.stderr,
    )


def filled_in(commands, url, cluster):
    return commands.replace("s3://bucket/kvd", url).replace("1f2e3d4c5b6a7988", cluster)


def delete_namespace(release):
    commands = blocks("docs/operate/kubernetes.md", "Delete the namespace")[0]
    release.shell(commands.replace("namespace kvd", f"namespace {release.namespace}"))


@pytest.mark.needs("weed")
def test_a_bad_write_is_undone(release, report):
    with s3_server() as (url, ca):
        values = backup_values(release, url, ca)
        release.install(**values)
        old = cluster_id(release)
        put_into_backup(release, "/good")
        time.sleep(3)  # The times in a backup are accurate to a second, and so is this one.
        before = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        time.sleep(2)
        put_into_backup(release, "/bad")
        verify, reinstall = (
            filled_in(block, url, old).replace("2026-05-04T12:30:00Z", before)
            for block in blocks(PAGE, "Undo a bad write")
        )

        # The way that doesn't work.
        options = reinstall[reinstall.index("--set") :]
        release.shell(f"helm upgrade kvd helm/kvd -n kvd -f values.yaml --wait {options}")
        release.await_updated()
        warnings = in_pod(release, "kvd-0", "status").stderr
        assert NO_EFFECT in warnings and "kubernetes-recovery.md#undo-a-bad-write" in warnings
        check_keys(release, ["/bad", "/good"])

        release.shell(verify)
        began = time.monotonic()
        release.shell(reinstall)
        took = time.monotonic() - began
        check_keys(release, ["/good"])
        assert cluster_id(release) != old

        release.install(**values)
        release.await_updated()
        assert NO_EFFECT not in in_pod(release, "kvd-0", "status").stderr
        check_keys(release, ["/good"])
    report(f"reinstalled in {took:.0f} s")


@pytest.mark.usefixtures("chaos_driver")
def test_a_volume_on_a_dead_node_is_replaced(release, options, report):
    release.install()
    cluster, ids = release.cluster_id(), release.ids()
    nodes = {pod: release.node_of(pod) for pod in ids}
    pod, node = next(
        (pod, node) for pod, node in nodes.items() if node != gateway() and list(nodes.values()).count(node) == 1
    )
    usual, forced = (block.replace("kvd-1", pod) for block in blocks(PAGE, "Replace a lost volume"))
    with release.load() as load:
        settle(load)
        with trouble(options, "stop", "start", node):
            try:
                # The usual commands never end, and must not be in the way of the others.
                waits = release.shell(f"timeout 20 sh -ec {shlex.quote(usual)}", check=False)
                assert waits.returncode == 124 and "deletionTimestamp" in release.pods()[pod]["metadata"]
                began = time.monotonic()
                release.shell(f"NODE={node}\n{forced}")
                await_condition("a new member ID", lambda: release.ids().get(pod) not in (ids[pod], None))
                release.await_members(3)
                release.ready(3)
                took = time.monotonic() - began
                assert release.node_of(pod) != node
                settle(load)
            finally:
                sh("kubectl", "uncordon", node)
    judge(release, load, cluster, 3)
    assert release.ids() | {pod: ids[pod]} == ids, "other members were replaced too"
    report(f"replaced in {took:.0f} s", load.report())


@pytest.mark.needs("weed")
def test_restore_after_losing_the_namespace(release, report):
    (install,) = blocks(PAGE, "If the namespace is lost too")
    listed = re.findall(r"^\| \[`(kvd-.*?)`\]", (ROOT / PAGE).read_text(), re.M)
    with s3_server() as (url, ca):
        create_tls_secret(release)
        release.k("create", "secret", "generic", "kvd-users", "--from-literal=shop=secret")
        auth = {"enabled": True, "users": {"shop": {"passwordKey": "shop", "readwrite": ["/shop/"]}}}
        values = production_values() | backup_values(release, url, ca) | {"auth": auth}
        release.install(**values)
        copies = {name: read_secret(release, name) for name in listed}

        def lose_namespace():
            delete_namespace(release)
            sh("kubectl", "create", "namespace", release.namespace)
            for name, entries in copies.items():
                release.k("create", "secret", "generic", name, *(f"--from-literal={k}={v}" for k, v in entries.items()))

        def keys():
            release.ready(3)
            login = "--user=shop", "--password=secret"
            return in_pod(release, "kvd-2", "get", "/shop/", "--prefix", "--keys-only", *login).stdout.split()

        put_into_backup(release, "/shop/first")
        lost = cluster_id(release)
        lose_namespace()
        release.shell(filled_in(install, url, lost))
        assert keys() == ["/shop/first"]

        # Once more, but somebody installs the chart as usual, and asks for a plan.
        put_into_backup(release, "/shop/second")
        lose_namespace()
        release.install(wait=False, **values)
        await_said(release, ["kvd-0", "kvd-1", "kvd-2"], "has a backup of cluster")
        steps = await_plan(release, "kvd-0", "restore the backup")
        assert not any("forget" in step for step in steps), steps
        follow(release, steps)
        assert keys() == ["/shop/first", "/shop/second"]
    report()


def test_a_snapshot_and_the_deletion_of_a_production_namespace(release, folder, report):
    def install():
        create_tls_secret(release)
        release.install(**production_values())

    install()
    put_in(release, "kvd-0", "/k")
    revision = json.loads(in_pod(release, "kvd-0", "get", "/k", "-w", "json").stdout)["header"]["revision"]
    (save,) = blocks(PAGE, "Save a snapshot")
    release.shell(save.replace("last.db", f"{folder}/last.db"))
    assert json.loads(sh(KVCTL, "snapshot", "status", folder / "last.db", "-w", "json").stdout)["revision"] == revision

    began = time.monotonic()
    delete_namespace(release)
    deleted = time.monotonic() - began
    # If Kubernetes finds a pod, it looks again after half of the grace period, which is 330 s.
    assert deleted < 300

    sh("kubectl", "create", "namespace", release.namespace)
    install()
    sh("kubectl", "delete", "namespace", release.namespace, "--wait=false")
    await_condition(
        "a member that waits for another",
        lambda: any("waiting for the restart lock" in release.log(pod) for pod in release.pods()),
    )
    began = time.monotonic()
    release.shell(blocks("docs/operate/kubernetes.md", "Delete the namespace")[1])
    await_condition("the pods to stop", lambda: not release.pods())  # Times out long before they would give up.
    stopped = time.monotonic() - began
    report(f"uninstalled and deleted in {deleted:.0f} s", f"without uninstalling, pods stopped in {stopped:.0f} s")
