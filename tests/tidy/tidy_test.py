"""Checks which rooms include which others. Run it from the top of the source tree.

A file's room is the longest key of ARROWS that its path begins with. Rooms that must be
deterministic may not use clocks, random numbers or threads. The library dependencies in CMake have the same directions,
but they do not cover headers.
"""

import pathlib
import re
import sys

# A room may use the rooms that it lists, the rooms that those may use, and `base`.
ARROWS = {
    "base": [],
    "proto": [],
    "storage": [],
    "storage/etcd": ["proto", "storage"],
    "storage/objects": ["storage"],
    "storage/backup": ["storage/objects"],
    "client": ["proto"],
    "client/kvctl": ["client", "storage/etcd", "server/backup"],  # A restore applies log entries.
    "server/runtime": [],
    "server/raft": [],
    "server/replica": ["server/raft", "server/runtime", "storage", "proto"],
    "server/kv": ["server/replica"],
    "server/watch": ["server/kv"],
    "server/backup": ["server/kv", "storage/backup"],
    "server/cluster": ["server/kv"],
    "server/repair": ["server/cluster"],
    "server/node": ["server/backup", "server/repair", "storage/etcd"],
    "server/kube": ["server/cluster"],
    "server/tls": ["server/runtime", "storage"],
    "server/http": ["server/tls"],
    "server/peers": ["server/http", "server/replica"],
    "server/rpc": ["server/http", "server/replica"],
    "server/auth": ["server/http", "server/kv"],
    "server/limits": ["server/kv", "server/rpc"],
    "server/console": ["server/http"],
    "server/admin": ["server/console", "server/rpc", "server/watch"],
    "server/monitor": ["server/admin"],
    "server/services": ["server/monitor", "server/auth", "server/limits"],
    "server/config": ["server/node", "server/services"],
    "server/process": ["server/config", "server/kube"],
    "server": ["server/peers", "server/process"],
    "tests": ["client/kvctl", "server"],
}

# Rooms that get time, random numbers and threads through constructors, so that tests control
# them.
PURE = ("server/raft", "server/replica", "server/kv", "server/watch", "server/cluster", "server/monitor",
        "server/backup", "server/repair", "storage/backup")
POISON = re.compile(
    r"\b(absl::Now|std::random_device|std::mt19937|std::chrono|std::thread|sleep_for|"
    r"std::uniform_\w+_distribution|gettimeofday|clock_gettime)\b"
)

INCLUDE = re.compile(r'^\s*#\s*include\s*"([^"]+)"')


def room_of(path):
    return max((room for room in ARROWS if path.startswith(room + "/")), key=len)


def usable_by(room):
    return {"base", room}.union(*map(usable_by, ARROWS[room]))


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
                if room_of(target) not in usable_by(room):
                    faults.append(f"{where}: {room} may not include {target}")
            elif line.startswith("TEST_CASE") and not path.endswith("_test.cc"):
                faults.append(f"{where}: ctest runs only the cases in files named *_test.cc")
            elif room.startswith(PURE) and (match := POISON.search(line.split("//")[0])):
                faults.append(f"{where}: {room} may not use {match.group(1)}; use Runtime instead")
    return faults


def self_check():
    """Checks the rules themselves: every bad line must be found, and no good one."""
    bad = [
        ("server/raft/x.cc", '#include "storage/db/database.h"'),
        ("storage/x.h", '#include "server/raft/core.h"'),
        ("server/tls/x.cc", '#include "server/replica/replica.h"'),
        ("client/x.cc", '#include "server/config/config.h"'),
        ("server/raft/x.cc", "auto t = absl::Now();"),
        ("storage/x.cc", '#include "rocksdb/db.h"'),
        ("tests/unit/kv/x.cc", 'TEST_CASE("never run") {'),
    ]
    good = [
        ("server/raft/x.cc", '#include "base/entry.h"'),
        ("tests/unit/kv/x.cc", '#include "server/kv/kv_machine.h"'),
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
        for top in ("base", "proto", "storage", "server", "client", "tests")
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
