"""Reads the names of marks and mutants in the source tree."""

import re

from kvdtest.environment import ROOT


def names(macro):
    """The names of all marks (macro="MARK") or mutants (macro="MUTANT") in the product's code."""
    pattern = re.compile(r"\b" + macro + r'\("([^"]+)"\)')
    return {
        name
        for folder in ("base", "client", "server", "storage")
        for path in (ROOT / folder).rglob("*")
        if path.suffix in (".h", ".cc")
        for name in pattern.findall(path.read_text())
    }
