"""Checks the layering of the source tree, and a few rules for single lines.

The three tables below say which folder may include which. CMake's library dependencies have the same directions, but
they don't cover headers. Code that must be deterministic may not use clocks, random numbers or threads, and an error's
text may be searched only for what etcd, gRPC or RocksDB define.
"""

import re

import pytest

from kvdtest.environment import ROOT

pytestmark = pytest.mark.core

FOUNDATION = ["base", "proto", "storage"]
CORE = ["server/raft", "server/replica", "server/kv"]

# 1. The layers, from the lowest to the highest. A folder may include itself and the folders in its row. A row for a
# subfolder adds to the row of its parent. Note that api and member don't know each other.
MAY_INCLUDE = {
    "base": [],
    "proto": ["base"],
    "storage": ["base"],
    "storage/etcd": ["proto"],
    # The server has eight folders.
    "server/raft": ["base"],
    "server/net": [*FOUNDATION],
    "server/replica": [*FOUNDATION, "server/raft"],
    "server/replica/peers": ["server/net"],
    "server/kv": [*FOUNDATION, "server/raft", "server/replica"],
    "server/api": [*FOUNDATION, *CORE, "server/net"],
    "server/member": [*FOUNDATION, *CORE],
    "server/ops": [*FOUNDATION, *CORE, "server/net", "server/api", "server/member"],
    "server/app": [*FOUNDATION, *CORE, "server/net", "server/api", "server/member", "server/ops"],
    "server/main.cc": [*FOUNDATION, "server"],
    # Of the client, only kvctl's backup commands include server code, because a restore applies log entries.
    "client": ["base", "proto"],
    "client/kvctl/backup": ["storage", *CORE, "server/ops"],
    "client/kvctl/files": ["storage/disk"],
    "client/kvctl/provision": ["storage/backup", "storage/disk", "storage/objects"],
    "tests": [*FOUNDATION, "server", "client"],
}

# 2. The order within a layer. A subfolder may include the groups to its left, but not the others in its own group.
# "." stands for the folder's own files, and for the subfolders that aren't named.
SUBFOLDERS = {
    "base": [["."], ["runtime"]],
    "storage": [["."], ["etcd", "objects"], ["backup"]],
    "server/net": [["tls"], ["http"]],
    "server/replica": [["."], ["peers"]],
    "server/kv": [["."], ["watch"]],
    "server/api": [["auth", "rpc"], ["limits"], ["admin"], ["services"]],
    "server/member": [["cluster"], ["repair"], [".", "kube"]],
    "server/ops": [["backup", "console", "migration", "monitor", "tracing"]],
    "server/app": [["config"], ["."]],
    "client": [["cpp"], ["examples", "kvctl"]],
    "client/kvctl": [
        ["files", "output"],
        ["cli"],
        ["remote"],
        ["backup", "cluster", "keys", "provision"],
        ["app"],
        ["."],
    ],
}

# 3. Folders that only some may include, whatever the first table says. The main rule is that the database works
# without its operational extras: they implement interfaces of api and member, and app connects them.
USERS_OF_OPS = ["server/ops", "server/app", "server/main.cc", "client/kvctl/backup"]
# The parts of kvctl that may connect to a cluster. Provisioning only writes files.
KVCTL_ONLINE = [f"client/kvctl/{part}" for part in ("remote", "backup", "cluster", "keys", "app", "main.cc")]
ONLY_FOR = {
    "server/ops": USERS_OF_OPS,
    "storage/backup": [*USERS_OF_OPS, "client/kvctl/provision"],
    "storage/etcd": USERS_OF_OPS,
    "storage/objects": [*USERS_OF_OPS, "storage/backup", "client/kvctl/provision"],
    "client/cpp": KVCTL_ONLINE,
    "client/kvctl/remote": KVCTL_ONLINE,
    # The others reach their peers through the interface Network, which the simulation replaces.
    "server/replica/peers": ["server/ops/tracing", "server/app"],
    # Raft, the storage and the client have no event loops.
    "base/runtime": [folder for folder in MAY_INCLUDE if folder.startswith("server/") and folder != "server/raft"],
}

