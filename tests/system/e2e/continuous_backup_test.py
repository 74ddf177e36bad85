"""Tests continuous backups to a directory and to a fake S3, and restores from them."""

import base64
import collections
import concurrent.futures
import datetime
import json
import pathlib
import re
import shlex
import shutil
import subprocess
import tempfile
import time

import pytest

from kvdtest.backups import (
    BUMP,
    LARGE_REQUESTS,
    NO_KEYS,
    add_lease_and_user,
    backup,
    backup_metric,
    chains,
    environment,
    exported,
    flags,
    new_key,
    put_large,
    refusal,
    replace,
    restored_state,
    rfc3339,
    single,
    start_and_add_backup,
    state,
    status_text,
    write,
)
from kvdtest.cluster import Cluster, await_condition
from kvdtest.environment import BIN
from kvdtest.json_client import b64
from kvdtest.members import identity, joiners
from kvdtest.printed import transcript
from kvdtest.s3_servers import KEY_ID, PRIVATE, SECRET, FakeS3
from kvdtest.terminal import Terminal

pytestmark = pytest.mark.usefixtures("s3_credentials")


def await_metric(member, name, value):
    await_condition(f"{name} of {member.name} to be {value}", lambda: backup_metric(member, name) == value)


def between_writes():
    """Returns a time after all earlier writes and before all later ones, also in milliseconds."""
    now = time.time()
    await_condition("the clock to advance", lambda: time.time() > now + 0.004)
    return rfc3339(now + 0.002)


def history(*arguments, status=0):
    """Returns the changes with decoded keys, and the errors."""
    done = subprocess.run(
        [BIN / "kvctl", "backup", "history", "-w", "json", *arguments], capture_output=True, text=True
    )
    assert done.returncode == status, done
    return [
        {**c, "key": base64.b64decode(c["key"]).decode()} for c in map(json.loads, done.stdout.splitlines())
    ], done.stderr


def with_future_time_and_other_key(head):
    """Forges a head. storage/README.md describes its two records."""

    def changed(record, at, value):
        record, crc = record[:at] + value + record[at + len(value) : -4], 0xFFFFFFFF
        for byte in record:
            crc ^= byte
            for _ in range(8):
                crc = crc >> 1 ^ 0x82F63B78 * (crc & 1)
        return record + (crc ^ 0xFFFFFFFF).to_bytes(4, "little")

    seal, year_2200 = head.index(b"kvd object"), (7_260_000_000_000).to_bytes(8, "little")
    return changed(head[:seal], 60, year_2200) + changed(head[seal : seal + 48], 28, b"f" * 16) + head[seal + 48 :]


class SavedBackup:
    """The backup of a cluster that has deleted app/ after the state `good`."""

    def __init__(self, stack):
        self.folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="kvd-backups-")))
        self.key = new_key(self.folder / "key")
        with single(flags(f"file://{self.folder}/original", self.key)) as cluster:
            write(cluster.start(), "put", "app/a", "confidential")
            add_lease_and_user(cluster, "alice")
            self.revision = write(cluster, "put", "app/b", "2")
            self.good, self.time = state(cluster), between_writes()
            write(cluster, "del", "app/", "--prefix")
            add_lease_and_user(cluster, "bob")
            self.last_revision = write(cluster, "put", "other", "3")
            self.last, self.cluster_id = state(cluster), identity(cluster.members[0])[0]
        self.store = self.folder / "original"
        self.url = f"file://{self.store}"
        self.source = self.url, f"--key-file={self.key}"


@pytest.fixture
def saved(stack):
    return SavedBackup(stack)


@pytest.mark.core
def test_restores_to_a_time_and_to_a_revision(saved):
    assert restored_state(*saved.source, f"--to-time={saved.time}") == saved.good
    assert restored_state(*saved.source, f"--to-revision={saved.revision}") == saved.good


def test_a_point_outside_the_chain_is_refused_with_the_range(saved):
    (chain,) = chains(saved.url)
    assert (chain["cluster_id"], chain["to_revision"]) == (saved.cluster_id, saved.last_revision)
    for target in "--to-time=48h ago", "--to-time=2200-01-01T00:00:00Z", "--to-revision=999":
        assert re.search(f"{chain['from_time']}.*{chain['to_time']}", refusal("verify", *saved.source, target))


def test_a_deleted_prefix_comes_back_alone(saved):
    with single() as cluster:
        backup("restore", *saved.source, f"--data-dir={cluster.members[0].data_dir}")
        assert state(cluster.start()) == saved.last
        cluster.kvctl("import", "-", stdin=backup("export", *saved.source, f"--to-time={saved.time}", "--prefix=app/"))
        assert cluster.kvctl("get", "app/", "--prefix").stdout.split() == ["app/a", "confidential", "app/b", "2"]
        assert state(cluster)["keys"][2:] == saved.last["keys"]


