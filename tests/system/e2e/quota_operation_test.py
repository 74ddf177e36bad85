"""How an operator sets, declares and monitors quotas. quota_test.py tests their enforcement."""

import base64
import json
import re
import shlex
import signal
import subprocess

import pytest

from kvdtest.cluster import Holder, await_condition, fetch
from kvdtest.environment import BIN
from kvdtest.metrics import metric
from kvdtest.printed import blocks
from kvdtest.users import Client


def cells(line):
    return "|".join(re.split(r"  +", line.strip()))


def await_list(cluster, *wanted):
    def rows():
        return tuple(cells(line) for line in cluster.kvctl("quota", "list").stdout.splitlines()[1:])

    await_condition(f"the quotas {wanted}", lambda: rows() == wanted)


def status(cluster):
    return cluster.status().stderr


def test_set_changes_only_the_given_limits_and_warns_about_history(new_cluster):
    cluster = new_cluster(1).start()
    assert cluster.kvctl("quota", "set", "/a/", "--keys=4", "--writes-per-second=500").stderr == ""
    for text, size in ("3GiB", 3 << 30), ("2Ti", 2 << 40), ("5M", 5_000_000), ("77", 77), ("1kB", 1000):
        advice = cluster.kvctl("quota", "set", "/a/", "--bytes", text).stderr
        (listed,) = json.loads(cluster.kvctl("quota", "list", "-w", "json").stdout)["quotas"]
        assert int(listed["quota"]["bytes"]) == size
    for flags in [], *([f"--bytes={text}"] for text in ("", "-1", "1.5", "1m", "1Gx", "9999999TiB")):
        assert cluster.kvctl("quota", "set", "/a/", *flags, check=False).returncode == 128, flags
    for _ in range(2):
        cluster.kvctl("put", "/a/k", "x" * 32)
    await_list(cluster, "/a/|25%|200 B of 1.0 kB|100 B|1 of 4|500|command")

    cluster.members[0].stop()
    cluster.flags.append(re.search(r"--auto[\w=-]+", advice)[0])
    assert cluster.start().kvctl("quota", "set", "/a/", "--bytes=2k", "--keys=0").stderr == ""
    await_list(cluster, "/a/|10%|200 B of 2.0 kB|100 B|1|500|command")
    cluster.kvctl("quota", "remove", "/a/")
    await_list(cluster)


def test_status_top_and_metrics_show_a_quota_that_fills(cluster):
    await_condition("a quota", lambda: cluster.kvctl("quota", "set", "/a/", "--keys=9", check=False).stdout)
    cluster.kvctl("quota", "set", "/b/", "--keys=5")
    for keys in range(1, 6):
        cluster.kvctl("put", f"/b/{keys}", "x" * 32)
        cluster.await_caught_up()
        assert (f"/b/ uses {20 * keys}% of its quota" in status(cluster)) == (keys >= 4)
    await_list(cluster, "/a/|0%|0 B|0 B|0 of 9|-|command", "/b/|100%|500 B|0 B|5 of 5|-|command")
    for member in cluster.members:
        assert "quota exceeded" in Client(member).ask("KV/Put", key="/b/6")
        assert metric(member, "kvd_quota_rejections_total", prefix="/b/") == 1
        assert metric(member, "kvd_quota_used_keys", prefix="/b/") == 5
        await_condition("the count", lambda: metric(member, "grpc_server_handled_total", grpc_code="QuotaExceeded"))
        assert not metric(member, "grpc_server_handled_total", grpc_code="ResourceExhausted")
    with Holder(cluster, "top", "--by=quota", "--interval=100ms") as top:
        await_condition("the sum of the refusals", lambda: cells(top.line()) == "/b/|100%|500 B|5|0.0|0.0|3")
        assert top.line().startswith("/a/")
        cluster.kvctl("put", "/b/6", "", check=False)
        await_condition("a rate", lambda: re.search(r"\|0\.0\|(?!0\.0)[\d.]+\|4$", cells(top.line())))
    cluster.kvctl("quota", "set", "/b/", "--keys=7")
    await_condition("the end of the problem", lambda: "quota" not in status(cluster))


@pytest.mark.parametrize("public", [False, True])
def test_with_users_only_a_flag_shows_prefixes_without_a_login(new_cluster, folder, public):
    settings = folder / "kvd.yaml"
    settings.write_text("")
    cluster = new_cluster(1, [f"--runtime-config-file={settings}", f"--public-quota-prefixes={public}"]).start()
    (member,) = cluster.members
    Client(member).do("/kvd.v1.Quotas/Set", prefix=b'/acme/"\xff\n', keys=1)
    Client(member).enable().do("KV/Put", key=b'/acme/"\xff\n')
    settings.write_text("quotas: {/acme/: {keys: 5}}")  # It overlaps the other quota.
    member.signal(signal.SIGHUP)
    member.await_log("declared.*/acme/")
    problems = [each["summary"] for each in json.loads(fetch(member, "/cluster.json")[1])["problems"]]
    assert ["acme" in text for text in problems if "quota" in text] == [False, public]
    assert ("acme" in fetch(member, "/metrics")[1]) == public
    assert metric(member, "kvd_quota_used_keys") == (1 if public else None)
    assert metric(member, "kvd_quota_max_usage_ratio") == 1


