#!/usr/bin/env python3
"""Packs the programs in BIN into the files of a release. `./dev package` builds them and calls this.

    packaging/release.py BIN FOLDER

BIN is the folder bin of `cmake --install`. The folders beside it have the C++ client.
"""

import email.utils
import gzip
import hashlib
import json
import os
import pathlib
import re
import shutil
import sys
import tempfile

import image
import libraries
import manuals
from libraries import ETCD_NAMES, PROGRAMS, ROOT, copy, run

HERE = ROOT / "packaging"
COMPLETIONS = {"bash": "bash-completion/completions/kvctl", "zsh": "zsh/vendor-completions/_kvctl",
               "fish": "fish/vendor_completions.d/kvctl.fish"}


def write(path, text):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)


class Release:
    """Each `make_` method writes one kind of file into the folder `dist`. It gets an empty folder to work in."""

    def __init__(self, binaries, dist):
        self.binaries, self.dist = binaries, dist
        printed = run(binaries / "kvd", "--version")
        self.version, self.api_version, self.commit, self.architecture = (
            re.search(rf"^{word} (\S+)$", printed, re.M)[1]
            for word in ("kvd version", "API version", "commit", "architecture"))
        # Use the commit time for all timestamps, so that builds are reproducible.
        self.time = int(os.environ.get("SOURCE_DATE_EPOCH") or run("git", "-C", ROOT, "log", "-1", "--format=%ct"))
        self.name = f"kvd-{self.version}-linux-{self.architecture}"

    def add_manuals(self, share, licenses):
        write(share / "man/man1/kvd.1", manuals.kvd_page(self.binaries, self.version))
        write(share / "man/man1/kvctl.1", manuals.kvctl_page(self.binaries, self.version))
        for shell, path in COMPLETIONS.items():
            write(share / path, run(self.binaries / "kvctl", "completion", shell))
        for path in ROOT / "README.md", ROOT / "SECURITY.md", ROOT / "CHANGELOG.md", *sorted(ROOT.glob("docs/**/*.*")):
            copy(path, share / "doc/kvd" / path.relative_to(ROOT))
        libraries.copy_licenses(licenses, share / "doc/kvd/licenses")

    def pack(self, folder, name, prefix):
        with gzip.GzipFile(self.dist / name, "wb", compresslevel=6, mtime=self.time) as target:
            image.pack(folder, target, prefix=prefix, mtime=self.time)

    def make_deb(self, work):
        source = work / "kvd"
        shutil.copytree(HERE / "debian", source / "debian")
        maintainer = re.search(r"^Maintainer: (.*)", (source / "debian/control").read_text(), re.M)[1]
        write(source / "debian/changelog",
              f"kvd ({self.version}) unstable; urgency=medium\n\n"
              f"  * Built from commit {self.commit}. CHANGELOG.md lists the changes.\n\n"
              f" -- {maintainer}  {email.utils.formatdate(self.time, usegmt=True).replace('GMT', '+0000')}\n")
        libraries.copy_programs(self.binaries, source / "files/usr/bin")
        self.add_manuals(source / "files/usr/share", libraries.packages_of(libraries.BUILT_IN_HEADERS))
        shutil.rmtree(source / "files/usr/share/doc/kvd/licenses/common-licenses")  # Debian has them.
        write(source / "files/etc/kvd/kvd.yaml", manuals.config_file(self.binaries))
        for folder in "include", "lib", "share":
            shutil.copytree(self.binaries.parent / folder, source / "client" / folder)
        run("strip", "--strip-debug", "--enable-deterministic-archives", source / "client/lib/libkvd_client.a")
        for path in source.rglob("*"):  # dpkg would keep a checkout's timestamps if they are older than the commit.
            os.utime(path, (self.time, self.time))
        run("dpkg-buildpackage", "--build=binary", "--no-sign", cwd=source)
        for package in work.glob("*.deb"):
            shutil.move(package, self.dist)

    def make_tar_archive(self, work):
        libraries.copy_programs(self.binaries, work / "libexec")
        shared = libraries.shared_libraries(self.binaries)
        for library in shared:
            copy(library, work / "lib" / library.name, 0o755)
        loader = next(library.name for library in shared if library.name.startswith("ld-"))
        for program in PROGRAMS:
            # Unlike RUNPATH, RPATH also finds the libraries of libraries, and comes before LD_LIBRARY_PATH.
            run("patchelf", "--force-rpath", "--set-rpath", "$ORIGIN/../lib", work / "libexec" / program)
            (work / "lib" / program).symlink_to(loader)
            copy(HERE / "run", work / "bin" / program, 0o755)
        # These names are not in bin, where they could hide the programs of etcd from a user who still needs them.
        for name, program in ETCD_NAMES.items():
            (work / "lib" / name).symlink_to(loader)
            (work / "libexec" / name).symlink_to(program)
            copy(HERE / "run", work / "as-etcd" / name, 0o755)
        self.add_manuals(work / "share", libraries.packages(self.binaries))
        copy(ROOT / "LICENSE", work / "LICENSE")
        write(work / "share/kvd/kvd.yaml", manuals.config_file(self.binaries))
        write(work / "share/kvd/kvd.service",
              (HERE / "debian/kvd.service").read_text().replace("/usr/bin/kvd", "/opt/kvd/bin/kvd"))
        for name in "sysusers", "tmpfiles":
            copy(HERE / f"debian/kvd.{name}", work / f"share/kvd/{name}.conf")
        self.pack(work, f"{self.name}.tar.gz", prefix=f"{self.name}/")

    def make_symbols(self, work):
        for program in PROGRAMS:
            run("objcopy", "--only-keep-debug", self.binaries / program, work / f"{program}.debug")
        self.pack(work, f"{self.name}.symbols.tar.gz", prefix="symbols/")

    def make_image(self, _):
        # The chart means this name by kvd:VERSION. The file is not compressed, because podman 4.3 could not load it.
        image.archive(self.binaries, f"docker.io/library/kvd:{self.version}", self.dist / f"{self.name}.image.tar")

    def make_image_as_etcd(self, _):
        # kubeadm needs a name that ends with /etcd, and a tag that is a semantic version and rises with each release.
        # With localhost, a node that lacks the image cannot pull someone else's.
        image.archive(self.binaries, f"localhost/kvd/etcd:{self.api_version}-kvd.{self.version}",
                      self.dist / "kvd-as-etcd-image.tar", image.lay_out_as_etcd, image.ETCD_SETTINGS)

    def make_chart(self, work):
        # A packaged chart is a tar archive of its folder. Debian has no helm, which would make the same.
        ignored = (ROOT / "helm/kvd/.helmignore").read_text().split()
        shutil.copytree(ROOT / "helm/kvd", work, ignore=shutil.ignore_patterns(*ignored), dirs_exist_ok=True)
        for path in work.rglob("*"):  # The checkout's permissions depend on the umask of whoever cloned it.
            path.chmod(0o755 if path.is_dir() else 0o644)
        self.pack(work, f"kvd-{self.version}.tgz", prefix="kvd/")

    def make_wheel(self, work):
        source = shutil.copytree(ROOT / "client/python", work / "source")
        copy(ROOT / "LICENSE", source / "LICENSE")
        run(sys.executable, "-m", "venv", work / "venv")
        run(work / "venv/bin/pip", "install", "-r", HERE / "wheel-requirements.txt")
        run(work / "venv/bin/hatchling", "build", "--target=wheel", f"--directory={self.dist}", cwd=source,
            env=os.environ | {"SOURCE_DATE_EPOCH": str(self.time)})

    def make_bill_of_materials(self, work):
        if not shutil.which("syft"):
            print("warning: this build has no SBOM, so don't publish it; install syft or micromamba to get one")
            return
        document = libraries.bill_of_materials(self.binaries, self.version, work)
        write(self.dist / f"{self.name}.cdx.json", json.dumps(document, indent=2) + "\n")

    def make_checksums(self, _):
        write(self.dist / "SHA256SUMS", "".join(
            f"{hashlib.sha256(path.read_bytes()).hexdigest()}  {path.name}\n" for path in sorted(self.dist.iterdir())))


