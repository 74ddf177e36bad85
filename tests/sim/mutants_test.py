"""Mutation testing: puts known bugs back, one at a time, and checks that some test fails.

    pytest -m mutants            every mutant; takes about half an hour on two cores
    pytest -m mutants -k NAME    only this mutant

A mutant is a MUTANT("name") in the product's code (base/mark.h). It is active only in builds for
the simulation, when --mutant or KVD_MUTANT names it. Prints a table of the mutants and the tests
that detect them. Needs kvsim and the unit tests in KVD_BIN.
"""

import os
import re
import resource
import subprocess
import sys
import textwrap

import pytest

from kvdtest.environment import BIN, ROOT
from kvdtest.source import names

pytestmark = [pytest.mark.long, pytest.mark.mutants]


SEEDS = 6000

# A simulated scenario was written for each of these bugs. No other test may take its place.
OF_SCENARIOS = {
    "acknowledged.by_two_leaders",
    "lease.unapplied_entries_are_ignored",
    "peers.empty_appends_overtake",
    "raft.answered_heartbeat_forgotten",
    "raft.early_election_ends_silence",
    "raft.early_election_without_pre_vote",
    "raft.lease_before_own_commit",
    "raft.lease_during_a_transfer",
    "raft.lease_not_announced",
    "raft.lease_since_the_answer",
    "raft.read_round_used_again",
    "raft.silent_by_own_setting",
    "raft.vote_right_after_a_restart",
    "raft.window_overflows_the_outbox",
    "repair.damage_is_forgotten",
    "repair.two_give_up_their_ids",
    "replica.lease_by_own_timeout",
    "replica.lease_counts_ticks",
    "replica.lease_too_long",
    "replica.lease_without_known_silence",
    "replica.only_the_leader_is_paced",
    "replica.restart_unnoticed",
}
# Random runs of kvsim rarely reach these bugs, so their DIRECTED_TESTS are tried first.
DIRECTED = {
    "acknowledged.unheeded",
    "kv.lease_owner_in_version_1",
    "kv.lease_share_ignores_the_batch",
    "lease.clocks_are_trusted",
    "mvcc.compaction_leaves_values",
    "mvcc.milestone_of_the_last_change",
    "node.old_address_comes_back",
    "raft.acknowledge_the_whole_log",
    "raft.apply_ahead_of_members",
    "raft.apply_ahead_of_the_reset",
    "raft.apply_ahead_of_the_term",
    "raft.commit_notice_for_another_log",
    "raft.commit_of_an_old_term",
    "raft.commit_past_the_append",
    "raft.early_commit_notice_forgotten",
    "raft.early_election_without_rank",
    "raft.lease_of_old_members",
    "raft.match_goes_back",
    "raft.new_term_overtakes_slow_vote",
    "raft.old_vote_replies_count",
    "raft.own_vote_before_durable",
    "raft.snapshot_forgets_outgoing",
    "raft.snapshot_over_longer_log",
    "raft.transfer_never_ends",
    "replica.forwarded_command_unchecked",
    "replica.forwarded_term_unchecked",
    "replica.ids_repeat",
    "replica.lagging_origin_gets_no_reply",
    "replica.old_leader_is_awaited",
    "replica.old_leader_repeats_all",
    "replica.origin_waits_for_leaders_apply",
    "replica.recover_by_index_alone",
    "replica.removal_not_verified",
    "replica.repeats_at_new_term",
    "replica.repeats_without_id",
    "replica.replies_crossed",
    "replica.snapshot_hides_all",
    "replica.snapshot_hides_nothing",
    "replica.unknown_forward_is_repeated",
    "storage.conversion_leaves_etcd_a_gap",
}

