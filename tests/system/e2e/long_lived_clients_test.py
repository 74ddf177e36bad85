"""kvctl and the C++ library keep running while members are cut off, and while their own files are replaced."""

import queue
import shutil
import subprocess
import threading
import time

import pytest

from kvdtest.certificates import RSA, Authority, write_secret
from kvdtest.cluster import await_condition, with_mounts
from kvdtest.environment import BIN, TIMEOUT
from kvdtest.ports import free_ports
from kvdtest.users import READ, Client, jwt


class Running:
    """A command that runs until the end of the test."""

    def __init__(self, stack, *command):
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        stack.callback(self.process.wait)
        stack.callback(self.process.kill)
        self.lines = queue.Queue()
        threading.Thread(target=self.read, daemon=True).start()

    def read(self):
        for line in self.process.stdout:
            self.lines.put(line)
        self.lines.put(None)

    def expect(self, text):
        while line := self.lines.get(timeout=TIMEOUT):
            if text in line:
                return
        pytest.fail(f"{self.process.args} has exited before it printed {text!r}")


def start_watchers(stack, prefix=(), **settings):
    """kvctl and the library watch the key k. Returns after they have seen its value "first"."""
    command = [*prefix, "env", *(f"KVCTL_{name.upper()}={value}" for name, value in settings.items())]
    watchers = [
        Running(stack, *command, BIN / "kvctl", "watch", "k", "--rev=1"),
        Running(stack, *command, BIN / "library_scenarios", "watch"),
    ]
    expect_all(watchers, "first")
    return watchers


def expect_all(programs, text):
    for program in programs:
        program.expect(text)


def restart(member, *flags):
    starts = member.log().count("ready to serve")
    member.kill()
    member.start(*flags)
    member.await_log("ready to serve", starts + 1)


def test_a_lease_is_renewed_while_the_first_two_of_five_members_are_cut_off(new_cluster):
    cluster = new_cluster(5)
    cluster.flags.append(f"--peer-secret-file={write_secret(cluster.folder / 'secret')}")
    cluster.start()
    minority, majority = cluster.members[:2], cluster.members[2:]
    Client(majority[0]).do("Lease/LeaseGrant", ID=7, TTL=1000)
    for member in minority:
        member.kill()
        member.start(f"--peer-secret-file={write_secret(member.folder / 'other')}")
    for member in minority:
        await_condition(f"the client port of {member.name}", member.status)
    cluster.await_healthy(majority)
    # A member without a leader lets a renewal wait for seconds. It cannot refuse it, because an election is short.
    assert "TTL(1000)" in cluster.kvctl("lease", "keep-alive", "--once", "7", timeout="10s").stdout


def test_a_watch_continues_with_a_new_certificate_and_a_new_ca(new_cluster, stack):
    cluster = new_cluster(1)
    member = cluster.members[0]
    files = {name: cluster.folder / name for name in ("cacert", "cert", "key")}

    def new_files(name):
        ca = Authority(cluster.folder / name)
        server, client = ca.issue("server"), ca.issue("client")
        for source, path in zip((ca.cert, client.cert, client.key), files.values()):
            shutil.copy(source, path)
        cluster.flags = [f"--cert-file={server.cert}", f"--key-file={server.key}", f"--trusted-ca-file={ca.cert}"]
        return Client(member, tls=ca.context(client))

    cluster.client_scheme = "https"
    client = new_files("old")
    member.start()
    member.await_log("ready to serve")
    client.do("KV/Put", key="k", value="first")
    watchers = start_watchers(stack, endpoints=member.endpoint, **files)

    files["cert"].write_text("half of a file")
    files["cacert"].unlink()
    restart(member)
    client.do("KV/Put", key="k", value="second")
    expect_all(watchers, "second")

    client = new_files("new")
    restart(member)
    client.do("KV/Put", key="k", value="third")
    expect_all(watchers, "third")


@pytest.mark.parametrize("login", ["password", "token"])
def test_a_watch_continues_with_a_new_password_or_token(new_cluster, stack, login):
    cluster = new_cluster(1, ["--bcrypt-cost=4"])
    key = Authority(cluster.folder / "ca").issue("signer", kind=RSA).key
    cluster.flags.append(f"--auth-token=jwt,sign-method=RS256,priv-key={key},ttl=1h")
    member = cluster.start().members[0]
    member.await_log("ready to serve")
    root = Client(member).enable()
    root.add_user("ann", (READ, "k"))
    revision, file = root.do("Auth/AuthStatus").authRevision, cluster.folder / login

    def write(password, revision):
        claims = {"username": "ann", "revision": revision, "exp": time.time() + 3600}
        file.write_text((password if login == "password" else jwt(claims, "-sign", key)) + "\n")

    write("ann-password", revision)
    root.do("KV/Put", key="k", value="first")
    settings = {"user": "ann", "password_file": file} if login == "password" else {"token_file": file}
    watchers = start_watchers(stack, endpoints=member.endpoint, **settings)
    write("new", revision + 1)
    # A new password ends the user's open watches. So it changes while the watchers cannot reach the member.
    port, (member.client_port,) = member.client_port, free_ports(1)
    restart(member)
    root.do("Auth/UserChangePassword", name="ann", password="new")
    member.client_port = port
    restart(member)
    root.do("KV/Put", key="k", value="second")
    expect_all(watchers, "second")


def test_a_watch_follows_a_change_of_the_hosts_file(new_cluster, stack):
    cluster = new_cluster(1)
    member, hosts = cluster.members[0], cluster.folder / "hosts"

    def move_to(address):
        hosts.write_text(f"{address} db.example\n")
        return f"--listen-client-urls=http://{member.endpoint},http://{address}:{member.client_port}"

    member.start(move_to("127.0.0.2"))
    member.await_log("ready to serve")
    cluster.kvctl("put", "k", "first")
    prefix = with_mounts(f"mount --bind {hosts} /etc/hosts")
    watchers = start_watchers(stack, prefix, endpoints=f"db.example:{member.client_port}")
    restart(member, move_to("127.0.0.3"))
    cluster.kvctl("put", "k", "second")
    expect_all(watchers, "second")
