"""Tests leases: they survive the loss of a leader, and expire at the same revision on all members."""

import contextlib
import json
import math
import subprocess
import time

import pytest
from google.protobuf.message import Message

from kvdtest.cluster import Cluster, assert_if_idle, await_condition
from kvdtest.environment import BIN, TIMEOUT
from kvdtest.faults import start_with_values_in_files
from kvdtest.grpc_client import DATA, END_STREAM, envelope, frame
from kvdtest.protos import etcd
from kvdtest.slow_link import distant_cluster
from kvdtest.users import DENIED, READWRITE, Client

OK = "0"  # The status code of gRPC, as kvbench prints it.


def grant(cluster, ttl):
    answer = json.loads(cluster.kvctl("lease", "grant", str(ttl), "-w", "json").stdout)
    return f"{answer['ID']:016x}"


def left(cluster, lease, **options):
    """Returns the remaining TTL in seconds, or -1 if the lease does not exist."""
    return json.loads(cluster.kvctl("lease", "timetolive", lease, "-w", "json", **options).stdout)["ttl"]


def look(cluster, *arguments, **options):
    return json.loads(cluster.kvctl("get", "k", "--prefix", "-w", "json", *arguments, **options).stdout)


def bench(cluster, *arguments):
    """Sends many requests with kvbench, and returns the gRPC status codes of the responses."""
    result = subprocess.run(
        [BIN / "kvbench", *arguments, f"--endpoints={cluster.endpoints}"], capture_output=True, text=True, check=True
    )
    return set(json.loads(result.stdout)["answers"])


@contextlib.contextmanager
def cluster_with_leases(count):
    """Yields a cluster, its revision and a TTL. The cluster has `count` leases with one key each, and
    they all expire at the same moment."""
    many = ["--conns=4", "--streams=32", "--sequential", f"--total={count}", f"--key-space={count}"]
    with Cluster(3) as cluster:
        cluster.start()
        # No lease may expire before the last one has its key, so the TTL follows the speed of the machine.
        begun = time.monotonic()
        assert bench(cluster, "put", "--value-bytes=16", *many) == {OK}
        ttl = 20 + math.ceil(6 * (time.monotonic() - begun))
        assert bench(cluster, "lease-grant", f"--ttl={ttl}", *many) == {OK}
        assert bench(cluster, "put", "--leased", "--value-bytes=16", *many) == {OK}
        revision = look(cluster, "--limit=1")["header"]["revision"]
        # A new leader restarts the full TTL of all leases at the same moment.
        leader = cluster.leader()
        other = next(m for m in cluster.members if m is not leader)
        cluster.kvctl("move-leader", other.name, endpoints=leader.endpoint)
        yield cluster, revision, ttl


def renew_on_one_stream(client, leases):
    """Sends all requests at once, and closes its side. Yields (ID, TTL) of each response, and then the text of the status."""
    with client.open("Lease/LeaseKeepAlive", etcd.LeaseKeepAliveRequest(ID=leases[0]), close=False) as stream:
        stream.send(
            b"".join(frame(DATA, 0, 1, envelope(etcd.LeaseKeepAliveRequest(ID=lease))) for lease in leases[1:])
            + frame(DATA, END_STREAM, 1)
        )
        while isinstance(answer := stream.read_answer(), Message):
            yield answer.ID, answer.TTL
        yield answer


def test_renewals_of_one_stream_share_round_trips_and_keep_their_order():
    ttls = {1: 1000, 2: 2000, 3: 0, 4: 4000, 5: 0}
    leases = list(ttls) * 1200  # With a round trip of 40 ms for each, they would take 240 s.
    with distant_cluster(delay=0.02).start() as cluster:
        for lease in filter(ttls.get, ttls):
            Client(cluster.leader()).do("Lease/LeaseGrant", TTL=ttls[lease], ID=lease)
        for member in cluster.members:
            deadline = time.monotonic() + TIMEOUT
            answers = renew_on_one_stream(Client(member), leases)
            for lease in leases:
                assert next(answers) == (lease, ttls[lease])
                assert time.monotonic() < deadline, "the renewals do not share round trips"
            assert list(answers) == [""]


