"""Users share the leases of a cluster, and cannot disturb each other through them."""

import json

import pytest

from kvdtest.grpc_client import Connection
from kvdtest.protos import etcd
from kvdtest.users import DENIED, READ, READWRITE, Client

ROOT, ANN = "--user=root:root-password", "--user=ann:ann-password"


@pytest.fixture
def root(new_cluster):
    client = Client(new_cluster(1, ["--bcrypt-cost=4"]).start().members[0])
    for name in "ann", "bob":
        client.add_user(name, (READWRITE, f"{name}/", f"{name}0"), (READWRITE, "both/", "both0"))
    return client.enable()


def grant(client, key=None, **fields):
    lease = client.do("Lease/LeaseGrant", TTL=3600, **fields).ID
    if key:
        client.do("KV/Put", key=key, lease=lease)
    return lease


def grant_many(client, count):
    path, request = "/etcdserverpb.Lease/LeaseGrant", etcd.LeaseGrantRequest(TTL=3600)
    with Connection(client.member.endpoint) as link:
        for _ in range(count // 500):
            link.send(b"".join(link.request(path, request, extra=[("token", client.token)]) for _ in range(500)))
            link.await_ends(500)


def listed(client):
    return sorted(lease.ID for lease in client.do("Lease/LeaseLeases").leases)


def test_a_user_can_neither_guess_nor_list_the_leases_of_others(root):
    root.do("Auth/AuthDisable")
    nobody = Client(root.member)
    without_owner = [grant(nobody, key) for key in ("ann/old", "bob/old", None)]
    nobody.do("Auth/AuthEnable")
    root, ann, bob = (nobody.login(name) for name in ("root", "ann", "bob"))
    of_ann = [grant(ann) for _ in range(100)]
    assert all({lease >> bit & 1 for lease in of_ann} == {0, 1} for bit in range(63)) and min(of_ann) > 0
    of_bob = [grant(bob), grant(bob, "bob/key", ID=-5)]
    assert listed(ann) == sorted([*of_ann, without_owner[0]])
    assert listed(bob) == sorted([*of_bob, without_owner[1]])
    assert listed(root) == sorted(without_owner + of_ann + of_bob)
    in_console = {lease.id: lease.owner for lease in bob.do("/kvd.v1.Browse/Leases").leases}
    assert in_console == {**dict.fromkeys(of_bob, b"bob"), without_owner[1]: b""}
    revoked = root.member.cluster.kvctl(ROOT, "lease", "revoke", "--owner=bob")
    assert "no owner (currently 3)" in revoked.stderr


def test_users_share_a_lease_and_a_lock_names_its_owner(root):
    ann, bob = root.login("ann"), root.login("bob")
    grant(bob, ID=7)
    bob.do("/v3lockpb.Lock/Lock", name="both/lock", lease=7)
    assert "\nUser:    bob\n" in root.member.cluster.kvctl(ANN, "lock", "both/lock", "--holder").stdout
    ann.do("KV/Put", key="both/key", lease=7)
    assert ann.do("Lease/LeaseKeepAlive", ID=7).TTL == 3600
    assert (listed(ann), listed(bob)) == ([], [7])
    ann.do("Lease/LeaseRevoke", ID=7)


def test_root_lists_and_revokes_the_leases_of_a_deleted_user(root):
    kvctl, ann = root.member.cluster.kvctl, root.login("ann")
    grant_many(ann, 10_500)  # More than one page.
    grant(ann, "ann/key")
    root.add_user("eve", (READ, "k"))
    kept = grant(root.login("eve"))  # The limit for readers does not count ann's leases.
    assert DENIED in kvctl(ANN, "lease", "revoke", "--owner=eve", check=False).stderr
    ids = [f"{lease:016x}" for lease in listed(ann)]
    root.do("Auth/UserDelete", name="ann")
    assert kvctl(ROOT, "lease", "owners").stdout == " LEASES  OWNER\n  10501  ann\n      1  eve\n"
    assert kvctl(ROOT, "lease", "list", "--owner", "ann").stdout.splitlines() == ["found 10501 leases", *ids]
    assert kvctl(ROOT, "lease", "revoke", "--owner", "ann").stdout == "revoked 10501 leases of user ann\n"
    assert listed(root) == [kept] and not root.do("KV/Range", key="ann/key").kvs
    assert json.loads(kvctl(ROOT, "lease", "owners", "-w", "json").stdout) == {"owner": "eve", "leases": 1}


@pytest.mark.long
@pytest.mark.hostile
def test_a_flood_of_leases_ends_at_the_share_and_stays_out_of_the_log(root):
    ann, nobody = root.login("ann"), Client(root.member)
    grant_many(ann, 500_500)
    assert "user ann owns 500000, and its share is 500000;" in ann.ask("Lease/LeaseGrant", TTL=60)
    before = ann.do("Maintenance/Status").raftIndex
    grant_many(ann, 5000)
    assert ann.do("Maintenance/Status").raftIndex < before + 1000
    grant(nobody.login("bob"))
    grant(nobody.login("root"))
