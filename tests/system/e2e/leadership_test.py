"""The leadership leaves a slow member and follows the priorities. A slow member sheds its clients."""

import functools
import re
import signal
import time

import pytest

from kvdtest.cluster import await_condition, fetch, with_mounts
from kvdtest.environment import REPORT_SLOW_MEMBERS
from kvdtest.faults import start_with_disk_faults, start_with_values_in_files, starved
from kvdtest.grpc_client import GOAWAY, Connection
from kvdtest.persistent_client import PersistentWriter
from kvdtest.programs import alias
from kvdtest.protos import etcd
from kvdtest.users import Client


def await_leader(cluster, member):
    await_condition(f"{member.name} to lead", lambda: cluster.leader() is member)


def test_the_highest_priority_leads_and_move_leader_says_so(new_cluster):
    cluster = new_cluster(3, ["--leader-priority=m1=0,m2=2"]).start()
    m1, m2, _ = cluster.members
    await_leader(cluster, m2)
    reason = "because m2 has a higher leader priority (2) than m1 (0)"
    warning = f"m1 will transfer leadership again, {reason}"
    await_condition("the warning", lambda: warning in cluster.kvctl("move-leader", "m1", check=False).stderr)
    await_leader(cluster, m2)
    # On a busy machine, m2 can be slow for a moment. Then the leadership reaches it through m3, or would leave it.
    assert re.search(
        r"transferring leadership to (m.) because \1 has a higher leader priority \(.\) than m1 \(0\)", m1.log()
    )
    await_condition("a move without a warning", lambda: cluster.kvctl("move-leader", "m2", check=False).stderr == "")


def test_a_starved_leader_is_replaced(new_cluster):
    # With this timeout, no election comes first.
    cluster = new_cluster(3, ["--election-timeout=3000"]).start()
    leader = cluster.leader()
    with starved(leader):
        leader.await_log(f"transferring leadership to m. because {leader.name} has a slow CPU")
        cluster.leader(but=[leader])


def test_a_cpu_limit_that_is_set_later_is_named(new_cluster, folder):
    cluster = new_cluster(3, [REPORT_SLOW_MEMBERS])
    limited, *rest = cluster.members
    limited.start(prefix=with_mounts(f"mount --bind {folder} /sys/fs/cgroup"))
    for member in rest:
        member.start()
    cluster.await_healthy()
    (folder / "cpu.max").write_text("10000 100000\n")

    def named():
        periods = int(time.monotonic() * 7)  # Eight cores are stopped in seven of ten periods.
        (folder / "next").write_text(f"nr_throttled {periods}\nthrottled_usec {periods * 8 * 90_000}\n")
        (folder / "next").rename(folder / "cpu.stat")
        return re.search(r"CPU limit up to \d\d%", fetch(limited, "/readyz/keeps_up")[1])

    await_condition("the throttling to be named", named)


def test_a_leader_whose_disk_hangs_hands_over_by_priority(new_cluster):
    cluster = new_cluster(3, ["--leader-priority=m1=3,m3=2"])
    disks = start_with_disk_faults(cluster)
    m1, m2, m3 = cluster.members
    await_leader(cluster, m1)
    disks[m1].begin("hang")
    cluster.kvctl("put", "k", "v", endpoints=m2.endpoint, check=False)
    m1.await_log("transferring leadership to m3 because m1 has an unresponsive disk")
    await_leader(cluster, m3)


def test_an_idle_member_whose_disk_hangs_gets_no_leadership(new_cluster):
    cluster = new_cluster(3, ["--leader-priority=m1=2", REPORT_SLOW_MEMBERS])
    disks = start_with_disk_faults(cluster)
    m1, m2, _ = cluster.members
    await_leader(cluster, m1)
    await_condition("a transfer", lambda: cluster.kvctl("move-leader", "m2", check=False).returncode == 0)
    disks[m1].begin("hang")
    before = len(m2.log())
    await_condition("the probe to find the disk", lambda: "a slow disk" in fetch(m1, "/readyz/keeps_up")[1])
    assert "leadership to m1" not in m2.log()[before:]
    disks[m1].end("hang")
    await_leader(cluster, m1)


def test_as_etcd_a_slow_member_passes_the_probes_of_kubeadm(new_cluster):
    cluster = new_cluster(3, [REPORT_SLOW_MEMBERS])
    cluster.program = alias("etcd")
    disks = start_with_disk_faults(cluster)
    slow = cluster.leader()
    disks[slow].begin("slow")

    def is_slow():
        cluster.kvctl("put", "k", "v", check=False)
        return f"{slow.name} has a slow disk" in cluster.kvctl("status", check=False).stdout

    await_condition("the member to count as slow", is_slow)
    await_condition("readiness", lambda: fetch(slow, "/readyz")[0] == 200)

    def checks(probe):
        return set(re.findall(r"\[[+-]\](\w+)", fetch(slow, f"/{probe}?verbose")[1]))

    # These are the checks of etcd 3.7.
    assert checks("readyz") == {"data_corruption", "linearizable_read", "non_learner", "serializable_read"}
    assert checks("livez") == {"serializable_read"}


