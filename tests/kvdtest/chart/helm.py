"""Renders the Helm chart."""

import json
import os
import subprocess

import yaml

from kvdtest.environment import ROOT

CHART = ROOT / "helm/kvd"


class Refused(Exception):
    pass


def template(values=None, files=(), chart=CHART, name="kvd", namespace="default", extra=()):
    """The rendered chart as text. Raises Refused with helm's error message."""
    # A helm that was built without version flags assumes an old version of Kubernetes.
    command = ["helm", "template", name, chart, "--namespace", namespace, "--kube-version", "1.34.0", *extra]
    command += [f"--values={file}" for file in (*files, "-")]
    environment = os.environ | {"GOGC": "off"}  # Collecting garbage would take a third of this short run.
    result = subprocess.run(command, input=json.dumps(values or {}), env=environment, capture_output=True, text=True)
    if result.returncode != 0:
        raise Refused(result.stderr)
    return result.stdout


def render(*arguments, **options):
    """The rendered objects by (kind, name)."""
    rendered = yaml.load_all(template(*arguments, **options), yaml.CSafeLoader)
    return {(o["kind"], o["metadata"]["name"]): o for o in rendered if o}


def settings_file(objects, name="kvd"):
    """The content of the pods' --config-file."""
    return objects["StatefulSet", name]["spec"]["template"]["metadata"]["annotations"]["kvd/settings"]
