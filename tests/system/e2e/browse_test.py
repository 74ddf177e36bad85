"""Tests kvd.v1.Browse, the service behind the console's views of keys, leases and locks."""

import base64
import itertools
import json
import os
import random

import pytest

from kvdtest.grpc_client import Connection, field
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
        yield from page.get("matches" if method == "search" else method, [])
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


def search(client, **fields):
    return [(base64.b64decode(each["key"]), int(each["mod_revision"])) for each in pages(client, "search", **fields)]


@pytest.mark.core
def test_a_search_finds_exactly_the_readable_keys_that_exist_or_are_deleted(root):
    seed = int(os.environ.get("KVD_SEED", os.environ.get("KVD_FIRST_SEED", 1)))
    draw = random.Random(seed)
    last = {}  # Key -> whether its last change deleted it, and the revision.
    for step in range(40):
        keys = sorted({bytes(draw.choices(b"\0/aAb\xff", k=draw.randint(1, 4))) for _ in range(100)})
        deletes = {key: key in last and not last[key][0] and draw.random() < 0.7 for key in keys}
        writes = [{"request_delete_range" if deletes[key] else "request_put": {"key": key}} for key in keys]
        revision = root.do("KV/Txn", success=writes).header.revision
        last.update({key: (deletes[key], revision) for key in keys})
        if step == 20:
            compacted = revision
    root.do("KV/Compact", revision=compacted)
    root.add_user("ann", (READ, "/", "0"), (READ, "a", "b"), (WRITE, "\0", "\0"))
    users = (root, b""), (root.login("ann"), (b"/", b"a"))
    for (user, readable), prefix, text, deleted in itertools.product(
        users, (b"", b"a", b"\xff"), (b"", b"Ab", b"\0\xff"), (False, True)
    ):
        expected = [
            (key, revision)
            for key, (gone, revision) in sorted(last.items())
            if key.startswith(readable) and key.startswith(prefix) and text.lower() in key.lower()
            if gone == deleted and (not gone or revision > compacted)
        ]
        assert search(user, prefix=prefix, text=text, deleted=deleted) == expected, f"KVD_SEED={seed}"


def test_a_search_without_matches_ends_its_page_after_bounded_work(root):
    put_all(root, [(f"k{number:04}", "") for number in range(9000)])
    revision = root.do("KV/DeleteRange", key="k", range_end="l").header.revision
    assert browse(root, "search", text=b"8999", deleted=True).keys() == {"next", "revision"}
    assert search(root, text=b"8999", deleted=True) == [(b"k8999", revision)]


def test_the_last_version_of_a_deleted_key_is_found_until_it_is_compacted(root):
    def last_version(revision):
        found = browse(root, "value", key=b"k", revision=revision, or_deleted=True)
        return found.get("code") or (base64.b64decode(found["value"]), int(found.get("delete_revision", 0)))

    for value in "old", "new":  # Revisions 2 to 5.
        root.do("KV/Put", key="k", value=value)
        root.do("KV/DeleteRange", key="k")
    not_found = 5
    assert browse(root, "value", key=b"k")["code"] == not_found
    assert [last_version(at) for at in (1, 2, 3, 4, 0)] == [
        not_found,
        (b"old", 0),
        (b"old", 3),
        (b"new", 0),
        (b"new", 5),
    ]
    root.do("KV/Compact", revision=4, physical=True)
    assert last_version(0) == (b"new", 5)
    root.do("KV/Compact", revision=5)
    assert last_version(0) == not_found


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
    spec = field(2, field(1, "nginx") + field(6, field(3, 80)))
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
            "apiVersion: v1\nkind: Pod\nmetadata:\n"
            '  creationTimestamp: "1970-01-02T00:00:00Z"\n  labels:\n    app: |-\n      a\n      b\n'
            "  name: web\n  namespace: shop\nspec:\n  containers:\n  - name: nginx\n    ports:\n    - containerPort: 80\n",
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


def test_new_leases_with_low_ids_do_not_hide_a_lock(root):
    """Otherwise a user could search for the hidden ID of the lock's lease."""
    root.do("Lease/LeaseGrant", TTL=600, ID=0xFFFFF)
    root.do("KV/Put", key="lock/fffff", value="", lease=0xFFFFF)
    path, login = "/etcdserverpb.Lease/LeaseGrant", [("token", root.token)]
    with Connection(root.member.endpoint) as connection:
        for first in range(1, 10_001, 100):
            grants = [field(1, 600) + field(2, lease) for lease in range(first, first + 100)]
            connection.send(b"".join(connection.request(path, grant, extra=login) for grant in grants))
            connection.await_ends(100)
    answer = browse(root, "locks")
    assert answer["incomplete"] and len(answer["locks"]) == 1
