"""Tests membership changes with `kvctl member` while clients write, and members that were removed."""

import json
import re
import shutil
import signal

import pytest

from kvdtest.cluster import Member, await_condition, readiness
from kvdtest.json_client import JsonClient, b64
from kvdtest.load import assert_acknowledged, write_new_keys
from kvdtest.members import ids_by_name, join, members
from kvdtest.metrics import metric


@pytest.mark.core
def test_a_learner_is_added_and_promoted_and_replaces_a_member_under_load(cluster):
    first = list(cluster.members)
    old = ",".join(m.endpoint for m in first)
    with write_new_keys(cluster) as writer:
        writer.await_more(21)
        joined, text = join(cluster, "m4", "--learner")
        # Short ids are padded with spaces, as by etcdctl.
        assert re.search(r"^Member [ 0-9a-f]{16} added as learner to cluster [ 0-9a-f]{16}\n", text)
        assert 'KVD_INITIAL_CLUSTER_STATE="existing"' in text
        await_condition(
            "the learner to report its name", lambda: "m4" in [m.get("name") for m in members(cluster, endpoints=old)]
        )
        learner = next(m for m in members(cluster, endpoints=old) if m.get("name") == "m4")
        assert learner["isLearner"]
        refused = cluster.kvctl("put", "x", "y", endpoints=joined.endpoint, check=False)
        assert "etcdserver: rpc not supported for learner" in refused.stderr
        too_many = cluster.kvctl("member", "add", "m5", "--learner", "--peer-urls=http://127.0.0.1:1", check=False)
        assert "etcdserver: too many learner members in cluster" in too_many.stderr

        promote = ("member", "promote", f"{learner['ID']:x}")
        await_condition(
            "the promotion to succeed", lambda: cluster.kvctl(*promote, endpoints=old, check=False).returncode == 0
        )
        again = cluster.kvctl(*promote, endpoints=old, check=False)
        assert "etcdserver: can only promote a learner member" in again.stderr
        cluster.await_healthy()

        gone = cluster.leader()
        if gone is joined:
            gone = first[0]
        gone_id = ids_by_name(cluster)[gone.name]
        rest = [m for m in cluster.members if m is not gone]
        removed = cluster.kvctl("member", "remove", f"{gone_id:x}", endpoints=",".join(m.endpoint for m in rest))
        assert re.search(r"^Member +[0-9a-f]+ removed from cluster +[0-9a-f]+\n$", removed.stdout)
        assert gone.await_exit() == 0
        assert "this member was removed from its cluster" in gone.log()
        started_with = gone.arguments()
        gone.arguments = lambda: started_with
        cluster.members = rest
        cluster.await_healthy()
        writer.await_more(21)

    gone.start()
    assert gone.await_exit() == 1
    assert "was removed from its cluster and cannot rejoin" in gone.log()
    assert sorted(ids_by_name(cluster)) == sorted(m.name for m in rest)
    assert not any(m.get("isLearner") for m in members(cluster))
    assert_acknowledged(cluster, writer.acknowledged)
    cluster.await_caught_up()
    assert len(set(cluster.hashes())) == 1


def test_a_request_right_after_a_change_of_the_members_is_served_by_another_member(new_cluster):
    cluster = new_cluster(3)
    first, second, third = cluster.start().members
    learner, _ = join(cluster, "m4", "--learner")
    learner.await_log("ready to serve client requests")
    learner_id = await_condition("its name", lambda: ids_by_name(cluster, endpoints=first.endpoint).get("m4"))
    with JsonClient(learner.endpoint) as client:
        client.call("maintenance/status")

        def promoted():
            """The learner is paused, so it gets the request before it has applied its promotion."""
            learner.signal(signal.SIGSTOP)
            done = (
                cluster.kvctl("member", "promote", f"{learner_id:x}", endpoints=first.endpoint, check=False).returncode
                == 0
            )
            if done:
                client.request("POST", "/v3/kv/put", json.dumps({"key": b64("k")}))
            learner.signal(signal.SIGCONT)
            return done

        await_condition("the promotion to succeed", promoted)
        response = client.getresponse()
        body = response.read()
        assert response.status == 200, body
    assert not learner.status().get("isLearner")

    cluster.kvctl("member", "remove", f"{learner_id:x}", endpoints=second.endpoint)
    assert "m4" not in ids_by_name(cluster, endpoints=third.endpoint)
    assert learner.await_exit() == 0
    cluster.members.remove(learner)

    voter, _ = join(cluster, "m5")
    voter.await_log("ready to serve client requests")
    cluster.kvctl("put", "k", "v", endpoints=voter.endpoint)

    urls = [voter.peer_url, f"http://localhost:{voter.peer_port}"]
    cluster.kvctl(
        "member",
        "update",
        f"{ids_by_name(cluster, endpoints=voter.endpoint)['m5']:x}",
        f"--peer-urls={','.join(urls)}",
        endpoints=first.endpoint,
    )
    assert urls in [m["peerURLs"] for m in members(cluster, endpoints=second.endpoint)]
    cluster.kvctl("put", "k", "w", endpoints=voter.endpoint)


