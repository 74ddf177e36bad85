"""Reads objects of Kubernetes with `kvctl get --decode`."""

import re

import yaml

from kvdtest.environment import ROOT

# Objects from the store of a real Kubernetes cluster, in the format of kvctl import.
RECORDED = ROOT / "tests/kvdtest/kubernetes-objects.jsonl.gz"


def parse_yaml(text):
    return yaml.load(text, getattr(yaml, "CSafeLoader", yaml.SafeLoader))


def decoded_objects(cluster, *flags):
    """Returns the parsed objects below /registry/, by key."""
    text = cluster.kvctl("get", "/registry/", "--prefix", "--decode", *flags).stdout
    _, *parts = re.split(r"^(/registry/.*)\n", text, flags=re.M)
    return dict(zip(parts[::2], map(parse_yaml, parts[1::2])))


def comparable(value):
    """Removes the fields whose value kvd does not show."""
    if isinstance(value, dict):
        return {key: comparable(item) for key, item in value.items() if item is not None and key != "fieldsV1"}
    return list(map(comparable, value)) if isinstance(value, list) else value
