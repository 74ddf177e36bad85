"""Tests members that run as pods of a StatefulSet, simulated on this machine.

Pods leave the cluster when it is scaled down, stay members when they restart, and never found a
second cluster.
"""

import base64
import concurrent.futures
import json
import os
import re
import shutil
import signal
import subprocess
import time

import pytest

from kvdtest.certificates import RSA, Authority
from kvdtest.cluster import await_condition
from kvdtest.load import Load
from kvdtest.metrics import metric
from kvdtest.persistent_client import PersistentWriter
from kvdtest.protos import etcd
from kvdtest.statefulset import ACCOUNT, Pods, empty_secret
from kvdtest.users import DENIED, INVALID, READWRITE, Client, ask_again, base64url, jwt

pytestmark = pytest.mark.namespaces


def ids(pods):
    listed = json.loads(pods.kvctl("member", "list", "-w", "json").stdout)
    return {member["name"]: member["ID"] for member in listed["members"]}


def test_a_pod_that_is_scaled_down_leaves_the_cluster_and_exits_0():
    with Pods(3) as pods:
        pods.await_members()
        pods.kvctl("put", "k", "v")
        before = ids(pods)
        pods.scale(1)
        pods.await_members()
        for pod in pods.members[1:]:
            assert pod.exits == [0], pod.log()
            assert "member count is 1, starting at ordinal 0" in pod.log()
        # With their old volumes the pods return as new members.
        pods.scale(3)
        pods.await_members()
        after = ids(pods)
        assert after["kvd-0"] == before["kvd-0"]
        assert set(after.values()) & set(before.values()) == {before["kvd-0"]}
        assert pods.kvctl("get", "k", "--print-value-only").stdout == "v\n"
        assert len(pods.cluster_ids()) == 1


@pytest.mark.parametrize("leader", ["kvd-0", "kvd-4"])
def test_no_put_fails_at_pods_that_are_scaled_down(leader):
    with Pods(5, ["--shutdown-delay=1s"]) as pods:
        pods.await_members()
        pods.kvctl("move-leader", leader)
        # These clients return to their pod for as long as it accepts connections.
        writers = [PersistentWriter(pod.endpoint, pods.members[0].endpoint) for pod in pods.members[1:]]
        with Load(*(writer.put for writer in writers)) as load:
            load.await_more(100)
            pods.scale(1)
            load.await_more(100)
        assert [writer.failed for writer in writers] == [0] * 4
        assert [pod.exits for pod in pods.members[1:]] == [[0]] * 4
        assert list(ids(pods)) == ["kvd-0"]


def test_pods_are_reached_at_their_new_addresses():
    with Pods(3) as pods:
        pods.await_members()
        before = ids(pods)
        for slot, pod in enumerate(pods.members):
            pod.kill()
            pod.address = f"127.0.2.{slot + 1}"
            pods.await_members()
        for pod in pods.members:
            pods.kvctl("put", pod.name, "v", endpoints=pod.endpoint)
        assert ids(pods) == before


def test_pods_that_are_scaled_to_zero_stay_members():
    with Pods(3) as pods:
        pods.await_members()
        before = ids(pods)
        pods.scale(0)
        assert [pod.exits for pod in pods.members] == [[0], [0], [0]]
        # Without a quorum a pod cannot serve, and logs what it needs.
        pods.scale(1)
        pods.tend()
        pods.members[0].await_log(
            r"no leader for \d+ s; quorum needs 2 of kvd-0, kvd-1, kvd-2; "
            r"if the StatefulSet was scaled down, scale it to 2 or more"
        )
        pods.scale(3)
        pods.await_members()
        assert ids(pods) == before


def test_no_member_leaves_while_the_wanted_count_is_unknown():
    with Pods(3) as pods:
        pods.await_members()
        before = ids(pods)
        pods.api_refuses = 503
        pods.wanted = 2
        pods.members[2].end()
        assert pods.members[2].exits == [0]
        assert "assuming a restart" in pods.members[2].log()
        assert ids(pods) == before
        # The leader removes the member later.
        pods.api_refuses, pods.says = 0, 2
        pods.await_members()


