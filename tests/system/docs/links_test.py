"""Checks the links of all Markdown files, and the names of pages in the other sources. It follows no URL."""

import os
import pathlib
import re

import pytest

from kvdtest.environment import ROOT
from kvdtest.printed import PART

pytestmark = pytest.mark.core


def files(*suffixes):
    """The files of the source tree. It need not be a git repository."""
    for folder, folders, names in os.walk(ROOT):
        folders[:] = [name for name in folders if name not in ("build", "node_modules") and not name.startswith(".")]
        yield from (pathlib.Path(folder, name) for name in names if name.endswith(suffixes))


def anchors_of(page):
    """The anchors that GitHub gives to the headings of a page."""
    titles = (part["title"] for part in PART.finditer(page.read_text()) if part["title"])
    return {re.sub(r"[^\w -]", "", title.lower()).replace(" ", "-") for title in titles}


def links_of(page):
    """The file and the anchor of each relative link or picture of a page."""
    text = re.sub(r"(?s)```.*?```|`[^`\n]*`", "", page.read_text())
    for path, anchor in re.findall(r'(?:\]\(|src=")(?!\w+:)([^)"#]*)#?([^)"]*)', text):
        yield (page.parent / path).resolve() if path else page, anchor


def exists(file, anchor):
    return file.is_relative_to(ROOT) and file.exists() and (not anchor or anchor in anchors_of(file))


def test_each_link_leads_to_a_file_and_its_heading():
    broken = [
        f"{page.relative_to(ROOT)}: {os.path.relpath(file, ROOT)}#{anchor}"
        for page in files(".md")
        for file, anchor in links_of(page)
        if not exists(file, anchor)
    ]
    assert broken == []


def test_each_page_that_a_message_or_a_comment_names_exists():
    broken = [
        f"{source.relative_to(ROOT)}: {path}#{anchor}"
        for source in files(".cc", ".h", ".js", ".json", ".md", ".py", ".tpl", ".txt", ".yaml")
        for path, anchor in re.findall(r"(?<![\w/])(docs/[\w/-]+\.md)#?([\w-]*)", source.read_text(errors="replace"))
        if not exists(ROOT / path, anchor)
    ]
    assert broken == []


def test_the_index_lists_each_page_of_its_folder():
    index = ROOT / "docs/README.md"
    assert set(index.parent.rglob("*.md")) - {file for file, _ in links_of(index)} == {index}


def test_links_lead_from_the_index_to_every_page():
    unreached = set(files(".md")) - {ROOT / "README.md"}  # The front page is where a reader begins.
    pending = [ROOT / "docs/README.md"]
    for page in pending:
        found = unreached & {file for file, _ in links_of(page)}
        unreached -= found
        pending += found
    assert unreached == set()
