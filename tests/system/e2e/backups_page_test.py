"""Tries the promises of docs/operate/backup.md that the other tests of backups and the simulation leave out."""

import contextlib
import os
import pathlib
import re
import ssl
import subprocess

import pytest

from kvdtest.backups import (
    NO_KEYS,
    backup,
    backup_metric,
    chains,
    exported,
    flags,
    new_key,
    refusal,
    replace,
    restored_state,
    single,
    status_text,
    write,
)
from kvdtest.certificates import Authority
from kvdtest.cluster import await_condition, with_mounts
from kvdtest.environment import BIN
from kvdtest.json_client import JsonClient
from kvdtest.printed import blocks
from kvdtest.s3_servers import KEY_ID, REGION, SECRET, FakeS3

pytestmark = pytest.mark.usefixtures("s3_credentials")


class Site:
    """One member that is not started yet, and a directory for its backup."""

    def __init__(self, stack):
        self.cluster = stack.enter_context(single())
        (self.member,), self.folder = self.cluster.members, self.cluster.folder
        self.store = self.folder / "store"
        self.url = f"file://{self.store}"

    def restart(self, *more, prefix=()):
        if self.member.process:
            self.member.stop()
        self.member.start(*more, prefix=prefix)
        self.cluster.await_healthy()

    def await_status(self, pattern):
        await_condition(f"the status to say {pattern!r}", lambda: re.search(pattern, status_text(self.cluster)))

    def shell(self, commands):
        variables = {"PATH": f"{BIN}:{os.environ['PATH']}", "KVCTL_ENDPOINTS": self.cluster.endpoints}
        return subprocess.run(["bash", "-ec", commands], cwd=self.folder, env=variables, capture_output=True).returncode


@pytest.fixture
def site(stack):
    return Site(stack)


def test_the_printed_commands(site):
    make_key, _, line, verify = blocks("docs/operate/backup.md", "Enable continuous backup")
    assert [site.shell(make_key), site.shell(make_key)] == [0, 1]  # It never overwrites a key.
    site.restart(*flags(site.url, site.folder / "backup.key"))
    write(site.cluster, "put", "k", "v")
    assert site.shell(verify.replace("s3://bucket/prefix", site.url)) == 0
    site.await_status(re.sub(r"\d+", r"\\d+", re.escape(line.strip())))
    assert site.shell(*blocks("docs/operate/backup.md", "Save a snapshot")) == 0
    with single() as other:
        assert (
            site.shell(
                blocks("docs/operate/backup.md", "Export and import keys")[0].replace(
                    "other:2379", other.start().endpoints
                )
            )
            == 0
        )
        assert other.kvctl("get", "k").stdout == "v"


def test_the_first_source_of_each_setting_counts(site, stack):
    s3, dead = stack.enter_context(FakeS3()), "http://127.0.0.1:1"

    def reaches(url, **variables):
        assert "no backup found" in refusal("list", url, **variables)

    reaches(s3.url, AWS_ENDPOINT_URL_S3=dead)
    reaches("s3://backups", AWS_ENDPOINT_URL_S3=s3.endpoint, AWS_ENDPOINT_URL=dead)
    reaches(f"{s3.url}&region={REGION}", AWS_REGION="other")
    reaches(s3.url, AWS_REGION=REGION, AWS_DEFAULT_REGION="other")
    assert "another region" in refusal("list", s3.url, AWS_DEFAULT_REGION="other")
    (site.folder / ".aws").mkdir()
    (site.folder / ".aws/credentials").write_text(
        f"[default]\naws_access_key_id={KEY_ID}\naws_secret_access_key={SECRET}\n"
    )
    home = {"HOME": site.folder, "AWS_SHARED_CREDENTIALS_FILE": ""}
    reaches(s3.url, **home, **NO_KEYS, AWS_WEB_IDENTITY_TOKEN_FILE="/nonexistent", AWS_ROLE_ARN=s3.role)
    assert "access key ID" in refusal("list", s3.url, **home, AWS_ACCESS_KEY_ID="other")
    authority, tls = Authority(site.folder / "ca"), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    pair = authority.issue("s3")
    tls.load_cert_chain(pair.cert, pair.key)
    s3.socket = tls.wrap_socket(s3.socket, server_side=True)
    reaches(s3.url.replace("http:", "https:"), AWS_CA_BUNDLE=authority.cert)
    assert "certificate" in refusal("list", s3.url.replace("http:", "https:"))


def test_a_read_only_mount_point_is_reported(site):
    site.store.mkdir()
    site.restart(*flags(site.url), prefix=with_mounts(f"mount -t tmpfs -o ro none {site.store}"))
    site.await_status("Read-only file system")


