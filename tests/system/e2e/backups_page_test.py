"""Tries the promises of docs/backups.md that the other tests of backups and the simulation leave out.

Run: python3 tests/e2e/backups_page_test.py (see cluster.py).
"""

import contextlib
import os
import pathlib
import re
import ssl
import subprocess
import unittest

from certificates import Authority
from cluster import BIN, await_condition, with_mounts
from continuous_backup_test import (NO_KEYS, backup, chains, exported, flags, metric, new_key, refusal, replace,
                                    restored_state, single, status_text, write)
from json_client import JsonClient
from printed import blocks
from s3_servers import KEY_ID, REGION, SECRET, FakeS3


class PageTest(unittest.TestCase):
    def setUp(self):
        self.cluster = self.enterContext(single())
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

    def test_the_printed_commands(self):
        make_key, _, line, verify = blocks("docs/backups.md", "Turn on the continuous backup")
        self.assertEqual([self.shell(make_key), self.shell(make_key)], [0, 1])  # It never overwrites a key.
        self.restart(*flags(self.url, self.folder / "backup.key"))
        write(self.cluster, "put", "k", "v")
        self.assertEqual(self.shell(verify.replace("s3://bucket/prefix", self.url)), 0)
        self.await_status(re.sub(r"\d+", r"\\d+", re.escape(line.strip())))
        self.assertEqual(self.shell(*blocks("docs/backups.md", "Save one file")), 0)
        with single() as other:
            self.assertEqual(self.shell(blocks("docs/backups.md", "Copy keys")[0].replace("other:2379", other.start().endpoints)), 0)
            self.assertEqual(other.kvctl("get", "k").stdout, "k\nv\n")

    def test_the_first_source_of_each_setting_counts(self):
        s3, dead = self.enterContext(FakeS3()), "http://127.0.0.1:1"

        def reaches(url, **variables):
            self.assertIn("there is no backup", refusal("list", url, **variables))

        reaches(s3.url, AWS_ENDPOINT_URL_S3=dead)
        reaches("s3://backups", AWS_ENDPOINT_URL_S3=s3.endpoint, AWS_ENDPOINT_URL=dead)
        reaches(f"{s3.url}&region={REGION}", AWS_REGION="other")
        reaches(s3.url, AWS_REGION=REGION, AWS_DEFAULT_REGION="other")
        self.assertIn("another region", refusal("list", s3.url, AWS_DEFAULT_REGION="other"))
        (self.folder / ".aws").mkdir()
        (self.folder / ".aws/credentials").write_text(f"[default]\naws_access_key_id={KEY_ID}\naws_secret_access_key={SECRET}\n")
        home = {"HOME": self.folder, "AWS_SHARED_CREDENTIALS_FILE": ""}
        reaches(s3.url, **home, **NO_KEYS, AWS_WEB_IDENTITY_TOKEN_FILE="/nonexistent", AWS_ROLE_ARN=s3.role)
        self.assertIn("access key id", refusal("list", s3.url, **home, AWS_ACCESS_KEY_ID="other"))
        authority, tls = Authority(self.folder / "ca"), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        pair = authority.issue("s3")
        tls.load_cert_chain(pair.cert, pair.key)
        s3.socket = tls.wrap_socket(s3.socket, server_side=True)
        reaches(s3.url.replace("http:", "https:"), AWS_CA_BUNDLE=authority.cert)
        self.assertIn("certificate", refusal("list", s3.url.replace("http:", "https:")))

    def test_a_read_only_mount_point_is_reported(self):
        self.store.mkdir()
        self.restart(*flags(self.url), prefix=with_mounts(self, f"mount -t tmpfs -o ro none {self.store}"))
        self.await_status("Read-only file system")

    def test_damage_leads_to_a_new_base(self):
        def damage():
            file = max(self.store.glob("*/files/*"))
            file.write_bytes(file.read_bytes()[:-8] + bytes(8))
            self.assertIn(str(file), refusal("verify", self.url))
            return file

        self.restart(*flags(self.url))
        write(self.cluster, "put", "k", "v")
        damage().unlink()
        self.member.await_log("the base is complete", times=2)
        damage()
        self.restart(*flags(self.url, verify="24h"))
        self.member.await_log(r"(?s)has found damage.* bytes=(\d+) uploaded_bytes=\1 ")
        backup("verify", self.url)

    def test_the_verification_has_a_process_with_a_low_priority(self):
        s3, priorities = self.enterContext(FakeS3()), {}

        def look(request):
            if request.command == "GET" and "/files/" in request.resource:
                for path in pathlib.Path("/proc").glob("[0-9]*"):
                    with contextlib.suppress(OSError):
                        fields = (path / "stat").read_text().split()
                        if fields[3] == str(self.member.process.pid):
                            priorities[fields[1]] = int(fields[18])

        s3.fault = look
        self.restart(*flags(s3.url, verify="24h"))
        await_condition("a verification", lambda: metric(self.member, "verified_timestamp_seconds") > 0)
        self.assertGreaterEqual(priorities["(kvd-verify)"], 10)

    def test_a_key_is_added_and_changed(self):
        self.restart(*flags(self.url))
        plain = write(self.cluster, "put", "k", "plain")
        write(self.cluster, "put", "k", "last")
        key, new = new_key(self.folder / "key"), new_key(self.folder / "new")
        self.restart(*flags(self.url, key))
        self.member.await_log("the base is complete", times=2)
        self.assertIn("leave out the key file", refusal("export", self.url, f"--key-file={key}", f"--to-revision={plain}"))
        self.assertEqual(exported(self.url, f"--to-revision={plain}"), {"k": b"plain"})
        replace(key, new.read_text() + key.read_text())
        self.member.await_log("the base is complete", times=3)
        revision = write(self.cluster, "put", "k", "new")
        self.restart(*flags(self.url, key), "--backup-retention=1s")
        await_condition("the older states to expire", lambda: chains(self.url)[0]["from_revision"] == revision)
        self.member.stop()
        self.assertEqual(exported(self.url, f"--key-file={new}"), {"k": b"new"})

    def test_a_shorter_retention_makes_room_in_a_full_store(self):
        s3, key = self.enterContext(FakeS3()), new_key(self.folder / "key")
        self.restart(*flags(s3.url, key))
        write(self.cluster, "put", "k", "1")
        replace(key, backup("key") + key.read_text())
        self.member.await_log("the base is complete", times=2)
        s3.fault = lambda r: r.command == "PUT" and not s3.count("^DELETE .*/files/") and (403, "QuotaExceeded")
        self.cluster.kvctl("put", "k", "2")
        self.await_status("the bucket is full")
        self.restart(*flags(s3.url, key), "--backup-retention=1s")
        write(self.cluster, "put", "k", "3")

    def test_a_revision_includes_the_users_before_the_next_one(self):
        self.restart(*flags(self.url))
        revision = write(self.cluster, "put", "k", "1")
        for name in "before", "after":
            self.cluster.kvctl("user", "add", name, "--no-password")
            write(self.cluster, "put", "k", name)
        self.assertEqual(list(restored_state(self.url, f"--to-revision={revision}")["users"]), ["before"])

    def test_alarms_are_restored_and_can_be_disarmed(self):
        self.restart()
        with JsonClient(self.member.endpoint) as client:
            client.call("maintenance/alarm", action="ACTIVATE", alarm="CORRUPT", memberID=str(self.member.status()["leader"]))
        self.cluster.kvctl("snapshot", "save", self.folder / "file")
        with single() as new:
            new.kvctl("snapshot", "restore", self.folder / "file", f"--data-dir={new.members[0].data_dir}")
            new.members[0].start()
            new.leader()
            self.assertIn("CORRUPT", new.kvctl("alarm", "list").stdout)
            new.kvctl("alarm", "disarm")
            new.kvctl("put", "k", "v")


if __name__ == "__main__":
    unittest.main()
