"""Reads the coverage points in the source tree."""

import re

from kvdtest.environment import ROOT


def marks():
    """The name of every COVER in the product's code."""
    return {
        name
        for folder in ("base", "client", "server", "storage")
        for path in (ROOT / folder).rglob("*")
        if path.suffix in (".h", ".cc")
        for name in re.findall(r'\bCOVER\("([^"]+)"\)', path.read_text())
    }
