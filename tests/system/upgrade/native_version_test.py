"""Sessions, leases, locks and cluster IDs of kvd.v1 wait for cluster version 5."""

import json
import shutil

import pytest

from kvdtest.cluster import await_condition
from kvdtest.native import KV, RememberedWrites, acquire, assert_nothing_of_version_5
from kvdtest.samples import CLUSTERS, three_members, unpack
from kvdtest.stores import PASSWORD, Store
from kvdtest.users import Client


@pytest.mark.namespaces  # So the members can have their recorded addresses.
def test_they_are_handed_out_once_the_last_member_of_0_4_0_is_upgraded(folder, stack, monkeypatch):
    monkeypatch.setenv("KVCTL_USER", f"root:{PASSWORD}")
    unpack(CLUSTERS, "0.4.0", folder)
    cluster = stack.enter_context(three_members("0.4.0", folder))
    roles = {}
    for role, (name, *ports) in json.loads((folder / "cluster.json").read_text())["members"].items():
        (member,) = [each for each in cluster.members if each.name == name]
        member.peer_port, member.client_port = ports
        shutil.move(folder / role, member.data_dir)
        roles[role] = member

    # The follower is down, so it may still run 0.4.0.
    for role in "leader", "deposed":
        roles[role].start()
    client = Client(roles["leader"], Store(roles["leader"]).token)
    cluster.kvctl("alarm", "disarm", endpoints=client.member.endpoint)
    for role in "leader", "deposed":
        assert_nothing_of_version_5(client.at(roles[role]))
    refused = cluster.kvctl("incr", "counter", endpoints=client.member.endpoint, check=False)
    assert refused.returncode == 1 and "upgrade all members" in refused.stderr

    roles["follower"].start()
    cluster_id = await_condition("the cluster ID", lambda: client.do(KV + "BatchGet").cluster_id)
    assert acquire(client, "new/lock")[1].cluster_id == cluster_id
    RememberedWrites(client, "new/").assert_remembered(client.at(roles["deposed"]))
