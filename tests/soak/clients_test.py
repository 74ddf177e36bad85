"""Compares the C++ client (kvctl) with etcd's Go client (etcdctl) under each fault of the soak, and a restore."""

import contextlib
import itertools
import os
import random
import shutil
import subprocess

import pytest

from kvdtest.backups import restore
from kvdtest.cluster import await_condition
from kvdtest.environment import BIN
from kvdtest.load import Load
from kvdtest.programs import require_program
from soak.machines import SoakCluster
from soak.nemesis import KINDS, Nemesis

pytestmark = [pytest.mark.long, pytest.mark.soak, pytest.mark.needs("ip"), pytest.mark.usefixtures("s3_credentials")]

SEED = int(os.environ.get("KVD_SEED") or random.randrange(1 << 30))
TTL = 12


class Clients:
    """Processes of one program: a writer, and for each order of the endpoints a watch and the holder of a lease."""

    def __init__(self, stack, cluster, program, prefix):
        self.cluster, self.prefix, self.holders, self.watches = cluster, prefix, {}, {}
        endpoints = [f"https://{member.endpoint}" for member in cluster.members]

        def command(first, *words):
            login = [f"--cacert={cluster.ca.cert}", f"--user={os.environ['KVCTL_USER']}"]
            return [program, *login, "--endpoints=" + ",".join(endpoints[first:] + endpoints[:first]), *words]

        def start(name, *arguments):
            path = cluster.folder / f"{prefix}-{name}"
            output = stack.enter_context(open(path, "w"))
            process = stack.enter_context(subprocess.Popen(command(*arguments), stdout=output, stderr=output))
            stack.callback(process.kill)
            return path, process

        def put(number):
            words = command(number % len(endpoints), "put", prefix, f"<{number}>")
            return subprocess.run(words, capture_output=True).returncode == 0

        for first in range(len(endpoints)):
            lease = cluster.kvctl("lease", "grant", str(TTL)).stdout.split()[1]
            self.holders[lease] = start(lease, first, "lease", "keep-alive", lease)[1]
            self.watches.update([start(first, first, "watch", prefix)])
        await_condition("the watches", lambda: put(0) and all("<0>" in path.read_text() for path in self.watches))
        self.load = stack.enter_context(Load(put, pause=0.5))

    def outcome(self):
        """The leases that live, the watches that have all events or report their end, and the failed puts."""
        written = [f"<{number}>" for number in self.load.finish()]

        def watches():
            complete = [all(value in path.read_text() for value in written) for path in self.watches]
            ended = [not whole and bool(watch.poll()) for whole, watch in zip(complete, self.watches.values())]
            return sum(complete), sum(ended)

        with contextlib.suppress(AssertionError):
            await_condition("all events", lambda: sum(watches()) == len(self.watches), timeout=20)
        living = self.cluster.kvctl("lease", "list").stdout
        leases = sum(lease in living and holder.poll() is None for lease, holder in self.holders.items())
        failed = next(self.load.numbers) - 1 - len(written)
        return dict(zip(("leases", "watches", "ended watches", "failed puts"), (leases, *watches(), failed)))


def restore_all(cluster):
    cluster.kvctl("snapshot", "save", str(cluster.folder / "saved.db"))
    for member in cluster.members:
        member.kill()
        shutil.rmtree(member.data_dir)
    assert restore(cluster.folder / "saved.db", cluster.members[0].data_dir).returncode == 0
    for member in cluster.members:
        member.start()


@pytest.mark.namespaces
@pytest.mark.timeout(3600)
def test_the_cpp_client_keeps_what_the_go_client_keeps(capsys):
    programs, worse = {"cpp": BIN / "kvctl", "go": require_program("etcdctl", "3.7")}, []
    print(f"KVD_SEED={SEED}")
    with SoakCluster() as cluster:
        nemesis = Nemesis(cluster.start(), SEED, 0)
        for kind in itertools.chain(KINDS, ["restore"]):
            with contextlib.ExitStack() as stack:
                both = [Clients(stack, cluster, program, f"{kind}-{name}") for name, program in programs.items()]
                restore_all(cluster) if kind == "restore" else getattr(nemesis, kind)(random.Random(f"{SEED} {kind}"))
                cluster.await_healthy()
                both[0].load.await_more(2 * TTL)  # A lease that is no longer renewed expires meanwhile.
                cpp, go = (clients.outcome() for clients in both)
            with capsys.disabled():
                print(f"{kind}: C++ {cpp}, Go {go}", flush=True)
            # A restore compacts the history, so a watch must end with an error.
            if cpp["leases"] < go["leases"] or cpp["ended watches" if kind == "restore" else "watches"] < len(
                cluster.members
            ):
                worse.append(kind)
        assert not worse
