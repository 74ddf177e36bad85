"""kvd uses all of a settings file, a users file or a password, or refuses it with the cause and the place."""

import gzip
import os
import subprocess

import pytest

from kvdtest.cluster import BIN, await_condition, fetch
from kvdtest.users import Client

BOM = b"\xef\xbb\xbf"
FLAWED = {BOM + b"secret\n": "byte order mark", b"secret\n  \n": "second line", "secret".encode("utf-16"): "UTF-16"}


def dry_run(folder, settings=b"", *flags, **variables):
    (folder / "kvd.yaml").write_bytes(settings)
    command = [BIN / "kvd", "--config-file=kvd.yaml", "--dry-run", *flags]
    return subprocess.run(command, cwd=folder, env={**os.environ, **variables}, capture_output=True, text=True)


def replace(path, content):
    path.with_suffix(".new").write_bytes(content)
    path.with_suffix(".new").rename(path)


@pytest.mark.parametrize(
    "settings, facts",
    [
        (b"name: a\n---\nauth-root-password-file: root\n", ["line 2", "second document"]),
        (b"name: a\nname: b\n", ["line 2", "duplicate"]),
        (b"name: a\nName: b\n", ["kvd.yaml:2", "kvd.yaml:1"]),
        (b'name: "a\nauth-root-password-file: root\n', ["line 1", "quote"]),
        (b"name: a\nquota-backend-byte: 2Gi\n", ["kvd.yaml:2", "quota-backend-bytes?"]),
        (b"auth: {enabled: true}\n", ["kvd.yaml:1", "unknown"]),
        (b"auth-root-password-file:\n", ["kvd.yaml:1", "no value"]),
        (b"quotas: {/a/: {keys: 1, keys: 2}}\n", ["line 1", "duplicate"]),
        (b"quota-backend-bytes: 99999999999999999999\n", ["kvd.yaml:1", "2GB"]),
        (b"auto-compaction-retention: 7 days\n", ["kvd.yaml:1", "7d"]),
        (gzip.compress(b"name: a\n", mtime=0), ["gzip"]),
        ("name: a\n".encode("utf-16"), ["UTF-16"]),
    ],
    ids=lambda value: "-".join(value) if isinstance(value, list) else "",
)
def test_a_settings_file_is_used_completely_or_refused(folder, settings, facts):
    result = dry_run(folder, settings)
    assert result.returncode == 2
    assert all(fact in result.stderr for fact in ["kvd.yaml", *facts]), result.stderr


def test_a_settings_file_may_have_units_and_come_from_windows(folder):
    settings = BOM + b"---\r\nquota-backend-bytes: 2Gi\r\n\r\nauto-compaction-retention: 7d\r\n---\r\n"
    result = dry_run(folder, settings)
    assert (result.returncode, result.stderr) == (0, "")


def test_only_a_misspelled_variable_stops_the_start(folder):
    result = dry_run(folder, KVD_DATADIR="d")
    assert result.returncode == 2 and "KVD_DATA_DIR" in result.stderr
    others = {"KVD_PORT": "tcp://127.0.0.1:1", "KVD_PEER_SERVICE_HOST": "127.0.0.1", "KVD_HOME": "/", "KVD_USER": "a"}
    assert dry_run(folder, **others).returncode == 0


@pytest.mark.parametrize("name", ["auth-root-password-file", "auth-users-file", "peer-secret-file", "audit-log"])
def test_an_empty_value_never_leaves_a_protection_off(folder, name):
    variable = "KVD_" + name.upper().replace("-", "_")
    for origin, result in [
        *((f"kvd.yaml:1: {name}", dry_run(folder, f"{name}: {value}\n".encode())) for value in ('""', "~")),
        (variable, dry_run(folder, **{variable: ""})),
        (f"--{name}", dry_run(folder, b"", f"--{name}=")),
    ]:
        assert result.returncode == 2 and f"{origin} has no value" in result.stderr, result.stderr


def test_other_settings_may_be_empty(folder):
    settings = b'cert-file: ""\nclient-transport-security: {allowed-cn: ""}\n'
    assert dry_run(folder, settings, KVD_BACKUP_URL="", KVD_BACKUP_KEY_FILE="", ETCD_CERT_FILE="").returncode == 0


