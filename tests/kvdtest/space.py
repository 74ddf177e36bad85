"""Fills a member until it refuses writes."""

import os
import shutil
import subprocess

import pytest

from kvdtest.grpc_client import DATA, END_STREAM, HEADERS, RST_STREAM, Connection
from kvdtest.protos import etcd

NO_SPACE = "etcdserver: mvcc: database space exceeded"
BYTES_AT_ONCE = 500_000  # Below the server's flow-control window, which the client does not watch.


def fill(member, prefix, value_bytes, keys=None):
    """Puts random values until the member refuses one. `keys`: overwrites so many keys in turn. Returns
    the number of puts."""
    count = 0
    puts_at_once = max(1, min(100, BYTES_AT_ONCE // value_bytes))
    with Connection(member.endpoint) as connection:
        while True:
            calls = []
            for _ in range(puts_at_once):
                key = f"{prefix}{count if keys is None else count % keys:08}"
                value = os.urandom(value_bytes)
                calls.append(connection.request("/etcdserverpb.KV/Put", etcd.PutRequest(key=key, value=value)))
                count += 1
            connection.send(b"".join(calls))
            waiting, taken = puts_at_once, 0
            while waiting:
                kind, flags, _, payload = connection.read_frame()
                assert kind != RST_STREAM, "the server did not take the request"
                if kind == DATA and payload:
                    taken += 1
                if kind in (DATA, HEADERS) and flags & END_STREAM:
                    waiting -= 1
            if taken < puts_at_once:
                if puts_at_once == 1:
                    return count
                puts_at_once = 1  # Writes on their way count, too. Now fill the rest.


def small_disk(member, megabytes):
    member.data_dir.mkdir()
    mounted = subprocess.run(
        ["mount", "-t", "tmpfs", "-o", f"size={megabytes}m", "tmpfs", member.data_dir], capture_output=True, check=False
    )
    if mounted.returncode != 0:
        pytest.skip("cannot mount a small file system (needs root)")


def shrink_disk(member, other_program, megabytes):
    """Grows the empty file `other_program` so that the member's files and the free space add up to `megabytes`.

    Unlike the free space, this sum doesn't depend on whether a flush or a compaction is running.
    """
    os.posix_fallocate(other_program.fileno(), 0, shutil.disk_usage(member.data_dir).total - (megabytes << 20))
