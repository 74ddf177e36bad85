"""Tests how a cluster enforces the quotas of prefixes (docs/reference/limits.md)."""

import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from kvdtest.cluster import await_condition
from kvdtest.users import DENIED, READWRITE, Client

SET, REMOVE, LIST = (f"/kvd.v1.Quotas/{name}" for name in ("Set", "Remove", "List"))
REFUSED = 'quota exceeded for prefix "/shop/": '


def use(client):
    await_condition("the measurement", lambda: not client.do(LIST).quotas[0].measuring)
    return client.do(LIST).quotas[0]


def accepts(client, **put):
    answer = client.ask("KV/Put", **put)
    assert not isinstance(answer, str) or answer.startswith(REFUSED)
    return not isinstance(answer, str)


@pytest.mark.core
def test_history_fills_a_quota_and_the_advice_frees_it(cluster, new_cluster):
    leader = cluster.leader()
    client = Client(next(each for each in cluster.members if each is not leader))
    put = {"key": "/shop/k", "value": "v" * 1929}  # With the key and the overhead, it counts as 2000 bytes.
    for _ in range(3):
        client.do("KV/Put", **put)
    client.do(SET, prefix="/shop/", bytes=8000)
    assert (use(client).bytes, use(client).history_bytes) == (6000, 4000)
    revision = client.do("KV/Put", **put).header.revision
    assert "75% of the usage is history; nothing was changed; compact the history" in client.ask("KV/Put", **put)
    assert use(client).refusals == 1
    assert accepts(client, key="/shop0")

    restored = new_cluster(1)
    cluster.kvctl("snapshot", "save", f"{cluster.folder}/b.db")
    cluster.kvctl("snapshot", "restore", f"{cluster.folder}/b.db", f"--data-dir={restored.members[0].data_dir}")
    restored.start()
    await_condition("the restore to drop the history", lambda: use(Client(restored.members[0])).bytes == 2000)

    client.do("KV/Compact", revision=revision)
    leader.kill()
    cluster.leader(but=[leader])
    await_condition("free bytes", lambda: accepts(client, **put))
    assert use(client).bytes == 4000


def test_concurrent_puts_stop_at_the_limit_and_floods_stay_out_of_the_log(cluster):
    clients = [Client(member) for member in cluster.members]
    client = clients[0]
    client.do(SET, prefix="/shop/", keys=5)
    with ThreadPoolExecutor(12) as pool:
        assert sum(pool.map(lambda n: accepts(clients[n % 3], key=f"/shop/{n}"), range(24))) == 5
    assert use(client).keys == 5
    before = client.do("Maintenance/Status").raftIndex
    new = {"key": "/shop/new"}
    nested = {"request_txn": {"success": [{"request_range": {"key": "/", "range_end": "0"}}]}}
    failing = [{"request_delete_range": {"key": "/", "range_end": "0"}}, {"request_range": {**new, "revision": 99}}]
    for _ in range(30):
        assert "future revision" in client.ask("KV/Txn", success=failing)
        assert not accepts(client, **new)
        assert client.do("KV/DeleteRange", **new).deleted == 0
        answer = client.do("KV/Txn", success=[{"request_delete_range": new}], failure=[{"request_put": new}])
        assert answer.responses[0].response_delete_range.header.revision == answer.header.revision == 6
        assert client.do("KV/Txn", success=[nested]).responses[0].response_txn.responses[0].response_range.count == 5
    assert client.do("Maintenance/Status").raftIndex - before < 30  # Members also write entries of their own.
    clients[1].do(SET, prefix="/shop/", keys=6)
    assert accepts(client, **new)
    assert client.do("KV/DeleteRange", key="/", range_end="0").deleted == 6
    assert accepts(client, **new)


def test_the_rate_is_shared_by_all_members_and_spares_deletions(cluster):
    clients = [Client(member) for member in cluster.members]
    for n in range(6):
        clients[0].do("KV/Put", key=f"/shop/{n}")
    term = clients[0].do(SET, prefix="/shop/", writes_per_second=2).header.raft_term
    for client in clients:
        client.do(LIST)
    began = time.monotonic()
    accepted = sum(accepts(client, key="/shop/k") for client in clients * 10)
    seconds = time.monotonic() - began
    for n, client in enumerate(clients * 2):
        key = {"key": f"/shop/{n}"}
        answer = client.do("KV/Txn", success=[{"request_delete_range": key}], failure=[{"request_put": key}])
        assert answer.responses[0].response_delete_range.deleted == 1
    assert 2 <= accepted <= 2 * (1 + seconds) or answer.header.raft_term != term
    await_condition("the pause to help", lambda: accepts(clients[0], key="/shop/k"))


def test_only_root_changes_quotas_and_a_tenant_sees_its_own(new_cluster):
    anybody = Client(new_cluster(1, ["--bcrypt-cost=4"]).start().members[0])
    anybody.add_user("shop", (READWRITE, "/shop/", "/shop0"))
    root = anybody.enable()
    shop = root.login("shop")
    for prefix in "/shop/", "/bank/":
        root.do(SET, prefix=prefix, bytes=1)
    assert shop.ask(SET, prefix="/shop/", bytes=0) == shop.ask(REMOVE, prefix="/shop/") == DENIED
    assert shop.ask("KV/Put", key="/bank/k") == DENIED
    assert [each.quota.prefix for each in shop.do(LIST).quotas] == [b"/shop/"]
    assert not accepts(root, key="/shop/k")
    assert 'overlaps the quota for "/shop/"' in root.ask(SET, prefix="/shop/a/")
    root.do(REMOVE, prefix="/shop/")
    root.do(SET, prefix="/shop/a/")
    assert accepts(shop, key="/shop/k")


def test_a_declaration_that_conflicts_keeps_the_quota_that_it_replaces(new_cluster):
    (member,) = new_cluster(1, ["--quotas={/shop/a/: {keys: 1}}"]).start().members
    client = Client(member)

    def prefixes():
        return [each.quota.prefix for each in client.do(LIST).quotas]

    await_condition("the declared quota", prefixes)
    client.do(SET, prefix="/shop/b/")
    member.stop()
    member.start("--quotas={/shop/: {keys: 1}, /z/: {keys: 1}}")
    member.cluster.await_healthy()
    await_condition("the new settings", lambda: b"/z/" in prefixes())
    assert prefixes() == [b"/shop/a/", b"/shop/b/", b"/z/"]
    client.do(REMOVE, prefix="/shop/b/")
    await_condition("the replacement", lambda: prefixes() == [b"/shop/", b"/z/"])


def test_large_comparisons_count_against_the_rate(new_cluster):
    client = Client(new_cluster(1, ["--max-txn-ops=1000"]).start().members[0])
    for first in range(0, 6000, 1000):
        client.do("KV/Txn", success=[{"request_put": {"key": f"/shop/{n}"}} for n in range(first, first + 1000)])
    client.do(SET, prefix="/shop/", writes_per_second=2)
    compare = {"key": "/shop/", "range_end": "/shop0", "result": "GREATER"}
    client.do("KV/Txn", compare=[compare] * 10, success=[{"request_put": {"key": "/shop/k"}}])
    assert not accepts(client, key="/shop/k")
