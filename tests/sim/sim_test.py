"""Runs the simulation as a test. Needs kvsim in build/test/bin, and kvd and kvctl in build/release/bin.

    python3 tests/sim/sim_test.py              regressions.txt, 300 seeds, determinism, marks
    python3 tests/sim/sim_test.py --pods       pods_regressions.txt, 100 seeds of `kvsim --pods`
    python3 tests/sim/sim_test.py --backups    the same for `kvsim --backups`
    python3 tests/sim/sim_test.py --recovery   the same for `kvsim --recovery`
    python3 tests/sim/sim_test.py --repair     the same for `kvsim --repair`
    python3 tests/sim/sim_test.py --compilers  100 seeds give the same digest with build/gcc/bin/kvsim

The seeds begin at 1, or at KVD_FIRST_SEED. KVD_SIM_SEEDS sets their number; the other modes run a third.
From 1000 seeds on, a few long runs without faults follow.
"""

import os
import pathlib
import re
import subprocess
import sys
import time

from source import names

BINARY = pathlib.Path("build/test/bin/kvsim")
OTHER_BINARY = pathlib.Path("build/gcc/bin/kvsim")  # Another compiler.
SEEDS = int(os.environ.get("KVD_SIM_SEEDS", 300))
HITS_WANTED_FROM = 300  # With fewer seeds, rare marks may be missed by chance.
# Each mode has marks that only it reaches.
MODES = {"--pods": "lone_voter.", "--backups": "backup.", "--recovery": "recovery.", "--repair": "repair."}


def run(*arguments, binary=BINARY, check=True):
    result = subprocess.run([binary, *map(str, arguments)], capture_output=True, text=True)
    if check and result.returncode != 0:
        print(result.stdout[-20000:] + result.stderr[-4000:])
        failed = re.findall(r"^seed (\d+) FAILED", result.stdout, re.M)
        mode = "".join(f" {mode}" for mode in MODES if mode in arguments)
        sys.exit(f"sim: failed; replay with {binary}{mode} --seed {failed[0] if failed else 'N'}")
    return result.stdout


def digest_of(output):
    return re.search(r"digest ([0-9a-f]{16})", output).group(1)


def check_marks(output, wanted):
    hit = dict(re.findall(r"^mark (\S+) (\d+)$", output, re.M))
    missing = sorted(wanted - hit.keys())
    if missing:
        sys.exit("sim: these marks were never reached: " + " ".join(missing))
    print(f"sim: {len(wanted)} marks, all reached; the rarest:",
          ", ".join(f"{name} {hit[name]}" for name in sorted(wanted, key=lambda n: int(hit[n]))[:5]))


def check_regressions(file, *mode):
    """Runs the seeds that once failed. Each runs twice, because some had failed by not being deterministic."""
    one, two = (run(*mode, "--list", f"tests/sim/{file}") for _ in range(2))
    print("sim: regressions:", one.strip())
    if digest_of(one) != digest_of(two):
        sys.exit(f"sim: not deterministic: two runs of {file} gave different digests")


def check_determinism(first):
    seeds = f"{first}..{first + 99}"
    one = digest_of(run("--seeds", seeds))
    two = digest_of(run("--seeds", seeds, "--workers", 1))
    if one != two:
        sys.exit(f"sim: not deterministic: seeds {seeds} gave digests {one} and {two}")
    print(f"sim: 100 seeds twice: digest {one}", flush=True)


def check_other_compiler(first):
    seeds = f"{first}..{first + 99}"
    one, other = (digest_of(run("--seeds", seeds, binary=binary)) for binary in (BINARY, OTHER_BINARY))
    if one != other:
        sys.exit(f"sim: not deterministic: seeds {seeds} gave digest {one} with clang, {other} with g++")
    print(f"sim: 100 seeds with g++ and with clang: digest {one}")


def check_product():
    """Checks that the shipped programs contain no marks and no mutants."""
    for name in ("kvd", "kvctl"):
        path = pathlib.Path("build/release/bin") / name
        text = path.read_bytes()
        for each in sorted(names("MARK") | names("MUTANT")):
            if each.encode() in text:
                sys.exit(f"sim: {path} contains {each}")
        if b"the_mutant" in text or b"HitMark" in text:
            sys.exit(f"sim: {path} contains code for marks or mutants")
    # Checks the check itself: kvsim does contain them.
    if b"raft.commit_of_an_old_term" not in BINARY.read_bytes():
        sys.exit("sim: found no mutant in kvsim, so this check does not work")


def explore(mode, first):
    check_regressions(f"{mode[2:]}_regressions.txt", mode)
    count = SEEDS // 3
    output = run(mode, "--seeds", f"{first}..{first + count - 1}", "--marks")
    print(f"sim: {mode[2:]}, seeds {first}..{first + count - 1}:", output.splitlines()[0])
    check_marks(output, {name for name in names("MARK") if name.startswith(MODES[mode])})


def main():
    first = int(os.environ.get("KVD_FIRST_SEED", 1))
    for mode in MODES:
        if mode in sys.argv:
            return explore(mode, first)
    if "--compilers" in sys.argv:
        return check_other_compiler(first)
    begun = time.monotonic()
    count = SEEDS
    check_product()
    check_regressions("regressions.txt")
    check_determinism(first)
    output = run("--seeds", f"{first}..{first + count - 1}", "--marks")
    print(f"sim: seeds {first}..{first + count - 1}:", output.splitlines()[0])
    if count >= HITS_WANTED_FROM:
        wanted = {name for name in names("MARK") if not name.startswith(tuple(MODES.values()))}
        # Only one seed in a hundred reaches the rarest marks, so these seeds may miss one by chance.
        for more in range(first + count, first + count + HITS_WANTED_FROM, 50):
            if all(f"mark {name} " in output for name in wanted):
                break
            output += run("--seeds", f"{more}..{more + 49}", "--marks")
        check_marks(output, wanted)
    if count >= 1000:
        print("sim: speed:", run("--calm", "--seeds", "1..8").strip())
    print(f"sim: {time.monotonic() - begun:.0f} s")


main()
