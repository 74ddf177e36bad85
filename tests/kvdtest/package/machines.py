"""Bare Debian machines with systemd, for the tests of a release. They need root.

A machine is a container of systemd-nspawn. Its disk is an overlay over a minimal Debian, which stays in
build/machines for the next run. The machines of a Network reach only each other, so the packages that a
test may install are downloaded before.
"""

import contextlib
import os
import pathlib
import platform
import shutil
import signal
import subprocess
import tempfile
import time

import pytest

from kvdtest.cluster import await_condition
from kvdtest.environment import ROOT

DIST = ROOT / "build/dist"
HOSTS = ("host1", "host2", "host3")
PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin"
# What every server has. With systemd-sysv, the folder can boot as a machine.
SERVER = "systemd-sysv dbus iproute2 openssh-server openssl procps"
# What the pages install.
DOWNLOADS = "etcd-client etcd-server man-db patroni python3-etcd postgresql"

DEB = next(DIST.glob("kvd_*.deb"), None)
# The markers of each test that needs these machines.
NEEDS_MACHINES = [
    pytest.mark.long,
    pytest.mark.xdist_group("machines"),
    pytest.mark.skipif(os.geteuid() != 0, reason="needs root, to start machines"),
    pytest.mark.skipif(not (DIST / "SHA256SUMS").exists(), reason="build/dist has no release; run ./dev package"),
]
MARKERS = [*NEEDS_MACHINES, pytest.mark.package]
# The package needs the libraries of the Debian release on which it was made.
RELEASE = platform.freedesktop_os_release().get("VERSION_CODENAME")


def run(*command, check=True):
    """Returns what the command has printed. With check=False, returns None if it fails."""
    done = subprocess.run(
        command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
    )
    if check and done.returncode != 0:
        raise AssertionError(f"{command[-1]}\nfailed with status {done.returncode}:\n{done.stdout}")
    return done.stdout if done.returncode == 0 else None


def in_folder(folder, script):
    """Runs a script in the Debian in `folder`, without a boot, and with the network of this machine."""
    return run(
        "unshare",
        "--mount",
        "--pid",
        "--fork",
        "--kill-child",
        f"--root={folder}",
        "--mount-proc",
        "env",
        "-i",
        f"PATH={PATH}",
        "DEBIAN_FRONTEND=noninteractive",
        "sh",
        "-ec",
        script,
    )


def debian(release, downloads):
    folder = ROOT / "build/machines" / release
    if not folder.exists():
        new = folder.with_suffix(".new")
        shutil.rmtree(new, ignore_errors=True)
        run(ROOT / "tests/bare-debian", release, new)
        (new / "etc/apt/apt.conf.d/tests").write_text('APT::Get::Assume-Yes "true"; APT::Install-Recommends "false";')
        in_folder(
            new,
            f"""apt-get update; apt-get install {SERVER}
            ssh-keygen -q -t ed25519 -N '' -f /root/.ssh/id_ed25519; cp /root/.ssh/id_ed25519.pub /root/.ssh/authorized_keys
            echo "* $(cat /etc/ssh/ssh_host_ed25519_key.pub)" > /root/.ssh/known_hosts""",
        )
        new.rename(folder)
    if release == RELEASE:
        shutil.copy(DEB, folder / "tmp")
        in_folder(folder, f"apt-get update; apt-get install --download-only {downloads} /tmp/{DEB.name}; rm /tmp/*.deb")
    return folder


