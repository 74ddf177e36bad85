"""Checks the objects of the chart and of k8s/ against the schemas of Kubernetes."""

import json
import os
import pathlib
import shutil
import subprocess

import pytest

from kvdtest.chart.cases import CASES
from kvdtest.chart.helm import template
from kvdtest.environment import ROOT

pytestmark = [pytest.mark.etcd, pytest.mark.needs("helm", "kubeconform"), pytest.mark.xdist_group("schemas")]

# This Go module has the OpenAPI definitions of Kubernetes.
KUBERNETES = "k8s.io/kubernetes@v1.37.2"
# Kinds that are not part of Kubernetes, so there is no schema for them.
FOREIGN = "ServiceMonitor,PodMonitor,PrometheusRule,Certificate,Kustomization"


def download_definitions(folder):
    if not shutil.which("go"):
        pytest.skip("no schemas of Kubernetes, because go is not in PATH")
    # If go is too old to compile the module, it fails, but only after the download.
    done = subprocess.run(
        ["go", "mod", "download", "-json", KUBERNETES],
        cwd=folder,
        env=os.environ | {"GOTOOLCHAIN": "local"},
        capture_output=True,
        text=True,
    )
    if not (source := json.loads(done.stdout or "{}").get("Dir")):
        pytest.skip(f"no schemas of Kubernetes: {done.stdout}{done.stderr}")
    return json.loads(pathlib.Path(source, "api/openapi-spec/swagger.json").read_text())["definitions"]


@pytest.fixture(scope="module")
def schemas(tmp_path_factory):
    """Writes a schema for each kind, which refuses unknown fields. Returns their location for kubeconform."""
    folder = tmp_path_factory.mktemp("schemas")
    definitions = download_definitions(folder)
    definitions["io.k8s.apimachinery.pkg.util.intstr.IntOrString"] = {"type": ["string", "integer"]}
    definitions["io.k8s.apimachinery.pkg.api.resource.Quantity"] = {"type": ["string", "number"]}
    for name, definition in definitions.items():
        if "properties" in definition:
            definition["additionalProperties"] = False
        text = json.dumps(definition).replace("#/definitions/", f"{folder.as_uri()}/")
        (folder / name).write_text(text)
        for each in definition.get("x-kubernetes-group-version-kind", []):
            parts = each["kind"].lower(), each["group"].split(".")[0], each["version"]
            (folder / f"{'-'.join(filter(None, parts))}.json").write_text(text)
    return folder / "{{.ResourceKind}}{{.KindSuffix}}.json"


def conform(schemas, text):
    command = ["kubeconform", "-strict", "-summary", "-skip", FOREIGN, "-schema-location", schemas]
    result = subprocess.run(command, input=text, capture_output=True, text=True)
    assert result.returncode == 0, result.stdout + result.stderr


@pytest.mark.parametrize("case", CASES)
def test_the_fields_of_the_chart(schemas, case):
    conform(schemas, template(*CASES[case]))


def test_the_fields_of_the_plain_manifests(schemas):
    paths = sorted((ROOT / "k8s").glob("*/*.yaml"))
    assert paths
    for path in paths:
        conform(schemas, path.read_text())


def test_a_misspelled_field_is_found(schemas):
    with pytest.raises(AssertionError, match="mountPoint"):
        conform(schemas, template().replace("mountPath:", "mountPoint:"))
