"""What all scenarios use: running commands, waiting, and the ways to end."""

import json
import subprocess
import time

PATIENCE = 300  # Seconds; a bound of the test, not a measure.


class Skipped(Exception):
    pass


class Failed(Exception):
    pass


def sh(*command, check=True, stdin=None):
    result = subprocess.run([str(part) for part in command], input=stdin, capture_output=True,
                            text=True)
    if check and result.returncode != 0:
        raise Failed(f"{' '.join(str(part) for part in command)}: {result.stderr.strip()}")
    return result


def kubectl_json(*arguments):
    return json.loads(sh("kubectl", *arguments, "-o", "json").stdout)


def await_condition(what, condition, patience=PATIENCE):
    deadline = time.monotonic() + patience
    last = None
    while time.monotonic() < deadline:
        last = condition()
        if last is True:
            return
        time.sleep(0.5)
    raise Failed(f"waited {patience} s in vain for {what}: {last}")