def test_declared_quotas_follow_the_settings_file(new_cluster, folder):
    settings = folder / "kvd.yaml"
    settings.write_text(blocks("docs/reference/limits.md", "Declare quotas")[0])
    cluster = new_cluster(1, [f"--config-file={settings}"]).start()
    (member,) = cluster.members
    await_list(
        cluster, "/jobs/|0%|0 B|0 B|0 of 5000|-|settings", "/shop/|0%|0 B of 1.1 GB|0 B|0 of 100000|500|settings"
    )
    assert Client(member).do("/kvd.v1.Admin/DebugInfo").settings["quotas"] == "(hidden)"
    for prefix in "/own/", "a, {b}":
        cluster.kvctl("quota", "set", prefix, "--keys=1")
    settings.write_text("quotas:\n  /shop/: &small\n    keys: 7\n  a, {b}: *small\n")
    member.signal(signal.SIGHUP)
    small = (f"{prefix}|0%|0 B|0 B|0 of 7|-|settings" for prefix in ("/shop/", "a, {b}"))
    await_list(cluster, "/own/|0%|0 B|0 B|0 of 1|-|command", *small)


def test_wrong_declarations_stop_the_start(folder):
    for text, error in {
        "[/a/]": "must be a map such as {/shop/",
        "{/a/: 5}": "quota for /a/: must be a map",
        "{/a/: {key: 1}}": 'quota for /a/: "key" must be bytes, keys or',
        "{/a/: {bytes: lots}}": "quota for /a/: bytes must be a whole number",
        "{/a/: {keys: -1}}": "quota for /a/: keys must be a whole number",
        "{'': {keys: 1}}": "quota for : ",
        "{/a/b/: {keys: 1}, /c/: {keys: 1}, /a/: {keys: 1}}": "the prefixes /a/ and /a/b/ overlap",
        json.dumps({f"/{n}/": {"keys": 1} for n in range(1001)}): "must have at most 1000 quotas",
    }.items():
        (folder / "kvd.yaml").write_text(f"quotas: {text}\n")
        result = subprocess.run([BIN / "kvd", "--config-file=kvd.yaml"], cwd=folder, capture_output=True, text=True)
        assert result.returncode == 2 and f"kvd.yaml:1: quotas: {error}" in result.stderr


@pytest.mark.parametrize("form", ["kvd", "etcd"])
def test_quotas_survive_a_snapshot_in_the_format_of_etcd(new_cluster, folder, form):
    old, new = new_cluster(1, [f"--snapshot-format={form}"]).start(), new_cluster(1)
    for key in "/a/1", "/a/1", "/a/2", "/c":
        old.kvctl("put", key, "value")
    old.kvctl("quota", "set", "/a/", "--keys=2", "--bytes=1MiB")
    old.kvctl("quota", "set", "/b/", "--writes-per-second=7")
    old.kvctl("snapshot", "save", f"{folder}/{form}")
    if form == "kvd":
        old.kvctl("snapshot", "convert", "--to=etcd", f"{folder}/kvd", f"{folder}/etcd")
    new.kvctl("snapshot", "restore", f"{folder}/etcd", f"--data-dir={new.members[0].data_dir}", "--bump-revision=0")
    assert "quota" in new.start().kvctl("put", "/a/3", "value", check=False).stderr

    def usage(cluster):
        quotas = json.loads(cluster.kvctl("quota", "list", "-w=json").stdout)["quotas"]
        return [(each["quota"], each.get("keys"), each.get("bytes")) for each in quotas]

    await_condition("the same limits and usage", lambda: usage(new) == usage(old))


def import_keys(cluster, count, size=900, name=b""):
    """Writes keys below /a/. Returns the command that reverts to this state."""
    pairs = ({"key": b"/a/%s%03d" % (name, number), "value": b"x" * size} for number in range(count))
    lines = (json.dumps({name: base64.b64encode(text).decode() for name, text in pair.items()}) for pair in pairs)
    cluster.kvctl("import", "-", stdin="\n".join(lines) + "\n")
    return "revert", "/a/", "--prefix", f"--rev={cluster.members[0].status()['header']['revision']}"


def count_keys(cluster):
    return len(cluster.kvctl("get", "/a/", "--prefix", "--keys-only").stdout.split())


