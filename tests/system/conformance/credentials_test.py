"""Tokens, passwords and certificates are replaced while the client runs."""

import os
import shutil
import time

from kvdtest.certificates import RSA, Authority
from kvdtest.cluster import await_condition
from kvdtest.drivers import every_language, fails_with
from kvdtest.native import HOUR
from kvdtest.users import jwt


def secure(store, *flags):
    store.kvctl("user", "add", "root:secret")
    store.kvctl("user", "add", "app:first", "--prefix", "/app/")
    store.kvctl("auth", "enable")
    os.environ["KVCTL_USER"] = "root:secret"
    restart(store, *flags)


def restart(store, *flags):
    (member,) = store.members
    member.kill()
    member.start(*flags)
    store.await_healthy()


def check_calls_and_watch(client, count):
    assert client.do("increment", key="/app/n") == count
    client.await_event("watch", "/app/n", str(count))
    assert len(client.events("watch")) == count


@every_language
def test_wrong_credentials_are_not_retried(store, connect):
    """With this timeout, a retry would never end."""
    secure(store)
    with fails_with("Unauthenticated"):
        connect(store.endpoints, user="app:wrong", command_timeout="1h").do("put", key="/app/k", value="v")
    with fails_with("Unauthenticated"):
        connect(store.endpoints, user="", command_timeout="1h").do("get", key="/app/k")
    with fails_with("PermissionDenied"):
        connect(store.endpoints, user="app:first", command_timeout="1h").do("put", key="/other", value="v")


@every_language
def test_an_expired_token_and_a_rotated_password(store, proxy, connect, folder):
    def new_signing_key(name):  # Unlike a short lifetime, this can't expire a token too early on a busy machine.
        key = Authority(folder / name).issue(name).key
        return f"--auth-token=jwt,sign-method=ES256,priv-key={key},ttl=1h"

    secure(store, new_signing_key("old"))
    (folder / "password").write_text("first\r\n")
    client = connect(proxy.endpoint, user="app", password_file=folder / "password")
    client.do("watch", name="watch", prefix="/app/n")
    check_calls_and_watch(client, 1)
    restart(store, new_signing_key("new"))
    check_calls_and_watch(client, 2)

    proxy.route()
    store.kvctl("user", "passwd", "app", "--interactive=false", stdin="second")
    (folder / "password").write_text("second\n")
    restart(store, new_signing_key("newest"))
    proxy.route(*store.members)
    check_calls_and_watch(client, 3)


@every_language
def test_a_rotated_token_file(store, connect, folder):
    key = Authority(folder / "ca").issue("signer", kind=RSA).key

    def issue(seconds):
        expiry = int(time.time()) + seconds
        (folder / "new").write_text(jwt({"username": "app", "revision": 1000, "exp": expiry}, "-sign", key) + "\n")
        (folder / "new").rename(folder / "token")
        return expiry

    secure(store, f"--auth-token=jwt,sign-method=RS256,priv-key={key}")
    issue(-60)
    client = connect(store.endpoints, user="", token_file=folder / "token")
    with fails_with("Unauthenticated"):
        client.do("get", key="/app/n")

    expiry = issue(2)
    client.start("get", key="/app/n").exception()  # A busy machine may be too late for this token.
    issue(HOUR)
    client.do("watch", name="watch", prefix="/app/n")
    await_condition("the token to expire", lambda: time.time() > expiry + 1)
    check_calls_and_watch(client, 1)


@every_language
def test_a_rotated_ca_and_certificate(new_cluster, new_proxy, connect, folder):
    store = new_cluster(1)
    store.client_scheme = "https"
    files = {name: folder / name for name in ("cacert", "cert", "key")}

    def rotate(name):
        ca = Authority(folder / name)
        server, own = ca.issue("server"), ca.issue("client")
        for source, (variable, path) in zip((ca.cert, own.cert, own.key), files.items()):
            shutil.copy(source, path)
            os.environ[f"KVCTL_{variable.upper()}"] = str(source)
        store.flags = [f"--cert-file={server.cert}", f"--key-file={server.key}", f"--trusted-ca-file={ca.cert}"]

    rotate("old")
    client = connect(new_proxy(*store.start().members).endpoint, **files)
    client.do("watch", name="watch", prefix="/app/n")
    check_calls_and_watch(client, 1)

    files["cert"].write_text("half of a file")
    files["cacert"].unlink()
    restart(store)
    check_calls_and_watch(client, 2)

    rotate("new")
    restart(store)
    check_calls_and_watch(client, 3)
