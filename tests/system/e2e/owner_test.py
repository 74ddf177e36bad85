"""Tests that root acts as the owner of a directory: new files belong to that user, and the user's links do no harm."""

import os
import pathlib
import re
import signal
import subprocess
import tempfile

import pytest

from kvdtest.backups import backup, chains, flags, new_key, replace, single, write
from kvdtest.cluster import SERVICE_USER, as_service_user, await_condition
from kvdtest.environment import BIN

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="needs root")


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


class Host:
    """The backups of a member, and files of root that no test may change."""

    def __init__(self, stack):
        self.cluster = stack.enter_context(single())
        self.private = self.cluster.folder  # Only root can enter it.
        self.key, self.file, self.url = (
            new_key(self.private / "key"),
            self.private / "backup.db",
            f"file://{self.private}/store",
        )
        self.cluster.flags += flags(self.url, self.key)
        write(self.cluster.start(), "put", "k", "v")
        self.cluster.kvctl("snapshot", "save", self.file)
        self.restores = (
            ("snapshot", "restore", self.file),
            ("snapshot", "restore", "-"),
            ("backup", "restore", self.url, f"--key-file={self.key}"),
        )
        self.victims = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory()))
        self.victim = self.victims / "victim"
        self.victim.write_text("{}")
        for path in self.victims, self.victim:
            path.chmod(0o775)

    def check_at_end(self):
        assert {path: path.is_file() and path.read_bytes() for path in self.victims.iterdir()} == {self.victim: b"{}"}
        assert owners(self.victims) == {0}

    def directory(self):
        """A directory of the service. Its user cannot reach it by its path, as with a volume of Docker."""
        return give(pathlib.Path(tempfile.mkdtemp(dir=self.private)))

    def kvctl(self, *arguments, code=0, prefix=()):
        with self.file.open() as file:
            done = subprocess.run(
                [*prefix, BIN / "kvctl", f"--endpoints={self.cluster.endpoints}", *arguments],
                stdin=file,
                capture_output=True,
                text=True,
            )
        assert done.returncode == code, done
        return done.stderr


@pytest.fixture
def host(stack):
    host = Host(stack)
    yield host
    host.check_at_end()


def test_a_restore_removes_links_in_the_remains_of_another(host):
    for restore in host.restores:
        for name in "", "snapshot", "snapshot/folder", "snapshot.replay", "ORDER.tmp":
            data = host.directory()
            plant(data / "restore.part" / name, host.victim if name == "ORDER.tmp" else host.victims)
            host.kvctl(*restore, f"--data-dir={data}")
            assert owners(data) == {SERVICE_USER}


def test_a_link_that_appears_during_a_restore_does_no_harm(host):
    for name, target in ("snapshot", host.victims), ("ORDER.tmp", host.victim):
        data = host.directory()
        with subprocess.Popen(
            [BIN / "kvctl", "snapshot", "restore", "-", f"--data-dir={data}"],
            stdin=subprocess.PIPE,
            stderr=subprocess.PIPE,
        ) as restore:
            await_condition("the download", (data / "restore.download").exists)
            plant(data / "restore.part" / name, target)
            assert re.search(b"root acts as that user|a symlink or", restore.communicate(host.file.read_bytes())[1])


def test_other_links_end_a_restore(host):
    for name, source in (
        ("initial-cluster.tmp", [host.file]),
        ("restore.download", ["-"]),
        ("restore.download", ["--follow", host.cluster.endpoints]),
    ):
        data = plant(host.directory() / name, host.victim).parent
        host.kvctl("snapshot", "restore", *source, f"--data-dir={data}", "--initial-cluster=a=http://a:1", code=1)
    link = plant(host.directory() / "link", host.victims)
    (host.private / "link-of-root").symlink_to(link)
    for parent in link, host.private / "link-of-root":
        host.kvctl(*host.restores[0], f"--data-dir={parent}/data", code=1)
    secret = plant(host.directory() / "backup.db", host.file)
    host.kvctl("snapshot", "restore", secret, f"--data-dir={host.directory()}", code=1)


def test_all_new_files_belong_to_the_owner(host):
    home = host.directory()
    host.kvctl("snapshot", "save", home / "saved.db")
    host.kvctl("snapshot", "convert", host.file, "--to=etcd", home / "etcd.db")
    host.kvctl("context", "set", "a", prefix=["env", f"XDG_CONFIG_HOME={home}"])
    host.kvctl("backup", "verify", host.url, f"--key-file={host.key}", f"--scratch-dir={home}")
    with subprocess.Popen(
        [BIN / "kvctl", "snapshot", "restore", "--follow", host.cluster.endpoints, "--data-dir=followed"],
        cwd=home,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.PIPE,
        text=True,
    ) as follow:
        next(line for line in follow.stderr if "Following" in line)
        follow.send_signal(signal.SIGINT)
        assert follow.wait() == 0, follow.stderr.read()
    assert owners(home) == {SERVICE_USER}
    os.chown(home / "etcd.db", 0, 0)  # Root can still read its own files there.
    host.kvctl("snapshot", "restore", home / "etcd.db", f"--data-dir={home}/new/data")
    assert owners(home / "new") == {SERVICE_USER}


