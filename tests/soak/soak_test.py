"""Runs five voters and a standby under faults, while etcd's validators check their responses. See README.md."""

import json
import os
import pathlib
import random
import subprocess
import tempfile
import time

import pytest

from kvdtest.backups import backup, backup_metric, single, status_text
from kvdtest.cluster import await_condition
from kvdtest.environment import KVD, ROOT
from kvdtest.members import members
from kvdtest.mutants import SCRATCH_BIN
from soak.bystanders import Sickness
from soak.machines import PASSWORD, SoakCluster
from soak.nemesis import Nemesis
from soak.report import Report
from soak.resources import SHORTEST_RUN, SLACK, creeping, measure

pytestmark = [
    pytest.mark.long,
    pytest.mark.soak,
    pytest.mark.needs("go", "ip"),
    pytest.mark.usefixtures("s3_credentials"),
]

SEED = int(os.environ.get("KVD_SEED") or random.randrange(1 << 30))
SECONDS = 60 * float(os.environ.get("KVDTEST_SOAK_MINUTES", 60))
OUTPUT = ROOT / "build/soak"


@pytest.fixture
def go_programs(folder):
    """The folder of the judge and the crowd. They are built outside the namespaces, where go can download modules."""
    if "KVDTEST_SOAK_PROGRAMS" not in os.environ:
        for source in ROOT / "tests/soak/judge", ROOT / "tests/bench/crowd":
            build = ["go", "build", "-trimpath", "-buildvcs=false", "-ldflags=-s -w", "-o", folder / source.name]
            subprocess.run(build, cwd=source, check=True)
        os.environ["KVDTEST_SOAK_PROGRAMS"] = str(folder)
    return pathlib.Path(os.environ["KVDTEST_SOAK_PROGRAMS"])


class Judge(subprocess.Popen):
    def __init__(self, program, cluster, folder):
        self.log = folder / "judge.log"
        command = [program, f"-cacert={cluster.ca.cert}", f"-password={PASSWORD}", f"-seed={SEED}", f"-folder={folder}"]
        with open(folder / "windows.jsonl", "w") as windows, open(self.log, "w") as log:
            super().__init__(
                [*command, *cluster.endpoints.split(",")], stdin=subprocess.PIPE, stdout=windows, stderr=log
            )

    def __exit__(self, *_):
        self.kill()
        self.wait()

    def check(self):
        assert not self.poll(), f"the judge has failed: {self.log.read_text()[-3000:]}"

    def finish(self):
        self.communicate()
        self.check()


def cause_faults(cluster, judge, crowd_program, report, seconds):
    await_condition("a window without faults", lambda: judge.check() or report.windows())
    with Nemesis(cluster, SEED, seconds, crowd_program) as nemesis:
        report.faults = nemesis.faults
        report.sicknesses, report.single_phases = nemesis.sicknesses, nemesis.single_phases
        while not nemesis.finished():
            judge.check()
            if sample := measure(nemesis.survivor):
                report.samples[f"{nemesis.survivor.name}, never restarted"].append(sample)
            # The connections of a crowd would raise the peak, and with it the limit.
            crowded = any(fault.kind == "crowd" and not fault.ended for fault in nemesis.faults)
            if not crowded and (samples := list(filter(None, map(measure, nemesis.mortals)))):
                report.samples["the largest of the others"].append([max(values) for values in zip(*samples)])
            time.sleep(1)


def ask(cluster, *command):
    return json.loads(cluster.kvctl(*command, "-w", "json").stdout)


def contents(cluster):
    commands = "lease list", "user list", "user get app", "role list", "role get app"
    return {
        "keys": ask(cluster, "get", "", "--prefix")["kvs"],
        "quotas": [(row["quota"], row["keys"]) for row in ask(cluster, "quota", "list")["quotas"]],
        **{command: sorted(cluster.kvctl(*command.split()).stdout.splitlines()) for command in commands},
    }


def await_health(cluster):
    try:
        cluster.await_sound()
        await_condition("the removal of replaced members", lambda: len(members(cluster)) == len(cluster.members))
    except AssertionError as error:
        raise AssertionError(f"{error}; kvctl status says: {status_text(cluster)}") from None


