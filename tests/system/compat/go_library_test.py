"""Runs the Go library's own tests, which use a fake server and a fake clock."""

import subprocess

import pytest

from kvdtest.environment import ROOT
from kvdtest.programs import download

MODULE = ROOT / "client/go"


@pytest.mark.needs("go")
@pytest.mark.parametrize(
    "flags",
    [
        pytest.param([], id="plain"),
        # This compiles gRPC a second time.
        pytest.param(["-race"], id="race", marks=[pytest.mark.long, pytest.mark.conformance]),
    ],
)
def test_the_unit_tests_pass(flags):
    download(["go", "mod", "download"], MODULE, "the modules of go.mod")
    subprocess.run(["go", "test", "-count=1", *flags, "."], cwd=MODULE, check=True)
