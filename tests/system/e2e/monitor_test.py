"""Tests what a member says about its cluster: `kvctl top --by`, the problems, and the console's routes."""

import json
import re
import signal

import pytest

from kvdtest.cluster import Cluster, await_condition, fetch
from kvdtest.grpc_client import Connection
from kvdtest.json_client import JsonClient, b64
from kvdtest.protos import etcd
from kvdtest.users import READWRITE, Client


def problems(member):
    status, body = fetch(member, "/cluster.json")
    return [problem["summary"] for problem in json.loads(body).get("problems", [])] if status == 200 else None


def test_top_names_the_one_of_fifty_clients_that_floods_a_prefix(new_cluster):
    cluster = new_cluster(3, ["--bcrypt-cost=4"]).start()
    first, *others = cluster.members
    root = Client(first).enable()
    for number in range(50):
        root.add_user(f"u{number}", (READWRITE, "/", "0"))
    users = [root.login(f"u{number}").at(others[number % 2]) for number in range(50)]

    def busiest(by):
        table = cluster.kvctl(
            "top", "--by", by, "--count=1", "--interval=100ms", "--user=root:root-password", endpoints=first.endpoint
        ).stdout
        return table.splitlines()[1].split()

    def named():
        for number, user in enumerate(users):
            user.do("KV/Put", key=f"/app/{number}/state")
            for job in range(8):
                users[17].do("KV/Put", key=f"/app/\x1b[2J/{number}/{job}")
        prefix, client = busiest("prefix"), busiest("client")
        return (prefix[0], prefix[-1]) == (client[-1], client[1]) == (r"/app/\x1b[2J/", "u17")

    await_condition("both tables to begin with the flood", named)
    assert not re.search("u17|/app/", fetch(first, "/cluster.json")[1])


def test_a_watcher_whose_client_does_not_read_is_named():
    with Cluster(1).start() as cluster, Connection(cluster.endpoints, window=0) as stalled:
        stalled.send(
            stalled.request("/etcdserverpb.Watch/Watch", etcd.WatchRequest(create_request={"key": "hot"}), close=False)
        )

        def lagging():
            with JsonClient(cluster.endpoints) as client:
                client.call("kv/put", key=b64("hot"), value=b64("v" * 50_000))
                return client.call("kvd/activity").get("lagging_watchers")

        (watcher,) = await_condition("a lagging watcher", lagging)
        assert (watcher["key"], watcher["blocked"], watcher["client"]["port"]) == (
            b64("hot"),
            True,
            stalled.socket.getsockname()[1],
        )


@pytest.mark.core
def test_the_console_and_kvctl_status_name_the_same_problems(new_cluster):
    cluster = new_cluster(3)
    m1, m2, m3 = cluster.members
    m1.start()
    assert "not serving clients" in await_condition("the admin port", lambda: problems(m1))[0]
    m2.start()
    m3.start()
    await_condition("no problem", lambda: problems(m1) == [])
    m3.signal(signal.SIGSTOP)
    await_condition("m3 to be down", lambda: problems(m1) == ["member m3 is down"])
    m2.kill()
    lost = "no quorum: only 1 of 3 voters is reachable, so writes fail"
    await_condition("the lost quorum", lambda: problems(m1) == [lost, "member m2 is down", "member m3 is down"])
    status = cluster.kvctl("status", endpoints=m1.endpoint, check=False)
    assert re.search(f"Critical: {lost}\n.*`kvctl recover plan --endpoints=", status.stderr)


def test_kvctl_status_names_no_problem_that_has_just_ended(new_cluster):
    cluster = new_cluster(1).start()
    Client(cluster.members[0]).do("Maintenance/Alarm", action="ACTIVATE", memberID=7, alarm="CORRUPT")
    assert "Critical: alarm CORRUPT" in cluster.kvctl("status", check=False).stderr
    cluster.kvctl("alarm", "disarm")
    assert "CORRUPT" not in cluster.status().stderr


def test_a_flag_turns_the_console_off():
    for flags, found in ([], 200), (["--console=false"], 404):
        with Cluster(1, flags).start() as cluster:
            with JsonClient(cluster.endpoints) as client:
                assert client.ask("/", method="GET").getheader("Location") == (None if flags else "ui/")
            for path, status in ("/", found), ("/cluster.json", found), ("/other", 404):
                assert fetch(cluster.members[0], path)[0] == status, path
                with JsonClient(cluster.endpoints) as client:
                    assert client.ask("/ui" + path, method="GET").status == status, path
