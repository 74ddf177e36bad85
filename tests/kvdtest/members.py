"""Starts members that find each other, adds members, and lists them."""

import json
import re

from kvdtest.cluster import Cluster, Member, await_condition
from kvdtest.metrics import metric


class Joiner(Member):
    """A member that is started with --join instead of --initial-cluster."""

    def arguments(self):
        listed = ",".join(
            f"{m.name}=127.0.0.1:{m.peer_port}" for m in self.cluster.members if m.name in self.cluster.listed
        )
        return [*[a for a in super().arguments() if not a.startswith("--initial-cluster=")], f"--join={listed}"]


def joiners(members=3, **options):
    """Returns a cluster of such members, not started yet."""
    cluster = Cluster(0, **options)
    cluster.listed = [f"m{number}" for number in range(1, members + 1)]
    cluster.members = [Joiner(cluster, name) for name in cluster.listed]
    return cluster


def identity(member):
    """Returns the cluster id and member id that the process logged last, or None."""
    said = re.findall(r"member of the cluster: cluster=([0-9a-f]+) member=([0-9a-f]+)", member.log())
    return said[-1] if said else None


def voters(cluster):
    listed = cluster.kvctl("member", "list", "-w", "json", check=False, timeout="5s")
    if listed.returncode != 0:
        return None
    members = json.loads(listed.stdout)["members"]
    return sorted(m.get("name", "") for m in members if not m.get("isLearner"))


def await_standbys(cluster, count):
    def standbys():
        return [member for member in cluster.members if member.process and metric(member, "kvd_member_is_standby")]

    await_condition(f"{count} standbys", lambda: len(standbys()) == count)


def members(cluster, **options):
    return json.loads(cluster.kvctl("member", "list", "-w", "json", **options).stdout)["members"]


def ids_by_name(cluster, **options):
    return {m.get("name", ""): m["ID"] for m in members(cluster, **options)}


def join(cluster, name, *flags):
    """Adds a member through the API and starts it with the settings that kvctl prints. Returns the
    member and the output of kvctl."""
    member = Member(cluster, name)
    added = cluster.kvctl("member", "add", name, f"--peer-urls=http://127.0.0.1:{member.peer_port}", *flags)
    listed = re.search(r'^KVD_INITIAL_CLUSTER="(.*)"$', added.stdout, re.MULTILINE).group(1)
    member.arguments_of = member.arguments
    member.arguments = lambda: [
        *[a for a in member.arguments_of() if not a.startswith("--initial-cluster=")],
        f"--initial-cluster={listed}",
        "--initial-cluster-state=existing",
    ]
    cluster.members.append(member)
    member.start()
    return member, added.stdout
