"""Follows docs/install.md and docs/upgrade.md on three bare machines, with the commands as they are printed."""

import re
import unittest

from machines import DEB, HOSTS, Network, run
from steps import await_three_voters, commands, install, status, three_members, value

from cluster import BIN  # machines has added its folder to the path.


def next_release(folder):
    """Makes a package of kvd_next, which has one more machine version."""
    run("sh", "-ec", f"""cd {folder}; dpkg-deb --raw-extract {DEB} next; strip -o next/usr/bin/kvd {BIN}/kvd_next
        sed -i 's/^Version: .*/&+next/' next/DEBIAN/control; dpkg-deb -Znone --build next next.deb""")
    return f"{folder}/next.deb"


class TourTest(unittest.TestCase):
    def test_three_members_are_secured_restored_replaced_upgraded_and_purged(self):
        with Network() as network:
            machines = three_members(network)
            first = machines[0]
            self.assertIsNone(first.run("kvctl --endpoints 127.0.0.1:2379 get greeting", check=False), "no login")
            self.encrypt(machines)
            self.restore(machines)

            machines[2].power_off()
            old_members = first.run("kvctl member list")
            machines[2] = network.machine("host3")
            install(machines[2])
            machines[2].run(commands("Replace a machine")[0])
            await_three_voters(first)
            self.assertNotEqual(first.run("kvctl member list"), old_members)

            self.upgrade(machines, next_release(network.folder))
            self.assertEqual(value(first, "greeting"), "hello")
            self.back_up(machines)
            for machine in machines:
                self.assertIn("stays in /var/lib/kvd", machine.run(commands("Remove")[0]))
                machine.run("test -e /var/lib/kvd/identity; ! pgrep -x kvd")

    def encrypt(self, machines):
        certificate, settings, context = commands("Encrypt the connections of clients")
        machines[0].run(certificate)
        for machine in machines:
            machine.run(settings)
        for machine in machines:
            self.assertNotRegex(machine.repeat(context), "(?i)warning")

    def restore(self, machines):
        save, stop, restore, start = commands("Restore a backup")
        machines[1].run(save + "kvctl put greeting later")
        for machine in machines:
            machine.run(stop)
        machines[1].run(restore)
        for machine in machines:
            machine.run(start)
        await_three_voters(machines[0])
        self.assertEqual(value(machines[0], "greeting"), "hello")

    def back_up(self, machines):
        key, settings = commands("Back up continuously")
        machines[0].run(key)
        for machine in machines:
            machine.run(settings)
        machines[0].repeat("kvctl status | grep 'Backup: restorable' | grep -v 'not encrypted'")

    def upgrade(self, machines, package):
        def replace(machine, command):
            machine.run(command)
            await_three_voters(machines[0])
            machines[0].run("kvctl put upgrading yes")

        for machine in machines:
            run("cp", package, machine.disk / "root")
        replace(machines[0], "apt install ./next.deb")
        replace(machines[0], f"apt install --allow-downgrades ./{DEB.name}")
        for machine in machines:
            replace(machine, "apt install ./next.deb")
        machines[0].repeat("kvctl status | grep -i 'no way back'")

    def test_a_member_that_has_data_prints_how_to_bring_it_into_the_cluster(self):
        with Network() as network:
            machines = [network.machine(host) for host in HOSTS]
            secrets, settings, context = commands("Three machines")
            for machine in machines:
                install(machine)
            machines[1].run("kvctl put early bird")
            machines[0].run(secrets)
            for machine in machines:
                machine.run(settings)
            machines[1].repeat("systemctl is-failed kvd")
            save, aside, restore, _ = re.findall(r"^ +((?:kvctl|mkdir) .*)", machines[1].run("journalctl -u kvd -o cat"), re.M)
            machines[1].run(f"""sed -i.new -E '/^(join|peer-secret-file|auth-root-password-file):/d' /etc/kvd/kvd.yaml
                systemctl start kvd; {save}; systemctl stop kvd; {aside}; {restore}
                mv /etc/kvd/kvd.yaml.new /etc/kvd/kvd.yaml; systemctl start kvd""")
            machines[0].repeat(context)
            await_three_voters(machines[0])
            self.assertEqual(value(machines[0], "early"), "bird")

    def test_kvd_takes_over_from_debians_etcd(self):
        with Network() as network:
            machines = [network.machine(host) for host in HOSTS]
            listed = ",".join(f"{host}=http://{network.address(host)}:2380" for host in HOSTS)
            for machine in machines:
                own = f"http://{network.address(machine.name)}"
                machine.run(f"""apt install etcd-server etcd-client; systemctl stop etcd; rm -r /var/lib/etcd/*
                    printf 'ETCD_%s\\n' INITIAL_CLUSTER={listed} INITIAL_ADVERTISE_PEER_URLS={own}:2380 \\
                      LISTEN_PEER_URLS={own}:2380 >> /etc/default/etcd
                    systemctl start --no-block etcd""")
            machines[0].repeat("etcdctl put moved first; etcdctl put moved second")
            revision = re.search(r'"ModRevision" : (\d+)', machines[0].run("etcdctl get moved -w fields"))[1]
            for machine in machines:
                self.assertIn("kvd is not started", install(machine))
                self.assertIsNone(machine.run("systemctl is-enabled kvd || systemctl is-active kvd", check=False))

            secret, save, switch = commands("Take over from etcd")
            machines[0].run(secret + save)
            for machine in machines:
                machine.run(switch)
            await_three_voters(machines[0])
            for machine in machines:
                machine.power_off()
            for machine in machines:
                machine.boot()
            self.assertEqual(len(status(machines[2])["members"]), 3)
            self.assertIn("first", machines[2].repeat(f"etcdctl get moved --rev {int(revision) - 1}"))
            self.assertEqual(value(machines[2], "moved"), "second")


if __name__ == "__main__":
    unittest.main()
