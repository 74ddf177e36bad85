"""Tests the continuous backup against the habits of object stores: leftover folders, outages and rate limits."""

import itertools
import re
import shutil
import signal
import subprocess
import time

import pytest

from kvdtest.backups import backup, backup_metric, chains, exported, flags, refusal, single, status_text, write
from kvdtest.cluster import Cluster, await_condition
from kvdtest.environment import BIN
from kvdtest.load import write_new_keys
from kvdtest.members import identity, joiners
from kvdtest.s3_servers import FakeS3
from kvdtest.stores import QUICK_ELECTION

pytestmark = pytest.mark.usefixtures("s3_credentials")

RESTORE = "--bootstrap-on-total-loss=restore"
SLOW_DOWN = 503, "SlowDown"


@pytest.fixture
def s3(stack):
    return stack.enter_context(FakeS3())


@pytest.mark.parametrize("scheme", ["s3", "file"])
def test_the_empty_folder_of_a_deleted_drill_is_no_backup(s3, folder, scheme):
    url = s3.url if scheme == "s3" else f"file://{folder}/backup"
    with single([*flags(url), RESTORE]) as production, single(flags(url)) as drill:
        write(production.start(), "put", "k", "real")
        backup("restore", url, f"--data-dir={drill.members[0].data_dir}")
        write(drill.start(), "put", "k", "drill")
        drill_id = identity(drill.members[0])[0].zfill(16)
        await_condition("the warning", lambda: "same backup URL" in status_text(production))
        drill.members[0].stop()
        with s3.lock:
            for key in [key for key in s3.objects if drill_id in key]:
                del s3.objects[key]
                s3.empty_folders.add(key.rpartition("/")[0] + "/")
        for path in list(filter(lambda path: path.is_file(), folder.glob(f"backup/{drill_id}/**/*"))):
            path.unlink()

        assert exported(url) == {"k": b"real"}
        assert production.kvctl("backup", "list", url).stderr == ""
        await_condition("a status without warnings", lambda: "Warning" not in status_text(production))
        if scheme == "s3":  # Once is enough, because an automatic restore first watches the backup for a while.
            production.members[0].kill()
            shutil.rmtree(production.members[0].data_dir)
            assert production.start().kvctl("get", "k").stdout == "real"


def test_a_folder_with_objects_is_a_backup_even_without_a_readable_head(folder):
    url = f"file://{folder}/backup"
    with single(flags(url)) as cluster:
        write(cluster.start(), "put", "k", "v")
        cluster.members[0].stop()
        (head,) = folder.glob("backup/*/head")
        shutil.rmtree(cluster.members[0].data_dir)
        for damage in lambda: head.write_text("damaged"), head.unlink:
            damage()
            cluster.members[0].start()
            await_condition("the wait", lambda: head.parent.name.lstrip("0") in status_text(cluster))
            assert cluster.kvctl("get", "k", "--count-only", check=False, timeout="200ms").returncode != 0
            cluster.members[0].stop()
        for path in list(head.parent.glob("*/*")):
            path.unlink()
        assert "no backup found" in refusal("list", url)
        assert cluster.start().kvctl("get", "k", "--count-only").stdout.strip() == "0"


def test_a_restore_outlasts_an_outage_and_can_be_stopped(s3, folder):
    def fail_file_downloads(times):
        failures = itertools.count()
        errors = itertools.chain([(520, "")], itertools.repeat(SLOW_DOWN))
        s3.fault = lambda r: r.command == "GET" and "/files/0" in r.resource and next(failures) < times and next(errors)

    with single(flags(s3.url)) as source:
        write(source.start(), "put", "k", "v")
    with joiners(1, flags=[f"--restore-from={s3.url}", "--initial-cluster-state=new", *QUICK_ELECTION]) as cluster:
        fail_file_downloads(5)
        done = cluster.kvctl("backup", "restore", s3.url, f"--data-dir={folder}/restored")
        assert len(re.findall("HTTP 503.*Retrying", done.stderr)) == 1, done.stderr

        fail_file_downloads(1000)
        command = [BIN / "kvctl", "backup", "restore", s3.url, f"--data-dir={folder}/interrupted"]
        with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as kvctl:
            assert any("Retrying" in line for line in kvctl.stderr)
            kvctl.send_signal(signal.SIGINT)
            assert "HTTP 503" not in kvctl.stderr.read() and kvctl.wait() != 0

        (member,) = cluster.members
        member.start()
        member.await_log("HTTP 503.*Retrying")
        await_condition(
            "a status", lambda: "the restore of the backup" in cluster.kvctl("status", check=False, timeout="1s").stderr
        )
        assert member.stop() == 0
        assert not re.search("cannot restore.*HTTP 503", member.log())

        fail_file_downloads(5)
        before = len(member.log())
        assert cluster.start().kvctl("get", "k").stdout == "v"
        assert "Retrying" in member.log()[before:] and "cannot restore" not in member.log()[before:]


def test_a_wrong_endpoint_or_credential_is_not_waited_for(s3):
    assert "Retrying" not in refusal("verify", "s3://backups?endpoint=http://127.0.0.1:1")
    assert "Retrying" not in refusal("verify", s3.url, AWS_SECRET_ACCESS_KEY="wrong")


class HeadWrites:
    """Records when `head` is written, and rejects a second write within a second, as R2 does."""

    def __init__(self, s3):
        self.times, self.failures = [], 0
        s3.fault = self.check

    def check(self, request):
        if request.command != "PUT" or not request.resource.endswith("/head"):
            return None
        self.times.append(time.monotonic())
        if self.failures:
            self.failures -= 1
            return SLOW_DOWN
        return len(self.times) > 1 and self.gaps()[-1] < 1 and (429, "TooManyRequests")

    def gaps(self):
        return [later - earlier for earlier, later in itertools.pairwise(self.times)]

    def await_more(self, count):
        wanted = len(self.times) + count
        await_condition("writes of the head", lambda: len(self.times) >= wanted)


def test_the_head_is_written_once_per_second_and_still_gets_the_last_write(s3):
    heads = HeadWrites(s3)
    with single(flags(s3.url)) as cluster:
        (member,) = cluster.start().members
        write(cluster, "put", "first", "v")
        heads.failures = 1
        with write_new_keys(cluster):
            heads.await_more(3)
        last = write(cluster, "put", "k", "1") + 1
        cluster.kvctl("put", "k", "2")
        assert member.stop() == 0
        assert not re.search("backup: .*(cannot|recovered)", member.log())
    assert min(heads.gaps()) >= 1
    assert chains(s3.url)[0]["to_revision"] == last and exported(s3.url)["k"] == b"2"
    # A restore notices the loss of the last segment only if the head covers it.
    del s3.objects[max(key for key in s3.objects if "/log/" in key)]
    assert "is missing" in refusal("export", s3.url)


def test_a_new_leader_takes_over_the_head_under_load(s3):
    HeadWrites(s3)  # Two members can collide, so a write may be rejected, but that must not cause a warning.
    with Cluster(3, flags(s3.url)) as cluster:
        write(cluster.start(), "put", "k", "v")
        old = cluster.leader()
        new = next(member for member in cluster.members if member is not old)
        with write_new_keys(cluster):
            cluster.kvctl("move-leader", identity(new)[1])
            await_condition("the new uploader", lambda: backup_metric(cluster.leader(), "is_uploader") == 1)
        assert not any("HTTP 429" in member.log() for member in cluster.members)