# Code that gets time, random numbers and threads through constructors, so that tests control them.
PURE = [
    *CORE,
    "server/member/cluster",
    "server/member/repair",
    "server/ops/backup",
    "server/ops/monitor",
    "storage/backup",
]
NOT_PURE = ["server/replica/peers/tcp_transport.cc"]  # The real sockets, which the simulation replaces.
POISON = re.compile(
    r"\b(absl::Now|std::random_device|std::mt19937|std::chrono|std::thread|sleep_for|"
    r"std::uniform_\w+_distribution|gettimeofday|clock_gettime)\b"
)

# An error gets a reason, a type or a tag where it is created or enters kvd (proto/error_details.h, base/status_tag.h).
# Other programs' errors have only their text. etcd's are in proto/etcd/errors.h, and these files classify the rest.
CLASSIFIES_ERRORS = ("storage/disk/", "storage/db/", "client/cpp/rpc_errors.cc")
ERROR_TEXT = r"(\b(Message|Text|ErrorText|TextForClients)\([\w.>()-]+\)|[.>](error_)?message\(\))"
SEARCHES_ERROR = re.compile(
    r"strerror\(E[A-Z]+\)|"
    rf"({ERROR_TEXT}(\.(r?find|starts_with|ends_with)\(| [!=]= )|(Contains|StartsWith|EndsWith)\([^,]*{ERROR_TEXT})"
    r"(?!.*Error::k\w+\.text\b|kRejections)"
)

SOURCE_FOLDERS = [*FOUNDATION, "server", "client", "tests"]
INCLUDE = re.compile(r'^\s*#\s*include\s*"([^"]+)"')


def is_in(path, *folders):
    return any(path == folder or path.startswith(folder + "/") for folder in folders)


def place_in(folder, path):
    """Returns the name under which SUBFOLDERS[folder] lists `path`, and the number of its group, which may be None."""
    groups = {name: number for number, group in enumerate(SUBFOLDERS[folder]) for name in group}
    name = path.removeprefix(folder + "/").split("/")[0]
    if name not in groups:
        name = "."
    return name, groups.get(name)


def layering_fault(path, target):
    """Returns why the file `path` may not include the project's header `target`, or None if it may."""
    rows = [folder for folder in MAY_INCLUDE if is_in(path, folder)]
    if not rows:
        return "its folder has no row in MAY_INCLUDE"
    if not any(is_in(target, folder, *MAY_INCLUDE[folder]) for folder in rows):
        return f"it is not in the row of {rows[-1]} in MAY_INCLUDE"
    for folder in SUBFOLDERS:
        if not (is_in(path, folder) and is_in(target, folder)):
            continue
        own_name, own_group = place_in(folder, path)
        target_name, target_group = place_in(folder, target)
        if own_group is None or target_group is None:
            return f"SUBFOLDERS lacks a subfolder of {folder}"
        if own_name != target_name and own_group <= target_group:
            return f"that contradicts the order of {folder} in SUBFOLDERS"
    for folder, users in ONLY_FOR.items():
        if is_in(target, folder) and not is_in(path, folder, "tests", *users):
            return f"{folder} is only for {', '.join(users)}"
    return None


def check(files):
    faults = []
    for path, text in files:
        is_pure = is_in(path, *PURE) and not is_in(path, *NOT_PURE)
        for number, line in enumerate(text.splitlines(), 1):
            where = f"{path}:{number}"
            if match := INCLUDE.match(line):
                target = match.group(1)
                if is_in(target, *SOURCE_FOLDERS):
                    if fault := layering_fault(path, target):
                        faults.append(f"{where}: may not include {target}: {fault}")
                elif "/" in target and not target.startswith("absl/"):
                    faults.append(f"{where}: include the library header as <{target}>")
            elif line.startswith("TEST_CASE") and not path.endswith("_test.cc"):
                faults.append(f"{where}: ctest runs only the cases in files named *_test.cc")
            elif is_pure and (match := POISON.search(line.split("//")[0])):
                faults.append(f"{where}: this folder may not use {match.group(1)}; use Runtime instead")
            elif not path.startswith("tests/") and not path.startswith(CLASSIFIES_ERRORS):
                if SEARCHES_ERROR.search(line):
                    faults.append(f"{where}: decide by the reason or the tag of the error, not by its text")
    return faults


@pytest.mark.parametrize(
    ("line", "allowed"),
    [
        ('if (absl::StrContains(answer.status.message(), "not applied")) {', False),
        ("return Text(status).find(kRateLimit) != std::string::npos;", False),
        ("if (status.error_message().starts_with(kNoMember)) return;", False),
        ('if (Message(pair.status()) == "too slow") return;', False),
        ("if (Message(status) == api::Error::kNoLeader.text) return;", True),
    ],
)
def test_only_etcds_texts_may_decide(line, allowed):
    assert (SEARCHES_ERROR.search(line) is None) == allowed


