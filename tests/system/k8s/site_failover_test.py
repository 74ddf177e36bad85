"""Follows docs/operate/site-failover.md#on-kubernetes. Two namespaces stand in for the two clusters, and S3 is an 80 ms
round trip away. The printed commands only get other namespaces, URL and cluster IDs, and a shorter timeout."""

import base64
import json
import os
import re
import shlex
import time

import pytest
import yaml

from kvdtest.certificates import Authority
from kvdtest.chart.helm import CHART
from kvdtest.environment import BIN
from kvdtest.k8s.clients import KVCTL, kvctl
from kvdtest.k8s.commands import await_condition, sh
from kvdtest.k8s.release import Release
from kvdtest.k8s.steps import NO_INSTANCE_ROLE, await_kvctl, await_said, in_pod, s3_server, write_secret
from kvdtest.load import Load
from kvdtest.ports import free_ports
from kvdtest.printed import blocks
from kvdtest.prometheus import ALERTS, Prometheus, groups_of
from kvdtest.s3_servers import KEY_ID, SECRET
from kvdtest.slow_link import SlowLink

pytestmark = [
    pytest.mark.long,
    pytest.mark.k8s,
    pytest.mark.needs("kubectl", "helm", "weed", "prometheus"),
    pytest.mark.xdist_group("k8s"),
]

PAGE = "docs/operate/site-failover.md"
RULES = ALERTS.with_name("sites-kubernetes.yaml")
MAY_LOSE = 10 + 2  # Seconds: the default backup interval, and the time for an upload.


class Site(Release):
    def __enter__(self):
        super().__enter__()
        self.address = self.lasting_endpoint()  # Known before the installation, so the certificate can name it.
        return self

    def names(self):
        domain = f"{self.namespace}.svc"
        return f"DNS:kvd.{domain},DNS:*.kvd-peer.{domain},IP:{self.address.partition(':')[0]}"

    def call(self, login, *arguments):
        return kvctl(f"https://{self.address}", f"--user={login}", *arguments)

    def put(self, key):
        return self.call("shop:shop-password", "put", f"/shop/{key}", "v").returncode == 0

    def await_put(self, key):
        await_condition(f"a put in {self.namespace}", lambda: self.put(key))

    def keys(self):
        """Reads as a user who isn't declared in the values, and so can only come from the backup."""
        result = self.call("reader:reader-password", "get", "/shop/", "--prefix", "--keys-only")
        assert result.returncode == 0, result.stderr
        return {key.removeprefix("/shop/") for key in result.stdout.split()}

    def await_root_password(self, valid, invalid):
        await_condition(valid, lambda: self.call(f"root:{valid}", "user", "list").returncode == 0)
        assert "authentication failed" in self.call(f"root:{invalid}", "user", "list").stderr

    def power_off(self):
        """Kills the pods before they can shut down. The quota keeps the StatefulSet from replacing them."""
        self.k("create", "quota", "off", "--hard=pods=0")
        self.k("delete", "pod", "--all", "--grace-period=1")

    def power_on(self):
        self.k("delete", "quota", "off")
        self.k("annotate", "statefulset/kvd", "powered=on")  # Ends the controller's backoff.
        self.ready(3)


class Writer(Load):
    def __init__(self, site, prefix):
        self.times = {}  # When each key was acknowledged, in order.

        def put(number):
            if done := site.put(f"{prefix}{number}"):
                self.times[f"{prefix}{number}"] = time.monotonic()
            return done

        super().__init__(put, pause=max(0.1, site.options.pause))


