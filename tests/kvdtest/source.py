"""Reads the names of marks and mutants in the source tree."""

import pathlib
import re


def names(macro):
    """The names of all marks (macro="MARK") or mutants (macro="MUTANT") in the product's code."""
    pattern = re.compile(r"\b" + macro + r'\("([^"]+)"\)')
    return {
        name
        for room in ("base", "server", "storage")
        for path in pathlib.Path(room).rglob("*")
        if path.suffix in (".h", ".cc")
        for name in pattern.findall(path.read_text())
    }
