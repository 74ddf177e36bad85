"""Reads the metrics of a member."""

from prometheus_client.parser import text_string_to_metric_families

from kvdtest.cluster import fetch


def metric_in(page, name, **labels):
    """The sum of all series that have this name and these labels, or None if there is no such series."""
    # Tests poll metrics, and parsing the whole page is slow.
    lines = "".join(line for line in page.splitlines(keepends=True) if line.startswith(name))
    values = [
        sample.value
        for family in text_string_to_metric_families(lines)
        for sample in family.samples
        if sample.name == name and labels.items() <= sample.labels.items()
    ]
    return sum(values) if values else None


def metric(member, name, **labels):
    """Like metric_in. It is also None if the member does not respond."""
    return metric_in(fetch(member, "/metrics")[1], name, **labels)