@pytest.mark.parametrize(
    ("path", "target", "table"),
    [
        ("storage/x.h", "server/raft/core.h", "MAY_INCLUDE"),
        ("storage/mvcc/x.cc", "proto/etcd/rpc.pb.h", "MAY_INCLUDE"),
        ("server/raft/x.cc", "storage/db/database.h", "MAY_INCLUDE"),
        ("server/net/tls/x.cc", "server/replica/replica.h", "MAY_INCLUDE"),
        ("server/replica/x.cc", "server/net/http/socket.h", "MAY_INCLUDE"),
        ("server/api/services/x.cc", "server/member/node.h", "MAY_INCLUDE"),
        ("server/member/x.cc", "server/api/rpc/call.h", "MAY_INCLUDE"),
        ("server/member/x.cc", "server/ops/backup/uploader.h", "MAY_INCLUDE"),
        ("server/api/admin/x.cc", "server/ops/console/console.h", "MAY_INCLUDE"),
        ("server/ops/monitor/x.cc", "server/app/server.h", "MAY_INCLUDE"),
        ("server/ninth/x.cc", "base/entry.h", "MAY_INCLUDE"),
        ("client/x.cc", "server/app/config/config.h", "MAY_INCLUDE"),
        ("client/kvctl/keys/x.cc", "server/raft/members.h", "MAY_INCLUDE"),
        ("client/kvctl/keys/x.cc", "client/kvctl/backup/replay_job.h", "SUBFOLDERS"),
        ("client/kvctl/cli/x.cc", "client/kvctl/remote/session.h", "SUBFOLDERS"),
        ("client/cpp/x.cc", "client/kvctl/cli/printing.h", "SUBFOLDERS"),
        ("client/kvctl/provision/x.cc", "client/kvctl/remote/session.h", "only for"),
        ("storage/mvcc/x.cc", "storage/backup/format.h", "SUBFOLDERS"),
        ("server/member/cluster/x.cc", "server/member/node.h", "SUBFOLDERS"),
        ("server/member/x.cc", "server/member/kube/marker.h", "SUBFOLDERS"),
        ("server/api/rpc/x.cc", "server/api/services/services.h", "SUBFOLDERS"),
        ("server/ops/monitor/x.cc", "server/ops/backup/uploader.h", "SUBFOLDERS"),
        ("server/ops/new/x.cc", "server/ops/new/x.h", "SUBFOLDERS"),
        ("server/member/x.cc", "storage/backup/repository.h", "only for"),
        ("server/api/services/x.cc", "storage/etcd/export.h", "only for"),
        ("client/kvctl/keys/x.cc", "storage/objects/object_store.h", "MAY_INCLUDE"),
        ("server/member/x.cc", "server/replica/peers/peer_network.h", "only for"),
        ("server/raft/x.cc", "base/runtime/runtime.h", "only for"),
    ],
)
def test_a_forbidden_include_is_found(path, target, table):
    [fault] = check([(path, f'#include "{target}"')])
    assert table in fault


@pytest.mark.parametrize(
    ("path", "target"),
    [
        ("server/raft/x.cc", "base/entry.h"),
        ("storage/backup/x.cc", "storage/objects/object_store.h"),
        ("server/replica/peers/x.cc", "server/net/http/socket.h"),
        ("server/member/x.cc", "server/member/repair/repair_record.h"),
        ("server/api/services/kv/x.cc", "server/api/admin/cluster_monitor.h"),
        ("server/ops/backup/x.cc", "server/member/node.h"),
        ("server/ops/migration/x.cc", "storage/etcd/directory.h"),
        ("server/app/config/x.cc", "server/ops/tracing/settings.h"),
        ("server/main.cc", "storage/etcd/directory.h"),
        ("client/kvctl/backup/x.cc", "server/ops/backup/restore.h"),
        ("tests/unit/kv/x.cc", "server/ops/backup/uploader.h"),
    ],
)
def test_an_allowed_include_passes(path, target):
    assert not check([(path, f'#include "{target}"')])


