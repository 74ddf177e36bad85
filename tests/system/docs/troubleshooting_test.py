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
    """Code spans in the first column of the error tables, and any others of several words that aren't commands."""
    tables = re.findall(r"^\| (?:Error|Message) \|.*\n((?:\|.*\n)+)", PAGE, re.M)
    indexed = {text for table in tables for row in table.splitlines() for text in spans(row.split("|")[1])}
    return indexed | {text for text in spans(PAGE) if " " in text and not re.match("kvctl|kubectl|journalctl", text)}


def spans(text):
    return re.findall(r"`([^`\n]+)`", text)


def test_each_quoted_error_occurs_in_the_sources():
    messages, strings = quoted_messages(), product_strings()
    assert "etcdserver: mvcc: database space exceeded" in messages
    missing = [text for text in messages if not re.search(".*".join(map(re.escape, text.split("…"))), strings)]
    assert sorted(missing) == []
