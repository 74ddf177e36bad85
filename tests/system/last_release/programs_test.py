"""Runs the programs and transcripts in the docs of the last release against the current kvd and kvctl.

That release has tests that run its pages as they are printed, with stubs generated from its own protos. So this file
runs those tests, in that release's source tree. If one of them fails only because it matches the wording of a message
that no page prints, remove it from the lists below, because such wording may change.
"""

import os
import shutil
import subprocess
import sys
from xml.etree import ElementTree

import pytest

from kvdtest.environment import BIN, ROOT

pytestmark = pytest.mark.needs("git")

GUIDES = ["docs/commands_test.py::test_concepts", "e2e/kvctl_test.py::test_the_commands_of_the_page_run_as_printed"]
RUNBOOKS = [
    "docs/commands_test.py::test_readme",
    "docs/commands_test.py::test_first_steps",
    "docs/commands_test.py::test_secure_a_cluster",
    "e2e/backups_page_test.py::test_the_printed_commands",
    "e2e/continuous_backup_test.py::test_the_page_brings_back_deleted_keys_and_harms_no_others",
    "e2e/quota_operation_test.py::test_declared_quotas_follow_the_settings_file",
    "e2e/help_test.py::test_the_examples_of_kvctl_work_with_the_example_of_one_member",
    "e2e/help_test.py::test_the_example_with_join_starts_a_cluster",
    "e2e/help_test.py::test_the_example_with_init_starts_a_cluster",
    "e2e/init_test.py::test_the_page_replaces_the_ca_and_sets_up_client_certificates",
    "e2e/init_test.py::test_the_page_revokes_all_certificates_of_a_user_and_no_other",
    "e2e/init_test.py::test_a_running_cluster_gets_only_certificates_and_none_outlives_the_ca",
    "e2e/recover_test.py::test_an_operator_may_discard_the_newer_backup",
    "e2e/repair_test.py::test_a_store_that_is_full_of_keys",
]
CLIENTS = [
    "compat/examples_test.py::test_the_example_greets[python]",
    "compat/examples_test.py::test_the_example_greets[go]",
    "compat/examples_test.py::test_the_program_in_the_readme_runs",
    "compat/examples_test.py::test_the_tutorial_runs_as_printed",
    "compat/clients_test.py::test_a_client_library_of_etcd[python]",
    "compat/clients_test.py::test_a_client_library_of_etcd[go]",
    "compat/clients_test.py::test_a_client_library_of_etcd[node]",
]


def failures(old, tests, programs=BIN):
    """Runs tests of the last release with the programs in a folder. Returns the report of each one that fails."""
    # The release pins versions of gRPC that have no build for the current Python.
    for name in "client/examples/requirements.txt", "tests/system/compat/python/requirements.txt":
        if not (old / name).samefile(ROOT / name):  # A test may have linked the current folder into the old tree.
            shutil.copy(ROOT / name, old / name)
    variables = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
    report = old / "report.xml"
    options = ["-m", "long or not long", f"--junitxml={report}", "-o", "junit_logging=all"]
    done = subprocess.run(
        [sys.executable, "-m", "pytest", *options, *(f"tests/system/{test}" for test in tests)],
        cwd=old,
        env=variables | {"KVD_BIN": str(programs)},
    )
    assert done.returncode in (pytest.ExitCode.OK, pytest.ExitCode.TESTS_FAILED)
    cases = list(ElementTree.parse(report).iter("testcase"))
    assert len(cases) >= len(tests)
    failed = {
        case.get("name"): "".join(case.itertext()) for case in cases if case.findall("failure") + case.findall("error")
    }
    skipped = [skip.get("message") for case in cases for skip in case.findall("skipped")]
    if skipped and not failed:
        pytest.skip(skipped[0])
    return failed


def test_the_guides(old, assert_only_listed_breaks):
    assert_only_listed_breaks(failures(old, GUIDES))


@pytest.mark.long
@pytest.mark.upgrade
def test_the_runbooks(old, assert_only_listed_breaks):
    assert_only_listed_breaks(failures(old, RUNBOOKS))


@pytest.mark.long
@pytest.mark.upgrade
def test_the_python_go_and_node_clients(old, assert_only_listed_breaks):
    assert_only_listed_breaks(failures(old, CLIENTS))


@pytest.mark.long
@pytest.mark.upgrade
@pytest.mark.needs("cmake", "ninja")
def test_the_recipes(old, folder, assert_only_listed_breaks):
    """The C++ recipes are built with the current library, and work together with the Python and Go ones."""
    (folder / "CMakeLists.txt").write_text(f"""
        cmake_minimum_required(VERSION 3.25)
        project(recipes C CXX)
        add_subdirectory("{ROOT}" kvd)
        file(GLOB sources "{old}/client/examples/recipes/cpp/*.cc")
        foreach(source ${{sources}})
          cmake_path(GET source STEM name)
          add_executable(recipe_${{name}} ${{source}})
          target_link_libraries(recipe_${{name}} PRIVATE kvd::client)
        endforeach()
    """)
    programs = folder / "out"
    subprocess.run(["cmake", "-G", "Ninja", "-S", folder, "-B", programs, "-DCMAKE_BUILD_TYPE=None"], check=True)
    subprocess.run(["cmake", "--build", programs, "-j", "2"], check=True)
    shutil.rmtree(programs / "kvd")
    for name in "kvd", "kvctl":
        (programs / name).symlink_to(BIN / name)
    assert_only_listed_breaks(failures(old, ["compat/recipes_test.py"], programs))


@pytest.mark.long
@pytest.mark.upgrade
def test_the_page_of_the_cpp_library(old, assert_only_listed_breaks):
    """The old test builds and installs the library of its own tree, so that tree gets the current one."""
    for name in "CMakeLists.txt", "base", "client", "proto":
        (old / name).rename(old / f"{name}.replaced")
        (old / name).symlink_to(ROOT / name)
    tests = ["package/library_test.py::test_the_installed_library_runs_each_piece_of_the_page"]
    assert_only_listed_breaks(failures(old, tests))