def test_an_old_volume_of_a_single_member_does_not_lead_after_others_have_joined():
    with Pods(1) as pods:
        pods.await_members()
        first = pods.members[0]
        first.end()
        shutil.copytree(first.data_dir, first.folder / "copy")
        pods.scale(3)
        pods.await_members()
        before = ids(pods)
        pods.kvctl("put", "k", "v")
        first.end()
        first.data_dir.rename(first.folder / "newer")
        (first.folder / "copy").rename(first.data_dir)
        for pod in pods.members[1:]:
            pod.signal(signal.SIGSTOP)
        pods.run(first)
        first.await_log(r"not becoming leader yet; .*no response yet: kvd-1 \(.*kvd-2 \(")
        # The previous start may have logged that line too, so the client port need not be open yet.
        await_condition(
            "the refusal of a client",
            lambda: (
                "may be an old copy"
                in pods.kvctl("get", "k", endpoints=first.endpoint, check=False, timeout="5s").stderr
            ),
        )
        for pod in pods.members[1:]:
            pod.signal(signal.SIGCONT)
        first.await_log(
            r"the data directory is missing acknowledged writes: its member list lacks "
            r"member [0-9a-f]+"
        )
        pods.await_members()
        assert ids(pods)["kvd-0"] != before["kvd-0"]
        assert pods.kvctl("get", "k", "--print-value-only", endpoints=first.endpoint).stdout == "v\n"


def test_a_count_that_is_too_low_founds_no_cluster_while_other_pods_have_a_name():
    with Pods(3) as pods:
        count = pods.folder / "replicas"
        count.write_text("3")
        pods.flags += [
            "--desired-replicas-source=file",
            f"--desired-replicas-file={count}",
            "--bootstrap-marker=none",
            "--initial-cluster-state=new",
        ]
        pods.await_members()
        before = ids(pods)
        first, *others = pods.members
        first.kill()
        shutil.rmtree(first.data_dir)
        (first.folder / "log").unlink()
        # Both other pods exist but do not respond, and the file says that one member is wanted.
        for pod in others:
            pod.signal(signal.SIGSTOP)
        count.write_text("1")
        pods.run(first)
        first.await_log(r"waiting for: kvd-1 \(.*kvd-2 \(", times=2)
        assert "member of the cluster" not in first.log()
        count.write_text("3")
        for pod in others:
            pod.signal(signal.SIGCONT)
        pods.await_members()
        after = ids(pods)
        assert after.pop("kvd-0") != before.pop("kvd-0")
        assert after == before


def test_the_members_keep_their_key_in_a_secret_and_on_their_volumes():
    with Pods(3) as pods:
        pods.await_members()
        filled = pods.secret["data"]
        for pod in pods.members:
            copy = pod.data_dir / "peer-secret"
            assert copy.read_bytes() == base64.b64decode(filled["keys"])
            assert copy.stat().st_mode & 0o777 == 0o600
            assert "still accepts connections without TLS" not in pod.log()
        # A blank disk that finds the Secret empty must not make a new key.
        pod.kill()
        shutil.rmtree(pod.data_dir)
        pods.secret = empty_secret()
        pods.await_members()
        assert pods.secret["data"] == filled

        # Without the API server, members start, and a blank disk waits.
        pods.api_refuses = 503
        for pod in pods.members:
            pod.kill()
        shutil.rmtree(pods.members[0].data_dir)
        pods.tend()
        pods.await_healthy(pods.members[1:])
        pods.members[0].await_log("cannot use the Secret kvd-peer: HTTP 503.*waiting for the peer secret")
        pods.api_refuses = 0
        pods.await_members()
        assert len(pods.cluster_ids()) == 1


def test_a_rolling_update_brings_the_secret():
    with Pods(3) as pods:
        pods.secret = None
        pods.await_members()
        pods.secret = empty_secret()
        for pod in reversed(pods.members):
            assert not any("TLS required: " in each.log() for each in pods.members)
            pod.kill()
            pods.await_members()
        for pod in pods.members:
            pod.await_log("TLS required: ")
        assert len(pods.cluster_ids()) == 1