class Runbook:
    def __init__(self, stack, folder, options):
        self.folder = folder
        url, self.s3_ca = stack.enter_context(s3_server())
        host, port = re.search(r"https://(.*):(\d+)", url).groups()
        (far_port,) = free_ports(1)
        self.link = SlowLink(far_port, int(port), delay=0.04, host=host)
        self.url = url.replace(f":{port}", f":{far_port}")
        self.east, self.west = (stack.enter_context(Site(options, f"kvd-site-{name}")) for name in ("east", "west"))
        stack.callback(self.link.flowing.set)
        self.ca = Authority(folder / "ca")

    def run(self, commands, cluster_id="", swapped=False, check=True, timeout=600):
        commands = f"OLD=east\n{commands}"
        if swapped:
            commands = re.sub("east|west", lambda site: "west" if site[0] == "east" else "east", commands)
        commands = re.sub(r"--(?:kube-)?context (\S+) -n kvd", r"-n kvd-site-\1", commands)
        for example, value in {
            "s3://bucket/kvd": self.url,
            "1f2e3d4c5b6a7988": cluster_id,
            "helm/kvd": shlex.quote(str(CHART)),
            "--timeout 1h": "--timeout 5m",
        }.items():
            commands = commands.replace(example, value)
        path = shlex.quote(f"{BIN.resolve()}:{os.environ['PATH']}")
        setup = f"cd {shlex.quote(str(self.folder))}; export PATH={path} AWS_CA_BUNDLE=secrets/kvd-backup/ca.crt"
        return sh("timeout", timeout, "bash", "-ec", f"{setup}\n{commands}", check=check)

    def set_up(self):
        values, install, verify = blocks(PAGE, "Set up the clusters")
        values = yaml.safe_load(values)
        values["backup"] |= {"url": self.url, "privateCa": True}
        (self.folder / "values.yaml").write_text(self.east.values(values | {"extraEnv": NO_INSTANCE_ROLE}))
        pair = self.ca.issue("tls", f"{self.east.names()},{self.west.names()},DNS:localhost")
        for name, content in {
            "kvd-backup/keys": sh(KVCTL, "backup", "key").stdout,
            "kvd-backup/credentials": f"[default]\naws_access_key_id = {KEY_ID}\naws_secret_access_key = {SECRET}\n",
            "kvd-backup/ca.crt": self.s3_ca,
            "kvd-tls/ca.crt": self.ca.cert.read_text(),
            "kvd-tls/tls.crt": pair.cert.read_text(),
            "kvd-tls/tls.key": pair.key.read_text(),
            "kvd-root-password/password": "root-password",
            "kvd-users/shop": "shop-password",
        }.items():
            file = self.folder / "secrets" / name
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(content)
        self.run(install)
        self.east.await_put("first")
        for command in (
            "role add reader",
            "role grant-permission reader read /shop/ --prefix",
            "user add reader:reader-password",
            "user grant-role reader reader",
        ):
            in_pod(self.east, "kvd-0", *command.split())
        await_said(self.east, ["kvd-0"], "all writes")
        self.run(verify)

    def last_cluster(self):
        return self.run(blocks(PAGE, "Fail over to the second cluster")[1]).stdout.splitlines()[-1].split()[0]


def monitor(stack, site):
    """Returns a function that waits until the page's alert is, or is not, pending or firing."""
    targets = [f"{pod['status']['podIP']}:2381" for pod in site.pods().values()]
    job = {"job_name": "kvd", "static_configs": [{"targets": targets, "labels": {"namespace": "kvd"}}]}
    prometheus = stack.enter_context(Prometheus([job], groups_of(RULES)))
    prometheus.await_data("count(kvd_backup_lag_seconds) == 3")
    return lambda active: await_condition(f"an alert: {active}", lambda: bool(prometheus.alerts()) == active)


def lose_the_east(stack, sites):
    """Stalls the uploads for a while, and later kills the site under load. Returns the times of its writes."""
    await_alert = monitor(stack, sites.east)
    with Writer(sites.east, "before-") as writer:
        await_alert(False)
        sites.link.flowing.clear()
        await_alert(True)
        sites.link.flowing.set()
        await_alert(False)
        writer.await_more(10)
        sites.east.power_off()
    await_alert(True)
    return writer.times


def restore(sites, site, swapped=False):
    """Steps 2 and 3. Returns the restored cluster's ID, a writer that is still running, and the time of its first write."""
    cluster_id = sites.last_cluster()
    writer = Writer(site, f"{site.namespace}-")
    try:
        sites.run(blocks(PAGE, "Fail over to the second cluster")[2], cluster_id, swapped)
        writer.await_more(3)
    except BaseException:
        writer.stop()
        raise
    return cluster_id, writer, min(writer.times.values())


