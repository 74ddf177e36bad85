"""Takes a lock, reads a line, and writes it to /app/report only if it still holds the lock."""

import sys

from common import Client, Lease, retry
from etcd import rpc_pb2 as pb
from etcd.lock_pb2 import LockRequest
from etcd.lock_pb2_grpc import LockStub
from etcd.rpc_pb2_grpc import KVStub


def write_report(client):
    with Lease(client) as lease:  # The end of the lease releases the lock.
        request = LockRequest(name=b"/app/lock", lease=lease.id)
        key = client.call(LockStub, "Lock", request, timeout=None).key
        own = client.call(KVStub, "Range", pb.RangeRequest(key=key)).kvs
        if not own:
            return False
        token = own[0].create_revision
        print("locked with token", token, flush=True)

        line = input()  # This stands for work that may take longer than the lease lasts.

        held = pb.Compare(key=key, target="CREATE", result="EQUAL", create_revision=token)
        return retry(client.put_if, held, {b"/app/report": line.encode()})


if not retry(write_report, Client()):
    sys.exit("the lock is lost")
print("written")
