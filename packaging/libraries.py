"""Finds the libraries inside kvd and kvctl, and the Debian packages that they come from.

The image and the tar archive contain these libraries and their licenses. The bill of materials
lists them.
"""

import functools
import json
import os
import pathlib
import re
import shutil
import subprocess

ROOT = pathlib.Path(__file__).resolve().parent.parent
PROGRAMS = ("kvd", "kvctl")
# Under these names, the programs behave like etcd's.
ETCD_NAMES = {"etcd": "kvd", "etcdctl": "kvctl", "etcdutl": "kvctl"}
# One header of each library that is compiled into the programs. A package name could be an empty metapackage.
BUILT_IN_HEADERS = [f"/usr/include/{header}" for header in (
    "CLI/CLI.hpp", "boost/version.hpp", "jemalloc/jemalloc.h", "nlohmann/json.hpp", "rocksdb/db.h",
    # Only in kvctl. See client/kvctl/static_grpc.cmake.
    "absl/base/config.h", "google/protobuf/message.h", "grpc/grpc.h", "grpcpp/grpcpp.h", "re2/re2.h")]


def run(*command, **options):
    """Returns the output of the command. If it fails, prints that output and exits."""
    done = subprocess.run(command, capture_output=True, text=True, **options)
    if done.returncode != 0:
        raise SystemExit(f"{done.stdout}{done.stderr}{command[0]} failed with status {done.returncode}")
    return done.stdout


def copy(source, target, mode=0o644):
    target.parent.mkdir(parents=True, exist_ok=True)
    shutil.copyfile(source, target)
    target.chmod(mode)


def copy_programs(binaries, folder):
    """Copies kvd and kvctl without their symbols."""
    for program in PROGRAMS:
        copy(binaries / program, folder / program, 0o755)
        run("strip", "--strip-all", folder / program)


def architecture():
    return run("dpkg", "--print-architecture").strip()


@functools.cache
def shared_libraries(binaries):
    """The paths of all shared libraries that the programs need, including the dynamic loader.

    ldd doesn't show that kvctl loads libcurl on demand, but kvd needs that library too.
    """
    paths = set()
    for program in PROGRAMS:
        for line in run("ldd", binaries / program).splitlines():
            if "not found" in line:
                raise SystemExit(f"{binaries / program}: {line.strip()}")
            if match := re.search(r"(/\S+)", line.split("=>")[-1]):
                paths.add(pathlib.Path(match[1]))
    return sorted(paths)


def packages_of(paths):
    """The names of the Debian packages that own the files."""
    # /lib can be a link to /usr/lib. A package lists its files under one of the two paths.
    names = {os.path.realpath(path).removeprefix("/usr") for path in paths}
    # One call for all files, because each call reads the whole package database. Its exit status is
    # ignored: it fails for the path of the two that does not exist.
    found = subprocess.run(["dpkg-query", "-S", *names, *("/usr" + name for name in names)],
                           capture_output=True, text=True).stdout
    owners = {}
    for line in found.splitlines():
        package, path = line.split(": ", 1)
        if not package.startswith("diversion "):
            owners[path.removeprefix("/usr")] = package.split(":")[0]
    if unowned := sorted(names - set(owners)):
        raise SystemExit(f"no package owns {', '.join(unowned)}")
    return sorted(set(owners.values()))


@functools.cache
def packages(binaries):
    """The names of the Debian packages whose code the programs contain or load."""
    return packages_of([*shared_libraries(binaries), *BUILT_IN_HEADERS])


def copyright_of(package):
    path = pathlib.Path("/usr/share/doc") / package / "copyright"
    if not path.exists():
        raise SystemExit(f"{path} is missing, and a release must contain that license; reinstall {package}")
    return path


def copy_licenses(names, folder):
    for package in names:
        copy(copyright_of(package), folder / package)
    # The copyright files refer to these texts.
    shutil.copytree("/usr/share/common-licenses", folder / "common-licenses")


def image_packages(binaries):
    """The names of the Debian packages that have files or code in the images."""
    return ["ca-certificates", *packages(binaries)]


def modified_files(names):
    """The files of these packages whose checksum differs from the one that Debian shipped."""
    # dpkg also reports missing files, such as the documentation in a slim container. Its exit status is then 1.
    report = subprocess.run(["dpkg", "--verify", *names], capture_output=True, text=True).stdout
    return re.findall(r"^..5...... {3}(/.*)", report, re.M)


def outdated_packages(names):
    """Those of the packages for which apt knows a newer version."""
    upgrades = re.findall(r"^Inst ([^\s:]+)", run("apt-get", "--simulate", "dist-upgrade"), re.M)
    return sorted(set(names) & set(upgrades))


def write_package_database(names, root):
    """Lists the packages and their licenses below the folder `root`, where scanners look for them on Debian.

    Without this list, no scanner could find a static library in a stripped binary.
    """
    copy("/etc/os-release", root / "etc/os-release")
    for package in names:
        copy(copyright_of(package), root / "usr/share/doc" / package / "copyright")
    shutil.copytree("/usr/share/common-licenses", root / "usr/share/common-licenses")
    (root / "var/lib/dpkg").mkdir(parents=True)
    (root / "var/lib/dpkg/status").write_text(run("dpkg-query", "--status", *names))


def bill_of_materials(binaries, version, work):
    """A CycloneDX document from Syft, as a dictionary. `work` is an empty folder."""
    write_package_database(image_packages(binaries), work)
    document = json.loads(run(
        "syft", "scan", "dir:.", "--source-name=kvd", f"--source-version={version}", "--output=cyclonedx-json@1.5",
        "--override-default-catalogers=dpkg-db-cataloger", cwd=work,
        env=os.environ | {"SYFT_CHECK_FOR_APP_UPDATE": "false", "SYFT_FILE_METADATA_SELECTION": "none"}))
    document["metadata"]["component"]["type"] = "application"
    # These two optional fields would differ between builds of one commit.
    del document["serialNumber"], document["metadata"]["timestamp"]
    return document
