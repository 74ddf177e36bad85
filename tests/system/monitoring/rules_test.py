"""Unit tests of the alerts, with promtool.

Each case changes some series of a healthy cluster. It lists all alerts that fire at any time. Series have one
sample a minute, in promtool's notation: `1x4` is five times 1, `0+2x3` is 0 2 4 6, and `stale` ends a series.
"""

import re
import subprocess
import tempfile

import pytest
import yaml

from kvdtest.environment import ROOT
from kvdtest.prometheus import ALERTS, groups_of

pytestmark = [pytest.mark.needs("promtool"), pytest.mark.no_sanitizers]


RULES = {rule["alert"]: rule for group in groups_of(ALERTS) for rule in group["rules"]}
MINUTES = 80
PUT = 'grpc_service="etcdserverpb.KV", grpc_method="Put", grpc_type="unary"'
LOCK = 'grpc_service="v3lockpb.Lock", grpc_method="Lock", grpc_type="unary"'
WATCH = 'grpc_service="etcdserverpb.Watch", grpc_method="Watch", grpc_type="bidi_stream"'
SIZE = "etcd_mvcc_db_total_size_in_bytes"
SYNC = "etcd_disk_wal_fsync_duration_seconds"
APPLY = "etcd_disk_backend_commit_duration_seconds"
ROUND_TRIP = "etcd_network_peer_round_trip_time_seconds"
HANDLING = "grpc_server_handling_seconds"
CHANGES = "etcd_server_leader_changes_seen_total"
DAYS = "kvd_tls_certificate_expiry_days"
LAG = "kvd_raft_follower_lag_entries"
FOR_GOOD = range(5, MINUTES + 1)


def series(name, values, labels="", member="a"):
    """A number stands for a constant series."""
    text = values if isinstance(values, str) else f"{values}x{MINUTES}"
    return {f'{name}{{job="kvd", instance="{member}", {labels}}}': text}


def rising(step, start=0):
    return f"{start}{step:+}x{MINUTES}"


