"""Tests the chart with TLS, keys and users. README.md explains how to run these tests."""

import json
import pathlib
import secrets
import ssl
import tempfile

import pytest

from kvdtest.certificates import Authority, call_with_key, key_id
from kvdtest.chart.helm import CHART, template
from kvdtest.environment import BIN
from kvdtest.k8s.clients import kvctl
from kvdtest.k8s.commands import await_condition, sh
from kvdtest.k8s.release import Release
from kvdtest.k8s.steps import (
    await_kvctl,
    await_said,
    await_tls_required,
    check_secured,
    check_service_account,
    create_tls_secret,
    expect_refusal,
    in_pod,
    judge,
    keep_in_claim,
    lose_volume,
    lose_volumes,
    read_secret,
    restore_first_pod,
    scale_steps,
    settle,
    write_secret,
)
from kvdtest.load import Load
from kvdtest.printed import blocks

pytestmark = [pytest.mark.long, pytest.mark.k8s, pytest.mark.needs("kubectl", "helm"), pytest.mark.xdist_group("k8s")]


def test_the_default_requires_authentication(release, report):
    def check():
        expect_refusal(release, "user name is empty", "get", "k", "--user=")
        in_pod(release, "kvd-0", "put", "k", "v")
        sh(release.helm, "test", "kvd", "-n", release.namespace)

    release.install(auth={})
    check()
    # The chart can't know that these pods require authentication.
    expose = ("--reuse-values", "--set=auth.enabled=true,service.type=NodePort")
    exposed = sh(release.helm, "upgrade", "kvd", CHART, "-n", release.namespace, *expose, check=False)
    assert "could expose running pods" in exposed.stderr
    release.uninstall()
    release.install(auth={}).ready(3)
    check()
    report()


def test_the_peer_key_changes(release, report):
    release.install()
    cluster = release.cluster_id()
    await_tls_required(release)
    old, new = read_secret(release, "kvd-peer")["keys"], secrets.token_hex(32)
    with release.load() as load:
        write_secret(release, "kvd-peer", keys=f"{new}\n{old}")
        await_condition(
            "all members to log the new key", lambda: all(key_id(new) in release.log(pod) for pod in release.pods())
        )
        write_secret(release, "kvd-peer", keys=new)
        scale_steps(release, load, (5, 3), lambda count: release.install(replicaCount=count, wait=False))
        lose_volume(release, "kvd-0")
        release.ready(3)
        settle(load)
    judge(release, load, cluster, 3)
    await_tls_required(release)
    assert read_secret(release, "kvd-peer")["keys"] == new, "helm or a new member has replaced the key"
    report(load.report())


def test_a_stolen_volume_opens_nothing(release, folder, report):
    def ca():
        return release.get("configmap", "kvd-auto-ca")["data"]["ca.crt"]

    def key_opens(address):
        return sh(*call_with_key(f"{address}:2380", key), stdin="", check=False).returncode == 0

    def trusts(certificate):
        (folder / "trusted.crt").write_text(ca())
        verify = sh("openssl", "verify", "-CAfile", folder / "trusted.crt", stdin=certificate, check=False)
        return verify.returncode == 0

    release.install(tls={"client": {"generate": True}}, auth={"enabled": True})
    await_tls_required(release)
    addresses = [pod["status"]["podIP"] for pod in release.pods().values()]
    key, password = read_secret(release, "kvd-peer")["keys"].strip(), read_secret(release, "kvd-root")["password"]
    certificate = ssl.get_server_certificate((addresses[0], 2379))
    assert trusts(certificate) and key_opens(addresses[0])
    in_pod(release, "kvd-0", "user", "add", "app:secret", "--prefix=app/")
    flags = ["--insecure-skip-tls-verify", "--user=app:secret", "--dial-timeout=10s"]
    put = [BIN / "kvctl", f"--endpoints=https://{release.endpoint()}", *flags, "put", "app/k"]
    steps = blocks("docs/operate/kubernetes-security.md", "If a volume is stolen") + blocks(
        "docs/operate/kubernetes-security.md", "Replace the generated CA"
    )
    with Load(lambda number: sh(*put, number), pause=0.5) as load:
        release.shell(f"cd {folder}; PATH={BIN}:$PATH\n" + "".join(steps))
        await_condition("the end of the old CA", lambda: not trusts(certificate))
        await_kvctl(release, "kvd-0", "status")
    for address in addresses:
        assert not key_opens(address)
        assert trusts(ssl.get_server_certificate((address, 2379)))
    # The signature of a forged token depends on the hash of this password.
    expect_refusal(release, "authentication failed", "get", "k", f"--password={password.strip()}")
    in_pod(release, "kvd-0", "compaction", "2")
    assert in_pod(release, "kvd-0", "erase").stdout.count("has erased") == 3
    assert not release.restarts()
    report(f"{len(load.acknowledged)} puts, none failed")


