"""Tests one DeleteRange above the usual limit of keys. It needs root."""

from kvdtest.cluster import await_condition, with_mounts
from kvdtest.users import READWRITE, Client

KEYS = 101_000
TENANT = {"key": "t/", "range_end": "t0"}


def test_root_deletes_a_tenant_if_every_member_has_the_memory(new_cluster):
    cluster = new_cluster(3, ["--max-txn-ops=1000", "--bcrypt-cost=4"])
    first, second, small = cluster.members
    meminfo = cluster.folder / "meminfo"
    cluster.start()
    for start in range(0, KEYS, 1000):
        Client(first).do("KV/Txn", success=[{"request_put": {"key": b"t/%d" % n}} for n in range(start, start + 1000)])

    def refusal():
        answer = Client(first).ask("KV/DeleteRange", **TENANT)
        assert isinstance(answer, str)
        return answer

    small.stop()
    await_condition("a refusal", lambda: "member m3 has not reported its memory" in refusal())
    meminfo.write_text("MemTotal: 1024000 kB\nMemAvailable: 204800 kB\n")
    small.start(prefix=with_mounts(f"mount --bind {meminfo} /proc/meminfo"))
    await_condition("a refusal", lambda: "member m3 can spare only 100 MiB" in refusal())
    meminfo.write_text("MemTotal: 1024000 kB\nMemAvailable: 1024000 kB\n")

    Client(first).add_user("tenant", (READWRITE, "t/", "t0"))
    root = Client(first).enable()
    with root.at(second).open("Watch/Watch", {"create_request": {**TENANT, "prev_kv": True}}) as watch:
        assert watch.read_answer().created
        assert "more than 100000 keys" in root.login("tenant").ask("KV/DeleteRange", **TENANT)
        await_condition("the deletion", lambda: not isinstance(root.ask("KV/DeleteRange", **TENANT), str))
        events = watch.read_answer().events
    assert len(events) == KEYS
    assert events[0].kv.mod_revision == events[-1].kv.mod_revision > events[-1].prev_kv.mod_revision > 0
    await_condition("the third member", lambda: getattr(root.at(small).ask("KV/Range", **TENANT), "count", None) == 0)
