"""How a test says that it cannot run. `./dev test` lists these reports in its summary."""

import os
import sys

SKIPPED = 77  # The exit status that ctest counts as skipped.


def skip_all(reason):
    """Ends this test program, because the machine cannot run it."""
    print(f"SKIPPED: {reason}", flush=True)
    sys.exit(SKIPPED)


def not_installed(reason):
    """Returns the reason for a skip that an installation would have avoided. With CI=true, the test
    fails instead, because nobody reads a passed run there."""
    if os.environ.get("CI") == "true":
        raise AssertionError(f"{reason}; with CI=true, that is a failure")
    return reason