def test_an_idle_member_on_two_cores_has_at_most_24_threads():
    """With everything that could start threads: TLS on both ports, users and discovery."""
    with Pods(3) as pods:
        server = Authority(pods.folder / "ca").issue("server")
        pods.cores = sorted(os.sched_getaffinity(0))[:2]
        for member in map(pods.pod, range(3)):
            pods.flags = [
                f"--listen-client-urls=https://{member.endpoint}",
                f"--cert-file={server.cert}",
                f"--key-file={server.key}",
                "--auth-kubernetes=kvd",
                "--auth-secret-name=kvd-root",
                f"--auth-root-password-file={member.folder / 'password'}",
            ]
            pods.run(member)
        for member in pods.members:
            member.await_log("ready to serve client requests")
        await_condition(
            "users", lambda: any("authentication is enabled, with" in member.log() for member in pods.members)
        )
        for member in pods.members:
            tasks = f"/proc/{member.process.pid}/task"
            await_condition(f"at most 24 threads in {member.name}", lambda: len(os.listdir(tasks)) <= 24)


class AccountPod:
    """A pod that admits the ServiceAccount default/app, and two signing keys. The API server has the first."""

    NAME = "system:serviceaccount:default:app"

    def __init__(self, pods):
        self.pods, self.pod, self.ca = pods, pods.pod(0), Authority(pods.folder / "ca")
        self.pod.admin_host, self.pod.admin_port = self.pod.address, 2381
        self.first, self.second = (self.ca.issue(name, kind=RSA).key for name in ("first", "second"))
        self.claims = {"iss": "https://api", "aud": ["kvd"], "sub": self.NAME, "exp": time.time() + 3600}
        self.saved_keys = self.pod.data_dir / "service-account-keys"
        (ACCOUNT / "token").write_text(jwt({"iss": "https://api", "aud": "api"}, "-sign", self.first))
        self.publish(self.first)
        (pods.folder / "replicas").write_text("1\n")
        server = self.ca.issue("server", f"IP:{self.pod.address}")
        pods.flags = [
            f"--listen-client-urls=https://{self.pod.endpoint}",
            f"--cert-file={server.cert}",
            f"--key-file={server.key}",
            "--auth-kubernetes=kvd",
            "--auth-secret-name=kvd-root",
            f"--auth-root-password-file={self.pod.folder / 'password'}",
            "--bcrypt-cost=4",
            # A single voter that can't read the number of replicas waits two minutes before it leads.
            "--desired-replicas-source=file",
            f"--desired-replicas-file={pods.folder / 'replicas'}",
        ]
        pods.tend()
        self.pod.await_log("authentication is enabled, with")
        self.password = base64.b64decode(pods.root_secret["data"]["password"]).decode()
        root = Client(self.pod, tls=self.ca.context()).login("root", self.password)
        root.do("Auth/UserAdd", name=self.NAME, password="", options={"no_password": True})
        root.add_user("app", (READWRITE, "k"))
        root.do("Auth/UserGrantRole", user=self.NAME, role="app")
        await_condition("the first key", lambda: self.read(self.first) == "ok")

    def publish(self, key):
        """Makes `key` the API server's only usable key."""
        modulus = subprocess.check_output(["openssl", "rsa", "-in", key, "-noout", "-modulus"], text=True)
        rsa = {"kty": "RSA", "alg": "RS256", "e": "AQAB"}
        self.pods.key_set["keys"] = [
            *(rsa | {"n": malformed} for malformed in ("A", "A=A", "AA==AA", "=", "", 1)),
            rsa | {"kid": key.name, "n": base64url(bytes.fromhex(modulus.partition("=")[2]))},
        ]

    def client(self, key, kid=None, **changes):
        claims = {claim: value for claim, value in (self.claims | changes).items() if value}
        return Client(self.pod, jwt(claims, "-sign", key, kid=kid or key.name), self.ca.context())

    def read(self, key, what="k", **changes):
        """Returns "ok", "unavailable", or the text of another error."""
        with self.client(key, **changes).open("KV/Range", {"key": what}) as connection:
            answer = connection.read_answer()
        if not isinstance(answer, str):
            return "ok"
        return "unavailable" if connection.headers["grpc-status"] == "14" else answer

    def restart(self):
        starts = self.pod.log().count("ready to serve")
        self.pod.kill()
        self.pods.tend()
        self.pod.await_log("ready to serve", starts + 1)

    def kvctl(self, *arguments, **options):
        endpoint = f"https://{self.pod.endpoint}"
        return self.pods.kvctl(*arguments, f"--cacert={self.ca.cert}", endpoints=endpoint, check=False, **options)

    def problems(self):
        result = self.kvctl("status", f"--user=root:{self.password}")
        assert self.pod.name in result.stdout, result.stderr
        return result.stderr