def test_a_member_with_a_slow_disk_sheds_its_clients_but_still_serves(new_cluster):
    cluster = new_cluster(3, [REPORT_SLOW_MEMBERS])
    disks = start_with_disk_faults(cluster)
    slow = cluster.leader()
    create = etcd.WatchRequest(create_request={"key": b"watched"})
    with Connection(slow.endpoint, timeout=120) as watch:
        watch.send(watch.request("/etcdserverpb.Watch/Watch", create, close=False))
        assert watch.read_answer().created
        disks[slow].begin("slow")

        def unready():
            cluster.kvctl("put", "k", "v", check=False)
            return "the member has a slow disk" in fetch(slow, "/readyz")[1]

        await_condition("the member to be unready", unready)
        successor = cluster.leader(but=[slow])
        goaway = next(payload for kind, _, _, payload in iter(watch.read_frame, None) if kind == GOAWAY)
        assert goaway[4:] == bytes(4)  # NO_ERROR
        Client(slow).do("KV/Put", key="watched", value="v")
        assert watch.read_answer().events
    assert [fetch(slow, path)[0] for path in ("/livez", "/health", "/readyz?exclude=keeps_up")] == [200] * 3
    health = Client(slow).do("/grpc.health.v1.Health/Check")
    assert health.status == health.SERVING
    successor.kill()
    await_condition("the needed member to be ready", lambda: fetch(slow, "/readyz")[0] == 200)
    assert slow.log().count("(GOAWAY)") == 1


def test_a_member_without_a_leader_sheds_its_clients_and_keeps_their_watches(cluster):
    alone, *others = cluster.members
    create = etcd.WatchRequest(create_request={"key": b"watched"})
    with Connection(alone.endpoint, timeout=120) as watch:
        watch.send(watch.request("/etcdserverpb.Watch/Watch", create, close=False))
        assert watch.read_answer().created
        for member in others:
            member.kill()
        began = time.monotonic()
        goaway = next(payload for kind, _, _, payload in iter(watch.read_frame, None) if kind == GOAWAY)
        assert time.monotonic() - began < 10
        assert goaway[4:] == bytes(4)  # NO_ERROR
        # The probe reports the reason, instead of running into its timeout.
        assert "no leader" in fetch(alone, "/readyz")[1]
        Client(alone).do("KV/Range", key="watched", serializable=True)
        for member in others:
            member.start()
        await_condition("a put", lambda: cluster.kvctl("put", "watched", "v", check=False).returncode == 0)
        assert watch.read_answer().events


def test_a_failover_disconnects_no_client_of_the_other_members(new_cluster):
    cluster = new_cluster(3, ["--election-timeout=1000"]).start()
    leader = cluster.leader()
    writers = [PersistentWriter(member.endpoint) for member in cluster.members if member is not leader]
    assert all(writer.put(0) for writer in writers)
    connections = [writer.connection for writer in writers]
    leader.signal(signal.SIGSTOP)  # Unlike a crash, this makes the others wait for the election timeout.
    for writer in writers:
        await_condition("a put", functools.partial(writer.put, 1))
    leader.kill()
    assert [writer.connection for writer in writers] == connections
    assert not any(connection.draining for connection in connections)


def problems_for(client):
    return "\n".join(problem.summary for problem in client.do("/kvd.v1.Admin/ClusterStatus").problems)


@pytest.mark.parametrize("fault", ["slow-reads", "hanging-reads"])
def test_a_leader_that_lags_with_applying_is_replaced_and_named(new_cluster, fault):
    cluster = new_cluster(3, [REPORT_SLOW_MEMBERS])
    disks = start_with_values_in_files(cluster, 200)
    sick = cluster.leader()
    client = Client(next(member for member in cluster.members if member is not sick))
    disks[sick].begin(fault)
    for number in range(200):
        client.do("KV/Put", key=str(number), ignore_value=True)
    cluster.leader(but=[sick])
    await_condition("the problem", lambda: f"member {sick.name} has a slow apply loop" in problems_for(client))
    for _ in range(40):  # More than the log holds.
        client.do("KV/Put", key="large", value=bytes(1_000_000))
    disks[sick].end(fault)
    cluster.await_caught_up()


def test_a_request_that_stalls_all_members_is_named_with_its_user(new_cluster):
    cluster = new_cluster(3)
    disks = start_with_values_in_files(cluster, 1)
    anonymous = Client(cluster.members[0])
    anonymous.add_user("tenant", ("READWRITE", "0"))
    root, tenant = anonymous.enable(), anonymous.login("tenant")
    for disk in disks.values():
        disk.begin("hanging-values")
    with tenant.open("KV/Put", {"key": "0", "ignore_value": True}) as put:
        named = r'still applying log entry \d+: a PUT request of \d+ bytes from user "tenant"'
        await_condition("the problem", lambda: re.search(named, problems_for(root)))
        assert re.search(named, cluster.kvctl("status", "--user=root:root-password", check=False).stderr)
        public = str(tenant.do("/kvd.v1.Admin/ClusterStatus"))
        assert "a PUT request" in public and "tenant" not in public
        for disk in disks.values():
            disk.end("hanging-values")
        assert put.read_answer().header.revision
    await_condition("the end of the problem", lambda: "still applying" not in problems_for(root))