@pytest.mark.core
def test_a_cluster_restores_itself_and_starts_a_chain_of_its_own(saved):
    old = {path: path.read_bytes() for path in saved.store.rglob("*") if path.is_file()}
    with joiners(
        3,
        flags=[
            *flags(saved.url, saved.key),
            "--backup-retention=1s",
            f"--restore-from={saved.url}",
            f"--restore-to-time={saved.time}",
            "--initial-cluster-state=new",
        ],
    ) as cluster:
        assert state(cluster.start()) == saved.good
        assert write(cluster, "put", "new", "4") > BUMP
        new_id = identity(cluster.leader())[0]
    assert {path: path.read_bytes() for path in old} == old
    assert {chain["cluster_id"] for chain in chains(saved.url)} == {saved.cluster_id, new_id}
    assert "--cluster-id" in refusal("export", *saved.source)
    assert "new" in exported(*saved.source, f"--cluster-id={new_id}")
    with joiners(
        1,
        flags=[
            f"--restore-from={saved.url}",
            f"--backup-key-file={saved.key}",
            "--initial-cluster-state=new",
            f"--restore-cluster-id={saved.cluster_id}",
            f"--restore-to-revision={saved.revision}",
        ],
    ) as cluster:
        assert state(cluster.start()) == saved.good


def test_each_restore_begins_above_all_clusters_under_the_url(saved):
    revisions, file = [saved.last_revision], saved.folder / "file.db"

    def check(cluster):
        revisions.append(write(cluster.start(), "put", "k", "v"))
        assert revisions[-1] > revisions[-2] + 1000

    def restore(member):
        return json.loads(
            backup(
                "restore",
                *saved.source,
                f"--cluster-id={saved.cluster_id}",
                "-w",
                "json",
                f"--to-revision={saved.revision}",
                f"--data-dir={member.data_dir}",
            )
        )["next_revision"]

    with Cluster(2, flags(saved.url, new_key(saved.folder / "other"))) as first, Cluster(3, flags(saved.url)) as second:
        member, lost = first.members
        restore(member)
        restore(lost)
        check(first)
        first.kvctl("snapshot", "save", file)
        first.flags.append(f"--force-new-cluster={member.name}={identity(member)[0]}")
        member.kill()
        first.members.pop().kill()
        check(first)
        # The members agree, although the first cluster goes on between their restores.
        with concurrent.futures.ThreadPoolExecutor() as pool:
            printed = list(pool.map(restore, second.members[:2]))
        write(first, "put", "k", "later")
        printed.append(restore(second.members[2]))
        check(second)
        assert revisions[-2] < min(printed) and max(printed) <= revisions[-1]
    with joiners(1, flags=[*flags(saved.url), f"--restore-from={file}", "--initial-cluster-state=new"]) as cluster:
        check(cluster)
    for head in saved.store.glob("*/head"):
        head.unlink()
    with joiners(
        1,
        flags=[
            *flags(f"{saved.url}/new", saved.key),
            f"--restore-from={saved.url}",
            "--initial-cluster-state=new",
            f"--restore-cluster-id={saved.cluster_id}",
            f"--restore-to-revision={saved.revision}",
        ],
    ) as cluster:
        check(cluster)


def test_a_restore_says_if_revisions_may_repeat(saved):
    (saved.store / f"{1:016x}/head").mkdir(parents=True)
    with single() as cluster:
        restore = (
            "restore",
            *saved.source,
            f"--cluster-id={saved.cluster_id}",
            f"--to-revision={saved.revision}",
            f"--data-dir={cluster.members[0].data_dir}",
        )
        assert re.search("may reuse the revisions.*0001/head.*set --bump-revision", refusal(*restore))
        assert (
            f"has reached revision {saved.last_revision}"
            in cluster.kvctl("backup", *restore, "--bump-revision=0").stderr
        )


def test_verify_leaves_a_mark(saved):
    backup("verify", *saved.source, f"--to-revision={saved.revision}")  # That is not the newest state.
    assert not chains(saved.url)[0]["verified"]
    assert "3 keys, 2 leases and 2 users" in backup("verify", KVD_BACKUP_URL=saved.url, KVD_BACKUP_KEY_FILE=saved.key)
    assert chains(saved.url)[0]["verified"]


@pytest.mark.core
def test_only_the_key_opens_it(saved):
    for path in saved.store.rglob("*"):
        assert path.stat().st_mode & 0o007 == 0, path
        assert not (path.is_file() and b"confidential" in path.read_bytes()), path
    for key in [], [f"--key-file={new_key(saved.folder / 'wrong')}"]:
        assert re.search(f"{saved.url}/.* is encrypted with key", refusal("verify", saved.url, *key))


def test_a_bad_object_is_named_and_the_restore_stops_before_it_only_when_told(saved):
    segments = sorted(saved.store.glob("*/log/*"))
    deletion = next(path for path in segments if int(path.name.split("_")[1]) > saved.revision)
    file = max(saved.store.glob("*/files/*"), key=lambda path: path.stat().st_size)
    data_dir = saved.folder / "data"
    for path in deletion, file, *saved.store.glob("*/bases/*"), *saved.store.glob("*/head"):
        good = path.read_bytes()
        for how, bad in {
            "missing": None,
            "cut": good[:-1],
            "changed": good[:-9] + bytes([good[-9] ^ 1]) + good[-8:],
            "repeated": segments[-1].read_bytes(),
            "foreign": b"some text\n" * 50,
        }.items():
            path.write_bytes(bad) if bad else path.unlink()
            error = refusal("restore", *saved.source, f"--data-dir={data_dir}")
            assert str(path if bad else path.parent) in error, (how, path)
            assert list(filter(pathlib.Path.is_file, data_dir.rglob("*"))) == [], (how, path)
            if path == deletion:
                assert f"--to-revision={saved.revision}" in error, (how, path)
                assert list(exported(*saved.source, f"--to-revision={saved.revision}")) == [
                    "app/a",
                    "app/b",
                    "leased/alice",
                ], (how, path)
        path.write_bytes(good)


