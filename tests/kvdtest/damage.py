"""Damages the files of members, and waits for their repair."""

import base64
import json
import random

from kvdtest.cluster import await_condition
from kvdtest.members import voters
from kvdtest.metrics import metric

# The values cannot be compressed, so a test finds them in the files. The last one goes to a blob file.
VALUES = {f"k{i:03}": random.Random(i).randbytes(4000 if i == 300 else 400) for i in range(301)}


def fill(cluster, pairs=VALUES):
    """Writes the keys and values, and gets them into the files of all members."""
    lines = (
        json.dumps({"key": base64.b64encode(key.encode()).decode(), "value": base64.b64encode(value).decode()})
        for key, value in pairs.items()
    )
    cluster.kvctl("import", "-", stdin="\n".join(lines) + "\n")
    cluster.await_caught_up()
    for member in cluster.members:
        cluster.kvctl("snapshot", "save", str(member.folder / "saved.db"), endpoints=member.endpoint)


def flip(path, offset):
    with open(path, "r+b") as file:
        file.seek(offset)
        (byte,) = file.read(1)
        file.seek(offset)
        file.write(bytes([byte ^ 1]))


def flip_value(member, key):
    """Returns the file that has the value."""
    part = VALUES[key][100:116]
    (path,) = (file for file in member.data_dir.glob("member/state-*/*") if part in file.read_bytes())
    flip(path, path.read_bytes().index(part))
    return path


def values(member):
    """The keys of VALUES as the member returns them, or None."""
    done = member.cluster.kvctl(
        "get", "k", "--prefix", "-w", "json", endpoints=member.endpoint, check=False, timeout="2s"
    )
    if done.returncode != 0:
        return None
    return {
        base64.b64decode(kv["key"]).decode(): base64.b64decode(kv["value"]) for kv in json.loads(done.stdout)["kvs"]
    }


def gauge(member, name):
    return metric(member, f"kvd_disk_{name}")


def await_sound(cluster, standbys=()):
    def sound():
        for member in cluster.members:
            member.check_no_exit()
        return (
            all(gauge(m, "corrupt") == 0 and values(m) == VALUES for m in cluster.members)
            and voters(cluster) == [m.name for m in cluster.members if m not in standbys]
            and cluster.kvctl("status", check=False).returncode == 0
        )

    await_condition("sound members", sound)


def follower_of(cluster):
    leader = cluster.leader()
    return next(member for member in cluster.members if member is not leader)
