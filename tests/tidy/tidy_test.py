"""Checks which modules include which others.

A file's module is the longest key of ALLOWED_DEPENDENCIES that its path begins with. Modules that must be
deterministic may not use clocks, random numbers or threads.
Only the code that classifies RocksDB's errors may search the text of an error.
The library dependencies in CMake have the same directions, but they do not cover headers.
"""

import re

import pytest

from kvdtest.environment import ROOT

pytestmark = pytest.mark.core


# A module may use the modules that it lists, the modules that those may use, and `base`.
ALLOWED_DEPENDENCIES = {
    "base": [],
    "proto": [],
    "storage": [],
    "storage/etcd": ["proto", "storage"],
    "storage/objects": ["storage"],
    "storage/backup": ["storage/objects"],
    "client": ["proto"],
    "client/kvctl": ["client", "storage/etcd", "server/ops/backup"],  # A restore applies log entries.
    "base/runtime": [],
    "server/raft": [],
    "server/replica": ["server/raft", "base/runtime", "storage", "proto"],
    "server/kv": ["server/replica"],
    "server/kv/watch": ["server/kv"],
    "server/ops/backup": ["server/member", "storage/backup", "storage/etcd"],
    "server/ops/migration": ["server/member", "storage/etcd"],
    "server/member/cluster": ["server/kv"],
    "server/member/repair": ["server/member/cluster"],
    "server/member": ["server/member/repair"],
    "server/member/kube": ["server/member/cluster"],
    "server/net/tls": ["base/runtime", "storage"],
    "server/net/http": ["server/net/tls", "proto"],  # It knows the metadata and the errors of etcd's client.
    "server/replica/peers": ["server/net/http", "server/replica"],
    "server/api/rpc": ["server/net/http", "server/replica"],
    "server/api/auth": ["server/net/http", "server/kv"],
    "server/api/limits": ["server/kv", "server/api/rpc"],
    "server/ops/console": ["server/net/http"],
    "server/api/admin": ["server/api/limits", "server/kv/watch"],
    "server/ops/tracing": ["server/api/admin", "server/replica/peers"],
    "server/ops/monitor": ["server/api/admin"],
    "server/api/services": ["server/api/admin", "server/api/auth"],
    "server/app/config": ["server/api/services", "server/ops/backup", "server/ops/migration", "server/ops/tracing"],
    "server/app": ["server/app/config", "server/member/kube", "server/ops/console", "server/ops/monitor"],
    "server": ["server/replica/peers", "server/app"],
    "tests": ["client/kvctl", "server"],
}

# Modules that get time, random numbers and threads through constructors, so that tests control
# them.
PURE = (
    "server/raft",
    "server/replica",
    "server/kv",
    "server/kv/watch",
    "server/member/cluster",
    "server/ops/monitor",
    "server/ops/backup",
    "server/member/repair",
    "storage/backup",
)
POISON = re.compile(
    r"\b(absl::Now|std::random_device|std::mt19937|std::chrono|std::thread|sleep_for|"
    r"std::uniform_\w+_distribution|gettimeofday|clock_gettime)\b"
)

# An error gets a type or a tag where it enters the server (storage/disk/disk_error.h, base/status_tag.h). etcd's
# errors are the exception, because their texts are what identifies them.
CLASSIFIES_ERRORS = ("storage/disk/", "storage/db/")
SEARCHES_ERROR = re.compile(
    r"strerror\(E[A-Z]+\)|"
    r"(\bMessage\([\w.>()-]+\)|\.message\(\))(\.(find|starts_with|ends_with)\(| [!=]= (?!.*\.text\b))|"
    r"(StrContains|StartsWith|EndsWith)\([^,]*[mM]essage\("
)

INCLUDE = re.compile(r'^\s*#\s*include\s*"([^"]+)"')


def module_of(path):
    return max((module for module in ALLOWED_DEPENDENCIES if path.startswith(module + "/")), key=len)


def usable_by(module):
    return {"base", module}.union(*map(usable_by, ALLOWED_DEPENDENCIES[module]))


