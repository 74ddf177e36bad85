"""Tests kvd.v1.Browse, the service behind the console's views of keys, leases and locks."""

import base64
import json
import os
import random

import pytest

from kvdtest.grpc_client import field
from kvdtest.json_client import JsonClient
from kvdtest.users import DENIED, READ, WRITE, Client


@pytest.fixture
def root(new_cluster):
    return Client(new_cluster(1, ["--bcrypt-cost=4"]).start().members[0]).enable()


def put_all(client, pairs):
    pairs = list(pairs)
    for first in range(0, len(pairs), 128):
        puts = [{"request_put": {"key": key, "value": value}} for key, value in pairs[first : first + 128]]
        client.do("KV/Txn", success=puts)


def browse(client, method, **fields):
    fields = {
        name: base64.b64encode(value).decode() if isinstance(value, bytes) else value for name, value in fields.items()
    }
    with JsonClient(client.member.endpoint) as http:
        return json.load(http.ask(f"/v3/kvd/browse/{method}", fields, headers={"Authorization": client.token or ""}))


def pages(client, method, **fields):
    while True:
        page = browse(client, method, **fields)
        assert "code" not in page, page
        yield from page.get(method, [])
        if "next" not in page:
            return
        fields["from"] = page["next"]


@pytest.mark.core
def test_each_user_sees_the_tree_of_exactly_the_readable_keys(root):
    seed = int(os.environ.get("KVD_SEED", os.environ.get("KVD_FIRST_SEED", 1)))
    draw = random.Random(seed)

    def key(most):
        return bytes(draw.choices(b"\x01/0ab\xff", k=draw.randint(1, most)))

    store = {key(6): b"v" * draw.choice((0, 5, 2000)) for _ in range(1000)}
    put_all(root, store.items())
    for number in range(12):
        ranges = [sorted({key(3), key(3) + b"c"}) for _ in range(number % 4)]
        root.add_user(f"u{number}", (WRITE, "\0", "\0"))
        for role, (first, end) in enumerate(ranges):  # The ranges of different roles may overlap.
            root.add_user(f"r{number}-{role}", (READ, first, end))
            root.do("Auth/UserGrantRole", user=f"u{number}", role=f"r{number}-{role}")
        user = root.login(f"u{number}") if number else root
        readable = [k for k in sorted(store) if not number or any(first <= k < end for first, end in ranges)]
        for prefix in b"", b"/", b"a/", b"b", b"\xff":
            expected = {}
            for k in filter(lambda k: k.startswith(prefix), readable):
                child = k[: k.find(b"/", len(prefix)) + 1 or None]
                keys, size = expected.get(child, (0, 0))
                expected[child] = keys + 1, size + len(k) + len(store[k])
            got = [
                (base64.b64decode(child["key"]), (int(child["keys"]), int(child["bytes"])))
                for child in pages(user, "children", prefix=prefix)
            ]
            assert got == list(expected.items()), f"KVD_SEED={seed}, user {number}, prefix {prefix}"


def test_the_size_of_a_large_prefix_is_estimated_from_all_its_parts(root):
    store = {f"d/{number:05}": "v" * (10 if number < 15000 else 900) for number in range(20000)}
    put_all(root, store.items())
    (child,) = pages(root, "children")
    assert (child["keys"], child["estimated"]) == ("20000", True)
    assert int(child["bytes"]) / sum(7 + len(value) for value in store.values()) == pytest.approx(1, abs=0.15)


@pytest.mark.core
def test_values_are_decoded_without_loss(root):
    # proto/ does not have the messages of Kubernetes.
    metadata = (
        field(1, "web") + field(3, "shop") + field(8, field(1, 86400)) + field(11, field(1, "app") + field(2, "a\nb"))
    )
    spec = field(2, field(1, "nginx") + field(2, 80))
    pod = b"k8s\0" + field(1, field(1, "v1") + field(2, "Pod")) + field(2, field(1, metadata) + field(2, spec))
    for value, form, text in (
        (
            '{"n":12345678901234567890123,"s":"\\\\\\",{","l":[ ]}',
            "JSON",
            '{\n  "n": 12345678901234567890123,\n  "s": "\\\\\\",{",\n  "l": []\n}',
        ),
        (
            pod,
            "KUBERNETES",
            "apiVersion: v1\nkind: Pod\nmetadata:\n  name: web\n  namespace: shop\n"
            '  creationTimestamp: 1970-01-02T00:00:00Z\n  labels:\n    app: "a\\nb"\n2:\n  2:\n    1: nginx\n    2: 80\n',
        ),
        ("{no", "TEXT", None),
        (pod[:-1], None, None),
        (b"\xff", None, None),
    ):
        root.do("KV/Put", key="k", value=value)
        got = browse(root, "value", key=b"k")
        assert (got.get("format"), got.get("decoded")) == (form, text)
    assert browse(root, "value", key=b"k", revision=2)["format"] == "JSON"
    root.do("KV/Put", key="k", value="[" * 500_000 + "]" * 500_000)
    assert browse(root, "value", key=b"k")["decoded"].endswith("(the rest is not shown)\n")


@pytest.mark.core
def test_leases_locks_and_values_of_other_users_are_hidden(root):
    root.add_user("ann", (READ, "a/", "a0"))
    for lease in range(1, 61):
        root.do("Lease/LeaseGrant", TTL=600, ID=lease)
    for key, lease in ("a/lock/2", 2), ("a/lock/1", 1), ("b/lock/3", 3), ("a/shared", 3):
        root.do("KV/Put", key=key, value="", lease=lease)
    ann = root.login("ann")
    assert [int(lease["id"]) for lease in pages(root, "leases")] == list(range(1, 61))
    assert [lease["id"] for lease in pages(ann, "leases")] == ["1", "2"]
    assert len(list(pages(root, "locks"))) == 2
    (lock,) = pages(ann, "locks")
    assert [candidate["lease"]["id"] for candidate in lock["candidates"]] == ["2", "1"]
    assert browse(ann, "value", key=b"b/lock/3")["message"] == DENIED
    assert ann.ask("/kvd.v1.Admin/Activity") == DENIED
