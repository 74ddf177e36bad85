"""Tests continuous backups to a directory and to a fake S3, and restores from them.

Run: python3 tests/e2e/continuous_backup_test.py (see cluster.py).
"""

import base64
import collections
import concurrent.futures
import datetime
import json
import os
import pathlib
import re
import shlex
import shutil
import subprocess
import tempfile
import time
import unittest

from backup_test import BUMP
from cluster import BIN, Cluster, await_condition, fetch
from join_test import identity, joiners
from json_client import JsonClient, b64
from printed import transcript
from s3_servers import CREDENTIALS, KEY_ID, PRIVATE, SECRET, FakeS3
from terminal import Terminal

# The caller's own credentials must not be used.
for variable in [name for name in os.environ if name.startswith("KVD_BACKUP_")]:
    del os.environ[variable]
os.environ.update(CREDENTIALS, AWS_SHARED_CREDENTIALS_FILE="/nonexistent")
NO_KEYS = dict.fromkeys(CREDENTIALS, "")
LARGE_REQUESTS = f"--max-request-bytes={10 << 20}"


def environment(**variables):
    return ["env", *(f"{name}={value}" for name, value in variables.items())]


def backup(*arguments, status=0, **variables):
    """Runs `kvctl backup`. Returns its output, or its errors if it must fail."""
    done = subprocess.run([*environment(**variables), BIN / "kvctl", "backup", *arguments],
                          capture_output=True, text=True)
    assert done.returncode == status and PRIVATE not in done.stdout + done.stderr, done
    return done.stderr if status else done.stdout


def refusal(*arguments, **variables):
    return backup(*arguments, status=1, **variables)


def chains(url):
    return json.loads(backup("list", url, "-w", "json"))


def new_key(path):
    path.touch(0o600)
    path.write_text(backup("key"))
    return path


def replace(path, text):
    """Changes a file that kvd may be reading."""
    path.with_suffix(".new").write_text(text)
    path.with_suffix(".new").rename(path)


def flags(url, key=None, verify="0s"):
    return [f"--backup-url={url}", "--backup-interval=100ms", f"--backup-verify-interval={verify}",
            *([f"--backup-key-file={key}"] if key else [])]


def single(more=()):
    """A cluster of one member that elects itself soon."""
    return Cluster(1, ["--heartbeat-interval=20", "--election-timeout=200", *more])


def metric(member, name):
    found = re.search(rf"^kvd_backup_{name} (\S+)", fetch(member, "/metrics")[1], re.MULTILINE)
    return float(found[1]) if found else -1


def await_metric(member, name, value):
    await_condition(f"{name} of {member.name} to be {value}", lambda: metric(member, name) == value)


def write(cluster, *request):
    """Returns the revision of the write, when it is restorable."""
    revision = json.loads(cluster.kvctl(*request, "-w", "json").stdout)["header"]["revision"]
    await_condition(f"revision {revision} to be restorable",
                    lambda: any(metric(m, "restorable_revision") >= revision for m in cluster.members))
    return revision


def put_large(cluster):
    """Writes a value that needs a multipart upload, and returns it. Needs LARGE_REQUESTS."""
    value = os.urandom(9 << 20)
    with JsonClient(cluster.leader().endpoint) as client:
        client.call("kv/put", key=b64("large"), value=base64.b64encode(value).decode())
    return value


def rfc3339(seconds):
    return datetime.datetime.fromtimestamp(seconds, datetime.timezone.utc).isoformat()


def between_writes():
    """Returns a time after all earlier writes and before all later ones, also in milliseconds."""
    now = time.time()
    await_condition("the clock to advance", lambda: time.time() > now + 0.004)
    return rfc3339(now + 0.002)


def add_lease_and_user(cluster, name):
    lease = cluster.kvctl("lease", "grant", "36000").stdout.split()[1]
    cluster.kvctl("put", f"leased/{name}", "value", f"--lease={lease}")
    cluster.kvctl("user", "add", f"{name}:password")
    cluster.kvctl("role", "add", name)
    cluster.kvctl("role", "grant-permission", name, "read", f"{name}/", "--prefix")
    cluster.kvctl("user", "grant-role", name, name)


def state(cluster):
    """All keys with their revisions, and all leases, users and roles."""
    with JsonClient(cluster.leader().endpoint) as client:
        call = client.call
        return {
            "keys": call("kv/range", key=b64("\0"), range_end=b64("\0")).get("kvs", []),
            "leases": {lease["ID"]: call("lease/timetolive", **lease)["grantedTTL"]
                       for lease in call("lease/leases").get("leases", [])},
            "users": {u: call("auth/user/get", name=u).get("roles") for u in call("auth/user/list").get("users", [])},
            "roles": {r: call("auth/role/get", role=r).get("perm") for r in call("auth/role/list").get("roles", [])},
        }


def restored_state(*arguments):
    with single() as cluster:
        backup("restore", *arguments, f"--data-dir={cluster.members[0].data_dir}")
        return state(cluster.start())


def exported(*arguments):
    lines = map(json.loads, backup("export", *arguments).splitlines())
    return {base64.b64decode(line["key"]).decode(): base64.b64decode(line["value"]) for line in lines}


def history(*arguments, status=0):
    """Returns the changes with decoded keys, and the errors."""
    done = subprocess.run([BIN / "kvctl", "backup", "history", "-w", "json", *arguments], capture_output=True, text=True)
    assert done.returncode == status, done
    return [{**c, "key": base64.b64decode(c["key"]).decode()} for c in map(json.loads, done.stdout.splitlines())], done.stderr


