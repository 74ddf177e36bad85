"""The program of docs/develop/tutorial.md."""

import os
import pathlib
import time

import grpc
from kvd.v1 import kv_pb2 as pb
from kvd.v1.kv_pb2_grpc import KVStub

PREFIX, COLOR, SESSION = b"/tutorial/", b"/tutorial/color", b"/tutorial/session"

options = [
    ("grpc.service_config", pathlib.Path("service_config.json").read_text()),
    ("grpc.max_receive_message_length", -1),  # The changes of one revision can exceed the default of 4 MiB.
    # Without pings, a watch would wait forever on a member that hangs.
    ("grpc.keepalive_time_ms", 10_000),
    ("grpc.http2.ping_timeout_ms", 5_000),
    ("grpc.http2.max_pings_without_data", 0),
]
kv = KVStub(grpc.insecure_channel(os.environ.get("KVD_ENDPOINT", "127.0.0.1:2379"), options))

# Authenticate, if the cluster requires it.
metadata = []
if user := os.environ.get("KVD_USER"):
    login = kv.Authenticate(pb.AuthenticateRequest(user=user, password=os.environ["KVD_PASSWORD"]), timeout=5)
    metadata = [("authorization", f"Bearer {login.token}")]
call = {"metadata": metadata, "timeout": 5}

# 1. Put and get.
kv.Put(pb.PutRequest(key=COLOR, value=b"blue"), **call)
got = kv.Get(pb.GetRequest(key=COLOR), **call)
print("color is", got.pair.value.decode())

# 2. Compare-and-swap. The second put fails, because the first one has changed the mod_revision.
for color in "green", "red":
    try:
        kv.Put(pb.PutRequest(key=COLOR, value=color.encode(), if_mod_revision=got.pair.mod_revision), **call)
        print("swapped to", color)
    except grpc.RpcError as error:
        if error.code() != grpc.StatusCode.FAILED_PRECONDITION:
            raise
        print("not swapped to", color)

# 3. Put a key that expires.
session = kv.PutWithTtl(pb.PutWithTtlRequest(key=SESSION, value=b"alice", ttl_seconds=1), **call)


# 4. Watch.
def follow(cache, revision):
    """Keeps `cache`, a copy of the prefix at `revision` (0 if there is none yet), current. Yields each new revision."""
    while True:
        if revision:
            request = pb.WatchRequest(prefix=PREFIX, after_revision=revision)
        else:
            cache.clear()
            request = pb.WatchRequest(prefix=PREFIX, send_contents=True)
        try:
            for response in kv.Watch(request, metadata=metadata):
                cache.update((pair.key, pair.value) for pair in response.contents)
                for event in response.events:
                    if event.type == pb.Event.TYPE_PUT:
                        cache[event.pair.key] = event.pair.value
                        print("put", event.pair.key.decode(), event.pair.value.decode())
                    else:
                        cache.pop(event.pair.key, None)
                        print("delete", event.pair.key.decode())
                revision = response.revision  # It stays 0 until the contents are complete.
                if revision:
                    yield revision
        except grpc.RpcError as error:
            if error.code() == grpc.StatusCode.OUT_OF_RANGE:
                revision = 0  # The changes were compacted, so start over.
            elif error.code() not in (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.RESOURCE_EXHAUSTED):
                raise
        time.sleep(1)


cache = {COLOR: got.pair.value}
for revision in follow(cache, got.revision):
    if revision >= session.revision and SESSION not in cache:
        break
print("the session has expired, and color is", cache[COLOR].decode())
