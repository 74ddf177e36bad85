"""Follows docs/install.md and docs/upgrade.md on three bare machines, with the commands as they are printed."""

import re

from kvdtest.environment import BIN
from kvdtest.package.machines import DEB, HOSTS, MARKERS, Network, run
from kvdtest.package.steps import await_three_voters, commands, install, status, three_members, value

pytestmark = MARKERS


def next_release(folder):
    """Makes a package of kvd_next, which has one more machine version."""
    run(
        "sh",
        "-ec",
        f"""cd {folder}; dpkg-deb --raw-extract {DEB} next; strip -o next/usr/bin/kvd {BIN}/kvd_next
        sed -i 's/^Version: .*/&+next/' next/DEBIAN/control; dpkg-deb -Znone --build next next.deb""",
    )
    return f"{folder}/next.deb"


def test_three_members_are_secured_restored_replaced_upgraded_and_purged():
    with Network() as network:
        machines = three_members(network)
        first = machines[0]
        assert first.run("kvctl --endpoints 127.0.0.1:2379 get greeting", check=False) is None, "no login"
        encrypt(machines)
        restore(machines)

        machines[2].power_off()
        old_members = first.run("kvctl member list")
        machines[2] = network.machine("host3")
        install(machines[2])
        machines[2].run(commands("Replace a machine")[0])
        await_three_voters(first)
        assert first.run("kvctl member list") != old_members

        upgrade(machines, next_release(network.folder))
        assert value(first, "greeting") == "hello"
        back_up(machines)
        for machine in machines:
            assert "stays in /var/lib/kvd" in machine.run(commands("Remove")[0])
            machine.run("test -e /var/lib/kvd/identity; ! pgrep -x kvd")


def encrypt(machines):
    certificate, settings, context = commands("Encrypt the connections of clients")
    machines[0].run(certificate)
    for machine in machines:
        machine.run(settings)
    for machine in machines:
        assert not re.search("(?i)warning", machine.repeat(context))


def restore(machines):
    save, stop, restore, start = commands("Restore a backup")
    machines[1].run(save + "kvctl put greeting later")
    for machine in machines:
        machine.run(stop)
    machines[1].run(restore)
    for machine in machines:
        machine.run(start)
    await_three_voters(machines[0])
    assert value(machines[0], "greeting") == "hello"


def back_up(machines):
    key, settings = commands("Back up continuously")
    machines[0].run(key)
    for machine in machines:
        machine.run(settings)
    machines[0].repeat("kvctl status | grep 'Backup: restorable' | grep -v 'not encrypted'")


def upgrade(machines, package):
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
    machines[0].repeat("kvctl status -w json | grep 'in_progress.: *false'")


def test_a_member_that_has_data_prints_how_to_bring_it_into_the_cluster():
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
        save, aside, restore, _ = re.findall(
            r"^ +((?:kvctl|mkdir) .*)", machines[1].run("journalctl -u kvd -o cat"), re.M
        )
        machines[1].run(f"""sed -i.new -E '/^(join|peer-secret-file|auth-root-password-file):/d' /etc/kvd/kvd.yaml
                systemctl start kvd; {save}; systemctl stop kvd; {aside}; {restore}
                mv /etc/kvd/kvd.yaml.new /etc/kvd/kvd.yaml; systemctl start kvd""")
        machines[0].repeat(context)
        await_three_voters(machines[0])
        assert value(machines[0], "early") == "bird"


def test_kvd_takes_over_from_debians_etcd():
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
            assert "kvd is not started" in install(machine)
            assert machine.run("systemctl is-enabled kvd || systemctl is-active kvd", check=False) is None

        secret, save, switch = commands("Take over from etcd")
        machines[0].run(secret + save)
        for machine in machines:
            machine.run(switch)
        await_three_voters(machines[0])
        for machine in machines:
            machine.power_off()
        for machine in machines:
            machine.boot()
        assert len(status(machines[2])["members"]) == 3
        assert "first" in machines[2].repeat(f"etcdctl get moved --rev {int(revision) - 1}")
        assert value(machines[2], "moved") == "second"
