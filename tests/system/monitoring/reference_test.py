"""Generates docs/reference/metrics.md from the metrics of real members, and fails if the file differs.

KVD_REWRITE=1 rewrites the file.
"""

import collections
import re

import pytest

from kvdtest.cluster import Cluster, await_condition, fetch
from kvdtest.environment import ROOT
from kvdtest.printed import assert_generated

pytestmark = pytest.mark.usefixtures("tls")


INTRODUCTION = """\
# Metrics

<!-- Generated. Change server/api/admin/metrics.cc, build, and run: KVD_REWRITE=1 pytest tests/system/monitoring/reference_test.py -->

Each member serves these metrics at `/metrics`, on its admin port and on its client port. The
[alerts and the dashboard](../operate/monitoring.md#set-up-prometheus-and-grafana) use them.

Labels identify members by their hexadecimal IDs, as shown by `kvctl member list`. A metric with no unit listed
is a count, an index, a ratio, a rate or a 0/1 value. Some series don't appear until the event they measure has
occurred at least once.
"""
SECTIONS = {
    "kvd metrics": ("kvd_",),
    "etcd-compatible metrics": ("etcd_",),
    "Request metrics": ("grpc_",),
    "Process metrics": ("process_", "os_"),
}
# Labels whose values are a short, fixed list.
LISTED = {
    ("kvd_alarm", "type"),
    ("kvd_member_slow", "cause"),
    ("kvd_memory_bytes", "use"),
    ("kvd_requests_rejected_total", "reason"),
}


def unit_of(name):
    if name == "etcd_debugging_lease_ttl_total":
        return "seconds"
    return next((word for word in name.split("_") if word in ("seconds", "days", "bytes", "entries")), "")


def rows_of(text):
    """The row of the table for each metric that has a series, by name."""
    meanings = dict(re.findall(r"^# HELP (\w+) (.+)$", text, re.M))
    rows = {}
    for name, kind in dict(re.findall(r"^# TYPE (\w+) (\w+)$", text, re.M)).items():
        samples = re.findall(rf"^{name}(?:_count)?[{{ ].*", text, re.M)
        values = collections.defaultdict(set)
        for label, value in re.findall(r'(\w+)="([^"]*)"', "".join(samples)):
            values[label].add(value)
        labels = [
            f"`{label}`" + (f" ({', '.join(sorted(values[label]))})" if (name, label) in LISTED else "")
            for label in sorted(values)
        ]
        if samples:
            rows[name] = f"| `{name}` | {kind} | {unit_of(name)} | {', '.join(labels)} | {meanings[name]} |\n"
    return rows


def page_of(rows):
    page = INTRODUCTION
    for title, prefixes in SECTIONS.items():
        page += f"\n## {title}\n\n| name | type | unit | labels | meaning |\n|---|---|---|---|---|\n"
        page += "".join(rows[name] for name in sorted(rows) if name.startswith(prefixes))
    return page


@pytest.mark.core
def test_the_page_is_complete_and_up_to_date():
    source = (ROOT / "server/api/admin/metrics.cc").read_text()
    in_code = set(re.findall(r'"((?:kvd|etcd|grpc_server|process|os)_\w+)"', source))
    rows = {}
    with Cluster(3) as cluster:
        cluster.start()
        cluster.kvctl("put", "key", "value")
        await_condition("a quota", lambda: cluster.kvctl("quota", "set", "k", "--keys=9", check=False).stdout)
        fetch(cluster.members[0], "/readyz")

        def complete():
            rows.update(rows_of("".join(fetch(member, "/metrics")[1] for member in cluster.members)))
            return in_code <= set(rows)

        try:
            await_condition("all metrics of metrics.cc", complete)
        except AssertionError:
            pytest.fail(f"no member serves {sorted(in_code - set(rows))}; make this test cause their first event")
    page = page_of(rows)
    assert [name for name, row in rows.items() if row not in page] == [], "add a section for them"
    assert_generated("docs/reference/metrics.md", page)
