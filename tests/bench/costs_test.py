"""A request makes as many allocations as costs.json says. costs.py counts them.

The test only reports the instructions, because builds with the same path of a request differ by several percent.
"""

import json
import os
import pathlib
import platform
import re
import subprocess
import sys

import pytest

from kvdtest.environment import BIN, ROOT

RECORD = pathlib.Path(__file__).with_name("costs.json")
PROFILES = ROOT / "build/costs"
TOLERANCE = 0.7  # One more allocation for each request must fail.


def toolchain():
    """Each compiler and architecture has its own figures."""
    comment = subprocess.check_output(["readelf", "-p", ".comment", BIN / "kvd"], text=True)
    compilers = sorted(set(re.findall(r"(GCC|clang)(?:: \(.*\)| version) (\d+)", comment)))
    return ", ".join([platform.machine(), *map(" ".join, compilers)])


@pytest.mark.long
@pytest.mark.costs
@pytest.mark.needs("valgrind", "readelf")
def test_requests_make_the_recorded_allocations(record_property):
    records, key, rewrite = json.loads(RECORD.read_text()), toolchain(), os.environ.get("KVD_REWRITE")
    if key not in records and not rewrite:
        pytest.skip(f"{RECORD.name} has no figures for {key}; KVD_REWRITE=1 records them")
    command = [sys.executable, RECORD.with_suffix(".py"), PROFILES]
    counted = json.loads(subprocess.check_output(command, env=os.environ | {"PYTHONPATH": ROOT / "tests"}))
    if rewrite:
        records[key] = counted
        RECORD.write_text(json.dumps(records, indent=2) + "\n")
    changed = []
    for request, figures in counted.items():
        for name, count in figures.items():
            recorded = records[key][request][name]
            line = f"{request}: {count} {name}, recorded {recorded} ({count / recorded - 1:+.1%})"
            record_property("result", line)
            # A gain must be recorded too, or it would hide the next loss.
            if name == "allocations" and abs(count - recorded) > TOLERANCE:
                changed.append(line)
    if changed:
        advice = f"callgrind_annotate reads the profiles in {PROFILES}. KVD_REWRITE=1 records an intended change."
        pytest.fail("\n".join([*changed, advice]), pytrace=False)