def test_root_gets_a_password_and_pods_log_in_as_their_service_accounts(stack):
    app = AccountPod(stack.enter_context(Pods(1)))
    first, second, read = app.first, app.second, app.read
    assert read(first, "other") == DENIED
    for changes in (
        {"aud": ["api"]},
        {"aud": ["kvd", "api"]},
        {"aud": None},
        {"exp": None},
        {"exp": 1},
        {"sub": "root"},
        {"sub": app.NAME + "2"},
    ):
        assert read(first, **changes) == INVALID, changes
    assert read(second, kid=first.name) == INVALID
    known = app.client(first)
    watch = stack.enter_context(known.open("Watch/Watch", etcd.WatchRequest(create_request={"key": "k"})))
    assert not watch.read_answer().canceled
    app.publish(second)
    answers = set()
    await_condition("the second key", lambda: answers.add(read(second)) or "ok" in answers)
    assert INVALID not in answers
    await_condition("the end of the first key", lambda: known.ask("KV/Range", key="k") == INVALID)
    assert INVALID in ask_again(watch, etcd.WatchRequest(create_request={"key": "k"})).cancel_reason


def test_both_issuers_of_a_migration_work_but_not_the_key_of_another_cluster(stack):
    app = AccountPod(stack.enter_context(Pods(1)))
    old, new = app.claims["iss"], "https://new"
    assert [app.read(app.first, iss=issuer) for issuer in (old, new)] == ["ok", "ok"]
    # This member has nothing that names the old issuer.
    (ACCOUNT / "token").write_text(jwt({"iss": new, "aud": "api"}, "-sign", app.first))
    app.saved_keys.unlink()
    app.restart()
    await_condition("the keys", lambda: app.read(app.first, iss=new) == "ok")
    assert app.read(app.first, iss=old) == "ok"
    answers = set()

    def refuses_the_other_key():
        now = {app.read(app.second, iss=issuer) for issuer in (old, new, "https://other")}
        answers.update(now)
        return now == {INVALID}

    await_condition("the refusal", refuses_the_other_key)
    assert answers <= {"unavailable", INVALID}


def test_a_pod_restarts_with_the_keys_that_it_last_saw_while_the_api_server_is_down(stack):
    pods = stack.enter_context(Pods(1))
    app = AccountPod(pods)
    pods.api_refuses = 503
    app.restart()
    assert app.read(app.first) == "ok"
    assert app.read(app.second) == "unavailable"  # The API server may have added this key.
    await_condition("a warning", lambda: re.search("ServiceAccount keys.*503.*cached keys", app.problems()))

    app.publish(app.second)
    pods.api_refuses = 0
    await_condition("the second key", lambda: app.read(app.second) == "ok")
    await_condition("the end of the warning", lambda: "ServiceAccount" not in app.problems())
    pods.api_refuses = 503
    app.restart()
    assert app.read(app.second) == "ok"
    assert app.read(app.first) == "unavailable"


