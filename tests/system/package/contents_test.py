"""Checks what a release takes from the machine that builds it."""

import pathlib
import re
import ssl
import sys

import libraries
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


def warnings_with_replaced_file(path, replacement):
    script = f"import pathlib, release; release.warn_about_libraries(pathlib.Path('{BINARIES}'))"
    return run_with_replaced_file(path, replacement, "env", f"--chdir={ROOT}/packaging", sys.executable, "-c", script)


def test_a_modified_library_causes_a_warning(folder):
    library = next(path for path in libraries.shared_libraries(BINARIES) if "sodium" in path.name).resolve()
    assert library.name not in warnings_with_replaced_file(library, library)
    (folder / "modified").write_bytes(library.read_bytes() + b"x")
    assert re.search(f"differ .*{library.name}", warnings_with_replaced_file(library, folder / "modified"))


def test_a_pending_update_causes_a_warning(folder):
    status = pathlib.Path("/var/lib/dpkg/status")

    def is_reported(version):
        entry = r"(?ms)(^Package: nlohmann-json3-dev$.*?^Version: )\S+"
        (folder / "status").write_text(re.sub(entry, rf"\g<1>{version}", status.read_text()))
        return bool(re.search("pending updates: .*nlohmann", warnings_with_replaced_file(status, folder / "status")))

    assert is_reported("0.1") and not is_reported("999")