def check_copies(cluster):
    """Compares the members with each other, and with a restore."""
    lease = cluster.kvctl("lease", "grant", "36000").stdout.split()[1]
    revision = ask(cluster, "put", "last", "1", f"--lease={lease}")["header"]["revision"]
    cluster.await_caught_up()
    assert len(set(cluster.hashes())) == 1
    await_condition(
        "the backup of the last write",
        lambda: any(backup_metric(member, "restorable_revision") >= revision for member in cluster.members),
    )
    with single() as copy:
        backup("restore", cluster.s3.url, f"--key-file={cluster.backup_key}", f"--data-dir={copy.members[0].data_dir}")
        restored, expected = contents(copy.start()), contents(cluster)
        assert [part for part in expected if restored[part] != expected[part]] == []


def soak(go_programs, cluster, folder, seconds):
    version = subprocess.check_output([KVD, "--version"], text=True).splitlines()[0]
    report = Report(folder, f"{version}, seed {SEED}")
    try:
        with Judge(go_programs / "judge", cluster, folder) as judge:
            cause_faults(cluster, judge, go_programs / "crowd", report, seconds)
            await_health(cluster)
            report.checks.append("After the last fault, the cluster became healthy, with five voters and a standby.")
            judge.finish()
        assert any(window["QuotaRefusals"] for window in report.windows())
        errors = {error["Text"] for window in report.windows() for error in window["Errors"] or ()}
        assert not [text for text in errors if "the watch has ended" in text and "learner" in text]
        check_copies(cluster)
        report.checks.append("All members have the same hash. A restore has their keys, leases, users and quotas.")
        for member in cluster.members:
            member.check_no_exit()
        if seconds < SHORTEST_RUN:
            report.checks.append("The run was too short to check the limits of the resources.")
        else:
            assert not [(who, found) for who, samples in report.samples.items() if (found := creeping(samples))]
            report.checks.append("No resource is above its limit.")
        assert not report.complaints(report.windows())
        report.checks.append("Beside one sick member, the other members' clients went on, and each crowd was served.")
    except BaseException as error:
        report.checks.append(f"**Failure:** {error!r:.500}. Data and logs are in {cluster.folder}.")
        report.write("failed")
        raise
    report.write("passed")


@pytest.mark.namespaces
@pytest.mark.timeout(SECONDS + 3600)
def test_the_cluster_survives_everything(go_programs):
    OUTPUT.mkdir(parents=True, exist_ok=True)
    folder = pathlib.Path(tempfile.mkdtemp(prefix=f"seed-{SEED}-", dir=OUTPUT))
    print(f"KVD_SEED={SEED}; the report is in {folder}")
    with SoakCluster() as cluster:
        soak(go_programs, cluster.start(), folder, SECONDS)
        for member in cluster.members:
            (folder / f"{member.name}.log").write_text(member.log())


@pytest.mark.namespaces
@pytest.mark.mutants
def test_the_soak_fails_for_stale_reads(go_programs, folder):
    assert KVD.parent == SCRATCH_BIN.resolve(), "this test needs the kvd with a bug that ./dev test soak builds"
    with SoakCluster() as cluster, pytest.raises(AssertionError, match="linearization: Failure: illegal"):
        soak(go_programs, cluster.start(), folder, 600)
    assert (folder / "report.md").read_text().startswith("# Soak: failed")


def test_the_judge_carries_unknown_writes_and_keys_across_windows():
    subprocess.run(["go", "test", "-trimpath", "-vet=off"], cwd=ROOT / "tests/soak/judge", check=True)


def test_waits_and_refusals_count_only_at_the_other_members():
    def window(began, ended, writes, errors=()):
        always = range(began, ended)
        successes = [{}, {"reads": always, "writes": writes, "events": always}]
        return {"Began": began, "Ended": ended, "Successes": successes, "Errors": errors}

    def complaints(*windows):
        return list(Sickness("pause", "m1", "leader", {1: "m2"}, 0, 100, 0, {}).complaints(windows))

    assert not complaints(window(0, 10, [4, 8]), window(30, 40, [32, 36]))
    assert complaints(window(0, 10, [4, 6]), window(30, 40, [34, 36])) == ["the clients of m2 had no writes for 8.0 s"]
    errors = [{"Member": member, "Sent": 1, "Text": "no space", "Timeout": False} for member in (0, 1)]
    assert complaints(window(0, 10, [5], errors)) == ["m2 failed 1 requests with `no space`"]


def test_a_leak_is_found_but_a_sawtooth_is_not():
    assert len(creeping([[50 + second // 10] * len(SLACK) for second in range(3600)])) == len(SLACK)
    assert not creeping([[50 + second % 600] * len(SLACK) for second in range(3600)])