# A test is a program in BIN, and optionally some of its files. It may also be a file for pytest.
SCENARIOS = "sim_test scenario_test lease_reads_test failover_test locks_test repair_test"
# kvsim founds its clusters from a list and without faults. So it rarely reaches any bug of these
# areas, and their own tests are tried first.
EXPLORED_APART = {
    "library": ["tests/system/compat/cpp_library_test.py"],
    "budget": ["client_memory_test"],
    "db": ["kv_test long_keys_test deleted_keys_test"],
    "declared": ["sim_test declared_users_test"],
    "events": ["monitor_test event_log_test"],
    "force": ["cluster_test"],
    "forming": ["cluster_test"],
    "founding": ["cluster_test", "founding_explore_test"],
    "join": ["reconciler_test"],
    "leadership": ["replica_test leader_policy_test vitals_exchange_test"],
    "lone_voter": ["cluster_test"],
    "permit": ["reconciler_test", "kv_test maintenance_test"],
    "rights": ["kv_test permissions_test", "sim_test users_test"],
    "reconciler": ["reconciler_test"],
    "usage": ["kv_test quota_test", "sim_test quota_use_test"],
}
# The tests for the bugs in DIRECTED.
DIRECTED_TESTS = {
    "acknowledged": [SCENARIOS],
    "kv": ["kv_test"],
    "lease": [SCENARIOS],
    "mvcc": ["kv_test"],
    "node": [SCENARIOS],
    "raft": ["raft_test", SCENARIOS, "raft_explore_test"],
    "replica": ["replica_test", SCENARIOS],
    "storage": ["storage_crash_test conversion_crash_test"],
}


def children_seconds():
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def kill(name):
    """Returns the number of seeds that kvsim needed (or ""), CPU seconds, and the failure or the
    test that failed. None: no test detects the mutant."""
    before = children_seconds()
    area = name.partition(".")[0]
    if name in OF_SCENARIOS:
        killed = by_tests(name, [SCENARIOS])
    elif name in DIRECTED or area in EXPLORED_APART:
        killed = by_tests(name, (EXPLORED_APART | DIRECTED_TESTS)[area]) or by_simulation(name)
    else:
        killed = by_simulation(name) or by_tests(name, DIRECTED_TESTS.get(area, []))
    return killed and (killed[0], children_seconds() - before, killed[1])


def by_simulation(name):
    mode = {"backup": ["--backups"], "recovery": ["--recovery"], "repair": ["--repair"]}.get(name.partition(".")[0], [])
    result = subprocess.run(
        [BIN / "kvsim", *mode, "--mutant", name, "--seeds", f"0..{SEEDS}", "--failures", "1"],
        cwd=ROOT,
        capture_output=True,
        text=True,
    )
    if result.returncode == 0:
        return None
    seeds = re.search(r"^(\d+) seeds,", result.stdout, re.M)
    said = re.search(r"^seed \d+ FAILED.*?check failed: (.*)$", result.stdout, re.M)
    return int(seeds.group(1)) + 1, in_short(said.group(1)) if said else "kvsim ends early"


def in_short(failure):
    failure = re.sub(r"^invariant violated: ", "", failure).replace("|", "/")
    failure = re.sub(r"\b[0-9a-f]{12,16}\b", "M", failure)  # A member's id.
    return textwrap.shorten(failure, 72, placeholder=" …")


def by_tests(name, tests):
    for test in tests:
        program, *files = test.split()
        only = [",".join(f"[#{file}]" for file in files)] if files else []
        catch2 = [BIN / program, "--abort", "--filenames-as-tags", *only]
        tried = subprocess.run(
            [sys.executable, "-m", "pytest", "-x", program] if program.endswith(".py") else catch2,
            cwd=ROOT,
            capture_output=True,
            text=True,
            env={**os.environ, "KVD_MUTANT": name},
        )
        if "No test cases matched" in tried.stdout:
            pytest.fail(f"no such test: {test}")
        if tried.returncode != 0:
            return "", f"`{program}`"
    return None


@pytest.mark.parametrize("name", sorted(names("MUTANT")))
def test_the_mutant_is_detected(name, record_property):
    killed = kill(name)
    assert killed, f"neither {SEEDS} seeds nor a test detect it"
    seeds, seconds, failure = killed
    record_property("result", f"| `{name}` | {seeds} | {seconds:.1f} | {failure} |")
