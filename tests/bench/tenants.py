"""Measures an application that puts 200 keys per second, while another one floods.

Both authenticate, share an address, and use the leader. In kvd, the flooding one has a quota.
Each flood gets a new cluster of three. Takes about seven minutes with etcd.
The exit status is 1 if kvd gives the quiet application an error, or a 99th percentile of 50 ms or more.
"""

import argparse
import contextlib
import functools
import gzip
import json
import multiprocessing
import os
import pathlib
import resource
import signal
import subprocess
import sys
import time
import types

from kvdtest.environment import BIN, clean_environment
from kvdtest.floods import frame_floods, open_streams
from kvdtest.grpc_client import (
    DATA,
    END_HEADERS,
    END_STREAM,
    HEADERS,
    Connection,
    connect,
    envelope,
    field,
    frame,
    request_headers,
)
from kvdtest.json_client import b64
from kvdtest.protos import etcd, serialized
from kvdtest.users import READWRITE, Client
from servers import Servers, find_etcd
from timed_client import await_leader, await_ready, milliseconds, print_table

P99_MAX = 50  # Milliseconds.
MEMBER_BYTES_MAX = 2 << 30  # A round ends if the leader grows beyond this, to protect the machine.
QUOTA = ["--bytes=32MiB", "--keys=20000", "--writes-per-second=500"]
KEYS, LEASE = 10_000, 5  # The flooding application has so many keys, with this lease, and the key LARGE.
LARGE, ALL = "t/large", {"key": "t/many/", "range_end": "t/many0"}
MEGABYTE = os.urandom(1_000_000)
WATCH = "/etcdserverpb.Watch/Watch"
OK, INVALID_ARGUMENT, PERMISSION_DENIED = "0", "3", "7"


def repeat(target, method, request, *flags):
    path = target.servers.folder / "request"
    path.write_bytes(serialized(request))
    arguments = ["repeat", f"/etcdserverpb.{method}", path, f"--token={target.token}", *flags]
    return [BIN / "kvbench", *arguments, f"--endpoints={target.endpoint}"]


def send_once(target, method, request):
    """Returns the gRPC status."""
    (status,) = json.loads(subprocess.check_output(repeat(target, method, request, "--total=1")))["answers"]
    return status


# A flood is a function that prepares the attack on a target. It returns a function that the attacker calls forever.


def calls(method, request, at_once=4000, status=OK):
    """Keeps `at_once` equal calls open on four connections, and reads the responses."""

    def prepare(target):
        if (got := send_once(target, method, request)) != status:
            sys.exit(f"{target.servers.kind} answers {method} with the status {got}, so this flood would test nothing")
        command = repeat(target, method, request, "--conns=4", f"--streams={at_once // 4}", "--duration=3600")
        return functools.partial(subprocess.run, command, capture_output=True)

    return prepare


def unread(make, connections, http2=True):
    """Sends each text of `make(token)` on a new connection, and reads nothing. Keeps the newest `connections` open."""

    def prepare(target):
        texts, held = make(target.token), []

        def attack():
            for text in texts:
                with contextlib.suppress(OSError):
                    held.append(
                        Connection(target.endpoint, 0, 2).socket if http2 else connect(target.endpoint, 2, None)
                    )
                    held[-1].sendall(text)
                if len(held) > connections:
                    held.pop(0).close()
                time.sleep(1 / connections)

        return attack

    return prepare


def streams(path, count, request=None, connections=1):
    return unread(lambda token: [open_streams(path, count, request, token)], connections)


def compressed(token):
    headers = request_headers("/etcdserverpb.KV/Txn", extra=[("grpc-encoding", "gzip"), ("token", token)])
    body = envelope(gzip.compress(field(1, b"") * 900_000), compressed=True)
    return [
        b"".join(frame(HEADERS, END_HEADERS, n, headers) + frame(DATA, END_STREAM, n, body) for n in range(1, 200, 2))
    ]


def json_gets(token):
    body = json.dumps({"key": b64(LARGE)})
    head = f"POST /v3/kv/range HTTP/1.1\r\nHost: x\r\nAuthorization: {token}\r\nContent-Length: {len(body)}\r\n\r\n"
    return [(head + body).encode() * 100]


def compares(compare, count):
    return etcd.TxnRequest(compare=[compare] * count, success=[{"request_put": {"key": "t/k"}}])


