"""Generates docs/reference/chart-values.md from the chart's values.yaml, and fails if the file differs.

KVD_REWRITE=1 rewrites the file.
"""

import re

import pytest
import yaml

from kvdtest.environment import ROOT
from kvdtest.printed import assert_generated

VALUES = (ROOT / "helm/kvd/values.yaml").read_text()
INTRODUCTION = """\
# Chart values

<!-- Generated. Change helm/kvd/values.yaml, and run: KVD_REWRITE=1 pytest tests/system/docs/chart_values_test.py -->

These are the settings of the [Helm chart](../../helm/kvd/README.md). Put any values you want to change in
[a values file](../operate/kubernetes.md#change-settings). To set a [kvd flag](flags.md) that the chart doesn't
manage itself, add it under `config`.
`<name>` stands for the base name of the Kubernetes objects that the chart creates. For a release named `kvd`,
it is `kvd`.
"""
TABLE = "\n{}\n\n| value | default | meaning |\n|---|---|---|\n"


def meaning_of(key):
    """The comment above a key that begins with `# --`, as Markdown."""
    comment = re.search(r"# -- (.*\n(?: *# .*\n)*) *\Z", VALUES[: key.start_mark.index])
    text = re.sub(r"\n *# ", " ", comment[1]).strip() if comment else ""
    return re.sub(r"`[^`]*`|([<*])", lambda found: "\\" + found[1] if found[1] else found[0], text)


def rows_of(mapping, prefix=""):
    """A row for each value, and for each group that has a comment. A mapping on one line, or without comments
    on its fields, counts as one value."""
    for key, value in mapping.value:
        name, meaning = prefix + key.value, meaning_of(key)
        if heading := re.search(r"(## .*)\n\n(?:# .*\n)*\Z", VALUES[: key.start_mark.index]):
            yield TABLE.format(heading[1])
        is_block = isinstance(value, yaml.MappingNode) and not value.flow_style
        if is_block and meaning and not any(meaning_of(field) for field, _ in value.value):
            fields = yaml.safe_load(VALUES)[name]
            yield f"| `{name}` | `{yaml.dump(fields, default_flow_style=True, width=1000).strip()}` | {meaning} |\n"
        elif is_block:
            if meaning:
                yield f"| `{name}` | | {meaning} |\n"
            yield from rows_of(value, name + ".")
        else:
            assert meaning, f"values.yaml does not explain {name}; put a comment `# -- …` above it"
            yield f"| `{name}` | `{VALUES[value.start_mark.index : value.end_mark.index]}` | {meaning} |\n"


@pytest.mark.core
def test_the_page_is_up_to_date():
    page = INTRODUCTION + "".join(rows_of(yaml.compose(VALUES)))
    assert_generated("docs/reference/chart-values.md", page)
