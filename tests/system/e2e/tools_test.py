"""Tests the commands of kvctl that are more than one request: tree, diff, edit, check, top and completion."""

import itertools
import json
import os
import pathlib
import re
import signal
import socket
import stat
import subprocess
import tempfile

import pytest

from kvdtest.cluster import await_condition, kvctl, with_mounts
from kvdtest.environment import BIN, TIMEOUT
from kvdtest.json_client import b64
from kvdtest.members import join
from kvdtest.proxy import Proxy
from kvdtest.terminal import Terminal


def revision(cluster):
    return json.loads(cluster.kvctl("get", "x", "--count-only", "-w", "json").stdout)["header"]["revision"]


def pairs(cluster, prefix=""):
    lines = cluster.kvctl("get", prefix, "--prefix").stdout.split("\n")[:-1]
    return dict(zip(lines[::2], lines[1::2]))


@pytest.fixture
def cluster(new_cluster):
    return new_cluster(1).start()


def test_tree_says_that_it_omits_names_of_a_long_top_level(cluster):
    lines = (json.dumps({"key": b64(f"k{n:05}"), "value": "", "version": 1}) + "\n" for n in range(10_003))
    cluster.kvctl("import", "-", stdin="".join(lines))
    shown = cluster.kvctl("tree")
    assert shown.stdout.endswith("k09999\n└── … 3 keys more\n")
    assert "first 10000" in shown.stderr and "depth" not in shown.stderr


@pytest.mark.core
def test_tree_and_diff_read_several_pages(cluster):
    many = {f"big/{n % 7}/{n:05}": "x" * 500 for n in range(12_000)}
    with tempfile.TemporaryDirectory() as folder:
        file = pathlib.Path(folder) / "pairs"
        file.write_text("".join(json.dumps({"key": b64(k), "value": b64(v)}) + "\n" for k, v in many.items()))
        cluster.kvctl("import", str(file))
    before = revision(cluster)
    tree = json.loads(cluster.kvctl("tree", "big/", "--depth=1", "--sizes", "-w", "json").stdout)
    assert tree["keys"] == len(many)
    assert tree["bytes"] == sum(len(k) + len(v) for k, v in many.items())
    assert {c["name"]: c["keys"] for c in tree["children"]} == {
        f"{n}/": sum(k.startswith(f"big/{n}/") for k in many) for n in range(7)
    }
    whole = cluster.kvctl("tree", "big/")
    assert len(whole.stdout.splitlines()) <= 10_001
    assert "depth 1" in whole.stderr

    cluster.kvctl("put", "big/3/00003", "y")
    cluster.kvctl("put", "big/3/zzz", "new")
    cluster.kvctl("put", "big/4/00004", "x" * 500)  # The same value again.
    cluster.kvctl("del", "big/0/00000")
    cluster.kvctl("del", "big/6/", "--prefix")
    changes = [
        json.loads(line) for line in cluster.kvctl("diff", "big/", f"--rev={before}", "-w", "json").stdout.splitlines()
    ]
    counts = {kind: sum(c["change"] == kind for c in changes) for kind in ("added", "removed", "changed")}
    assert counts == {"added": 1, "changed": 1, "removed": 1 + sum(k.startswith("big/6/") for k in many)}
    again = cluster.kvctl("diff", "big/4/", f"--rev={before}", "--keys-only").stdout
    assert again == '~ "big/4/00004"\n'
    assert cluster.kvctl("diff", f"--rev={before}", f"--rev2={before}").stdout == ""


def edit(cluster, key, script):
    """Runs `kvctl edit` with an editor that executes `script`, with the file as "$1"."""
    with tempfile.TemporaryDirectory() as folder:
        editor = pathlib.Path(folder) / "editor"
        editor.write_text(f"#!/bin/sh\n{script}\n")
        editor.chmod(editor.stat().st_mode | stat.S_IEXEC)
        environment = {**os.environ, "EDITOR": str(editor), "TMPDIR": folder}
        environment.pop("VISUAL", None)
        result = subprocess.run(
            [BIN / "kvctl", f"--endpoints={cluster.endpoints}", "edit", key],
            env=environment,
            capture_output=True,
            text=True,
        )
        left = [p.read_text() for p in pathlib.Path(folder).glob("kvctl-edit-*")]
        return result, left