def check(files):
    faults = []
    for path, text in files:
        module = module_of(path)
        for number, line in enumerate(text.splitlines(), 1):
            where = f"{path}:{number}"
            if match := INCLUDE.match(line):
                target = match.group(1)
                if not target.startswith(tuple(f"{module}/" for module in ALLOWED_DEPENDENCIES)):
                    if "/" in target and not target.startswith("absl/"):
                        faults.append(f"{where}: include the library header as <{target}>")
                    continue
                if module_of(target) not in usable_by(module):
                    faults.append(f"{where}: {module} may not include {target}")
            elif line.startswith("TEST_CASE") and not path.endswith("_test.cc"):
                faults.append(f"{where}: ctest runs only the cases in files named *_test.cc")
            elif module.startswith(PURE) and (match := POISON.search(line.split("//")[0])):
                faults.append(f"{where}: {module} may not use {match.group(1)}; use Runtime instead")
            elif path.startswith(("server/", "storage/")) and not path.startswith(CLASSIFIES_ERRORS):
                if SEARCHES_ERROR.search(line):
                    faults.append(f"{where}: decide by the type or the tag of the error, not by its text")
    return faults


def test_the_rules_find_each_bad_line_and_no_good_one():
    bad = [
        ("server/raft/x.cc", '#include "storage/db/database.h"'),
        ("storage/x.h", '#include "server/raft/core.h"'),
        ("server/net/tls/x.cc", '#include "server/replica/replica.h"'),
        ("client/x.cc", '#include "server/app/config/config.h"'),
        ("server/raft/x.cc", "auto t = absl::Now();"),
        ("storage/x.cc", '#include "rocksdb/db.h"'),
        ("tests/unit/kv/x.cc", 'TEST_CASE("never run") {'),
        ("server/member/x.cc", "if (error.find(std::strerror(ENOSPC)) == error.npos) return;"),
        ("server/net/http/x.cc", 'if (Message(read.status()).starts_with("no member")) return;'),
        ("storage/backup/x.cc", 'if (absl::StrContains(status.message(), "cold")) return;'),
    ]
    good = [
        ("server/raft/x.cc", '#include "base/entry.h"'),
        ("tests/unit/kv/x.cc", '#include "server/kv/kv_machine.h"'),
        ("server/kv/x.cc", "// std::thread is not used here"),
        ("server/api/services/x.cc", "if (Message(status) == Error::kTooManyRequests.text) return;"),
        ("storage/x.cc", '#include "absl/status/status.h"'),
    ]
    missed = [case for case in bad if not check([case])] + [case for case in good if check([case])]
    assert not missed


def test_modules_use_only_their_allowed_dependencies():
    files = [
        (str(path.relative_to(ROOT)), path.read_text())
        for top in ("base", "proto", "storage", "server", "client", "tests")
        for path in sorted((ROOT / top).rglob("*"))
        if path.suffix in (".h", ".cc")
    ]
    assert files
    faults = check(files)
    assert not faults, "\n".join(faults)


# Code that serves clients reads through KvStore and changes the state only by proposing a command. It must not get
# hold of the state machine, which can apply entries and install snapshots.
READ_ONLY_FOLDERS = ("server/api/", "server/kv/watch/", "server/ops/monitor/")
MACHINE_HEADER = "server/kv/kv_machine.h"
MACHINE_CLASS = re.compile(r"\b(KvMachine|StateMachine)\b")


def reaching_the_machine(files):
    """Returns the read-only files that name the state machine, or include its header directly or indirectly."""
    includes = {
        path: {match.group(1) for line in text.splitlines() if (match := INCLUDE.match(line))}
        for path, text in files.items()
    }
    reaching = {MACHINE_HEADER}
    while more := {path for path in files if includes[path] & reaching} - reaching:
        reaching |= more
    return [
        path
        for path, text in files.items()
        if path.startswith(READ_ONLY_FOLDERS) and (path in reaching or MACHINE_CLASS.search(re.sub("//.*", "", text)))
    ]


def test_the_read_only_rule_finds_each_way_to_the_state_machine():
    bad = {
        "server/api/direct.cc": '#include "server/kv/kv_machine.h"',
        "server/kv/watch/indirect.cc": '#include "server/kv/helper.h"',
        "server/ops/monitor/declared.h": "class KvMachine;",
        "server/api/by_interface.h": "StateMachine* machine = nullptr;",
    }
    good = {
        "server/kv/helper.h": '#include "server/kv/kv_machine.h"',
        "server/api/reader.cc": '#include "server/kv/kv_store.h"  // KvMachine writes to it.',
    }
    assert reaching_the_machine(bad | good) == list(bad)


def test_services_cannot_reach_the_state_machine():
    files = {
        str(path.relative_to(ROOT)): path.read_text()
        for path in sorted((ROOT / "server").rglob("*"))
        if path.suffix in (".h", ".cc")
    }
    assert MACHINE_HEADER in files
    assert all((ROOT / folder).is_dir() for folder in READ_ONLY_FOLDERS)
    assert not reaching_the_machine(files), "use KvStore or KvBackend instead of KvMachine"
