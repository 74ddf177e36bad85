"""Installs the Python library in each documented way, and uses it from another directory.

The environments borrow gRPC from a shared one. The tutorial's test starts from an empty environment instead.
"""

import os
import pathlib
import shutil
import subprocess
import sys
import sysconfig
import tomllib
import zipfile

import pytest

import release
from kvdtest import last_release
from kvdtest.environment import BIN, ROOT
from kvdtest.printed import blocks
from kvdtest.programs import python_with_grpc

pytestmark = pytest.mark.xdist_group("examples")

SOURCE = ROOT / "client/python"
VERSION = tomllib.loads((SOURCE / "pyproject.toml").read_text())["project"]["version"]
USE = """
import importlib.resources, kvd
from kvd.v1 import kv_pb2, kv_pb2_grpc
with kvd.connect() as kv:
    print(kv.increment("installs"), importlib.resources.files(kvd).joinpath("py.typed").is_file(), kvd.__file__)
"""
STATUS = """
import os, grpc, kvd
from kvd.v1 import admin_pb2, admin_pb2_grpc
admin = admin_pb2_grpc.AdminStub(grpc.insecure_channel(os.environ["KVD_ENDPOINT"]))
print(len(admin.ClusterStatus(admin_pb2.ClusterStatusRequest()).members), kvd.connect().get("missing"))
"""


def packages_of(environment):
    return pathlib.Path(sysconfig.get_path("purelib", "venv", {"base": environment}))


@pytest.fixture
def shell(folder, new_cluster):
    """Runs commands in a new virtual environment, by default in an empty directory, and returns their output."""
    venv, own = folder / "venv", folder / "own"
    own.mkdir()
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", venv], check=True)
    (packages_of(venv) / "shared.pth").write_text(str(packages_of(pathlib.Path(python_with_grpc()).parents[1])))
    endpoint = new_cluster(1).start().endpoints
    os.environ.pop("PYTHONPATH", None)
    variables = {"KVCTL_ENDPOINTS": endpoint, "KVD_ENDPOINT": endpoint, "USE": USE}

    def run(commands, cwd=own):
        script = f'. {venv}/bin/activate; pip() {{ python -m pip --quiet "$@"; }}\n{commands}'
        return subprocess.check_output(["bash", "-ec", script], cwd=cwd, env=os.environ | variables, text=True)

    return run


def assert_works(shell, folder):
    assert shell('python -c "$USE"') == f"1 True {packages_of(folder / 'venv')}/kvd/__init__.py\n"


def documented_command(marker):
    (command,) = (
        code
        for code in (ROOT / "docs/develop/clients.md").read_text().split("`")
        if code.startswith("pip install") and marker in code
    )
    return command


@pytest.fixture(scope="module")
def wheel(tmp_path_factory):
    work, dist = tmp_path_factory.mktemp("work"), tmp_path_factory.mktemp("dist")
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("SOURCE_DATE_EPOCH", "1000000000")  # The test must run without git.
        packer = release.Release(BIN, dist)
    packer.make_wheel(work)
    (made,) = dist.iterdir()
    return made


def test_the_readme_installs_from_a_checkout(shell, folder):
    shell(blocks("README.md", "Write a client")[0], cwd=ROOT)
    assert_works(shell, folder)


@pytest.mark.needs("git")
def test_pip_installs_from_a_git_url(shell, folder):
    """The repository is a new one, so that it is small and includes uncommitted changes."""
    repository = folder / "repository"
    shutil.copytree(SOURCE, repository / "client/python")
    shutil.copy(ROOT / ".gitignore", repository)
    identity = "-c user.name=test -c user.email=test@example.invalid -c commit.gpgsign=false"
    shell(f"git init -q; git add .; git {identity} commit -qm test", cwd=repository)
    shell(f"URL={repository.as_uri()}; {documented_command('git+')}")
    assert_works(shell, folder)


def test_pip_installs_the_wheel(shell, folder, wheel):
    shell(documented_command(".whl"), cwd=wheel.parent)
    assert_works(shell, folder)


def test_the_wheel_has_the_sources_and_the_license_and_nothing_from_the_machine(wheel):
    entries = zipfile.ZipFile(wheel).infolist()
    sources = {str(path.relative_to(SOURCE / "src")) for path in SOURCE.glob("src/**/*.*") if path.suffix != ".pyc"}
    metadata = {f"kvd-{VERSION}.dist-info/{name}" for name in ("METADATA", "RECORD", "WHEEL", "licenses/LICENSE")}
    assert {entry.filename for entry in entries} == sources | metadata
    assert {(entry.date_time, entry.external_attr >> 16 & 0o777) for entry in entries} == {
        ((2001, 9, 9, 1, 46, 40), 0o644)
    }


def generate(folder, *protos):
    outputs = [f"--{kind}_out={folder}" for kind in ("python", "pyi", "grpc_python")]
    subprocess.run(
        [python_with_grpc(), "-m", "grpc_tools.protoc", "-I", ROOT / "proto", *outputs, *protos], cwd=ROOT, check=True
    )


def test_the_committed_stubs_are_up_to_date(folder):
    generate(folder, "kvd/v1/kv.proto")
    generated, committed = (
        {path.name: path.read_text() for path in top.glob("kvd/v1/*.py*")} for top in (folder, SOURCE / "src")
    )
    assert generated == committed, "regenerate the stubs as CONTRIBUTING.md describes"


@pytest.mark.needs("git")
def test_programs_on_bare_stubs_run_beside_the_package(shell, folder, wheel, monkeypatch):
    """Only 0.4.0 had such examples, so they don't come from whichever release is the last."""
    shell(f"pip install {wheel}")
    names = "client/examples/greet.py", "client/examples/tutorial.py", "proto/kvd/v1/service_config.json"
    monkeypatch.setattr(last_release, "COMMIT", "d910be9087b5a5285d2190a1e03d05c9ff55a8bb")
    last_release.extract(folder, *names)
    for name in names:
        shutil.copy(folder / name, folder / "own")
    assert shell("python greet.py") == "hello from Python\n"
    generate(folder / "own", "kvd/v1/kv.proto")  # That release's tutorial has this step.
    assert shell("python tutorial.py").endswith("the session has expired, and color is green\n")


def test_stubs_of_the_other_services_can_be_generated_beside_the_package(shell, folder, wheel):
    shell(f"pip install {wheel}")
    generate(folder / "own", "kvd/v1/admin.proto", "kvd/v1/quota.proto", *ROOT.glob("proto/etcd/*.proto"))
    (folder / "own/status.py").write_text(STATUS)
    assert shell("python status.py") == "1 None\n"
