"""The fixtures of the tests on a real Kubernetes cluster."""

import re
import time

import pytest

from kvdtest.k8s.commands import sh
from kvdtest.k8s.release import Release, image_values


@pytest.fixture(autouse=True)
def options(pytestconfig):
    """The options of the command line. These tests drain nodes, so they must never run by accident."""
    if not pytestconfig.option.image:
        pytest.skip("needs --image=REPOSITORY:TAG and a Kubernetes cluster for tests")
    if sh("kubectl", "version", check=False).returncode != 0:
        pytest.skip("no cluster responds; set KUBECONFIG")
    return pytestconfig.option


@pytest.fixture
def chaos_driver(options):
    if not options.chaos:
        pytest.skip("needs --chaos, to cause faults of machines")


@pytest.fixture
def baseline(options):
    """The arguments of Release.install for the previous release."""
    if not options.baseline_chart or not options.baseline_image:
        pytest.skip("needs --baseline-chart and --baseline-image")
    return {"chart": options.baseline_chart, "image": image_values(options.baseline_image)}


@pytest.fixture
def release(request, stack, options):
    """A Release that is not installed yet. Its namespace is named after the test."""
    name = "-".join(re.findall("[a-z0-9]+", request.node.name)[1:])
    return stack.enter_context(Release(options, f"kvd-{name}"[:40].rstrip("-")))


@pytest.fixture
def report(request, record_property):
    """Adds measurements to the summary of the run."""
    name, began = request.node.name.removeprefix("test_"), time.monotonic()
    return lambda *facts: record_property(
        "result", f"| `{name}` | passed | {time.monotonic() - began:.0f} s | {'; '.join(facts)} |"
    )