def test_a_dry_run_checks_the_users_and_their_passwords(folder):
    settings = b"auth-root-password-file: root\nauth-users-file: users\n"
    (folder / "root").write_bytes(BOM + b"secret\n")
    result = dry_run(folder, settings)
    assert result.returncode == 0 and '"root" begins with a byte order mark' in result.stderr
    (folder / "users").write_text("{}\n---\nshop: {}\n")
    result = dry_run(folder, settings)
    assert result.returncode == 2 and "users: line 2: a second document" in result.stderr


def test_a_repeated_flag_is_not_dropped_in_silence(folder):
    result = dry_run(folder, b"", "--audit-log=stdout", "--audit-prefix=/a/", "--audit-prefix=/b/")
    assert result.returncode == 2 and "--audit-prefix is given more than once" in result.stderr
    result = dry_run(folder, b"", "--name=a", "--name=b")
    assert result.returncode == 0 and "--name is given more than once" in result.stderr


def logs_in(cluster, user, password):
    file = cluster.members[0].folder / "login"
    file.write_bytes(password)
    return cluster.kvctl("auth", "token", f"--user={user}", f"--password-file={file}", check=False).returncode == 0


def test_a_flawed_password_is_never_set_and_a_bad_users_file_changes_nothing(new_cluster):
    cluster = new_cluster(1)
    (member,) = cluster.members
    root, shop, users = (member.folder / name for name in ("root", "shop", "users"))
    replace(root, BOM + b"first\n")
    replace(shop, b"first\n \n")
    replace(users, BOM + f"shop:\r\n  password-file: {shop}\r\n".encode())
    member.start("--bcrypt-cost=4", f"--auth-root-password-file={root}", f"--auth-users-file={users}")
    member.await_log("--auth-root-password-file is refused.*begins with a byte order mark")
    member.await_log('user "shop" is refused.*second line')
    assert fetch(member, "/readyz")[0] != 200
    assert cluster.kvctl("put", "a", "b", check=False, timeout="300ms").returncode != 0

    replace(root, b"first\r\n\r\n")
    replace(shop, b"first\r\n")
    await_condition("the logins", lambda: logs_in(cluster, "root", b"first") and logs_in(cluster, "shop", b"first"))

    replace(root, b"second\n \n")
    replace(shop, BOM + b"second\n")
    member.await_log("--auth-root-password-file is refused.*second line")
    member.await_log('user "shop" is refused.*begins with a byte order mark')
    status = cluster.kvctl("status", "--user=root:first", check=False).stderr
    assert "is refused" in status and "password file listed in --auth-users-file" in status, status
    replace(users, b"{}\n---\nshop: {}\n")
    member.await_log("--auth-users-file: line 2: a second document")
    assert logs_in(cluster, "root", b"first") and logs_in(cluster, "shop", b"first")


def test_a_flawed_password_that_is_in_use_keeps_working(new_cluster):
    cluster = new_cluster(1, ["--bcrypt-cost=4"]).start()
    (member,) = cluster.members
    passwords = {"root": BOM + b"old", "shop": b"old\n  "}
    for name, password in passwords.items():
        Client(member).do("Auth/UserAdd", name=name, password=password.decode())
        replace(member.folder / name, password + b"\n")
    replace(member.folder / "users", f"shop: {{password-file: {member.folder / 'shop'}}}".encode())
    flags = [f"--auth-root-password-file={member.folder / 'root'}", f"--auth-users-file={member.folder / 'users'}"]
    for _ in range(2):
        member.stop()
        member.start(*flags)
        await_condition("readiness", lambda: fetch(member, "/readyz")[0] == 200)
        assert all(logs_in(cluster, name, password + b"\n") for name, password in passwords.items())
    assert "is refused" not in member.log()


def test_kvctl_refuses_a_flawed_new_password(new_cluster):
    cluster = new_cluster(1, ["--bcrypt-cost=4"]).start()
    cluster.kvctl("user", "add", "shop", "--interactive=false", stdin="secret\r\n\r\n")
    for command in ["user", "add", "eve"], ["user", "passwd", "shop"], ["hash-password"]:
        for password, cause in FLAWED.items():
            result = cluster.kvctl(*command, "--interactive=false", stdin=password, text=False, check=False)
            assert result.returncode != 0 and cause in result.stderr.decode()
    assert "carriage return" in cluster.kvctl("user", "add", "eve:secret\r", check=False).stderr
    assert cluster.kvctl("user", "list").stdout.split() == ["shop"]