@pytest.mark.parametrize("limit", ["--bytes=100kB", "--keys=50"])
def test_a_revert_beyond_a_quota_writes_nothing_and_names_the_limit(new_cluster, limit):
    cluster = new_cluster(1).start()
    cluster.kvctl("quota", "set", "/a/", "--bytes=1MB")
    cluster.kvctl("quota", "set", "/other/", "--bytes=1")
    revert = import_keys(cluster, 80)
    cluster.kvctl("del", "/a/", "--prefix")
    cluster.kvctl("quota", "set", "/a/", limit)
    refused = cluster.kvctl(*revert, check=False)
    assert (refused.returncode, count_keys(cluster)) == (1, 0)
    assert "Do not compact" in refused.stderr
    (advice,) = re.findall("quota set .*", refused.stderr)
    cluster.kvctl(*shlex.split(advice))
    cluster.kvctl(*revert)
    assert count_keys(cluster) == 80

    cluster.kvctl("quota", "set", "/a/", "--bytes=1", "--keys=1")
    cluster.kvctl("revert", "/a/", "--prefix", "--rev=1")  # A full quota refuses no deletion.
    assert count_keys(cluster) == 0


@pytest.mark.parametrize(("name", "limit"), [(b"a", "--bytes=30kB"), (b"z", "--keys=130")])
def test_a_revert_that_would_pass_a_quota_midway_writes_nothing(new_cluster, name, limit):
    cluster = new_cluster(1).start()
    cluster.kvctl("quota", "set", "/a/", "--bytes=1MB")
    revert = import_keys(cluster, 80, size=10, name=b"m")
    cluster.kvctl("del", "/a/", "--prefix")
    import_keys(cluster, 128, size=10, name=name)
    cluster.kvctl("quota", "set", "/a/", limit)
    refused = cluster.kvctl(*revert, check=False)
    assert (refused.returncode, count_keys(cluster)) == (1, 128)
    (advice,) = re.findall("quota set .*", refused.stderr)
    cluster.kvctl(*shlex.split(advice))
    cluster.kvctl(*revert)
    assert count_keys(cluster) == 80


def test_a_revert_swaps_a_key_in_a_full_quota(new_cluster):
    cluster = new_cluster(1).start()
    cluster.kvctl("quota", "set", "/a/", "--keys=1")
    revert = import_keys(cluster, 1, name=b"a")
    cluster.kvctl("del", "/a/", "--prefix")
    import_keys(cluster, 1, name=b"z")
    assert "Reverted 2 keys" in cluster.kvctl(*revert).stdout


def test_a_revert_that_meets_a_hidden_quota_advises_no_compaction(new_cluster):
    cluster = new_cluster(1, ["--bcrypt-cost=4"]).start()
    cluster.kvctl("quota", "set", "/", "--bytes=100kB")
    revert = *import_keys(cluster, 80), "--user=a:a"
    cluster.kvctl("del", "/a/", "--prefix")
    for command in (
        "user add root:root",
        "user add a:a",
        "role add a",
        "role grant-permission a readwrite /a/ --prefix",
        "user grant-role a a",
        "auth enable",
    ):
        cluster.kvctl(*command.split())
    error = cluster.kvctl(*revert, check=False).stderr
    assert re.search("quota exceeded.*once it fits.*incomplete. Do not compact", error)
    assert error.count("compact") == 1
    cluster.kvctl("quota", "set", "/", "--bytes=1MB", "--user=root:root")
    assert "Reverted 63 keys" in cluster.kvctl(*revert).stdout


def test_a_revert_in_a_full_store_warns_against_a_compaction(new_cluster):
    cluster = new_cluster(1).start()
    (member,) = cluster.members
    revert = import_keys(cluster, 3)
    cluster.kvctl("del", "/a/", "--prefix")
    member.stop()
    member.start("--quota-backend-bytes=1")
    await_condition("a full store", lambda: "space exceeded" in cluster.kvctl("put", "k", "v", check=False).stderr)
    assert re.search("space exceeded.*once it fits.*Do not compact", cluster.kvctl(*revert, check=False).stderr)
    member.stop()
    member.start()
    await_condition("the end of the alarm", lambda: cluster.kvctl("alarm", "disarm", check=False).returncode == 0)
    cluster.kvctl(*revert)
    assert count_keys(cluster) == 3


def test_import_and_revert_complete_under_a_rate_limit(new_cluster):
    cluster = new_cluster(1).start()
    cluster.kvctl("quota", "set", "/a/", "--writes-per-second=100")
    revert = import_keys(cluster, 200, size=1)
    cluster.kvctl("del", "/a/", "--prefix")
    cluster.kvctl(*revert)
    assert count_keys(cluster) == 200
