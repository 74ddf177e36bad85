"""`discovery.py ADDRESS` registers an instance while it runs. `discovery.py` lists the instances."""

import sys

from common import Client, Lease, retry
from etcd import rpc_pb2 as pb
from etcd.rpc_pb2_grpc import KVStub

PREFIX = b"/app/instances/"


def register(client, address):
    with Lease(client) as lease:
        # Each lease has its own key, so a delayed put cannot replace a newer registration.
        key = PREFIX + b"%d" % lease.id
        client.call(KVStub, "Put", pb.PutRequest(key=key, value=address, lease=lease.id))
        print("registered", flush=True)
        lease.lost.wait()
        print("the lease is lost", file=sys.stderr)


client = Client()
while len(sys.argv) > 1:
    retry(register, client, sys.argv[1].encode())
for pair in retry(client.get_prefix, PREFIX).kvs:
    print(pair.value.decode())
