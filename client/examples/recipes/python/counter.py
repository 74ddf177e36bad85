"""Reads the name of an order from each line, and gives each order the next number exactly once."""

import sys

from common import Client, retry
from etcd import rpc_pb2 as pb
from etcd.rpc_pb2_grpc import KVStub

COUNTER = b"/app/counter"


def number_of(client, order):
    read = pb.TxnRequest(success=[{"request_range": {"key": key}} for key in (order, COUNTER)])
    while True:
        found, counter = (part.response_range.kvs for part in client.call(KVStub, "Txn", read).responses)
        if found:
            return int(found[0].value)  # An earlier attempt was applied.
        # A missing key has the revision 0.
        count, revision = (int(counter[0].value), counter[0].mod_revision) if counter else (0, 0)
        unchanged = pb.Compare(key=COUNTER, target="MOD", result="EQUAL", mod_revision=revision)
        number = b"%d" % (count + 1)
        if client.put_if(unchanged, {COUNTER: number, order: number}):
            return count + 1


client = Client()
for line in sys.stdin.buffer:
    print(retry(number_of, client, b"/app/orders/" + line.rstrip(b"\n")), flush=True)
