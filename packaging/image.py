#!/usr/bin/env python3
"""Builds the content of the two container images: kvd, kvctl, shared libraries, certificates, licenses.

    packaging/image.py root BIN FOLDER            writes the root file system (for the Dockerfile)
    packaging/image.py etcd-root BIN FOLDER       the same for the image with etcd's names
    packaging/image.py archive BIN TAG FILE       writes an image archive that docker and podman can load

The last command needs no container tool. The result is reproducible because files are sorted and have
no timestamps.
"""

import hashlib
import io
import json
import os
import pathlib
import sys
import tarfile
import tempfile

import libraries
from libraries import copy

USER = 65532
DATA = "var/lib/kvd"
CA_BUNDLE = "etc/ssl/certs/ca-certificates.crt"
# As in the Dockerfile.
SETTINGS = {
    "User": f"{USER}:{USER}",
    "WorkingDir": "/",
    "Env": ["PATH=/usr/bin"],
    "StopSignal": "SIGTERM",
    "ExposedPorts": {f"{port}/tcp": {} for port in (2379, 2380, 2381)},
    "Volumes": {f"/{DATA}": {}},
    "Entrypoint": ["/usr/bin/kvd"],
    "Cmd": [f"--data-dir=/{DATA}", "--listen-client-urls=http://0.0.0.0:2379",
            "--advertise-client-urls=http://localhost:2379"],
}
# As in etcd's own image. The default data directory is in the working directory, so that must be the same too.
ETCD_SETTINGS = {
    "User": "0",
    "WorkingDir": "/var/lib/etcd",
    "Env": ["PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"],
    "ExposedPorts": {f"{port}/tcp": {} for port in (2379, 2380)},
    "Cmd": ["/usr/local/bin/etcd"],
}
# A compose file may name these users of etcd's image.
ETCD_USERS = {"root": 0, "nonroot": 65532, "nobody": 65534}


def public_certificate_authorities():
    """Debian's default CA bundle. This machine's own bundle may include private CAs, which an image must not trust."""
    files = libraries.run("dpkg-query", "--listfiles", "ca-certificates").splitlines()
    return "".join(pathlib.Path(file).read_text() for file in sorted(files)
                   if file.startswith("/usr/share/ca-certificates/") and file.endswith(".crt"))


def add_system_files(binaries, root):
    for library in libraries.shared_libraries(binaries):
        copy(library, root / library.relative_to("/"), 0o755)
    libraries.write_package_database(libraries.image_packages(binaries), root)
    copy(libraries.ROOT / "LICENSE", root / "usr/share/doc/kvd/LICENSE")
    (root / CA_BUNDLE).parent.mkdir(parents=True)
    (root / CA_BUNDLE).write_text(public_certificate_authorities())
    (root / "etc/nsswitch.conf").write_text("hosts: files dns\n")
    (root / "tmp").mkdir()
    (root / "tmp").chmod(0o1777)


def lay_out(binaries, root):
    add_system_files(binaries, root)
    libraries.copy_programs(binaries, root / "usr/bin")
    (root / DATA).mkdir(0o700, parents=True)


def lay_out_as_etcd(binaries, root):
    add_system_files(binaries, root)
    programs = root / "usr/local/bin"
    libraries.copy_programs(binaries, programs)
    for name, program in libraries.ETCD_NAMES.items():
        # With a symbolic link, the process would have the name kvd after it has restarted itself.
        (programs / name).hardlink_to(programs / program)
    for folder in "var/etcd", "var/lib/etcd":
        (root / folder).mkdir(parents=True)
    users = ETCD_USERS.items()
    (root / "etc/passwd").write_text("".join(f"{name}:x:{uid}:{uid}::/:/sbin/nologin\n" for name, uid in users))
    (root / "etc/group").write_text("".join(f"{name}:x:{uid}:\n" for name, uid in users))


def pack(root, target, mode="w", prefix="", mtime=0):
    """Writes the content of the folder `root` as a tar archive into the open file `target`."""
    with tarfile.open(fileobj=target, mode=mode, format=tarfile.GNU_FORMAT) as tar:
        for path in sorted(root.rglob("*")):
            entry = tar.gettarinfo(path, prefix + str(path.relative_to(root)))
            entry.uid = entry.gid = USER if entry.name == DATA else 0
            entry.uname = entry.gname = ""
            entry.mtime = mtime
            tar.addfile(entry, io.BytesIO(path.read_bytes()) if entry.isfile() else None)


def archive(binaries, tag, target, fill=lay_out, settings=SETTINGS):
    """Writes an image into the file `target`. `fill(binaries, root)` makes its root file system."""
    buffer = io.BytesIO()
    with tempfile.TemporaryDirectory() as folder:
        fill(binaries, pathlib.Path(folder))
        pack(pathlib.Path(folder), buffer)
    layer = buffer.getvalue()
    config = json.dumps({
        "architecture": libraries.architecture(),
        "os": "linux",
        "config": settings,
        "rootfs": {"type": "layers", "diff_ids": ["sha256:" + hashlib.sha256(layer).hexdigest()]},
        "history": [{"created_by": "packaging/image.py"}],
    }, sort_keys=True).encode()
    name = hashlib.sha256(config).hexdigest()
    manifest = json.dumps([{"Config": f"{name}.json", "RepoTags": [tag],
                            "Layers": ["layer.tar"]}]).encode()
    with tarfile.open(target, "w", format=tarfile.GNU_FORMAT) as tar:
        for path, content in ((f"{name}.json", config), ("layer.tar", layer),
                              ("manifest.json", manifest)):
            entry = tarfile.TarInfo(path)
            entry.size = len(content)
            tar.addfile(entry, io.BytesIO(content))


def main(arguments):
    os.umask(0o022)
    if len(arguments) == 3 and arguments[0] == "root":
        root = pathlib.Path(arguments[2])
        lay_out(pathlib.Path(arguments[1]), root)
        os.chown(root / DATA, USER, USER)
    elif len(arguments) == 3 and arguments[0] == "etcd-root":
        lay_out_as_etcd(pathlib.Path(arguments[1]), pathlib.Path(arguments[2]))
    elif len(arguments) == 4 and arguments[0] == "archive":
        archive(pathlib.Path(arguments[1]), arguments[2], arguments[3])
    else:
        raise SystemExit(__doc__)


if __name__ == "__main__":
    main(sys.argv[1:])
