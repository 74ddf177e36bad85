"""Tests slow members in `kvctl status`, `kvctl events` and `kvctl debug bundle`."""

import json
import os
import re
import shlex
import signal
import tarfile
import time

import pytest

from kvdtest import environment
from kvdtest.backups import start_and_add_backup
from kvdtest.cluster import await_condition, fetch
from kvdtest.environment import REPORT_SLOW_MEMBERS
from kvdtest.faults import start_with_disk_faults, starved
from kvdtest.json_client import b64
from kvdtest.load import Load, write_new_keys
from kvdtest.members import ids_by_name, join
from kvdtest.metrics import metric
from kvdtest.ports import free_ports
from kvdtest.slow_link import SlowLink
from kvdtest.users import READWRITE, Client


def await_status(cluster, *patterns, code=5):
    def printed():
        done = cluster.kvctl("status", check=False)
        text = done.stdout + done.stderr
        return done.returncode == code and all(re.search(pattern, text) for pattern in patterns) and text

    return await_condition(f"kvctl status to print {patterns}", printed)


@pytest.mark.parametrize("size", [1, 3])
def test_equally_slow_disks_are_a_problem_until_they_recover(new_cluster, size):
    cluster = new_cluster(size, ["--slow-member-tolerance=900ms", "--election-timeout=5000"])
    disks = start_with_disk_faults(cluster)
    for disk in disks.values():
        disk.begin("very-slow")
    write_new_keys(cluster)
    text = await_status(cluster, r"m1 +disk +\d{4,} ms", *(f"member {m.name} has a slow disk" for m in disks))
    # The verdict is renewed each second. While a flush waits for the disk, the cause can be the apply loop.
    await_condition("the metric", lambda: metric(cluster.members[0], "kvd_member_slow", cause="disk") == 1)
    cluster.kvctl(*shlex.split(re.search("`kvctl (top .*)`", text)[1]), "--count=1")
    for disk in disks.values():
        disk.end("very-slow")
    await_status(cluster, code=0)


def test_a_delay_within_the_tolerance_is_shown_but_is_no_problem(new_cluster):
    cluster = new_cluster(3, ["--slow-member-tolerance=1m", "--election-timeout=3000"])
    disks = start_with_disk_faults(cluster)
    slow = cluster.leader()
    disks[slow].begin("slow")
    write_new_keys(cluster)
    await_status(cluster, rf"{slow.name} +- +\d{{3,}} ms", f"transfer .*{slow.name} has a slow disk", code=0)
    assert fetch(slow, "/readyz/keeps_up")[0] == 200


@pytest.mark.core
@pytest.mark.hostile  # That run has an idle machine.
def test_healthy_members_are_ready_for_ten_seconds_with_and_without_load(cluster):
    def await_ten_good_seconds():
        """A verdict needs about five seconds. A true one, on a busy machine, starts the time anew."""
        since = time.monotonic()

        def lasted():
            nonlocal since
            ready = all(fetch(member, "/readyz")[0] == 200 for member in cluster.members)
            if not ready or any(slow_causes(member) for member in cluster.members):
                assert not environment.STRICT, "a member is slow or not ready on an idle machine"
                since = time.monotonic()
            return time.monotonic() - since > 10

        await_condition("ten seconds in which all members are ready and none is slow", lasted)

    def slow_causes(member):
        return re.findall(r"(?m)^kvd_member_slow\S* 1$", fetch(member, "/metrics")[1])

    client = Client(cluster.members[0])
    with Load(lambda number: not isinstance(client.ask("KV/Put", key=f"k{number}"), str), pause=0.02) as load:
        load.await_more(10)
        await_ten_good_seconds()
    await_ten_good_seconds()
    cluster.status()


def test_a_starved_member_has_a_slow_processor(new_cluster):
    cluster = new_cluster(3, [REPORT_SLOW_MEMBERS]).start()
    with starved(cluster.members[1]):
        await_status(cluster, r"slow members: .*m2 \(processor\)")


def test_a_distant_member_has_a_slow_link(new_cluster):
    cluster = new_cluster(3, [REPORT_SLOW_MEMBERS])
    links = []
    for member in cluster.members:
        (member.advertised_peer_port,) = free_ports(1)
        links.append(SlowLink(member.advertised_peer_port, member.peer_port))
    cluster.start()
    # A proxy delays the calls to its member. So only m3 has no fast call to another member.
    links[0].delay = links[1].delay = 0.3
    await_status(cluster, r"m3 +link .* m1 \d{3,} ms, m2 \d{3,} ms", "--slow-member-tolerance")


def test_status_and_bundle_work_while_the_only_disk_hangs(new_cluster):
    cluster = new_cluster(1, [REPORT_SLOW_MEMBERS])
    (disk,) = start_with_disk_faults(cluster).values()
    disk.begin("hang")
    write_new_keys(cluster)
    await_status(cluster, "member m1 has a slow disk", "m1 started")
    assert 'kvd_member_slow{cause="disk"} 1' in bundle(cluster)["1-m1/metrics.txt"]


def events(cluster):
    return cluster.kvctl("events", check=False).stdout


def await_event(cluster, pattern):
    await_condition(f"the event {pattern!r}", lambda: re.search(pattern, events(cluster)))