def test_the_rules_find_each_bad_line_and_no_good_one():
    bad = [
        ("server/raft/x.cc", "auto t = absl::Now();"),
        ("server/replica/peers/x.cc", "auto t = absl::Now();"),
        ("storage/x.cc", '#include "rocksdb/db.h"'),
        ("tests/unit/kv/x.cc", 'TEST_CASE("never run") {'),
        ("server/member/x.cc", "if (error.find(std::strerror(ENOSPC)) == error.npos) return;"),
        ("server/net/http/x.cc", 'if (Message(read.status()).starts_with("no member")) return;'),
        ("storage/backup/x.cc", 'if (absl::StrContains(status.message(), "cold")) return;'),
    ]
    good = [
        ("server/replica/peers/tcp_transport.cc", "auto t = absl::Now();"),
        ("server/kv/x.cc", "// std::thread is not used here"),
        ("server/api/services/x.cc", "if (Message(status) == Error::kTooManyRequests.text) return;"),
        ("storage/x.cc", '#include "absl/status/status.h"'),
    ]
    missed = [case for case in bad if not check([case])] + [case for case in good if check([case])]
    assert not missed


def cpp_files():
    files = [
        (str(path.relative_to(ROOT)), path.read_text())
        for top in SOURCE_FOLDERS
        for path in sorted((ROOT / top).rglob("*"))
        if path.suffix in (".h", ".cc")
    ]
    assert files
    return files


def test_modules_use_only_their_allowed_dependencies():
    faults = check(cpp_files())
    assert not faults, "\n".join(faults)


def test_the_architecture_guide_shows_the_same_layers():
    rows = re.findall(r"^\| `server/(\w+)/` \|.*\|(.*)\|$", (ROOT / "ARCHITECTURE.md").read_text(), re.M)
    documented = {layer: set(re.findall(r"`(\w+)`", dependencies)) for layer, dependencies in rows}
    enforced = {}
    for folder, targets in MAY_INCLUDE.items():
        if folder.startswith("server/") and (ROOT / folder).is_dir():
            layers = {target.removeprefix("server/") for target in targets if target.startswith("server/")}
            enforced.setdefault(folder.split("/")[1], set()).update(layers)
    assert documented == enforced


COMMENT = re.compile(r"//.*|/\*.*?\*/")
PATH_FROM_ROOT = re.compile(
    rf"(?<![\w/.-])(?:{'|'.join(SOURCE_FOLDERS)}|docs|helm|k8s|packaging)/[\w/.-]+(?<!\.pb)\.(?:h|cc|md|proto|py)\b"
)


def missing_paths(files):
    """Returns the paths in comments that start at the repository root but don't exist. Ignores generated headers."""
    return [
        f"{path}:{number}: {mentioned}"
        for path, text in files
        for number, line in enumerate(text.splitlines(), 1)
        for comment in COMMENT.findall(line)
        for mentioned in PATH_FROM_ROOT.findall(comment)
        if not (ROOT / mentioned).exists()
    ]


def test_a_missing_path_in_a_comment_is_found():
    text = 'Open("base/a.h");  // See base/check.h, proto/etcd/rpc.pb.h, etcd/server/b.md and server/gone.cc.'
    assert missing_paths([("x.cc", text)]) == ["x.cc:1: server/gone.cc"]


def test_paths_in_comments_exist():
    missing = missing_paths(cpp_files())
    assert not missing, "\n".join(missing)


# Code that serves clients reads through KvStore and changes the state only by proposing a command. It must not get
# hold of the state machine, which can apply entries and install snapshots.
READ_ONLY_FOLDERS = ("server/api/", "server/kv/watch/", "server/ops/monitor/")
MACHINE_HEADER = "server/kv/kv_state_machine.h"
MACHINE_CLASS = re.compile(r"\b(KvStateMachine|StateMachine)\b")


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
        "server/api/direct.cc": '#include "server/kv/kv_state_machine.h"',
        "server/kv/watch/indirect.cc": '#include "server/kv/helper.h"',
        "server/ops/monitor/declared.h": "class KvStateMachine;",
        "server/api/by_interface.h": "StateMachine* machine = nullptr;",
    }
    good = {
        "server/kv/helper.h": '#include "server/kv/kv_state_machine.h"',
        "server/api/reader.cc": '#include "server/kv/kv_store.h"  // KvStateMachine writes to it.',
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
    assert not reaching_the_machine(files), "use KvStore or KvBackend instead of KvStateMachine"
