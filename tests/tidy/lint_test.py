"""Runs .ci/lint.py with the real linters and the project's settings, on a small repository."""

import json
import shutil
import subprocess
import sys

import pytest

from kvdtest.environment import ROOT

pytestmark = pytest.mark.needs("git", "clang-format-19", "ruff", "mypy", "shellcheck")
needs_go = pytest.mark.needs("go", "staticcheck")

BASELINE = ".ci/tidy-baseline.txt"
BAD_NAME = "inline int BadName = 0;\n"
UNTYPED = "def double(x):\n    return 2 * x\n"
UNQUOTED = "echo $1\n"
GO_MODULE = {"go/go.mod": "module example\n\ngo 1.27\n"}
GO_UNFORMATTED = "package p\n\nvar  A = 1\n"
GO_SELF_ASSIGNMENT = "package p\n\nfunc B(x int) int {\n\tx = x\n\treturn x\n}\n"
GO_UNUSED = "package p\n\nfunc unused() {}\n"


class Repository:
    def __init__(self, folder):
        self.folder = folder
        self.git("init")
        for name in ".clang-format", ".clang-tidy", ".gitignore", "pyproject.toml":
            shutil.copy(ROOT / name, folder)
        self.exempt()
        self.modules()
        self.write({BASELINE: ""})

    def git(self, *arguments):
        identity = ["-c", "user.name=test", "-c", "user.email=test@example.invalid", "-c", "commit.gpgsign=false"]
        return subprocess.run(["git", *identity, *arguments], cwd=self.folder, check=True, capture_output=True).stdout

    def write(self, files):
        for name, text in files.items():
            (self.folder / name).parent.mkdir(parents=True, exist_ok=True)
            (self.folder / name).write_text(text)

    def exempt(self, *names):
        self.write({".ci/lint-exempt.txt": "\n".join(names)})

    def modules(self, *sources):
        """Writes what CMake would for a unity build with one module for each source file."""
        units = {f"build/lint-all/unity_{i}.cxx": f'#include "{self.folder / cc}"\n' for i, cc in enumerate(sources)}
        commands = [
            {"directory": str(self.folder), "file": str(file), "command": f"c++ -std=c++23 -I{self.folder} -c {file}"}
            for file in map(self.folder.joinpath, units)
        ]
        self.write(units | {"build/lint-all/compile_commands.json": json.dumps(commands)})

    def lint(self, *arguments, status):
        command = [sys.executable, ROOT / ".ci/lint.py", *arguments]
        done = subprocess.run(command, cwd=self.folder, capture_output=True, text=True)
        assert (done.returncode, done.stderr) == (status, ""), done.stdout
        return done.stdout


@pytest.fixture
def repository(tmp_path):
    return Repository(tmp_path)


def test_clang_tidy_finds_a_fault_in_the_oldest_of_many_commits(repository):
    names = [f"server/file{i}.cc" for i in range(25)]
    repository.modules(*names)
    for name in names:
        repository.write({name: BAD_NAME if name == names[0] else "int good_name = 0;\n"})
        repository.git("add", ".")
        repository.git("commit", "-m", name)
    assert "file0.cc:1:12: error: invalid case style" in repository.lint(status=1)
    repository.lint("--quick", status=0)
    repository.lint(names[1], status=0)


@pytest.fixture
def fault_in_baseline(repository):
    """A real baseline has no fault. This one shows whether clang-tidy checks server/old.cc."""
    repository.modules("server/old.cc", "server/other.cc")
    repository.write({"server/old.cc": '#include "base/outer.h"\n' + BAD_NAME, "server/other.cc": ""})
    repository.write({"base/outer.h": '#include "base/inner.h"\n', "base/inner.h": ""})
    repository.git("add", ".")
    repository.git("commit", "-m", "baseline")
    repository.write({BASELINE: f"# A comment\n{repository.git('rev-parse', 'HEAD').decode()}"})
    return repository


@pytest.mark.parametrize("name", ["server/other.cc", "server/new.cc"])
def test_clang_tidy_checks_only_what_differs_from_the_baseline(fault_in_baseline, name):
    repository = fault_in_baseline
    repository.lint(status=0)
    assert "old.cc:2:12" in repository.lint("server/old.cc", status=1)
    repository.write({name: BAD_NAME})
    for step in ["status"], ["add", "."], ["commit", "-m", "fault"], ["commit", "--allow-empty", "-m", "later"]:
        repository.git(*step)
        report = repository.lint(status=1)
        assert f"{name}:1:12" in report and "old.cc" not in report