def cluster(members="abc", unscraped="", **down):
    """The series of a cluster. `down` has the minutes in which a member is down. There is no series `up`, because
    a target may vanish."""

    def runs(member, minute):
        return minute not in down.get(member, ())

    minutes = range(MINUTES + 1)
    spare = [sum(runs(member, minute) for member in members) - (len(members) // 2 + 1) for minute in minutes]
    result = {}

    def add(member, name, values, labels=""):
        text = " ".join(str(int(values[minute])) if runs(member, minute) else "stale" for minute in minutes)
        result.update(series(name, text, labels, member))

    for member in set(members) - set(unscraped):
        add(member, "etcd_server_id", [1] * len(minutes), f'server_id="{member}"')
        add(member, "etcd_server_has_leader", [count >= 0 for count in spare])
        add(member, "kvd_cluster_voters", [len(members)] * len(minutes))
        add(member, "kvd_cluster_failure_tolerance", spare)
        for peer in set(members) - {member}:
            add(member, "etcd_network_active_peers", [runs(peer, minute) for minute in minutes], link(member, peer))
    return result


def link(member, peer):
    return f'Local="{member}", Remote="{peer}"'


def isolated_c():
    result = series("etcd_server_has_leader", 0, member="c") | series("kvd_cluster_failure_tolerance", -1, member="c")
    for other in "ab":
        result |= series("kvd_cluster_failure_tolerance", 0, member=other)
        result |= series("etcd_network_active_peers", 0, link(other, "c"), other)
        result |= series("etcd_network_active_peers", 0, link("c", other), "c")
    return result


def durations(name, slow, labels=""):
    """A histogram with 1000 durations a minute. `slow` of them take 1 to 2 seconds."""
    result = {}
    for bound, count in ("0.01", 1000 - slow), ("1", 1000 - slow), ("2", 1000), ("+Inf", 1000):
        result |= series(f"{name}_bucket", rising(count), f'le="{bound}", {labels}')
    return result


def requests(code, values, method=PUT):
    """Beside 100 successful requests a minute."""
    return series("grpc_server_handled_total", rising(100), f'grpc_code="OK", {method}') | series(
        "grpc_server_handled_total", values, f'grpc_code="{code}", {method}'
    )


def data(size, limit=1000):
    return series(SIZE, size) | series("etcd_server_quota_backend_bytes", limit)


def disk(free, used):
    return series("kvd_disk_free_bytes", free) | series("kvd_disk_used_bytes", used)


def unapplied(entries):
    return series("etcd_server_proposals_committed_total", rising(100, entries)) | series(
        "etcd_server_proposals_applied_total", rising(100)
    )


def backup(member="a", enabled=1, restorable=rising(60, 1), lag=20, interval=10, verified=rising(60), verify_every=300):
    """promtool's clock starts at 0, so only a short `verify_every` makes the time 0 old."""
    values = {
        "enabled": enabled,
        "restorable_timestamp_seconds": restorable,
        "lag_seconds": lag,
        "interval_seconds": interval,
        "verified_timestamp_seconds": verified,
        "verify_interval_seconds": verify_every,
    }
    return {
        key: text
        for name, value in values.items()
        for key, text in series(f"kvd_backup_{name}", value, member=member).items()
    }


OK = cluster()
BACKUP_ALERTS = "BackupBehind BackupMissing BackupNotVerified"
# Name, series, the alerts that fire, and the alerts whose silence the case is about.
CASES = [
    ("healthy", OK, "", "ClusterDown NoLeader MemberDown NoSpareVoter MetricsMissing"),
    ("a single member", cluster("a"), "", "NoSpareVoter"),
    ("a single member restarts", cluster("a", a=range(5, 7)), "", "ClusterDown"),
    (
        "a slow rolling restart",
        cluster(c=range(5, 9), b=range(9, 13), a=range(13, 17))
        | series(CHANGES, "9x4 10x3 11x3 12 stale _x2 1x60")
        | requests("Unavailable", "0x5 90x70"),
        "",
        "MemberDown NoSpareVoter LeaderChanges FailedRequests",
    ),
    ("a rolling restart of seven", cluster("abcdefg") | series(CHANGES, "9x4 10+1x6 1x60"), "", "LeaderChanges"),
    (
        "one of three is down",
        cluster(c=FOR_GOOD) | series(LAG, rising(1000), 'member="c"'),
        "MemberDown NoSpareVoter",
        "FollowerBehind MetricsMissing",
    ),
    ("one of three is isolated", OK | isolated_c(), "MemberDown NoSpareVoter", "NoLeader"),
    ("one of five is down", cluster("abcde", c=FOR_GOOD), "MemberDown", "NoSpareVoter"),
    ("two voters", cluster("ab"), "NoSpareVoter", ""),
    ("two of three are down", cluster(b=FOR_GOOD, c=FOR_GOOD), "MemberDown NoLeader", ""),
    ("a moment without a quorum", cluster(b=[5], c=[5]), "", "NoLeader"),
    ("all are down", cluster(a=FOR_GOOD, b=FOR_GOOD, c=FOR_GOOD), "ClusterDown", ""),
    ("a member is not scraped", cluster(unscraped="c"), "MetricsMissing", "MemberDown"),
    ("only etcd runs", {'etcd_server_has_leader{job="etcd"}': "1x80"}, "ClusterDown", ""),
    ("etcd has no leader", OK | {'etcd_server_has_leader{job="etcd"}': "0x80"}, "", "NoLeader"),
    ("an alarm", OK | series("kvd_alarm", 1, 'type="NOSPACE"'), "Alarm", ""),
    ("no alarm", OK | series("kvd_alarm", 0, 'type="NOSPACE"'), "", "Alarm"),
    ("the limit is three hours away", OK | data(rising(4)), "QuotaFullSoon", ""),
    ("the limit is five hours away", OK | data(rising(2, 240)), "", "QuotaFullSoon"),
    ("the data stays near the limit", OK | data(950), "QuotaFullSoon", ""),
    ("a new member receives the data", OK | data("0+100x5 500x75"), "", "QuotaFullSoon"),
    ("a prefix uses 80% of its quota", OK | series("kvd_quota_max_usage_ratio", 0.8), "PrefixNearQuota", ""),
    ("a prefix uses 79% of its quota", OK | series("kvd_quota_max_usage_ratio", 0.79), "", "PrefixNearQuota"),
    ("there is no limit", OK | data(rising(4), limit=0), "", "QuotaFullSoon"),
    ("kvd fills the disk", OK | disk(rising(-2, 1000), rising(2)), "DiskFullSoon", "DiskFull"),
    ("another program fills the disk", OK | disk(rising(-3, 900), 100), "DiskFullSoon", "DiskFull"),
    ("the disk fills slowly", OK | disk(rising(-1, 900), rising(1, 100)), "", "DiskFullSoon"),
    ("the disk stays nearly full", OK | disk(110, 100), "DiskFullSoon", "DiskFull"),
    ("the disk is full", OK | disk(90, 100), "DiskFullSoon DiskFull", ""),
    ("the disks reject writes", OK | series("kvd_disk_limit_exceeded", 1), "DiskLimitExceeded", "Alarm"),
    ("the disks reject writes briefly", OK | series("kvd_disk_limit_exceeded", "0x9 1 0x69"), "", "DiskLimitExceeded"),
    ("a member is mostly slow", OK | series("kvd_member_slow", "1 1 1 0 " * 20, 'cause="disk"'), "SlowMember", ""),
    ("a member is slow for a while", OK | series("kvd_member_slow", "0x9 1x2 0x67", 'cause="disk"'), "", "SlowMember"),
    ("slow syncs", OK | durations(SYNC, 20), "SlowSync", ""),
    ("few slow syncs", OK | durations(SYNC, 5), "", "SlowSync"),
    ("slow batches", OK | durations(APPLY, 20), "SlowApply", ""),
    ("few slow batches", OK | durations(APPLY, 5), "", "SlowApply"),
    ("slow round trips", OK | durations(ROUND_TRIP, 20, 'To="b"'), "SlowPeer", ""),
    ("few slow round trips", OK | durations(ROUND_TRIP, 5, 'To="b"'), "", "SlowPeer"),
    ("slow puts", OK | durations(HANDLING, 20, PUT), "SlowRequests", ""),
    ("few slow puts", OK | durations(HANDLING, 5, PUT), "", "SlowRequests"),
    (
        "locks wait and time out",
        OK | durations(HANDLING, 900, LOCK) | requests("DeadlineExceeded", rising(50), LOCK),
        "",
        "SlowRequests FailedRequests",
    ),
    ("puts fail", OK | requests("Unavailable", rising(10)), "FailedRequests", ""),
    ("few puts fail", OK | requests("Unavailable", rising(2)), "", "FailedRequests"),
    ("a client lacks a permission", OK | requests("PermissionDenied", rising(50)), "", "FailedRequests"),
    ("watches end", OK | requests("Unavailable", rising(50), WATCH), "", "FailedRequests"),
    ("an election every minute", OK | series(CHANGES, rising(1)), "LeaderChanges", ""),
    ("a follower does not acknowledge", OK | series(LAG, 6000, 'member="b"'), "FollowerBehind", ""),
    ("a member does not apply", OK | unapplied(6000), "FollowerBehind", ""),
    ("a follower catches up", OK | series(LAG, "90000x5 100x75", 'member="b"') | unapplied(100), "", "FollowerBehind"),
    ("a clock is ahead", OK | series("kvd_clock_skew_seconds", 420), "ClockSkew", ""),
    ("a clock is behind", OK | series("kvd_clock_skew_seconds", -2), "ClockSkew", ""),
    ("NTP corrects a clock", OK | series("kvd_clock_skew_seconds", "420x5 0.2x75"), "", "ClockSkew"),
    ("15 days left", OK | series(DAYS, 15, 'port="peer"'), "", "CertificateExpiresSoon"),
    ("2 days left", OK | series(DAYS, 2, 'port="peer"'), "CertificateExpiresSoon", "CertificateExpiresToday"),
    ("hours left", OK | series(DAYS, 0.5, 'port="peer"'), "CertificateExpiresSoon CertificateExpiresToday", ""),
    ("one audit line is lost", OK | series("kvd_audit_lines_lost_total", "0x5 1x75"), "AuditLinesLost", ""),
    ("audit lines were lost long ago", OK | series("kvd_audit_lines_lost_total", 7), "", "AuditLinesLost"),
    ("damage stays", OK | series("kvd_disk_corrupt", 1), "DiskDamaged", ""),
    (
        "damage is repaired",
        OK | series("kvd_disk_corrupt", "1x2 0x78") | series("kvd_disk_last_repair_timestamp_seconds", "0x2 150x78"),
        "DiskRepaired",
        "DiskDamaged",
    ),
    ("there never was a repair", OK | series("kvd_disk_last_repair_timestamp_seconds", 0), "", "DiskRepaired"),
    ("the backup is off", OK | backup("a", 0, 0, 0, 0, 0, 0), "", BACKUP_ALERTS),
    ("an idle cluster", OK | backup(restorable=1, lag=0), "", BACKUP_ALERTS),
    (
        "only the uploader reaches the store",
        OK
        | backup()
        | backup("b", restorable=1, lag=rising(60), verified=1)
        | backup("c", restorable=0, lag=rising(60), verified=0),
        "",
        BACKUP_ALERTS,
    ),
    (
        "uploads fail, and one member sees no writes",
        OK | backup(restorable=1, lag=rising(60)) | backup("b", restorable=1, lag=0),
        "BackupBehind",
        "",
    ),
    ("the store is away for five minutes", OK | backup(lag="0+60x5 10x75"), "", "BackupBehind"),
    ("hourly uploads", OK | backup(lag=7000, interval=3600), "", "BackupBehind"),
    ("there never was a backup", OK | backup(restorable=0, lag=rising(60), verified=0), "BackupMissing", ""),
    ("a slow first backup", OK | backup(restorable="0x20 1200+60x60", verified="0x50 3000+60x30"), "", BACKUP_ALERTS),
    ("the backup has a hole", OK | series("kvd_backup_has_gap", 1), "BackupHasHole", ""),
    ("a member fills a gap", OK | series("kvd_backup_has_gap", "1x10 0x70"), "", "BackupHasHole"),
    ("a copy uploads too", OK | series("kvd_backup_other_timelines", 1), "BackupForked", ""),
    ("a drill uploads too", OK | series("kvd_backup_other_clusters", 1), "BackupForked", ""),
    ("one timeline", OK | series("kvd_backup_other_timelines", 0), "", "BackupForked"),
    ("never verified", OK | backup(verified=0), "BackupNotVerified", ""),
    ("verified long ago", OK | backup(verified=-180_000, verify_every=86400), "BackupNotVerified", ""),
    ("verified yesterday", OK | backup(verified=-100_000, verify_every=86400), "", "BackupNotVerified"),
    ("verification is off", OK | backup(verified=0, verify_every=0), "", "BackupNotVerified"),
]


def names(words):
    return {f"Kvd{word}" for word in words.split()}


def promtool(*arguments):
    result = subprocess.run(["promtool", *arguments], capture_output=True, text=True)
    assert result.returncode == 0, result.stdout + result.stderr


def test_the_file_is_valid():
    promtool("check", "rules", ALERTS)


def test_the_expected_alerts_fire():
    fired = 'group by (alertname) (count_over_time(ALERTS{alertstate="firing", job="kvd"}[1d]))'
    tests = [
        {
            "interval": "1m",
            "input_series": [{"series": key, "values": values} for key, values in inputs.items()],
            "promql_expr_test": [
                {
                    "expr": f"{fired} # {case}",  # promtool prints the expression of a failed case.
                    "eval_time": f"{MINUTES}m",
                    "exp_samples": [{"labels": f'{{alertname="{name}"}}', "value": 1} for name in names(firing)],
                }
            ],
        }
        for case, inputs, firing, _ in CASES
    ]
    with tempfile.NamedTemporaryFile("w") as file:
        yaml.safe_dump({"rule_files": [str(ALERTS)], "evaluation_interval": "1m", "tests": tests}, file)
        promtool("test", "rules", file.name)


def test_each_rule_has_a_case_for_firing_and_one_for_silence():
    assert {name for _, _, firing, _ in CASES for name in names(firing)} == set(RULES)
    assert {name for _, _, firing, silent in CASES for name in names(silent) - names(firing)} == set(RULES)


def test_each_rule_links_to_the_one_entry_that_names_it():
    """An entry names its alerts in its heading, or in a line right below it."""
    page = "docs/operate/troubleshooting.md"
    named = [
        (name, page + "#" + re.sub(r"[^\w -]", "", title.lower()).replace(" ", "-"))
        for title, alerts in re.findall(r"^### (.*)\n\n(Alerts?: .*)?", (ROOT / page).read_text(), re.M)
        for name in re.findall(r"Kvd\w+", f"{title} {alerts}")
    ]
    assert sorted(named) == sorted((name, rule["annotations"]["runbook_url"]) for name, rule in RULES.items())


def test_each_rule_reads_only_its_own_job():
    for name, rule in RULES.items():
        assert not re.search(r'\b(etcd|kvd|grpc_server|process)_\w+\b(?!\{job="kvd")', rule["expr"]), name
