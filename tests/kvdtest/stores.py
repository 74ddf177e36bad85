"""Random stores on a real etcd, and the questions by which two stores are compared.

All requests use the JSON API, which etcd 3.4 to 3.7 and kvd have in common.
"""

import json
import random
import subprocess

from kvdtest.cluster import Cluster, await_condition
from kvdtest.environment import BIN, TIMEOUT
from kvdtest.json_client import JsonClient, b64

VERSIONS = ["3.4", "3.5", "3.6", "3.7"]
PASSWORD = "secret"  # Every user has this password.
EVERYTHING = {"key": "AA==", "range_end": "AA=="}
QUICK_ELECTION = ["--heartbeat-interval=10", "--election-timeout=100"]


def run(*command, check=True, **options):
    done = subprocess.run(list(map(str, command)), capture_output=True, text=True, timeout=TIMEOUT, **options)
    assert not check or done.returncode == 0, f"{command} exited {done.returncode}: {done.stderr}"
    return done


def snapshot(*arguments, **options):
    return run(BIN / "kvctl", "snapshot", *arguments, **options)


def files_below(folder):
    return {path: path.is_file() and path.read_bytes() for path in folder.rglob("*")}


def single(program=None):
    """A cluster of one member that is not started yet: of kvd, or of this etcd."""
    cluster = Cluster(1, flags=[*QUICK_ELECTION, "--bcrypt-cost=4"])
    cluster.program = program or cluster.program
    return cluster


class Store:
    """A client of one member, which may still be starting. It logs in as root if that is possible."""

    def __init__(self, member):
        self.endpoint = member.endpoint
        self.token = None
        self.connection = JsonClient(self.endpoint)
        await_condition(f"{member.name} to serve", self.serves)

    def serves(self):
        try:
            self.token = self.log_in("root")
            return "header" in self.ask("kv/range", key=b64("x"))
        except OSError:
            self.connection.close()
            return False

    def log_in(self, name):
        return self.ask("auth/authenticate", token="", name=name, password=PASSWORD).get("token")

    def headers(self, token=None):
        token = self.token if token is None else token
        return {"Authorization": token} if token else {}

    def ask(self, path, token=None, **fields):
        """Returns the response, or {"error": text}."""
        response = self.connection.ask("/v3/" + path, fields, headers=self.headers(token))
        body = json.loads(response.read())
        return body if response.status == 200 else {"error": body["message"]}

    def call(self, path, **fields):
        response = self.ask(path, **fields)
        assert "error" not in response, f"{path} {fields}: {response}"
        return response

    def revision(self):
        return int(self.call("kv/range", key=b64("x"))["header"]["revision"])

    def flags(self):
        """For kvctl."""
        return [f"--user=root:{PASSWORD}"] if self.token else []

    def save(self, file):
        snapshot("save", file, f"--endpoints={self.endpoint}", *self.flags())
        return file

    def events(self, first, last):
        """The events from revision `first` to `last`, or the compacted revision if that is above `first`."""
        events = []
        with JsonClient(self.endpoint) as connection:
            request = {"create_request": {**EVERYTHING, "start_revision": first, "prev_kv": True}}
            stream = connection.ask("/v3/watch", request, headers=self.headers())
            while not events or int(events[-1]["kv"]["mod_revision"]) < last:
                result = json.loads(stream.readline())["result"]
                if result.get("canceled"):
                    return {"compacted": result["compact_revision"]}
                events += result.get("events", [])
        return events


