"""Follows docs/develop/recipes.md on three bare machines. Then kills the leader of kvd, the primary, and both."""

import time

import pytest

from kvdtest.cluster import await_condition
from kvdtest.package.machines import MARKERS, Network
from kvdtest.package.steps import await_three_voters, commands, three_members, value

pytestmark = MARKERS


PAGE = "docs/develop/recipes.md"
TTL = 30


def sql(machine, statement):
    """The output of the statement, or None."""
    return machine.run(f"cd /; runuser -u postgres -- psql -XAtc '{statement}'", check=False)


def kill(machine, unit):
    """The unit cannot release anything, and systemd does not restart it."""
    machine.run(f"""mkdir -p /run/systemd/system/{unit}.service.d
        printf '[Service]\\nRestart=no\\n' > /run/systemd/system/{unit}.service.d/test.conf; systemctl daemon-reload
        systemctl kill -s KILL {unit}""")


class Patroni:
    """PostgreSQL on three machines, and the number of rows that it must have."""

    def __init__(self, stack):
        self.machines, self.rows = three_members(stack.enter_context(Network())), 0

    def primary(self):
        return next(machine for machine in self.machines if machine.name == value(machine, "/service/db/leader"))

    def kvd_leader(self):
        return next(
            machine
            for machine in self.machines
            if machine.run(
                f"kvctl --context kvd --endpoints https://{machine.name}:2379 endpoint status | cut -d, -f9 | grep true",
                check=False,
            )
        )

    def insert(self, machines):
        """Waits until one of the machines accepts a row, and returns that machine."""
        machine = await_condition(
            "a primary",
            lambda: next((each for each in machines if sql(each, "insert into t values (1)")), None) or time.sleep(1),
        )
        self.rows += 1
        assert sql(machine, "select count(*) from t") == f"{self.rows}\n", "a row is lost"
        return machine

    def await_replicas(self):
        await_three_voters(self.machines[0])
        self.machines[0].repeat(
            commands("Check the Patroni cluster", PAGE)[0].strip() + " > list; grep -c running list | grep -x 3\n"
            "grep 'Sync Standby' list"
        )

    def fail_over(self, also_kvd):
        primary, leader = self.primary(), self.kvd_leader()
        if also_kvd:
            kill(leader, "kvd")
        kill(primary, "patroni")
        began = time.monotonic()
        self.insert([machine for machine in self.machines if machine is not primary])
        print(
            f"with{'' if also_kvd else 'out'} a kill of kvd, a replica took over after {time.monotonic() - began:.0f} s"
        )
        leader.run("systemctl start kvd")
        primary.run("systemctl start patroni")
        self.await_replicas()


@pytest.fixture
def patroni(stack):
    return Patroni(stack)


def test_postgresql_fails_over(patroni):
    patroni.machines[0].run(commands("Create a user for Patroni", PAGE)[0])
    for machine in patroni.machines:
        machine.run("".join(commands("Start Patroni", PAGE)))
    patroni.await_replicas()
    primary = patroni.primary()
    assert sql(primary, "create table t (n int)")

    # A write each second. Without a renewal, the lock would expire within its TTL.
    leader, timeline = patroni.kvd_leader(), "select timeline_id from pg_control_checkpoint()"
    kill(leader, "kvd")
    end = time.monotonic() + TTL + 10
    while time.monotonic() < end:
        time.sleep(1)
        assert patroni.insert(patroni.machines) is primary
    assert sql(primary, timeline) == "1\n"
    leader.run("systemctl start kvd")
    patroni.await_replicas()

    patroni.fail_over(also_kvd=False)
    patroni.fail_over(also_kvd=True)