@pytest.mark.parametrize(
    "name, text",
    [
        ("base/inner.h", "// Changed.\n"),
        ("proto/kvd/new.proto", ""),
        ("CMakeLists.txt", ""),
        ("CMakePresets.json", ""),
        (".clang-tidy", (ROOT / ".clang-tidy").read_text() + "# Changed.\n"),
        (BASELINE, "1" * 40),
        (BASELINE, "HEAD"),
    ],
    ids=["header", "proto", "cmake", "presets", "checks", "unknown_commit", "moving_name"],
)
def test_clang_tidy_checks_an_unchanged_file_if_its_findings_may_differ(fault_in_baseline, name, text):
    fault_in_baseline.write({name: text})
    assert "old.cc:2:12" in fault_in_baseline.lint(status=1)


@pytest.mark.parametrize("name", ["proto/used.h", "base/unused.h", "tests/in_no_target.cc", "new_folder/used.cc"])
def test_clang_tidy_sees_each_kind_of_file(repository, name):
    repository.modules("new_folder/used.cc")
    repository.write({"new_folder/used.cc": '#include "proto/used.h"\n', "proto/used.h": ""} | {name: BAD_NAME})
    for arguments in [], [name]:
        assert f"{name}:1:12: error: invalid case style" in repository.lint(*arguments, status=1)


@pytest.mark.parametrize(
    "name, text, finding",
    [
        ("client/python/kvd/new.py", UNTYPED, "no-untyped-def"),
        ("tests/shim.c", "int BadName = 0;\n", "invalid case style"),
        ("tests/script.sh", "# shellcheck shell=sh\n" + UNQUOTED, "SC2086"),
        ("tests/script", "#!/bin/bash -e\n" + UNQUOTED, "SC2086"),
        pytest.param("go/a.go", GO_UNFORMATTED, "gofmt", marks=needs_go),
        pytest.param("go/a_test.go", GO_SELF_ASSIGNMENT, "go vet", marks=needs_go),
        pytest.param("go/a.go", GO_UNUSED, "U1000", marks=needs_go),
        pytest.param("go/a.go", "//go:build slow\n\n" + GO_UNUSED, "U1000", marks=needs_go),
    ],
    ids=["mypy", "c", "sh_suffix", "sh_interpreter", "gofmt", "vet", "staticcheck", "build_tag"],
)
def test_a_bad_file_fails_unless_it_is_exempt(repository, name, text, finding):
    repository.write(GO_MODULE | {name: text})
    assert finding in repository.lint(status=1)
    repository.exempt(name)
    repository.lint(status=0)


@pytest.mark.parametrize(
    "name, text, finding",
    [
        ("tests/a_test.cc", "int  good_name;\n", "clang-format"),
        ("server/a.cpp", "int  good_name;\n", "clang-format"),
        ("tests/a_test.py", "import os\n", "F401"),
        ("tests/script", "#!/usr/bin/env python3\nimport os\n", "F401"),
    ],
    ids=["clang_format", "cpp_suffix", "ruff", "ruff_interpreter"],
)
def test_clang_format_and_ruff_have_no_exemptions(repository, name, text, finding):
    repository.write({name: text})
    repository.exempt(name)
    assert finding in repository.lint("--quick", status=1)


def test_python_tests_and_imported_exempt_modules_need_no_types(repository):
    repository.write(dict.fromkeys(["tests/helper.py", "client/python/a_test.py", "packaging/old.py"], UNTYPED))
    repository.write({"packaging/new.py": "import old\n\n\ndef main() -> None:\n    old.double(1)\n"})
    repository.exempt("packaging/old.py")
    repository.lint(status=0)


@needs_go
def test_a_new_go_file_is_checked_without_its_exempt_neighbors(repository):
    repository.write(GO_MODULE | {"go/a.go": GO_SELF_ASSIGNMENT, "go/b.go": GO_UNUSED, "go/new.go": "package p\n"})
    repository.exempt("go/a.go", "go/b.go")
    repository.lint(status=0)
    repository.write({"go/new.go": GO_UNUSED.replace("unused", "other")})
    assert "new.go:3:6" in repository.lint(status=1)


def test_an_exemption_ends_with_its_file(repository):
    repository.exempt("gone.py")
    assert "gone.py no longer exists" in repository.lint(status=1)
