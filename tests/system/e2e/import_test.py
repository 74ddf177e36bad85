"""Tests `kvctl import` with a large data set, while members fail.

During the import the leader is killed three times, and a follower is paused for 30 seconds.
Afterwards all members must have all keys.
"""

import base64
import json
import random
import re
import signal
import subprocess
import threading
import time

from kvdtest.cluster import await_condition
from kvdtest.environment import BIN, TIMEOUT

STOPPED_SECONDS = 30


def package_index():
    """Returns {key: description} of made-up packages. Their number and sizes are like those of Debian."""
    dice = random.Random(1)
    return {
        b"/debian/%x/%d" % (dice.getrandbits(64), number): dice.randbytes(int(dice.lognormvariate(5.8, 0.6)))
        .hex()
        .encode()
        for number in range(60_000)
    }


def read_back(member):
    """Returns all keys below /debian/, read from this member's local state."""
    result = subprocess.run(
        [
            str(BIN / "kvctl"),
            f"--endpoints={member.endpoint}",
            "--command-timeout=120s",
            "get",
            "/debian/",
            "--prefix",
            "--consistency=s",
            "-w",
            "json",
        ],
        capture_output=True,
        check=True,
    )
    answer = json.loads(result.stdout)
    pairs = {base64.b64decode(kv["key"]): (base64.b64decode(kv.get("value", "")), kv) for kv in answer["kvs"]}
    return answer, pairs


def test_an_import_survives_killed_leaders_and_a_paused_follower(new_cluster, stack):
    stanzas = package_index()

    cluster = new_cluster(3)
    source = cluster.folder / "packages.jsonl"
    with source.open("w") as out:
        for key, value in stanzas.items():
            pair = {"key": base64.b64encode(key).decode(), "value": base64.b64encode(value).decode()}
            out.write(json.dumps(pair) + "\n")
    cluster.start()
    loader = subprocess.Popen(
        [str(BIN / "kvctl"), f"--endpoints={cluster.endpoints}", "import", str(source)],
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    )
    stack.callback(loader.kill)

    stopped = [None]

    def revision():
        seen = [
            s["header"]["revision"] for m in cluster.members if m.process and m is not stopped[0] and (s := m.status())
        ]
        return max(seen, default=0)

    def await_revision(target):
        await_condition(f"revision {target}", lambda: revision() >= target)

    # The faults happen at fixed fractions of the import.
    await_revision(len(stanzas) // 20)
    leader = cluster.leader()
    follower = next(m for m in cluster.members if m is not leader)
    stopped[0] = follower
    follower.signal(signal.SIGSTOP)
    stopped_at = time.monotonic()
    paused = [follower]  # Once it has resumed, it may win an election too.
    resume = threading.Timer(STOPPED_SECONDS, lambda: paused.pop().signal(signal.SIGCONT))
    resume.start()
    stack.callback(resume.cancel)

    killed = []
    for share in (0.15, 0.3, 0.45):
        await_revision(int(len(stanzas) * share))
        victim = cluster.leader(but=paused)
        killed.append(victim.name)
        victim.kill()
        victim.start()
    resume.join()
    assert time.monotonic() - stopped_at >= STOPPED_SECONDS

    output, _ = loader.communicate(timeout=10 * TIMEOUT)
    print(f"{len(stanzas)} keys; leaders killed: {killed}; {output.splitlines()[-1]}")
    assert loader.returncode == 0, output

    cluster.await_healthy()
    cluster.await_caught_up()
    for member in cluster.members:
        answer, pairs = read_back(member)
        assert answer["count"] == len(stanzas)
        for key, value in stanzas.items():
            assert pairs[key][0] == value, f"{key} on {member.name}"
        # Every put makes one revision, so the versions must add up to the last revision.
        versions = [kv["version"] for _, kv in pairs.values()]
        assert sum(versions) == answer["header"]["revision"] - 1
        revisions = {kv["mod_revision"] for _, kv in pairs.values()}
        assert len(revisions) == len(pairs), "two keys share a revision"
        repeated = int(re.search(r"(\d+) puts retried", output).group(1))
        assert sum(versions) - len(pairs) <= repeated
    assert len(set(cluster.hashes())) == 1