def test_a_forged_segment_is_ignored_with_a_warning(saved):
    last, when = max(saved.store.glob("*/log/*Z")), "2200-01-01T00-00-00.000Z"
    for end in f"{999:016}_99", f"{last.name[:16]}_1":
        forged = last.with_name(f"{end}_{when}_{last.name.split('_', 3)[3]}")
        forged.write_text("x")
        backup("verify", *saved.source)
        assert re.search(
            f"(?s){forged} .*ignoring it.*ends at revision {saved.last_revision} ", history(*saved.source)[1]
        )
        forged.unlink()


def test_a_forged_folder_is_ignored_but_not_one_with_another_key(saved):
    (folder,) = saved.store.iterdir()
    copy = shutil.copytree(folder, saved.store / f"{int(folder.name, 16) ^ 1 << 48:016x}")
    junk = saved.store / f"{1:016}/bases/{min(folder.glob('bases/*')).name}"
    junk.parent.mkdir(parents=True)
    junk.write_text("x")
    warnings = history(*saved.source)[1]
    assert f"ignoring file://{copy}" in warnings
    assert "forked" not in warnings
    assert restored_state(*saved.source) == saved.last
    with single() as cluster:
        start_and_add_backup(cluster, flags(saved.url, new_key(saved.folder / "other")))
        write(cluster, "put", "k", "v")
    for head in saved.store.glob("*/head"):
        head.unlink()
    assert "several clusters" in refusal("export", *saved.source)


def test_without_a_head_the_advice_names_a_readable_state(saved):
    next(saved.store.glob("*/head")).unlink()
    deletion = min(path for path in saved.store.glob("*/log/*") if int(path.name.split("_")[1]) > saved.revision)
    deletion.write_bytes(deletion.read_bytes()[:-1])
    assert re.search(rf"{deletion}.*--to-revision={saved.revision}\b", refusal("export", *saved.source))


def test_objects_with_foreign_names_are_ignored(saved):
    for folder in [saved.store, *filter(pathlib.Path.is_dir, saved.store.rglob("*"))]:
        (folder / "notes.txt").write_text("hello")
    assert list(exported(*saved.source)) == ["leased/alice", "leased/bob", "other"]


@pytest.fixture
def s3(stack):
    return stack.enter_context(FakeS3())


def await_rounds(s3, count):
    """A member reads the head once in each round."""
    wanted = s3.count("GET .*/head") + count
    await_condition(f"{count} rounds", lambda: s3.count("GET .*/head") >= wanted)


def await_problem(cluster, pattern):
    await_condition(f"the status to say {pattern!r}", lambda: re.search(pattern, status_text(cluster)))
    assert PRIVATE not in status_text(cluster) + "".join(member.log() for member in cluster.members)


@pytest.mark.core
def test_a_member_verifies_reports_and_then_uploads_nothing(s3):
    url = s3.url.replace("127.0.0.1", "localhost") + "&style=host"
    with single(flags(url, verify="24h")) as cluster:
        begin, (member,) = int(time.time()), cluster.start().members
        member.await_log("not encrypted")
        await_condition("a verification", lambda: backup_metric(member, "verified_timestamp_seconds") >= begin)
        write(cluster, "put", "k", "v")
        for name, value in {"enabled": 1, "is_uploader": 1, "failing": 0, "lag_seconds": 0}.items():
            await_metric(member, name, value)
        assert backup_metric(member, "restorable_timestamp_seconds") >= begin
        assert re.search("(?i)backup.*verified", status_text(cluster))
        assert chains(url)[0]["verified"]

        def is_idle():  # The hash of the last state may still follow.
            uploads = s3.count("^PUT")
            await_rounds(s3, 15)
            return s3.count("^PUT") == uploads

        await_condition("rounds without an upload", is_idle)
    assert s3.count(r"^\w+ (?!backups\.localhost)") == 0


@pytest.mark.core
def test_a_follower_uploads_if_the_leader_cannot(s3):
    with Cluster(3, flags(s3.url)) as cluster:
        for member in cluster.members:
            s3.accounts[KEY_ID + member.name] = None
            member.start(prefix=environment(AWS_ACCESS_KEY_ID=KEY_ID + member.name))
        cluster.await_healthy()
        write(cluster, "put", "a", "1")
        leader = cluster.leader()
        s3.fault = lambda r: r.command != "GET" and r.key_id.endswith(leader.name) and (403, "AccessDenied")
        write(cluster, "put", "b", "2")
        write(cluster, "put", "c", "3")
    assert list(exported(s3.url)) == ["a", "b", "c"]
    assert len(chains(s3.url)) == 1


