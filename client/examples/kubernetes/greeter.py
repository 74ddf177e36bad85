import pathlib
import time

import grpc
from kv_pb2 import GetRequest, PutRequest
from kv_pb2_grpc import KVStub

FILES = pathlib.Path("/run/kvd")
KEY = b"/greeter/greeting"

tls = grpc.ssl_channel_credentials((FILES / "ca.crt").read_bytes())
# Keepalives let gRPC detect a dead server and reconnect.
keepalive = [
    ("grpc.keepalive_time_ms", 10_000),
    ("grpc.keepalive_timeout_ms", 3_000),
    ("grpc.http2.ping_timeout_ms", 3_000),  # Newer releases of gRPC use this timeout.
]
kv = KVStub(grpc.secure_channel("kvd:2379", tls, keepalive))

while True:
    login = [("token", (FILES / "token").read_text())]  # Kubernetes renews this file.
    try:
        kv.Put(PutRequest(key=KEY, value=b"hello"), metadata=login, timeout=5)
        pair = kv.Get(GetRequest(key=KEY), metadata=login, timeout=5).pair
        print(f"{pair.value.decode()} at revision {pair.mod_revision}")
    except grpc.RpcError as error:
        print(f"{error.code().name}: {error.details()}")
    time.sleep(2)
