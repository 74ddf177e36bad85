"""Generates docs/chart-values.md from the chart's values.yaml, and fails if the file differs.

KVD_REWRITE=1 rewrites the file.
"""

import pathlib
import re
import sys
import unittest

import yaml

sys.path.append(str(pathlib.Path(__file__).resolve().parent.parent / "e2e"))
from printed import ROOT, assert_generated  # noqa: E402

VALUES = (ROOT / "helm/kvd/values.yaml").read_text()
INTRODUCTION = """\
# Chart values

<!-- Generated. Change helm/kvd/values.yaml, and run: KVD_REWRITE=1 python3 tests/docs/chart_values_test.py -->

The settings of the [Helm chart](../helm/kvd/README.md). Change one with `--set NAME=VALUE`, or in a copy of
[values.yaml](../helm/kvd/values.yaml). [Flags of kvd](flags.md) that have no setting here go into `config`.

| value | default | meaning |
|---|---|---|
"""


def meaning_of(key):
    """The comment above a key that begins with `# --`, as Markdown."""
    comment = re.search(r"# -- (.*\n(?: *# .*\n)*) *\Z", VALUES[:key.start_mark.index])
    text = re.sub(r"\n *# ", " ", comment[1]).strip() if comment else ""
    return re.sub(r"`[^`]*`|([<*])", lambda found: "\\" + found[1] if found[1] else found[0], text)


def rows_of(mapping, prefix="", group_has_meaning=False):
    """A row for each value, and for each group that has a comment. A mapping on one line counts as one value."""
    for key, value in mapping.value:
        name, meaning = prefix + key.value, meaning_of(key)
        if isinstance(value, yaml.MappingNode) and not value.flow_style:
            if meaning:
                yield f"| `{name}` | | {meaning} |\n"
            yield from rows_of(value, name + ".", bool(meaning))
        else:
            assert meaning or group_has_meaning, f"values.yaml does not explain {name}; put a comment `# -- …` above it"
            yield f"| `{name}` | `{VALUES[value.start_mark.index:value.end_mark.index]}` | {meaning} |\n"


class ChartValuesTest(unittest.TestCase):
    maxDiff = None

    def test_the_page_is_up_to_date(self):
        page = INTRODUCTION + "".join(rows_of(yaml.compose(VALUES)))
        assert_generated(self, "docs/chart-values.md", page)


if __name__ == "__main__":
    unittest.main()