def test_damage_leads_to_a_new_base(site):
    def damage():
        file = max(site.store.glob("*/files/*"))
        file.write_bytes(file.read_bytes()[:-8] + bytes(8))
        assert str(file) in refusal("verify", site.url)
        return file

    site.restart(*flags(site.url))
    write(site.cluster, "put", "k", "v")
    damage().unlink()
    site.member.await_log("base uploaded", times=2)
    damage()
    site.restart(*flags(site.url, verify="24h"))
    site.member.await_log(r"(?s)found corruption.* bytes=(\d+) uploaded_bytes=\1 ")
    backup("verify", site.url)


def test_the_verification_has_a_process_with_a_low_priority(site, stack):
    s3, priorities = stack.enter_context(FakeS3()), {}

    def look(request):
        if request.command == "GET" and "/files/" in request.resource:
            for path in pathlib.Path("/proc").glob("[0-9]*"):
                with contextlib.suppress(OSError):
                    fields = (path / "stat").read_text().split()
                    if fields[3] == str(site.member.process.pid):
                        priorities[fields[1]] = int(fields[18])

    s3.fault = look
    site.restart(*flags(s3.url, verify="24h"))
    await_condition("a verification", lambda: backup_metric(site.member, "verified_timestamp_seconds") > 0)
    assert priorities["(kvd-verify)"] >= 10


def test_a_verification_writes_nothing_if_its_member_has_died_at_its_start(site):
    site.restart(*flags(site.url))
    write(site.cluster, "put", "k", "v")
    cluster_id = site.member.status()["header"]["cluster_id"]
    site.member.stop()
    store = os.stat(site.url.removeprefix("file://"))
    command = ["kvd-verify", site.url, "", f"{cluster_id:x}", site.folder / "removed/verify"]
    command.append(f"{store.st_dev}:{store.st_ino}")
    reader, writer = os.pipe()
    os.close(reader)
    with open(writer) as without_reader:
        subprocess.run(command, executable=site.cluster.program, stderr=without_reader)
    assert not (site.folder / "removed").exists()
    subprocess.run(command, executable=site.cluster.program, stderr=subprocess.PIPE, check=True)
    assert (site.folder / "removed").exists()


def test_a_key_is_added_and_changed(site):
    site.restart(*flags(site.url))
    plain = write(site.cluster, "put", "k", "plain")
    write(site.cluster, "put", "k", "last")
    key, new = new_key(site.folder / "key"), new_key(site.folder / "new")
    site.restart(*flags(site.url, key))
    site.member.await_log("base uploaded", times=2)
    assert "omit the key file" in refusal("export", site.url, f"--key-file={key}", f"--to-revision={plain}")
    assert exported(site.url, f"--to-revision={plain}") == {"k": b"plain"}
    replace(key, new.read_text() + key.read_text())
    site.member.await_log("base uploaded", times=3)
    revision = write(site.cluster, "put", "k", "new")
    site.restart(*flags(site.url, key), "--backup-retention=1s")
    # A listing is empty if the bases that it has picked expire while it reads them.
    await_condition("the older states to expire", lambda: [c["from_revision"] for c in chains(site.url)] == [revision])
    site.member.stop()
    assert exported(site.url, f"--key-file={new}") == {"k": b"new"}


def test_a_shorter_retention_makes_room_in_a_full_store(site, stack):
    s3, key = stack.enter_context(FakeS3()), new_key(site.folder / "key")
    site.restart(*flags(s3.url, key))
    write(site.cluster, "put", "k", "1")
    replace(key, backup("key") + key.read_text())
    site.member.await_log("base uploaded", times=2)
    s3.fault = lambda r: r.command == "PUT" and not s3.count("^DELETE .*/files/") and (403, "QuotaExceeded")
    site.cluster.kvctl("put", "k", "2")
    site.await_status("the bucket is full")
    site.restart(*flags(s3.url, key), "--backup-retention=1s")
    write(site.cluster, "put", "k", "3")


def test_a_revision_includes_the_users_before_the_next_one(site):
    site.restart(*flags(site.url))
    revision = write(site.cluster, "put", "k", "1")
    for name in "before", "after":
        site.cluster.kvctl("user", "add", name, "--no-password")
        write(site.cluster, "put", "k", name)
    assert list(restored_state(site.url, f"--to-revision={revision}")["users"]) == ["before"]


def test_alarms_are_restored_and_can_be_disarmed(site):
    site.restart()
    with JsonClient(site.member.endpoint) as client:
        client.call(
            "maintenance/alarm", action="ACTIVATE", alarm="CORRUPT", memberID=str(site.member.status()["leader"])
        )
    site.cluster.kvctl("snapshot", "save", site.folder / "file")
    with single() as new:
        new.kvctl("snapshot", "restore", site.folder / "file", f"--data-dir={new.members[0].data_dir}")
        new.members[0].start()
        new.leader()
        assert "CORRUPT" in new.kvctl("alarm", "list").stdout
        new.kvctl("alarm", "disarm")
        new.kvctl("put", "k", "v")