def test_other_commands_do_not_write_through_links(host):
    home = host.directory()
    (home / "keys").write_text('{"key": "YQ==", "value": ""}\n{"key": "Yg==", "value": ""}\n')
    host.kvctl("quota", "set", "b", "--bytes=1")  # The import stops at the second line, and tries to save that.
    for name in "saved.db.part", "keys.progress.tmp", "kvd/config.yaml":
        plant(home / name, host.victim)
    assert "keys.progress" in host.kvctl("import", home / "keys", code=1)
    host.kvctl("context", "set", "a", prefix=["env", f"XDG_CONFIG_HOME={home}"])
    host.kvctl("snapshot", "save", home / "saved.db", code=5)
    os.link(host.victim, home / "hard.db.part")
    host.kvctl("snapshot", "save", home / "hard.db")


def test_a_planted_temporary_file_gets_no_data(host, stack):
    shared = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory()))
    shared.chmod(0o1777)
    with open(shared / "p.db.part", "w+b") as planted:
        give(shared / "p.db.part").chmod(0o666)
        host.kvctl("snapshot", "save", shared / "p.db")
        assert (len(planted.read()), owners(shared)) == (0, {0})
    (shared / "p.db.part").touch()
    (shared / "p.db.part").chmod(0o666)
    user = ["setpriv", f"--reuid={SERVICE_USER}"]
    assert "another user's file" in host.kvctl("snapshot", "save", shared / "p.db", code=5, prefix=user)
    host.kvctl("snapshot", "save", shared / "q.db", "--user=u:p", prefix=user)
    host.kvctl("snapshot", "convert", shared / "q.db", "--to=etcd", shared / "e.db", prefix=user)
    host.kvctl("snapshot", "restore", shared / "e.db", f"--data-dir={shared}/data", prefix=user)


def test_the_context_of_another_user_runs_no_command_and_sends_no_file(host):
    for flag in f"--password-command=touch {host.victims}/ran", f"--password-file={host.victim}":
        home = host.directory()
        prefix, file = ["env", f"XDG_CONFIG_HOME={home}"], home / "kvd/config.yaml"
        host.kvctl("context", "set", "a", "--user=u", flag, prefix=prefix)
        for owner, mode in (SERVICE_USER, 0o600), (0, 0o664), (0, 0o646):
            os.chown(file, owner, -1)
            file.chmod(mode)
            assert "another user owns or can write" in host.kvctl("get", "k", "--context=a", code=128, prefix=prefix)
        host.kvctl("get", "k", "--count-only", "--context=a", "--password-command=echo p", prefix=prefix)


def test_root_that_stays_root_refuses_links(host):
    shared = host.directory()
    os.chown(shared, 0, SERVICE_USER)
    shared.chmod(0o2770)
    for home, prefix in (shared, []), (host.directory(), ["setpriv", "--bounding-set=-setuid,-setgid"]):
        plant(home / "a.db.part", host.victim)
        assert "cannot follow a symlink" in host.kvctl("snapshot", "save", home / "a.db", code=5, prefix=prefix)
        host.kvctl("snapshot", "save", home / "b.db", prefix=prefix)


def test_a_member_makes_bases_after_a_verification_by_root(host):
    with single() as cluster:
        service, store = as_service_user(cluster), cluster.folder / "store"
        store.mkdir(0o700)
        url, key = f"file://{give(store)}", give(new_key(cluster.folder / "key"))
        cluster.members[0].start(*flags(url, key), prefix=service)
        cluster.await_healthy()
        write(cluster, "put", "k", "v")
        link = plant(next(store.iterdir()) / "verified", host.victims)
        assert "cannot record this verification" in host.kvctl("backup", "verify", url, f"--key-file={key}")
        link.unlink()
        backup("verify", url, f"--key-file={key}")
        assert owners(link) == {SERVICE_USER}
        replace(key, backup("key") + key.read_text())
        give(key)
        await_condition("a new base", lambda: chains(url)[0]["bases"] > 1)


def test_kvd_does_not_begin_in_the_directory_of_the_service(host):
    with single() as cluster:
        (member,), logs = cluster.members, host.directory()
        as_service_user(cluster)
        plant(member.data_dir / "identity.tmp", host.victim)
        member.start(f"--log-outputs={logs}/log")
        assert member.await_exit() == 2
        assert "start kvd as that user" in member.log()
        assert (owners(member.data_dir), owners(logs)) == ({SERVICE_USER}, set())
        (member.data_dir / "member/snap").mkdir(parents=True)
        member.start()
        assert member.await_exit() == 2
        assert "is an etcd data directory" in member.log()


def test_only_an_existing_member_runs_behind_a_link(host):
    with single() as cluster:
        (member,), link = cluster.members, plant(host.directory() / "link", host.victims)
        for path in link, link / "new":
            member.start(f"--data-dir={path}")
            assert member.await_exit() == 2
            assert f"the path {path} contains a symlink" in member.log()
        cluster.start()
        member.stop()
        member.start(f"--data-dir={plant(host.directory() / 'data', member.data_dir)}")
        cluster.await_healthy()


def test_kvd_names_a_link_in_the_path_of_its_backup(host):
    with single(flags(f"file://{plant(host.directory() / 'link', host.victims)}", host.key)) as cluster:
        (member,) = cluster.start().members
        member.await_log("Permission denied")
        assert "remove the symlink" in member.log()


def test_kvd_does_not_log_through_a_link(host):
    for rotation in "false", "true":
        with single([f"--enable-log-rotation={rotation}"]) as cluster:
            (member,), link = cluster.members, plant(host.directory() / "log", host.victim)
            member.start(f"--log-outputs={link}")
            assert member.await_exit() == 2
            link.unlink()
            member.start(f"--log-outputs={link}")
            cluster.await_healthy()
            assert (member.stop(), link.stat().st_uid) == (0, SERVICE_USER)
            assert "stopping" in link.read_text()