@pytest.mark.core
def test_edit_never_overwrites_a_concurrent_change(cluster):
    lease = json.loads(cluster.kvctl("lease", "grant", "1000", "-w", "json").stdout)["ID"]
    cluster.kvctl("put", "edit/k", "before", f"--lease={lease:x}")
    result, left = edit(cluster, "edit/k", 'echo after > "$1"')
    assert (result.returncode, left) == (0, []), result.stderr
    found = json.loads(cluster.kvctl("get", "edit/k", "-w", "json").stdout)["kvs"][0]
    assert (found["value"], found["lease"]) == ("YWZ0ZXI=", lease)

    at = revision(cluster)
    result, left = edit(cluster, "edit/k", "true")
    assert (result.returncode, left, revision(cluster)) == (0, [], at)

    theirs = f"{BIN / 'kvctl'} --endpoints={cluster.endpoints} put edit/k theirs"
    result, left = edit(cluster, "edit/k", f'{theirs} && echo mine > "$1"')
    assert (result.returncode, left) == (9, ["mine\n"])
    assert "modified concurrently" in result.stderr
    assert pairs(cluster, "edit/k") == {"edit/k": "theirs"}

    result, left = edit(cluster, "edit/k", 'echo half > "$1"; exit 1')
    assert (result.returncode, left) == (1, ["half\n"])
    assert pairs(cluster, "edit/k") == {"edit/k": "theirs"}

    result, left = edit(cluster, "edit/new", 'echo made > "$1"')
    assert (result.returncode, left) == (0, [])
    assert pairs(cluster, "edit/new") == {"edit/new": "made"}


def test_the_error_names_a_wrong_port(cluster):
    member = cluster.members[0]
    for port, text in ((member.peer_port, "not its peer port"), (member.admin_port, "not its admin port")):
        for command in (("get", "a"), ("put", "a", "b"), ("endpoint", "health"), ("status",)):
            result = cluster.kvctl(*command, endpoints=f"127.0.0.1:{port}", check=False)
            assert result.returncode != 0, command
            assert text in result.stderr, command
            assert "is healthy" not in result.stdout


def test_the_error_says_what_kvctl_met(cluster, stack):
    member = cluster.members[0]
    silent = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
    plain = "prefix the endpoint with http://"
    for endpoint, words in {
        f"https://{member.endpoint}": plain,
        f"https://127.0.0.1:{member.admin_port}": plain,
        f"https://127.0.0.1:{silent.getsockname()[1]}": plain,
        f"127.0.0.1:{silent.getsockname()[1]}": "connection timed out",
        "no-such-host.invalid:2379": "no-such-host.invalid:2379: Domain name not found",
        "unix:///no/such/socket": "unix:///no/such/socket: No such file or directory",
    }.items():
        for command in (["get", "k"], ["put", "k", "v"]):
            result = kvctl(*command, endpoints=endpoint, check=False)
            assert result.returncode != 0, endpoint
            assert words in result.stderr, f"{command} with {endpoint}"


