"""Tests members that run as pods of a StatefulSet, simulated on this machine.

Pods leave the cluster when it is scaled down, stay members when they restart, and never found a
second cluster.
"""

import base64
import json
import os
import shutil
import signal
import subprocess
import time

import pytest

from kvdtest.certificates import RSA, Authority
from kvdtest.cluster import await_condition
from kvdtest.protos import etcd
from kvdtest.statefulset import ACCOUNT, Pods, empty_secret
from kvdtest.users import DENIED, INVALID, READ, Client, ask_again, base64url, jwt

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
            assert "1 members are desired, from slot 0 on" in pod.log()
        # With their old volumes the pods return as new members.
        pods.scale(3)
        pods.await_members()
        after = ids(pods)
        assert after["kvd-0"] == before["kvd-0"]
        assert set(after.values()) & set(before.values()) == {before["kvd-0"]}
        assert pods.kvctl("get", "k", "--print-value-only").stdout == "v\n"
        assert len(pods.cluster_ids()) == 1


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
        first.await_log(r"does not become leader yet; .*no answer yet: kvd-1 \(.*kvd-2 \(")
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
            r"this disk is older than what its member acknowledged: it does not know "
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
        pods.members[0].await_log("cannot use the Secret kvd-peer: HTTP 503.*waits for its keys")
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
        await_condition("users", lambda: any("users are enabled" in member.log() for member in pods.members))
        for member in pods.members:
            tasks = f"/proc/{member.process.pid}/task"
            await_condition(f"at most 24 threads in {member.name}", lambda: len(os.listdir(tasks)) <= 24)


def test_root_gets_a_password_and_pods_log_in_as_their_service_accounts(stack):
    with Pods(1) as pods:
        pod, ca = pods.pod(0), Authority(pods.folder / "ca")
        server = ca.issue("server", f"IP:{pod.address}")
        first, second = ca.issue("first", kind=RSA).key, ca.issue("second", kind=RSA).key

        def publish(key):
            modulus = subprocess.check_output(["openssl", "rsa", "-in", key, "-noout", "-modulus"], text=True)
            pods.key_set["keys"].append(
                {"kty": "RSA", "alg": "RS256", "e": "AQAB", "n": base64url(bytes.fromhex(modulus.partition("=")[2]))}
            )

        name = "system:serviceaccount:default:app"
        valid = {"iss": "https://api", "aud": ["kvd"], "sub": name, "exp": time.time() + 3600}

        def read(key, what="k", **changes):
            claims = valid | changes
            token = jwt({claim: value for claim, value in claims.items() if value}, "-sign", key)
            answer = Client(pod, token, ca.context()).ask("KV/Range", key=what)
            return answer if isinstance(answer, str) else "ok"

        (ACCOUNT / "token").write_text(jwt({"iss": "https://api", "aud": "api"}, "-sign", first))
        pods.key_set["keys"] += [
            {"kty": "RSA", "alg": "RS256", "e": "AQAB", "n": malformed}
            for malformed in ("A", "A=A", "AA==AA", "=", "", 1)
        ]
        publish(first)
        pods.flags = [
            f"--listen-client-urls=https://{pod.endpoint}",
            f"--cert-file={server.cert}",
            f"--key-file={server.key}",
            "--auth-kubernetes=kvd",
            "--auth-secret-name=kvd-root",
            f"--auth-root-password-file={pod.folder / 'password'}",
        ]
        pods.tend()
        pod.await_log("users are enabled")
        root = Client(pod, tls=ca.context()).login("root", base64.b64decode(pods.root_secret["data"]["password"]))
        root.do("Auth/UserAdd", name=name, password="", options={"no_password": True})
        root.add_user("app", (READ, "k"))
        root.do("Auth/UserGrantRole", user=name, role="app")
        await_condition("the first key", lambda: read(first) == "ok")
        assert read(first, "other") == DENIED
        for changes in (
            {"aud": ["api"]},
            {"aud": ["kvd", "api"]},
            {"aud": None},
            {"exp": None},
            {"exp": 1},
            {"iss": "https://other"},
            {"sub": "root"},
            {"sub": name + "2"},
        ):
            assert read(first, **changes) == INVALID, changes
        pods.api_refuses = 503
        assert read(second) == INVALID
        pod.await_log("cannot use /openid/v1/jwks")
        assert read(first) == "ok"
        known = Client(pod, jwt(valid, "-sign", first), ca.context())
        watch = stack.enter_context(known.open("Watch/Watch", etcd.WatchRequest(create_request={"key": "k"})))
        assert not watch.read_answer().canceled
        pods.key_set["keys"].clear()
        publish(second)
        pods.api_refuses = 0
        await_condition("the second key", lambda: read(second) == "ok")
        await_condition("the end of the first key", lambda: known.ask("KV/Range", key="k") == INVALID)
        assert INVALID in ask_again(watch, etcd.WatchRequest(create_request={"key": "k"})).cancel_reason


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
