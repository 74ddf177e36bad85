"""Tests what kvd says about the setup of a cluster: settings that differ, and the checklist for production."""

import json
import os
import re

import pytest
import yaml

from kvdtest.backups import backup, flags, new_key, replace, start_and_add_backup, write
from kvdtest.certificates import Authority, write_secret
from kvdtest.cluster import await_condition, fetch, with_mounts
from kvdtest.environment import ROOT
from kvdtest.members import join, joiners
from kvdtest.s3_servers import FakeS3
from kvdtest.statefulset import Pods


def status(member):
    return json.loads(fetch(member, "/cluster.json")[1] or "{}")


def problems(member):
    return [problem["summary"] for problem in status(member).get("problems", [])]


def restart(member, *more):
    member.stop()
    member.start(*more)
    member.cluster.await_healthy()


def advice(cluster):
    lines = map(json.loads, cluster.kvctl("check", "cluster", "-w", "json").stdout.splitlines())
    return {line["topic"]: line["advice"] for line in lines if "advice" in line}


def test_status_shows_lists_that_differ(stack):
    cluster = stack.enter_context(joiners(2))
    m1, m2 = cluster.members
    right = cluster.initial_cluster()
    wrong = right + ",127.0.0.9"
    m1.start()
    m2.start(f"--join={wrong}")
    waits = f"has a different --join: it lists {wrong}, but this member lists {right}"
    await_condition("both lists", lambda: waits in cluster.kvctl("status", check=False).stdout)
    restart(m2)
    await_condition("no problem", lambda: problems(m1) == [])
    restart(m2, f"--join={wrong}")
    warning = f"Warning: the members disagree on --join: {right} on m1; {wrong} on m2\n"
    await_condition("the warning", lambda: warning in cluster.kvctl("status", check=False).stderr)


def await_short_list(cluster, warning):
    """Returns the warnings of the status once they include this one."""
    return await_condition(warning, lambda: warning in (text := cluster.kvctl("status", check=False).stderr) and text)


def test_status_warns_of_learners_that_join_does_not_list(stack):
    cluster = stack.enter_context(joiners(5, flags=["--max-voters=3", "--standby-learners"]))
    everybody, cluster.listed = cluster.listed, cluster.listed[:3]
    for member in cluster.members:
        member.start()
    assert "List all voters and learners" in await_short_list(cluster, "--join lists only 3 of 5 members")
    cluster.listed = everybody
    for member in cluster.members:
        member.stop()
        member.start()
        await_condition(f"the return of {member.name}", member.status)
    await_condition("no problem", lambda: status(member).get("members") and problems(member) == [])


def test_status_warns_of_founders_that_would_not_ask_an_added_member(new_cluster):
    cluster = new_cluster(1).start()
    (founder,) = cluster.members
    assert "lists only" not in cluster.status().stderr
    founder.arguments = founder.arguments().copy
    join(cluster, "added", "--learner")
    text = await_short_list(cluster, "--initial-cluster lists only 1 of 2 members on m1")
    founder.stop()
    founder.start(re.search("Give them `(.*?)`", text)[1])
    await_condition("no problem", lambda: status(founder).get("members") and problems(founder) == [])


def test_status_names_the_member_with_another_root_password(new_cluster):
    cluster = new_cluster(2, ["--bcrypt-cost=4", "--leader-priority=m1=1,m2=0"])
    m1, m2 = cluster.members
    for member in cluster.members:
        (member.folder / "root").write_text(f"canary-{member.name}")
        member.start(f"--auth-root-password-file={member.folder / 'root'}")
    differs = "--auth-root-password-file does not contain the current root password"
    await_condition("the problem", lambda: [text.split(",")[0] for text in problems(m1)] == [f"m2: {differs}"])
    m2.await_log(differs)
    assert not re.search(r"canary|\$2b\$", json.dumps(status(m2)) + m2.log())
    replace(m2.folder / "root", "canary-m1")
    await_condition("no problem", lambda: problems(m1) == [])


def test_status_finds_a_backup_directory_that_is_not_shared(new_cluster, folder):
    url = f"file://{folder}"
    cluster = new_cluster(2, [*flags(url), "--backup-interval=300ms"])
    m1, m2 = cluster.members
    m1.start()
    m2.start(prefix=with_mounts(f"mount -t tmpfs none {folder}"))
    await_condition("the problem", lambda: f"members upload separate backups: m1 to {url}, m2 to {url}" in problems(m1))
    # Another path to the same directory is no problem.
    (m2.folder / "link").symlink_to(folder)
    restart(m2, f"--backup-url=file://{m2.folder}/link")
    write(cluster, "put", "k", "v")

    def one_uploads():
        now = status(m1)
        return "problems" not in now and sum("uploads_alone" in each["backup"] for each in now["members"]) == 1

    await_condition("one uploader", one_uploads)