def test_tls_and_users(release, report):
    create_tls_secret(release)
    release.install(tls={"client": {"secretName": "kvd-tls"}}, auth={"enabled": True, "serviceAccountAudience": "kvd"})
    check_secured(release)
    check_service_account(release)
    old = read_secret(release, "kvd-root")["password"].strip()
    write_secret(release, "kvd-root", password="changed")
    await_kvctl(release, "kvd-0", "get", "k", "--count-only", "--password=changed")
    lose_volume(release, "kvd-1")
    release.ready(3)
    await_kvctl(release, "kvd-1", "check", "cluster")
    expect_refusal(release, "authentication failed", "get", "k", f"--password={old}")

    header = json.loads(in_pod(release, "kvd-0", "get", "k", "--count-only", "-w", "json").stdout)["header"]
    pods = sorted(release.pods())
    lose_volumes(release, pods)
    await_said(release, pods, "all members are empty, but cluster")
    in_pod(release, "kvd-0", "recover", "plan")
    in_pod(release, "kvd-0", "recover", "forget", f"{header['cluster_id']:x}")
    release.ready(3)
    check_secured(release)
    report()


def test_own_secrets_and_role(release, report):
    role = template(
        namespace=release.namespace, extra=["-s", "templates/role.yaml", "-s", "templates/rolebinding.yaml"]
    )
    sh("kubectl", "apply", "-f", "-", stdin=role)
    create_tls_secret(release)
    release.k(
        "create",
        "secret",
        "generic",
        "mine",
        f"--from-literal=keys={secrets.token_hex(32)}",
        "--from-literal=password=secret\n",
    )
    release.install(
        rbac={"create": False},
        peer={"secretName": "mine"},
        auth={"enabled": True, "secretName": "mine"},
        tls={"client": {"secretName": "kvd-tls", "requireCertificates": True}},
    )
    # Without a password, kvctl is the user "tls", the common name of its certificate.
    check_secured(release, anonymous="permission denied")
    in_pod(release, "kvd-0", "user", "add", "tls", "--no-password", "--password=secret")
    in_pod(release, "kvd-0", "user", "grant-role", "tls", "root")
    in_pod(release, "kvd-0", "get", "k", "--count-only", "--user=")
    report()


def test_certificate_from_cert_manager(options, report):
    if sh("kubectl", "get", "crd", "certificates.cert-manager.io", check=False).returncode != 0:
        pytest.skip("needs cert-manager")
    with Release(options, "kvd-cert-manager") as release, tempfile.TemporaryDirectory() as folder:
        ca, backup = Authority(pathlib.Path(folder) / "ca"), pathlib.Path(folder) / "last.db"
        release.k("create", "secret", "tls", "ca", f"--cert={ca.cert}", f"--key={ca.own.key}")
        sh(
            "kubectl",
            "-n",
            release.namespace,
            "create",
            "-f",
            "-",
            stdin=json.dumps(
                {
                    "apiVersion": "cert-manager.io/v1",
                    "kind": "Issuer",
                    "metadata": {"name": "ca"},
                    "spec": {"ca": {"secretName": "ca"}},
                }
            ),
        )
        secured = {"tls": {"client": {"issuerRef": {"name": "ca"}}}, "auth": {"enabled": True}}
        release.install(**secured)
        check_secured(release)
        in_pod(release, "kvd-0", "user", "add", "ann:hers")
        header = json.loads(in_pod(release, "kvd-0", "get", "k", "--count-only", "-w", "json").stdout)["header"]
        password = read_secret(release, "kvd-root")["password"].strip()
        saved = kvctl(
            release.endpoint(),
            "--insecure-skip-tls-verify",
            f"--user=root:{password}",
            "snapshot",
            "save",
            str(backup),
            timeout="60s",
        )
        assert saved.returncode == 0, f"no backup: {saved.stderr}"
        keep_in_claim(release, backup)
        lose_volumes(release, sorted(release.pods()))
        restore_first_pod(release, f"{header['cluster_id']:x}", **secured)
        await_kvctl(release, "kvd-0", "user", "get", "ann")
        release.install(**secured)
        check_secured(release)
        report()
