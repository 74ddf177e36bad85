"""A client that writes the data for the tests and pictures of the console."""

import base64
import gzip
import json

from kvdtest.environment import ROOT
from kvdtest.json_client import JsonClient, b64

WIDE, NARROW = 1280, 360
POD = "/registry/pods/app1/r1-kvd-0"  # One of the objects of Client.put_kubernetes_objects().


def prefix_range(prefix):
    return {"key": b64(prefix), "range_end": b64(prefix[:-1] + chr(ord(prefix[-1]) + 1))}


class Client(JsonClient):
    """A client of the JSON API with its own address and login. All passwords are "secret"."""

    def __init__(self, member, user=None, address="127.0.0.1"):
        super().__init__(member.endpoint)
        self.source_address = (address, 0)
        self.login = {}
        if user:
            self.log_in(user)

    def ask(self, path, body):
        return super().ask(path, body, headers=self.login)

    def log_in(self, user):
        self.login = {"Authorization": self.call("auth/authenticate", name=user, password="secret")["token"]}

    def put(self, key, value="", **fields):
        """Returns the revision."""
        return self.call("kv/put", key=b64(key), value=b64(value), **fields)["header"]["revision"]

    def get(self, key):
        """Returns the value and the lease, or None."""
        for found in self.call("kv/range", key=b64(key)).get("kvs", []):
            return base64.b64decode(found.get("value", "")), int(found.get("lease", 0))
        return None

    def put_many(self, keys, value):
        puts = [{"request_put": {"key": b64(key), "value": b64(value)}} for key in keys]
        for start in range(0, len(puts), 100):
            self.call("kv/txn", success=puts[start : start + 100])

    def put_kubernetes_objects(self):
        """Writes objects from the store of a real Kubernetes cluster, and returns their keys."""
        with gzip.open(ROOT / "tests/kvdtest/kubernetes-objects.jsonl.gz") as lines:
            objects = [json.loads(line) for line in lines]
        self.call("kv/txn", success=[{"request_put": each} for each in objects])
        return [base64.b64decode(each["key"]).decode() for each in objects]

    def campaign(self, name, value, **lease):
        """Joins the queue of a lock or election, as etcd's client library does."""
        lease_id = self.call("lease/grant", **lease)["ID"]
        self.put(f"{name}/{int(lease_id):x}", value, lease=lease_id)

    def enable_users(self, prefixes_by_user):
        """Adds these users and root, and continues as root."""
        for user, prefixes in {"root": [], **prefixes_by_user}.items():
            self.call("auth/user/add", name=user, password="secret")
            self.call("auth/role/add", name=user)
            self.call("auth/user/grant", user=user, role=user)
            for prefix in prefixes:
                self.call("auth/role/grant", name=user, perm={"permType": "READWRITE", **prefix_range(prefix)})
        self.call("auth/enable")
        self.log_in("root")
