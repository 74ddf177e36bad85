"""Tests the leases of kvd.v1.KV."""

import time

import pytest

from kvdtest.cluster import Cluster, await_condition
from kvdtest.native import HOUR, KV, contents, grant, new_write_id, read_events, rejected, result_of, revision
from kvdtest.users import Client

TEN_YEARS = 315_360_000


@pytest.fixture(scope="module")
def follower():
    with Cluster(3) as cluster:
        leader = cluster.start().leader()
        yield Client(next(member for member in cluster.members if member is not leader))


@pytest.mark.core
def test_renewals_cause_no_revision_and_a_revocation_deletes_the_keys(follower):
    lease = grant(follower)
    follower.do(KV + "Put", key="alive/1", lease_id=lease)
    attached = follower.do(KV + "Put", key="alive/2", lease_id=lease, if_mod_revision=0).revision
    assert follower.do(KV + "Get", key="alive/1").pair.expires
    with follower.open(KV + "Watch", {"prefix": "alive/", "after_revision": attached}) as watch:
        for member in follower.member.cluster.members * 5:
            assert follower.at(member).do(KV + "RenewLease", lease_id=lease).ttl_seconds == HOUR
        assert revision(follower) == attached
        revoked = follower.do(KV + "RevokeLease", lease_id=lease).revision
        events = read_events(watch, 2)
    assert sorted((event.type, event.pair.key, event.pair.mod_revision) for event in events) == [
        (events[0].TYPE_DELETE, key, revoked) for key in (b"alive/1", b"alive/2")
    ]
    assert follower.do(KV + "RevokeLease", lease_id=lease).revision == revoked
    for method, fields in ("RenewLease", {}), ("Put", {"key": "alive/3"}):
        assert result_of(follower, method, lease_id=lease, **fields) == rejected("LEASE_NOT_FOUND")


def test_a_lease_expires_unless_it_is_renewed(follower):
    kept = grant(follower)
    follower.do(KV + "Put", key="expiry/kept", lease_id=kept)
    short = follower.do(KV + "GrantLease", ttl_seconds=1)
    assert short.ttl_seconds > 1  # One second wouldn't survive a failover.
    result_of(follower, "Put", key="expiry/short", lease_id=short.lease_id)  # A busy machine may be too late for it.
    await_condition("the expiry", lambda: follower.do("Lease/LeaseTimeToLive", ID=short.lease_id).TTL < 0)
    await_condition("the deletion", lambda: list(contents(follower, "expiry/")) == ["expiry/kept"])
    assert result_of(follower, "RenewLease", lease_id=short.lease_id) == rejected("LEASE_NOT_FOUND")

    def remaining():
        return follower.do(KV + "GetTtl", key="expiry/kept").ttl_seconds

    await_condition("the TTL to run down", lambda: remaining() < HOUR - 1)
    sent = time.monotonic()
    follower.do(KV + "RenewLease", lease_id=kept)
    assert HOUR - remaining() <= time.monotonic() - sent + 1


@pytest.mark.parametrize("has_id", [False, True])
def test_a_batch_mixes_leases_and_ttls(follower, has_id):
    prefix, lease = f"mixed-{has_id}/", grant(follower)
    follower.do(KV + "PutWithTtl", key=prefix + "kept", ttl_seconds=4 * HOUR)
    expiries = {
        "leased": {"lease_id": lease},
        "long": {"ttl_seconds": 3 * HOUR},
        "permanent": {},
        "short": {"ttl_seconds": 2 * HOUR},
        "kept": {"keep_ttl": True},
    }
    writes = [{"put": {"key": prefix + key, **expiry}} for key, expiry in expiries.items()]
    batch = {"writes": [{"delete": {"key": prefix}}, *writes]}
    follower.do(KV + "Batch", **batch, **({"write_id": new_write_id(follower)} if has_id else {}))
    hours = [round(follower.do(KV + "GetTtl", key=prefix + key).ttl_seconds / HOUR) for key in expiries]
    assert hours == [1, 3, 0, 2, 4]

    revoked = follower.do(KV + "RevokeLease", lease_id=lease).revision
    assert set(contents(follower, prefix)) == {prefix + key for key in expiries if key != "leased"}
    assert result_of(follower, "Batch", **batch) == rejected("LEASE_NOT_FOUND")
    assert revision(follower) == revoked


def test_ttls_and_lease_ids_are_checked(follower):
    for ttl in -1, 0, TEN_YEARS + 1:
        assert result_of(follower, "GrantLease", ttl_seconds=ttl) == rejected("INVALID_REQUEST")
    assert follower.do(KV + "GrantLease", ttl_seconds=TEN_YEARS).ttl_seconds == TEN_YEARS
    for method in "RenewLease", "RevokeLease":
        assert result_of(follower, method) == rejected("INVALID_REQUEST")


def test_both_apis_share_their_leases(follower):
    theirs, ours = follower.do("Lease/LeaseGrant", TTL=HOUR).ID, grant(follower)
    follower.do(KV + "Put", key="shared/theirs", lease_id=theirs)
    follower.do("KV/Put", key="shared/ours", lease=ours)
    assert follower.do(KV + "RenewLease", lease_id=theirs).ttl_seconds == HOUR
    follower.do("Lease/LeaseRevoke", ID=ours)
    assert list(contents(follower, "shared/")) == ["shared/theirs"]
    follower.do(KV + "RevokeLease", lease_id=theirs)
    assert contents(follower, "shared/") == {}
