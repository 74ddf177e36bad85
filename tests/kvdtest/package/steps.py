"""Steps of docs/operate/install.md that several tests take."""

import json

from kvdtest.package.machines import DEB, HOSTS
from kvdtest.printed import blocks


def commands(heading, page="docs/operate/install.md"):
    """The code blocks of a section, for the architecture of this machine."""
    architecture = DEB.stem.split("_")[-1]
    return [block.replace("amd64", architecture) for block in blocks(page, heading)]


def install(machine):
    return machine.run(commands("One machine")[0])


def await_three_voters(machine):
    machine.repeat("""kvctl endpoint health --cluster 2>&1 | grep -c 'is healthy' | grep -x 3
        kvctl member list | grep -c ', started, .*, false$' | grep -x 3""")


def three_members(network):
    """Installs the package on three new machines, and makes them one cluster. The first has the folder of `kvctl init`."""
    machines = [network.machine(host) for host in HOSTS]
    start, use, context = commands("Three machines")
    for machine in machines:
        install(machine)
    machines[0].run(start)
    machines[0].repeat(use)
    for host, machine in zip(HOSTS[1:], machines[1:]):
        machines[0].run(f"scp -p kvd-cluster/root.password root@{host}:/root/kvd.password")
        machine.run(context)
    await_three_voters(machines[0])
    return machines


def value(machine, key):
    return machine.repeat(f"kvctl get {key} --print-value-only").strip()


def status(machine):
    return json.loads(machine.repeat("kvctl status -w json 2>/dev/null"))