def warn_about_libraries(binaries):
    """The tar archive and the images contain this machine's libraries, whatever state those are in."""
    names = libraries.image_packages(binaries)
    if modified := libraries.modified_files(names):
        print(f"warning: these files differ from the Debian packages that the SBOM lists: {' '.join(modified)}\n"
              "  don't publish this build; build the release on a clean machine or in a container")
    if outdated := libraries.outdated_packages(names):
        print(f"warning: this build bundles packages that have pending updates: {' '.join(outdated)}\n"
              "  before you publish it, run apt-get upgrade and then ./dev package again")


def main(arguments):
    if len(arguments) != 2:
        raise SystemExit(__doc__)
    os.umask(0o022)
    binaries, dist = (pathlib.Path(argument).resolve() for argument in arguments)
    release = Release(binaries, dist)
    dist.mkdir(parents=True)
    for make in (release.make_deb, release.make_tar_archive, release.make_symbols, release.make_image,
                 release.make_image_as_etcd, release.make_chart, release.make_wheel, release.make_bill_of_materials,
                 release.make_checksums):
        with tempfile.TemporaryDirectory() as work:
            make(pathlib.Path(work))
    print(f"kvd {release.version}, commit {release.commit}:")
    for path in sorted(dist.iterdir()):
        print(f"  {os.path.relpath(path):55} {path.stat().st_size / 1000:7.0f} kB")
    warn_about_libraries(binaries)
    if release.commit.endswith("-modified"):
        print("warning: the working tree has uncommitted changes, so don't publish this build")


if __name__ == "__main__":
    main(sys.argv[1:])