@pytest.mark.core
def test_a_cluster_grows_from_one_member_to_three_and_shrinks_again(new_cluster):
    cluster = new_cluster(1).start()
    for name in ("m2", "m3"):
        joined, _ = join(cluster, name)
        listed = {m.get("name", ""): m for m in members(cluster, endpoints=cluster.members[0].endpoint)}
        assert not any(m.get("isLearner") for m in listed.values())
        await_condition(
            f"{name} to serve",
            lambda: cluster.kvctl("endpoint", "health", endpoints=joined.endpoint, check=False).returncode == 0,
        )
    cluster.kvctl("put", "k", "v")
    cluster.kvctl("move-leader", f"{ids_by_name(cluster)['m3']:x}")
    assert cluster.leader().name == "m3"
    # The request may go to the removed member itself, which responds before it ends.
    while len(cluster.members) > 1:
        gone = cluster.members.pop(0)
        cluster.kvctl("member", "remove", f"{ids_by_name(cluster)[gone.name]:x}")
        assert gone.await_exit() == 0
    last = cluster.kvctl("member", "remove", f"{ids_by_name(cluster)['m3']:x}", check=False)
    assert "re-configuration failed due to not enough started members" in last.stderr
    assert cluster.kvctl("get", "k").stdout == "v"


def test_an_old_disk_of_a_former_single_member_is_refused_by_the_later_members(new_cluster):
    cluster = new_cluster(1).start()
    first = cluster.members[0]
    assert first.stop() == 0
    shutil.copytree(first.data_dir, first.folder / "copy")
    first.start()
    cluster.await_healthy()
    for name in ("m2", "m3"):
        join(cluster, name)
        cluster.await_healthy()
    assert first.stop() == 0
    first.start()
    cluster.await_healthy()  # Both other members have now seen this start.
    assert first.stop() == 0
    first.data_dir.rename(first.folder / "newer")
    (first.folder / "copy").rename(first.data_dir)
    # With its first --initial-cluster it asks nobody and is leader until another member connects.
    first.start(f"--initial-cluster=m1={first.peer_url}")
    assert first.await_exit() == 1
    # The others know it by the length of its log, or by the number of its last start.
    assert re.search(
        r"the data directory is missing acknowledged writes: "
        r".* but member [0-9a-f]+ (knows that|has seen start)",
        first.log(),
    )


@pytest.mark.core
def test_changes_that_would_lose_the_quorum_are_refused(cluster):
    leader = cluster.leader()
    down = next(m for m in cluster.members if m is not leader)
    other = next(m for m in cluster.members if m not in (leader, down))
    ids = ids_by_name(cluster)
    down.kill()
    up = f"{leader.endpoint},{other.endpoint}"
    await_condition("the loss to be noticed", lambda: "lost the connection to" in leader.log())
    added = cluster.kvctl("member", "add", "m4", "--peer-urls=http://127.0.0.1:1", endpoints=up, check=False)
    assert "etcdserver: unhealthy cluster" in added.stderr
    refused = cluster.kvctl("member", "remove", f"{ids[other.name]:x}", endpoints=up, check=False)
    assert "etcdserver: unhealthy cluster" in refused.stderr
    # Removing the dead member is allowed. It learns of that when it restarts.
    cluster.kvctl("member", "remove", f"{ids[down.name]:x}", endpoints=up)
    down.start()
    assert down.await_exit() == 0
    assert "this member was removed from its cluster" in down.log()


def test_a_stopping_member_can_wait_until_the_quorum_does_not_need_it(new_cluster):
    cluster = new_cluster(3, flags=["--shutdown-guard-max-wait=100s"]).start()
    leader = cluster.leader()
    down, stops = (m for m in cluster.members if m is not leader)
    down.kill()
    await_condition("the loss to be noticed", lambda: "lost the connection to" in leader.log())
    stops.signal(signal.SIGTERM)
    await_condition(
        "the member to wait for a permit",
        lambda: re.search(
            "waiting for the restart lock: without this member only 1 of 3 voters would be active", stops.log()
        ),
    )
    cluster.kvctl("put", "k", "v", endpoints=leader.endpoint)
    status, checks = readiness(stops)
    assert status == 200 and "[ ]shutdown is waiting for: without this member only 1 of 3" in checks
    down.start()
    assert stops.await_exit() == 0
    assert "restart lock acquired" in stops.log()