def test_a_write_keeps_its_time_over_a_restart(s3):
    with single(flags(s3.url)) as cluster:
        write(cluster.start(), "put", "a", "1")
        s3.fault = lambda _: (403, "AccessDenied")
        cluster.kvctl("put", "b", "2")
        before = between_writes()
        cluster.kvctl("del", "", "--prefix", "--yes")
        cluster.members[0].kill()
        cluster.start()
        s3.fault = lambda _: None
        write(cluster, "put", "c", "3")
    assert list(exported(s3.url, f"--to-time={before}")) == ["a", "b"]


def test_a_member_without_the_key_does_not_upload(s3):
    with single() as cluster:
        key = new_key(cluster.folder / "key")
        cluster.flags += flags(s3.url, key)
        write(cluster.start(), "put", "a", "1")
        cluster.members[0].kill()
        cluster.flags[-1] = "--backup-key-file=none"
        cluster.start().kvctl("put", "b", "2")
        await_problem(cluster, "cannot upload without a key")
        await_rounds(s3, 3)
        assert list(exported(s3.url, f"--key-file={key}")) == ["a"]


def test_a_new_key_needs_no_restart(s3):
    with single() as cluster:
        old, new, both = new_key(cluster.folder / "old"), new_key(cluster.folder / "new"), cluster.folder / "both"
        cluster.flags += flags(s3.url, shutil.copy(old, both))
        first = write(cluster.start(), "put", "k", "1")
        write(cluster, "put", "k", "2")
        replace(both, new.read_text() + old.read_text())
        await_condition("a new base", lambda: chains(s3.url)[0]["bases"] > 1)
        write(cluster, "put", "k", "3")
        assert exported(s3.url, f"--key-file={new}") == {"k": b"3"}
        assert exported(s3.url, f"--key-file={both}", f"--to-revision={first}") == {"k": b"1"}
        assert "does not contain that key" in refusal("export", s3.url, f"--key-file={old}")


def test_a_full_bucket_and_expired_credentials_lose_nothing(s3):
    with single(flags(s3.url)) as cluster:
        (member,), file = cluster.members, cluster.folder / "credentials"
        profile = f"[kvd]\naws_access_key_id = {KEY_ID}\naws_secret_access_key={SECRET}\n"
        file.write_text(profile + "[default]\naws_access_key_id = other\n")
        member.start(prefix=environment(**NO_KEYS, AWS_SHARED_CREDENTIALS_FILE=file, AWS_PROFILE="kvd"))
        cluster.await_healthy()
        write(cluster, "put", "a", "1")
        s3.fault = lambda r: r.command == "PUT" and (403, "QuotaExceeded")
        cluster.kvctl("put", "b", "2")
        await_problem(cluster, r"s3://backups/some/prefix/\S+: the bucket is full")
        await_metric(member, "failing", 1)
        await_condition("a lag", lambda: backup_metric(member, "lag_seconds") > 0)
        s3.fault = lambda r: r.key_id == KEY_ID and (400, "ExpiredToken")
        await_problem(cluster, "the credentials have expired")
        s3.accounts["renewed"] = PRIVATE
        replace(file, profile.replace(KEY_ID, "renewed") + f"aws_session_token = {PRIVATE}\n")
        write(cluster, "put", "c", "3")
        await_metric(member, "failing", 0)
    s3.fault = lambda r: None
    assert list(exported(s3.url)) == ["a", "b", "c"]
    assert len(chains(s3.url)) == 1


def test_credentials_of_a_web_identity_are_kept_and_renewed(s3):
    with single(flags(s3.url)) as cluster:
        token = cluster.folder / "token"
        token.write_text(f"wrong {PRIVATE}")
        cluster.members[0].start(
            prefix=environment(
                **NO_KEYS,
                AWS_WEB_IDENTITY_TOKEN_FILE=token,
                AWS_ROLE_ARN=s3.role,
                AWS_ENDPOINT_URL_STS=f"{s3.endpoint}/sts",
            )
        )
        await_problem(cluster, "InvalidIdentityToken")
        replace(token, s3.web_token + "\n")
        cluster.await_healthy()
        write(cluster, "put", "a", "1")
        issued = set(s3.accounts)
        await_rounds(s3, 3)
        assert set(s3.accounts) == issued
        s3.role_seconds = 1
        s3.fault = lambda r: r.key_id in issued and (400, "ExpiredToken")
        write(cluster, "put", "b", "2")
        count = len(s3.accounts)
        await_condition("a renewal without a refusal", lambda: len(s3.accounts) > count)
        assert PRIVATE not in cluster.members[0].log()


def test_large_objects_survive_failed_parts_and_broken_downloads(s3):
    attempts = collections.Counter()

    def fault(request):
        step = request.command, request.path, request.headers["Range"]
        attempts[step] += 1
        request.cut = attempts[step] == 1 and f"={8 << 20}-" in request.headers.get("Range", "")
        if request.command == "POST" and "uploadId" in request.query and not s3.count("DELETE .*uploadId"):
            return 200, "InternalError"
        return attempts[step] == 1 and "partNumber" in request.query and (503, "SlowDown")

    s3.fault = fault
    with single([*flags(s3.url), LARGE_REQUESTS]) as cluster:
        write(cluster.start(), "put", "k", "1")
        write(cluster, "put", "k", "2")
        value = put_large(cluster)
        write(cluster, "put", "k", "3")
    assert exported(s3.url) == {"k": b"3", "large": value}
    assert s3.uploads == {}
    for request in "partNumber=2", "DELETE .*uploadId", "continuation-token":
        assert s3.count(request), request


