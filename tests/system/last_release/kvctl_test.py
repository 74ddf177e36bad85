"""Runs the examples in the help of the last release's kvctl, and checks that its commands and flags still exist.

The help prints no output, so an example passes if it exits with 0 and does what `EXPECTED` says. programs_test.py runs
the pages that do print output.
"""

import contextlib
import json
import os
import re
import signal
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest

import manuals
from kvdtest.backups import flags, new_key
from kvdtest.cluster import await_condition
from kvdtest.environment import BIN, TIMEOUT
from kvdtest.json_client import JsonClient, b64
from kvdtest.members import ids_by_name
from kvdtest.releases import await_restorable
from kvdtest.terminal import Terminal

pytestmark = pytest.mark.needs("git")

PAGE = "docs/reference/kvctl.md"
LEASE = 0x694D6EE9AC06945D

# The keys of the following tables are patterns for an example.

# These need another machine, Kubernetes, an editor or etcd.
NOT_RUN = r"^(kubectl|scp|EDITOR=)|--follow"
# These would spoil the cluster for the other examples, so they run last, and in this order.
LAST = "revert", " del ", "compaction 1000", "compaction|erase", "member add", "user add root|auth enable"
# These run until they are interrupted. Each comes with the command that gives it something to print.
ENDLESS = {
    "watch greeting": "kvctl put greeting hello",
    "watch /debian/": "kvctl put /debian/news 1",
    "watch config": "kvctl put config new",
    "keep-alive [0-9]|lock deploy$|elect |top( --by prefix)?$": "true",
}
# These ask for a password.
PROMPTS = r"user add (?!.*--interactive=false)"
BEFORE = {
    "--if-mod-revision": "kvctl put owner ann",
    "lock deploy --holder": "kvctl lock deploy >held & until test -s held; do sleep 0.05; done",
    "elect -l": "kvctl elect scheduler host-1 >/dev/null &",
    "lease revoke --owner": "kvctl user add shop:secret",
    "user add shop": "kvctl user delete shop",
    "kvctl init": "rm -rf kvd-cluster; kvctl context delete kvd",
    "--data-dir": "rm -rf var/lib/kvd",
    "snapshot (convert|restore)": "kvctl snapshot save backup.db",
    "member add": "kvctl member remove $(kvctl member list | grep :2380, | cut -d, -f1)",
}
# The exit code, and a pattern for standard output.
EXPECTED = {
    "--if-mod-revision 42": (9, ""),
    "^kvctl get greeting$": (0, r"\Ahi\Z"),
    "get greeting --rev 1000": (0, r"\Aold\Z"),
    "--prev-kv -w json": (0, f'"prev_kv":.*"value":"{b64("hello")}"'),
    "get a z": (0, r"(?s)\Agreeting\nhi\n.*\nlogo\n{}\n\Z"),
    "--count-only": (0, r"\A\d+\n\Z"),
    "del greeting": (0, r"\A1\n\Z"),
    "find /registry/ '": (0, r"\A/registry/widget-7\n\Z"),
    "watch greeting": (0, r"\APUT\ngreeting\nhello\n"),
    "watch config": (0, r"changed at \d+"),
    "echo holding": (0, "holding deploy/"),
    "lease timetolive": (0, f"{LEASE:x}"),
    "elect -l": (0, "host-1"),
}


def find(table, example, default=None):
    return next((value for pattern, value in table.items() if re.search(pattern, example)), default)


def examples(page):
    sections = re.findall(r"^Examples?:\n((?:  [^$].*\n)+)\n", page, re.M)
    found = [re.sub(r" +# .*", "", line.strip()) for section in sections for line in section.splitlines()]
    rank = {pattern: number for number, pattern in enumerate(LAST, 1)}
    return sorted((each for each in found if not re.search(NOT_RUN, each)), key=lambda each: find(rank, each, 0))


def fill(cluster, folder):
    """Creates the keys, revisions and files that the examples name."""
    keys = "logo", "a", "/app/color", "/config/app", "/debian/a", "/registry/pods/default/web", "/registry/widget-7"
    endpoint = cluster.leader().endpoint

    def put(keys, value="{}"):
        with JsonClient(endpoint) as client:
            return [client.call("kv/put", key=b64(key), value=b64(value))["header"]["revision"] for key in keys]

    put(["greeting"], "old")
    put(keys)
    with ThreadPoolExecutor(25) as pool:
        revisions = [int(last) for *_, last in pool.map(put, [["counter"] * 50] * 25)]
    await_restorable(cluster, max(revisions))
    for name in "config.json", "password.txt", "root.password", "shop.password":
        (folder / name).write_text("secret\n")
    (folder / "pairs.jsonl").write_text(cluster.kvctl("export", "/app/", "--prefix").stdout)
    for name in "etc/bash_completion.d", "zsh", ".config/fish/completions":
        (folder / name).mkdir(parents=True)


