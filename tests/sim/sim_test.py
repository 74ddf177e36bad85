"""Runs the simulation, which is the program kvsim in KVD_BIN.

The seeds begin at 1, or at KVD_FIRST_SEED. KVD_SIM_SEEDS sets their number; each of MODES runs a third,
--sick an eighth, and the test of determinism a fifth. From 1000 seeds on, a few long runs without faults follow.
"""

import os
import re
import subprocess

import pytest

from kvdtest.environment import BIN, ROOT
from kvdtest.source import marks

KVSIM = BIN / "kvsim"
FIRST = int(os.environ.get("KVD_FIRST_SEED", 1))
SEEDS = int(os.environ.get("KVD_SIM_SEEDS", 150))
# Each mode has marks that only it reaches.
MODES = {"pods": "lone_voter.", "backups": "backup.", "recovery": "recovery.", "repair": "repair."}


def kvsim(*arguments, mode=None, program=KVSIM):
    command = [str(program), *([f"--{mode}"] if mode else [])]
    # The simulation leaves the processor to the tests of real processes, which have timeouts.
    result = subprocess.run(["nice", "-n", "5", *command, *arguments], cwd=ROOT, capture_output=True, text=True)
    if result.returncode != 0:
        print(result.stdout[-20000:] + result.stderr[-4000:])
        failed = re.search(r"^seed (\d+) FAILED", result.stdout, re.M)
        pytest.fail(f"replay it with {' '.join(command)} --seed {failed[1] if failed else 'N'}")
    return result.stdout


def seeds(count, first=FIRST):
    return f"--seeds={first}..{first + count - 1}"


def digest(*arguments, **options):
    return re.search(r"digest ([0-9a-f]{16})", kvsim(*arguments, **options))[1]


def reached_marks(*arguments, **options):
    return set(re.findall(r"^mark (\S+) \d+$", kvsim(*arguments, "--marks", **options), re.M))


def still_missing(missing, first, mode=None):
    """Only one seed in a hundred reaches the rarest marks, so this tries further seeds, from `first` on."""
    for batch in range(first, first + 500, 25):
        if missing:
            missing = missing - reached_marks(seeds(25, batch), mode=mode)
    return missing


def marks_in(program):
    content = program.read_bytes()
    return {name for name in (*marks(), "HitCoveragePoint") if name.encode() in content}


@pytest.mark.sim
def test_random_runs_pass_and_reach_every_mark():
    wanted = {name for name in marks() if not name.startswith(tuple(MODES.values()))}
    missing = wanted - reached_marks(seeds(SEEDS))
    assert not still_missing(missing, FIRST + SEEDS)
    if SEEDS >= 1000:
        print(kvsim("--calm", seeds(8, first=1)))


@pytest.mark.sim
@pytest.mark.parametrize("mode", MODES)
def test_random_runs_of_a_mode_pass_and_reach_its_marks(mode):
    wanted = {name for name in marks() if name.startswith(MODES[mode])}
    missing = wanted - reached_marks(seeds(SEEDS // 3), mode=mode)
    assert not still_missing(missing, FIRST + SEEDS // 3, mode)


@pytest.mark.sim
def test_clients_do_not_notice_one_sick_member():
    kvsim(seeds(SEEDS // 8), mode="sick")


@pytest.mark.sim
@pytest.mark.parametrize("mode", [pytest.param(None, id="default"), *MODES])
def test_seeds_that_once_failed(mode):
    """Each seed runs twice, because some had failed by not being deterministic."""
    file = f"tests/sim/{mode}_regressions.txt" if mode else "tests/sim/regressions.txt"
    assert digest("--list", file, mode=mode) == digest("--list", file, mode=mode)


@pytest.mark.sim
def test_a_seed_determines_its_run():
    assert digest(seeds(SEEDS // 5)) == digest(seeds(SEEDS // 5), "--workers=1")


@pytest.mark.long
@pytest.mark.conda
def test_both_compilers_give_the_same_runs():
    assert digest(seeds(100)) == digest(seeds(100), program=ROOT / "build/conda/bin/kvsim")


@pytest.mark.sim
def test_the_search_for_marks_finds_one_in_kvsim():
    assert "raft.majority_holds_an_old_term" in marks_in(KVSIM)


@pytest.mark.long
@pytest.mark.optimized
@pytest.mark.parametrize("program", ["kvd", "kvctl"])
def test_the_shipped_programs_have_no_marks(program):
    assert not marks_in(BIN / program)
