"""Tests that root acts as the owner of a directory: new files belong to that user, and the user's links do no harm.

Run: python3 tests/e2e/owner_test.py (see cluster.py).
"""

import os
import pathlib
import signal
import subprocess
import tempfile
import unittest

from cluster import BIN, SERVICE_USER, as_service_user, await_condition
from continuous_backup_test import backup, chains, flags, new_key, replace, single, write
from skipping import skip_all


def give(path):
    """Leaves the group root, as `install -d -o kvd` does."""
    os.lchown(path, SERVICE_USER, -1)
    return path


def plant(link, target):
    """Makes a link as the user of the service could."""
    for folder in reversed(link.parents):
        if not folder.exists():
            folder.mkdir()
            give(folder)
    link.symlink_to(target)
    return give(link)


def owners(folder):
    return {path.lstat().st_uid for path in folder.rglob("*")}


class OwnerTest(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(single())
        cls.private = cls.cluster.folder  # Only root can enter it.
        cls.key, cls.file, cls.url = new_key(cls.private / "key"), cls.private / "backup.db", f"file://{cls.private}/store"
        cls.cluster.flags += flags(cls.url, cls.key)
        write(cls.cluster.start(), "put", "k", "v")
        cls.cluster.kvctl("snapshot", "save", cls.file)
        cls.restores = (("snapshot", "restore", cls.file), ("snapshot", "restore", "-"),
                        ("backup", "restore", cls.url, f"--key-file={cls.key}"))

    def setUp(self):
        self.victims = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.victim = self.victims / "victim"
        self.victim.write_text("{}")
        for path in self.victims, self.victim:
            path.chmod(0o775)

    def tearDown(self):
        self.assertEqual({path: path.is_file() and path.read_bytes() for path in self.victims.iterdir()}, {self.victim: b"{}"})
        self.assertEqual(owners(self.victims), {0})

    def directory(self):
        """A directory of the service. Its user cannot reach it by its path, as with a volume of Docker."""
        return give(pathlib.Path(tempfile.mkdtemp(dir=self.private)))

    def kvctl(self, *arguments, code=0, prefix=()):
        with self.file.open() as file:
            done = subprocess.run([*prefix, BIN / "kvctl", f"--endpoints={self.cluster.endpoints}", *arguments],
                                  stdin=file, capture_output=True, text=True)
        self.assertEqual(done.returncode, code, done)
        return done.stderr

    def test_a_restore_removes_links_in_the_remains_of_another(self):
        for restore in self.restores:
            for name in "", "snapshot", "snapshot/folder", "snapshot.replay", "ORDER.tmp":
                data = self.directory()
                plant(data / "restore.part" / name, self.victim if name == "ORDER.tmp" else self.victims)
                self.kvctl(*restore, f"--data-dir={data}")
                self.assertEqual(owners(data), {SERVICE_USER})

    def test_a_link_that_appears_during_a_restore_does_no_harm(self):
        for name, target in ("snapshot", self.victims), ("ORDER.tmp", self.victim):
            data = self.directory()
            with subprocess.Popen([BIN / "kvctl", "snapshot", "restore", "-", f"--data-dir={data}"],
                                  stdin=subprocess.PIPE, stderr=subprocess.PIPE) as restore:
                await_condition("the download", (data / "restore.download").exists)
                plant(data / "restore.part" / name, target)
                self.assertRegex(restore.communicate(self.file.read_bytes())[1], b"root acts as that user|a link or")

    def test_other_links_end_a_restore(self):
        for name, source in (("initial-cluster.tmp", [self.file]), ("restore.download", ["-"]),
                             ("restore.download", ["--follow", self.cluster.endpoints])):
            data = plant(self.directory() / name, self.victim).parent
            self.kvctl("snapshot", "restore", *source, f"--data-dir={data}", "--initial-cluster=a=http://a:1", code=1)
        link = plant(self.directory() / "link", self.victims)
        (self.private / "link-of-root").symlink_to(link)
        for parent in link, self.private / "link-of-root":
            self.kvctl(*self.restores[0], f"--data-dir={parent}/data", code=1)
        secret = plant(self.directory() / "backup.db", self.file)
        self.kvctl("snapshot", "restore", secret, f"--data-dir={self.directory()}", code=1)

    def test_all_new_files_belong_to_the_owner(self):
        home = self.directory()
        self.kvctl("snapshot", "save", home / "saved.db")
        self.kvctl("snapshot", "convert", self.file, "--to=etcd", home / "etcd.db")
        self.kvctl("context", "set", "a", prefix=["env", f"XDG_CONFIG_HOME={home}"])
        self.kvctl("backup", "verify", self.url, f"--key-file={self.key}", f"--scratch-dir={home}")
        with subprocess.Popen([BIN / "kvctl", "snapshot", "restore", "--follow", self.cluster.endpoints, "--data-dir=followed"],
                              cwd=home, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True) as follow:
            next(line for line in follow.stderr if "Following" in line)
            follow.send_signal(signal.SIGINT)
            self.assertEqual(follow.wait(), 0, follow.stderr.read())
        self.assertEqual(owners(home), {SERVICE_USER})
        os.chown(home / "etcd.db", 0, 0)  # Root can still read its own files there.
        self.kvctl("snapshot", "restore", home / "etcd.db", f"--data-dir={home}/new/data")
        self.assertEqual(owners(home / "new"), {SERVICE_USER})

    def test_other_commands_do_not_write_through_links(self):
        home = self.directory()
        (home / "keys").write_text('{"key": "YQ==", "value": ""}\nwrong\n')
        for name in "saved.db.part", "keys.progress.tmp", "kvd/config.yaml":
            plant(home / name, self.victim)
        self.kvctl("import", home / "keys", code=3)
        self.kvctl("context", "set", "a", prefix=["env", f"XDG_CONFIG_HOME={home}"])
        self.kvctl("snapshot", "save", home / "saved.db", code=5)
        os.link(self.victim, home / "hard.db.part")
        self.kvctl("snapshot", "save", home / "hard.db")

    def test_a_planted_temporary_file_gets_no_data(self):
        shared = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))
        shared.chmod(0o1777)
        with open(shared / "p.db.part", "w+b") as planted:
            give(shared / "p.db.part").chmod(0o666)
            self.kvctl("snapshot", "save", shared / "p.db")
            self.assertEqual((len(planted.read()), owners(shared)), (0, {0}))
        (shared / "p.db.part").touch()
        (shared / "p.db.part").chmod(0o666)
        user = ["setpriv", f"--reuid={SERVICE_USER}"]
        self.assertIn("another user's file", self.kvctl("snapshot", "save", shared / "p.db", code=5, prefix=user))
        self.kvctl("snapshot", "save", shared / "q.db", "--user=u:p", prefix=user)
        self.kvctl("snapshot", "convert", shared / "q.db", "--to=etcd", shared / "e.db", prefix=user)
        self.kvctl("snapshot", "restore", shared / "e.db", f"--data-dir={shared}/data", prefix=user)

    def test_the_context_of_another_user_runs_no_command_and_sends_no_file(self):
        for flag in f"--password-command=touch {self.victims}/ran", f"--password-file={self.victim}":
            home = self.directory()
            prefix, file = ["env", f"XDG_CONFIG_HOME={home}"], home / "kvd/config.yaml"
            self.kvctl("context", "set", "a", "--user=u", flag, prefix=prefix)
            for owner, mode in (SERVICE_USER, 0o600), (0, 0o664), (0, 0o646):
                os.chown(file, owner, -1)
                file.chmod(mode)
                self.assertIn("another user owns or can write", self.kvctl("get", "k", "--context=a", code=128, prefix=prefix))
            self.kvctl("get", "k", "--context=a", "--password-command=echo p", prefix=prefix)

    def test_root_that_stays_root_refuses_links(self):
        shared = self.directory()
        os.chown(shared, 0, SERVICE_USER)
        shared.chmod(0o2770)
        for home, prefix in (shared, []), (self.directory(), ["setpriv", "--bounding-set=-setuid,-setgid"]):
            plant(home / "a.db.part", self.victim)
            self.assertIn("does not follow a link", self.kvctl("snapshot", "save", home / "a.db", code=5, prefix=prefix))
            self.kvctl("snapshot", "save", home / "b.db", prefix=prefix)

    def test_a_member_makes_bases_after_a_verification_by_root(self):
        with single() as cluster:
            service, store = as_service_user(cluster), cluster.folder / "store"
            store.mkdir(0o700)
            url, key = f"file://{give(store)}", give(new_key(cluster.folder / "key"))
            cluster.members[0].start(*flags(url, key), prefix=service)
            cluster.await_healthy()
            write(cluster, "put", "k", "v")
            link = plant(next(store.iterdir()) / "verified", self.victims)
            self.assertIn("will not know of this verification", self.kvctl("backup", "verify", url, f"--key-file={key}"))
            link.unlink()
            backup("verify", url, f"--key-file={key}")
            self.assertEqual(owners(link), {SERVICE_USER})
            replace(key, backup("key") + key.read_text())
            give(key)
            await_condition("a new base", lambda: chains(url)[0]["bases"] > 1)

    def test_kvd_does_not_begin_in_the_directory_of_the_service(self):
        with single() as cluster:
            (member,), logs = cluster.members, self.directory()
            as_service_user(cluster)
            plant(member.data_dir / "identity.tmp", self.victim)
            member.start(f"--log-outputs={logs}/log")
            self.assertEqual(member.await_exit(), 2)
            self.assertIn("start kvd as that user", member.log())
            self.assertEqual((owners(member.data_dir), owners(logs)), ({SERVICE_USER}, set()))
            (member.data_dir / "member/snap").mkdir(parents=True)
            member.start()
            self.assertEqual(member.await_exit(), 2)
            self.assertRegex(member.log(), f"(?s)is a data directory of etcd.*--initial-cluster=m1={member.peer_url}")

    def test_only_an_existing_member_runs_behind_a_link(self):
        with single() as cluster:
            (member,), link = cluster.members, plant(self.directory() / "link", self.victims)
            for path in link, link / "new":
                member.start(f"--data-dir={path}")
                self.assertEqual(member.await_exit(), 2)
                self.assertIn(f"the path {path} has a link", member.log())
            cluster.start()
            member.stop()
            member.start(f"--data-dir={plant(self.directory() / 'data', member.data_dir)}")
            cluster.await_healthy()

    def test_kvd_names_a_link_in_the_path_of_its_backup(self):
        with single(flags(f"file://{plant(self.directory() / 'link', self.victims)}", self.key)) as cluster:
            (member,) = cluster.start().members
            member.await_log("Permission denied")
            self.assertIn("remove the link", member.log())

    def test_kvd_does_not_log_through_a_link(self):
        for rotation in "false", "true":
            with single([f"--enable-log-rotation={rotation}"]) as cluster:
                (member,), link = cluster.members, plant(self.directory() / "log", self.victim)
                member.start(f"--log-outputs={link}")
                self.assertEqual(member.await_exit(), 2)
                link.unlink()
                # The second start finds a file of root, as release 0.1.0 has left it.
                for owner in SERVICE_USER, SERVICE_USER if rotation == "true" else 0:
                    member.start(f"--log-outputs={link}")
                    cluster.await_healthy()
                    self.assertEqual((member.stop(), link.stat().st_uid), (0, owner))
                    self.assertIn("stopping", link.read_text())
                    link.write_text("")
                    os.chown(link, 0, 0)


if __name__ == "__main__":
    if os.geteuid() != 0:
        skip_all("needs root")
    unittest.main()
