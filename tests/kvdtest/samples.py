"""The data that each release has stored (tests/system/upgrade/record_release.py), and what its tests share."""

import json

from google.protobuf.json_format import MessageToDict

from kvdtest.backups import flags
from kvdtest.cluster import Cluster
from kvdtest.environment import ROOT
from kvdtest.native import KV, RememberedWrites, contents, result_of
from kvdtest.stores import answers, run
from kvdtest.users import Client

MEMBERS = ROOT / "tests/system/upgrade/releases"  # A directory, a snapshot and a backup of a single member.
CLUSTERS = ROOT / "tests/system/upgrade/clusters"  # The directories and the backup of three killed members.
# The keys of two puts that only a leader without followers has in its log.
OVERWRITTEN = "overwritten by the next leader"
UNDECIDED = "committed if its leader is elected again"


def numbers(version):
    return tuple(map(int, version.split(".")))


def versions():
    """The releases that have any sample, oldest first. A test fails if one of them lacks the other kind."""
    return sorted(
        {file.name.removesuffix(".tar.xz") for each in (MEMBERS, CLUSTERS) for file in each.iterdir()}, key=numbers
    )


def unpack(samples, version, folder):
    """Returns the recorded answers."""
    run("tar", "-xf", samples / f"{version}.tar.xz", "-C", folder)
    return json.loads((folder / "answers.json").read_text())


def backup_flags(folder):
    return flags(f"file://{folder}/backup", folder / "key")


def declared_quotas(version):
    """The flags that declare a quota in the cluster of this release. A leader without them would remove it."""
    return ["--quotas={declared/: {keys: 5}}"] if numbers(version) >= (0, 2) else []


def three_members(version, folder):
    """The cluster of a release, not started yet. Its peer secret is in `folder`."""
    return Cluster(3, ["--bcrypt-cost=4", f"--peer-secret-file={folder}/peer-secret", *declared_quotas(version)])


def has_logged(member, key):
    """Whether the Raft log has a recent put of this key. The member need not run."""
    return any(key.encode() in file.read_bytes() for file in (member.data_dir / "member/log").glob("*.log"))


def remember_writes(client, name):
    """Leaves a session with each kind of result, and stores the requests so that a later release can retry them."""
    writes = RememberedWrites(client, f"remembered/{name}/").writes
    client.do(KV + "Put", key=f"retries/{name}", value=json.dumps(writes, default=bytes.hex))


def retry_remembered_writes(client):
    results = {}
    for name, writes in contents(client, "retries/").items():
        for number, (method, fields) in enumerate(json.loads(writes)):
            fields["write_id"]["session"] = bytes.fromhex(fields["write_id"]["session"])
            result = result_of(client, method, **fields)
            results[f"{name} {number} {method}"] = result if isinstance(result, dict) else MessageToDict(result)
    return results


def cluster_answers(member, store, version):
    """Adds to `answers` what etcd's key and user API does not show, as far as the release `version` has it."""
    client = Client(member, store.token)
    found = answers(store)
    listed = store.call("cluster/member/list")
    found["cluster"] = listed["header"]["cluster_id"]
    found["members"] = {each["name"]: [each["ID"], each["peerURLs"]] for each in listed["members"]}
    if numbers(version) >= (0, 2):
        found["lease owners"] = {
            str(each.id): each.owner.decode() for each in client.do("/kvd.v1.Browse/Leases").leases
        }
        found["quotas"] = {
            each.quota.prefix.decode(): [each.quota.keys, each.quota.bytes, each.declared, each.keys]
            for each in client.do("/kvd.v1.Quotas/List").quotas
        }
    if numbers(version) >= (0, 4):
        found["days to live"] = client.do("/kvd.v1.KV/GetTtl", key="expiring").ttl_seconds // 86400
    if numbers(version) >= (0, 5):
        found["retries"] = retry_remembered_writes(client)
    return found
