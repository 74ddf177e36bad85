"""Tests kvd.v1.Browse, the service behind the console's views of keys, leases and locks."""

import base64
import json
import os
import random
import unittest

from cluster import Cluster
from json_client import JsonClient
from users import DENIED, READ, WRITE, Client, message


def put_all(client, pairs):
    pairs = list(pairs)
    for first in range(0, len(pairs), 128):
        puts = b"".join(message(f2=message(f2=message(*pair))) for pair in pairs[first:first + 128])
        with client.open("KV/Txn", puts) as connection:
            assert isinstance(connection.read_answer(), bytes)


def browse(client, method, **fields):
    fields = {name: base64.b64encode(value).decode() if isinstance(value, bytes) else value
              for name, value in fields.items()}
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


class BrowseTest(unittest.TestCase):
    def setUp(self):
        self.cluster = self.enterContext(Cluster(1, ["--bcrypt-cost=4"])).start()
        self.root = Client(self.cluster.members[0]).enable()

    def test_each_user_sees_the_tree_of_exactly_the_readable_keys(self):
        seed = int(os.environ.get("KVD_SEED", os.environ.get("KVD_FIRST_SEED", 1)))
        draw = random.Random(seed)

        def key(most):
            return bytes(draw.choices(b"\x01/0ab\xff", k=draw.randint(1, most)))

        store = {key(6): b"v" * draw.choice((0, 5, 2000)) for _ in range(1000)}
        put_all(self.root, store.items())
        for number in range(12):
            ranges = [sorted({key(3), key(3) + b"c"}) for _ in range(number % 4)]
            self.root.add_user(f"u{number}", (WRITE, "\0", "\0"))
            for role, (first, end) in enumerate(ranges):  # The ranges of different roles may overlap.
                self.root.add_user(f"r{number}-{role}", (READ, first, end))
                self.root.do("Auth/UserGrantRole", f"u{number}", f"r{number}-{role}")
            user = self.root.login(f"u{number}") if number else self.root
            readable = [k for k in sorted(store) if not number or any(first <= k < end for first, end in ranges)]
            for prefix in b"", b"/", b"a/", b"b", b"\xff":
                expected = {}
                for k in filter(lambda k: k.startswith(prefix), readable):
                    child = k[:k.find(b"/", len(prefix)) + 1 or None]
                    keys, size = expected.get(child, (0, 0))
                    expected[child] = keys + 1, size + len(k) + len(store[k])
                got = [(base64.b64decode(child["key"]), (int(child["keys"]), int(child["bytes"])))
                       for child in pages(user, "children", prefix=prefix)]
                self.assertEqual(got, list(expected.items()), f"KVD_SEED={seed}, user {number}, prefix {prefix}")

    def test_the_size_of_a_large_prefix_is_estimated_from_all_its_parts(self):
        store = {f"d/{number:05}": "v" * (10 if number < 15000 else 900) for number in range(20000)}
        put_all(self.root, store.items())
        child, = pages(self.root, "children")
        self.assertEqual((child["keys"], child["estimated"]), ("20000", True))
        self.assertAlmostEqual(int(child["bytes"]) / sum(7 + len(value) for value in store.values()), 1, delta=0.15)

    def test_values_are_decoded_without_loss(self):
        metadata = message("web", f3="shop", f8=message(86400), f11=message("app", "a\nb"))
        pod = b"k8s\0" + message(message("v1", "Pod"), message(metadata, message(f2=message("nginx", 80))))
        for value, form, text in (
                ('{"n":12345678901234567890123,"s":"\\\\\\",{","l":[ ]}', "JSON",
                 '{\n  "n": 12345678901234567890123,\n  "s": "\\\\\\",{",\n  "l": []\n}'),
                (pod, "KUBERNETES", 'apiVersion: v1\nkind: Pod\nmetadata:\n  name: web\n  namespace: shop\n'
                 '  creationTimestamp: 1970-01-02T00:00:00Z\n  labels:\n    app: "a\\nb"\n2:\n  2:\n    1: nginx\n    2: 80\n'),
                ("{no", "TEXT", None), (pod[:-1], None, None), (b"\xff", None, None)):
            self.root.do("KV/Put", "k", value)
            got = browse(self.root, "value", key=b"k")
            self.assertEqual((got.get("format"), got.get("decoded")), (form, text))
        self.assertEqual(browse(self.root, "value", key=b"k", revision=2)["format"], "JSON")
        self.root.do("KV/Put", "k", "[" * 500_000 + "]" * 500_000)
        self.assertTrue(browse(self.root, "value", key=b"k")["decoded"].endswith("(the rest is not shown)\n"))

    def test_leases_locks_and_values_of_other_users_are_hidden(self):
        self.root.add_user("ann", (READ, "a/", "a0"))
        for lease in range(1, 61):
            self.root.do("Lease/LeaseGrant", 600, lease)
        for key, lease in ("a/lock/2", 2), ("a/lock/1", 1), ("b/lock/3", 3), ("a/shared", 3):
            self.root.do("KV/Put", key, "", lease)
        ann = self.root.login("ann")
        self.assertEqual([int(lease["id"]) for lease in pages(self.root, "leases")], list(range(1, 61)))
        self.assertEqual([lease["id"] for lease in pages(ann, "leases")], ["1", "2"])
        self.assertEqual(len(list(pages(self.root, "locks"))), 2)
        lock, = pages(ann, "locks")
        self.assertEqual([candidate["lease"]["id"] for candidate in lock["candidates"]], ["2", "1"])
        self.assertEqual(browse(ann, "value", key=b"b/lock/3")["message"], DENIED)
        self.assertEqual(ann.ask("/kvd.v1.Admin/Activity"), DENIED)


if __name__ == "__main__":
    unittest.main()
