"""Prints all settings below /app/config/, and prints them again after each change."""

import sys
import time

from common import Client, end_of, retry
from etcd import rpc_pb2 as pb
from etcd.rpc_pb2_grpc import WatchStub

PREFIX = b"/app/config/"


def show(settings):
    pairs = (b"=".join(pair).decode(errors="replace") for pair in sorted(settings.items()))
    print("settings:", *pairs, flush=True)


def follow(client):
    listed = client.get_prefix(PREFIX)
    settings = {pair.key: pair.value for pair in listed.kvs}
    show(settings)

    start = listed.header.revision + 1
    create = pb.WatchCreateRequest(key=PREFIX, range_end=end_of(PREFIX), start_revision=start)
    watch = client.call(WatchStub, "Watch", iter([pb.WatchRequest(create_request=create)]), timeout=None)
    for response in watch:
        if response.canceled:
            print("the watch has ended:", response.cancel_reason or "compacted", file=sys.stderr)
            watch.cancel()
            return
        for event in response.events:
            if event.type == event.DELETE:
                del settings[event.kv.key]
            else:
                settings[event.kv.key] = event.kv.value
        if response.events:
            show(settings)


client = Client()
while True:  # After a compaction, only a new read shows which keys were deleted.
    retry(follow, client)
    time.sleep(0.5)