def test_a_base_whose_upload_the_server_ends_is_reported(s3):
    s3.fault = lambda r: r.command == "PUT" and "/files/" in r.path and (404, "NoSuchUpload")
    with single(flags(s3.url)) as cluster:
        await_problem(cluster.start(), "cannot create a base.*aborted the multipart upload")


def test_a_base_in_cold_storage_is_replaced(s3):
    with single(flags(s3.url)) as cluster:
        write(cluster.start(), "put", "k", "v")
        s3.fault = lambda r: r.command == "GET" and f"/bases/{1:016}" in r.path and (403, "InvalidObjectState")
        cluster.members[0].await_log("is in cold storage")
        await_condition("a new base", lambda: chains(s3.url))
        assert exported(s3.url) == {"k": b"v"}


def test_each_refusal_says_its_reason(s3):
    url = s3.url
    assert "no backup found" in refusal("list", "s3://backups", AWS_ENDPOINT_URL=s3.endpoint)
    assert "bucket does not exist" in refusal("list", url.replace("backups", "other"))
    assert "another region" in refusal("list", url + "&region=eu-west-1")
    assert "secret access key" in refusal("list", url, AWS_SECRET_ACCESS_KEY=PRIVATE)
    assert "access key ID" in refusal("list", url, AWS_ACCESS_KEY_ID=PRIVATE)
    assert "no credentials" in refusal("list", url, **NO_KEYS)
    assert "from 127.0.0.1:1 " in refusal("list", "s3://backups?endpoint=http://127.0.0.1:1")
    for code, reason in {"RequestTimeTooSkewed": "clocks", "AccessDenied": "access denied", KEY_ID: "denied"}.items():
        s3.fault = lambda _: (403, code)
        assert re.search(f"s3://backups/some/prefix: .*{reason}", refusal("list", url))


def test_a_password_in_a_url_is_refused_and_not_repeated():
    for url in f"s3://id:{SECRET}@backups", f"s3://backups?endpoint=http://id:{SECRET}@host":
        assert "must not contain credentials" in backup("list", url, status=128)
        for flag in "--backup-url", "--restore-from":
            with joiners(1, flags=[f"{flag}={url}"]) as cluster:
                (member,) = cluster.members
                member.start()
                assert member.await_exit() == 2, flag
                assert "must not contain credentials" in member.log(), flag
                assert PRIVATE not in member.log(), flag


class Uploader:
    """A member whose store loses objects, gets forged ones, or is also used by a copy of the cluster."""

    def __init__(self, stack):
        self.stack = stack

    def start(self, *more, verify="0s"):
        self.cluster = self.stack.enter_context(single())
        self.key, self.store = new_key(self.cluster.folder / "key"), self.cluster.folder / "store"
        self.source = f"file://{self.store}", f"--key-file={self.key}"
        self.cluster.flags += [*flags(self.source[0], self.key, verify), *more]
        (self.member,) = self.cluster.members
        return self.put(self.cluster.start(), "first")

    def put(self, cluster, key):
        return write(cluster, "put", key, "v")

    def objects(self, folder):
        return sorted(path for path in self.store.glob(f"*/{folder}/*") if path.suffix != ".tmp")

    def await_status(self, pattern, cluster=None):
        await_condition(
            f"the status to say {pattern!r}", lambda: re.search(pattern, status_text(cluster or self.cluster))
        )

    def copy(self):
        copy = self.stack.enter_context(single())
        self.member.stop()
        shutil.copytree(self.member.data_dir, copy.members[0].data_dir)
        return copy

    def check_timeline(self, cluster, keys):
        self.await_status("all writes.*the backup has forked", cluster)
        assert list(exported(*self.source, re.search(r"--cluster-id=\w+", status_text(cluster))[0])) == keys


@pytest.fixture
def uploader(stack):
    return Uploader(stack)


def test_a_damaged_segment_is_a_hole_until_it_is_put_back(uploader):
    uploader.start()
    _, lost, last = (uploader.put(uploader.cluster, key) for key in "abc")
    segment = next(path for path in uploader.objects("log") if path.name.split("_")[1] == str(lost))
    good = segment.read_bytes()
    for bad in b"", good[:-1]:
        segment.write_bytes(bad)
        uploader.await_status(rf"back to \S+ \(revision {last}, after a gap.*the backup has a gap")
        await_metric(uploader.member, "has_gap", 1)
        assert [chain["to_revision"] for chain in chains(uploader.source[0])] == [lost - 1, last]
        assert "b" in exported(*uploader.source)
        segment.write_bytes(good)
        await_metric(uploader.member, "has_gap", 0)


def test_a_range_that_shrinks_early_is_a_problem_also_after_a_restart(uploader):
    uploader.start()
    last = uploader.put(uploader.cluster, "a")
    backup("verify", *uploader.source)
    uploader.member.stop()
    for path in uploader.objects("files"):
        path.unlink()
    assert json.loads(backup("list", *uploader.source, "-w", "json")) == []
    uploader.cluster.start()
    uploader.await_status(f"last verified: never.*some states before revision {last} cannot be restored")
    assert [(c["from_revision"], c["verified"]) for c in chains(uploader.source[0])] == [(last, "")]


