"""Tests that `kvctl import` puts its lines into transactions, and that those change nothing else."""

import json
import re
import subprocess

import pytest

from kvdtest.backups import single
from kvdtest.cluster import await_condition
from kvdtest.environment import BIN, TIMEOUT
from kvdtest.json_client import b64
from kvdtest.programs import require_program
from kvdtest.users import Client


def numbered(prefix, count, value="v"):
    return {f"{prefix}{n:05}": value for n in range(count)}


def lines(pairs, **more):
    return "".join(json.dumps({"key": b64(k), "value": b64(v), "version": 1, **more}) + "\n" for k, v in pairs.items())


def stored(cluster, prefix="/"):
    return Client(cluster.members[0]).do("KV/Range", key=prefix, range_end=prefix + "~").kvs


def texts(cluster):
    return {pair.key.decode(): pair.value.decode() for pair in stored(cluster)}


def revisions(cluster, prefix="/"):
    return len({pair.mod_revision for pair in stored(cluster, prefix)})


@pytest.fixture
def cluster():
    with single(["--bcrypt-cost=4"]) as started:
        yield started.start()


@pytest.mark.core
def test_lines_share_transactions_but_keep_their_ttl_and_the_last_one_wins(cluster):
    many, again = numbered("/a/", 3000), {"/a/02999": "second", "/a/00000": "second"}
    large, expiring = numbered("/large/", 20, "x" * 100_000), numbered("/ttl/", 3)
    file = cluster.folder / "input"
    file.write_text(lines(many) + lines(again) + lines(expiring, ttl_seconds=3600) + lines(large))
    assert "imported 3025 keys" in cluster.kvctl("import", str(file)).stdout
    assert texts(cluster) == many | again | expiring | large
    assert {pair.key.decode() for pair in stored(cluster) if pair.lease} == set(expiring)
    # A batch grows only while a call is in flight, so the number of batches depends on timing.
    assert revisions(cluster, "/a/") < len(many)


@pytest.mark.parametrize("limit", ["--max-txn-ops=3", "--max-request-bytes=4096"])
def test_transactions_shrink_to_the_limits_of_the_server(limit):
    pairs = numbered("/a/", 1500, "x" * 1000)
    with single([limit]) as cluster:
        assert "retried" not in cluster.start().kvctl("import", "-", stdin=lines(pairs)).stdout
        assert texts(cluster) == pairs


@pytest.mark.no_sanitizers
def test_etcd_gets_a_revision_for_each_key(new_cluster):
    cluster = new_cluster(1)
    cluster.program = require_program("etcd", "3.7")
    pairs = numbered("/a/", 2000)
    cluster.start().kvctl("import", "-", stdin=lines(pairs))
    assert texts(cluster) == pairs and revisions(cluster) == len(pairs)


def test_a_refused_line_is_named_and_the_import_resumes_there(cluster):
    cluster.kvctl("quota", "set", "/full/", "--bytes=1")
    before, after = numbered("/a/", 2050), numbered("/z/", 500)
    file = cluster.folder / "input"
    file.write_text(lines(before | {"/full/key": "v"} | after))
    error = cluster.kvctl("import", str(file), check=False).stderr
    assert re.search('input:2051: quota exceeded.*"/full/key".*continue from line 2051', error), error
    cluster.kvctl("quota", "remove", "/full/")
    assert "imported 501 keys" in cluster.kvctl("import", str(file)).stdout
    assert texts(cluster) == before | {"/full/key": "v"} | after


def test_a_pipe_is_imported_as_it_arrives_and_up_to_its_first_bad_line(cluster):
    first, second = numbered("/a/", 1050), numbered("/b/", 150)
    command = [BIN / "kvctl", f"--endpoints={cluster.endpoints}", "import", "-"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as loader:
        loader.stdin.write(lines(first))
        loader.stdin.flush()
        await_condition("the lines so far", lambda: texts(cluster) == first)
        _, error = loader.communicate(lines(second) + "nonsense\n" + lines({"/c": "v"}), timeout=TIMEOUT)
    assert loader.returncode == 3 and "Lines 1 to 1200 " in error
    assert texts(cluster) == first | second


def test_no_transaction_overdraws_a_write_rate(cluster):
    cluster.kvctl("quota", "set", "/slow/", "--writes-per-second=50")
    cluster.kvctl("import", "-", stdin=lines(numbered("/a/", 2000) | numbered("/slow/", 70)))
    assert revisions(cluster, "/slow/") == 70


def test_no_transaction_overdraws_a_write_rate_that_the_user_cannot_see(cluster):
    cluster.kvctl("quota", "set", "/slow/", "--writes-per-second=50")
    client = Client(cluster.members[0])
    client.add_user("writer", ("WRITE", "/", "0"))
    client.enable()
    pairs = numbered("/a/", 2000) | numbered("/slow/", 70)
    done = cluster.kvctl("import", "-", "--user=writer:writer-password", stdin=lines(pairs))
    assert "imported 2070 keys" in done.stdout
    found = cluster.kvctl("get", "--prefix", "/slow/", "--user=root:root-password", "-w", "json").stdout
    assert len({pair["mod_revision"] for pair in json.loads(found)["kvs"]}) == 70