@pytest.mark.usefixtures("tolerate_slow_members")  # A slow member would add advice.
def test_the_advice_of_check_cluster_ends_when_it_is_followed(new_cluster, folder):
    cluster = new_cluster(1, ["--bcrypt-cost=4", "--heartbeat-interval=20", "--election-timeout=200"]).start()
    first = advice(cluster)
    assert set(first) == {"voters", "peers", "tls", "login", "compaction", "backup"}
    assert first["backup"] == "there is no continuous backup; set --backup-url (m1)"

    ca = Authority(folder / "ca")
    server = ca.issue("server")
    (folder / "root").write_text("password")
    cluster.client_scheme = "https"
    cluster.flags += [
        f"--cert-file={server.cert}",
        f"--key-file={server.key}",
        f"--peer-secret-file={write_secret(folder / 'secret')}",
        f"--auth-root-password-file={folder / 'root'}",
        "--auto-compaction-retention=1h",
    ]
    os.environ.update(KVCTL_CACERT=str(ca.cert), KVCTL_USER="root:password")
    restart(cluster.members[0], *flags(f"file://{folder}/plain"))
    await_condition("the new client URL", lambda: "https://" in cluster.kvctl("member", "list").stdout)
    second = {"voters", "backup-key", "verification"}
    await_condition("advice on the backup", lambda: set(advice(cluster)) == second)

    url, key = f"file://{folder}/encrypted", new_key(folder / "key")
    restart(cluster.members[0], *flags(url, key))
    write(cluster, "put", "k", "v")
    backup("verify", url, f"--key-file={key}", f"--scratch-dir={folder}")
    await_condition("no advice on settings", lambda: set(advice(cluster)) == {"voters"})

    rows = re.findall(r"(?m)^\| `([a-z][a-z-]+)` \|", (ROOT / "docs/operate/production.md").read_text())
    assert set(rows) == {*first, *second, "machines", "problems"}


@pytest.mark.namespaces
def test_pods_get_advice_on_nodes_and_on_values_that_the_chart_has(folder):
    def environment(pod):
        if pod.name == "kvd-0":
            return {"KVD_KUBERNETES_NODE": "a.example"}
        return {"KVD_KUBERNETES_NODE": "a.example", "KVD_BACKUP_URL": f"file://{folder}"}

    pods = Pods(2, ["--backup-interval=100ms", "--backup-key-file=none"], environment)
    pods.secret = None
    with pods:
        pods.await_members()
        found = advice(pods)
    assert found["machines"].startswith("2 voters run on node a.example;")
    values = yaml.safe_load((ROOT / "helm/kvd/values.yaml").read_text())
    template = (ROOT / "helm/kvd/templates/_config.tpl").read_text()
    free_flags = re.search(r'(?s)define "kvd.freeSettings".*?(\[.*?\])', template)[1]
    for topic in "voters", "machines", "peers", "login", "compaction", "backup", "backup-key", "tls":
        assert "--" not in found[topic]
        group = values | {"config": yaml.safe_load(free_flags)}
        for key in re.search(r"the Helm value ([\w.-]+)", found[topic])[1].split("."):
            assert key in group, found[topic]
            group = group[key] if isinstance(group, dict) else None


@pytest.mark.usefixtures("s3_credentials")
@pytest.mark.parametrize("code", ["NoSuchBucket", "AccessDenied"])
def test_check_cluster_fails_until_the_backup_works(new_cluster, stack, code):
    s3 = stack.enter_context(FakeS3())
    s3.fault = lambda request: (404, code) if code == "NoSuchBucket" else request.command == "PUT" and (403, code)
    cluster = start_and_add_backup(new_cluster(1), flags(s3.url))

    def fails():
        done = cluster.kvctl("check", "cluster", check=False, timeout="2s")
        return done.returncode == 1 and re.search(f"FAIL: the backup is failing on m1: .*{code}", done.stdout)

    await_condition("the failure", fails)
    s3.fault = lambda request: None
    assert "PASS: the backup contains the write" in cluster.kvctl("check", "cluster").stdout


@pytest.mark.usefixtures("s3_credentials")
def test_check_cluster_tells_a_silent_backup_store_from_a_pending_upload(new_cluster, stack):
    s3 = stack.enter_context(FakeS3())
    cluster = new_cluster(1)

    def ends_with(code, text):
        done = cluster.kvctl("check", "cluster", check=False, timeout="1s")
        return done.returncode == code and text in done.stdout

    with s3.lock:
        start_and_add_backup(cluster, [f"--backup-url={s3.url}", "--backup-key-file=none", "--backup-interval=10m"])
        await_condition("the failure", lambda: ends_with(1, "FAIL: the backup"))
    restart(cluster.members[0])
    await_condition("the note", lambda: ends_with(0, "NOTE: the backup reports no error"))