def test_forged_objects_are_not_believed(uploader):
    uploader.start()
    last = uploader.put(uploader.cluster, "a")
    uploader.member.stop()
    (head,), (serial, index, *_) = uploader.store.glob("*/head"), uploader.objects("bases")[-1].name.split("_")
    (head.parent / "verified").mkdir()
    (
        head.parent / f"verified/{serial}_{index}_{index}_{time.strftime('%Y-%m-%dT%H-%M-%S.000Z', time.gmtime())}"
    ).touch()
    assert not chains(uploader.source[0])[0]["verified"]
    for number in 2, 10**16 - 1:
        (head.parent / f"bases/{number:016}_{999:016}_{2**63 - 1}_2200-01-01T00-00-00.000Z").touch()
    head.write_bytes(with_future_time_and_other_key(head.read_bytes()))
    assert "2200-" not in backup("list", *uploader.source)
    uploader.cluster.flags.append("--backup-verify-interval=24h")
    uploader.cluster.start()
    uploader.member.await_log("verification succeeded")
    uploader.await_status(rf"up to 20\S+ \(revision {last}, all writes")
    assert len(restored_state(*uploader.source)["keys"]) == 2


def test_the_objects_of_an_idle_cluster_are_renewed(uploader):
    uploader.start("--backup-retention=1s")
    await_condition("a base of the last state", lambda: uploader.objects("bases")[-1].name.split("_")[2] == "2")
    old = uploader.objects("files")
    await_condition("all files to be replaced", lambda: not any(path.exists() for path in old))
    uploader.member.stop()
    assert list(exported(*uploader.source)) == ["first"]


def test_the_verified_base_restores_everything_if_later_ones_are_damaged(uploader):
    uploader.start("--backup-retention=1s", verify="24h")
    uploader.member.await_log("verification succeeded")
    verified = uploader.objects("verified")[-1].name[:16]
    last = str([uploader.put(uploader.cluster, key) for key in "ab"][-1])
    await_condition("a base of that state", lambda: uploader.objects("bases")[-1].name.split("_")[2] == last)
    expiring = uploader.objects("bases")[-1]
    uploader.put(uploader.cluster, "c")
    await_condition("that base to expire", lambda: not expiring.exists())
    uploader.member.stop()
    for path in uploader.objects("files"):
        if path.name[:16] > verified:
            path.write_bytes(path.read_bytes()[::-1])
    assert list(exported(*uploader.source)) == ["a", "b", "c", "first"]


def test_a_base_that_has_failed_a_verification_is_not_offered_until_it_is_put_back(uploader):
    uploader.start(verify="1s")
    last = uploader.put(uploader.cluster, "a")
    file = uploader.objects("files")[0]
    good = file.read_bytes()
    with file.open("r+b") as content:
        content.write(b"damage")
    uploader.await_status(f"some states before revision {last} cannot be restored")
    assert [c["from_revision"] for c in json.loads(backup("list", *uploader.source, "-w", "json"))] == [last]
    file.write_bytes(good)
    await_metric(uploader.member, "has_gap", 0)


def test_an_idle_original_keeps_a_backup_beside_a_copy(uploader):
    uploader.start()
    copy = uploader.copy()
    uploader.cluster.start()
    copy.flags = uploader.cluster.flags
    uploader.put(copy.start(), "copy")
    uploader.check_timeline(uploader.cluster, ["first"])
    uploader.check_timeline(copy, ["copy", "first"])
    assert re.search("(?s)has forked.*--cluster-id", refusal("export", *uploader.source))
    revert = "revert", "first", "--rev=2", "--from-backup", *uploader.source
    assert "--cluster-id" in uploader.cluster.kvctl(*revert, check=False).stderr
    copy.members[0].stop()
    for timeline in re.search(r"diverging history is in ((\w{16},? ?)+)", status_text(uploader.cluster))[1].split(","):
        (uploader.store / timeline.strip()).rename(uploader.cluster.folder / timeline.strip())
    await_metric(uploader.member, "other_timelines", 0)
    uploader.member.stop()
    uploader.put(uploader.cluster.start(), "original")
    assert list(exported(*uploader.source)) == ["first", "original"]
    uploader.cluster.kvctl(*revert)


@pytest.mark.parametrize("how", ["old key", "ahead", "no head", "ahead, no head", "other key"])
def test_a_copy_that_lacks_a_key_leaves_the_folder_alone(uploader, how):
    uploader.start()
    copy, (folder,) = uploader.copy(), uploader.store.iterdir()
    key = new_key(copy.folder / "key") if how == "other key" else shutil.copy(uploader.key, copy.folder)
    replace(uploader.key, backup("key") + uploader.key.read_text())
    uploader.put(uploader.cluster.start(), "original")
    uploader.member.stop()
    if "no head" in how:
        (folder / "head").unlink()
    if "ahead" in how:
        copy.start()
        for _ in range(5):
            copy.kvctl("put", "copy", "v")
        copy.members[0].stop()
    before = {path: path.stat().st_mtime_ns for path in folder.rglob("*")}
    copy.flags += flags(uploader.source[0], key)
    uploader.put(copy.start(), "copy")
    assert {path: path.stat().st_mtime_ns for path in folder.rglob("*")} == before
    assert backup_metric(copy.members[0], "other_timelines") == 1
    uploader.source = uploader.source[0], f"--key-file={key}"
    uploader.check_timeline(copy, ["copy", "first"])
    copy.members[0].stop()


