"""Runs commands, and waits for a Kubernetes cluster."""

import json
import subprocess
import time

TIMEOUT = 300  # Seconds; a bound of the test, not a measure.


def sh(*command, check=True, stdin=None):
    result = subprocess.run([str(part) for part in command], input=stdin, capture_output=True, text=True)
    assert not (check and result.returncode != 0), f"{' '.join(str(part) for part in command)}: {result.stderr.strip()}"
    return result


def kubectl_json(*arguments):
    return json.loads(sh("kubectl", *arguments, "-o", "json").stdout)


def await_condition(what, condition, timeout=TIMEOUT):
    """Waits until `condition` returns True. Any other value describes the state for the error."""
    deadline = time.monotonic() + timeout
    last, pause = None, 0.5
    while time.monotonic() < deadline:
        last = condition()
        if last is True:
            return
        time.sleep(pause)
        pause = min(2 * pause, 3)  # Each poll starts kubectl, which competes with the pods of a local cluster.
    raise AssertionError(f"waited {timeout} s in vain for {what}: {last}")
