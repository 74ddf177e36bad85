"""Compares kvctl, under the name etcdctl, with the real etcdctl: the same command lines must print the same.

Without an etcdctl of VERSION in PATH, kvctl is compared with the recorded output only.
KVD_REWRITE=1 records the output of etcdctl anew.

compare/table.jsonl has one command line per line. They run in this order on an empty store, and
each program has a member of its own. The fields of a line:
    argv       the arguments
    stdin      the standard input
    save       a name for the id in the output; later lines use it as `$NAME`
    lines      the command is killed after so many lines of output
    differs    why the output of the two programs must differ
compare/golden.json has the recorded output of etcdctl, compare/flags.json its commands and flags.

Exit status and standard output are compared byte for byte. Standard error may differ, but a command
that fails must write something there.
"""

import json
import os
import pathlib
import re
import subprocess
import threading

import pytest

from kvdtest.cluster import Cluster, await_condition
from kvdtest.environment import BIN, TIMEOUT
from kvdtest.programs import alias, find_program, require_program

HERE = pathlib.Path(__file__).parent / "compare"
VERSION = "3.7.3"
LEFT_TO_ETCDCTL = ["make-mirror", "check perf", "check datascale"]

# Parts of the output that may differ between two members or two runs.
MASKS = [
    (r'"(raft_term|raftIndex|raftAppliedIndex|raftTerm|dbSize|dbSizeInUse)":\d+', r'"\1":N'),
    (r'"(RaftTerm|RaftIndex|RaftAppliedIndex|DBSize|DBSizeInUse)" : \d+', r'"\1" : N'),
    # The size of the disk decides it.
    (r',"dbSizeQuota":\d+', ""),
    (r'"DBSizeQuota" : \d+', '"DBSizeQuota" : 0'),
    (r'"(ttl)":\d+', r'"\1":N'),  # The remaining time.
    (r'"(TTL)" : \d+', r'"\1" : N'),
    (r"remaining\(\d+s\)", "remaining(Ns)"),
    (r"took = [\d.]+(µs|ms|s)|took [\d.]+(µs|ms|s)|\"took\":\"[^\"]*\"|\"Took\" : \"[^\"]*\"", "took TIME"),
    (r"\d+\.\d+(µs|ms|s)", "TIME"),
    (r"─+", "─"),  # Tables are as wide as their contents.
    (r"  +", " "),  # Ids are padded to 16 digits.
]


def table():
    return [json.loads(line) for line in (HERE / "table.jsonl").read_text().splitlines()]


class Names:
    """Replaces ids in the output by names, so that runs can be compared."""

    def __init__(self, member):
        header = await_condition("the status", member.status)["header"]
        self.ids = {"CLUSTER": header["cluster_id"], "MEMBER": header["member_id"]}
        self.texts = {member.endpoint: "ENDPOINT", f"127.0.0.1:{member.peer_port}": "PEER"}

    def save(self, name, output):
        found = re.search(r'"ID":(\d+)', output) or re.search(r'"ID" : (\d+)', output)
        member = re.search(r'"member":\{"ID":(\d+)', output)
        if member or found:
            self.ids[name] = int((member or found).group(1))
        elif found := re.search(r"(?:lease|Member)\s+([0-9a-f]{8,16})", output):
            self.ids[name] = int(found.group(1), 16)

    def fill(self, word):
        return re.sub(r"\$([A-Z]\w*)", lambda match: f"{self.ids[match.group(1)]:x}", word)

    def mask(self, output):
        text = output.decode("utf-8", "backslashreplace")
        for found, name in self.texts.items():
            text = text.replace(found, name)
        for name, number in self.ids.items():
            text = re.sub(rf"(?<![0-9a-f]){number}(?![0-9a-f])", name, text)
            text = re.sub(rf"(?<![0-9a-f])0*{number:x}(?![0-9a-f])", name, text)
        for pattern, replacement in MASKS:
            text = re.sub(pattern, replacement, text)
        # Members are sorted by id, and ids are random.
        text = re.sub(
            r'("members":\[\{)(.*)(\}\])', lambda m: m[1] + "},{".join(sorted(m[2].split("},{"))) + m[3], text
        )
        return re.sub(r'(_INITIAL_CLUSTER=")(.*)"', lambda m: m[1] + ",".join(sorted(m[2].split(","))) + '"', text)


def run(command, row):
    """Returns exit status, standard output and standard error. The status is None if the command
    was killed after `lines` lines of output."""
    env = {"PATH": "/usr/bin:/bin"}
    if "lines" not in row:
        result = subprocess.run(command, input=row.get("stdin", "").encode(), capture_output=True, env=env, timeout=120)
        return result.returncode, result.stdout, result.stderr
    process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, env=env)
    rescue = threading.Timer(TIMEOUT, process.kill)
    rescue.start()
    try:
        out = b"".join(process.stdout.readline() for _ in range(row["lines"]))
        return None, out, b""
    finally:
        rescue.cancel()
        process.kill()
        process.wait()
        process.stdout.close()


