"""Tests kvd with the original etcdctl: every command must print the same as with a real etcd.

It uses every etcdctl in PATH. The expected output is in golden/, one file for each version of etcdctl.
KVD_REWRITE=1 records it anew from etcd 3.7.
"""

import json
import os
import pathlib
import re
import shlex
import shutil
import subprocess
import tempfile
import warnings

import pytest

from kvdtest.cluster import Cluster, await_condition
from kvdtest.ports import free_ports
from kvdtest.programs import etcd_programs, require_program

pytestmark = pytest.mark.needs("etcdctl")


GOLDEN = pathlib.Path(__file__).parent / "golden"

# Arguments and standard input. The commands run in this order on an empty store.
TABLE = [
    ("get nothing", None),
    ("put foo bar", None),
    ("put foo", "from stdin"),
    ("get foo", None),
    ("get foo -w json", None),
    ("get foo -w fields", None),
    ("get foo --hex", None),
    ("put foo bar2 --prev-kv", None),
    ("put foo bar3 --prev-kv -w json", None),
    ("put foo --ignore-value", None),
    ("put foo x --ignore-lease", None),
    ("put absent --ignore-value", None),
    ("put foo x --lease 1234", None),
    ("put a 1", None),
    ("put b 2", None),
    ("put c 3", None),
    ("put d 4", None),
    ("put ab 5", None),
    ("put b 22", None),
    ("put c 33", None),
    ("put c 333", None),
    ("get a d", None),
    ("get a --prefix", None),
    ("get a --from-key", None),
    ("get --prefix ''", None),
    ("get --prefix '' --keys-only", None),
    ("get --prefix '' --count-only -w fields", None),
    ("get --prefix '' --limit 2 -w json", None),
    ("get --prefix '' --limit 2 --keys-only -w json", None),
    ("get --prefix '' --order DESCEND", None),
    ("get --prefix '' --sort-by VERSION --order DESCEND -w json", None),
    ("get --prefix '' --sort-by CREATE", None),
    ("get --prefix '' --sort-by MODIFY --order DESCEND", None),
    ("get --prefix '' --sort-by VALUE --order ASCEND", None),
    ("get --prefix '' --sort-by KEY --order DESCEND --limit 1", None),
    ("get --prefix '' --sort-by NONSENSE", None),
    ("get c --rev 6 -w json", None),
    ("get --prefix '' --rev 7", None),
    ("get c --rev 1000", None),
    ("get c --print-value-only", None),
    ("get c --consistency s", None),
    ("get c --consistency x", None),
    ("get d a", None),
    ("get a d --prefix", None),
    ("get", None),
    ("put", None),
    ("put '' x", None),
    ("get ''", None),
    ("del ''", None),
    ("del nothing", None),
    ("del d --prev-kv", None),
    ("del a c -w json", None),
    ("del c --prefix --prev-kv -w json", None),
    ("put k1 v1", None),
    ("put k2 v2", None),
    ("put k3 v3", None),
    ("txn", 'value("k1") = "v1"\n\nput k1 won\nget k1\n\nput k1 lost\n\n'),
    ("txn", 'value("k1") = "v1"\n\nput k1 won\n\nget k1\ndel k2\n\n'),
    ("txn -w json", 'mod("k1") > "0"\nversion("k1") < "9"\ncreate("zz") = "0"\n\nget k --prefix\n\n\n'),
    ("txn -w fields", "\nput n1 x\nput n2 y\ndel k3\n\n\n"),
    ("txn", "\nput same x\nput same y\n\n\n"),
    ("txn", 'nonsense("k1") = "x"\n\n\n\n'),
    ("get --prefix '' -w json", None),
    ("compaction 1000", None),
    ("compaction 8", None),
    ("compaction 8", None),
    ("compaction 3", None),
    ("get foo --rev 3", None),
    ("get foo --rev 8 -w json", None),
    ("compaction 12 --physical", None),
    ("get k1 --rev 11", None),
    ("compaction nonsense", None),
    ("endpoint health", None),
    ("member list --consistency x", None),
    ("alarm list", None),
]


def normalize(text):
    """Masks what differs between two clusters: ids, terms, times and ports."""
    text = re.sub(r'"(cluster_id|member_id|raft_term)":\d+', r'"\1":N', text)
    text = re.sub(r'"(ClusterID|MemberID|RaftTerm)" : \d+', r'"\1" : N', text)
    text = re.sub(r"127\.0\.0\.1:\d+", "ENDPOINT", text)
    text = re.sub(r"took = [\d.]+(µs|ms|s)|took \d+[\d.]*(µs|ms|s)", "took TIME", text)
    # Drop etcdctl's own log lines.
    return "".join(line for line in text.splitlines(keepends=True) if not line.startswith('{"level"'))