def test_a_member_returns_at_a_new_address(cluster):
    moved = next(m for m in cluster.members if m is not cluster.leader())
    identity = ids_by_name(cluster)[moved.name]
    assert moved.stop() == 0
    old, moved.peer_port = moved.peer_port, Member(cluster, "spare").peer_port
    rest = ",".join(m.endpoint for m in cluster.members if m is not moved)
    taken = cluster.kvctl("member", "update", f"{identity:x}", endpoints=rest, check=False)
    assert "member peer urls not provided" in taken.stderr
    assert taken.returncode == 128
    cluster.kvctl(
        "member", "update", f"{identity:x}", f"--peer-urls=http://127.0.0.1:{moved.peer_port}", endpoints=rest
    )
    moved.start()
    cluster.await_healthy()
    urls = [url for m in members(cluster) for url in m["peerURLs"]]
    assert f"http://127.0.0.1:{moved.peer_port}" in urls
    assert f"http://127.0.0.1:{old}" not in urls


def test_the_leader_gets_a_new_address_and_moves_there_later(cluster):
    leader = cluster.leader()
    others = [m for m in cluster.members if m is not leader]
    before = leader.arguments()
    new_port = Member(cluster, "spare").peer_port
    new_url = f"http://127.0.0.1:{new_port}"
    # Before the first second has passed: the members must not write their old URLs again.
    cluster.kvctl(
        "member",
        "update",
        f"{ids_by_name(cluster)[leader.name]:x}",
        f"--peer-urls={new_url}",
        endpoints=leader.endpoint,
        timeout="5s",
    )
    term = leader.status()["raftTerm"]

    def serve():
        for member in cluster.members:
            cluster.kvctl("put", member.name, "v", endpoints=member.endpoint)
        listed = {m["name"]: m["peerURLs"] for m in members(cluster)}
        assert listed[leader.name] == [new_url]

    serve()
    assert leader.status()["raftTerm"] == term
    # A member that starts now has never seen the old address, except from the leader itself.
    for member in others:
        member.kill()
        member.start()
        cluster.await_healthy()
        serve()
    # The leader, too, may start again before it moves.
    assert leader.stop() == 0
    leader.arguments = lambda: before
    leader.start()
    cluster.await_healthy()
    serve()
    assert leader.stop() == 0
    del leader.arguments
    leader.peer_port = new_port
    leader.start()
    cluster.await_healthy()
    serve()


def test_a_member_with_a_new_address_starts_with_the_old_list(cluster):
    old_list = cluster.initial_cluster()
    cluster.initial_cluster = lambda: old_list
    moved = next(m for m in cluster.members if m is not cluster.leader())
    assert moved.stop() == 0
    moved.peer_port = Member(cluster, "spare").peer_port
    moved.start()
    cluster.await_healthy()
    assert "--initial-cluster does not match" in moved.log()
    # Nobody ran `member update`: the member has told the others.
    await_condition(
        "the new address in the list",
        lambda: [f"http://127.0.0.1:{moved.peer_port}"] in [m["peerURLs"] for m in members(cluster)],
    )


def test_a_copy_of_a_disk_that_runs_beside_the_original_is_refused(cluster):
    leader = cluster.leader()
    original = next(m for m in cluster.members if m is not leader)
    # A copy that lacks an entry is refused for another reason. So nothing may follow this put.
    cluster.kvctl("put", "k", "v", endpoints=original.endpoint)
    assert original.stop() == 0
    copy = Member(cluster, "copy")
    shutil.copytree(original.data_dir, copy.data_dir)
    original.start()
    cluster.await_healthy()
    listed = cluster.initial_cluster()
    copy.name = original.name
    cluster.initial_cluster = lambda: listed
    copy.start()
    try:
        others = [m for m in cluster.members if m is not original]
        await_condition(
            "the others to refuse the copy", lambda: all("on a copy of the disk" in m.log() for m in others)
        )
        cluster.await_healthy()
        for member in cluster.members:
            cluster.kvctl("put", "k", "v", endpoints=member.endpoint)
    finally:
        copy.signal(signal.SIGKILL)  # It may have exited already, because its log is too old.
        copy.await_exit()
    assert original.stop() == 0
    original.start()
    cluster.await_healthy()


def test_the_metrics_of_peers_are_alive(cluster):
    ids = {name: f"{number:x}" for name, number in ids_by_name(cluster).items()}
    asked = cluster.leader()  # Certainly sends messages to both others.
    lost, third = (member for member in cluster.members if member is not asked)
    third_up = {"Local": ids[asked.name], "Remote": ids[third.name]}
    lost_up = {"Local": ids[asked.name], "Remote": ids[lost.name]}

    def value(name, labels):
        return metric(asked, f"etcd_network_{name}", **labels)

    for peer in (lost, third):
        await_condition(
            "a round trip to be measured", lambda: value("peer_round_trip_time_seconds_count", {"To": ids[peer.name]})
        )
    assert value("active_peers", lost_up) == 1
    assert value("known_peers", lost_up) == 1
    lost.kill()
    await_condition("messages to fail", lambda: value("peer_sent_failures_total", {"To": ids[lost.name]}))
    await_condition("the peer to be inactive", lambda: value("active_peers", lost_up) == 0)
    assert value("disconnected_peers_total", lost_up) >= 1
    assert value("active_peers", third_up) == 1
