"""Checks that the error messages in docs/operate/troubleshooting.md are ones that the product prints."""

import re

from kvdtest.environment import ROOT

PAGE = (ROOT / "docs/operate/troubleshooting.md").read_text()
# Matches comments and character literals too, so that quotes inside them aren't taken for strings.
TOKEN = re.compile(r"""//.*|'(?:\\.|[^'\\\n])'|((?:"(?:\\.|[^"\\\n])*"\s*)+)""")


def product_strings():
    """The product's C++ string literals, one per line, with adjacent literals joined."""
    return "\n".join(
        re.sub(r'"\s*"', "", literal.strip())
        for folder in ("base", "client", "proto", "server", "storage")
        for path in (ROOT / folder).rglob("*")
        if path.suffix in (".h", ".cc")
        for literal in TOKEN.findall(path.read_text())
        if literal
    )


def quoted_messages():
    """The code spans of several words that aren't commands."""
    spans = re.findall(r"`([^`\n]+)`", PAGE)
    return {text for text in spans if " " in text and not re.match("kvctl|kubectl|journalctl", text)}


def test_each_quoted_error_occurs_in_the_sources():
    messages, strings = quoted_messages(), product_strings()
    assert "etcdserver: mvcc: database space exceeded" in messages
    missing = [text for text in messages if not re.search(".*".join(map(re.escape, text.split("…"))), strings)]
    assert sorted(missing) == []
