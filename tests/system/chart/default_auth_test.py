"""Runs members with the chart's rendered settings, to see when a cluster requires authentication."""

import base64
import functools
import pathlib
import shutil

import pytest
import yaml

from kvdtest.chart.helm import render, settings_file
from kvdtest.cluster import await_condition
from kvdtest.statefulset import Pods, empty_secret
from kvdtest.users import Client

pytestmark = [pytest.mark.needs("helm"), pytest.mark.namespaces]

PASSWORD_FILE = pathlib.Path("/run/kvd/root/password")


@functools.cache
def settings(enabled, persistent):
    auth = {} if enabled is None else {"enabled": enabled}
    rendered = yaml.safe_load(settings_file(render({"auth": auth, "persistence": {"enabled": persistent}})))
    return rendered | {"bcrypt-cost": 4, "shutdown-delay": "0s"}


class Installation(Pods):
    def __init__(self, wanted=1, persistent=True):
        super().__init__(wanted)
        self.persistent = persistent
        PASSWORD_FILE.parent.mkdir(parents=True, exist_ok=True)

    def deploy(self, *flags, enabled=None):
        """Replaces all pods, with `enabled` as the value of auth.enabled."""
        self.delete_pods(volumes=not self.persistent)
        (self.folder / "settings").write_text(yaml.safe_dump(settings(enabled, self.persistent)))
        self.flags = [f"--config-file={self.folder}/settings", *flags]
        self.tend()

    def delete_pods(self, volumes):
        for pod in self.members:
            if pod.process is not None:
                pod.kill()
            if volumes:
                shutil.rmtree(pod.data_dir, ignore_errors=True)
        PASSWORD_FILE.unlink(missing_ok=True)

    def password(self):
        data = await_condition("the generated password", lambda: self.root_secret.get("data"))
        return base64.b64decode(data["password"]).decode()

    def attempt(self, *arguments, pod=None):
        return self.kvctl(*arguments, endpoints=(pod or self.pod(0)).endpoint, check=False, timeout="1s")

    def as_root(self, *arguments):
        """Waits until the password in the Secret works, and runs kvctl with it."""
        login = f"--user=root:{self.password()}"
        await_condition("root's login", lambda: self.attempt("get", "k", "--count-only", login).returncode == 0)
        return self.kvctl(*arguments, login, check=False)

    def is_open(self, pod=None):
        """Whether the first anonymous read that gets a definite response succeeds."""

        def answer():
            result = self.attempt("get", "k", "--count-only", "--consistency=s", pod=pod)
            return (result.returncode == 0 or "user name is empty" in result.stderr) and result

        return await_condition("a response", answer).returncode == 0

    def cluster_id(self):
        return self.marker["data"]["clusterId"]

    def forget(self):
        login = f"--user=root:{self.password()}"
        lost = self.cluster_id()
        await_condition("forget", lambda: self.attempt("recover", "forget", lost, login).returncode == 0)


def test_a_new_cluster_never_serves_anonymous_clients():
    with Installation(3) as pods:
        pods.root_secret = None  # Without a password, the members stop short of enabling authentication.
        for _ in "the bootstrap", "a crash":
            starts = [pod.log().count("ready to serve") for pod in pods.members] or [0] * 3
            pods.deploy()
            for pod, before in zip(pods.members, starts, strict=True):
                pod.await_log("ready to serve", before + 1)
            assert pods.attempt("put", "k", "v").returncode != 0
        pods.root_secret = empty_secret()
        pods.deploy()
        assert not any(pods.is_open(pod) for pod in pods.members)
        assert pods.as_root("put", "k", "v").returncode == 0
        Client(pods.pod(0), pods.as_root("auth", "token").stdout.strip()).do("KV/Put", key="k", value="by token")
        assert pods.as_root("get", "k").stdout == "by token"


def test_a_member_waits_for_the_marker_only_until_it_has_decided():
    with Installation() as pods:
        pods.deploy()
        pods.as_root("put", "k", "v")
        marker, pods.marker = pods.marker, None
        pods.deploy()
        assert not pods.is_open()
        (pods.pod(0).data_dir / "default-auth").unlink()
        pods.deploy()
        pods.pod(0).await_log("waiting for the bootstrap marker")
        assert pods.attempt("get", "k").returncode != 0
        pods.marker = marker
        assert not pods.is_open()


