"""Fuzzes each target with libFuzzer. `./dev test fuzz` builds the fuzzer and runs these tests.

KVD_FUZZ_SECONDS is the time for each target (default: 60). corpus/TARGET.txt has one input per line, in
base64. An input that fails is added to it: the default test run then fails too, until the bug is
fixed. KVD_REWRITE=1 also adds the inputs that reach new code.
"""

import base64
import os
import pathlib
import subprocess

import pytest

from kvdtest.environment import ROOT

pytestmark = [pytest.mark.long, pytest.mark.fuzz]


CORPUS = pathlib.Path(__file__).resolve().parent / "corpus"
SECONDS = os.environ.get("KVD_FUZZ_SECONDS", "60")


@pytest.mark.parametrize("target", sorted(path.stem for path in CORPUS.iterdir()))
def test_the_target_survives_the_fuzzer(target, folder):
    file, kept, found = CORPUS / f"{target}.txt", folder / "kept", folder / "found"
    kept.mkdir()
    found.mkdir()
    for number, line in enumerate(file.read_text().split()):
        (kept / str(number)).write_bytes(base64.b64decode(line))

    longest = max(1024, *(path.stat().st_size for path in kept.iterdir()))

    def kvfuzz(*arguments):
        return subprocess.run(
            [
                ROOT / "build/fuzz/bin/kvfuzz",
                f"-max_len={longest}",
                "-timeout=60",
                f"-artifact_prefix={kept}/",
                *arguments,
            ],
            env=os.environ | {"KVD_FUZZ_TARGET": target},
            capture_output=True,
            text=True,
            errors="replace",
        )

    result = kvfuzz(f"-max_total_time={SECONDS}", found, kept)
    survived = result.returncode == 0
    print(f"{target}:", "\n".join(result.stderr.splitlines()[-1 if survived else -70 :]), flush=True)
    if survived and not os.environ.get("KVD_REWRITE"):
        return
    if survived:
        kvfuzz("-set_cover_merge=1", "-use_counters=0", kept, found)
    lines = {base64.b64encode(path.read_bytes()).decode() + "\n" for path in kept.iterdir()}
    file.write_text("".join(sorted(lines)))
    assert survived, f"the input that fails was added to {file}"
