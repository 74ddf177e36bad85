"""Publishes build/dist to a local registry with a throwaway key, and verifies it as the install page describes."""

import json
import os
import shutil
import subprocess

import pytest

from kvdtest.cluster import await_condition, free_ports
from kvdtest.environment import ROOT
from kvdtest.package.machines import DIST, MARKERS
from kvdtest.printed import blocks

pytestmark = [*MARKERS, pytest.mark.needs("cosign", "docker-registry", "helm", "jq", "skopeo")]


def start_registry(stack, folder):
    """Returns the address of a registry, and the environment in which its clients trust it."""
    (port,) = free_ports(1)
    certificate, key = folder / "ca.crt", folder / "tls.key"
    subject = ["-subj", "/CN=registry", "-addext", "subjectAltName=IP:127.0.0.1"]
    create = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-keyout", key, "-out", certificate]
    subprocess.run([*create, *subject], check=True, capture_output=True)
    http = {"addr": f"127.0.0.1:{port}", "tls": {"certificate": str(certificate), "key": str(key)}}
    config = {"version": "0.1", "storage": {"filesystem": {"rootdirectory": str(folder / "blobs")}}, "http": http}
    (folder / "registry.yaml").write_text(json.dumps(config))
    serve = ["docker-registry", "serve", folder / "registry.yaml"]
    registry = stack.enter_context(subprocess.Popen(serve, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL))
    stack.callback(registry.kill)
    probe = ["curl", "--silent", "--fail", "--cacert", certificate, f"https://{http['addr']}/v2/"]
    await_condition("the registry", lambda: subprocess.run(probe, capture_output=True).returncode == 0)
    return http["addr"], {"SSL_CERT_FILE": str(certificate)}


def test_images_chart_and_checksums_are_signed(stack, folder):
    address, trust = start_registry(stack, folder)
    dist = shutil.copytree(DIST, folder / "dist")
    version = next(dist.glob("kvd-*.tgz")).stem.removeprefix("kvd-")
    variables = os.environ | trust | {"COSIGN_PASSWORD": "", "IMAGE": f"{address}/team/kvd", "VERSION": version}

    def shell(commands):
        return subprocess.run(["bash", "-ec", commands], cwd=dist, env=variables, capture_output=True, text=True)

    def verify(key):
        """The page's commands, with a key in place of the workflow's identity."""
        _, commands = blocks("docs/operate/install.md", "Verify a release")
        return [shell(f"signer=(--key={key} --insecure-ignore-tlog)\n{line}") for line in commands.splitlines()]

    for name in "own", "other":
        assert shell(f"cosign generate-key-pair --output-key-prefix=../{name}").returncode == 0
    offline = "--key=../own.key --use-signing-config=false --tlog-upload=false"
    published = shell(f"{ROOT}/packaging/publish . {version} $IMAGE {offline}")
    assert published.returncode == 0, published.stderr
    assert [done.stderr for done in verify("../own.pub") if done.returncode != 0] == []
    assert [done.args for done in verify("../other.pub") if done.returncode == 0] == []
    (dist / f"kvd-{version}.tgz").write_text("changed")
    assert verify("../own.pub")[0].returncode != 0