def run(script, trigger, pattern, folder):
    """Returns the exit code, standard output and standard error. With a trigger, runs it until the output matches."""
    output, errors = folder / "output", folder / "errors"
    with open(output, "w") as out, open(errors, "w") as err:
        command = ["bash", "-o", "pipefail", "-c", script]
        process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=out, stderr=err, start_new_session=True)

    def has_printed():
        subprocess.run(trigger, shell=True, capture_output=True)
        return process.poll() is not None or re.search(pattern or ".", output.read_text())

    try:
        if trigger:
            await_condition(f"the output of {script}", has_printed)
        code = (process.poll() or 0) if trigger else process.wait(TIMEOUT)
        return code, output.read_text(), errors.read_text()
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGTERM)  # Unlike SIGKILL, this releases locks at once.
        process.wait()


def run_in_terminal(script):
    with Terminal(["bash", "-c", script]) as terminal:
        while terminal.read():
            if terminal.text.endswith(": ") and "password" in terminal.text.splitlines()[-1].lower():
                terminal.type("secret\n")
        return terminal.finish().code, terminal.text, ""


@pytest.mark.namespaces
@pytest.mark.usefixtures("tolerate_slow_members")
def test_the_examples_in_the_help(docs, folder, new_cluster, monkeypatch, assert_only_listed_breaks):
    monkeypatch.chdir(folder)
    monkeypatch.setenv("PATH", str(BIN), prepend=os.pathsep)
    monkeypatch.delenv("XDG_CONFIG_HOME", raising=False)
    url, key = f"file://{folder}/backups", new_key(folder / "real.key")
    cluster = new_cluster(3, ["--bcrypt-cost=4", *flags(url, key)])
    cluster.members[0].client_port = 2379
    fill(cluster.start(), folder)
    os.environ.update(HOME=str(folder), KVD_BACKUP_KEY_FILE=str(key), KVCTL_COMMAND_TIMEOUT=f"{TIMEOUT}s")

    # What a reader has to replace too: hosts, IDs and paths. No result may depend on the time that passes.
    replacements = {
        r"s3://\S+|file:///mnt/backups": url,
        r"--key-file backup.key": f"--key-file {key}",
        r"(?<!//)\b(db\d|old|new|etcd|kvd):2379": "127.0.0.1:2379",
        r"(?<=[ =])/(?=etc/|var/)": "",
        r"\$\{fpath\[1\]\}": "zsh",
        "8e9e05c52164694d": f"{ids_by_name(cluster)['m3']:x}",
        "--interval 10s": "--interval 100ms",
        "--ttl 30s": "--ttl 1h",
        "1000 --physical": "1001 --physical",  # The example before it has compacted up to 1000.
        "'10m ago'": json.loads(cluster.kvctl("backup", "list", url, "-w", "json").stdout)[0]["to_time"],
    }
    found, failures = examples((docs / PAGE).read_text()), {}
    assert len(found) > 100
    for example in found:
        script = example
        for pattern, replacement in replacements.items():
            script = re.sub(pattern, replacement, script)
        if f"{LEASE:x}" in example:
            with JsonClient(cluster.members[0].endpoint) as client:
                if client.call("lease/timetolive", ID=str(LEASE))["TTL"] == "-1":
                    client.call("lease/grant", ID=str(LEASE), TTL=600)
        code, pattern = find(EXPECTED, example, (0, ""))
        script = f"{{ {find(BEFORE, example, 'true')}\n}} >&2\n{script}"
        if re.search(PROMPTS, example):
            status, output, errors = run_in_terminal(script)
        else:
            status, output, errors = run(script, find(ENDLESS, example), pattern, folder)
        if status != code or not re.search(pattern, output):
            failures[example] = f"expected {code} and {pattern!r}, got {status} and:\n{output}{errors}"
    assert_only_listed_breaks(failures)


def commands_and_flags(page):
    """Each command of the reference page, alone and with each of its flags."""
    for command, text in re.findall(r"(?ms)^#+ (.*?)\n\n```text\n(.*?)^```", page):
        yield command
        for names in re.findall(r"^  (?:(-\w), |    )(--[\w-]+)", text, re.M):
            yield from (f"{command} {name}" for name in names if name)


def test_the_commands_and_their_flags(docs, assert_only_listed_breaks):
    before = set(commands_and_flags((docs / PAGE).read_text()))
    assert len(before) > 300
    gone = before - set(commands_and_flags(manuals.kvctl_reference(BIN)))
    assert_only_listed_breaks(dict.fromkeys(gone, "it is gone"))