def status_text(cluster):
    done = cluster.kvctl("status", check=False)
    return " ".join((done.stdout + done.stderr).split())


def with_future_time_and_other_key(head):
    """Forges a head. storage/README.md describes its two records."""
    def changed(record, at, value):
        record, crc = record[:at] + value + record[at + len(value):-4], 0xffffffff
        for byte in record:
            crc ^= byte
            for _ in range(8):
                crc = crc >> 1 ^ 0x82f63b78 * (crc & 1)
        return record + (crc ^ 0xffffffff).to_bytes(4, "little")

    seal, year_2200 = head.index(b"kvd object"), (7_260_000_000_000).to_bytes(8, "little")
    return changed(head[:seal], 60, year_2200) + changed(head[seal:seal + 48], 28, b"f" * 16) + head[seal + 48:]


class RestoreTest(unittest.TestCase):
    """Each test has a copy of one backup. Its cluster has deleted app/ after the state `good`."""

    @classmethod
    def setUpClass(cls):
        cls.folder = pathlib.Path(cls.enterClassContext(tempfile.TemporaryDirectory(prefix="kvd-backups-")))
        cls.key = new_key(cls.folder / "key")
        with single(flags(f"file://{cls.folder}/original", cls.key)) as cluster:
            write(cluster.start(), "put", "app/a", "confidential")
            add_lease_and_user(cluster, "alice")
            cls.revision = write(cluster, "put", "app/b", "2")
            cls.good, cls.time = state(cluster), between_writes()
            write(cluster, "del", "app/", "--prefix")
            add_lease_and_user(cluster, "bob")
            cls.last_revision = write(cluster, "put", "other", "3")
            cls.last, cls.cluster_id = state(cluster), identity(cluster.members[0])[0]

    def setUp(self):
        self.store = shutil.copytree(self.folder / "original", self.folder / "copy")
        self.addCleanup(shutil.rmtree, self.store)
        self.url = f"file://{self.store}"
        self.source = self.url, f"--key-file={self.key}"

    def test_restores_to_a_time_and_to_a_revision(self):
        self.assertEqual(restored_state(*self.source, f"--to-time={self.time}"), self.good)
        self.assertEqual(restored_state(*self.source, f"--to-revision={self.revision}"), self.good)

    def test_a_point_outside_the_chain_is_refused_with_the_range(self):
        (chain,) = chains(self.url)
        self.assertEqual((chain["cluster_id"], chain["to_revision"]), (self.cluster_id, self.last_revision))
        for target in "--to-time=48h ago", "--to-time=2200-01-01T00:00:00Z", "--to-revision=999":
            self.assertRegex(refusal("verify", *self.source, target), f"{chain['from_time']}.*{chain['to_time']}")

    def test_a_deleted_prefix_comes_back_alone(self):
        with single() as cluster:
            backup("restore", *self.source, f"--data-dir={cluster.members[0].data_dir}")
            self.assertEqual(state(cluster.start()), self.last)
            cluster.kvctl("import", "-", stdin=backup("export", *self.source, f"--to-time={self.time}", "--prefix=app/"))
            self.assertEqual(cluster.kvctl("get", "app/", "--prefix").stdout.split(), ["app/a", "confidential", "app/b", "2"])
            self.assertEqual(state(cluster)["keys"][2:], self.last["keys"])

    def test_a_cluster_restores_itself_and_starts_a_chain_of_its_own(self):
        old = {path: path.read_bytes() for path in self.store.rglob("*") if path.is_file()}
        with joiners(3, flags=[*flags(self.url, self.key), "--backup-retention=1s", f"--restore-from={self.url}",
                               f"--restore-to-time={self.time}", "--initial-cluster-state=new"]) as cluster:
            self.assertEqual(state(cluster.start()), self.good)
            self.assertGreater(write(cluster, "put", "new", "4"), BUMP)
            new_id = identity(cluster.leader())[0]
        self.assertEqual({path: path.read_bytes() for path in old}, old)
        self.assertEqual({chain["cluster_id"] for chain in chains(self.url)}, {self.cluster_id, new_id})
        self.assertIn("--cluster-id", refusal("export", *self.source))
        self.assertIn("new", exported(*self.source, f"--cluster-id={new_id}"))
        with joiners(1, flags=[f"--restore-from={self.url}", f"--backup-key-file={self.key}", "--initial-cluster-state=new",
                               f"--restore-cluster-id={self.cluster_id}", f"--restore-to-revision={self.revision}"]) as cluster:
            self.assertEqual(state(cluster.start()), self.good)

    def test_each_restore_begins_above_all_clusters_under_the_url(self):
        revisions, file = [self.last_revision], self.folder / "file.db"

        def check(cluster):
            revisions.append(write(cluster.start(), "put", "k", "v"))
            self.assertGreater(revisions[-1], revisions[-2] + BUMP // 2)

        def restore(member):
            return json.loads(backup("restore", *self.source, f"--cluster-id={self.cluster_id}", "-w", "json",
                                     f"--to-revision={self.revision}", f"--data-dir={member.data_dir}"))["next_revision"]

        with Cluster(2, flags(self.url, new_key(self.folder / "other"))) as first, Cluster(3, flags(self.url)) as second:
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
            self.assertEqual(printed, [revisions[-1]] * 3)
        with joiners(1, flags=[*flags(self.url), f"--restore-from={file}", "--initial-cluster-state=new"]) as cluster:
            check(cluster)
        for head in self.store.glob("*/head"):
            head.unlink()
        with joiners(1, flags=[*flags(f"{self.url}/new", self.key), f"--restore-from={self.url}", "--initial-cluster-state=new",
                               f"--restore-cluster-id={self.cluster_id}", f"--restore-to-revision={self.revision}"]) as cluster:
            check(cluster)

    def test_a_restore_says_if_revisions_may_repeat(self):
        (self.store / f"{1:016x}/head").mkdir(parents=True)
        with single() as cluster:
            restore = ("restore", *self.source, f"--cluster-id={self.cluster_id}", f"--to-revision={self.revision}",
                       f"--data-dir={cluster.members[0].data_dir}")
            self.assertRegex(refusal(*restore), "may repeat the revisions.*0001/head.*set --bump-revision")
            self.assertIn(f"has reached revision {self.last_revision}", cluster.kvctl("backup", *restore, "--bump-revision=0").stderr)

    def test_verify_leaves_a_mark(self):
        backup("verify", *self.source, f"--to-revision={self.revision}")  # That is not the newest state.
        self.assertFalse(chains(self.url)[0]["verified"])
        self.assertIn("3 keys, 2 leases and 2 users", backup("verify", KVD_BACKUP_URL=self.url, KVD_BACKUP_KEY_FILE=self.key))
        self.assertTrue(chains(self.url)[0]["verified"])

    def test_only_the_key_opens_it(self):
        for path in self.store.rglob("*"):
            self.assertEqual(path.stat().st_mode & 0o007, 0, path)
            self.assertFalse(path.is_file() and b"confidential" in path.read_bytes(), path)
        for key in [], [f"--key-file={new_key(self.folder / 'wrong')}"]:
            self.assertRegex(refusal("verify", self.url, *key), f"{self.url}/.* is encrypted with the key")

    def test_a_bad_object_is_named_and_the_restore_stops_before_it_only_when_told(self):
        segments = sorted(self.store.glob("*/log/*"))
        deletion = next(path for path in segments if int(path.name.split("_")[1]) > self.revision)
        file = max(self.store.glob("*/files/*"), key=lambda path: path.stat().st_size)
        data_dir = self.folder / "data"
        for path in deletion, file, *self.store.glob("*/bases/*"), *self.store.glob("*/head"):
            good = path.read_bytes()
            for how, bad in {"missing": None, "cut": good[:-1], "changed": good[:-9] + bytes([good[-9] ^ 1]) + good[-8:],
                             "repeated": segments[-1].read_bytes(), "foreign": b"some text\n" * 50}.items():
                with self.subTest(how, object=path):
                    path.write_bytes(bad) if bad else path.unlink()
                    error = refusal("restore", *self.source, f"--data-dir={data_dir}")
                    self.assertIn(str(path if bad else path.parent), error)
                    self.assertEqual(list(filter(pathlib.Path.is_file, data_dir.rglob("*"))), [])
                    if path == deletion:
                        self.assertIn(f"--to-revision={self.revision}", error)
                        self.assertEqual(list(exported(*self.source, f"--to-revision={self.revision}")),
                                         ["app/a", "app/b", "leased/alice"])
            path.write_bytes(good)

    def test_a_forged_segment_is_ignored_with_a_warning(self):
        last, when = max(self.store.glob("*/log/*Z")), "2200-01-01T00-00-00.000Z"
        for end in f"{999:016}_99", f"{last.name[:16]}_1":
            forged = last.with_name(f"{end}_{when}_{last.name.split('_', 3)[3]}")
            forged.write_text("x")
            backup("verify", *self.source)
            self.assertRegex(history(*self.source)[1], f"(?s){forged} .*ignored.*ends at revision {self.last_revision} ")
            forged.unlink()

    def test_a_forged_folder_is_ignored_but_not_one_with_another_key(self):
        (folder,) = self.store.iterdir()
        copy = shutil.copytree(folder, self.store / f"{int(folder.name, 16) ^ 1 << 48:016x}")
        junk = self.store / f"{1:016}/bases/{min(folder.glob('bases/*')).name}"
        junk.parent.mkdir(parents=True)
        junk.write_text("x")
        warnings = history(*self.source)[1]
        self.assertIn(f"ignoring file://{copy}", warnings)
        self.assertNotIn("forked", warnings)
        self.assertEqual(restored_state(*self.source), self.last)
        with single(flags(self.url, new_key(self.folder / "other"))) as cluster:
            write(cluster.start(), "put", "k", "v")
        for head in self.store.glob("*/head"):
            head.unlink()
        self.assertIn("several clusters", refusal("export", *self.source))

    def test_without_a_head_the_advice_names_a_readable_state(self):
        next(self.store.glob("*/head")).unlink()
        deletion = min(path for path in self.store.glob("*/log/*") if int(path.name.split("_")[1]) > self.revision)
        deletion.write_bytes(deletion.read_bytes()[:-1])
        self.assertRegex(refusal("export", *self.source), rf"{deletion}.*--to-revision={self.revision}\b")

    def test_objects_with_foreign_names_are_ignored(self):
        for folder in [self.store, *filter(pathlib.Path.is_dir, self.store.rglob("*"))]:
            (folder / "notes.txt").write_text("hello")
        self.assertEqual(list(exported(*self.source)), ["leased/alice", "leased/bob", "other"])


class UploadTest(unittest.TestCase):
    def setUp(self):
        self.s3 = self.enterContext(FakeS3())

    def await_rounds(self, count):
        """A member reads the head once in each round."""
        wanted = self.s3.count("GET .*/head") + count
        await_condition(f"{count} rounds", lambda: self.s3.count("GET .*/head") >= wanted)

    def await_problem(self, cluster, pattern):
        await_condition(f"the status to say {pattern!r}", lambda: re.search(pattern, status_text(cluster)))
        self.assertNotIn(PRIVATE, status_text(cluster) + "".join(member.log() for member in cluster.members))

    def test_a_member_verifies_reports_and_then_uploads_nothing(self):
        url = self.s3.url.replace("127.0.0.1", "localhost") + "&style=host"
        with single(flags(url, verify="24h")) as cluster:
            begin, (member,) = int(time.time()), cluster.start().members
            member.await_log("not encrypted")
            await_condition("a verification", lambda: metric(member, "verified_timestamp_seconds") >= begin)
            write(cluster, "put", "k", "v")
            for name, value in {"enabled": 1, "is_uploader": 1, "failing": 0, "lag_seconds": 0}.items():
                await_metric(member, name, value)
            self.assertGreaterEqual(metric(member, "restorable_timestamp_seconds"), begin)
            self.assertRegex(status_text(cluster), "(?i)backup.*verified")
            self.assertTrue(chains(url)[0]["verified"])

            def is_idle():  # The hash of the last state may still follow.
                uploads = self.s3.count("^PUT")
                self.await_rounds(15)
                return self.s3.count("^PUT") == uploads

            await_condition("rounds without an upload", is_idle)
        self.assertEqual(self.s3.count(r"^\w+ (?!backups\.localhost)"), 0)

    def test_a_follower_uploads_if_the_leader_cannot(self):
        with Cluster(3, flags(self.s3.url)) as cluster:
            for member in cluster.members:
                self.s3.accounts[KEY_ID + member.name] = None
                member.start(prefix=environment(AWS_ACCESS_KEY_ID=KEY_ID + member.name))
            cluster.await_healthy()
            write(cluster, "put", "a", "1")
            leader = cluster.leader()
            self.s3.fault = lambda r: r.command != "GET" and r.key_id.endswith(leader.name) and (403, "AccessDenied")
            write(cluster, "put", "b", "2")
            write(cluster, "put", "c", "3")
        self.assertEqual(list(exported(self.s3.url)), ["a", "b", "c"])
        self.assertEqual(len(chains(self.s3.url)), 1)

    def test_a_write_keeps_its_time_over_a_restart(self):
        with single(flags(self.s3.url)) as cluster:
            write(cluster.start(), "put", "a", "1")
            self.s3.fault = lambda _: (403, "AccessDenied")
            cluster.kvctl("put", "b", "2")
            before = between_writes()
            cluster.kvctl("del", "", "--prefix")
            cluster.members[0].kill()
            cluster.start()
            self.s3.fault = lambda _: None
            write(cluster, "put", "c", "3")
        self.assertEqual(list(exported(self.s3.url, f"--to-time={before}")), ["a", "b"])

    def test_a_member_without_the_key_does_not_upload(self):
        with single() as cluster:
            key = new_key(cluster.folder / "key")
            cluster.flags += flags(self.s3.url, key)
            write(cluster.start(), "put", "a", "1")
            cluster.members[0].kill()
            cluster.flags.pop()
            cluster.start().kvctl("put", "b", "2")
            self.await_problem(cluster, "uploads nothing without a key")
            self.await_rounds(3)
            self.assertEqual(list(exported(self.s3.url, f"--key-file={key}")), ["a"])

    def test_a_new_key_needs_no_restart(self):
        with single() as cluster:
            old, new, both = new_key(cluster.folder / "old"), new_key(cluster.folder / "new"), cluster.folder / "both"
            cluster.flags += flags(self.s3.url, shutil.copy(old, both))
            first = write(cluster.start(), "put", "k", "1")
            write(cluster, "put", "k", "2")
            replace(both, new.read_text() + old.read_text())
            await_condition("a new base", lambda: chains(self.s3.url)[0]["bases"] > 1)
            write(cluster, "put", "k", "3")
            self.assertEqual(exported(self.s3.url, f"--key-file={new}"), {"k": b"3"})
            self.assertEqual(exported(self.s3.url, f"--key-file={both}", f"--to-revision={first}"), {"k": b"1"})
            self.assertIn("does not have that key", refusal("export", self.s3.url, f"--key-file={old}"))

    def test_a_full_bucket_and_expired_credentials_lose_nothing(self):
        with single(flags(self.s3.url)) as cluster:
            (member,), file = cluster.members, cluster.folder / "credentials"
            profile = f"[kvd]\naws_access_key_id = {KEY_ID}\naws_secret_access_key={SECRET}\n"
            file.write_text(profile + "[default]\naws_access_key_id = other\n")
            member.start(prefix=environment(**NO_KEYS, AWS_SHARED_CREDENTIALS_FILE=file, AWS_PROFILE="kvd"))
            cluster.await_healthy()
            write(cluster, "put", "a", "1")
            self.s3.fault = lambda r: r.command == "PUT" and (403, "QuotaExceeded")
            cluster.kvctl("put", "b", "2")
            self.await_problem(cluster, r"s3://backups/some/prefix/\S+: the bucket is full")
            await_metric(member, "failing", 1)
            await_condition("a lag", lambda: metric(member, "lag_seconds") > 0)
            self.s3.fault = lambda r: r.key_id == KEY_ID and (400, "ExpiredToken")
            self.await_problem(cluster, "the credentials have expired")
            self.s3.accounts["renewed"] = PRIVATE
            replace(file, profile.replace(KEY_ID, "renewed") + f"aws_session_token = {PRIVATE}\n")
            write(cluster, "put", "c", "3")
            await_metric(member, "failing", 0)
        self.s3.fault = lambda r: None
        self.assertEqual(list(exported(self.s3.url)), ["a", "b", "c"])
        self.assertEqual(len(chains(self.s3.url)), 1)

    def test_credentials_of_a_web_identity_are_kept_and_renewed(self):
        with single(flags(self.s3.url)) as cluster:
            s3, token = self.s3, cluster.folder / "token"
            token.write_text(f"wrong {PRIVATE}")
            cluster.members[0].start(prefix=environment(
                **NO_KEYS, AWS_WEB_IDENTITY_TOKEN_FILE=token, AWS_ROLE_ARN=s3.role, AWS_ENDPOINT_URL_STS=f"{s3.endpoint}/sts"))
            self.await_problem(cluster, "InvalidIdentityToken")
            replace(token, s3.web_token + "\n")
            write(cluster, "put", "a", "1")
            issued = set(s3.accounts)
            self.await_rounds(3)
            self.assertEqual(set(s3.accounts), issued)
            s3.role_seconds = 1
            s3.fault = lambda r: r.key_id in issued and (400, "ExpiredToken")
            write(cluster, "put", "b", "2")
            count = len(s3.accounts)
            await_condition("a renewal without a refusal", lambda: len(s3.accounts) > count)
            self.assertNotIn(PRIVATE, cluster.members[0].log())

    def test_large_objects_survive_failed_parts_and_broken_downloads(self):
        attempts = collections.Counter()

        def fault(request):
            step = request.command, request.path, request.headers["Range"]
            attempts[step] += 1
            request.cut = attempts[step] == 1 and f"={8 << 20}-" in request.headers.get("Range", "")
            if request.command == "POST" and "uploadId" in request.query and not self.s3.count("DELETE .*uploadId"):
                return 200, "InternalError"
            return attempts[step] == 1 and "partNumber" in request.query and (503, "SlowDown")

        self.s3.fault = fault
        with single([*flags(self.s3.url), LARGE_REQUESTS]) as cluster:
            write(cluster.start(), "put", "k", "1")
            write(cluster, "put", "k", "2")
            value = put_large(cluster)
            write(cluster, "put", "k", "3")
        self.assertTrue(exported(self.s3.url) == {"k": b"3", "large": value})
        self.assertEqual(self.s3.uploads, {})
        for request in "partNumber=2", "DELETE .*uploadId", "continuation-token":
            self.assertTrue(self.s3.count(request), request)

    def test_a_base_whose_upload_the_server_ends_is_reported(self):
        self.s3.fault = lambda r: r.command == "PUT" and "/files/" in r.path and (404, "NoSuchUpload")
        with single(flags(self.s3.url)) as cluster:
            self.await_problem(cluster.start(), "cannot make a base.*ended the multipart upload")

    def test_a_base_in_cold_storage_is_replaced(self):
        with single(flags(self.s3.url)) as cluster:
            write(cluster.start(), "put", "k", "v")
            self.s3.fault = lambda r: r.command == "GET" and f"/bases/{1:016}" in r.path and (403, "InvalidObjectState")
            cluster.members[0].await_log("is in cold storage")
            await_condition("a new base", lambda: chains(self.s3.url))
            self.assertEqual(exported(self.s3.url), {"k": b"v"})

    def test_each_refusal_says_its_reason(self):
        url = self.s3.url
        self.assertIn("there is no backup", refusal("list", "s3://backups", AWS_ENDPOINT_URL=self.s3.endpoint))
        self.assertIn("bucket does not exist", refusal("list", url.replace("backups", "other")))
        self.assertIn("another region", refusal("list", url + "&region=eu-west-1"))
        self.assertIn("secret access key", refusal("list", url, AWS_SECRET_ACCESS_KEY=PRIVATE))
        self.assertIn("access key id", refusal("list", url, AWS_ACCESS_KEY_ID=PRIVATE))
        self.assertIn("no credentials", refusal("list", url, **NO_KEYS))
        self.assertIn("from 127.0.0.1:1 ", refusal("list", "s3://backups?endpoint=http://127.0.0.1:1"))
        for code, reason in {"RequestTimeTooSkewed": "clocks", "AccessDenied": "access denied", KEY_ID: "denied"}.items():
            self.s3.fault = lambda _: (403, code)
            self.assertRegex(refusal("list", url), f"s3://backups/some/prefix: .*{reason}")

    def test_a_password_in_a_url_is_refused_and_not_repeated(self):
        for url in f"s3://id:{SECRET}@backups", f"s3://backups?endpoint=http://id:{SECRET}@host":
            self.assertIn("must not contain credentials", backup("list", url, status=128))
            for flag in "--backup-url", "--restore-from":
                with self.subTest(flag), joiners(1, flags=[f"{flag}={url}"]) as cluster:
                    (member,) = cluster.members
                    member.start()
                    self.assertEqual(member.await_exit(), 2)
                    self.assertIn("must not contain credentials", member.log())
                    self.assertNotIn(PRIVATE, member.log())


class TruthTest(unittest.TestCase):
    """The store loses objects, somebody forges some, or a copy of the cluster uses it too."""

    def start(self, *more, verify="0s"):
        self.cluster = self.enterContext(single())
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
        await_condition(f"the status to say {pattern!r}", lambda: re.search(pattern, status_text(cluster or self.cluster)))

    def test_a_damaged_segment_is_a_hole_until_it_is_put_back(self):
        self.start()
        _, lost, last = (self.put(self.cluster, key) for key in "abc")
        segment = next(path for path in self.objects("log") if path.name.split("_")[1] == str(lost))
        good = segment.read_bytes()
        for bad in b"", good[:-1]:
            segment.write_bytes(bad)
            self.await_status(rf"back to \S+ \(revision {last}, after a hole.*the backup has a hole")
            await_metric(self.member, "has_hole", 1)
            self.assertEqual([chain["to_revision"] for chain in chains(self.source[0])], [lost - 1, last])
            self.assertIn("b", exported(*self.source))
            segment.write_bytes(good)
            await_metric(self.member, "has_hole", 0)

    def test_a_range_that_shrinks_early_is_a_problem_also_after_a_restart(self):
        self.start()
        last = self.put(self.cluster, "a")
        backup("verify", *self.source)
        self.member.stop()
        for path in self.objects("files"):
            path.unlink()
        self.assertEqual(json.loads(backup("list", *self.source, "-w", "json")), [])
        self.cluster.start()
        self.await_status(f"last verified: never.*some states before revision {last} cannot be restored")
        self.assertEqual([(c["from_revision"], c["verified"]) for c in chains(self.source[0])], [(last, "")])

    def test_forged_objects_are_not_believed(self):
        self.start()
        last = self.put(self.cluster, "a")
        self.member.stop()
        (head,), (serial, index, *_) = self.store.glob("*/head"), self.objects("bases")[-1].name.split("_")
        (head.parent / "verified").mkdir()
        (head.parent / f"verified/{serial}_{index}_{index}_{time.strftime('%Y-%m-%dT%H-%M-%S.000Z', time.gmtime())}").touch()
        self.assertFalse(chains(self.source[0])[0]["verified"])
        for number in 2, 10 ** 16 - 1:
            (head.parent / f"bases/{number:016}_{999:016}_{2 ** 63 - 1}_2200-01-01T00-00-00.000Z").touch()
        head.write_bytes(with_future_time_and_other_key(head.read_bytes()))
        self.assertNotIn("2200-", backup("list", *self.source))
        self.cluster.flags.append("--backup-verify-interval=24h")
        self.cluster.start()
        self.member.await_log("verified by a restore")
        self.await_status(rf"up to 20\S+ \(revision {last}, all writes")
        self.assertEqual(len(restored_state(*self.source)["keys"]), 2)

    def test_the_objects_of_an_idle_cluster_are_renewed(self):
        self.start("--backup-retention=1s")
        await_condition("a base of the last state", lambda: self.objects("bases")[-1].name.split("_")[2] == "2")
        old = self.objects("files")
        await_condition("all files to be replaced", lambda: not any(path.exists() for path in old))
        self.member.stop()
        self.assertEqual(list(exported(*self.source)), ["first"])

    def test_the_verified_base_restores_everything_if_later_ones_are_damaged(self):
        self.start("--backup-retention=1s", verify="24h")
        self.member.await_log("verified by a restore")
        verified = self.objects("verified")[-1].name[:16]
        last = str([self.put(self.cluster, key) for key in "ab"][-1])
        await_condition("a base of that state", lambda: self.objects("bases")[-1].name.split("_")[2] == last)
        expiring = self.objects("bases")[-1]
        self.put(self.cluster, "c")
        await_condition("that base to expire", lambda: not expiring.exists())
        self.member.stop()
        for path in self.objects("files"):
            if path.name[:16] > verified:
                path.write_bytes(path.read_bytes()[::-1])
        self.assertEqual(list(exported(*self.source)), ["a", "b", "c", "first"])

    def test_a_base_that_has_failed_a_verification_is_not_offered_until_it_is_put_back(self):
        self.start(verify="1s")
        last = self.put(self.cluster, "a")
        file = self.objects("files")[0]
        good = file.read_bytes()
        with file.open("r+b") as content:
            content.write(b"damage")
        self.await_status(f"some states before revision {last} cannot be restored")
        self.assertEqual([c["from_revision"] for c in json.loads(backup("list", *self.source, "-w", "json"))], [last])
        file.write_bytes(good)
        await_metric(self.member, "has_hole", 0)

    def copy(self):
        copy = self.enterContext(single())
        self.member.stop()
        shutil.copytree(self.member.data_dir, copy.members[0].data_dir)
        return copy

    def check_timeline(self, cluster, keys):
        self.await_status("all writes.*the backup has forked", cluster)
        self.assertEqual(list(exported(*self.source, re.search(r"--cluster-id=\w+", status_text(cluster))[0])), keys)

    def test_an_idle_original_keeps_a_backup_beside_a_copy(self):
        self.start()
        copy = self.copy()
        self.cluster.start()
        copy.flags = self.cluster.flags
        self.put(copy.start(), "copy")
        self.check_timeline(self.cluster, ["first"])
        self.check_timeline(copy, ["copy", "first"])
        self.assertRegex(refusal("export", *self.source), "(?s)has forked.*--cluster-id")
        revert = "revert", "first", "--rev=2", "--from-backup", *self.source
        self.assertIn("--cluster-id", self.cluster.kvctl(*revert, check=False).stderr)
        copy.members[0].stop()
        for timeline in re.search(r"history of it is in ((\w{16},? ?)+)", status_text(self.cluster))[1].split(","):
            (self.store / timeline.strip()).rename(self.cluster.folder / timeline.strip())
        await_metric(self.member, "other_timelines", 0)
        self.member.stop()
        self.put(self.cluster.start(), "original")
        self.assertEqual(list(exported(*self.source)), ["first", "original"])
        self.cluster.kvctl(*revert)

    def test_a_copy_that_lacks_a_key_leaves_the_folder_alone(self):
        for how in "old key", "ahead", "no head", "ahead, no head", "other key":
            with self.subTest(how):
                self.start()
                copy, (folder,) = self.copy(), self.store.iterdir()
                key = new_key(copy.folder / "key") if how == "other key" else shutil.copy(self.key, copy.folder)
                replace(self.key, backup("key") + self.key.read_text())
                self.put(self.cluster.start(), "original")
                self.member.stop()
                if "no head" in how:
                    (folder / "head").unlink()
                if "ahead" in how:
                    copy.start()
                    for _ in range(5):
                        copy.kvctl("put", "copy", "v")
                    copy.members[0].stop()
                before = {path: path.stat().st_mtime_ns for path in folder.rglob("*")}
                copy.flags += flags(self.source[0], key)
                self.put(copy.start(), "copy")
                self.assertEqual({path: path.stat().st_mtime_ns for path in folder.rglob("*")}, before)
                self.assertEqual(metric(copy.members[0], "other_timelines"), 1)
                self.source = self.source[0], f"--key-file={key}"
                self.check_timeline(copy, ["copy", "first"])
                copy.members[0].stop()

    def test_a_copy_that_is_ahead_does_not_continue_the_backup_after_a_gap(self):
        self.start()
        copy = self.copy()
        self.put(self.cluster.start(), "original")
        own = f"--cluster-id={identity(self.member)[0]}"
        self.member.stop()
        copy.start()
        for _ in range(10):
            copy.kvctl("put", "copy", "v")
        copy.kvctl("snapshot", "save", copy.folder / "file")  # This flushes the state, so no entry is applied again.
        copy.members[0].stop()
        copy.flags = self.cluster.flags
        self.put(copy.start(), "copy")
        self.assertEqual(list(exported(*self.source, own)), ["first", "original"])
        self.check_timeline(copy, ["copy", "first"])
        self.check_timeline(self.cluster.start(), ["first", "original"])


class UndoTest(unittest.TestCase):
    def setUp(self):
        self.s3, self.cluster = self.enterContext(FakeS3()), self.enterContext(single())
        self.key = new_key(self.cluster.folder / "backup.key")
        self.source = self.s3.url, f"--key-file={self.key}"
        self.cluster.flags += flags(self.s3.url, self.key)
        write(self.cluster.start(), "put", "other", "1")
        self.lease = self.cluster.kvctl("lease", "grant", "36000").stdout.split()[1]

    def test_the_history_has_each_change_and_reads_each_segment_once(self):
        steps = [(("put", "/app/a", "x" * 50000), [("created", "/app/a")]),
                 (("put", "/app/a", "--ignore-value", f"--lease={self.lease}"), [("changed", "/app/a")]),
                 (("put", "/apple", "1"), []),
                 (("txn",), [("created", "/app/b"), ("created", "/app/c")]),
                 (("lease", "revoke", self.lease), [("deleted", "/app/a")]),
                 (("del", "/", "--prefix"), [("deleted", "/app/b"), ("deleted", "/app/c")])]
        expected, times = [], {2: between_writes()}
        for revision, (request, changes) in enumerate(steps, 3):
            self.cluster.kvctl(*request, stdin='value("other") = "2"\n\nput /app/no 1\n\nput /app/b 1\nput /app/c 1\n\n')
            self.cluster.kvctl("compaction", str(revision))
            expected += [(revision, *change) for change in changes]
            times[revision] = between_writes()
        write(self.cluster, "put", "other", "2")
        self.cluster.members[0].stop()  # It reads segments too.
        reads = self.s3.count(r"^GET [^?]*/log/\d")
        changes, _ = history(*self.source, "--prefix=/app/")
        self.assertLessEqual(self.s3.count(r"^GET [^?]*/log/\d") - reads, self.s3.count("^PUT .*/log/") + 2)  # To find the start.
        self.assertEqual([(c["revision"], c["change"], c["key"]) for c in changes], expected)
        self.assertEqual((changes[1]["value"], changes[1]["lease"]), (b64("x" * 50000), self.lease))
        for change in changes:
            around = [*map(datetime.datetime.fromisoformat, (times[change["revision"] - 1], change["time"], times[change["revision"]]))]
            self.assertEqual(around, sorted(around))
        for part in ("--from-revision=4", "--to-revision=6"), (f"--from-time={times[3]}", f"--to-time={times[6]}"):
            self.assertEqual(history(*self.source, "--prefix=/app/", *part)[0], changes[1:4])

    def test_the_history_names_what_it_cannot_list_and_goes_on(self):
        with single() as cluster:
            url, new = f"file://{cluster.folder}/store", new_key(cluster.folder / "new")
            cluster.flags += flags(url, self.key)
            cluster.start()
            _, _, lost, _ = (write(cluster, "put", key, "v") for key in ("first", "/a", "/b", "/c"))
            replace(self.key, new.read_text() + self.key.read_text())
            await_condition("a new base", lambda: chains(url)[0]["bases"] > 1)
            last = write(cluster, "put", "/d", "v")
            cluster.members[0].stop()

            def check(keys, warning, *more, key=self.key):
                changes, errors = history(url, "--prefix=/", f"--key-file={key}", *more, status=int(bool(warning)))
                self.assertEqual("".join(change["key"] for change in changes), keys)
                self.assertIn(warning, errors)

            check("/a/b/c/d", "")
            check("/d", "does not have that key", key=new)
            check("/d", "", f"--from-revision={last}", key=new)
            segment = next(path for path in sorted(cluster.folder.glob("store/*/log/*")) if path.name.split("_")[1] == str(lost))
            segment.write_text("damaged")
            check("/a/d", segment.name)
            segment.unlink()
            check("/a/d", f"a gap between revision {lost - 1}")
            max(cluster.folder.glob("store/*/log/*")).unlink()
            check("", "is missing", f"--from-revision={last}")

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

    def test_the_page_brings_back_deleted_keys_and_harms_no_others(self):
        self.delete_by_mistake()
        self.cluster.kvctl("lease", "revoke", self.lease)
        for code, (command, printed) in enumerate(transcript("docs/backups.md", "Bring back deleted keys")):
            words = [{"s3://bucket/prefix": self.s3.url, "backup.key": self.key}.get(word, word) for word in shlex.split(command)]
            done = self.cluster.kvctl(*words[1:], check=False)
            self.assertTrue(printed.fullmatch(done.stdout) and done.returncode == code, done)
        self.assertEqual(self.values(), "/app/k1 new /app/k2 old")

    def test_the_advice_after_a_compaction_keeps_a_living_lease(self):
        self.delete_by_mistake()
        advice = self.cluster.kvctl("revert", "/app/", "--prefix", "--rev=6", "--only-missing", check=False).stderr.splitlines()[-1]
        words = [{"kvctl": BIN / "kvctl", "URL": self.s3.url, "FILE": self.key}.get(word, word) for word in shlex.split(advice)]
        subprocess.run(words, check=True, capture_output=True)
        self.assertEqual(self.values(), "/app/k1 new /app/k2 old /app/lock me")
        self.cluster.kvctl("lease", "revoke", self.lease)
        self.assertEqual(self.values(), "/app/k1 new /app/k2 old")
        # --only-missing needs no backup.
        revision = write(self.cluster, "del", "/app/k1") - 1
        self.cluster.kvctl("put", "/app/k2", "new")
        self.cluster.kvctl("put", "/app/k3", "new")
        self.cluster.kvctl("revert", "/app/", "--prefix", f"--rev={revision}", "--only-missing")
        self.assertEqual(self.values(), "/app/k1 new /app/k2 new /app/k3 new")

    def test_revert_asks_before_it_overwrites(self):
        command = [BIN / "kvctl", f"--endpoints={self.cluster.endpoints}", "revert", "/app/", "--prefix",
                   "--from-backup", "", f"--to-time={self.delete_by_mistake()}"]
        variables = {"KVD_BACKUP_URL": self.s3.url, "KVD_BACKUP_KEY_FILE": self.key, "TMPDIR": self.cluster.folder}
        for answer, values in ("n\n", "/app/k1 new"), ("\x03", "/app/k1 new"), ("y\n", "/app/k1 old /app/k2 mine /app/lock me"):
            with Terminal(command, env=variables) as terminal:
                terminal.expect("[y/N]")
                self.assertIn("restore 2 keys, reset 1, delete 0", terminal.text)
                if answer == "y\n":
                    self.cluster.kvctl("put", "/app/k2", "mine")
                terminal.type(answer + "\n")
                self.assertEqual((terminal.finish().code, self.values()), (1, values))
            self.assertEqual(list(self.cluster.folder.glob("kvctl-backup-*")), [])

    def test_the_backup_of_another_cluster_overwrites_only_when_it_is_named(self):
        self.delete_by_mistake()
        revert = "revert", "/app/k1", "--rev=6", "--from-backup", *self.source
        with single() as other:
            other.start()
            for _ in range(2):  # The key then has the same revision as in the backup.
                other.kvctl("put", "/app/k1", "mine")
            error = other.kvctl(*revert, check=False).stderr
            self.assertIn("mine", other.kvctl("get", "/app/k1").stdout)
            other.kvctl(*revert, re.search(r"--cluster-id=\w+", error)[0])
            self.assertIn("old", other.kvctl("get", "/app/k1").stdout)
        with single(flags(self.s3.url)) as other:
            write(other.start(), "put", "k", "v")
            self.assertRegex(other.kvctl(*revert[:4], self.s3.url, check=False).stderr, "cannot be restored.*--cluster-id")
        self.cluster.kvctl(*revert)  # It finds its own backup among several.
        self.assertEqual(self.values(), "/app/k1 old")


class PipeTest(unittest.TestCase):
    def test_a_snapshot_goes_through_a_pipe(self):
        with single() as old, single() as new:
            add_lease_and_user(old.start(), "alice")
            saved = old.kvctl("snapshot", "save", "-", text=False).stdout
            restore = "snapshot", "restore", "-", f"--data-dir={new.members[0].data_dir}"
            self.assertEqual(new.kvctl(*restore, stdin=saved[:-1], text=False, check=False).returncode, 1)
            new.kvctl(*restore, stdin=saved, text=False)
            self.assertEqual(state(new.start()), state(old))


if __name__ == "__main__":
    unittest.main()
