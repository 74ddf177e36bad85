"""Machines that run containers themselves, and images for them. The tests use no registry."""

import json
import pathlib
import re
import tarfile

import pytest

import image
from kvdtest.environment import ROOT
from kvdtest.package.machines import DIST, NEEDS_MACHINES, PATH, Machine, run
from libraries import copy

TOOLS = ROOT / "build/tools"
MARKERS = [
    *NEEDS_MACHINES,
    pytest.mark.containers,
    pytest.mark.skipif(not (TOOLS / "etcd").exists(), reason="build/tools has no etcd; run ./dev test containers"),
]


def released_image():
    """The name and tag of kvd's image with etcd's names."""
    with tarfile.open(DIST / "kvd-as-etcd-image.tar") as archive:
        return json.load(archive.extractfile("manifest.json"))[0]["RepoTags"][0]


def copy_with_libraries(programs, root):
    for name, path in programs.items():
        copy(path, root / "usr/local/bin" / name, 0o755)
    # The programs need at most the loader and the C library.
    for library in re.findall(r"\s/(\S+)", run("ldd", "/bin/sleep")):
        copy(f"/{library}", root / library, 0o755)


def write_image(file, name, programs, **settings):
    """`programs` has the path of each program, by its name in the image."""
    image.archive(programs, name, file, copy_with_libraries, {"Env": [f"PATH={PATH}"], **settings})


def write_etcd_image(file, name, version):
    programs = {"etcd": TOOLS / f"etcd/etcd-{version}", "etcdctl": TOOLS / "etcd/etcdctl-3.6"}
    write_image(file, name, programs, WorkingDir="/var/lib/etcd")


class ContainerHost(Machine):
    """A machine with the privileges that a container runtime needs. It sees build/tools as /tools."""

    def boot(self, *options):
        # The disk is an overlay, and the overlay of a container cannot be on top of that.
        for name in "containerd", "docker":
            (self.folder / name).mkdir(exist_ok=True)
            options += (f"--bind={self.folder / name}:/var/lib/{name}",)
        for group in self.cgroups():
            group.mkdir(exist_ok=True)
            if "cpuset" in group.parts:  # A new cpuset is empty, and no process may enter it.
                for name in "cpuset.cpus", "cpuset.mems":
                    (group / name).write_text((group.parent / name).read_text())
        super().boot(
            "--capability=CAP_NET_ADMIN,CAP_BPF",
            "--system-call-filter=@keyring bpf",
            f"--bind-ro={TOOLS}:/tools",
            *options,
        )
        self.run(f"""for group in $(findmnt -nlo TARGET -t cgroup); do mount -o remount,bind,rw $group; done
            mount --bind /proc/sys/net /proc/sys/net; mount -o remount,bind,rw /proc/sys/net
            apt-get install -o Dpkg::Options::=--force-unsafe-io {self.downloads}""")

    def cgroups(self):
        """With cgroup v1, the machine also gets its own group for each controller, below that of the test."""
        own = re.findall(r"^\d+:([\w,]+):(.*)", pathlib.Path("/proc/self/cgroup").read_text(), re.M)
        return super().cgroups() + [
            pathlib.Path(f"/sys/fs/cgroup/{controller}{path}/kvd-{self.folder.name}") for controller, path in own
        ]