def run_table(program):
    """Runs all command lines of the table and returns their results."""
    outcomes = []
    with Cluster(1, flags=["--bcrypt-cost=4"]) as cluster:
        cluster.start()
        member = cluster.members[0]
        names = Names(member)
        for row in table():
            arguments = [names.fill(word) for word in row["argv"]]
            command = [program, f"--endpoints={member.endpoint}", "--dial-timeout=20s", "--command-timeout=20s"]
            code, out, err = run([*command, *arguments], row)
            if "save" in row:
                names.save(row["save"], out.decode())
            outcomes.append({"argv": row["argv"], "exit": code, "stdout": names.mask(out), "told": bool(err.strip())})
    return outcomes


def help_of(program, path):
    out = subprocess.run([program, *path, "--help"], capture_output=True, text=True).stdout
    flags = re.findall(r"^ +(?:-(\w), )?--([a-z-]+)(?: (\w+))?  ", out, re.M)
    listed = out.partition("\n\nUsage:")[2].partition("\nFlags:")[0].partition("\n\n")[2]
    commands = re.findall(r"^  (?!etcdctl )([a-z-]+) +\S", listed, re.M)  # Skips examples.
    return {name: [letter, kind] for letter, name, kind in flags if name != "help"}, commands


def tree_of(program, path=()):
    """Returns the flags of all commands, by command."""
    flags, commands = help_of(program, path)
    found = {" ".join(path): flags} if path else {}
    if path in (
        (),
        ("lease",),
        ("member",),
        ("endpoint",),
        ("alarm",),
        ("downgrade",),
        ("check",),
        ("snapshot",),
        ("auth",),
        ("user",),
        ("role",),
    ):
        for command in commands:
            found |= tree_of(program, (*path, command))
    return found


def golden():
    record = json.loads((HERE / "golden.json").read_text())
    assert [row["argv"] for row in record] == [row["argv"] for row in table()], (
        "golden.json is out of date; record it anew with KVD_REWRITE=1"
    )
    return record


def test_golden_json_matches_etcdctl():
    program = require_program("etcdctl", VERSION)
    printed = run_table(program)
    for row in printed:
        del row["told"]
    if os.environ.get("KVD_REWRITE"):
        (HERE / "golden.json").write_text("[\n" + ",\n".join(json.dumps(row) for row in printed) + "\n]\n")
    for row, want in zip(printed, golden()):
        assert row == want, row["argv"]


def test_kvctl_has_all_commands_and_flags_of_etcdctl():
    if (program := find_program("etcdctl", VERSION)) and os.environ.get("KVD_REWRITE"):
        (HERE / "flags.json").write_text(json.dumps(tree_of(program), indent=1) + "\n")
    record = json.loads((HERE / "flags.json").read_text())
    if program:
        assert record == tree_of(program)
    taken = 0
    for path, flags in record.items():
        if path in LEFT_TO_ETCDCTL:
            continue
        mine, _ = help_of(BIN / "kvctl", path.split())
        for name, (letter, kind) in flags.items():
            assert name in mine, (path, name)
            expected = "string" if (path, name) == ("lock", "ttl") else {"uint": "int"}.get(kind, kind)  # It also takes units.
            assert mine[name] == [letter, expected], (path, name)
            taken += 1
    assert taken >= 50


@pytest.mark.parametrize("path", LEFT_TO_ETCDCTL)
def test_an_unsupported_command_points_to_etcdctl(path):
    flags = [f"--{name}=1" for name in json.loads((HERE / "flags.json").read_text())[path]]
    for program, usage_error in (BIN / "kvctl", 128), (alias("etcdctl"), 1):
        assert path.split()[-1] not in help_of(program, path.split()[:-1])[1]
        for rest in [], ["--help"], [*flags, "--prefix", "a/", "other:2379"]:
            code, out, err = run([program, *path.split(), *rest], {})
            assert (code, out, err.count(b"\n")) == (usage_error, b"", 1)
            assert path.encode() in err and b"etcd's own etcdctl" in err


def test_make_mirror_of_etcdctl_works_with_kvd(new_cluster, stack):
    source, copy = new_cluster(1).start(), new_cluster(1).start()
    etcdctl = [require_program("etcdctl", VERSION), f"--endpoints={source.endpoints}"]
    source.kvctl("put", "app/old", "1")
    mirror = stack.enter_context(subprocess.Popen([*etcdctl, "make-mirror", "--prefix=app/", copy.endpoints]))
    stack.callback(mirror.kill)
    await_condition("the initial copy", lambda: copy.kvctl("get", "app/old", check=False).stdout)
    source.kvctl("put", "app/new", "2")
    source.kvctl("del", "app/old")
    await_condition("the changes", lambda: copy.kvctl("get", "app/", "--prefix").stdout == "app/new\n2\n")


@pytest.mark.core
def test_kvctl_prints_the_same_as_etcdctl():
    compared = 0
    rows = table()
    for row, got, want in zip(rows, run_table(str(alias("etcdctl"))), golden()):
        if got["exit"]:
            assert got["told"], "kvctl failed without an error message"
        same = (got["exit"], got["stdout"]) == (want["exit"], want["stdout"])
        if "differs" in row:
            assert not same, "no difference now; remove `differs`: " + row["differs"]
            continue
        assert (got["exit"], got["stdout"]) == (want["exit"], want["stdout"]), (row["argv"], row.get("stdin"))
        compared += 1
    print(f"{compared} command lines compared, {len(rows) - compared} expected differences")
    assert compared >= 100
