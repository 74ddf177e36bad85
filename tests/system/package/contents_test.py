"""Checks what a release takes from the machine that builds it."""

import ssl

from kvdtest.environment import ROOT
from kvdtest.package.machines import MARKERS, run

pytestmark = MARKERS


BINARIES = ROOT / "build/install/bin"


def run_with_replaced_file(path, replacement, *command):
    """Runs the command in a mount namespace of its own, so the machine's file stays as it is."""
    return run("unshare", "--mount", "sh", "-ec", 'mount --bind "$0" "$1"; shift; "$@"', replacement, path, *command)


def test_the_image_does_not_trust_the_private_cas_of_the_build_machine(folder):
    bundle, private = "etc/ssl/certs/ca-certificates.crt", folder / "private.crt"
    create = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=Corporate proxy"]
    run(*create, "-keyout", folder / "private.key", "-out", private)
    run_with_replaced_file(f"/{bundle}", private, ROOT / "packaging/image.py", "root", BINARIES, folder / "image")

    trusted = [str(ca["subject"]) for ca in ssl.create_default_context(cafile=folder / "image" / bundle).get_ca_certs()]
    assert not any("Corporate proxy" in subject for subject in trusted)
    assert any("Amazon Root CA 1" in subject for subject in trusted), "S3 needs this CA"
