"""Follows docs/operate/site-failover.md with an 80 ms round trip between the sites. Only the cluster ID and the name of the
chosen host differ from the printed commands. With -s, the tests print how long the steps take."""

import base64
import json
import re
import subprocess
import time

import pytest
import yaml

from kvdtest.cluster import await_condition
from kvdtest.load import Load
from kvdtest.printed import blocks
from kvdtest.prometheus import ALERTS, Prometheus, groups_of
from kvdtest.sites import EAST, WEST, Sites

PAGE = "docs/operate/site-failover.md"
RULES = ALERTS.with_name("sites.yaml")
pytestmark = [
    pytest.mark.long,
    pytest.mark.sites,
    pytest.mark.namespaces,
    pytest.mark.needs("ip", "prometheus", "promtool"),
]


def at(*hosts):
    return "--context=kvd --endpoints=" + ",".join(f"https://{host}:2379" for host in hosts)


class Runbook(Sites):
    def __init__(self, stack, folder, capsys):
        super().__init__(stack, folder)
        self.stack, self.capsys = stack, capsys
        stack.push(self.print_logs)
        voters, standbys, join_list = blocks(PAGE, "Set up the sites")
        self.run(voters)
        self.await_roles(EAST, ())
        self.run(standbys)
        self.await_roles(EAST, WEST)
        self.run(join_list)
        self.await_roles(EAST, WEST)

    def report(self, measurement):
        with self.capsys.disabled():
            print(measurement)

    def print_logs(self, failure, *_):
        for host in EAST + WEST if failure else ():
            print(f"--- {host}", *self.log(host).splitlines()[-25:], sep="\n")

    def monitor(self):
        """Starts Prometheus with the page's targets and rules, and waits until it sees a healthy cluster."""
        (scraping,) = blocks(PAGE, "Alert on replication lag")
        subprocess.run(["promtool", "check", "rules", RULES], check=True)
        jobs = [job | {"scrape_interval": "2s"} for job in yaml.safe_load(scraping)["scrape_configs"]]
        self.prometheus = self.stack.enter_context(Prometheus(jobs, groups_of(RULES)))
        self.prometheus.await_data("count(kvd_member_is_standby) == 6")
        self.await_alerts()

    def await_alerts(self, *names):
        """Waits until exactly these alerts are pending or firing."""
        await_condition(f"the alerts {names}", lambda: set(self.prometheus.alerts()) == set(names))

    def roles(self):
        """The sorted names of the voters and of the learners. Both are empty if the cluster doesn't respond."""
        members = json.loads(self.attempt("kvctl member list -w json").stdout or "{}").get("members", [])
        return tuple(
            sorted(member.get("name", "") for member in members if member.get("isLearner", False) == learner)
            for learner in (False, True)
        )

    def await_roles(self, voters, standbys):
        def settled():
            if self.roles() != (list(voters), list(standbys)):
                return False
            # A learner serves linearizable reads only once it is a standby.
            return self.attempt(f"kvctl {at(*voters, *standbys)} endpoint health").returncode == 0

        await_condition(f"the voters {voters} and the standbys {standbys}", settled)

    def await_three_voters(self, without):
        def settled():
            voters, _ = self.roles()
            return len(voters) == 3 and without not in voters

        await_condition(f"three voters without {without}", settled)

    def put(self, key, host=None):
        """Writes through the context's endpoints, or as a client on `host` that talks to its local member."""
        client = f"ssh {host} kvctl {at(host)}" if host else "kvctl"
        return self.attempt(f"{client} --command-timeout=3s put {key} v").returncode == 0

    def await_put(self, key, host=None):
        await_condition(f"a put of {key}", lambda: self.put(key, host))

    def write(self, prefix, host=None):
        load = Load(lambda number: self.put(f"{prefix}{number}", host), pause=0.1)
        self.stack.callback(load.stop)
        load.await_more(3)
        return load

    def keys(self, host, flags=""):
        command = f"kvctl {at(host)} get '' --prefix --keys-only -w json {flags}"
        answer = json.loads(await_condition(f"a read at {host}", lambda: self.attempt(command).stdout))
        return {base64.b64decode(pair["key"]).decode() for pair in answer.get("kvs", [])}

    def plan(self):
        """Returns the host and the cluster ID that the plan names."""
        ask, output = blocks(PAGE, "Fail over")[:2]
        pattern = "(?s)" + ".*".join(map(re.escape, re.split(r"\s*\.\.\.\s*", output.strip())))
        pattern = pattern.replace("west1=1f2e3d4c5b6a7988", r"(\w+)=(\S+)").replace("west1", r"\w+")
        pattern = pattern.replace("1f2e3d4c5b6a7988", r"\w+")
        found = await_condition("a recovery plan", lambda: re.search(pattern, self.attempt(ask).stdout))
        return found.groups()

    def force(self, host, cluster_id):
        return blocks(PAGE, "Fail over")[2].replace("west1", host).replace("1f2e3d4c5b6a7988", cluster_id)

    def fail_over(self):
        began = time.monotonic()
        host, cluster_id = self.plan()
        planned = time.monotonic()
        self.run(self.force(host, cluster_id))
        self.await_put("after-failover")
        written = time.monotonic()
        self.await_roles(WEST, ())
        self.report(
            f"plan: {planned - began:.1f} s, first write: {written - began:.1f} s, "
            f"three voters: {time.monotonic() - began:.1f} s"
        )
        self.run(blocks(PAGE, "Fail over")[3].replace("west1", host))

    def bring_east_back(self):
        self.run(*blocks(PAGE, "Bring the old site back"))
        self.await_roles(WEST, EAST)

    def restart_east(self):
        for host in EAST:
            self.run(f"ssh {host} systemctl restart --no-block kvd")

    def await_east_halted(self, since):
        for host in EAST:
            await_condition(f"{host} to halt", lambda: re.search("HALTED: .* the history has forked", self.log(host)))
        self.report(f"the old site halted after {time.monotonic() - since:.1f} s")
        assert not any(self.put("refused", host) for host in EAST)


