"""Tests membership changes with `kvctl member` while clients write, and members that were removed.

Run: python3 tests/e2e/members_test.py (see cluster.py).
"""

import json
import re
import shutil
import signal
import threading
import unittest
import urllib.request

from cluster import PATIENCE, Cluster, Member, await_condition
from json_client import JsonClient, b64


class Writer(threading.Thread):
    """A thread that keeps writing new keys and remembers the acknowledged ones."""

    def __init__(self, cluster):
        super().__init__()
        self.cluster = cluster
        self.acknowledged = []
        self.ended = threading.Event()
        self.start()

    def run(self):
        number = 0
        while not self.ended.is_set() and not self.cluster.closed.is_set():
            number += 1
            put = self.cluster.kvctl("put", f"load/{number:06}", str(number), check=False)
            if put.returncode == 0:
                self.acknowledged.append(number)

    def end(self):
        self.ended.set()
        self.join()


def members(cluster, **options):
    return json.loads(cluster.kvctl("member", "list", "-w", "json", **options).stdout)["members"]


def ids_by_name(cluster, **options):
    return {m.get("name", ""): m["ID"] for m in members(cluster, **options)}


def join(cluster, name, *flags):
    """Adds a member through the API and starts it with the settings that kvctl prints. Returns the
    member and the output of kvctl."""
    member = Member(cluster, name)
    added = cluster.kvctl("member", "add", name, f"--peer-urls=http://127.0.0.1:{member.peer_port}",
                          *flags)
    listed = re.search(r'^KVD_INITIAL_CLUSTER="(.*)"$', added.stdout, re.MULTILINE).group(1)
    member.arguments_of = member.arguments
    member.arguments = lambda: [
        *[a for a in member.arguments_of() if not a.startswith("--initial-cluster=")],
        f"--initial-cluster={listed}", "--initial-cluster-state=existing"]
    cluster.members.append(member)
    member.start()
    return member, added.stdout