class Machine:
    downloads = DOWNLOADS

    def __init__(self, network, name):
        self.network, self.name = network, name
        self.folder = pathlib.Path(tempfile.mkdtemp(dir=network.folder))
        self.disk, self.process, self.init = self.folder / "disk", None, None
        for part in "disk", "upper", "work":
            (self.folder / part).mkdir()
        run(
            "mount",
            "-t",
            "overlay",
            "overlay",
            "-o",
            f"lowerdir={network.debian},upperdir={self.folder}/upper,workdir={self.folder}/work",
            self.disk,
        )
        (self.disk / "etc/hostname").write_text(name + "\n")
        # As Debian's installer writes it: the machine's own name is a loopback address.
        (self.disk / "etc/hosts").write_text(
            "127.0.0.1 localhost\n"
            + "".join(f"{'127.0.1.1' if host == name else network.address(host)} {host}\n" for host in HOSTS)
        )
        for file in DIST.iterdir():
            shutil.copy(file, self.disk / "root")

    def boot(self, *options):
        """`options` are for systemd-nspawn."""
        # --keep-unit uses the cgroup of its caller, so each machine gets one of its own.
        enter = "".join(f"mkdir -p {group}; echo $$ > {group}/cgroup.procs; " for group in self.cgroups())
        with open(self.folder / "console", "ab") as console:
            self.process = subprocess.Popen(
                [
                    "sh",
                    "-ec",
                    enter + 'exec "$@"',
                    "sh",
                    "systemd-nspawn",
                    "--boot",
                    "--register=no",
                    "--keep-unit",
                    "--console=pipe",
                    "--resolv-conf=off",
                    "--link-journal=no",
                    f"--directory={self.disk}",
                    f"--machine={self.network.namespace(self.name)}",
                    f"--hostname={self.name}",
                    f"--network-namespace-path=/run/netns/{self.network.namespace(self.name)}",
                    *options,
                ],
                stdin=subprocess.DEVNULL,
                stdout=console,
                stderr=console,
            )

        def booted():
            assert self.process.poll() is None, (self.folder / "console").read_text()
            self.init = pathlib.Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children").read_text().strip()
            return self.init and self.run("systemctl is-active ssh", check=False)

        await_condition(f"{self.name} to boot", booted)

    def cgroups(self):
        top = pathlib.Path("/sys/fs/cgroup")
        return [
            each / f"kvd-{self.folder.name}"
            for each in (top, top / "systemd", top / "unified")
            if (each / "cgroup.procs").exists()
        ]

    def run(self, script, check=True):
        """Runs the script as root in its home. It ends at the first command that fails."""
        return run(
            "nsenter",
            f"--target={self.init}",
            "--all",
            "env",
            "-i",
            "--chdir=/root",
            "HOME=/root",
            f"PATH={PATH}",
            "LANG=C.UTF-8",
            "DEBIAN_FRONTEND=noninteractive",
            "bash",
            "-eo",
            "pipefail",
            "-c",
            script,
            check=check,
        )

    def repeat(self, script):
        """Runs the script once a second, until it succeeds."""
        try:
            return await_condition(script, lambda: self.run(script + "\necho", check=False) or time.sleep(1))
        except AssertionError:
            return self.run(script)  # For its output.

    def logs(self):
        return self.run("journalctl -n 40 -u kvd -u patroni -u etcd", check=False)

    def power_off(self):
        """Kills all processes at once."""
        if self.process.poll() is None:
            os.kill(int(self.init), signal.SIGKILL)
        self.process.wait()
        self.process = None
        for group in self.cgroups():
            run("find", group, "-depth", "-type", "d", "-delete")

    def discard(self):
        if self.process:
            self.power_off()
        run("umount", self.disk)


class Network(contextlib.ExitStack):
    """Links the machines host1, host2 and host3. After a failure, it prints their logs."""

    def __init__(self, release=RELEASE, machine_class=Machine):
        super().__init__()
        self.machine_class = machine_class
        self.debian, self.machines = debian(release, machine_class.downloads), []

    def namespace(self, name):
        return f"kvd-{os.getpid()}-{name}"

    def address(self, host):
        return f"10.0.0.{HOSTS.index(host) + 1}"

    def __enter__(self):
        self.folder = self.enter_context(tempfile.TemporaryDirectory(dir=self.debian.parent))
        for name in "switch", *HOSTS:
            run("ip", "netns", "add", self.namespace(name))
            self.callback(run, "ip", "netns", "delete", self.namespace(name))
        switch = ("ip", "-n", self.namespace("switch"), "link")
        run(*switch, "add", "switch", "up", "type", "bridge")
        for host in HOSTS:
            run(
                *switch,
                "add",
                host,
                "up",
                "master",
                "switch",
                "type",
                "veth",
                "peer",
                "eth0",
                "netns",
                self.namespace(host),
            )
            run("ip", "-n", self.namespace(host), "address", "add", self.address(host) + "/24", "dev", "eth0")
            for link in "lo", "eth0":
                run("ip", "-n", self.namespace(host), "link", "set", link, "up")
        return self

    def __exit__(self, kind, *rest):
        for machine in self.machines if kind else ():
            if machine.process:
                print(f"--- {machine.name}\n{machine.logs()}")
        return super().__exit__(kind, *rest)

    def machine(self, name, boot=True):
        """A new machine. An earlier one with this name must be off."""
        machine = self.machine_class(self, name)
        self.machines.append(machine)
        self.callback(machine.discard)
        if boot:
            machine.boot()
        return machine
