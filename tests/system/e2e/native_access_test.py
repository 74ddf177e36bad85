"""Tests who may use sessions, increments, leases and locks, and what the metrics and the audit log record of them."""

import json

import pytest

from kvdtest.cluster import Cluster, await_condition
from kvdtest.metrics import metric
from kvdtest.native import HOUR, KV, SESSION_EXPIRED, acquire, contents, grant, new_write_id, rejected, result_of
from kvdtest.stores import QUICK_ELECTION, single
from kvdtest.users import READ, READWRITE, WRITE, Client

DENIED = rejected("PERMISSION_DENIED")


@pytest.fixture(scope="module")
def root():
    with Cluster(1, [*QUICK_ELECTION, "--bcrypt-cost=4"]) as cluster:
        cluster.flags.append(f"--audit-log={cluster.folder}/audit.log")
        yield Client(cluster.start().members[0]).enable()


def add_user(root, name, *permissions):
    """Adds a user who may read and write the keys under its name, and returns its client."""
    root.add_user(name, (READWRITE, f"{name}/", f"{name}0"), *permissions)
    return root.login(name)


def test_a_session_serves_only_the_user_who_opened_it(root):
    ann, bob = (add_user(root, name, (READWRITE, "shared")) for name in ("ann", "bob"))
    write_id = new_write_id(ann)
    first = ann.do(KV + "Increment", key="shared", write_id=write_id)
    for other in bob, root:
        for sequence in 1, 2:
            borrowed = {**write_id, "sequence": sequence}
            assert result_of(other, "Increment", key="shared", write_id=borrowed) == SESSION_EXPIRED
    # A member that turns an attempt away looks for an earlier result, but not in another user's session.
    own = {"key": "ann/counter", "write_id": new_write_id(ann)}
    ann.do(KV + "Increment", **own)
    assert result_of(bob, "Increment", **own) == DENIED
    assert root.login("ann").do(KV + "Increment", key="shared", write_id=write_id) == first
    assert contents(root, "shared") == {"shared": "1"}


def test_a_retry_gets_its_result_after_a_new_login_and_after_losing_the_permission(root):
    cat = add_user(root, "cat")
    write = {"key": "cat/counter", "write_id": new_write_id(cat)}
    first = cat.do(KV + "Increment", **write)
    root.do("Auth/UserChangePassword", name="cat", password="another-password")
    assert result_of(cat, "Increment", **write) == rejected("TOKEN_INVALID")
    assert result_of(Client(root.member), "Increment", **write) == rejected("CREDENTIALS_MISSING")
    cat = root.login("cat", "another-password")
    assert cat.do(KV + "Increment", **write) == first
    root.do("Auth/UserRevokeRole", name="cat", role="cat")
    assert cat.do(KV + "Increment", **write) == first
    assert result_of(cat, "Increment", key="cat/counter", write_id={**write["write_id"], "sequence": 2}) == DENIED


def test_a_new_user_does_not_inherit_the_sessions_of_a_deleted_one(root):
    write = {"key": "dan/counter", "write_id": new_write_id(dan := add_user(root, "dan"))}
    dan.do(KV + "Increment", **write)
    root.do("Auth/UserDelete", name="dan")
    root.do("Auth/RoleDelete", role="dan")
    assert result_of(add_user(root, "dan"), "Increment", **write) == SESSION_EXPIRED


def test_turning_authentication_on_or_off_never_repeats_a_write():
    with single() as cluster:
        anybody = Client(cluster.start().members[0])
        anonymous = {"key": "counter", "write_id": new_write_id(anybody)}
        anybody.do(KV + "Increment", **anonymous)
        root = anybody.enable()
        assert result_of(root, "Increment", **anonymous) == SESSION_EXPIRED
        of_root = {"key": "counter", "write_id": new_write_id(root)}
        root.do(KV + "Increment", **of_root)
        root.do("Auth/AuthDisable")
        assert [result_of(anybody, "Increment", **write) for write in (anonymous, of_root)] == [SESSION_EXPIRED] * 2
        assert contents(anybody, "") == {"counter": "2"}


def test_each_method_needs_its_permissions(root):
    eve = add_user(root, "eve", (READ, "read/", "read0"), (WRITE, "write/", "write0"))
    root.add_user("reader", (READ, "read/", "read0"))
    assert result_of(root.login("reader"), "OpenSession") == DENIED
    lease, fence = acquire(root, "private")
    own = grant(eve)
    denied = [
        *(("Increment", {"key": key}) for key in ("read/k", "write/k", "private")),
        *(("Lock", {"name": name, "lease_id": own}) for name in ("read", "write", "private")),
        ("Lock", {"name": "private", "lease_id": own, "no_wait": True}),
        ("Lock", {"name": "eve/lock", "lease_id": lease}),
        ("RenewLease", {"lease_id": lease}),
        ("RevokeLease", {"lease_id": lease}),
        ("Put", {"key": "eve/k", "lease_id": lease}),
        ("Batch", {"writes": [{"put": {"key": "eve/k", "lease_id": lease}}]}),
        ("Put", {"key": "eve/k", "fence": fence}),
    ]
    assert [result_of(eve, method, **fields) for method, fields in denied] == [DENIED] * len(denied)
    assert contents(root, "eve/") == contents(root, "read/") == contents(root, "write/") == {}
    assert list(contents(root, "private")) == [fence.key.decode()]
    # An identity doesn't add to the permissions that a write needs.
    eve.do(KV + "Put", key="write/k", write_id=new_write_id(eve))
    assert eve.do(KV + "Delete", key="write/k", write_id=new_write_id(eve)).deleted
    eve.do(KV + "Put", key="eve/k", fence=acquire(root, "read/lock")[1])


def test_each_method_needs_a_login_and_is_counted_and_audited(root):
    fay = add_user(root, "fay")

    def call(method, **fields):
        def count(**labels):
            return metric(root.member, "grpc_server_handled_total", grpc_method=method, **labels) or 0

        handled, succeeded = count(), count(grpc_code="OK")
        assert result_of(Client(root.member), method, **fields) == rejected("CREDENTIALS_MISSING")
        response = fay.do(KV + method, **fields)
        await_condition(f"both calls of {method}", lambda: count() >= handled + 2 and count(grpc_code="OK") > succeeded)
        return response

    session = call("OpenSession").session
    counted = call("Increment", key="fay/counter", delta=987654321, write_id={"session": session, "sequence": 1})
    lease = call("GrantLease", ttl_seconds=HOUR).lease_id
    call("RenewLease", lease_id=lease)
    call("Lock", name="fay/lock", lease_id=lease)
    call("RevokeLease", lease_id=lease)

    def audited():
        lines = map(json.loads, (root.member.cluster.folder / "audit.log").read_text().split("\n")[:-1])
        found = {line["method"].removeprefix("KV/"): line for line in lines if line["user"] == "fay"}
        return "RevokeLease" in found and found

    lines = await_condition("the audit log", audited)
    name = f"{lease:016x}"
    assert lines["Increment"]["keys"] == [{"op": "put", "key": "fay/counter"}]
    assert lines["Increment"]["revision"] == counted.revision
    assert "987654321" not in json.dumps(lines)
    assert lines["Lock"]["keys"] == [{"op": "put", "prefix": "fay/lock", "lease": name}]
    assert lines["RevokeLease"]["keys"] == [{"op": "revoke", "lease": name}]
    assert (lines["GrantLease"]["keys"], lines["GrantLease"].get("lease")) == ([{"op": "grant"}], name)