class RandomChanges:
    """Changes a store at random. Some values are large enough for kvd to store them apart, some for
    pages of several blocks. Some keys change often enough to get milestones."""

    def __init__(self, store, seed):
        self.store = store
        self.random = random.Random(seed)
        self.keys = [
            b"/" + self.random.randbytes(self.random.choice([1, 2, 20])) for _ in range(self.random.choice([3, 40]))
        ]
        self.keys += [b"a", b"a\0", b"a\0\xff", b"b/1", b"b/2", b"\xff\xff"]
        self.keys = list(dict.fromkeys(self.keys))  # A transaction must not name a key twice.
        self.leases = []
        self.compacted = 0
        self.compacts = self.random.random() < 0.7

    def put(self, key):
        size = self.random.choices([0, 8, 200, 1023, 1024, 9000], [2, 20, 4, 1, 1, 1])[0]
        value = (self.random.randbytes(8) * (size // 8 + 1))[:size]
        lease = self.random.choice(self.leases) if self.leases and self.random.random() < 0.3 else 0
        return {"key": b64(key), "value": b64(value), "lease": lease}

    def transaction(self):
        keys = self.random.sample(self.keys, self.random.randint(1, 8))
        operations = [
            {"request_put": self.put(key)}
            if self.random.random() < 0.7
            else {"request_delete_range": {"key": b64(key)}}
            for key in keys
        ]
        self.store.call("kv/txn", success=operations)

    def step(self):
        call, chance, key = self.store.call, self.random.random(), self.random.choice(self.keys)
        if chance < 0.35:
            call("kv/put", **self.put(key))
        elif chance < 0.6:
            call("kv/put", **self.put(b"a"))
        elif chance < 0.8:
            self.transaction()
        elif chance < 0.86:
            call("kv/deleterange", key=b64(key))
        elif chance < 0.88:
            call("kv/deleterange", key=b64(key), range_end=b64(self.random.choice(self.keys)))
        elif chance < 0.94:
            lease = self.random.choice([1, -1]) * self.random.randrange(1, 2**63)
            call("lease/grant", ID=lease, TTL=self.random.choice([3600, 86400, 9_000_000_000]))
            self.leases.append(lease)
        elif chance < 0.97 and self.leases:
            call("lease/revoke", ID=self.leases.pop(self.random.randrange(len(self.leases))))
        elif self.compacts:
            self.compact()

    def compact(self):
        revision = self.store.revision()
        if revision > max(self.compacted, 1):
            self.compacted = self.random.choice([revision, self.random.randint(max(self.compacted, 1) + 1, revision)])
            self.store.call("kv/compaction", revision=self.compacted, physical=True)

    def add_users(self, enable):
        call = self.store.call
        roles = [f"role{number}" for number in range(3)]
        for role in ["root", *roles]:
            call("auth/role/add", name=role)
        for _ in range(6):
            first, last = sorted(self.random.sample(self.keys, 2))
            end = self.random.choice([b"", b"\0", last + b"\0"])
            call(
                "auth/role/grant",
                name=self.random.choice(roles),
                perm={
                    "permType": self.random.choice(["READ", "WRITE", "READWRITE"]),
                    "key": b64(first),
                    "range_end": b64(end),
                },
            )
        for name in "root", "alice", "bob":
            call("auth/user/add", name=name, password=PASSWORD)
            for role in ["root"] if name == "root" else self.random.sample(roles, self.random.randint(0, 3)):
                call("auth/user/grant", user=name, role=role)
        call("auth/user/add", name="certificate", options={"no_password": True})
        if enable:
            call("auth/enable")
            self.store.token = self.store.log_in("root")


def fill(store, seed, steps=None):
    writer = RandomChanges(store, seed)
    for _ in range(writer.random.choice([0, 5, 60, 60, 150, 150]) if steps is None else steps):
        writer.step()
    if steps is not None or writer.random.random() < 0.5:
        writer.add_users(enable=steps is not None or writer.random.random() < 0.7)
    return writer


def answers(store):
    """Returns the store's answers to many requests, by request. They do not depend on the program: a
    copy of the store must give the same ones."""
    found = {}

    def ask(path, token=None, label="", **fields):
        response = store.ask(path, token, **fields)
        if "header" in response:
            response["header"] = response["header"].get("revision") if path == "kv/range" else None
        found[f"{label}{path} {json.dumps(fields, sort_keys=True)}"] = response
        return response

    revision = store.revision()
    readable = [at for at in range(1, revision + 2) if "error" not in ask("kv/range", **EVERYTHING, revision=at)]
    keys = [pair["key"] for pair in ask("kv/range", **EVERYTHING).get("kvs", [])]
    for at in readable[::7]:
        ask("kv/range", key=b64("a"), revision=at)
        ask("kv/range", key=b64("/"), range_end=b64("b"), revision=at, count_only=True)
    # The releases of etcd differ in whether a deletion at the compacted revision is kept. So only a
    # watch from the next revision has the same events in all of them.
    for first in sorted({readable[0] - 1, readable[0] + 1, (readable[0] + 1 + revision) // 2} - {0, readable[0]}):
        if first <= revision:
            found[f"watch {first}"] = store.events(first, revision)

    leases = store.call("lease/leases").get("leases", [])
    found["leases"] = sorted(lease["ID"] for lease in leases)
    for lease in found["leases"]:
        response = ask("lease/timetolive", ID=lease, keys=True)
        response["TTL"] = int(response["grantedTTL"]) - int(response["TTL"]) < 1000
        response["keys"] = sorted(response.get("keys", []))

    found["authentication"] = store.token is not None
    for role in ask("auth/role/list").get("roles", []):
        if role != "root":  # The releases of etcd differ in what they list for it.
            ask("auth/role/get", role=role).get("perm", []).sort(key=lambda each: json.dumps(each, sort_keys=True))
    for name in ask("auth/user/list").get("users", []):
        ask("auth/user/get", name=name)
        token = store.log_in(name)
        found[f"login {name}"] = token is not None
        for key in keys[:8] if token else []:
            ask("kv/range", token, label=f"{name}: ", key=key, keys_only=True, count_only=True)
    return found


def assert_same(actual, expected, what):
    for request in sorted(actual.keys() | expected.keys()):
        assert actual.get(request) == expected.get(request), (
            f"{what} differs in {request}:\n  {str(actual.get(request))[:3000]}\ninstead of\n  {str(expected.get(request))[:3000]}"
        )
