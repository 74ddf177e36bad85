"""`kvctl init` and `kvctl cert`: real members run on the files that they write."""

import json
import os
import pathlib
import re
import socket
import ssl
import subprocess
import time

import pytest
import yaml

from kvdtest.backups import exported, refusal
from kvdtest.certificates import PAST, Authority, key_id
from kvdtest.cluster import Member, await_condition
from kvdtest.environment import BIN, TIMEOUT
from kvdtest.load import Load
from kvdtest.ports import free_ports
from kvdtest.printed import blocks
from kvdtest.users import jwt

FOLDER = pathlib.Path("kvd-cluster")
IN_PLACE = "--config-dir . --data-dir data"
JOBS_HASH = "$2b$04$SsB1HXr0LjLvlfYFW994eunZN7l4PDIoPKujLPF8tjyjk6mDAijPG"  # The bcrypt hash of jobs-secret.


@pytest.fixture(autouse=True)
def operator(folder, monkeypatch):
    monkeypatch.chdir(folder)
    os.environ.update(
        XDG_CONFIG_HOME=str(folder), PATH=f"{BIN}:{os.environ['PATH']}", KVCTL_COMMAND_TIMEOUT="20s", no_proxy="*"
    )


def run(script, succeeds=True):
    """Returns the output. With succeeds=None, any exit status is allowed."""
    done = subprocess.run(["sh", "-ec", script], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    assert succeeds in (None, done.returncode == 0), f"{script}\n{done.stdout}"
    return done.stdout


def files():
    return {path: path.read_bytes() for path in pathlib.Path().rglob("*") if path.is_file()}


def addresses(count):
    """The ports are fixed, so each test has its own loopback addresses. A reserved port makes them unique."""
    high, low = divmod(free_ports(1)[0], 256)
    return [f"127.{high}.{low}.{number + 1}" for number in range(count)]


class Host(Member):
    """A member that runs in its folder of `kvctl init`."""

    def __init__(self, cluster, address, parent=FOLDER / "hosts"):
        super().__init__(cluster, address)
        self.files = pathlib.Path(parent, address)
        cluster.members.append(self)
        self.start()

    def arguments(self):
        return ["--config-file=kvd.yaml", "--bcrypt-cost=4", *self.cluster.flags]

    def start(self):
        super().start(prefix=["env", f"--chdir={self.files}"])

    def connect(self, ca, name):
        """Verifies the member as Python 3.13 does by default."""
        context = ssl.create_default_context(cafile=ca)
        context.verify_flags |= ssl.VERIFY_X509_STRICT
        return context.wrap_socket(socket.create_connection((self.name, 2379), TIMEOUT), server_hostname=name)

    def await_its_certificate(self, ca):
        def is_served():
            with self.connect(ca, self.name) as connection:
                return connection.getpeercert(True) == ssl.PEM_cert_to_DER_cert((self.files / "server.crt").read_text())

        await_condition(f"the new certificate of {self.name}", is_served)


def await_voters(count):
    await_condition(f"{count} voters", lambda: run("kvctl member list", None).count(":2379, false") == count)


@pytest.mark.core
def test_a_cluster_starts_secured_renews_its_certificates_and_grows(new_cluster):
    cluster, (*first, fourth) = new_cluster(0), addresses(4)
    run(f"kvctl init {' '.join(first)} {IN_PLACE} --san '*.example.com' --backup-url file://{cluster.folder}")
    hosts = [Host(cluster, address) for address in first]
    await_voters(3)
    run("kvctl put k v; cp kvd-cluster/ca.crt first.crt")
    assert "user name is empty" in run("kvctl --user= get k", False)

    with hosts[0].connect("first.crt", "localhost") as old:
        old.sendall(b"GET /version HTTP/1.1\r\nHost: localhost\r\n\r\n")
        run("kvctl cert renew --days 400")
        for host in hosts:
            host.await_its_certificate("first.crt")
        old.sendall(b"GET /version HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")
        assert old.makefile().read().count("200 OK") == 2
    for name in "localhost", "127.0.0.1", "::1", "kvd.example.com":
        with hosts[0].connect("first.crt", name) as new:
            assert round((ssl.cert_time_to_seconds(new.getpeercert()["notAfter"]) - time.time()) / 86400) == 400
    with pytest.raises(ssl.SSLCertVerificationError):
        hosts[0].connect("first.crt", first[1])

    run(f"kvctl cert host {fourth}")
    Host(cluster, fourth)
    await_voters(4)
    assert run(f"kvctl --context kvd --endpoints https://{fourth}:2379 get k") == "v"
    assert not [host.name for host in cluster.members if "not encrypted" in host.log() or "key-id=" not in host.log()]


@pytest.mark.needs("etcdctl")
def test_the_page_replaces_the_ca_and_sets_up_client_certificates(new_cluster):
    (address,) = addresses(1)
    run(f"kvctl init {address} {IN_PLACE}")
    host = Host(new_cluster(0), address)
    await_voters(1)
    issue, settings = blocks("docs/operate/security.md", "Client certificates")
    run(issue + f"cp -r kvd-cluster/clients/root old; cp {host.files}/server.crt old")
    run(blocks("docs/operate/security.md", "Replace the CA")[0] + "kvctl put k v; kvctl cert renew")
    host.stop()
    run(f"cp new-ca.crt {host.files}/ca.crt; echo '{settings.replace('/etc/kvd/', '')}' >> {host.files}/kvd.yaml")
    host.start()
    await_voters(1)

    def flags(stem):
        return f"--endpoints https://{address}:2379 --cacert new-ca.crt --cert {stem}.crt --key {stem}.key"

    cart = f"etcdctl --dial-timeout 20s --command-timeout 20s {flags(FOLDER / 'clients/cart/client')}"
    run(f"{cart} put /shop/open yes")
    assert "permission denied" in run(f"{cart} get k", False)
    assert "certificate" in run(f"kvctl --context= {flags('old/client')} get k", False)
    run("openssl verify -CAfile new-ca.crt old/server.crt", False)
    run("kvctl cert host root")
    assert "certificate" in run(f"kvctl --context= {flags(FOLDER / 'hosts/root/server')} get k", False)


def test_the_page_revokes_all_certificates_of_a_user_and_no_other(new_cluster):
    def get_with(copy, succeeds=None):
        flags = f"--cacert kvd-cluster/ca.crt --cert {copy}/client.crt --key {copy}/client.key"
        return run(f"kvctl --context= --endpoints {address}:2379 {flags} get /shop/k --count-only", succeeds)

    (address,) = addresses(1)
    run(f"kvctl init {address} {IN_PLACE}")
    host = Host(new_cluster(0), address)
    await_voters(1)
    issue, settings = blocks("docs/operate/security.md", "Client certificates")
    run(issue + "cp -r kvd-cluster/clients older; kvctl cert renew; cp -r kvd-cluster/clients newer")
    revoke, setting = blocks("docs/operate/security.md", "Revoke a certificate")
    assert setting in run(revoke)
    assert "verify OK" in run("openssl crl -noout -in kvd-cluster/ca.crl -CAfile kvd-cluster/ca.crt")
    host.stop()
    run(f"echo '{(settings + setting).replace('/etc/kvd/', '')}' >> {host.files}/kvd.yaml")
    host.start()
    await_voters(1)  # The context has the new certificate of root.
    get_with("newer/cart", succeeds=True)

    assert "lists 2 certificates of cart" in run("rm kvd-cluster/ca.crl; kvctl cert revoke cart")
    for copy in "older/cart", "newer/cart", "older/root", "newer/root":
        await_condition(f"the refusal of {copy}", lambda: "was revoked" in get_with(copy))
    assert "cart" not in run("kvctl cert renew")
    assert "remains valid" in run(
        blocks("docs/operate/security.md", "Replace the CA")[0] + "kvctl cert revoke root", False
    )


@pytest.mark.parametrize("hosts_had", ["a hash", "the password"])  # The password file may hold either.
def test_a_retired_host_keeps_no_access(new_cluster, hosts_had):
    cluster, names = new_cluster(0, ["--backup-interval=100ms"]), addresses(3)
    url = f"file://{cluster.folder}/backup"
    run(f"mkdir {cluster.folder}/backup; kvctl init {' '.join(names)} {IN_PLACE} --backup-url {url}")
    assert list(files().values()).count((FOLDER / "root.password").read_bytes()) == 1
    for name in names * (hosts_had == "the password"):
        run(f"cp kvd-cluster/root.password kvd-cluster/hosts/{name}")
    run("cp -r kvd-cluster/hosts machines; cp -r kvd-cluster old")
    *others, retired = (Host(cluster, name, "machines") for name in names)
    await_voters(3)
    run(f"kvctl user add app:secret --prefix app/; kvctl move-leader {retired.name}")

    def put_and_upload(value):
        key = f"--key-file {others[0].files}/backup.key"
        revision = json.loads(run(f"kvctl put k {value} -w json"))["header"]["revision"]
        export = f"kvctl backup export {url} {key} --to-revision {revision} && echo restorable!"
        await_condition("the upload", lambda: "restorable!" in run(export, None))
        return revision

    put_and_upload("first")
    before = put_and_upload("before")
    steps = run(f"kvctl retire {retired.name}")
    written = {path: content for path, content in files().items() if FOLDER in path.parents}
    assert run(f"kvctl retire {retired.name}") == steps and all(p.read_bytes() == c for p, c in written.items())
    assert "finish the steps" in run(f"kvctl retire {others[0].name}", False)
    assert retired.name not in run("kvctl context show; kvctl cert renew; cat kvd-cluster/hosts/*/kvd.yaml")

    remove, *copies, check = re.findall("^  (.*)", steps, re.M)
    await_condition("the removal", lambda: "removed from" in run(remove, None))
    assert retired.await_exit() == 0
    run(f"rm -r {retired.files}/data")
    retired.start()  # It still has the peer secret.
    await_voters(3)
    with Load(lambda number: run("kvctl --user app:secret put app/k v"), pause=0.2) as load:
        for command in copies:
            if retired.name in run(re.sub("^scp (.*) root@(.*):.*", r"cp \1 machines/\2", command)):
                await_condition("the second removal", lambda: "removed from" in run(remove, None))
            load.await_more(3)
    await_condition("the new password", lambda: "started" in run(check, None))
    put_and_upload("after")

    stolen = f"old/hosts/{retired.name}"
    for password in "old/root.password", f"{stolen}/root.password":
        assert "authentication failed" in run(f'kvctl --password "$(cat {password})" get k', False)
    assert "only a password hash" in run(f"kvctl --password-file {others[0].files}/root.password get k", False)
    assert "does not contain that key" in refusal("export", url, f"--key-file={stolen}/backup.key")
    assert exported(url, f"--key-file={others[0].files}/backup.key", f"--to-revision={before}")["k"] == b"before"
    others[0].await_log(f"key-id={key_id((others[0].files / 'peer.secret').read_text().strip())}\n")
    retired.kill()
    run(f"grep -rF $(tail -c 20 {others[0].files}/root.password) {retired.files}", False)
    retired.files = pathlib.Path(stolen)  # With an empty disk, it asks to join.
    (retired.folder / "log").unlink()
    retired.start()
    retired.await_log("TLS handshake")
    assert retired.name not in run("kvctl member list")


JWT_KEYS = {
    "HS256": "kvctl peer-key > jwt.key; cp jwt.key jwt.pub",
    "RS256": "openssl genrsa -out jwt.key 2048; openssl pkey -in jwt.key -pubout -out jwt.pub",
    "ES384": "openssl ecparam -genkey -noout -name secp384r1 > jwt.key; openssl pkey -in jwt.key -pubout -out jwt.pub",
}


def add_users_and_jwts(method):
    """Declares shop, whose password the hosts have, and jobs, of whose password they have only a hash."""
    users = {name: {"password-file": f"{name}.password", "readwrite": ["k"]} for name in ("shop", "jobs")}
    pathlib.Path("users.yaml").write_text(yaml.safe_dump(users | {"by-certificate": {"read": ["k"]}}))
    run(f"""{JWT_KEYS[method]}
        echo shop-secret > shop.password
        echo password-hash:'{JOBS_HASH}' > jobs.password
        for host in kvd-cluster/hosts/*; do
          cp users.yaml jwt.* shop.password jobs.password $host
          echo auth-users-file: users.yaml >> $host/kvd.yaml
          echo auth-token: jwt,sign-method={method},priv-key=jwt.key,pub-key=jwt.pub >> $host/kvd.yaml
        done""")


def test_the_steps_of_retire_end_the_passwords_of_declared_users_and_the_jwt_key(new_cluster):
    def get(login):
        return run(f"kvctl --context= --endpoints {kept.name}:2379 --cacert kvd-cluster/ca.crt {login} get k", None)

    cluster, names = new_cluster(0), addresses(2)
    run(f"kvctl init {' '.join(names)} {IN_PLACE}")
    add_users_and_jwts("RS256")
    run("cp -r kvd-cluster/hosts machines")
    kept, retired = (Host(cluster, name, "machines") for name in names)
    await_voters(2)
    run("kvctl put k readable")
    claims = {"username": "root", "revision": 1000, "exp": int(time.time()) + 3600}
    forged = f"--auth-jwt-token {jwt(claims, '-sign', retired.files / 'jwt.key')}"
    for login in "--user shop:shop-secret", forged:
        await_condition("a login with the old secret", lambda: "readable" in get(login))

    steps = run(f"kvctl retire {retired.name}")
    assert run(f"kvctl retire {retired.name}") == steps
    for command in re.findall("^  (.*)", steps, re.M):
        if command.startswith("ssh"):
            assert command == f"ssh root@{kept.name} systemctl restart kvd"
            kept.stop()
            kept.start()
        elif not command.startswith("sleep"):  # Retrying the next command takes the place of the pause.
            local = re.sub("^scp (.*) root@(.*):.*", r"cp \1 machines/\2", command)
            await_condition(command, lambda: "succeeded!" in run(f"{local} && echo succeeded!", None))
    assert retired.await_exit() == 0

    assert "authentication failed" in get("--user shop:shop-secret")
    assert "invalid auth token" in get(forged)
    assert "readable" in get("--user shop --password-file kvd-cluster/new-passwords/shop.password")
    assert "readable" in get("--user jobs:jobs-secret")
    assert list(files().values()).count((FOLDER / "new-passwords/shop.password").read_bytes()) == 1


@pytest.mark.parametrize("method", ["HS256", "ES384"])
def test_retire_makes_a_jwt_key_of_the_same_kind(method):
    run(f"kvctl init a b gone {IN_PLACE}")
    add_users_and_jwts(method)
    assert re.findall("^- (.*?):", run("kvctl retire gone"), re.M) == ["key-file"]
    key, public = (FOLDER / "hosts/a" / name for name in ("jwt.key", "jwt.pub"))
    assert key.read_text() == (FOLDER / "hosts/b/jwt.key").read_text() != pathlib.Path("jwt.key").read_text()
    if method == "HS256":
        assert public.read_text() == key.read_text()
    else:
        assert public.read_text() == run(f"openssl pkey -in {key} -pubout")
        assert "secp384r1" in run(f"openssl pkey -in {key} -text")


def test_retire_leaves_secrets_that_the_hosts_do_not_share_to_the_operator():
    run(f"kvctl init a b gone {IN_PLACE}")
    add_users_and_jwts("HS256")
    run("kvctl peer-key > kvd-cluster/hosts/b/jwt.key; rm kvd-cluster/hosts/gone/jobs.password")
    manual = re.findall("^- (.*?):", run("kvctl retire gone"), re.M)
    assert manual == ["auth-token (jwt.key)", "the password of jobs (jobs.password)", "key-file"]
    assert (FOLDER / "hosts/a/jwt.key").read_text() == pathlib.Path("jwt.key").read_text()


def test_retire_names_an_old_jwt_key_that_is_still_trusted():
    run(f"kvctl init a gone {IN_PLACE}")
    for key in "old", "new":
        run(
            f"openssl ecparam -genkey -noout -name prime256v1 > {key}.key; openssl pkey -in {key}.key -pubout > {key}.pub"
        )
    setting = "auth-token: jwt,sign-method=ES256,priv-key=new.key,pub-key=new.pub,pub-key=old.pub"
    run(f"for host in kvd-cluster/hosts/*; do cp old.pub new.* $host; echo {setting} >> $host/kvd.yaml; done")
    assert re.findall("^- (.*?):", run("kvctl retire gone"), re.M) == ["auth-token (old.pub)", "key-file"]


def test_retire_leaves_a_setting_that_a_host_has_twice_to_the_operator():
    run(f"kvctl init a gone {IN_PLACE}")
    add_users_and_jwts("HS256")
    run("echo KVD_AUTH_TOKEN=jwt,sign-method=HS256,priv-key=jwt.key > kvd-cluster/hosts/gone/environment")
    assert "auth-token (jwt.key)" in re.findall("^- (.*?):", run("kvctl retire gone"), re.M)


def test_retire_names_every_setting_that_may_be_a_secret():
    """A new flag whose name or help mentions a secret must appear in the steps, or in this list."""
    harmless = set("""
        audit-log audit-prefix auth-kubernetes auth-token-ttl bcrypt-cost cert-file client-cert-auth client-crl-file
        console-read-only desired-replicas-file initial-cluster-token max-key-bytes peer-cert-file peer-client-cert-auth
        peer-client-cert-file peer-crl-file peer-trusted-ca-file runtime-config-file trusted-ca-file
        auto-tls quotas tls-max-version
    """.split())  # fmt: skip
    flags = re.findall(r"^  --([a-z-]+) \[.*\n(.*)", run("kvd --help-all"), re.M)
    suspects = {name for name, text in flags if re.search("-file|key|secret|password|token|credential", name + text)}
    settings = dict.fromkeys(suspects | {"backup-url", "future-api-key"}, "/elsewhere/planted")
    settings["auth-token"] = "jwt,sign-method=RS256,priv-key=/elsewhere/jwt.key"
    run("kvctl init a gone")
    (FOLDER / "hosts/gone/kvd.yaml").write_text(yaml.safe_dump(settings))
    variables = "AWS_REGION=x\nAWS_SECRET_ACCESS_KEY=planted\nKVD_LATER_SECRET='planted'\n#OLD_KEY=x\n"
    variables += "HTTPS_PROXY=http://user:planted@proxy\n"
    (FOLDER / "hosts/gone/environment").write_text(variables)
    steps = run("kvctl retire gone")
    named = set(re.findall(r"^- ([\w-]+)", steps, re.M))
    assert named == settings.keys() - harmless | {"AWS_SECRET_ACCESS_KEY", "HTTPS_PROXY", "later-secret"}
    assert steps.count("planted") == 1  # That is the path of the users file. Other values may be the secret itself.


@pytest.mark.parametrize("running", ["kept", "gone"])
@pytest.mark.parametrize(("setting", "name"), [("data", "data"), (".", "member"), ("/var/lib/kvd", "set-by-a-flag")])
def test_retire_changes_nothing_while_a_member_keeps_its_data_in_the_folder(running, setting, name):
    data = FOLDER / "hosts" / running / name
    run(f"kvctl init kept gone --config-dir . --data-dir {setting}; mkdir {data}")
    before = files()
    assert str(data) in run("kvctl retire gone", False)
    assert files() == before
    run(f"mv {data} elsewhere; kvctl retire gone")


@pytest.mark.parametrize("name", ["snapshot.db", ".notes", "seed.db"])
def test_retire_deletes_no_file_that_is_neither_a_setting_nor_a_secret(name):
    run(f"kvctl init kept gone {IN_PLACE}")
    add_users_and_jwts("HS256")
    run(f"cd kvd-cluster/hosts; echo restore-from: seed.db >> gone/kvd.yaml; echo data | tee gone/{name} kept/{name}")
    before = files()
    assert run("kvctl retire gone", False).endswith(f"move out {name}\n")
    assert files() == before
    run(f"mv kvd-cluster/hosts/gone/{name} .; kvctl retire gone")


@pytest.mark.parametrize("name", ["retiring/final.db", "retiring/host-gone/final.db", "retiring/host-gone.db"])
def test_retire_checks_for_other_files_again_when_it_is_repeated(name):
    run("kvctl init kept gone; cd kvd-cluster/hosts/gone; echo AWS_CA_BUNDLE=/etc/kvd/s3.pem > environment; : > s3.pem")
    run(f"kvctl retire gone; echo data > {FOLDER / name}")
    assert run("kvctl retire gone", False).endswith(f"move out {pathlib.Path(name).name}\n")


@pytest.mark.parametrize(("first", "host"), [("true", "b"), ("true", "gone"), ("kvctl retire gone", "a")])
def test_retire_drops_no_backup_key_that_only_one_host_has(first, host):
    run(f"kvctl init a b gone; {first}; kvctl backup key | tee key >> kvd-cluster/hosts/{host}/backup.key")
    before = files()
    kept = re.search(f"hosts/{host}/backup.key has a key .* at the end of (.*)", run("kvctl retire gone", False))[1]
    assert files() == before
    run(f"cat key >> {kept}; kvctl retire gone")
    assert all(pathlib.Path("key").read_text() in (FOLDER / f"hosts/{name}/backup.key").read_text() for name in "ab")


def test_retire_takes_key_files_as_windows_saves_them():
    run("kvctl init a gone")
    for name in "peer.secret", "backup.key":
        file = FOLDER / "hosts/a" / name
        file.write_text(file.read_text(), encoding="utf-8-sig", newline="\r\n")
    run("kvctl retire gone")
    for file in FOLDER.glob("retiring/*st/*"):
        assert file.read_bytes().isascii(), file


def test_no_new_secret_goes_to_either_of_two_retired_hosts():
    run("kvctl init a b c gone1 gone2; echo 'name: other' >> kvd-cluster/hosts/gone2/kvd.yaml")
    steps = run("kvctl retire gone1 gone2")
    assert re.findall("member remove (.*)", steps) == ["gone1", "other"]
    assert re.findall("root@(.*):/etc/kvd/", steps) == list("abc") * 3
    assert "gone" not in run("kvctl context show; cat kvd-cluster/hosts/*/kvd.yaml; ls kvd-cluster/hosts")
    assert {path.stat().st_mode & 0o777 for path in FOLDER.glob("retiring/*st/*")} == {0o640}


def test_a_host_that_waits_for_the_others_checks_the_password_against_its_hash(new_cluster):
    names = addresses(3)
    run(f"kvctl init {' '.join(names)} {IN_PLACE}")
    host = Host(new_cluster(0), names[0])
    plan = f"kvctl --endpoints https://{host.name}:2379 recover plan"
    await_condition("a plan", lambda: "planned!" in run(f"{plan} && echo planned!", None))
    for wrong in "wrong", f"$(cat {host.files}/root.password)", f"$(cut -d: -f2 {host.files}/root.password)":
        assert "authentication failed" in run(f'{plan} --password "{wrong}"', False)


@pytest.mark.parametrize("umask", ["000", "077"])
def test_the_files_fit_the_package_and_only_the_operator_has_the_key_of_the_ca(umask):
    printed = run(f"umask {umask}; kvctl init Host1,10.0.0.2 fd00::3")
    for command in blocks("docs/operate/install.md", "Three machines")[0].splitlines()[2:4]:
        assert command.replace("$host", "host1") in printed
    host = FOLDER / "hosts/fd00::3"
    assert {path.name: path.stat().st_mode & 0o777 for path in (FOLDER, FOLDER / "ca.key", host, *host.iterdir())} == {
        **dict.fromkeys([FOLDER.name, host.name], 0o700),
        **dict.fromkeys(["kvd.yaml", "ca.crt", "server.crt"], 0o644),
        **dict.fromkeys(["server.key", "peer.secret", "root.password", "backup.key"], 0o640),
        "ca.key": 0o600,
    }
    for key in FOLDER / "ca.key", host / "server.key":
        assert list(files().values()).count(key.read_bytes()) == 1
    settings = yaml.safe_load((host / "kvd.yaml").read_text())
    assert settings["join"] == "host1,10.0.0.2,[fd00::3]"
    assert settings["initial-advertise-peer-urls"] == "http://[fd00::3]:2380"
    assert settings["auto-compaction-retention"] == "1h"
    assert "initial-cluster-state" not in settings


def test_a_new_host_gets_the_same_settings_however_they_were_saved():
    clean = "# Ours.\nname: a\njoin: a\ninitial-cluster-state: new\ninitial-advertise-peer-urls: http://a:2380\n"
    run("kvctl init a; mv kvd-cluster original")

    def add_host(text, succeeds=True):
        run("rm -rf kvd-cluster; cp -a original kvd-cluster")
        (FOLDER / "hosts/a/kvd.yaml").write_bytes(text.encode())
        return run("kvctl cert host b", succeeds)

    for text in (
        clean.replace("\n", "\r\n"),
        "\ufeff" + clean.replace("\n", "\n  "),
        clean.replace("join: a", "join:\n  - a").replace("new", '"new"  # Once.').replace("name:", '"name":'),
    ):
        add_host(text)
        added = (FOLDER / "hosts/b/kvd.yaml").read_text()
        assert yaml.safe_load(added) == {"join": "a,b", "initial-advertise-peer-urls": "http://b:2380"}
        assert added.startswith("# Ours.")
    for text in clean + "---\njoin: c\n", "{name: a, join: a}":
        assert "hosts/a/kvd.yaml: line " in add_host(text, succeeds=False)
        assert not (FOLDER / "hosts/b").exists()


def test_a_new_host_enters_every_list_and_a_certificate_keeps_its_names():
    run("kvctl init fd00::1 --san old.example; echo 'name: first' >> kvd-cluster/hosts/fd00::1/kvd.yaml")
    run("kvctl cert host b c; kvctl cert host fd00::1 --san new.example")
    for host, name in ("fd00::1", "first"), ("b", None), ("c", None):
        settings = yaml.safe_load((FOLDER / "hosts" / host / "kvd.yaml").read_text())
        assert (settings["join"], settings.get("name")) == ("[fd00::1],b,c", name)
        assert "initial-cluster-state" not in settings
    names = run("openssl x509 -noout -ext subjectAltName -in kvd-cluster/hosts/fd00::1/server.crt")
    assert "old.example" in names and "new.example" in names and names.count("IP Address") == 3


def test_a_second_cluster_has_its_own_secrets_and_does_not_become_current():
    assert "kvctl --context two status" in run("kvctl init a; kvctl init a --dir two --name two")
    assert json.loads(run("kvctl context show -w json"))["name"] == "kvd"
    assert len({content for path, content in files().items() if path.suffix in (".key", ".secret", ".password")}) == 12


def test_a_refused_command_changes_no_file():
    run("kvctl init a; kvctl cert ca --dir mixed; cp kvd-cluster/ca.key mixed")
    expired = Authority(pathlib.Path("expired").resolve(), dates=PAST)
    run(f"mkdir old; cp {expired.cert} old/ca.crt; cp {expired.own.key} old/ca.key")
    before = files()
    for command, error in {
        "init b --name new": "kvd-cluster is not empty",
        "init b --dir new": "context kvd already exists",
        "init --dir new --name new": "1 to 7 hosts",
        "init b B --dir new --name new": "b is listed twice",
        "init b --dir new --name new --san URI:x": "without a scheme or port",
        "init b --dir new --name new --backup-url /mnt": "file:///PATH",
        "cert host b:2379": "without a scheme or port",
        "cert host ../b": "must be a hostname",
        "cert host 10.0.0.256": "must be a hostname",
        "cert client ../b": "without a slash",
        f"cert client {'x' * 65}": "1 to 64",
        "cert revoke a": "no client certificate for a",
        "cert revoke ../b": "without a slash",
        "retire a": "no host would remain",
        "retire b": "has no host b",
        "retire ../a": "must be a hostname",
        "cert ca": "already has a CA",
        "cert renew a b": "no certificate for b",
        "cert renew --days 0": "between 1 and",
        "cert host b --dir new": "cannot find new/ca.crt",
        "cert host b --dir mixed": "is not the key of a CA",
        "cert host b --dir old": "the CA expired on 2021-01-01",
    }.items():
        assert error in run(f"kvctl {command}", False)
        assert files() == before, command


def test_a_running_cluster_gets_only_certificates_and_none_outlives_the_ca():
    run(blocks("docs/operate/security.md", "Secure an existing cluster")[0])
    host, before = FOLDER / "hosts/host2", files()
    assert sorted(os.listdir(host)) == ["ca.crt", "server.crt", "server.key"]
    assert "expires with the CA" in run("kvctl cert renew host2 --days 4000")
    assert {path for path, _ in files().items() - before.items()} == {host / "server.crt", host / "server.key"}
    expiry = "openssl x509 -noout -enddate -in"
    assert run(f"{expiry} {host}/server.crt") == run(f"{expiry} {FOLDER}/ca.crt")
