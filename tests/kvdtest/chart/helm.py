"""Finds helm and kubeconform (KVD_HELM, KVD_KUBECONFORM, PATH or a cache), or builds them."""

import json
import os
import pathlib
import shutil
import subprocess
import sys

import yaml

ROOT = pathlib.Path(__file__).resolve().parent.parent.parent
CHART = ROOT / "helm/kvd"
PEERS = pathlib.Path(os.environ.get("PEERS_BIN", pathlib.Path.home() / ".cache/kvd-peers/bin"))
BUILDER = ROOT.parent / "shared/peers/build"

sys.path.insert(0, str(ROOT / "tests/e2e"))
from skipping import not_installed, skip_all  # noqa: E402


def skip(reason):
    skip_all(not_installed(reason))


def tool(name):
    """Path of the program, or None. If its build failed, prints the reason."""
    given = os.environ.get(f"KVD_{name.upper()}")
    for candidate in (given, shutil.which(name), PEERS / name):
        if candidate and pathlib.Path(candidate).exists():
            return str(candidate)
    if not BUILDER.exists():
        return None
    print(f"building {name}, once; it takes some minutes", flush=True)
    wanted = [name, "schemas"] if name == "kubeconform" else [name]
    built = subprocess.run([BUILDER, *wanted], capture_output=True, text=True)
    if built.returncode != 0 or not (PEERS / name).exists():
        print(f"{name} cannot be built: {built.stderr.strip().splitlines()[-1:]}", flush=True)
        return None
    return str(PEERS / name)


class Refused(Exception):
    pass


class Helm:
    def __init__(self, program):
        self.program = program

    def template(self, values=None, files=(), chart=CHART, name="kvd", namespace="default",
                 extra=()):
        """The rendered chart as text. Raises Refused with helm's error message."""
        # A helm that was built without version flags assumes an old version of Kubernetes.
        command = [self.program, "template", name, str(chart), "--namespace", namespace,
                   "--kube-version", "1.34.0", *extra]
        for file in files:
            command += ["--values", str(file)]
        command += ["--values", "-"]
        result = subprocess.run(command, input=json.dumps(values or {}), capture_output=True,
                                text=True)
        if result.returncode != 0:
            raise Refused(result.stderr)
        return result.stdout

    def objects(self, *arguments, **options):
        """The rendered objects by (kind, name)."""
        rendered = yaml.safe_load_all(self.template(*arguments, **options))
        return {(o["kind"], o["metadata"]["name"]): o for o in rendered if o}