def test_a_copy_that_is_ahead_does_not_continue_the_backup_after_a_gap(uploader):
    uploader.start()
    copy = uploader.copy()
    uploader.put(uploader.cluster.start(), "original")
    own = f"--cluster-id={identity(uploader.member)[0]}"
    uploader.member.stop()
    copy.start()
    for _ in range(10):
        copy.kvctl("put", "copy", "v")
    copy.kvctl("snapshot", "save", copy.folder / "file")  # This flushes the state, so no entry is applied again.
    copy.members[0].stop()
    copy.flags = uploader.cluster.flags
    uploader.put(copy.start(), "copy")
    assert list(exported(*uploader.source, own)) == ["first", "original"]
    uploader.check_timeline(copy, ["copy", "first"])
    uploader.check_timeline(uploader.cluster.start(), ["first", "original"])


class Application:
    """A cluster with a backup in S3, whose keys below /app/ are deleted by mistake."""

    def __init__(self, stack):
        self.s3, self.cluster = stack.enter_context(FakeS3()), stack.enter_context(single())
        self.key = new_key(self.cluster.folder / "backup.key")
        self.source = self.s3.url, f"--key-file={self.key}"
        self.cluster.flags += flags(self.s3.url, self.key)
        write(self.cluster.start(), "put", "other", "1")
        self.lease = self.cluster.kvctl("lease", "grant", "36000").stdout.split()[1]

    def delete_by_mistake(self):
        """Returns a time before the deletion, at revision 6."""
        for put in ("/app/k1", "old"), ("/app/k2", "old"), ("/app/lock", "me", f"--lease={self.lease}"), ("other", "2"):
            self.cluster.kvctl("put", *put)
        before = between_writes()
        self.cluster.kvctl("del", "/app/", "--prefix")
        self.cluster.kvctl("compaction", str(write(self.cluster, "put", "/app/k1", "new")))
        return before

    def values(self):
        return " ".join(self.cluster.kvctl("get", "/app/", "--prefix").stdout.split())


@pytest.fixture
def app(stack):
    return Application(stack)


def test_the_history_has_each_change_and_reads_each_segment_once(app):
    steps = [
        (("put", "/app/a", "x" * 50000), [("created", "/app/a")]),
        (("put", "/app/a", "--ignore-value", f"--lease={app.lease}"), [("changed", "/app/a")]),
        (("put", "/apple", "1"), []),
        (("txn",), [("created", "/app/b"), ("created", "/app/c")]),
        (("lease", "revoke", app.lease), [("deleted", "/app/a")]),
        (("del", "/", "--prefix"), [("deleted", "/app/b"), ("deleted", "/app/c")]),
    ]
    takes_failure_branch = 'value("other") = "2"\n\nput /app/no 1\n\nput /app/b 1\nput /app/c 1\n\n'
    expected, times = [], {2: between_writes()}
    for revision, (request, changes) in enumerate(steps, 3):
        app.cluster.kvctl(*request, stdin=takes_failure_branch, check=request != ("txn",))
        app.cluster.kvctl("compaction", str(revision))
        expected += [(revision, *change) for change in changes]
        times[revision] = between_writes()
    write(app.cluster, "put", "other", "2")
    app.cluster.members[0].stop()  # It reads segments too.
    reads = app.s3.count(r"^GET [^?]*/log/\d")
    changes, _ = history(*app.source, "--prefix=/app/")
    assert app.s3.count(r"^GET [^?]*/log/\d") - reads <= app.s3.count("^PUT .*/log/") + 2  # To find the start.
    assert [(c["revision"], c["change"], c["key"]) for c in changes] == expected
    assert (changes[1]["value"], changes[1]["lease"]) == (b64("x" * 50000), app.lease)
    for change in changes:
        around = [
            *map(
                datetime.datetime.fromisoformat,
                (times[change["revision"] - 1], change["time"], times[change["revision"]]),
            )
        ]
        assert around == sorted(around)
    for part in ("--from-revision=4", "--to-revision=6"), (f"--from-time={times[3]}", f"--to-time={times[6]}"):
        assert history(*app.source, "--prefix=/app/", *part)[0] == changes[1:4]


