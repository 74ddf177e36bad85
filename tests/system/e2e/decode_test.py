"""Tests the YAML that kvctl and the console show for objects of Kubernetes.

compat/kubernetes_test.py also compares it with that of a real kubectl.
"""

import itertools
import json
import runpy

import pytest

from kvdtest.decoded import comparable, decoded_objects, parse_yaml
from kvdtest.environment import ROOT
from kvdtest.grpc_client import field
from kvdtest.users import Client

FOLDER = ROOT / "proto/kubernetes"


@pytest.fixture
def cluster(new_cluster):
    return new_cluster(1).start()


def decode(cluster, kind, body):
    value = b"k8s\0" + field(1, field(1, "v1") + field(2, kind)) + field(2, body)
    Client(cluster.members[0]).do("KV/Put", key="k", value=value)
    return cluster.kvctl("get", "k", "--decode", "--print-value-only").stdout


def test_the_table_has_every_field_of_every_kind(cluster):
    generator = runpy.run_path(str(FOLDER / "generate.py"))
    try:
        table, source = generator["generate"](), generator["download"]("k8s.io/api")
    except OSError as error:
        pytest.skip(f"no schemas of Kubernetes: {error}")
    assert (FOLDER / "fields.txt").read_text().splitlines() == table.splitlines(), "run generate.py"

    # Kubernetes has a sample of each kind in which every field is set, in each encoding.
    client, expected = Client(cluster.members[0]), {}
    for path in source.glob("testdata/HEAD/*.pb"):
        sample = json.loads(path.with_suffix(".json").read_text())
        if "uid" in sample.get("metadata", {}):  # The others are only requests and responses.
            client.do("KV/Put", key=f"/registry/{path.stem}", value=path.read_bytes())
            expected[f"/registry/{path.stem}"] = comparable(sample)
    assert len(expected) > 150
    decoded = decoded_objects(cluster)
    for key, sample in expected.items():
        assert comparable(decoded[key]) == sample, key


def test_unknown_fields_and_kinds_appear_by_number(cluster):
    new = field(900, field(1, "text") + field(2, 0)) + field(901, "a") + field(901, "b") + field(902, "")
    shown = {900: {1: "text", 2: 0}, 901: ["a", "b"], 902: ""}
    body = field(1, field(1, "web")) + field(2, field(1, field(1, "data") + field(2, new)) + new)
    assert parse_yaml(decode(cluster, "Pod", body))["spec"] == {"volumes": [{"name": "data"} | shown]} | shown
    future = parse_yaml(decode(cluster, "Future", body))
    assert (future["metadata"], future[2]) == ({"name": "web"}, {1: {1: "data", 2: shown}} | shown)


def test_strings_keep_their_value_and_their_type(cluster):
    texts = ["".join(letters) for size in range(4) for letters in itertools.product("a1 \n\t-.:#\"'\\", repeat=size)]
    texts += (
        "No null ~ FALSE 0x1f -0b1 1_000 1.5e+3 -.inf 2030-01-01 << = *a &a !a [a] {a} |a >a %a @a ? é \033[2J".split()
    )
    body = b"".join(field(2, field(1, text) + field(2, text)) for text in texts)
    assert parse_yaml(decode(cluster, "ConfigMap", body))["data"] == {text: text for text in texts}


def test_hostile_objects_give_a_bounded_text(cluster):
    def nested(body, levels):
        for _ in range(levels):
            body = field(1, body)
        return field(900, body)

    assert decode(cluster, "Pod", nested(b"", 20_000)).count("\n") < 30
    for body in (
        nested("a" + "\n" * 200_000 + "a", 20),
        nested(field(1, field(1, 0) * 9000) * 15, 20),
        nested(b"\xff" * 1_400_000, 0),
    ):
        text = decode(cluster, "Pod", body)
        assert text.endswith("(the rest is not shown)\n") and len(text) < (4 << 20) + 100
    # Each field has the wrong wire type: a string, a time, a map and an inlined message.
    wrong = field(1, field(1, 5) + field(8, 6) + field(11, 7)) + field(2, field(1, field(2, 8)))
    pod = parse_yaml(decode(cluster, "Pod", wrong))
    assert pod["metadata"] == {"name": 5, "creationTimestamp": 6, "labels": {"": 7}}
    assert pod["spec"] == {"volumes": [{2: 8}]}
