"""Reads the coverage marks in the source tree."""

import re

from kvdtest.environment import ROOT


def marks():
    """The name of every MARK in the product's code."""
    return {
        name
        for folder in ("base", "client", "server", "storage")
        for path in (ROOT / folder).rglob("*")
        if path.suffix in (".h", ".cc")
        for name in re.findall(r'\bMARK\("([^"]+)"\)', path.read_text())
    }