def test_the_history_names_what_it_cannot_list_and_goes_on(app):
    with single() as cluster:
        url, new = f"file://{cluster.folder}/store", new_key(cluster.folder / "new")
        cluster.flags += flags(url, app.key)
        cluster.start()
        _, _, lost, _ = (write(cluster, "put", key, "v") for key in ("first", "/a", "/b", "/c"))
        replace(app.key, new.read_text() + app.key.read_text())
        await_condition("a new base", lambda: chains(url)[0]["bases"] > 1)
        last = write(cluster, "put", "/d", "v")
        cluster.members[0].stop()

        def check(keys, warning, *more, key=app.key):
            changes, errors = history(url, "--prefix=/", f"--key-file={key}", *more, status=int(bool(warning)))
            assert "".join(change["key"] for change in changes) == keys
            assert warning in errors

        check("/a/b/c/d", "")
        check("/d", "does not contain that key", key=new)
        check("/d", "", f"--from-revision={last}", key=new)
        segment = next(
            path for path in sorted(cluster.folder.glob("store/*/log/*")) if path.name.split("_")[1] == str(lost)
        )
        segment.write_text("damaged")
        check("/a/d", segment.name)
        segment.unlink()
        check("/a/d", f"a gap between revision {lost - 1}")
        max(cluster.folder.glob("store/*/log/*")).unlink()
        check("", "is missing", f"--from-revision={last}")


@pytest.mark.core
def test_the_page_brings_back_deleted_keys_and_harms_no_others(app):
    app.delete_by_mistake()
    app.cluster.kvctl("lease", "revoke", app.lease)
    for code, (command, printed) in enumerate(transcript("docs/operate/backup.md", "Restore deleted keys")):
        words = [
            {"s3://bucket/prefix": app.s3.url, "backup.key": app.key}.get(word, word) for word in shlex.split(command)
        ]
        done = app.cluster.kvctl(*words[1:], check=False)
        assert printed.fullmatch(done.stdout) and done.returncode == code, done
    assert app.values() == "/app/k1 new /app/k2 old"


def test_the_advice_after_a_compaction_keeps_a_living_lease(app):
    app.delete_by_mistake()
    advice = app.cluster.kvctl(
        "revert", "/app/", "--prefix", "--rev=6", "--only-missing", check=False
    ).stderr.splitlines()[-1]
    words = [
        {"kvctl": BIN / "kvctl", "URL": app.s3.url, "FILE": app.key}.get(word, word) for word in shlex.split(advice)
    ]
    subprocess.run(words, check=True, capture_output=True)
    assert app.values() == "/app/k1 new /app/k2 old /app/lock me"
    app.cluster.kvctl("lease", "revoke", app.lease)
    assert app.values() == "/app/k1 new /app/k2 old"
    # --only-missing needs no backup.
    revision = write(app.cluster, "del", "/app/k1") - 1
    app.cluster.kvctl("put", "/app/k2", "new")
    app.cluster.kvctl("put", "/app/k3", "new")
    app.cluster.kvctl("revert", "/app/", "--prefix", f"--rev={revision}", "--only-missing")
    assert app.values() == "/app/k1 new /app/k2 new /app/k3 new"


def test_revert_asks_before_it_overwrites(app):
    command = [
        BIN / "kvctl",
        f"--endpoints={app.cluster.endpoints}",
        "revert",
        "/app/",
        "--prefix",
        "--from-backup",
        "",
        f"--to-time={app.delete_by_mistake()}",
    ]
    variables = {"KVD_BACKUP_URL": app.s3.url, "KVD_BACKUP_KEY_FILE": app.key, "TMPDIR": app.cluster.folder}
    for answer, values in (
        ("n\n", "/app/k1 new"),
        ("\x03", "/app/k1 new"),
        ("y\n", "/app/k1 old /app/k2 mine /app/lock me"),
    ):
        with Terminal(command, env=variables) as terminal:
            terminal.expect("[y/N]")
            assert "restore 2 keys, reset 1, delete 0" in terminal.text
            if answer == "y\n":
                app.cluster.kvctl("put", "/app/k2", "mine")
            terminal.type(answer + "\n")
            assert (terminal.finish().code, app.values()) == (1, values)
        assert list(app.cluster.folder.glob("kvctl-backup-*")) == []


def test_the_backup_of_another_cluster_overwrites_only_when_it_is_named(app):
    app.delete_by_mistake()
    revert = "revert", "/app/k1", "--rev=6", "--from-backup", *app.source
    with single() as other:
        other.start()
        for _ in range(2):  # The key then has the same revision as in the backup.
            other.kvctl("put", "/app/k1", "mine")
        error = other.kvctl(*revert, check=False).stderr
        assert "mine" in other.kvctl("get", "/app/k1").stdout
        other.kvctl(*revert, re.search(r"--cluster-id=\w+", error)[0])
        assert "old" in other.kvctl("get", "/app/k1").stdout
    with single() as other:
        start_and_add_backup(other, flags(app.s3.url))
        write(other, "put", "k", "v")
        assert re.search("cannot be restored.*--cluster-id", other.kvctl(*revert[:4], app.s3.url, check=False).stderr)
    app.cluster.kvctl(*revert)  # It finds its own backup among several.
    assert app.values() == "/app/k1 old"


def test_a_snapshot_goes_through_a_pipe():
    with single() as old, single() as new:
        add_lease_and_user(old.start(), "alice")
        saved = old.kvctl("snapshot", "save", "-", text=False).stdout
        restore = "snapshot", "restore", "-", f"--data-dir={new.members[0].data_dir}"
        assert new.kvctl(*restore, stdin=saved[:-1], text=False, check=False).returncode == 1
        new.kvctl(*restore, stdin=saved, text=False)
        assert state(new.start()) == state(old)
