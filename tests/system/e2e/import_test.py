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

    lines = [
        json.dumps({"key": base64.b64encode(key).decode(), "value": base64.b64encode(value).decode()}) + "\n"
        for key, value in stanzas.items()
    ]
    cluster = new_cluster(3).start()
    loader = subprocess.Popen(
        [str(BIN / "kvctl"), f"--endpoints={cluster.endpoints}", "import", "-"],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    )
    stack.callback(loader.kill)

    def feed(count):
        """Returns when the import has read nearly all of the next lines, so it has puts in flight."""
        loader.stdin.write("".join(lines[:count]))
        loader.stdin.flush()
        del lines[:count]

    feed(3000)
    leader = cluster.leader()
    follower = next(m for m in cluster.members if m is not leader)
    follower.signal(signal.SIGSTOP)
    stopped_at = time.monotonic()
    paused = [follower]  # Once it has resumed, it may win an election too.
    resume = threading.Timer(STOPPED_SECONDS, lambda: paused.pop().signal(signal.SIGCONT))
    resume.start()
    stack.callback(resume.cancel)

    killed = []
    for _ in range(3):
        feed(2000)
        victim = cluster.leader(but=paused)
        killed.append(victim.name)
        feed(6000)
        victim.kill()
        victim.start()
    feed(len(lines))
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
        # Only a retry may write a key twice.
        repeated = re.search(r"(\d+) puts retried", output)
        assert sum(kv["version"] - 1 for _, kv in pairs.values()) <= int(repeated[1] if repeated else 0)
    assert len(set(cluster.hashes())) == 1
