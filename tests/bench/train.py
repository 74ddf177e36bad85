"""Records server/kvd.profdata, the profile that guides the optimization of the release build.

It builds an instrumented kvd and runs typical loads on it. The next release build uses the new profile.
"""

import pathlib
import subprocess
import sys
import tempfile

from kvdtest.environment import BIN, ROOT, clean_environment
from kvdtest.releases import await_raised
from servers import Servers, fill

PROFILE = ROOT / "server/kvd.profdata"
MANY, ONE = "--conns=50 --streams=10", "--conns=1 --streams=1"
LOADS = [  # The arguments of kvbench. Code that they don't run is optimized as if there were no profile.
    f"put {MANY} --total=60000",
    f"put {MANY} --total=30000 --native",
    f"put {MANY} --total=20000 --native --sessions=500",
    f"put {MANY} --total=3000 --value-bytes=10000 --key-space=1000",
    f"range {MANY} --total=100000",
    f"range {MANY} --total=60000 --native",
    f"range {MANY} --total=20000 --serializable",
    "txn --conns=10 --streams=10 --total=20000 --value-bytes=500 --watchers=1 --watched=all",
    "range --conns=4 --total=1000 --from-random-key --limit=100",
    "range --conns=4 --total=100 --from-random-key --limit=1000 --keys-only",
    f"put {ONE} --total=1000",
    f"range {ONE} --total=3000",
    f"lease-keepalive {ONE} --total=2000",
    f"lease-grant {MANY} --total=5000 --ttl=2",
]


class RecordedServers(Servers):
    """Each member writes its counts into `counts` when it stops."""

    def __init__(self, counts: pathlib.Path, production: bool) -> None:
        self.counts = counts
        super().__init__("kvd", BIN / "kvd", 3, None, production=production)

    def command(self, number: int) -> list[str]:
        return ["env", f"LLVM_PROFILE_FILE={self.counts}/%p.profraw", *super().command(number)]


def train(counts: pathlib.Path, production: bool) -> None:
    with RecordedServers(counts, production) as servers:
        servers.await_serving()
        await_raised(servers)
        fill(servers, 100_000)
        for load in LOADS:
            result = servers.bench(*load.split())
            if set(result["answers"]) != {"0"}:
                sys.exit(f"kvbench {load} got errors: {result['answers']}")
        for process in servers.processes:
            process.terminate()
        for process in servers.processes:
            process.wait()


def main() -> None:
    subprocess.run(["cmake", "--preset=release", "-DKVD_PGO=record"], cwd=ROOT, check=True)
    subprocess.run(["cmake", "--build", "--preset=release", "--target=kvd"], cwd=ROOT, check=True)
    clean_environment()
    with tempfile.TemporaryDirectory() as folder:
        counts = pathlib.Path(folder)
        for production in (False, True):
            train(counts, production)
        subprocess.run(["llvm-profdata-19", "merge", "--sparse", "-o", PROFILE, *counts.iterdir()], check=True)
    print(f"wrote {PROFILE}")


if __name__ == "__main__":
    main()
