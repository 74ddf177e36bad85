"""Follows docs/patroni.md on three bare machines. Then kills the leader of kvd, the primary, and both."""

import time
import unittest

from machines import Network
from steps import await_three_voters, commands, three_members, value

from cluster import await_condition  # machines has added its folder to the path.

PAGE = "docs/patroni.md"
TTL = 30


def sql(machine, statement):
    """The output of the statement, or None."""
    return machine.run(f"cd /; runuser -u postgres -- psql -XAtc '{statement}'", check=False)


def kill(machine, unit):
    """The unit cannot release anything, and systemd does not restart it."""
    machine.run(f"""mkdir -p /run/systemd/system/{unit}.service.d
        printf '[Service]\\nRestart=no\\n' > /run/systemd/system/{unit}.service.d/test.conf; systemctl daemon-reload
        systemctl kill -s KILL {unit}""")


class PatroniTest(unittest.TestCase):
    def primary(self):
        return next(machine for machine in self.machines if machine.name == value(machine, "/service/db/leader"))

    def kvd_leader(self):
        return next(machine for machine in self.machines if machine.run(
            f"kvctl --context kvd --endpoints {machine.name}:2379 endpoint status | cut -d, -f9 | grep true", check=False))

    def insert(self, machines):
        """Waits until one of the machines accepts a row, and returns that machine."""
        machine = await_condition("a primary", lambda: next(
            (each for each in machines if sql(each, "insert into t values (1)")), None) or time.sleep(1))
        self.rows += 1
        self.assertEqual(sql(machine, "select count(*) from t"), f"{self.rows}\n", "a row is lost")
        return machine

    def await_replicas(self):
        await_three_voters(self.machines[0])
        self.machines[0].repeat(commands("Check it", PAGE)[0].strip() + " > list; grep -c running list | grep -x 3\n"
                                "grep 'Sync Standby' list")

    def fail_over(self, also_kvd):
        primary, leader = self.primary(), self.kvd_leader()
        if also_kvd:
            kill(leader, "kvd")
        kill(primary, "patroni")
        began = time.monotonic()
        self.insert([machine for machine in self.machines if machine is not primary])
        print(f"with{'' if also_kvd else 'out'} a kill of kvd, a replica took over after {time.monotonic() - began:.0f} s")
        leader.run("systemctl start kvd")
        primary.run("systemctl start patroni")
        self.await_replicas()

    def test_postgresql_fails_over(self):
        with Network() as network:
            self.machines, self.rows = three_members(network), 0
            self.machines[0].run(commands("A user for Patroni", PAGE)[0])
            for machine in self.machines:
                machine.run("".join(commands("Start Patroni", PAGE)))
            self.await_replicas()
            primary = self.primary()
            self.assertTrue(sql(primary, "create table t (n int)"))

            # A write each second. Without a renewal, the lock would expire within its TTL.
            leader, timeline = self.kvd_leader(), "select timeline_id from pg_control_checkpoint()"
            kill(leader, "kvd")
            end = time.monotonic() + TTL + 10
            while time.monotonic() < end:
                time.sleep(1)
                self.assertIs(self.insert(self.machines), primary)
            self.assertEqual(sql(primary, timeline), "1\n")
            leader.run("systemctl start kvd")
            self.await_replicas()

            self.fail_over(also_kvd=False)
            self.fail_over(also_kvd=True)


if __name__ == "__main__":
    unittest.main()
