"""Publishes build/dist to a local registry with a throwaway key, and verifies it as the install page describes."""

import json
import os
import re
import shutil
import subprocess

import pytest

from kvdtest.cluster import await_condition, free_ports
from kvdtest.environment import ROOT
from kvdtest.package.machines import DIST, MARKERS
from kvdtest.printed import blocks

pytestmark = [*MARKERS, pytest.mark.needs("cosign", "docker-registry", "helm", "jq", "skopeo")]


OFFLINE = "--key=../own.key --use-signing-config=false --tlog-upload=false"
CHECKS = "file", "kubernetes", "etcd image"  # In the order of the page.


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


class Published:
    """A release in a local registry, signed with the key `own`."""

    def __init__(self, stack, folder):
        address, trust = start_registry(stack, folder)
        self.dist = shutil.copytree(DIST, folder / "dist")
        self.version = next(self.dist.glob("kvd-*.tgz")).stem.removeprefix("kvd-")
        self.variables = os.environ | trust | {"COSIGN_PASSWORD": "", "IMAGE": f"{address}/team/kvd"}
        self.variables |= {"VERSION": self.version, "FILE": f"kvd-{self.version}.tgz"}
        for name in "own", "other":
            self.run(f"cosign generate-key-pair --output-key-prefix=../{name}")
        self.run(f"{ROOT}/packaging/publish . $VERSION $IMAGE {OFFLINE}")

    def shell(self, commands, **variables):
        """Without -e, like the shell of someone who pastes the commands."""
        environment = self.variables | variables
        return subprocess.run(["bash", "-c", commands], cwd=self.dist, env=environment, capture_output=True, text=True)

    def run(self, commands):
        done = self.shell(commands)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def verify(self, what, key="own", **variables):
        """Runs one of the page's blocks, with a key in place of the workflow's identity and without a cluster."""
        _, *commands = blocks("packaging/README.md", "Verify a release")
        block = dict(zip(CHECKS, commands, strict=True))[what].replace("helm upgrade --install", "helm template")
        return self.shell(f"signer=(--key=../{key}.pub --insecure-ignore-tlog)\n{block}", **variables)


@pytest.fixture
def published(stack, folder):
    return Published(stack, folder)


def test_images_chart_and_checksums_are_signed(published):
    for what in CHECKS:
        done = published.verify(what)
        assert done.returncode == 0, done.stderr
        assert published.verify(what, key="other").returncode != 0, what
    digest = published.run("skopeo inspect --format '{{.Digest}}' docker://$IMAGE:$VERSION").strip()
    images = set(re.findall(r'\bimage: "?([^"\s]+)', published.verify("kubernetes").stdout))
    assert images == {f"{published.variables['IMAGE']}@{digest}"}


def test_a_changed_or_unlisted_file_is_rejected(published):
    (published.dist / "kvd-forged.deb").write_text("forged")
    assert published.verify("file", FILE="kvd-forged.deb").returncode != 0
    (published.dist / published.variables["FILE"]).write_text("changed")
    assert published.verify("file").returncode != 0


def test_a_signed_artifact_cannot_pass_for_another(published):
    def assert_rejected(**variables):
        done = published.verify("kubernetes", **variables)
        assert done.returncode != 0 and "annotation" in done.stderr, done.stderr

    # A signature belongs to a digest, so it stays valid under a new tag.
    for name in "$IMAGE", "$IMAGE/charts/kvd":
        published.run(f"skopeo copy docker://{name}:$VERSION docker://{name}:99.0.0")
    assert_rejected(VERSION="99.0.0")

    # Publish the other image in the first one's repository, with the signature that publish gives it.
    published.run(f"""set -e
        skopeo copy --digestfile ../digest docker-archive:kvd-as-etcd-image.tar docker://$IMAGE:$VERSION
        cosign sign --yes {OFFLINE} -a artifact=etcd-image -a version=$VERSION $IMAGE@$(cat ../digest)""")
    assert_rejected()
