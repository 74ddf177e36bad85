"""The fixtures of all Python tests, and the rules that select and skip them. See README.md."""

import os
import re
import shutil

import pytest

pytest.register_assert_rewrite("kvdtest")
pytest_plugins = ["kvdtest.fixtures", "kvdtest.namespaces", "kvdtest.k8s.options"]

LONG_MARKERS = {
    "long",
    "apps",
    "arm64",
    "compilers",
    "conda",
    "containers",
    "costs",
    "damage",
    "fuzz",
    "hostile",
    "k8s",
    "library",
    "move",
    "mutants",
    "package",
    "s3",
    "soak",
    "upgrade",
}
LONG_TIMEOUT = 4 * 3600
SANITIZED_FOLDERS = {"console", "e2e", "hostile", "monitoring", "move", "upgrade"}
# With CI=true, a skip for any other reason is a failure, because nobody reads a run that has passed.
ALLOWED_SKIPS = (
    "needs root",
    "cannot create namespaces",
    "no IPv6",
    "the limit of open files",
    "kube-apiserver is not in PATH",
    r"etcd(ctl|utl)? \d\.[\d.]+ is not in PATH",
    "no schemas of Kubernetes",
    "the machine is too busy",
)


def add_markers(item):
    folder = item.path.parent.name
    if item.get_closest_marker("long"):
        item.add_marker(pytest.mark.timeout(LONG_TIMEOUT))
    elif folder in SANITIZED_FOLDERS and not item.get_closest_marker("no_sanitizers"):
        item.add_marker("sanitizers")
    if folder == "hostile":
        item.add_marker("hostile")
        # One worker runs all attacks, because each of them may keep two cores busy.
        item.add_marker(pytest.mark.xdist_group("attacks"))


@pytest.hookimpl(hookwrapper=True)
def pytest_collection_modifyitems(config, items):
    for item in items:
        add_markers(item)
    yield  # pytest applies -m and -k.
    long = [item for item in items if item.get_closest_marker("long")]
    if len(long) < len(items) and LONG_MARKERS.isdisjoint(re.findall(r"\w+", config.option.markexpr)):
        config.hook.pytest_deselected(items=long)
        items[:] = [item for item in items if item not in long]
    # A group takes long, so it must not start last.
    items.sort(key=lambda item: not item.get_closest_marker("xdist_group"))


def pytest_runtest_setup(item):
    for marker in item.iter_markers("needs"):
        for program in marker.args:
            if not shutil.which(program):
                pytest.skip(f"{program} is not in PATH")


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport():
    report = (yield).get_result()
    if report.skipped and os.environ.get("CI") == "true" and not hasattr(report, "wasxfail"):
        _, _, reason = report.longrepr
        if not any(re.search(allowed, reason) for allowed in ALLOWED_SKIPS):
            report.outcome, report.longrepr = "failed", f"{reason}; with CI=true, this skip is a failure"


def pytest_terminal_summary(terminalreporter):
    passed = terminalreporter.stats.get("passed", [])
    if rows := [text for report in passed for name, text in report.user_properties if name == "result"]:
        terminalreporter.section("results")
        terminalreporter.line("\n".join(sorted(rows)))
