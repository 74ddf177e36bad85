"""Runs the linters on the git checkout in the current directory. `./dev lint` installs them and calls this script.

It checks every file that git tracks or would add. clang-tidy skips the code that has already passed at the commit in
BASELINE, so the result doesn't depend on branches or on the number of commits since then.
"""

import argparse
import collections
import concurrent.futures
import functools
import json
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

EXEMPT = Path(".ci/lint-exempt.txt")
BASELINE = Path(".ci/tidy-baseline.txt")
# Along with the .proto files, these can change what clang-tidy finds in any translation unit.
TIDY_SETTINGS = {Path(".clang-tidy"), Path("CMakeLists.txt"), Path("CMakePresets.json")}
BUILD = Path("build/lint-all")
INCLUDE_FOLDERS = (Path(), Path("client/cpp/include"))
TOOLS = Path(__file__).resolve().parent.parent / "build/tools/bin"
LANGUAGES = {".c": "c", ".py": "python", ".pyi": "python", ".go": "go", ".sh": "shell", ".bash": "shell"}
LANGUAGES |= dict.fromkeys((".h", ".hpp", ".cc", ".cpp", ".cxx"), "c++")

# Each check yields the reports of its failures.
Reports = Iterator[str]


def run(*command: str | Path, cwd: Path = Path()) -> Reports:
    """Yields the command's output if it fails."""
    if not shutil.which(command[0]):
        yield f"{command[0]} is not in PATH; install it, and run ./dev lint again"
        return
    done = subprocess.run(command, cwd=cwd, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    if done.returncode != 0:
        yield done.stdout or f"{command[0]} failed with status {done.returncode}"


def read_list(path: Path) -> list[str]:
    return [line for line in path.read_text().splitlines() if line and not line.startswith("#")]


def checkout_files() -> list[Path]:
    names = subprocess.check_output(["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"], text=True)
    return sorted({path for path in map(Path, names.split("\0")) if path.is_file() and not path.is_symlink()})


def language(path: Path) -> str | None:
    if path.match("*_pb2*.py*"):  # protoc writes these.
        return None
    if path.suffix in LANGUAGES:
        return LANGUAGES[path.suffix]
    with path.open("rb") as file:
        interpreter = re.match(rb"#!.*?[/ ](python|(?:ba|da)?sh\b)", file.readline(200))
    if not interpreter:
        return None
    return "python" if interpreter[1] == b"python" else "shell"


def is_python_test(path: Path) -> bool:
    return "tests" in path.parts or any(map(path.match, ("*_test.py", "conftest.py")))


def mypy(files: Sequence[Path], exempt: set[Path]) -> Reports:
    # Folders of scripts can have modules of the same name, so each import root needs its own run.
    roots = collections.defaultdict(list)
    for path in files:
        roots[next(folder for folder in path.parents if not (folder / "__init__.py").exists())].append(path)
    for root, paths in roots.items():
        # Calling an exempt module must not force anyone to annotate it.
        untyped = [f"--untyped-calls-exclude={old.stem}" for old in root.glob("*.py") if old in exempt]
        yield from run("mypy", "--scripts-are-modules", *untyped, *paths)


def build_tags(path: Path) -> str:
    """The tags that a Go file asks for, as -tags takes them."""
    constraint = re.search(r"^//go:build (.*)", path.read_text(), re.M)
    return ",".join(re.findall(r"(?<![!\w.])[\w.]+", constraint[1])) if constraint else ""


def go(files: Sequence[Path], exempt: set[Path]) -> Reports:
    if not files:
        return
    if not shutil.which("go"):
        yield f"go is not in PATH; install it to check {files[0]}"
        return
    # gofmt's exit status doesn't report differences in every version.
    unformatted = subprocess.run(["gofmt", "-l", *files], stdout=subprocess.PIPE, text=True).stdout
    yield from (f"{name}: not formatted; run gofmt -w on it" for name in unformatted.splitlines())
    for folder, tags in sorted({(path.parent, build_tags(path)) for path in files}):
        # These tools check whole packages, so drop what they say about exempt files, and their progress lines.
        old = [rf"(\./)?{re.escape(path.name)}:\d+:" for path in exempt if path.parent == folder]
        ignored = re.compile(rf"^({'|'.join(['# ', 'go: downloading ', *old])}).*\n(\s.*\n)*", re.M)
        for tool in ["go", "vet"], ["staticcheck"]:
            for report in run(*tool, f"-tags={tags}", ".", cwd=folder):
                if findings := ignored.sub("", report):
                    yield f"{' '.join(tool)} in {folder}:\n{findings}"


@functools.cache
def direct_includes(path: Path) -> list[Path]:
    names = re.findall(r'^\s*#\s*include\s*["<](.+?)[">]', path.read_text(), re.M)
    candidates = (folder / name for name in names for folder in (path.parent, *INCLUDE_FOLDERS))
    return [Path(os.path.relpath(candidate.resolve())) for candidate in candidates if candidate.is_file()]


def files_in(unit: Path) -> set[Path]:
    """The project's files that a translation unit includes, directly or not, and the unit itself."""
    found, pending = set(), [unit]
    while pending:
        if (path := pending.pop()) not in found:
            found.add(path)
            pending += direct_includes(path)
    return found


def tidy_units(files: Iterable[Path], everything: bool) -> list[Path]:
    """Chooses translation units that contain all the files, the largest first.

    Parsing the libraries' headers takes most of the time, so the units are the modules of a unity build.
    """
    commands = json.loads((BUILD / "compile_commands.json").read_text())
    units = {Path(os.path.relpath(Path(command["file"]).resolve())) for command in commands}
    contents = {unit: files_in(unit) for unit in sorted(units) if not unit.is_relative_to(BUILD / "gen")}
    # Some findings in a header only appear where it is used, so a full run takes every unit.
    chosen = set(contents) if everything else set()
    for path in sorted(files, key=lambda path: path.suffix == ".h"):
        if not any(path in contents[unit] for unit in chosen):
            # A file that no module contains is checked by itself, with the compile command of a similar file.
            containing = (unit for unit in contents if path in contents[unit])
            smallest = min(containing, key=lambda unit: len(contents[unit]), default=path)
            contents.setdefault(smallest, files_in(smallest))
            chosen.add(smallest)
    return sorted(chosen, key=lambda unit: -len(contents[unit]))


def changed_since_baseline(units: list[Path]) -> list[Path]:
    """The units whose findings may differ from the baseline's. That is all of them if the clone lacks its commit."""
    commit = "".join(read_list(BASELINE))
    if not re.fullmatch("[0-9a-f]{40}", commit):  # A name such as HEAD would move along with the new code.
        return units
    diff = subprocess.run(["git", "diff", "-z", "--name-only", "--no-renames", commit, "--"], capture_output=True)
    untracked = subprocess.check_output(["git", "ls-files", "-z", "--others", "--exclude-standard"])
    changed = set(map(Path, (diff.stdout + untracked).decode().split("\0")))
    if diff.returncode != 0 or changed & TIDY_SETTINGS or any(path.suffix == ".proto" for path in changed):
        return units
    return [unit for unit in units if unit.suffix == ".c" or changed & files_in(unit)]


def clang_tidy(units: Sequence[Path]) -> Reports:
    # Version 22 is about three times as fast, because its checks skip system headers.
    program = "clang-tidy-22" if shutil.which("clang-tidy-22") else "clang-tidy-19"
    print(f"running {program} on {len(units)} translation units", flush=True)

    # The build reports the compiler's warnings. The paths are for files that borrow another file's compile command.
    flags = ["-w", *(f"-I{folder.resolve()}" for folder in INCLUDE_FOLDERS)]
    flags += [f"-isystem{(BUILD / folder).resolve()}" for folder in ("gen", "gen/proto")]

    def check(unit: Path) -> list[str]:
        # C files are in no target, so they have no compile command.
        options = ["--"] if unit.suffix == ".c" else ["-p", str(BUILD), "--checks=-bugprone-suspicious-include"]
        return list(run(program, "--quiet", *(f"--extra-arg={flag}" for flag in flags), unit, *options))

    with concurrent.futures.ThreadPoolExecutor(len(os.sched_getaffinity(0))) as pool:
        for reports in pool.map(check, units):
            yield from reports


def lint(named: Sequence[Path], quick: bool) -> Reports:
    exempt = set(map(Path, read_list(EXEMPT)))
    # A leftover line would exempt the next file of that name.
    yield from (f"{EXEMPT}: {path} no longer exists; update its line" for path in sorted(exempt) if not path.exists())

    files = collections.defaultdict(list)
    for path in named or checkout_files():
        files[language(path)].append(path)

    def new(name: str) -> list[Path]:
        return [path for path in files[name] if path not in exempt]

    if files["c++"]:
        yield from run("clang-format-19", "--dry-run", "--Werror", *files["c++"])
    if files["python"]:
        yield from run("ruff", "check", "--quiet", *files["python"])
    if new("shell"):
        yield from run("shellcheck", *new("shell"))
    yield from mypy([path for path in new("python") if not is_python_test(path)], exempt)
    yield from go(new("go"), exempt)
    if not quick and (sources := files["c++"] + new("c")):
        units = tidy_units(sources, everything=not named)
        yield from clang_tidy(units if named else changed_since_baseline(units))


def main() -> int:
    parser = argparse.ArgumentParser(prog="./dev lint", allow_abbrev=False)
    parser.add_argument("--quick", action="store_true", help="leave out clang-tidy")
    parser.add_argument("files", nargs="*", metavar="FILE", type=lambda name: Path(os.path.relpath(name)))
    arguments = parser.parse_args()
    for path in arguments.files:
        if not path.is_file():
            parser.error(f"{path} is not a file")
    os.environ["PATH"] = f"{TOOLS}:{os.environ['PATH']}"  # The pinned versions come first.
    failed = False
    for report in lint(arguments.files, arguments.quick):
        print(report.rstrip(), flush=True)
        failed = True
    print("lint failed" if failed else "lint passed, without clang-tidy" if arguments.quick else "lint passed")
    return int(failed)


if __name__ == "__main__":
    sys.exit(main())