def run(etcdctl, endpoint, arguments, typed):
    result = subprocess.run(
        [etcdctl, f"--endpoints={endpoint}", *shlex.split(arguments)],
        input=typed if typed is not None else "",
        capture_output=True,
        text=True,
        env={"ETCDCTL_API": "3", "PATH": "/usr/bin"},
    )
    return {
        "command": arguments,
        "exit": result.returncode,
        "stdout": normalize(result.stdout),
        "stderr": normalize(result.stderr),
    }


def record(etcdctl):
    etcd = require_program("etcd", "3.7")
    folder = tempfile.mkdtemp(prefix="kvd-e2e-")
    client, peer = free_ports(2)
    server = subprocess.Popen(
        [
            etcd,
            f"--data-dir={folder}/d",
            f"--listen-client-urls=http://127.0.0.1:{client}",
            f"--advertise-client-urls=http://127.0.0.1:{client}",
            f"--listen-peer-urls=http://127.0.0.1:{peer}",
            f"--initial-advertise-peer-urls=http://127.0.0.1:{peer}",
            f"--initial-cluster=default=http://127.0.0.1:{peer}",
        ],
        stderr=subprocess.DEVNULL,
        stdout=subprocess.DEVNULL,
    )
    try:
        endpoint = f"127.0.0.1:{client}"
        await_condition("etcd to serve", lambda: run(etcdctl, endpoint, "get x", None)["exit"] == 0)
        return [run(etcdctl, endpoint, *row) for row in TABLE]
    finally:
        server.kill()
        server.wait()
        shutil.rmtree(folder)


def test_every_command_prints_the_same_as_with_etcd():
    clients = etcd_programs("etcdctl")
    compared = 0
    for version, etcdctl in sorted(clients.items()):
        golden = GOLDEN / f"etcdctl-{version.rpartition('.')[0]}.json"
        if os.environ.get("KVD_REWRITE"):
            GOLDEN.mkdir(exist_ok=True)
            golden.write_text(json.dumps(record(etcdctl), indent=1) + "\n")
        if not golden.exists():
            warnings.warn(f"no recorded output for etcdctl {version}")
            continue
        expected = json.loads(golden.read_text())
        assert [row["command"] for row in expected] == [row[0] for row in TABLE], (
            "golden/ does not match TABLE; record it anew with KVD_REWRITE=1"
        )
        with Cluster(3) as cluster:
            cluster.start()
            # Use a follower, so that writes are forwarded to the leader.
            member = next(m for m in cluster.members if m is not cluster.leader())
            for row, want in zip(TABLE, expected):
                assert run(etcdctl, member.endpoint, *row) == want, (version, row[0])
                compared += 1
    assert compared > 0, "no etcdctl with recorded output was found"
    print(f"{compared} commands compared, etcdctl {', '.join(sorted(clients))}")


def test_a_client_with_a_user_name_works_while_authentication_is_disabled(new_cluster):
    clients = etcd_programs("etcdctl")
    cluster = new_cluster(1).start()
    for version, etcdctl in clients.items():
        put = run(etcdctl, cluster.endpoints, "--user root:secret put k v", None)
        assert (put["exit"], put["stdout"]) == (0, "OK\n"), put["stderr"]
        disable = run(etcdctl, cluster.endpoints, "auth disable", None)
        assert disable["stdout"] == "Authentication Disabled\n", disable["stderr"]


def test_users_and_roles():
    for version, etcdctl in etcd_programs("etcdctl").items():
        with Cluster(1, ["--bcrypt-cost=4"]) as cluster:
            cluster.start()
            for line, expected in (
                ("user add root:secret", "created"),
                ("auth enable", "Authentication Enabled"),
                ("get k", "user name is empty"),
                ("--user root:wrong get k", "authentication failed"),
                ("--user root:secret user add ann:hers", "created"),
                ("--user root:secret role add reader", "created"),
                ("--user root:secret role grant-permission reader read k", "updated"),
                ("--user root:secret user grant-role ann reader", "granted"),
                ("--user root:secret put k value", "OK"),
                ("--user ann:hers get k", "value"),
                ("--user ann:hers put k v", "permission denied"),
                ("--user root:secret auth disable", "Authentication Disabled"),
                ("get k", "value"),
            ):
                result = run(etcdctl, cluster.endpoints, line, None)
                assert expected in result["stdout"] + result["stderr"], line
