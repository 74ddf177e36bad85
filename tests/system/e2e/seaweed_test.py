"""Tests a continuous backup to a real S3 server, during load and faults."""

import functools
import http.client
import os
import shutil
import time

import pytest

from kvdtest.backups import (
    LARGE_REQUESTS,
    add_lease_and_user,
    backup,
    backup_metric,
    chains,
    exported,
    flags,
    new_key,
    put_large,
    refusal,
    restored_state,
    rfc3339,
    single,
    state,
    status_text,
    write,
)
from kvdtest.cluster import Cluster, await_condition
from kvdtest.json_client import JsonClient, b64
from kvdtest.load import Load
from kvdtest.members import identity
from kvdtest.s3_servers import PRIVATE, Seaweed

pytestmark = [pytest.mark.long, pytest.mark.s3, pytest.mark.needs("weed"), pytest.mark.usefixtures("s3_credentials")]


OUTAGE_SECONDS = 60


def write_at_each_member(cluster):
    """Each step puts 100 keys and deletes one."""

    def step(member, batch):
        try:
            with JsonClient(member.endpoint) as client:
                for number in range(100 * batch, 100 * (batch + 1)):
                    client.call("kv/put", key=b64(f"{member.name}/{number % 3000}"), value=b64(os.urandom(100).hex()))
                return client.call("kv/deleterange", key=b64(f"{member.name}/{number % 2999}"))
        except (OSError, AssertionError, http.client.HTTPException):
            return False  # The member or its leader was killed.

    return Load(*(functools.partial(step, member) for member in cluster.members), pause=0.05)


def quiet_second(cluster):
    """Returns a whole second at which nothing was written, and its state."""
    cluster.await_caught_up()
    now, second = state(cluster), int(time.time()) + 1
    await_condition("the next second", lambda: time.time() > second + 0.01)
    return rfc3339(second), now


def kill_leader(cluster, load):
    load.await_more(10)
    leader = cluster.leader()
    leader.kill()
    load.await_more(10)
    leader.start()
    cluster.await_healthy()


def test_a_restore_to_the_second_before_a_wrong_delete():
    with Cluster(3) as cluster, Seaweed("weed", cluster.folder / "weed") as s3:
        s3.start()
        assert "the signature does not match" in refusal("list", s3.url, AWS_SECRET_ACCESS_KEY="wrong")
        key = new_key(cluster.folder / "key")
        cluster.flags = [f"--backup-url={s3.url}", f"--backup-key-file={key}", LARGE_REQUESTS]
        write(cluster.start(), "put", "first", "1")
        put_large(cluster)

        with write_at_each_member(cluster) as load:
            add_lease_and_user(cluster, "alice")
            kill_leader(cluster, load)
            write(cluster, "put", "second", "2")
            s3.kill()
            back = time.monotonic() + OUTAGE_SECONDS
            kill_leader(cluster, load)
            add_lease_and_user(cluster, "bob")
        in_outage = quiet_second(cluster)
        with write_at_each_member(cluster) as load:
            await_condition("a report of the outage", lambda: backup_metric(cluster.leader(), "failing") == 1)
            while time.monotonic() < back:
                load.await_more(10)
            s3.start()
            add_lease_and_user(cluster, "carol")
            write(cluster, "put", "third", "3")
        before_delete = quiet_second(cluster)
        cluster.kvctl("del", "--prefix", "", "--yes")
        add_lease_and_user(cluster, "dave")
        write(cluster, "put", "last", "4")

        source = s3.url, f"--key-file={key}"
        print(backup("list", s3.url), backup("verify", *source), sep="")
        assert len(chains(s3.url)) == 1
        for second, expected in in_outage, before_delete:
            restored = restored_state(*source, f"--to-time={second}")
            print(second, {part: len(items) for part, items in restored.items()})
            assert [part for part in expected if restored[part] != expected[part]] == []
        assert restored_state(*source) == state(cluster)
        for member in cluster.members:
            assert PRIVATE not in member.log()


def test_a_drill_that_was_deleted_from_a_versioned_bucket_is_no_backup():
    with single() as production, single() as drill, Seaweed("weed", production.folder / "weed") as s3:
        s3.start()
        versioning = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
        assert s3.put("/backups?versioning=", versioning)
        for cluster in production, drill:
            cluster.flags += [*flags(s3.url), "--bootstrap-on-total-loss=restore"]
        write(production.start(), "put", "k", "real")
        backup("restore", s3.url, f"--data-dir={drill.members[0].data_dir}")
        write(drill.start(), "put", "k", "drill")
        folder = f"some/prefix/{identity(drill.members[0])[0].zfill(16)}/"
        await_condition("the warning", lambda: "same backup URL" in status_text(production))
        drill.members[0].stop()
        for key in s3.list(folder):
            assert s3.send("DELETE", f"/backups/{key}") is not None
        assert s3.list(folder) == []

        assert exported(s3.url) == {"k": b"real"}
        await_condition("a status without warnings", lambda: "Warning" not in status_text(production))
        production.members[0].kill()
        shutil.rmtree(production.members[0].data_dir)
        assert production.start().kvctl("get", "k").stdout == "real"
