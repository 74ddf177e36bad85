"""Checks what the Kubernetes pages say about the chart. tests/system/k8s/runbooks_test.py runs their commands."""

import re

import pytest
import yaml

from kvdtest.chart.helm import CHART, render, settings_file
from kvdtest.environment import ROOT


def section(page, heading):
    """The text up to the next heading, on one line."""
    text = (ROOT / "docs/operate" / page).read_text()
    return " ".join(re.search(f"^#+ {heading}\n(.*?)^#", text, re.M | re.S)[1].split())


def value_names(values, prefix=""):
    for key, value in values.items():
        yield prefix + key
        if isinstance(value, dict):
            yield from value_names(value, f"{prefix}{key}.")


def test_the_page_lists_every_secret_that_a_lost_namespace_needs():
    values = yaml.safe_load((CHART / "values.yaml").read_text())
    secrets = {name for name in value_names(values) if "secret" in name.lower()}
    text = section("kubernetes-recovery.md", "If the namespace is lost too")
    assert set(re.findall(r"`([\w.]+[sS]ecret\w*)`", text)) == secrets


@pytest.mark.needs("helm")
def test_the_page_says_how_long_members_wait_for_each_other():
    words = {"120s": "two minutes", "600s": "ten minutes"}
    default, production = (
        words[yaml.safe_load(settings_file(render(files=files)))["shutdown-guard-max-wait"]]
        for files in ([], [CHART / "values-production.yaml"])
    )
    for heading in "Rolling restarts", "Delete the namespace":
        text = section("kubernetes.md", heading)
        assert re.search(f"{default} by default.* {production} with the production values", text), heading