class MembersTest(unittest.TestCase):
    def test_a_learner_is_added_and_promoted_and_replaces_a_member_under_load(self):
        with Cluster(3) as cluster:
            cluster.start()
            first = list(cluster.members)
            old = ",".join(m.endpoint for m in first)
            writer = Writer(cluster)
            try:
                await_condition("the first writes", lambda: len(writer.acknowledged) > 20)
                joined, text = join(cluster, "m4", "--learner")
                # Short ids are padded with spaces, as by etcdctl.
                self.assertRegex(text, r"^Member [ 0-9a-f]{16} added as learner to cluster [ 0-9a-f]{16}\n")
                self.assertIn('KVD_INITIAL_CLUSTER_STATE="existing"', text)
                await_condition("the learner to report its name",
                                lambda: "m4" in [m.get("name") for m in members(cluster, endpoints=old)])
                learner = next(m for m in members(cluster, endpoints=old) if m.get("name") == "m4")
                self.assertTrue(learner["isLearner"])
                refused = cluster.kvctl("put", "x", "y", endpoints=joined.endpoint, check=False)
                self.assertIn("etcdserver: rpc not supported for learner", refused.stderr)
                too_many = cluster.kvctl("member", "add", "m5", "--learner",
                                         "--peer-urls=http://127.0.0.1:1", check=False)
                self.assertIn("etcdserver: too many learner members in cluster", too_many.stderr)

                promote = ("member", "promote", f"{learner['ID']:x}")
                await_condition("the promotion to succeed", lambda: cluster.kvctl(
                    *promote, endpoints=old, check=False).returncode == 0)
                again = cluster.kvctl(*promote, endpoints=old, check=False)
                self.assertIn("etcdserver: can only promote a learner member", again.stderr)
                cluster.await_healthy()

                gone = cluster.leader()
                if gone is joined:
                    gone = first[0]
                gone_id = ids_by_name(cluster)[gone.name]
                rest = [m for m in cluster.members if m is not gone]
                removed = cluster.kvctl("member", "remove", f"{gone_id:x}",
                                        endpoints=",".join(m.endpoint for m in rest))
                self.assertRegex(removed.stdout, r"^Member +[0-9a-f]+ removed from cluster +[0-9a-f]+\n$")
                self.assertEqual(gone.await_exit(), 0)
                self.assertIn("this member was removed from its cluster", gone.log())
                started_with = gone.arguments()
                gone.arguments = lambda: started_with
                cluster.members = rest
                cluster.await_healthy()
                more = len(writer.acknowledged)
                await_condition("20 more writes", lambda: len(writer.acknowledged) > more + 20)
            finally:
                writer.end()

            gone.start()
            self.assertEqual(gone.await_exit(), 1)
            self.assertIn("was removed from its cluster and cannot come back", gone.log())
            self.assertEqual(sorted(ids_by_name(cluster)), sorted(m.name for m in rest))
            self.assertFalse(any(m.get("isLearner") for m in members(cluster)))
            got = cluster.kvctl("get", "--prefix", "load/", "--print-value-only").stdout.split()
            lost = set(map(str, writer.acknowledged)) - set(got)
            self.assertEqual(lost, set())
            cluster.await_caught_up()
            self.assertEqual(len(set(cluster.hashes())), 1)

    def test_a_request_right_after_a_change_of_the_members_is_served_by_another_member(self):
        with Cluster(3) as cluster:
            first, second, third = cluster.start().members
            learner, _ = join(cluster, "m4", "--learner")
            learner.await_log("ready to serve client requests")
            learner_id = await_condition("its name", lambda: ids_by_name(cluster, endpoints=first.endpoint).get("m4"))
            with JsonClient(learner.endpoint) as client:
                client.call("maintenance/status")

                def promoted():
                    """The learner is paused, so it gets the request before it has applied its promotion."""
                    learner.signal(signal.SIGSTOP)
                    done = cluster.kvctl("member", "promote", f"{learner_id:x}", endpoints=first.endpoint,
                                         check=False).returncode == 0
                    if done:
                        client.request("POST", "/v3/kv/put", json.dumps({"key": b64("k")}))
                    learner.signal(signal.SIGCONT)
                    return done

                await_condition("the promotion to succeed", promoted)
                response = client.getresponse()
                self.assertEqual(response.status, 200, response.read())
            self.assertFalse(learner.status().get("isLearner"))

            cluster.kvctl("member", "remove", f"{learner_id:x}", endpoints=second.endpoint)
            self.assertNotIn("m4", ids_by_name(cluster, endpoints=third.endpoint))
            self.assertEqual(learner.await_exit(), 0)
            cluster.members.remove(learner)

            voter, _ = join(cluster, "m5")
            voter.await_log("ready to serve client requests")
            cluster.kvctl("put", "k", "v", endpoints=voter.endpoint)

            urls = [voter.peer_url, f"http://localhost:{voter.peer_port}"]
            cluster.kvctl("member", "update", f"{ids_by_name(cluster, endpoints=voter.endpoint)['m5']:x}",
                          f"--peer-urls={','.join(urls)}", endpoints=first.endpoint)
            self.assertIn(urls, [m["peerURLs"] for m in members(cluster, endpoints=second.endpoint)])
            cluster.kvctl("put", "k", "w", endpoints=voter.endpoint)

    def test_a_cluster_grows_from_one_member_to_three_and_shrinks_again(self):
        with Cluster(1) as cluster:
            cluster.start()
            for name in ("m2", "m3"):
                joined, _ = join(cluster, name)
                listed = {m.get("name", ""): m for m in members(cluster, endpoints=cluster.members[0].endpoint)}
                self.assertFalse(any(m.get("isLearner") for m in listed.values()))
                await_condition(f"{name} to serve", lambda: cluster.kvctl(
                    "endpoint", "health", endpoints=joined.endpoint, check=False).returncode == 0)
            cluster.kvctl("put", "k", "v")
            cluster.kvctl("move-leader", f"{ids_by_name(cluster)['m3']:x}")
            self.assertEqual(cluster.leader().name, "m3")
            # The request may go to the removed member itself, which responds before it ends.
            while len(cluster.members) > 1:
                gone = cluster.members.pop(0)
                cluster.kvctl("member", "remove", f"{ids_by_name(cluster)[gone.name]:x}")
                self.assertEqual(gone.await_exit(), 0)
            last = cluster.kvctl("member", "remove", f"{ids_by_name(cluster)['m3']:x}", check=False)
            self.assertIn("re-configuration failed due to not enough started members", last.stderr)
            self.assertEqual(cluster.kvctl("get", "k").stdout, "k\nv\n")

    def test_an_old_disk_of_a_former_single_member_is_refused_by_the_later_members(self):
        with Cluster(1) as cluster:
            cluster.start()
            first = cluster.members[0]
            self.assertEqual(first.stop(), 0)
            shutil.copytree(first.data_dir, first.folder / "copy")
            first.start()
            cluster.await_healthy()
            for name in ("m2", "m3"):
                join(cluster, name)
                cluster.await_healthy()
            self.assertEqual(first.stop(), 0)
            first.start()
            cluster.await_healthy()  # Both other members have now seen this start.
            self.assertEqual(first.stop(), 0)
            first.data_dir.rename(first.folder / "newer")
            (first.folder / "copy").rename(first.data_dir)
            # With its first --initial-cluster it asks nobody and is leader until another member connects.
            first.start(f"--initial-cluster=m1={first.peer_url}")
            self.assertEqual(first.await_exit(), 1)
            # The others know it by the length of its log, or by the number of its last start.
            self.assertRegex(first.log(), r"this disk is older than what its member acknowledged: "
                                          r".* but member [0-9a-f]+ (knows that|has seen start)")

    def test_changes_that_would_lose_the_quorum_are_refused(self):
        with Cluster(3) as cluster:
            cluster.start()
            leader = cluster.leader()
            down = next(m for m in cluster.members if m is not leader)
            other = next(m for m in cluster.members if m not in (leader, down))
            ids = ids_by_name(cluster)
            down.kill()
            up = f"{leader.endpoint},{other.endpoint}"
            await_condition("the loss to be noticed", lambda: "lost the connection to" in leader.log())
            added = cluster.kvctl("member", "add", "m4", "--peer-urls=http://127.0.0.1:1",
                                  endpoints=up, check=False)
            self.assertIn("etcdserver: unhealthy cluster", added.stderr)
            refused = cluster.kvctl("member", "remove", f"{ids[other.name]:x}", endpoints=up, check=False)
            self.assertIn("etcdserver: unhealthy cluster", refused.stderr)
            # Removing the dead member is allowed. It learns of that when it restarts.
            cluster.kvctl("member", "remove", f"{ids[down.name]:x}", endpoints=up)
            down.start()
            self.assertEqual(down.await_exit(), 0)
            self.assertIn("this member was removed from its cluster", down.log())

    def test_a_stopping_member_can_wait_until_the_quorum_does_not_need_it(self):
        with Cluster(3, flags=["--shutdown-guard-max-wait=100s"]) as cluster:
            cluster.start()
            leader = cluster.leader()
            down, stops = (m for m in cluster.members if m is not leader)
            down.kill()
            await_condition("the loss to be noticed", lambda: "lost the connection to" in leader.log())
            stops.signal(signal.SIGTERM)
            await_condition("the member to wait for a permit", lambda: re.search(
                "waiting for the permit to stop: without this member only 1 of 3 voters would be active",
                stops.log()))
            cluster.kvctl("put", "k", "v", endpoints=leader.endpoint)
            ready = urllib.request.urlopen(f"http://127.0.0.1:{stops.admin_port}/readyz?verbose")
            self.assertIn("[ ]stopping waits for: without this member only 1 of 3", ready.read().decode())
            down.start()
            self.assertEqual(stops.await_exit(), 0)
            self.assertIn("the leader permits it; it remains a member", stops.log())

    def test_a_member_returns_at_a_new_address(self):
        with Cluster(3) as cluster:
            cluster.start()
            moved = next(m for m in cluster.members if m is not cluster.leader())
            identity = ids_by_name(cluster)[moved.name]
            self.assertEqual(moved.stop(), 0)
            old, moved.peer_port = moved.peer_port, Member(cluster, "spare").peer_port
            rest = ",".join(m.endpoint for m in cluster.members if m is not moved)
            taken = cluster.kvctl("member", "update", f"{identity:x}", endpoints=rest, check=False)
            self.assertIn("member peer urls not provided", taken.stderr)
            self.assertEqual(taken.returncode, 128)
            cluster.kvctl("member", "update", f"{identity:x}",
                          f"--peer-urls=http://127.0.0.1:{moved.peer_port}", endpoints=rest)
            moved.start()
            cluster.await_healthy()
            urls = [url for m in members(cluster) for url in m["peerURLs"]]
            self.assertIn(f"http://127.0.0.1:{moved.peer_port}", urls)
            self.assertNotIn(f"http://127.0.0.1:{old}", urls)

    def test_the_leader_gets_a_new_address_and_moves_there_later(self):
        with Cluster(3) as cluster:
            cluster.start()
            leader = cluster.leader()
            others = [m for m in cluster.members if m is not leader]
            before = leader.arguments()
            new_port = Member(cluster, "spare").peer_port
            new_url = f"http://127.0.0.1:{new_port}"
            # Before the first second has passed: the members must not write their old URLs again.
            cluster.kvctl("member", "update", f"{ids_by_name(cluster)[leader.name]:x}",
                          f"--peer-urls={new_url}", endpoints=leader.endpoint, timeout="5s")
            term = leader.status()["raftTerm"]

            def serve():
                for member in cluster.members:
                    cluster.kvctl("put", member.name, "v", endpoints=member.endpoint)
                listed = {m["name"]: m["peerURLs"] for m in members(cluster)}
                self.assertEqual(listed[leader.name], [new_url])

            serve()
            self.assertEqual(leader.status()["raftTerm"], term)
            # A member that starts now has never seen the old address, except from the leader itself.
            for member in others:
                member.kill()
                member.start()
                cluster.await_healthy()
                serve()
            # The leader, too, may start again before it moves.
            self.assertEqual(leader.stop(), 0)
            leader.arguments = lambda: before
            leader.start()
            cluster.await_healthy()
            serve()
            self.assertEqual(leader.stop(), 0)
            del leader.arguments
            leader.peer_port = new_port
            leader.start()
            cluster.await_healthy()
            serve()

    def test_a_member_with_a_new_address_starts_with_the_old_list(self):
        with Cluster(3) as cluster:
            cluster.start()
            old_list = cluster.initial_cluster()
            cluster.initial_cluster = lambda: old_list
            moved = next(m for m in cluster.members if m is not cluster.leader())
            self.assertEqual(moved.stop(), 0)
            moved.peer_port = Member(cluster, "spare").peer_port
            moved.start()
            cluster.await_healthy()
            self.assertIn("--initial-cluster is ignored, because", moved.log())
            # Nobody ran `member update`: the member has told the others.
            await_condition("the new address in the list", lambda: [
                f"http://127.0.0.1:{moved.peer_port}"] in [m["peerURLs"] for m in members(cluster)])

    def test_a_copy_of_a_disk_that_runs_beside_the_original_is_refused(self):
        with Cluster(3) as cluster:
            cluster.start()
            leader = cluster.leader()
            original = next(m for m in cluster.members if m is not leader)
            # A copy that lacks an entry is refused for another reason. So nothing may follow this put.
            cluster.kvctl("put", "k", "v", endpoints=original.endpoint)
            self.assertEqual(original.stop(), 0)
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
                await_condition("the others to refuse the copy", lambda: all(
                    "one of them runs on a copy of the disk" in m.log() for m in others))
                cluster.await_healthy()
                for member in cluster.members:
                    cluster.kvctl("put", "k", "v", endpoints=member.endpoint)
            finally:
                copy.signal(signal.SIGKILL)  # It may have exited already, because its log is too old.
                copy.await_exit()
            self.assertEqual(original.stop(), 0)
            original.start()
            cluster.await_healthy()

    def test_the_metrics_of_peers_are_alive(self):
        with Cluster(3) as cluster:
            cluster.start()
            ids = {name: f"{number:x}" for name, number in ids_by_name(cluster).items()}
            asked = cluster.leader()  # Certainly sends messages to both others.
            lost, third = (member for member in cluster.members if member is not asked)
            third_up = f'Local="{ids[asked.name]}",Remote="{ids[third.name]}"'
            lost_up = f'Local="{ids[asked.name]}",Remote="{ids[lost.name]}"'

            def value(metric, labels):
                page = urllib.request.urlopen(f"http://127.0.0.1:{asked.admin_port}/metrics").read().decode()
                line = re.search(rf"^etcd_network_{metric}{{{labels}}} (\S+)$", page, re.MULTILINE)
                return float(line.group(1)) if line else None

            for peer in (lost, third):
                await_condition("a round trip to be measured", lambda: value(
                    "peer_round_trip_time_seconds_count", f'To="{ids[peer.name]}"'))
            self.assertEqual(value("active_peers", lost_up), 1)
            self.assertEqual(value("known_peers", lost_up), 1)
            lost.kill()
            await_condition("messages to fail", lambda: value(
                "peer_sent_failures_total", f'To="{ids[lost.name]}"'))
            self.assertEqual(value("active_peers", lost_up), 0)
            self.assertGreaterEqual(value("disconnected_peers_total", lost_up), 1)
            self.assertEqual(value("active_peers", third_up), 1)


if __name__ == "__main__":
    unittest.main()
