"""Six hosts in two sites, for tests with the marker `namespaces`.

Each host has its own name, network, processes, /etc/kvd and /var/lib, so a page's commands run without changes. The
test's own namespace is the operator's machine in the west site. Small scripts stand in for ssh, scp and systemctl.
"""

import os
import subprocess

from kvdtest.environment import BIN, KVD, TIMEOUT, TOLERATE_SLOW_MEMBERS
from kvdtest.slow_link import Router

EAST, WEST = ("east1", "east2", "east3"), ("west1", "west2", "west3")
ADDRESSES = {name: f"10.0.0.{number}" for number, name in enumerate((*EAST, *WEST, "operator"), 1)}
ROUND_TRIP = 0.080

SCRIPTS = {
    "ssh": """
        ns=/proc/$(cat $HOSTS/${1#root@}/pid)/ns; shift
        exec nsenter --net=$ns/net --mount=$ns/mnt --uts=$ns/uts --pid=$ns/pid_for_children sh -c "$*"
    """,
    "scp": """
        target=${*: -1}; target=${target#root@}
        cp "${@:1:$#-1}" $HOSTS/${target/:/}
    """,
    # Follows the packaged unit: Type=notify, Restart=on-failure, RestartSec=5 and RestartPreventExitStatus=2.
    "systemctl": """
        cd $HOSTS/$HOSTNAME
        if [[ $1 != start ]] && ! flock -n lock true; then
          [[ $1 == kill ]] && signal=KILL || signal=TERM
          kill -$signal -- -$(cat group); flock lock true
        fi
        [[ $1 == *start ]] || exit 0
        exec 9>lock
        if flock -n 9; then
          service='until kvd --config-file=/etc/kvd/kvd.yaml || [ $? = 2 ]; do sleep 5; done'
          setsid sh -c "$service" >>log 2>&1 </dev/null &
          echo $! >group
        fi
        exec 9>&-
        [[ $2 == --no-block ]] && exit 0
        until curl -sfo /dev/null http://127.0.0.1:2381/readyz; do sleep 0.1; done
    """,
}
BOOT = """
    hostname $0; cd $HOSTS/$0
    mount -t overlay overlay -o lowerdir=etc:/etc /etc
    mount --bind etc/kvd /etc/kvd; mount --bind lib /var/lib
    echo up; exec cat
"""


class Sites:
    """The hosts end with `stack`. `unreachable` holds pairs of groups of hosts, between which all packets are dropped."""

    def __init__(self, stack, folder):
        self.folder, self.unreachable = folder, []
        (folder / "bin").mkdir()
        for name, script in SCRIPTS.items():
            (folder / "bin" / name).write_text(f"#!/bin/bash{script}")
            (folder / "bin" / name).chmod(0o755)
        (folder / "bin/kvd").symlink_to(KVD)
        (folder / "bin/kvctl").symlink_to(BIN / "kvctl")
        os.environ.update(
            TOLERATE_SLOW_MEMBERS,
            PATH=f"{folder}/bin:{os.environ['PATH']}",
            HOSTS=str(folder),
            HOME=str(folder),
            XDG_CONFIG_HOME=str(folder),
            KVD_BUSY_POLL="false",
            no_proxy="*",
        )
        names = "127.0.0.1 localhost\n" + "".join(f"{address} {name}\n" for name, address in ADDRESSES.items())
        (folder / "hosts").write_text(names)
        Router(ADDRESSES, self.delay)
        for name, address in ADDRESSES.items():
            connect = f"ip link set lo up; ip address add {address}/24 dev {name}; ip link set {name} up"
            if name == "operator":
                self.run(f"mount --bind hosts /etc/hosts; {connect}")
                continue
            for directory in "etc/kvd", "lib/kvd":
                (folder / name / directory).mkdir(0o700, parents=True)
            (folder / name / "etc/hosts").write_text(names)
            (folder / name / "log").touch()
            # Closing its input ends the host's first process, and with it all the others.
            namespaces = ["unshare", "--net", "--uts", "--pid", "--mount-proc", "--kill-child"]
            host = stack.enter_context(
                subprocess.Popen([*namespaces, "sh", "-ec", BOOT, name], stdin=subprocess.PIPE, stdout=subprocess.PIPE)
            )
            assert host.stdout.readline(), f"{name} did not boot"
            (folder / name / "pid").write_text(str(host.pid))
            self.run(f"ip link set {name} netns {host.pid}; ssh {name} '{connect}'")

    def delay(self, source, target):
        for one, other in self.unreachable:
            if (source in one and target in other) or (source in other and target in one):
                return None
        return ROUND_TRIP / 2 if (source in EAST) != (target in EAST) else 0.0

    def attempt(self, commands):
        """Runs shell commands on the operator's machine, and stops at the first one that fails."""
        return subprocess.run(
            ["bash", "-ec", commands],
            cwd=self.folder,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=3 * TIMEOUT,
        )

    def run(self, commands):
        result = self.attempt(commands)
        assert result.returncode == 0, f"{commands}\n{result.stdout}{result.stderr}"
        return result.stdout

    def log(self, host):
        return (self.folder / host / "log").read_text(errors="replace")

    def cut_off_east(self):
        self.unreachable = [(EAST, (*WEST, "operator"))]

    def power_off_east(self):
        """Drops all packets first, so that the west site doesn't see the connections close."""
        self.unreachable = [(EAST, ADDRESSES)]
        for host in EAST:
            self.run(f"ssh {host} systemctl kill kvd")

    def power_on_east(self):
        """kvd starts at boot, with whatever data it had."""
        self.unreachable = []
        for host in EAST:
            self.run(f"ssh {host} systemctl start --no-block kvd")
