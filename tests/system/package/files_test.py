"""Checks the files in build/dist, and each of them on one bare machine."""

import json
import re

import pytest

from kvdtest.package.machines import DEB, DIST, MARKERS, Network, in_folder, run
from kvdtest.package.steps import commands, install, value

pytestmark = MARKERS


def test_the_checksums_cover_all_files():
    checked = run("env", f"--chdir={DIST}", "sha256sum", "-c", "SHA256SUMS")
    assert checked.count(": OK\n") == len(list(DIST.iterdir())) - 1
    assert "-py3-none-any.whl: OK\n" in checked


def test_lintian_finds_no_error():
    print(run("lintian", "--allow-root", "--fail-on=error", *DIST.glob("*.deb")))


def test_the_bill_of_materials_names_shared_and_static_libraries_with_their_licences():
    components = json.loads(next(DIST.glob("*.cdx.json")).read_text())["components"]
    listed = {each["name"]: each for each in components if each["type"] == "library"}
    for name in "libc6", "librocksdb-dev", "libjemalloc-dev", "libgrpc-dev", "libre2-dev":
        assert listed[name]["purl"].startswith(f"pkg:deb/debian/{name}@")
    assert any(re.fullmatch(r"libboost[\d.]+-dev", name) for name in listed), "libboost-dev is only a metapackage"
    assert [name for name, each in listed.items() if not each.get("licenses")] == []


@pytest.mark.needs("syft")
def test_a_scanner_finds_the_same_packages_in_the_image_as_in_the_bill_of_materials():
    def package_urls(document):
        return {each["purl"] for each in json.loads(document)["components"] if each["type"] == "library"}

    image = f"docker-archive:{next(DIST.glob('*.image.tar'))}"
    scanned = run("env", "SYFT_CHECK_FOR_APP_UPDATE=false", "syft", "scan", "-q", "--output=cyclonedx-json", image)
    assert package_urls(scanned) == package_urls(next(DIST.glob("*.cdx.json")).read_text())
    assert any("/ca-certificates@" in url for url in package_urls(scanned))


def test_one_member_from_installation_to_purge():
    with Network() as network:
        machine = network.machine("host1")
        install(machine)
        assert "hello" in machine.run(commands("One machine")[1])
        ports = {line.split()[3] for line in machine.run("ss -Hltnp | grep kvd").splitlines()}
        assert ports - {"[::1]:2379", "[::1]:2380"} == {"127.0.0.1:2379", "127.0.0.1:2380"}
        assert machine.run("ps -o user= -C kvd").strip() == "kvd"
        assert not re.search(r"(?i)\bwarn", machine.run("journalctl -u kvd"))
        machine.run("apt install man-db; man kvd | grep -e --join; man kvctl | grep 'kvctl snapshot save'")

        machine.run("systemctl reload kvd; systemctl kill -s KILL kvd")
        assert value(machine, "greeting") == "hello"
        machine.power_off()
        machine.boot()
        assert value(machine, "greeting") == "hello"

        assert "left in /var/lib/kvd" in machine.run("apt remove kvd")
        assert machine.run("pgrep -x kvd", check=False) is None
        install(machine)
        assert "hello" in machine.run("kvctl get greeting")
        assert "left in /var/lib/kvd" in machine.run(commands("Uninstall")[0])
        assert machine.run("find /etc -name 'kvd.*'") == ""
        assert "data from a previous installation" in install(machine)
        assert machine.run("pgrep -x kvd", check=False) is None
        assert "hello" in machine.run("systemctl enable --now kvd; kvctl get greeting")


def test_the_first_cpp_program_needs_only_the_packages():
    program, project, build_and_run = commands("Write your first program", "docs/develop/cpp.md")
    with Network() as network:
        machine = network.machine("host1", boot=False)
        in_folder(machine.disk, "cd /root; " + commands("From the Debian package", "docs/develop/cpp.md")[0])
        (machine.disk / "root/hello.cc").write_text(program)
        (machine.disk / "root/CMakeLists.txt").write_text(project)
        machine.boot()
        install(machine)
        assert machine.run(build_and_run).endswith("\nhello\n")


def test_without_systemd_the_package_prints_a_command_that_starts_kvd():
    with Network() as network:
        disk = network.machine("host1", boot=False).disk
        printed = in_folder(disk, f"apt-get install /root/{DEB.name}").split("To start kvd: ")[1].splitlines()[0]
        assert "OK" in run(
            "ip",
            "netns",
            "exec",
            network.namespace("host1"),
            "unshare",
            "--mount",
            "--pid",
            "--fork",
            f"--root={disk}",
            "--mount-proc",
            "timeout",
            "120",
            "sh",
            "-ec",
            f"{printed} & until kvctl put a b; do :; done",
        )


def test_the_tar_archive_runs_on_debian_13():
    with Network("trixie") as network:
        machine = network.machine("host1")
        for block in commands("Other distributions"):
            machine.run(block)
        machine.run(commands("One machine")[1])
        loaded = machine.run("grep -o '/.*\\.so.*' /proc/$(pgrep -x kvd)/maps").split()
        assert [path for path in loaded if not path.startswith("/opt/kvd/")] == []
        # kvd starts its own program again to verify a backup.
        machine.run("""install -d -o kvd /var/backups/kvd
                printf 'backup-url: file:///var/backups/kvd\\nbackup-verify-interval: 1m\\n' >> /etc/kvd/kvd.yaml
                echo 'backup-key-file: none' >> /etc/kvd/kvd.yaml
                systemctl restart kvd""")
        machine.repeat("kvctl status | grep 'last verified: 2'")


def test_the_tar_archive_has_the_names_of_etcd():
    with Network() as network:
        machine = network.machine("host1")
        machine.run(commands("Other distributions")[0])
        assert machine.run(commands("Install under etcd's command names")[1]).startswith("etcd Version: ")
        machine.run("systemd-run --same-dir etcd")
        machine.repeat("etcdctl put greeting hello")
        machine.run("""pgrep -x etcd; ls default.etcd/member/kvd
            etcdctl snapshot save saved.db; etcdutl snapshot restore saved.db --data-dir new; ls new/member/kvd""")