def test_a_forbidden_renewal_ends_its_stream_after_the_earlier_responses(new_cluster):
    cluster = new_cluster(1, ["--bcrypt-cost=4"]).start()
    root = Client(cluster.members[0]).enable()
    root.add_user("ann", (READWRITE, "hers"))
    for lease, key in (1, "hers"), (2, "his"):
        root.do("Lease/LeaseGrant", TTL=1000, ID=lease)
        root.do("KV/Put", key=key, value="", lease=lease)
    assert list(renew_on_one_stream(root.login("ann"), [1] * 100 + [2, 1])) == [(1, 1000)] * 100 + [DENIED]


@pytest.mark.core
def test_a_lease_outlives_its_leader_and_expires_at_one_revision(cluster):
    # Only three requests must fit into the TTL, and a member gives up each of them after 7 s.
    ttl = 22
    cluster.kvctl("put", "k4", "stays")
    leader = cluster.leader()
    client = Client(leader)
    lease = client.do("Lease/LeaseGrant", TTL=ttl).ID
    puts = [{"request_put": {"key": key, "value": "x", "lease": lease}} for key in ("k1", "k2", "k3")]
    before = client.do("KV/Txn", success=puts).header.revision
    renewed = time.monotonic()
    assert client.do("Lease/LeaseKeepAlive", ID=lease).TTL == ttl
    leader.kill()
    survivor = Client(next(m for m in cluster.members if m is not leader))

    def gone():
        found = survivor.do("KV/Range", key="k", range_end="l", serializable=True)
        assert found.count == 4 or found.header.revision != before
        return found.header.revision > before

    # The response may be late, so the time counts when it arrives.
    await_condition("the lease to expire", gone, ttl + TIMEOUT)
    assert time.monotonic() - renewed >= ttl
    leader.start()
    cluster.await_healthy()
    cluster.await_caught_up()
    for member in cluster.members:
        for revision, count in ((before, 4), (before + 1, 1)):
            found = look(cluster, f"--rev={revision}", "--consistency=s", endpoints=member.endpoint)
            assert found["count"] == count, f"{member.name} at {revision}"
        assert left(cluster, f"{lease:x}", endpoints=member.endpoint) == -1
    assert len(set(cluster.hashes())) == 1


def test_20000_leases_expire_together_on_all_members():
    count = 20_000
    with cluster_with_leases(count) as (cluster, before, ttl):
        begun = None
        for member in cluster.members:

            def gone():
                nonlocal begun
                asked = time.monotonic()
                left = look(cluster, "--limit=1", "--consistency=s", endpoints=member.endpoint).get("count", 0)
                if left < count and begun is None:
                    begun = asked
                return left == 0

            await_condition(f"{member.name} to have no key left", gone, ttl + TIMEOUT)
        print(
            f"{count} leases with a key each were gone on three members after {time.monotonic() - begun:.2f} s",
            flush=True,
        )
        cluster.await_caught_up()
        # Each lease ends at a revision of its own.
        assert look(cluster)["header"]["revision"] == before + count
        assert len(set(cluster.hashes())) == 1


@pytest.mark.core
def test_every_member_renews_leases_and_reports_the_remaining_ttl(cluster):
    lease = grant(cluster, 100)
    cluster.kvctl("put", "k", "x", f"--lease={lease}")
    for member in cluster.members:
        at = {"endpoints": member.endpoint}
        assert (
            cluster.kvctl("lease", "keep-alive", "--once", lease, **at).stdout
            == f"lease {lease} keepalived with TTL(100)\n"
        )
        assert (
            f"lease {lease} granted with TTL(100s), remaining("
            in cluster.kvctl("lease", "timetolive", lease, **at).stdout
        )
        assert "attached keys([k])" in cluster.kvctl("lease", "timetolive", lease, "--keys", **at).stdout
        assert cluster.kvctl("lease", "list", **at).stdout == f"found 1 leases\n{lease}\n"
        assert cluster.kvctl("lease", "keep-alive", "77", **at).stdout == "lease 0000000000000077 expired or revoked.\n"
    follower = next(m for m in cluster.members if m is not cluster.leader())
    cluster.kvctl("lease", "revoke", lease, endpoints=follower.endpoint)
    assert "kvs" not in look(cluster)


