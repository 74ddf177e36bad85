"""Translates the Markdown of GitHub into that of MkDocs.

MkDocs needs four spaces for each level of a list, and an empty line between all blocks. Without them, it silently
shows the commands of a numbered step as plain text.
"""

import re
import textwrap

from markdown_it import MarkdownIt
from markdown_it.tree import SyntaxTreeNode
from mkdocs.exceptions import PluginError

INCLUDE = "<!-- include -->"
LINK = re.compile(r"\[([^]]+)\]\(([^)]+)\)")
# Matches a code span too, so that text inside it is not taken for a link.
RELATIVE_TARGET = re.compile(r'(`+)(?s:.+?)\1|(?:(?<=\]\()|(?<=src="))(?!\w+:)(?P<path>[^)"#]+)')


def fenced(code, language):
    return f"````{language}\n{code}````"


def indented(text):
    return textwrap.indent(text, "    ")


class Translator:
    """Translates the page at `path`. `retarget` gets the path of each relative link, and returns its new path."""

    def __init__(self, path, retarget):
        self.path, self.retarget = path, retarget

    def page(self):
        return self.blocks(SyntaxTreeNode(MarkdownIt().enable("table").parse(self.path.read_text("utf-8"))))

    def blocks(self, parent):
        return "\n\n".join(map(self.block, parent.children))

    def block(self, node):
        before = node.previous_sibling
        if before and before.type == "html_block" and before.content.strip() == INCLUDE:
            return "\n\n".join(map(self.tab, node.children))
        match node.type:
            case "inline" | "html_block":
                return RELATIVE_TARGET.sub(
                    lambda found: self.retarget(found[0]) if found["path"] else found[0],
                    re.sub(r"\n +", "\n", node.content).replace("\\<", "&lt;"),
                )
            case "heading":
                return "#" * int(node.tag[1]) + " " + self.blocks(node)
            case "code_block" | "fence":
                return fenced(node.content, node.info)
            case "bullet_list" | "ordered_list":
                items = [f"{item.info}{item.markup} {indented(self.blocks(item)).lstrip()}" for item in node.children]
                return ("\n\n" if any("\n\n" in item for item in items) else "\n").join(items)
            case "blockquote":
                return textwrap.indent(self.blocks(node), "> ", lambda _: True)
            case "table":
                head, *rows = ([*map(self.cell, row.children)] for part in node.children for row in part.children)
                return "\n".join(f"| {' | '.join(row)} |" for row in (head, ["---"] * len(head), *rows))
            case "hr":
                return "---"
        return self.blocks(node)

    def cell(self, node):
        # MkDocs wants a backslash before a bar only outside of code.
        return re.sub(r"(`[^`]*`)|\|", lambda found: found[1] or r"\|", self.blocks(node))

    def tab(self, item):
        """A tab with the text of the file that the list item links to."""
        link = item.type == "list_item" and LINK.fullmatch(item.children[0].children[0].content)
        if not link or not (self.path.parent / link[2]).is_file():
            raise PluginError(f"{self.path}:{item.map[0] + 1}: each item below {INCLUDE} must be one link to a file")
        title, target = link.groups()
        file = self.path.parent / target
        language = {".cc": "cpp", ".h": "cpp"}.get(file.suffix, file.suffix[1:])
        code = fenced(file.read_text("utf-8"), f'{language} title="{target.removeprefix("../")}"')
        return f'=== "{title}"\n\n{indented(code)}'
