"""Checks which modules include which others. Run it from the top of the source tree.

A module is the longest key of ARROWS that a file's path begins with. It may include its own
headers, the listed modules or headers, and libraries. Modules that must be deterministic may not
use clocks, random numbers or threads. The library dependencies in CMake have the same directions,
but they do not cover headers.
"""

import pathlib
import re
import sys

ARROWS = {
    "proto": [],
    "storage": [],
    "server/raft": ["base/entry.h", "base/check.h", "base/mark.h"],
    "server/replica": ["server/raft", "storage", "proto/internal"],
    "server/kv": [
        *(f"server/replica/{part}.h" for part in ("caller", "loop_handle", "machine", "result", "runtime", "turn")),
        "server/raft/members.h",
        "storage",
        "proto",
    ],
    "server/watch": [
        "server/kv",
        "server/runtime/loop_handle.h",
        "server/runtime/runtime.h",
        "storage",
        "proto",
    ],
    "server/cluster": ["server/raft", "server/replica", "storage", "proto/internal"],
    "server/kube": ["server/cluster/outside.h", "server/runtime/runtime.h", "storage"],
    "server/tls": ["server/runtime/runtime.h", "server/runtime/thread_runtime.h", "storage"],
    "server/auth": ["server/http/call_context.h", "server/kv", "server/runtime/runtime.h", "server/tls", "storage", "proto"],
    "server/http": [
        "base/login.h", "server/runtime/busy_poll.h", "server/runtime/runtime.h",
        "server/runtime/turn.h", "server/tls", "storage"],
    "server/peers": ["server/http", "server/raft", "server/replica", "server/tls", "storage", "proto/internal"],
    "server/rpc": ["server/http", "server/runtime/runtime.h", "base/mutex.h", "base/status.h", "proto"],
    "server/admin": [
        "server/http",
        "server/rpc/rpc_metrics.h",
        "server/replica",
        "server/kv",
        "server/watch",
        "storage",
    ],
    "server/services": [
        "server/admin",
        "server/auth",
        "base/x509/certificates.h",
        "server/http",
        "server/rpc",
        "server/replica",
        "server/raft",
        "server/kv",
        "server/watch",
        "storage",
        "proto",
    ],
    "server": ["server", "storage", "proto"],
    "client": [
        "proto",
        *(f"server/tls/{part}.h" for part in ("chain", "names")),
        *(f"storage/{part}.h" for part in (
            "backup", "descriptor", "peer_key", "restore", "standard_files", "status", "url")),
    ],
    "tests": [""],
}

# Modules that get time, random numbers and threads through constructors, so that tests control
# them.
PURE = ("server/raft", "server/kv", "server/watch", "server/cluster")
POISON = re.compile(
    r"\b(absl::Now|std::random_device|std::mt19937|std::chrono|std::thread|sleep_for|"
    r"std::uniform_\w+_distribution|gettimeofday|clock_gettime)\b"
)

INCLUDE = re.compile(r'^\s*#\s*include\s*"([^"]+)"')


def room_of(path):
    return max((room for room in ARROWS if path.startswith(room + "/")), key=len)


def check(files):
    faults = []
    for path, text in files:
        room = room_of(path)
        for number, line in enumerate(text.splitlines(), 1):
            where = f"{path}:{number}"
            if match := INCLUDE.match(line):
                target = match.group(1)
                if not target.startswith(tuple(f"{room}/" for room in ARROWS)):
                    if "/" in target and not target.startswith("absl/"):
                        faults.append(f"{where}: include the library header as <{target}>")
                    continue
                allowed = [room, *ARROWS[room]]
                if not any(target == a or a == "" or target.startswith(a + "/") for a in allowed):
                    faults.append(f"{where}: {room} may not include {target}")
            elif line.startswith("TEST_CASE") and not path.endswith("_test.cc"):
                faults.append(f"{where}: ctest runs only the cases in files named *_test.cc")
            elif room.startswith(PURE) and (match := POISON.search(line.split("//")[0])):
                faults.append(f"{where}: {room} may not use {match.group(1)}; use Runtime instead")
    return faults


def self_check():
    """Checks the rules themselves: every bad line must be found, and no good one."""
    bad = [
        ("server/raft/x.cc", '#include "storage/database.h"'),
        ("storage/x.h", '#include "server/raft/core.h"'),
        ("server/kv/x.cc", '#include "server/replica/replica.h"'),
        ("client/x.cc", '#include "server/config/config.h"'),
        ("server/raft/x.cc", "auto t = absl::Now();"),
        ("storage/x.cc", '#include "rocksdb/db.h"'),
        ("tests/kv/x.cc", 'TEST_CASE("never run") {'),
    ]
    good = [
        ("server/raft/x.cc", '#include "base/entry.h"'),
        ("tests/kv/x.cc", '#include "server/kv/kv_machine.h"'),
        ("server/kv/x.cc", "// std::thread is not used here"),
        ("storage/x.cc", '#include "absl/status/status.h"'),
    ]
    missed = [case for case in bad if not check([case])] + [case for case in good if check([case])]
    if missed:
        sys.exit(f"tidy: the rules give a wrong result for {missed}")


def main():
    self_check()
    files = [
        (str(path), path.read_text())
        for top in ("proto", "storage", "server", "client", "tests")
        for path in sorted(pathlib.Path(top).rglob("*"))
        if path.suffix in (".h", ".cc")
    ]
    if not files:
        sys.exit("tidy: no source files found; run it from the top of the source tree")
    faults = check(files)
    print("\n".join(faults))
    print(f"tidy: {len(files)} files, {len(faults)} errors")
    sys.exit(bool(faults))


main()
