"""Finds the libraries inside kvd and kvctl, and the Debian packages that they come from.

The image and the tar archive contain these libraries and their licences. The bill of materials
lists them.
"""

import functools
import os
import pathlib
import re
import shutil
import subprocess

ROOT = pathlib.Path(__file__).resolve().parent.parent
PROGRAMS = ("kvd", "kvctl")
# Under these names, the programs behave like those of etcd.
ETCD_NAMES = {"etcd": "kvd", "etcdctl": "kvctl", "etcdutl": "kvctl"}
# Packages whose code is compiled into the programs: static libraries and headers.
BUILT_IN = {"libboost-dev", "libcli11-dev", "libjemalloc-dev", "librocksdb-dev",
            "nlohmann-json3-dev"}
# The main licence of each library, by its source package. Debian's copyright files cannot tell it, because they
# also cover tools and tests, and some are free text. A release contains these files for the details.
LICENCES = {
    "Apache-2.0": "abseil grpc openssl",
    "Apache-2.0 OR GPL-2.0-only": "rocksdb",
    "BSD-2-Clause": "jemalloc lz4",
    "BSD-3-Clause": "cli11 libisal libssh2 p11-kit protobuf re2 snappy",
    "BSD-3-Clause OR GPL-2.0-only": "libzstd",
    "BSD-Attribution-HPND-disclaimer": "cyrus-sasl2",
    "BSL-1.0": "boost-defaults",
    "GPL-3.0-or-later WITH GCC-exception-3.1": "gcc",
    "ISC": "libsodium",
    "LGPL-2.1-or-later": "glibc gnutls28 keyutils libtasn1 libxcrypt rtmpdump",
    "LGPL-3.0-or-later OR GPL-2.0-or-later": "gmp libidn2 libunistring nettle",
    "MIT": "brotli c-ares e2fsprogs fmtlib krb5 libffi libpsl nghttp2 nghttp3 ngtcp2 "
           "nlohmann-json3 prometheus-cpp pugixml spdlog utf8proc yaml-cpp",
    "OLDAP-2.8": "openldap",
    "Zlib": "zlib",
    "bzip2-1.0.6": "bzip2",
    "curl": "curl",
}


def run(*command, **options):
    """Returns the output of the command. If it fails, this program ends with that output."""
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
    """The paths of all shared libraries that the programs need, including the dynamic loader."""
    paths = set()
    for program in PROGRAMS:
        for line in run("ldd", binaries / program).splitlines():
            if "not found" in line:
                raise SystemExit(f"{binaries / program}: {line.strip()}")
            if match := re.search(r"(/\S+)", line.split("=>")[-1]):
                paths.add(pathlib.Path(match[1]))
    return sorted(paths)


@functools.cache
def packages(binaries):
    """The names of the Debian packages whose code the programs contain or load."""
    # /lib can be a link to /usr/lib. A package lists its files under one of the two paths.
    names = {os.path.realpath(path).removeprefix("/usr") for path in shared_libraries(binaries)}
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
    return sorted(set(owners.values()) | BUILT_IN)


def copyright_of(package):
    path = pathlib.Path("/usr/share/doc") / package / "copyright"
    if not path.exists():
        raise SystemExit(f"{path} is missing, and a release must contain that licence; reinstall {package}")
    return path


def copy_licences(names, folder):
    for package in names:
        copy(copyright_of(package), folder / package)
    # The copyright files refer to these texts.
    shutil.copytree("/usr/share/common-licenses", folder / "common-licenses")


def licence_of(package, source):
    """The licence in the form of CycloneDX. `source` is the name of the source package."""
    source = re.sub(r"-[\d.]+$", "", source)  # gcc-12 is gcc.
    for expression, sources in LICENCES.items():
        if source in sources.split():
            return {"expression": expression}
    print(f"warning: packaging/libraries.py does not know the licence of {source}; read {copyright_of(package)}")
    return {"license": {"name": f"see licenses/{package}"}}


def bill_of_materials(binaries, version, commit):
    """A CycloneDX 1.5 document, as a dictionary."""
    fields = "${Package} ${Version} ${Architecture} ${source:Package} ${source:Version}\n"
    components = []
    for line in run("dpkg-query", "-W", "-f", fields, *packages(binaries)).splitlines():
        name, its_version, its_architecture, source, source_version = line.split()
        quoted = its_version.replace("+", "%2B")
        components.append({
            "type": "library", "name": name, "version": its_version,
            "purl": f"pkg:deb/debian/{name}@{quoted}?arch={its_architecture}",
            "licenses": [licence_of(name, source)],
            "properties": [{"name": "kvd:source-package", "value": f"{source}={source_version}"},
                           {"name": "kvd:linkage", "value": "static" if name in BUILT_IN else "shared"}]})
    kvd = {"type": "application", "name": "kvd", "version": version,
           "licenses": [{"license": {"id": "Apache-2.0"}}],
           "properties": [{"name": "kvd:commit", "value": commit}]}
    return {"bomFormat": "CycloneDX", "specVersion": "1.5", "version": 1,
            "metadata": {"component": kvd}, "components": components}
