"""Checks what a release derives from the programs: the version in chart and pages, and the manuals.

KVD_REWRITE=1 writes the version, docs/reference/flags.md and docs/reference/kvctl.md.
"""

import json
import pathlib
import re
import signal
import subprocess
import tempfile

import pytest
import yaml

import image
import libraries
import manuals
import release
from kvdtest.cluster import Cluster, await_condition, kvctl
from kvdtest.environment import BIN, ROOT
from kvdtest.ports import free_ports
from kvdtest.printed import assert_generated

VERSION = re.search(r"project\(kvd VERSION (\S+)", (ROOT / "CMakeLists.txt").read_text())[1]
# The version in the chart and the Python library, and in the names of images and files.
COPY = re.compile(r"(^(?:version|appVersion): |^version = \"|\bkvd[:_.-]|libkvd-dev_)\d+\.\d+\.\d+", re.M)


def printed(program, *arguments):
    return subprocess.run([BIN / program, *arguments], check=True, capture_output=True, text=True).stdout


def test_the_commands_of_the_page_resolve_the_stack_of_a_program_without_symbols(monkeypatch):
    monkeypatch.setenv("SOURCE_DATE_EPOCH", "1")  # The test must run without git.
    section = (ROOT / "docs/operate/troubleshooting.md").read_text().split("### A member crashes")[1].split("\n## ")[0]
    with Cluster(1) as cluster, tempfile.TemporaryDirectory() as work:
        release.Release(BIN, cluster.folder).make_symbols(pathlib.Path(work))
        libraries.copy_programs(BIN, cluster.folder)
        cluster.program = cluster.folder / "kvd"
        member = cluster.start().members[0]
        member.signal(signal.SIGSEGV)
        member.await_exit()
        (cluster.folder / "kvd.log").write_text(member.log())
        commands = "\n".join(re.findall(r"^    (.*)", section, re.M))
        assert re.search(r"\bmain at ", subprocess.check_output(["sh", "-ec", commands], cwd=cluster.folder, text=True))


def test_everything_has_the_version_of_the_top_cmake_file():
    for program in "kvd", "kvctl":
        assert re.search(
            rf"(?s)^{program} version:? {re.escape(VERSION)}\n"
            r".*\ncommit:? ([0-9a-f]{12,}(-modified)?|unknown)\narchitecture:? \w+\n$",
            printed(program, "--version"),
        )
    assert f"\n## {VERSION}" in (ROOT / "CHANGELOG.md").read_text()
    for path in (
        *(ROOT / name for name in ("helm/kvd/Chart.yaml", "packaging/compose.yaml", "Dockerfile", "README.md")),
        ROOT / "client/python/pyproject.toml",
        ROOT / "k8s/base/statefulset.yaml",
        *ROOT.glob("docs/**/*.md"),
    ):
        assert_generated(path, COPY.sub(rf"\g<1>{VERSION}", path.read_text()))


@pytest.mark.parametrize("stage, settings", [(-1, image.SETTINGS), (-2, image.ETCD_SETTINGS)], ids=["kvd", "as_etcd"])
def test_the_released_image_has_the_settings_of_the_dockerfile(stage, settings):
    text = (ROOT / "Dockerfile").read_text().replace("\\\n", "").split("\nFROM ")[stage]
    line = dict(re.findall(r"^([A-Z]+) (.*)", text, re.M))
    found = {
        "User": line["USER"],
        "WorkingDir": line["WORKDIR"],
        "Env": [line["ENV"]],
        "StopSignal": line.get("STOPSIGNAL"),
        "ExposedPorts": {f"{port}/tcp": {} for port in line["EXPOSE"].split()},
        "Volumes": {path: {} for path in line.get("VOLUME", "").split()},
        "Entrypoint": json.loads(line.get("ENTRYPOINT", "[]")),
        "Cmd": json.loads(line["CMD"]),
    }
    assert settings == {name: value for name, value in found.items() if value}


@pytest.mark.core
def test_the_page_of_flags_is_up_to_date():
    assert_generated("docs/reference/flags.md", manuals.flags_page(BIN))


@pytest.mark.core
def test_the_kvctl_reference_is_up_to_date():
    assert_generated("docs/reference/kvctl.md", manuals.kvctl_reference(BIN))


def test_the_list_of_free_flags_is_up_to_date():
    """`config` can set each flag of kvd that the chart does not set itself."""
    path = ROOT / "helm/kvd/templates/_config.tpl"
    text = path.read_text()
    owned, free = (re.search(rf'define "kvd.{kind}Settings" -}}}}\n([^{{]*)', text)[1] for kind in ("owned", "free"))
    known = set(re.findall(r"^  --([a-z-]+)", printed("kvd", "--help-all").split("Other:")[0], re.M))
    flags = sorted(known - set(yaml.safe_load(owned)))
    assert_generated(path, text.replace(free, yaml.safe_dump(flags, default_flow_style=True, width=90)))


def test_the_manuals_have_every_flag_and_command():
    flags = set(re.findall(r"^ +--([\w-]+) \[", printed("kvd", "--help-all"), re.M))
    assert "join" in flags
    assert set(re.findall(r"^#?([a-z-]+):", manuals.config_file(BIN), re.M)) == flags - {
        "config-file",
        "runtime-config-file",
    }
    page = manuals.kvd_page(BIN, VERSION).replace("\\-", "-")
    assert [flag for flag in flags if f".TP\n\\fB--{flag} " not in page] == []
    page = manuals.kvctl_page(BIN, VERSION).replace("\\-", "-")
    for command in [line.split("\t")[0] for line in printed("kvctl", "__complete", "").splitlines()] + ["lease grant"]:
        assert f".SS kvctl {command}\n" in page


def test_kvd_accepts_every_line_of_its_settings_file():
    settings = re.sub(r"^#(?=[a-z])", "", manuals.config_file(BIN), flags=re.M)
    protections = (
        "audit-log|auth-(root-password-file|secret-name|users-file)|client-cert-allowed-cn|peer-secret-(file|name)"
    )
    settings = re.sub(rf"^({protections}):$", "", settings, flags=re.M)  # These must not be empty.
    assert len(yaml.safe_load(settings)) > 50
    client, peer = (f"http://127.0.0.1:{port}" for port in free_ports(2))
    with tempfile.TemporaryDirectory() as folder:
        pathlib.Path(folder, "kvd.yaml").write_text(settings)
        kvd = subprocess.Popen(
            [
                BIN / "kvd",
                "--config-file=kvd.yaml",
                "--data-dir=data",
                f"--listen-client-urls={client}",
                f"--listen-peer-urls={peer}",
            ],
            cwd=folder,
            stderr=subprocess.PIPE,
            text=True,
        )
        try:
            await_condition(
                "a put",
                lambda: kvd.poll() is not None or kvctl("put", "a", "b", endpoints=client, check=False).returncode == 0,
            )
        finally:
            kvd.terminate()
            log = kvd.communicate()[1]
    assert kvd.returncode == 0, log
    assert not re.search(r"kvd\.yaml:\d+", log)  # A warning about a line.