def test_a_pod_without_keys_calls_no_token_invalid_that_it_cannot_check(stack):
    pods = stack.enter_context(Pods(1))
    app = AccountPod(pods)
    pods.api_refuses = 503
    app.pod.kill()
    app.saved_keys.write_text("damaged")
    pods.tend()
    app.pod.await_log("ready to serve", 2)
    assert app.read(app.first) == "unavailable"
    assert app.client(app.first).ask("Watch/Watch", create_request={"key": "k"}).startswith("cannot verify")
    for changes in {"exp": 1}, {"aud": ["api"]}:  # It takes no key to see that these are wrong.
        assert app.read(app.first, **changes) == INVALID
    await_condition("a warning", lambda: re.search("ServiceAccount keys.*503.*UNAVAILABLE", app.problems()))

    # kvctl knows that the write had no effect, so it retries until the keys arrive.
    token = pods.folder / "token"
    token.write_text(app.client(app.first).token)

    def refused():
        return metric(app.pod, "grpc_server_handled_total", grpc_method="Put", grpc_code="Unavailable")

    with concurrent.futures.ThreadPoolExecutor() as pool:
        put = pool.submit(app.kvctl, "put", "k", "v", f"--token-file={token}")
        await_condition("a refused put", refused)
        pods.api_refuses = 0
        assert put.result().stdout == "OK\n"


def test_a_founder_names_the_command_that_finishes_a_stuck_update():
    with Pods(3) as pods:
        pod = pods.pod(2)
        pods.rollout = {"replicas": 3, "updatedReplicas": 1, "updateRevision": "kvd-new"}
        pods.run(pod)

        def waits():
            return pods.kvctl("status", endpoints=pod.endpoint, check=False).stdout

        command = "kubectl -n default delete pod -l 'app=kvd,controller-revision-hash!=kvd-new'"
        await_condition("the command", lambda: command in waits())
        pods.rollout["readyReplicas"] = 2  # The old pods serve, and this one cannot reach them.
        await_condition("the end of the advice", lambda: "kvd-0" in (text := waits()) and "kubectl" not in text)


def test_a_ca_that_no_member_has_is_replaced():
    with Pods(
        1, ["--listen-client-urls=https://{endpoint}", "--auto-tls", "--auto-tls-secret-name=kvd-auto-ca"]
    ) as pods:
        pods.tend()
        first = await_condition("the published CA", lambda: pods.published_ca.get("data"))
        pods.pod(0).kill()
        del pods.ca_secret["data"]
        pods.tend()
        await_condition("a new CA", lambda: pods.published_ca["data"] != first, timeout=120)


def test_members_share_a_generated_ca(folder):
    flags = ["--listen-client-urls=https://{endpoint}", "--auto-tls", "--auto-tls-secret-name=kvd-auto-ca"]
    with Pods(3, flags) as pods:

        def await_puts(ca):
            (folder / "ca.crt").write_text(ca)
            for pod in pods.members:
                put = ("put", "k", "v", f"--cacert={folder}/ca.crt")
                await_condition(
                    f"a put at {pod.name}",
                    lambda: pods.kvctl(*put, endpoints=f"https://{pod.endpoint}", check=False).returncode == 0,
                )

        pods.tend()
        await_condition("the published CA", lambda: "data" in pods.published_ca)
        (first,) = pods.published_ca["data"].values()
        await_puts(first)
        assert "PRIVATE" not in first

        stored = pods.ca_secret.pop("data")
        await_condition("the same CA in the emptied Secret", lambda: pods.ca_secret.get("data") == stored)

        # A restarted member and a new one find the Secret empty before the members that have the CA.
        pods.pod(0).kill()
        for slot in 1, 2:
            pods.pod(slot).signal(signal.SIGSTOP)
        del pods.ca_secret["data"]
        for pod in pods.pod(0), pods.pod(3):
            pods.run(pod)
            await_condition("a poll", lambda: "data" in pods.ca_secret or "unless a member restores" in pod.log())
        pods.members.pop().kill()
        for slot in 1, 2:
            pods.pod(slot).signal(signal.SIGCONT)
        assert await_condition("a CA", lambda: pods.ca_secret.get("data")) == stored

        pods.api_refuses = 503
        pods.pod(0).kill()
        pods.tend()
        await_puts(first)
        pods.api_refuses = 0

        second = Authority(folder / "second")
        both = first + second.cert.read_text()
        entries = {"ca.crt": both.encode(), "ca.key": second.own.key.read_bytes()}
        pods.ca_secret["data"] = {name: base64.b64encode(value).decode() for name, value in entries.items()}
        await_puts(second.cert.read_text())
        await_condition("both CAs for the clients", lambda: pods.published_ca["data"] == {"ca.crt": both})