def test_the_hosts_file_is_enough_while_dns_is_down(cluster, stack):
    folder, port = cluster.folder, cluster.members[0].client_port
    server = f"127.53.{port >> 8}.{port & 255}"
    (folder / "hosts").write_text("# 127.0.0.9 unlisted.example\n::1 db2\n127.0.0.1\tDB1.example db2 # a comment\n")
    (folder / "resolv.conf").write_text(f"nameserver {server}\noptions timeout:30 attempts:5\n")
    prefix = with_mounts(f"for f in hosts resolv.conf; do mount --bind {folder}/$f /etc/$f; done")
    stack.enter_context(socket.socket(type=socket.SOCK_DGRAM)).bind((server, 53))  # It never answers.
    for endpoints in f"db1.example:{port}", f"unlisted.example:{port},db2:{port}":
        for command in ["put", "dns", "down"], ["get", "dns"]:
            subprocess.run(
                [*prefix, BIN / "kvctl", f"--endpoints={endpoints}", "--command-timeout=10s", *command],
                check=True,
                stdout=subprocess.DEVNULL,
                timeout=TIMEOUT,
            )


def test_import_warns_if_a_late_put_may_undo_a_later_line(new_cluster):
    other = new_cluster(3).start()
    leader = other.leader()
    follower = next(member for member in other.members if member is not leader)
    with subprocess.Popen(
        [BIN / "kvctl", f"--endpoints={follower.endpoint},{leader.endpoint}", "import", "-"],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    ) as run:
        print(json.dumps({"key": b64("first"), "value": ""}), file=run.stdin, flush=True)
        await_condition("the first key", lambda: pairs(other))
        follower.signal(signal.SIGSTOP)
        _, said = run.communicate(2 * (json.dumps({"key": b64("k"), "value": ""}) + "\n"), timeout=TIMEOUT)
    assert 'line 3 repeats the key "k" from line 2' in said


@pytest.mark.usefixtures("tolerate_slow_members")  # A slow member would change the advice.
def test_check_cluster_passes_with_all_members_and_fails_without_one(new_cluster):
    cluster = new_cluster(3).start()
    cluster.await_healthy()
    result = cluster.kvctl("check", "cluster", "--members=3")
    assert result.stdout.splitlines()[-1] == "PASS", result.stdout
    assert result.stdout.count("PASS: read it at ") == 3
    assert "PASS: a watch reported the write and the deletion\n" in result.stdout
    assert "ADVICE: machines: 3 voters run on localhost" in result.stdout and "ADVICE: voters" not in result.stdout
    assert pairs(cluster, "/kvctl-check-cluster/") == {}
    result = cluster.kvctl("check", "cluster", "--members=4", check=False)
    assert result.returncode == 1
    assert "FAIL: the cluster has 3 voting members, expected 4\n" in result.stdout
    follower = next(m for m in cluster.members if m is not cluster.leader())
    follower.kill()
    result = cluster.kvctl("check", "cluster", check=False)
    assert result.returncode == 1
    assert re.search(rf"ADVICE: unknown: .*\({follower.name}\)\n", result.stdout)
    assert f"ADVICE: problems: member {follower.name} is down" in result.stdout
    assert re.search(r"FAIL: no status from member .* at 127\.0\.0\.1:", result.stdout)
    assert result.stdout.splitlines()[-1] == "FAIL"


def test_top_shows_the_write_rate(cluster):
    process = subprocess.Popen(
        [BIN / "kvctl", f"--endpoints={cluster.endpoints}", "top", "--interval=100ms"],
        stdout=subprocess.PIPE,
        text=True,
    )
    try:
        busy = False
        for line in process.stdout:
            cells = line.split()
            if cells and cells[0] == "m1":
                assert cells[1] == "leader"
                if float(cells[3]) > 0:
                    busy = True
                    break
            cluster.kvctl("put", "top", "x")
        assert busy
    finally:
        process.kill()
        process.wait()
        process.stdout.close()
    once = cluster.kvctl("top", "--count=2", "--interval=100ms").stdout
    assert len(re.findall(r"^NAME ", once, re.M)) == 2
    assert "\033" not in once