def acknowledged(prefix, load):
    return {f"{prefix}{number}" for number in load.finish()}


def test_fail_over_and_back(stack, folder, capsys):
    sites = Runbook(stack, folder, capsys)
    sites.monitor()
    before = sites.write("before/", "east1")
    sites.await_put("replicated", "west1")
    before.await_more(3)
    sites.power_off_east()
    replicated = set().union(*(sites.keys(host, "--consistency=s") for host in WEST))
    sites.fail_over()
    survivors = sites.keys("west1")
    assert {"replicated", *replicated} <= survivors
    lost = acknowledged("before/", before) - survivors
    sites.report(f"lost {len(lost)} of {len(before.acknowledged)} acknowledged writes")
    # The writer is sequential, so the lost writes must be its last ones.
    is_lost = [f"before/{number}" in lost for number in before.acknowledged]
    assert is_lost == sorted(is_lost)
    assert "compacted" in sites.attempt("kvctl get replicated --rev=2").stderr
    revision = json.loads(sites.run("kvctl get replicated -w json"))["header"]["revision"]
    assert revision > 10**9
    sites.await_alerts("KvdNoStandbyConnected")

    # This client follows kvctl's context, as applications follow the switch of endpoints.
    after = sites.write("after/")
    sites.power_on_east()
    sites.bring_east_back()
    began = time.monotonic()
    switch, remove, rejoin = blocks(PAGE, "Fail back")
    sites.run(switch)
    for host in WEST:
        after.await_more(2)
        sites.run(remove.replace("west1", host))
        sites.await_three_voters(without=host)
        if host == "west1":
            sites.await_alerts("KvdVotersInBothSites")
    sites.run(rejoin)
    sites.await_roles(EAST, WEST)
    sites.report(f"failback: {time.monotonic() - began:.1f} s")
    sites.await_alerts()
    after.await_more(2)
    expected = survivors | acknowledged("after/", after)
    sites.report(
        f"{next(after.numbers) - 1 - len(after.acknowledged)} puts failed, {len(after.acknowledged)} succeeded"
    )
    for host in EAST + WEST:
        keys = sites.keys(host)
        assert expected <= keys
        assert not lost & keys
    sites.run(f"kvctl get replicated --rev={revision}")


