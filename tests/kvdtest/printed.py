"""Reads the code blocks of a Markdown page, so that tests can run its commands as they are printed.
Also checks generated pages."""

import os
import re
import textwrap

from kvdtest.environment import ROOT

# A heading, a fenced block or an indented block. The last one begins after an empty line, and may contain some.
PART = re.compile(
    r"^(?P<level>#+) (?P<title>.*)"
    r"|^ *```.*\n(?P<fenced>(?:.*\n)*?) *```"
    r"|(?<=\n\n)(?P<indented>(?:\n* {4}.*\n)+)",
    re.M,
)


def blocks(page, heading):
    """The code blocks under `heading` and its subheadings, in order and without their indentation. Each ends
    with a newline. `page` is relative to the top of the repository. Fails if there is no such block."""
    found, level = [], None
    for part in PART.finditer((ROOT / page).read_text()):
        if level is None:
            level = part["level"] if part["title"] == heading else None
        elif not part["level"]:
            found.append(textwrap.dedent(part["fenced"] or part["indented"]))
        elif len(part["level"]) <= len(level):
            break
    assert found, f'{page} has no code block under the heading "{heading}"'
    return found


def transcript(page, heading):
    """The commands that follow a `$` in these blocks, each with a pattern for the output that is printed below
    it. There, `...` stands for any text."""
    step = re.compile(r"^\$ (.*)\n((?:(?!\$ ).*\n)*)", re.M)
    steps = [found for block in blocks(page, heading) for found in step.findall(block)]
    return [(command, re.compile(re.escape(output).replace(re.escape("..."), ".*"), re.S)) for command, output in steps]


def assert_generated(page, text):
    """Fails unless the file `page` contains exactly `text`. With KVD_REWRITE=1, writes it first."""
    if os.environ.get("KVD_REWRITE"):
        (ROOT / page).write_text(text)
    assert (ROOT / page).read_text() == text, f"{page} is outdated; run this test with KVD_REWRITE=1"