@pytest.mark.needs("fish", "zsh")
def test_shell_completion():
    """Uses the shells' own completion. zsh completes only at a terminal, so its script is only
    parsed."""
    kvctl = BIN / "kvctl"
    scripts = {
        "bash": 'source <("$0" completion bash); COMP_WORDS=("$0" "$@"); COMP_CWORD=$#; '
        '_kvctl; printf "%s\\n" "${COMPREPLY[@]}"',
        "fish": '$argv[1] completion fish | source; complete -C "kvctl $argv[2..-1]" | cut -f 1',
    }
    for shell, script in scripts.items():
        for words, wanted in (
            (["end"], "endpoint"),
            (["endpoint", "h"], "health hashkv"),
            (["get", "-w", "j"], "json"),
            (["compare", "--dest-c"], "--dest-cacert --dest-cert"),
        ):
            out = subprocess.run(
                [shell, "-c", script, kvctl, *words],
                capture_output=True,
                text=True,
                env={**os.environ, "PATH": f"{BIN}:{os.environ['PATH']}"},
            )
            assert sorted(out.stdout.split()) == sorted(wanted.split()), (shell, words, out.stderr)
    script = subprocess.run([kvctl, "completion", "zsh"], capture_output=True).stdout
    assert subprocess.run(["zsh", "-n"], input=script).returncode == 0


@pytest.fixture
def learner(cluster):
    member, _ = join(cluster, "standby", "--learner")
    await_condition(
        "the learner", lambda: member.endpoint in cluster.kvctl("member", "list").stdout and member.status()
    )
    return member


def test_requests_and_streams_pass_over_a_learner(cluster, learner):
    both = f"{learner.endpoint},{cluster.members[0].endpoint}"
    lease = kvctl("lease", "grant", "600", endpoints=both).stdout.split()[1]
    for command in "put k seen", "get k", "get k --stream", f"lease keep-alive --once {lease}", "lock l true":
        kvctl(*command.split(), endpoints=both)
    with Terminal([BIN / "kvctl", f"--endpoints={both}", "watch", "k", "--rev=1"]) as watch:
        watch.expect("seen")
    assert (
        "Error: etcdserver: rpc not supported for learner"
        in kvctl("get", "k", endpoints=learner.endpoint, check=False).stderr
    )


def test_check_cluster_reads_at_a_learner(cluster, learner):
    check, voter = ("check", "cluster", "--members=1"), cluster.members[0].endpoint
    assert f"PASS: read it at {learner.endpoint}\n" in kvctl(*check, endpoints=f"{voter},{learner.endpoint}").stdout
    assert "PASS: member standby has applied the write\n" in kvctl(*check, endpoints=voter).stdout


@pytest.mark.long
@pytest.mark.optimized
def test_kvctl_starts_without_loading_libcurl_or_the_grpc_libraries_of_debian():
    loaded = subprocess.run(["ldd", BIN / "kvctl"], capture_output=True, text=True, check=True).stdout
    assert "libcurl" not in loaded, "add the new libcurl function to client/kvctl/lazy_curl.cc"
    assert not re.findall(r"/lib/\w+-linux-gnu/lib(?:grpc|absl|protobuf|re2)\S*", loaded)


def test_a_large_put_does_not_wait_for_the_backup_poller_of_grpc(cluster, monkeypatch):
    """gRPC starts that thread when a socket's buffer is full, and each of its polls lasts up to 10 s."""
    monkeypatch.setenv("GRPC_TRACE", "tcp")
    monkeypatch.setenv("GRPC_VERBOSITY", "INFO")
    with Proxy(*cluster.members) as proxy:
        proxy.listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, 1400)
        proxy.listener.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        trace = cluster.kvctl("put", "k", stdin="x" * 1_000_000, endpoints=proxy.endpoint).stderr
    polls = re.findall(r":(\d\d\.\d+) .* BACKUP_POLLER:\S+ (run|shutdown)", trace)
    if not polls:
        pytest.skip("this version of gRPC didn't start a backup poller")
    # The poller may also end early, when an event wakes it. So look for a last poll that ran into its timeout.
    for (began, _), (ended, event) in itertools.pairwise(polls):
        assert event != "shutdown" or not 9.9 < (float(ended) - float(began)) % 60 < 59
