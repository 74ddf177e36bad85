"""Prints what ctest leaves out of its summary: summary.py BUILD_FOLDER.

That is the figures of the simulation, and each test or case that was skipped, with its reason.
"""

import pathlib
import re
import sys

# A whole Python program or a part of a case; a case of unittest; a case of Catch2.
SKIP = re.compile(r"SKIPPED: (.+)|\bskipped ['\"](.+)['\"]$|SKIPPED:\n.*\n\s*(.+)", re.M)
CASE = re.compile(r"^(test_\w+) \(", re.M)

log = (pathlib.Path(sys.argv[1]) / "Testing/Temporary/LastTest.log").read_text(errors="replace")
parts = re.split(r"^\d+/\d+ Testing: (.*)$", log, flags=re.M)
print(*re.findall(r"^sim: .*\n", log, re.M), sep="", end="")
for test, output in sorted(zip(parts[1::2], parts[2::2])):
    for skip in SKIP.finditer(output):
        name = " ".join([test, *CASE.findall(output, 0, skip.start())[-1:]])
        print(f"skipped: {name}: {skip.group(skip.lastindex)}")