def test_the_old_site_is_only_cut_off_and_a_lagging_standby_is_chosen(stack, folder, capsys):
    sites = Runbook(stack, folder, capsys)
    sites.monitor()
    sites.unreachable = [(EAST, ["west3"])]
    sites.await_put("not-on-west3", "west1")
    sites.unreachable = [(EAST, WEST)]
    sites.await_put("only-in-east", "east1")
    sites.await_alerts("KvdStandbysBehind", "KvdNoStandbyConnected")
    sites.cut_off_east()

    newest, cluster_id = sites.plan()
    assert newest != "west3"
    sites.run(sites.force("west3", cluster_id))
    await_condition("the refusal", lambda: "HALTED: --force-new-cluster would lose writes" in sites.log("west3"))
    sites.run(*blocks(PAGE, "You chose a standby that was behind"))
    sites.fail_over()

    sites.await_put("split-brain", "east1")
    sites.restart_east()
    sites.await_put("split-brain-after-restart", "east1")
    sites.unreachable = []
    sites.await_east_halted(time.monotonic())
    assert "the history has forked" in sites.run(f"kvctl {at(*EAST, *WEST)} recover plan")
    sites.bring_east_back()
    for host in EAST + WEST:
        assert sites.keys(host) == {"not-on-west3", "after-failover"}


def test_the_old_site_restarts_with_its_old_data(stack, folder, capsys):
    sites = Runbook(stack, folder, capsys)
    sites.await_put("replicated", "west1")
    sites.cut_off_east()
    sites.await_put("only-in-east", "east1")
    sites.power_off_east()
    sites.fail_over()

    sites.power_on_east()
    began = time.monotonic()
    with Load(lambda number: sites.put(f"unfenced/{number}", "east1"), pause=0.1) as unfenced:
        sites.await_east_halted(began)
    sites.report(f"the old site acknowledged {len(unfenced.acknowledged)} writes after its restart")
    sites.bring_east_back()
    for host in EAST + WEST:
        assert sites.keys(host) == {"replicated", "after-failover"}


def test_an_old_site_without_newer_writes_rejoins_by_itself(stack, folder, capsys):
    sites = Runbook(stack, folder, capsys)
    sites.await_put("replicated", "west1")
    sites.power_off_east()
    sites.fail_over()
    sites.power_on_east()
    began = time.monotonic()
    sites.await_roles(WEST, EAST)
    sites.report(f"the old site rejoined after {time.monotonic() - began:.1f} s")
    sites.bring_east_back()  # An operator who hasn't noticed follows the page anyway.
    for host in EAST:
        assert sites.keys(host) == {"replicated", "after-failover"}


def test_a_lagging_standby_is_chosen_while_a_newer_one_is_down(stack, folder, capsys):
    sites = Runbook(stack, folder, capsys)
    sites.unreachable = [(EAST, ["west2", "west3"])]
    sites.await_put("only-on-west1", "west1")
    sites.power_off_east()
    sites.run("ssh west1 systemctl stop kvd")
    host, cluster_id = sites.plan()
    assert "could not query: west1" in sites.run(blocks(PAGE, "Fail over")[0])
    sites.run(sites.force(host, cluster_id))
    sites.await_put("after-failover", host)
    sites.run("ssh west1 systemctl start --no-block kvd")
    await_condition("west1 to halt", lambda: re.search("HALTED: .* the history has forked", sites.log("west1")))
    assert sites.keys(host) == {"after-failover"}