def return_unfenced(sites, old_id):
    """The east comes back before anyone has fenced it, so both sites serve and upload."""
    east, west = sites.east, sites.west
    east.power_on()
    east.await_put("split-brain")
    for site in east, west:
        await_condition(
            f"a warning in {site.namespace}",
            lambda: "another cluster has uploaded" in in_pod(site, "kvd-0", "status", check=False).stderr,
        )
    await_said(east, ["kvd-0"], "all writes")
    east.await_put("still-serving")
    sites.run(blocks(PAGE, "Fail over to the second cluster")[0])
    assert not east.pods() and not east.put("fenced")
    credentials = blocks(PAGE, "Fail over to the second cluster")[1].splitlines()[0]
    sites.run(credentials + "\n" + blocks(PAGE, "Resolve a split brain")[0], old_id)
    lines = (sites.folder / "east.jsonl").read_text().splitlines()
    return {base64.b64decode(json.loads(line)["key"]).decode().removeprefix("/shop/") for line in lines}


def restore_onto_old_volumes(sites):
    """The operator has uninstalled the east's release but kept its volumes, so the pods must halt."""
    sites.east.uninstall()
    commands = blocks(PAGE, "Fail over to the second cluster")[2].replace("--timeout 1h", "--timeout 10s")
    assert sites.run(commands, sites.last_cluster(), swapped=True, check=False).returncode != 0
    logs = ("kubectl", "-n", sites.east.namespace, "logs", "kvd-0")
    await_condition("kvd-0 to halt", lambda: "HALTED: --restore-cluster-id" in sh(*logs, check=False).stdout)
    assert not sites.east.put("on-old-volumes")


def test_fail_over_to_another_cluster_and_back(stack, folder, options, report, monkeypatch):
    sites = Runbook(stack, folder, options)
    east, west = sites.east, sites.west
    fence, _, _, end_restore = blocks(PAGE, "Fail over to the second cluster")
    (remove,) = blocks(PAGE, "Remove the old release")
    monkeypatch.setenv("KVCTL_CACERT", str(sites.ca.cert))
    sites.set_up()
    write_secret(west, "kvd-root-password", password="west-password")  # The sites' Secrets have drifted apart.
    before = lose_the_east(stack, sites)

    began = time.monotonic()
    old_id, writer, first_write = restore(sites, west)
    failover = f"first write after {first_write - began:.0f} s, three members after {time.monotonic() - began:.0f} s"
    with writer:
        survivors = west.keys()
        lost = [key for key in before if key not in survivors]
        seconds = max(before.values()) - before[lost[0]] if lost else 0
        assert seconds <= MAY_LOSE and lost == list(before)[len(before) - len(lost) :], (seconds, lost)
        west.await_root_password("west-password", invalid="root-password")
        sites.run(end_restore)
        west.await_updated()
        assert "restore-from" not in json.dumps(west.get("configmaps"))
        await_kvctl(west, "kvd-0", "status")

        assert {"split-brain", *before} <= return_unfenced(sites, old_id)
        restore_onto_old_volumes(sites)
        sites.run(remove)
        sites.link.flowing.clear()
        writer.await_more(3)
    waited = sites.run(*blocks(PAGE, "Fail back to the first cluster"), check=False, timeout=5)
    assert waited.returncode == 124, f"the failback didn't wait for the stalled upload: {waited}"
    sites.link.flowing.set()

    # The old east's forked backup is still in the bucket, so the restore has two clusters to choose from.
    began = time.monotonic()
    sites.run(*blocks(PAGE, "Fail back to the first cluster"))
    sites.run(fence, swapped=True)
    assert not west.put("fenced")
    _, last_writer, first_write = restore(sites, east, swapped=True)
    last_writer.finish()
    sites.run(end_restore, swapped=True)
    east.await_updated()
    sites.run(remove, swapped=True)
    keys = east.keys()
    assert {"first", *survivors, *writer.times, *last_writer.times} <= keys
    assert not {"split-brain", "still-serving", "on-old-volumes", "fenced", *lost} & keys
    east.await_root_password("root-password", invalid="west-password")

    await_kvctl(east, "kvd-0", "status")
    sites.run(f"{blocks(PAGE, 'Set up the clusters')[2].strip()} --cluster-id {sites.last_cluster()}")
    report(
        f"lost {len(lost)} of {len(before)} writes, of the last {seconds:.1f} s",
        f"failover: {failover}",
        f"failback: no writes for {first_write - began:.0f} s, none of {len(writer.times)} lost",
    )