def test_events_have_reasons_and_survive_a_rolling_restart(cluster):
    def transferred():
        target = cluster.members[cluster.members.index(cluster.leader()) - 1]
        cluster.kvctl("move-leader", target.name, check=False)
        return re.search(r"transfer +m\d became leader at term \d+: \w", events(cluster))

    await_condition("a transfer", transferred)
    killed = cluster.leader()
    killed.kill()
    await_event(cluster, f"election .*lost contact with the leader {killed.name}")
    killed.start()
    await_event(cluster, f"{killed.name} started: a restart without a recorded shutdown")
    for member in cluster.members:
        cluster.await_healthy()
        member.stop()
        member.start()
    cluster.await_healthy()
    listed = events(cluster)
    assert (listed.count(" started: "), listed.count("no earlier run")) == (7, 3), listed
    assert "a restart after a graceful shutdown" in listed
    terms = re.findall(r"at term (\d+)", listed)
    assert len(terms) == len(set(terms)) >= 3


def test_changes_of_members_and_alarms_are_listed_once_until_all_members_stop(new_cluster):
    cluster = new_cluster(1).start()
    (m1,) = cluster.members
    Client(m1).do("Maintenance/Alarm", action="ACTIVATE", memberID=7, alarm="CORRUPT")
    await_event(cluster, "alarm CORRUPT on 7 was raised")
    cluster.kvctl("alarm", "disarm")
    await_event(cluster, "alarm CORRUPT on 7 ended")
    m2, _ = join(cluster, "m2")
    await_event(cluster, "member m2 became a voter")
    remove = ["member", "remove", f"{ids_by_name(cluster)['m2']:x}"]
    await_condition("the removal", lambda: cluster.kvctl(*remove, check=False) and "m2 was removed" in events(cluster))
    m2.await_exit()
    kinds = [json.loads(line)["kind"] for line in cluster.kvctl("events", "-w=json").stdout.splitlines()]
    assert (kinds.count("ALARM"), kinds.count("MEMBERSHIP")) == (2, 3)
    m1.stop()
    m1.start()
    await_event(cluster, "m1 started")
    assert "alarm" not in events(cluster)


def bundle(cluster, *flags, code=0):
    """Returns the files of a new bundle by their paths."""
    path = cluster.folder / "bundle.tar.gz"
    path.unlink(missing_ok=True)
    done = cluster.kvctl("debug", "bundle", str(path), *flags, check=False)
    assert done.returncode == code, done.stderr
    assert path.stat().st_mode & 0o077 == 0
    with tarfile.open(path) as tar:
        return {file.name.removeprefix("kvd-bundle/"): tar.extractfile(file).read().decode() for file in tar}


@pytest.mark.core
def test_a_bundle_has_all_members_and_no_secret(new_cluster):
    os.environ.update(KVD_INITIAL_CLUSTER_TOKEN="planted", AWS_ACCESS_KEY_ID="planted", AWS_SECRET_ACCESS_KEY="planted")
    flags = [
        "--bcrypt-cost=4",
        "--auth-token=simple,planted",
        "--audit-log=stdout",
        "--audit-prefix=planted",
        "--cors=https://ann:planted@example.org",
        "--feature-gates=planted",
        "--warning-unary-request-duration=1us",
    ]
    url = "s3://bucket/kvd?endpoint=http://127.0.0.1:1&sse=aws:kms&sse-kms-key-id=planted"
    cluster = start_and_add_backup(new_cluster(3, flags), [f"--backup-url={url}", "--backup-key-file=none"])
    root = Client(cluster.members[0]).enable()
    root.add_user("planted", (READWRITE, "planted", "q"))
    root.login("planted").do("KV/Put", key="planted", value="planted")
    files = bundle(cluster, "--user=root:root-password")
    assert [name for name, text in files.items() if re.search(f"planted|{b64('plante')}|root-password", text)] == []
    assert len(json.loads(files["status.json"])["members"]) == 3
    assert set(re.findall(r"(m\d) started", files["events.txt"])) == {"m1", "m2", "m3"}
    for number in 1, 2, 3:
        settings = json.loads(files[f"{number}-m{number}/settings.json"])
        assert (settings["name"], settings["initial-cluster-token"]) == (f"m{number}", "(hidden)")
        assert "etcd_server_has_leader" in files[f"{number}-m{number}/metrics.txt"]

    files = bundle(cluster, "--user=planted:planted-password", code=7)
    assert "root role" in files["about.txt"] and "1-m1/settings.json" not in files
    assert "planted" not in str(files)


def test_a_bundle_names_what_it_lacks_and_replaces_no_file(new_cluster):
    cluster = new_cluster(3)
    m1, m2, _ = cluster.members
    runtime = cluster.folder / "runtime.yaml"
    runtime.write_text("quota-backend-bytes: 100000000")
    m1.start(f"--runtime-config-file={runtime}")
    await_status(cluster, "waiting for")
    runtime.write_text("quota-backend-bytes: 200000000")
    m1.signal(signal.SIGHUP)
    await_condition("the new quota", lambda: "200000000" in bundle(cluster, code=7)["1-m1/settings.json"])
    assert f"Missing: all files of {m2.endpoint}: Connection refused" in bundle(cluster, code=7)["about.txt"]
    assert cluster.kvctl("debug", "bundle", str(runtime), check=False).returncode == 6
    assert runtime.read_text() == "quota-backend-bytes: 200000000"
