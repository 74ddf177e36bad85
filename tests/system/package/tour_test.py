"""Follows docs/operate/install.md and docs/operate/upgrade.md on three bare machines, with the commands as they are printed."""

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
        anonymous = "kvctl --endpoints https://127.0.0.1:2379 --cacert /etc/kvd/ca.crt get greeting || true"
        for machine in machines:
            assert "user name is empty" in machine.run(anonymous)
            assert set(machine.run("stat -c %U:%G:%a /etc/kvd/*.{key,secret,password}").split()) == {"root:kvd:640"}
        renew(machines)
        restore(machines)

        machines[2].power_off()
        old_members = first.run("kvctl member list")
        machines[2] = network.machine("host3")
        install(machines[2])
        first.run(commands("Replace a machine")[0])
        await_three_voters(first)
        assert first.run("kvctl member list") != old_members

        upgrade(machines, next_release(network.folder))
        assert value(first, "greeting") == "hello"
        back_up(machines)
        for machine in machines:
            assert "left in /var/lib/kvd" in machine.run(commands("Uninstall")[0])
            machine.run("test -e /var/lib/kvd/identity; ! pgrep -x kvd")


def renew(machines):
    machines[0].run(commands("Renew certificates", "docs/operate/security.md")[0])
    for machine in machines:
        machines[0].repeat(f"""openssl s_client -connect {machine.name}:2379 </dev/null >shown
            openssl x509 <shown | cmp - kvd-cluster/hosts/{machine.name}/server.crt""")
    for machine in machines:
        assert not re.search("(?i)warning", machine.repeat("kvctl status"))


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
    machines[0].run(commands("Back up continuously")[0])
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
        start, use, _ = commands("Three machines")
        for machine in machines:
            install(machine)
        machines[1].run("kvctl put early bird; cp /etc/kvd/kvd.yaml old.yaml")
        machines[0].run(start)
        machines[1].repeat("systemctl is-failed kvd")
        save, aside, restore, _ = re.findall(
            r"^ +((?:kvctl|mkdir) .*)", machines[1].run("journalctl -u kvd -o cat"), re.M
        )
        machines[1].run(f"""mv /etc/kvd/kvd.yaml /etc/kvd/kvd.yaml.new; cp old.yaml /etc/kvd/kvd.yaml
                systemctl start kvd; {save}; systemctl stop kvd; {aside}; {restore}
                mv /etc/kvd/kvd.yaml.new /etc/kvd/kvd.yaml; systemctl start kvd""")
        machines[0].repeat(use)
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
            assert "Not starting kvd" in install(machine)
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