def test_leases_and_their_keys_survive_the_crash_of_all_members(cluster):
    lease = grant(cluster, 3000)
    cluster.kvctl("put", "k1", "x", f"--lease={lease}")
    short = grant(cluster, 10)
    cluster.kvctl("put", "k2", "x", f"--lease={short}")
    for member in cluster.members:
        member.kill()
    for member in cluster.members:
        member.start()
    cluster.await_healthy()
    await_condition("the short lease to expire", lambda: look(cluster)["count"] == 1)
    assert left(cluster, lease) > 2900
    assert "attached keys([k1])" in cluster.kvctl("lease", "timetolive", lease, "--keys").stdout


def test_a_lagging_member_reports_the_ttl_of_the_lease_whose_keys_it_lists(new_cluster):
    cluster = new_cluster(3)
    disks = start_with_values_in_files(cluster, 1)
    leader = cluster.leader()
    follower = next(member for member in cluster.members if member is not leader)
    client = Client(leader)
    client.do("Lease/LeaseGrant", ID=7, TTL=9000)
    cluster.await_caught_up()
    disks[follower].begin("hanging-values")
    client.do("KV/Put", key="0", ignore_value=True)
    with Client(follower).open("Lease/LeaseTimeToLive", {"ID": 7, "keys": True}) as asked:
        client.do("Lease/LeaseRevoke", ID=7)
        client.do("Lease/LeaseGrant", ID=7, TTL=600)
        client.do("KV/Put", key="new", lease=7)
        disks[follower].end("hanging-values")
        answer = asked.read_answer()
    assert answer.TTL <= answer.grantedTTL


def test_put_with_a_ttl_leaves_a_lease_only_if_it_succeeds(new_cluster):
    cluster = new_cluster(1).start()
    for flags, code in (
        ("v --ttl=0", 128),
        ("v --ttl=600 --lease=1", 128),
        ("v --ttl=600 --ignore-lease", 128),
        ("v --ttl=600 -w table", 4),
        ("v --ttl=99999999999", 1),
        ("--ttl=600 --ignore-value", 8),  # The put fails, because the key does not exist.
    ):
        assert cluster.kvctl("put", "k", *flags.split(), check=False).returncode == code, flags
    assert cluster.kvctl("lease", "list").stdout == "found 0 leases\n"
    assert cluster.kvctl("put", "k", "--ttl=600", stdin="v").stdout == "OK\n"
    assert 300 < int(cluster.kvctl("ttl", "k").stdout) < 660


@pytest.mark.hostile
def test_the_log_replay_does_not_count_against_a_lease(new_cluster):
    cluster = new_cluster(1)
    ((member, disk),) = start_with_values_in_files(cluster, 1).items()
    ttl, watermark = 4, member.data_dir / "member/log/FLOOR"

    def survives():
        client = Client(member)
        lease = client.do("Lease/LeaseGrant", TTL=ttl).ID
        cluster.kvctl("snapshot", "save", str(member.folder / f"flushed-{lease}"))
        client.do("KV/Put", key="0", ignore_value=True)  # Applying this reads the disk.
        before = watermark.read_bytes()
        await_condition("a saved commit", lambda: client.do("KV/Put", key="k") and watermark.read_bytes() != before)
        member.kill()
        disk.begin("hanging-values")
        disk.start_member()
        time.sleep(2 * ttl)
        disk.end("hanging-values")
        cluster.await_healthy()
        time.sleep(0.5)  # A lease that is overdue expires within this time.
        return Client(member).do("Lease/LeaseTimeToLive", ID=lease).TTL > 0

    assert_if_idle("a lease that outlasts the replay", survives)
