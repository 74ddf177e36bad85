"""Builds the commit a second time, and compares the result with the release in build/dist."""

import os
import subprocess

import pytest

from kvdtest.environment import ROOT
from kvdtest.package.machines import DIST

pytestmark = [pytest.mark.long, pytest.mark.reproducible]


def checksums(dist):
    return {name: digest for digest, name in map(str.split, (dist / "SHA256SUMS").read_text().splitlines())}


def test_a_build_in_another_directory_gives_identical_files(tmp_path):
    changes = subprocess.check_output(["git", "status", "--porcelain"], cwd=ROOT, text=True)
    assert not changes, "the second build only sees the last commit, so commit your changes first"
    clone = tmp_path / "another" / "checkout"
    # Vary what differs between developers. With ccache, the second build could just copy the first one's objects.
    options = {"env": os.environ | {"CCACHE_DISABLE": "1", "TZ": "Asia/Tokyo", "LC_ALL": "C"}, "umask": 0o002}
    subprocess.run(["git", "clone", "--quiet", ROOT, clone], check=True, **options)
    subprocess.run([clone / "dev", "package"], check=True, **options)

    first, second = checksums(DIST), checksums(clone / "build/dist")
    assert any(name.endswith(".image.tar") for name in first)
    assert first == second, f"run diffoscope on the files that differ between {DIST} and {clone}/build/dist"