@pytest.mark.parametrize("persistent", [True, False])
def test_an_upgrade_never_turns_authentication_on(persistent):
    with Installation(persistent=persistent) as pods:
        pods.deploy(enabled=False)  # These are the default settings of earlier charts.
        assert pods.is_open()
        pods.deploy()
        assert pods.is_open()
        assert pods.as_root("put", "k", "v").returncode == 0  # kvctl in the pods has credentials now.
        if persistent:
            pods.marker = None  # The member has saved its decision.
        pods.deploy()
        assert pods.is_open()


def test_an_upgrade_keeps_a_root_password_that_was_set_by_hand():
    with Installation() as pods:
        pods.deploy(enabled=False)
        pods.await_members()
        pods.kvctl("user", "add", "root:mine")
        pods.kvctl("auth", "enable")
        pods.deploy()
        pods.pod(0).await_log("authentication stays on")
        assert not pods.is_open()
        pods.kvctl("user", "passwd", "root", "--interactive=false", "--user=root:mine", stdin="other\n")


@pytest.mark.parametrize("persistent", [True, False])
def test_the_replacement_of_a_lost_cluster_requires_authentication_too(persistent):
    with Installation(persistent=persistent) as pods:
        pods.deploy()
        assert not pods.is_open()
        lost = pods.cluster_id()
        pods.delete_pods(volumes=True)
        pods.deploy()
        if persistent:
            pods.forget()
        assert not pods.is_open() and pods.cluster_id() != lost


def test_disabled_authentication_stays_disabled():
    with Installation() as pods:
        pods.deploy()
        assert "cannot be disabled" in pods.as_root("auth", "disable").stderr
        pods.deploy(enabled=False)
        assert not pods.is_open()
        assert pods.as_root("auth", "disable").returncode == 0
        pods.deploy()
        assert pods.is_open()
        pods.delete_pods(volumes=True)
        pods.deploy()
        pods.forget()
        assert pods.is_open()


@pytest.mark.parametrize("enabled", [None, False])
def test_a_restore_keeps_the_setting_of_the_backup_and_root_can_log_in(folder, enabled):
    with Installation() as lost:
        lost.deploy(enabled=enabled)
        login = [] if lost.is_open() else [f"--user=root:{lost.password()}"]
        lost.kvctl("put", "k", "v", *login)
        lost.kvctl("snapshot", "save", str(folder / "last.db"), *login)
    with Installation() as pods:  # It generates another password.
        pods.deploy(f"--restore-from={folder}/last.db")
        assert pods.is_open() == (enabled is False)
        assert pods.as_root("get", "k").stdout == "v"


def test_the_decision_survives_a_forced_recovery_and_a_reinstallation():
    with Installation(2) as pods:
        pods.deploy()
        pods.as_root("put", "k", "v")
        old = pods.cluster_id()
        pods.delete_pods(volumes=False)
        shutil.rmtree(pods.pod(1).data_dir)
        pods.deploy(f"--force-new-cluster=kvd-0={old}")
        assert not pods.is_open()
        new = pods.cluster_id()
        assert pods.marker["data"]["defaultAuthCluster"] == new != old
        assert not pods.is_open(pods.pod(1))
        assert all("is not new" not in pod.log() for pod in pods.members)
        pods.delete_pods(volumes=False)
        del pods.marker["data"]
        pods.deploy()
        await_condition("the marker", lambda: pods.marker.get("data", {}).get("defaultAuthCluster") == new)


def test_a_rollback_from_explicit_authentication_does_not_open_the_cluster():
    with Installation(persistent=False) as pods:
        for enabled in None, True, None:
            pods.deploy(enabled=enabled)
            assert not pods.is_open()
            await_condition("the marker", lambda: pods.marker["data"]["phase"] == "formed")


def test_root_can_log_in_after_a_restore_that_replaces_an_open_cluster(folder):
    with Installation() as pods:
        pods.deploy()
        pods.as_root("put", "k", "v")
        assert pods.as_root("snapshot", "save", folder / "snapshot").returncode == 0
    with Installation(persistent=False) as pods:
        pods.deploy(enabled=False)
        assert pods.is_open()
        await_condition("the marker", lambda: pods.marker["data"]["phase"] == "formed")
        pods.deploy(f"--restore-from={folder}/snapshot")
        assert pods.as_root("get", "k").stdout == "v"
