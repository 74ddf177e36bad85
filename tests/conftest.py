"""The fixtures of all Python tests, and the rules that select and skip them. See README.md."""

import os
import pathlib
import re
import shutil

import pytest

pytest.register_assert_rewrite("kvdtest")
pytest_plugins = ["kvdtest.fixtures", "kvdtest.namespaces", "kvdtest.k8s.options"]

# The description of each part of the long tests, by its name.
PARTS = dict(re.findall(r"^\w+ +(\w+) +(.*)", pathlib.Path(__file__).with_name("tiers.txt").read_text(), re.M))
LONG_MARKERS = {"long", "k8s", *PARTS}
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
)


def pytest_configure(config):
    for name, description in PARTS.items():
        config.addinivalue_line("markers", f"{name}: {description}")


def add_markers(item):
    folder = item.path.parent.name
    if item.get_closest_marker("long"):
        item.add_marker(pytest.mark.timeout(LONG_TIMEOUT))
        if not any(map(item.get_closest_marker, LONG_MARKERS - {"long"})):
            raise pytest.UsageError(f"no tier runs {item.nodeid}; give it the marker of a part in tests/tiers.txt")
    else:
        if folder in SANITIZED_FOLDERS and not item.get_closest_marker("no_sanitizers"):
            item.add_marker("sanitizers")
        # Tests find etcd's programs only through these functions, so nobody can forget the marker.
        if {"require_program", "etcd_programs"} & vars(item.module).keys():
            item.add_marker("etcd")
        # The part `etcd` also uses the release build, which has no simulation.
        if not any(map(item.get_closest_marker, ("etcd", "sim"))):
            item.add_marker("optimized")
    if folder == "hostile":
        item.add_marker("hostile")
        # One worker runs all attacks, because each of them may keep two cores busy.
        item.add_marker(pytest.mark.xdist_group("attacks"))
        if hasattr(item, "callspec") and item.callspec.params.get("plain_and_tls") == "tls":
            item.add_marker("costly")


@pytest.hookimpl(wrapper=True)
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


def fail_unexpected_skip(report):
    if not report.skipped or hasattr(report, "wasxfail"):
        return report
    _, _, reason = report.longrepr
    if os.environ.get("KVDTEST_NO_SKIPS"):
        report.outcome, report.longrepr = "failed", f"{reason}; in a long tier, this skip is a failure"
    elif os.environ.get("CI") == "true" and not any(re.search(allowed, reason) for allowed in ALLOWED_SKIPS):
        report.outcome, report.longrepr = "failed", f"{reason}; with CI=true, this skip is a failure"
    return report


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport():
    return fail_unexpected_skip((yield))


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report():
    """A whole file is skipped if it cannot import a library."""
    return fail_unexpected_skip((yield))


def pytest_terminal_summary(terminalreporter):
    passed = terminalreporter.stats.get("passed", [])
    if rows := [text for report in passed for name, text in report.user_properties if name == "result"]:
        terminalreporter.section("results")
        terminalreporter.line("\n".join(sorted(rows)))
