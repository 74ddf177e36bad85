"""Installs, uninstalls and observes the chart. README.md explains how to run these tests."""

import json
import lzma
import re
import subprocess
import time

import pytest

from kvdtest.chart.helm import CHART
from kvdtest.environment import ROOT
from kvdtest.k8s.clients import Clients, kvctl
from kvdtest.k8s.commands import await_condition, sh
from kvdtest.k8s.observers import ChartAlerts, await_console, console
from kvdtest.k8s.release import Release
from kvdtest.k8s.steps import await_said, gateway, in_pod, install_apart, judge, name_server, settle, trouble

pytestmark = [pytest.mark.long, pytest.mark.k8s, pytest.mark.needs("kubectl", "helm"), pytest.mark.xdist_group("k8s")]


def test_each_size_installs(options, report):
    said = []
    for count in (1, 3, 5):
        times = []
        for n in range(options.times):
            with Release(options, f"kvd-size-{count}-{n}") as release:
                began = time.monotonic()
                release.install(replicaCount=count)
                times.append(time.monotonic() - began)
                release.await_members(count)
                assert not release.restarts(), f"{release.restarts()} restarts"
        said.append(f"{count}: {len(times)} of {len(times)}, ready after {min(times):.0f} to {max(times):.0f} s")
    report(*said)


def test_twenty_installs(options, report):
    times = []
    for n in range(20):
        with Release(options, f"kvd-installs-{n}") as release:
            began = time.monotonic()
            release.install()
            times.append(time.monotonic() - began)
            release.await_members(3)
            assert not release.restarts(), f"{release.restarts()} restarts in run {n + 1}"
        # Pods that are still going would make the next run slower than it is.
        await_condition(
            f"the end of run {n + 1}",
            lambda: (
                sh("kubectl", "get", "namespace", release.namespace, check=False).returncode != 0
                or "its namespace is there"
            ),
        )
    report(f"{len(times)} of 20, ready after {', '.join(f'{one:.0f}' for one in times)} s")


def test_install_while_dns_is_down(options, report):
    with Release(options, "kvd-no-dns") as release, name_server(release) as (pod_names, open_it):
        began = time.monotonic()
        release.install(wait=False, podTemplate={"merge": {"spec": pod_names}})
        # Each says it every ten seconds: six times are the minute.
        await_condition(
            "three pods that have said six times whom they wait for",
            lambda: (
                (
                    len(release.pods()) == 3
                    and all(release.log(pod).count("waiting for: ") >= 6 for pod in release.pods())
                )
                or "not yet"
            ),
        )
        assert kvctl(release.endpoint(), "endpoint", "health", timeout="2s").returncode != 0, (
            "a cluster was founded without names"
        )
        outage = time.monotonic() - began
        open_it()
        release.ready(3)
        release.await_members(3)
        assert not release.restarts(), f"{release.restarts()} restarts"
        report(f"ready {time.monotonic() - began - outage:.0f} s after an outage of {outage:.0f} s")


def test_founders_die_at_each_step(options, report):
    """Needs the image REPOSITORY:failpoints, besides --image, on every node:
    ./dev build release kvd_failpoints kvctl && cp build/release/bin/kvctl build/release/failpoints/
    python3 packaging/image.py archive build/release/failpoints localhost/kvd:failpoints build/kvd-failpoints.tar
    """
    repository = options.image.rsplit(":", 1)[0]
    points = sorted(
        {
            point
            for path in (ROOT / "server").rglob("*.cc")
            for point in re.findall(r'\bFAILPOINT\("([^"]+)"', path.read_text())
        }
    )
    said = []
    for n, point in enumerate(points):
        with Release(options, f"kvd-founder-{n}") as release:
            release.install(
                wait=False,
                image={"repository": repository, "tag": "failpoints"},
                extraEnv=[
                    {"name": "FAILPOINT", "value": point},
                    {"name": "FAILPOINT_ONCE", "value": "/var/lib/kvd/died"},
                ],
            )
            await_condition(
                "three containers",
                lambda: (
                    len(release.pods()) == 3
                    and all(pod["status"].get("containerStatuses") for pod in release.pods().values())
                    or "fewer"
                ),
            )
            if any(
                "ImagePull" in status["state"].get("waiting", {}).get("reason", "")
                for pod in release.pods().values()
                for status in pod["status"]["containerStatuses"]
            ):
                pytest.skip(
                    f"the nodes have no image {repository}:failpoints; the docstring of this test says how it is made"
                )
            release.ready(3)
            release.await_members(3)
            founded = {
                cluster
                for pod in release.pods()
                for cluster in re.findall(r"member of the cluster: cluster=([0-9a-f]+)", release.log(pod))
            }
            assert len(founded) == 1, f"{point}: members of {founded}"
            assert release.restarts(), f"nobody came to {point}"
            said.append(f"{point}: {release.restarts()} died")
    report(*said)