FLOODS = {
    "none": lambda target: signal.pause,
    "puts": calls("KV/Put", etcd.PutRequest(key="t/k", value="v" * 256)),
    "large-puts": calls("KV/Put", etcd.PutRequest(key="t/k", value=MEGABYTE), 100),
    "rewrites": calls("KV/Put", etcd.PutRequest(key=LARGE, ignore_value=True), 1000),
    "forbidden-puts": calls("KV/Put", etcd.PutRequest(key="k"), status=PERMISSION_DENIED),
    "deletions": calls("KV/DeleteRange", etcd.DeleteRangeRequest(key="t/none")),
    "long-deletions": calls("KV/DeleteRange", etcd.DeleteRangeRequest(key=b"t/" + MEGABYTE), 100),
    "range-compares": calls("KV/Txn", compares({"result": "GREATER", "target": "VERSION", **ALL}, 9), 100),
    "value-compares": calls("KV/Txn", compares({"result": "GREATER", "target": "VALUE", "key": LARGE}, 30), 100),
    "leases": calls("Lease/LeaseGrant", etcd.LeaseGrantRequest(TTL=3600)),
    "scans": calls("KV/Range", etcd.RangeRequest(**ALL, min_mod_revision=1 << 60), 1500),
    "lease-keys": calls("Lease/LeaseTimeToLive", etcd.LeaseTimeToLiveRequest(ID=LEASE, keys=True), 1500),
    "large-gets": calls("KV/Range", etcd.RangeRequest(key=LARGE), 200),
    "unknown-fields": calls("KV/Range", field(1, "t/k") + field(15, MEGABYTE), 100),
    "passwords": calls("Auth/Authenticate", etcd.AuthenticateRequest(name="root", password="x"), 200, INVALID_ARGUMENT),
    "unread-gets": streams("/etcdserverpb.KV/Range", 1000, etcd.RangeRequest(key=LARGE)),
    "unread-json": unread(json_gets, 300, http2=False),
    "idle-streams": streams(WATCH, 600_000),
    "watches": streams(WATCH, 1000, etcd.WatchRequest(create_request={**ALL, "start_revision": 1}), 20),
    "gzip": unread(compressed, 10),
    "frames": unread(lambda token: [frames for _, _, frames in frame_floods(WATCH)], 20),
    "connections": unread(lambda token: [b"P"], 5000, http2=False),
}


def add_tenants(servers, leader):
    """Returns the target of the flood, and the token of the quiet application."""
    target = types.SimpleNamespace(servers=servers, endpoint=f"127.0.0.1:{servers.client[leader]}", token="")
    admin = Client(target)
    admin.do("Lease/LeaseGrant", ID=LEASE, TTL=3600)
    for first in range(0, KEYS, 125):
        puts = [{"key": f"t/many/{first + n:05}", "value": "v", "lease": LEASE} for n in range(125)]
        admin.do("KV/Txn", success=[{"request_put": put} for put in puts])
    if servers.kind == "kvd":
        servers.kvctl("quota", "set", "t/", *QUOTA)
    admin.add_user("noisy", (READWRITE, "t/", "t0"))
    admin.add_user("quiet", (READWRITE, "k", "l"))
    admin.enable()
    target.token = admin.login("noisy").token
    assert send_once(target, "KV/Put", etcd.PutRequest(key=LARGE, value=MEGABYTE)) == OK
    return target, admin.login("quiet").token


def attack_forever(attack):
    os.setpgid(0, 0)
    os.nice(19)  # A real attacker has processors of its own.
    most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    while True:
        attack()


def resident_bytes(process):
    return int(pathlib.Path(f"/proc/{process.pid}/statm").read_text().split()[1]) * resource.getpagesize()


def measure(kind, program, flood, options):
    """Returns the table's cell, and whether the quiet application was served well."""
    with Servers(kind, program, 3, options.dir) as servers, contextlib.ExitStack() as stack:
        await_ready(servers)
        leader = await_leader(servers)
        target, token = add_tenants(servers, leader)
        attacker = multiprocessing.get_context("fork").Process(target=attack_forever, args=[FLOODS[flood](target)])
        quiet = servers.spawn(
            "put", f"--token={token}", "--rate=200", "--target=leader", "--streams=500", f"--duration={options.seconds}"
        )
        stack.callback(stack.enter_context(quiet).kill)
        attacker.start()
        os.setpgid(attacker.pid, attacker.pid)
        stack.callback(os.killpg, attacker.pid, signal.SIGKILL)
        deadline = time.monotonic() + options.seconds + 2
        while quiet.poll() is None:
            if resident_bytes(servers.processes[leader]) > MEMBER_BYTES_MAX:
                return "over 2 GiB of memory", False
            if time.monotonic() > deadline:
                return "stalls for over 2 s", False
            time.sleep(0.05)
        if not attacker.is_alive():
            sys.exit(f"the flood {flood} exited early")
        result = servers.finish(quiet)
    errors = result["operations"] + result["unanswered"] - result["answers"].get(OK, 0)
    p99 = result["latency_ms"]["p99"]
    return milliseconds(p99) + (f", {errors} errors" if errors else ""), errors == 0 and p99 < P99_MAX


def main():
    clean_environment()
    parser = argparse.ArgumentParser(prog="./dev bench --tenants", description=__doc__)
    add = parser.add_argument
    add("--tenants", action="store_true", help=argparse.SUPPRESS)
    add("--only", nargs="+", choices=FLOODS, default=list(FLOODS), metavar="FLOOD", help="some of: %(choices)s")
    add("--seconds", type=float, default=5, help="duration of each flood (default: %(default)s)")
    add("--kvd", default=BIN / "kvd", help="the kvd binary to measure")
    add("--etcd", default=find_etcd(), help="the etcd to compare with; empty for none")
    add("--dir", help="parent of the data directories (default: a temporary directory)")
    options = parser.parse_args()
    rows, all_met = [], True
    for flood in options.only:
        cell, met = measure("kvd", options.kvd, flood, options)
        all_met &= met
        rows.append([f"`{flood}`", cell if met else f"**{cell}**"])
        if options.etcd:
            rows[-1].append(measure("etcd", options.etcd, flood, options)[0])
        print(time.strftime("%T"), *rows[-1], file=sys.stderr)
    print_table(["flood", "kvd", "etcd"][: len(rows[0])], rows)
    return 0 if all_met else 1


if __name__ == "__main__":
    sys.exit(main())
