"""Clients that send every kind of request to a cluster whose members restart, and check the answers.

The cluster has authentication. All JSON requests use one token, so each release must accept it.
"""

import collections
import contextlib
import functools
import http.client
import itertools
import json
import re
import threading
import time

from kvdtest.cluster import await_condition
from kvdtest.json_client import JsonClient, b64
from kvdtest.load import Load
from kvdtest.stores import EVERYTHING, PASSWORD

PAUSE = 0.1  # Between the steps of a client, in seconds. It leaves processor time to the members.
CONNECTION_ERRORS = (OSError, http.client.HTTPException, json.JSONDecodeError)
UNAVAILABLE = (1, 4, 14)  # The gRPC codes CANCELLED, DEADLINE_EXCEEDED and UNAVAILABLE.
# Locks and elections give these errors the code UNKNOWN.
UNAVAILABLE_TEXT = re.compile("etcdserver: (request timed out|no leader|leader changed|server stopped)")


class Interrupted(Exception):
    """The request met a restart or an election. It may have had its effect."""


def revision_of(response):
    return int(response["header"]["revision"])


class Workload:
    """Runs each client in a thread of its own, at one of the first members after the other."""

    def __init__(self, cluster, token):
        self.cluster, self.members, self.token = cluster, list(cluster.members), token
        self.numbers = itertools.count(1)
        self.steps = collections.Counter()  # Successful ones, by client and member.
        self.acknowledged = set()  # Events that must exist: (revision, key, value); None is a deletion.
        self.events = {member: [] for member in self.members}  # What the watcher at each member has seen.
        self.holders = {"lock": threading.Lock(), "election": threading.Lock()}
        self.kept_lease = self.call(self.members[0], "lease/grant", TTL=600)["ID"]
        self.put(self.members[0], "kept", lease=self.kept_lease)
        self.kvctl(self.members[0], "put", "kept for a day", "value", "--ttl=86400")
        self.clients = [self.keys, self.grpc, self.leases, self.ttls, self.lock, self.election]
        self.clients += [self.users, self.maintenance]
        rivals = [self.lock, self.election]
        self.requests = self.start((client, self.members) for client in self.clients + rivals)
        self.watches = self.start((self.watch, [member]) for member in self.members)

    def start(self, clients):
        steps = (functools.partial(self.step, client, itertools.cycle(members)) for client, members in clients)
        return Load(*steps, cluster=self.cluster, pause=PAUSE)

    def step(self, client, members, _number):
        with contextlib.suppress(Interrupted, *CONNECTION_ERRORS):
            client(member := next(members))
            self.steps[client, member] += 1

    def await_condition(self, what, condition):
        await_condition(what, lambda: self.requests.check() or self.watches.check() or condition())

    def await_progress(self):
        """Waits until each client has finished another step at each member."""
        before = self.steps.copy()
        for client, member in itertools.product(self.clients, self.members):
            self.await_condition(
                f"the client {client.__name__} at {member.name}",
                lambda: self.steps[client, member] > before[client, member],
            )

    def finish(self):
        """Stops the clients, and checks the history. Returns the last response to a range of all keys."""
        self.requests.finish()
        first = self.members[0]
        self.await_condition(
            "the short leases to expire",
            lambda: "kvs" not in self.call(first, "kv/range", key=b64("expiring/"), range_end=b64("expiring0")),
        )
        last = self.call(first, "kv/range", **EVERYTHING)
        revision = revision_of(last)
        self.await_condition("the watchers", lambda: all(self.watched(member) >= revision for member in self.members))
        history = [event for event in self.events[first] if event[0] <= revision]
        for member, events in self.events.items():
            assert events[: len(history)] == history, f"the watchers at {first.name} and {member.name} differ"
        assert len(set(history)) == len(history), "an event came twice"
        assert [at for at, _ in itertools.groupby(event[0] for event in history)] == list(range(2, revision + 1))
        assert self.acknowledged <= set(history), f"lost: {self.acknowledged - set(history)}"
        replayed = {key: value for _, key, value in history}
        assert {pair["key"]: pair.get("value", "") for pair in last["kvs"]} == {
            key: value for key, value in replayed.items() if value is not None
        }
        assert replayed[b64("kept")] is not None, "a lease that was renewed has ended"
        return last

    # Requests.

    def call(self, member, path, **fields):
        with JsonClient(member.endpoint) as client:
            response = client.ask("/v3/" + path, fields, headers={"Authorization": self.token})
            body = json.loads(response.readline())
        if response.status == 200 and "error" not in body:
            return body.get("result", body)
        error = body.get("error", body)
        assert error["code"] in UNAVAILABLE or UNAVAILABLE_TEXT.match(error["message"]), f"{path} {fields}: {error}"
        raise Interrupted

    def insist(self, path, **fields):
        """Repeats a request that does no harm twice, at one member after the other."""
        for member in itertools.cycle(self.members):
            try:
                return self.call(member, path, **fields)
            except (Interrupted, *CONNECTION_ERRORS):
                assert not self.cluster.closed
                time.sleep(PAUSE)

    def put(self, member, key, **fields):
        key, value = b64(key), b64(f"value {next(self.numbers)}")
        revision = revision_of(self.call(member, "kv/put", key=key, value=value, **fields))
        self.acknowledged.add((revision, key, value))
        return revision, key, value

    def kvctl(self, member, *arguments):
        done = self.cluster.kvctl(*arguments, endpoints=member.endpoint, check=False)
        if done.returncode != 0:
            raise Interrupted
        return done.stdout

    def watched(self, member):
        return self.events[member][-1][0] if self.events[member] else 1

    # The clients. Each call is one step.

    def watch(self, member):
        request = {"create_request": {**EVERYTHING, "start_revision": self.watched(member) + 1}}
        with JsonClient(member.endpoint) as client:
            for line in client.ask("/v3/watch", request, headers={"Authorization": self.token}):
                result = json.loads(line).get("result", {})
                assert "compact_revision" not in result, result
                self.events[member] += [
                    (
                        int(event["kv"]["mod_revision"]),
                        event["kv"]["key"],
                        None if event.get("type") == "DELETE" else event["kv"].get("value", ""),
                    )
                    for event in result.get("events", [])
                ]

    def keys(self, member):
        number = next(self.numbers)
        revision, key, value = self.put(member, f"keys/{number}")
        assert self.insist("kv/range", key=key)["kvs"][0]["value"] == value
        large = b64(f"{number:8}" * 200)  # It is stored apart.
        moved = self.call(
            member,
            "kv/txn",
            compare=[{"key": key, "target": "MOD", "mod_revision": revision}],
            success=[
                {"request_delete_range": {"key": key}},
                {"request_put": {"key": b64(f"moved/{number}"), "value": large}},
            ],
        )
        assert moved["succeeded"]
        self.acknowledged |= {(revision_of(moved), key, None), (revision_of(moved), b64(f"moved/{number}"), large)}
        if number % 4 != 0:
            deleted = self.call(member, "kv/deleterange", key=b64(f"moved/{number}"))
            self.acknowledged.add((revision_of(deleted), b64(f"moved/{number}"), None))

    def grpc(self, member):
        key = f"grpc/{next(self.numbers)}"
        revision = revision_of(json.loads(self.kvctl(member, "put", key, "value", "-w", "json")))
        self.acknowledged.add((revision, b64(key), b64("value")))
        assert self.kvctl(member, "get", key) == "value"

    def leases(self, member):
        assert self.call(member, "lease/keepalive", ID=self.kept_lease)["TTL"] == "600"
        lease = self.call(member, "lease/grant", TTL=600)["ID"]
        _, key, _ = self.put(member, f"leased/{lease}", lease=lease)
        assert self.insist("lease/timetolive", ID=lease, keys=True)["keys"] == [key]
        self.acknowledged.add((revision_of(self.call(member, "lease/revoke", ID=lease)), key, None))
        short = self.call(member, "lease/grant", TTL=2)["ID"]
        try:
            self.kvctl(member, "put", f"expiring/{short}", "", f"--lease={int(short):x}")
        except Interrupted:
            pass  # The lease may have expired already.

    def ttls(self, member):
        self.kvctl(member, "put", f"expiring/ttl {next(self.numbers)}", "", "--ttl=2")
        assert 80000 < int(self.kvctl(member, "ttl", "kept for a day")) <= 86400 * 1.05

    def hold(self, member, kind, acquire, use):
        """Checks that no two clients hold the lock or lead the election at the same time."""
        lease = self.call(member, "lease/grant", TTL=600)["ID"]
        try:
            held = self.call(member, acquire, name=b64(kind), lease=lease)
            assert self.holders[kind].acquire(blocking=False), f"the {kind} has two holders"
            try:
                release, fields = use(held)
            finally:
                self.holders[kind].release()
            self.call(member, release, **fields)
        finally:
            self.revoke(lease)

    def revoke(self, lease):
        try:
            self.insist("lease/revoke", ID=lease)
        except AssertionError as error:
            assert "lease not found" in str(error), error  # An interrupted attempt has revoked it.

    def lock(self, member):
        def use(held):
            self.put(member, "guarded")
            return "lock/unlock", {"key": held["key"]}

        self.hold(member, "lock", "lock/lock", use)

    def election(self, member):
        def use(held):
            self.call(member, "election/proclaim", leader=held["leader"], value=b64(member.name))
            assert self.insist("election/leader", name=b64("election"))["kv"]["value"] == b64(member.name)
            return "election/resign", {"leader": held["leader"]}

        self.hold(member, "election", "election/campaign", use)

    def users(self, member):
        name = f"user{next(self.numbers)}"
        self.call(member, "auth/role/add", name=name)
        self.call(member, "auth/role/grant", name=name, perm={"permType": "READ", "key": b64(name)})
        self.call(member, "auth/user/add", name=name, password=PASSWORD)
        self.call(member, "auth/user/grant", user=name, role=name)
        assert self.insist("auth/authenticate", name=name, password=PASSWORD)["token"]
        assert self.insist("auth/user/get", name=name)["roles"] == [name]
        self.call(member, "auth/user/delete", name=name)
        self.call(member, "auth/role/delete", role=name)

    def maintenance(self, member):
        self.kvctl(member, "snapshot", "save", member.folder / "snapshot.db")
        self.call(member, "cluster/member/list", linearizable=True)
        self.call(member, "maintenance/hashkv")
        try:
            self.call(member, "kv/compaction", revision=min(map(self.watched, self.members)))
        except AssertionError as error:
            assert "has been compacted" in str(error), error  # Another client was first.
