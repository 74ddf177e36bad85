#!/usr/bin/env python3
"""Builds the content of the container image: kvd, kvctl, shared libraries, certificates, licences.

    packaging/image.py root BIN FOLDER            writes the root file system (for the Dockerfile)
    packaging/image.py archive BIN TAG FILE       writes an image archive that docker and podman can load

The second command needs no container tool. The result is reproducible: files are sorted, and have
no times.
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
BUNDLE = pathlib.Path("/etc/ssl/certs/ca-certificates.crt")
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


def lay_out(binaries, root):
    libraries.copy_programs(binaries, root / "usr/bin")
    for library in libraries.shared_libraries(binaries):
        copy(library, root / library.relative_to("/"), 0o755)
    libraries.copy_licences(libraries.packages(binaries), root / "usr/share/doc/kvd/licenses")
    copy(libraries.ROOT / "LICENSE", root / "usr/share/doc/kvd/LICENSE")
    if not BUNDLE.exists():
        raise SystemExit(f"packaging/image.py: {BUNDLE} is missing, and S3 needs it; install ca-certificates")
    copy(BUNDLE, root / BUNDLE.relative_to("/"))
    (root / "etc/nsswitch.conf").write_text("hosts: files dns\n")
    for folder, mode in (("tmp", 0o1777), (DATA, 0o700)):
        (root / folder).mkdir(parents=True)
        (root / folder).chmod(mode)


def pack(root, target, mode="w", prefix="", mtime=0):
    """Writes the content of the folder `root` as a tar archive into the open file `target`."""
    with tarfile.open(fileobj=target, mode=mode, format=tarfile.GNU_FORMAT) as tar:
        for path in sorted(root.rglob("*")):
            entry = tar.gettarinfo(path, prefix + str(path.relative_to(root)))
            entry.uid = entry.gid = USER if entry.name == DATA else 0
            entry.uname = entry.gname = ""
            entry.mtime = mtime
            tar.addfile(entry, io.BytesIO(path.read_bytes()) if entry.isfile() else None)


def archive(binaries, tag, target):
    buffer = io.BytesIO()
    with tempfile.TemporaryDirectory() as folder:
        lay_out(binaries, pathlib.Path(folder))
        pack(pathlib.Path(folder), buffer)
    layer = buffer.getvalue()
    config = json.dumps({
        "architecture": libraries.architecture(),
        "os": "linux",
        "config": SETTINGS,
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
    elif len(arguments) == 4 and arguments[0] == "archive":
        archive(pathlib.Path(arguments[1]), arguments[2], arguments[3])
    else:
        raise SystemExit(__doc__)


if __name__ == "__main__":
    main(sys.argv[1:])
