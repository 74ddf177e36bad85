"""Uses kvd::client from another CMake project, with the files and commands of docs/develop/cpp.md."""

import json
import re
import subprocess

import pytest

from kvdtest.environment import ROOT
from kvdtest.printed import blocks

pytestmark = pytest.mark.needs("cmake", "ninja")

PAGE = "docs/develop/cpp.md"
PROGRAM, PROJECT, BUILD_AND_RUN = blocks(PAGE, "Write your first program")
# The linker takes every file of the archive, so it notices a missing source, and code that is not position-independent.
SHARED_LIBRARY = """
add_library(plugin SHARED hello.cc)
target_link_libraries(plugin PRIVATE $<LINK_LIBRARY:WHOLE_ARCHIVE,kvd::client> -Wl,--no-undefined)
"""


@pytest.fixture(autouse=True)
def cmake_settings(monkeypatch):
    monkeypatch.setenv("CMAKE_GENERATOR", "Ninja")
    monkeypatch.setenv("CMAKE_BUILD_TYPE", "None")  # Optimizing takes longer.
    monkeypatch.delenv("CXXFLAGS", raising=False)


def run(script, folder):
    done = subprocess.run(["bash", "-ec", script], cwd=folder, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def write_including_project(folder, more):
    (folder / "third_party").mkdir()
    (folder / "third_party/kvd").symlink_to(ROOT)
    (folder / "hello.cc").write_text(PROGRAM)
    (fetch,) = blocks(PAGE, "As part of your build")
    (folder / "CMakeLists.txt").write_text(PROJECT.replace("find_package(kvd REQUIRED)\n", fetch) + more)


def tour():
    """A program that runs each piece of the page."""
    pieces = "".join(
        f"if (auto s = [&]() -> absl::Status {{ {piece} }}(); !s.ok()) std::cout << s;\n"
        for piece in blocks(PAGE, "Common operations")
    )
    return f"""#include <kvd/lock.h>
        #include <iostream>
        int main() {{ const auto client = kvd::Client::FromEnvironment().value(); {pieces} }}"""


def test_an_including_project_gets_only_the_client(folder):
    write_including_project(folder, "".join(f"add_custom_target({name})\n" for name in ("kvd", "kv_base", "kv_client")))
    run("CMAKE_BUILD_TYPE= cmake -B out -DCMAKE_EXPORT_COMPILE_COMMANDS=ON; cmake --install out --prefix usr", folder)
    assert not (folder / "usr").exists()
    assert not re.search("(?i)rocksdb|jemalloc|spdlog|boost_", (folder / "out/CMakeCache.txt").read_text())

    commands = {
        each["file"]: each["command"] for each in json.loads((folder / "out/compile_commands.json").read_text())
    }
    kvd = folder / "third_party/kvd"
    assert re.findall(r" (-[DIOWf]\S*)", commands.pop(f"{folder}/hello.cc")) == [f"-I{kvd}/client/cpp/include"]

    # The library has its own list of sources, and only the long tests link it.
    pending = [kvd / file for file in commands if file.startswith(str(kvd))]
    assert pending
    for file in pending:
        for header in re.findall(r'#include "((?:base|client|proto)/.*)\.h"', file.read_text()):
            if header.endswith(".pb") or (kvd / f"{header}.cc").exists():
                assert any(source.endswith(f"/{header}.cc") for source in commands), f"kvd::client lacks {header}.cc"
            if not header.endswith(".pb") and kvd / f"{header}.h" not in pending:
                pending.append(kvd / f"{header}.h")


@pytest.mark.long
@pytest.mark.package
def test_the_library_builds_inside_another_project(folder, cluster):
    write_including_project(folder, SHARED_LIBRARY)
    assert run(f"export KVCTL_ENDPOINTS={cluster.endpoints}; {BUILD_AND_RUN}", folder).endswith("\nhello\n")


@pytest.mark.long
@pytest.mark.package
def test_the_installed_library_runs_each_piece_of_the_page(folder, cluster, monkeypatch, stack):
    (folder / "kvd").mkdir()
    for name in "CMakeLists.txt", "base", "client", "proto":
        (folder / "kvd" / name).symlink_to(ROOT / name)
    run(f"HOME={folder}; {blocks(PAGE, 'From source')[1]}", folder / "kvd")
    run("rm -r kvd; mv .local moved", folder)  # The installed files may name neither the source nor the prefix.
    run("protoc -o /dev/null etcd/*.proto kvd/v1/*.proto", folder / "moved/share/kvd/proto")
    assert (folder / "moved/share/kvd/proto/kvd/v1/service_config.json").exists()

    (folder / "hello.cc").write_text(PROGRAM)
    (folder / "tour.cc").write_text(tour())
    (folder / "CMakeLists.txt").write_text(
        PROJECT + SHARED_LIBRARY + "add_executable(tour tour.cc)\ntarget_link_libraries(tour kvd::client)\n"
    )
    monkeypatch.setenv("CMAKE_PREFIX_PATH", str(folder / "moved"), prepend=":")
    endpoints = f"KVCTL_ENDPOINTS={cluster.endpoints}"
    assert run(f"export {endpoints}; {BUILD_AND_RUN}", folder).endswith("\nhello\n")

    process = stack.enter_context(
        subprocess.Popen(["env", endpoints, folder / "out/tour"], stdout=subprocess.PIPE, text=True)
    )
    stack.callback(process.kill)
    assert [process.stdout.readline() for _ in range(3)] == ["visit 1\n", "created\n", "config/color is blue\n"]
    cluster.kvctl("put", "config/color", "red")
    assert process.stdout.read() == "config/color has changed\nwritten\nthe leader is 10.0.0.7:80\n"
    assert cluster.kvctl("get", "services/", "--prefix").stdout == ""
