import os

import grpc
from kvd.v1 import kv_pb2, kv_pb2_grpc

# Without pings, the client stays connected to a member that hangs.
options = [
    ("grpc.keepalive_time_ms", 10_000),
    ("grpc.keepalive_permit_without_calls", 1),
    ("grpc.http2.ping_timeout_ms", 5_000),
    ("grpc.http2.max_pings_without_data", 0),
]
kv = kv_pb2_grpc.KVStub(grpc.insecure_channel(os.environ["KVD_ENDPOINT"], options))
kv.Put(kv_pb2.PutRequest(key=b"greeting", value=b"hello from Python"), timeout=5)
print(kv.Get(kv_pb2.GetRequest(key=b"greeting"), timeout=5).pair.value.decode())