def test_a_pending_founder_is_awaited(release, report):
    release.k("create", "quota", "two", "--hard=pods=2")
    release.install(wait=False)
    await_condition("two pods", lambda: len(release.pods()) == 2)
    # The pods are created in parallel, so the quota can refuse any of them.
    (missing,) = {"kvd-0", "kvd-1", "kvd-2"} - set(release.pods())
    await_condition(
        f"both pods to wait for {missing}",
        lambda: all(f"waiting for: {missing} " in release.log(pod) for pod in release.pods()),
    )
    assert kvctl(release.endpoint(), "endpoint", "health", timeout="2s").returncode != 0, (
        "two of three founded a cluster"
    )
    release.k("delete", "quota", "two")
    # After so many refusals, Kubernetes would wait for minutes. A change makes it try again at once.
    release.k("annotate", "statefulset/kvd", "quota=removed")
    release.ready(3)
    release.await_members(3)
    report(f"{release.restarts()} restarts")


def test_reinstall_with_the_same_volumes(release, options, report):
    release.install()
    cluster, ids = release.cluster_id(), release.ids()
    with Clients(release.lasting_endpoint()) as load:
        settle(load)
        began = time.monotonic()
        release.uninstall()
        await_condition("no pod", lambda: not release.pods() or "pods are left")
        took = time.monotonic() - began
        release.install()
        settle(load)
    judge(release, load, cluster, 3)
    assert release.ids() == ids, "other members"
    assert took < options.uninstall_within, f"uninstalling took {took:.0f} s"
    report(f"uninstalled in {took:.0f} s", load.report())


def test_install_from_a_backup_of_etcd(release, report):
    release.install(wait=False, restore={"enabled": True, "source": {"upload": True}})
    await_said(release, ["kvd-0"], "a backup to create the cluster from")
    files = ROOT / "tests/system/move/files"
    backup = lzma.decompress((files / "etcd-3.7.db.xz").read_bytes())

    def send(content):
        return subprocess.run(
            ["kubectl", "-n", release.namespace, "exec", "-i", "kvd-0", "--", "kvctl", "snapshot", "restore", "-"],
            input=content,
            capture_output=True,
        )

    if b"is truncated" not in (sent := send(backup[:-100])).stderr:
        raise AssertionError(f"a part of the backup was not refused as such: {sent.stderr}")
    if (sent := send(backup)).returncode != 0:
        raise AssertionError(f"the backup was refused: {sent.stderr}")
    release.ready(3)
    answers = json.loads(lzma.decompress((files / "etcd-3.7.json.xz").read_bytes()))
    expected = answers['kv/range {"key": "AA==", "range_end": "AA=="}']

    def versions(response):
        return [(each["key"], each.get("value"), int(each["mod_revision"])) for each in response["kvs"]]

    for pod in release.pods():
        found = json.loads(in_pod(release, pod, "get", "", "--prefix", "--user=root:secret", "-w", "json").stdout)
        assert versions(found) == versions(expected), f"{pod} has other keys than etcd had"
    assert not release.restarts(), f"{release.restarts()} restarts"
    report()


@pytest.mark.usefixtures("chaos_driver")
@pytest.mark.needs("prometheus")
def test_console_and_alerts(release, options, report):
    nodes = install_apart(release)
    with ChartAlerts(release, CHART) as prometheus:
        prometheus.await_states()
        before = {pod["metadata"]["uid"] for pod in release.pods().values()}
        release.install(
            wait=False,
            spread={"mode": "hard"},
            config={
                "log-format": "json",
                "audit-log": "stdout",
                "audit-prefix": "/secrets/",
                "warning-unary-request-duration": "1s",
            },
        )

        def restarted():
            prometheus.discover()
            return before.isdisjoint(pod["metadata"]["uid"] for pod in release.pods().values())

        await_condition("the rolling restart", restarted)
        release.ready(3)
        prometheus.await_states()
        if fired := prometheus.query('count_over_time(ALERTS{alertstate="firing"}[1h])'):
            raise AssertionError(f"the rolling restart has fired {fired}")
        in_pod(release, "kvd-0", "get", "/secrets/a", "--count-only")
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
                assert pod in text and not prometheus.query("count(up) != 2"), (
                    f"{pod} is still a target, or the alert does not name it: {text}"
                )
                said.append(f"KvdMemberDown fired after {time.monotonic() - began:.0f} s: {text}")
            release.ready(3)
            await_console(url, down=[])
            prometheus.await_states()
    report(*said)
