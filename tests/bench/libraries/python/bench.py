"""Measures the Python library, or bare stubs that send the same requests, and prints one number."""

import argparse
import concurrent.futures
import itertools
import time

import grpc

import kvd
from kvd.v1 import kv_pb2, kv_pb2_grpc

TIMEOUT = 10
CACHE_CHANGES = 2000


def library_workers(endpoints, value):
    kv = kvd.connect(endpoints)
    return lambda key: {"put": lambda: kv.put(key, value), "get": lambda: kv.get(key).value}


def stub_workers(endpoints, value):
    stub = kv_pb2_grpc.KVStub(grpc.insecure_channel(endpoints.split(",")[0]))

    def new_worker(key):
        session, sequences = stub.OpenSession(kv_pb2.OpenSessionRequest(), TIMEOUT).session, itertools.count(1)

        def put():
            identity = kv_pb2.WriteId(session=session, sequence=next(sequences))
            return stub.Put(kv_pb2.PutRequest(key=key, value=value, write_id=identity), TIMEOUT).revision

        return {"put": put, "get": lambda: stub.Get(kv_pb2.GetRequest(key=key), TIMEOUT).pair.value}

    return new_worker


def throughput(new_worker, op, workers, seconds):
    start = time.monotonic() + min(seconds / 4, 0.5)

    def work(number):
        calls = new_worker(b"/bench/libraries/%d" % number)
        calls["put"]()
        call, count = calls[op], 0
        while (now := time.monotonic()) < start + seconds:
            call()
            count += now >= start
        return count

    with concurrent.futures.ThreadPoolExecutor(workers) as pool:
        return sum(pool.map(work, range(workers))) / seconds


def microseconds_per_change(endpoints, count, value):
    """The CPU time to put a key and to wait until the cache has it. The put costs the same for any cache."""
    prefix = f"/bench/cache/{count}/"
    keys = [f"{prefix}{number}" for number in range(count)]
    with kvd.connect(endpoints) as kv:
        for start in range(0, count, 128):
            kv.batch(dict.fromkeys(keys[start : start + 128], value))
        cache = kv.cache(prefix)
        assert len(cache) == count
        began = time.process_time()
        for number in range(CACHE_CHANGES):
            cache.wait_for(kv.put(keys[number * count // CACHE_CHANGES], value))
        return (time.process_time() - began) * 1e6 / CACHE_CHANGES


def main():
    clients = {"library": library_workers, "stubs": stub_workers}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("-endpoints", required=True)
    parser.add_argument("-client", choices=clients, default="library")
    parser.add_argument("-op", choices=["put", "get", "cache"], default="put")
    for name, default in ("bytes", 100), ("workers", 1), ("seconds", 5.0), ("keys", 100_000):
        parser.add_argument(f"-{name}", type=type(default), default=default)
    options = parser.parse_args()
    value = b"x" * options.bytes
    if options.op == "cache":
        print(microseconds_per_change(options.endpoints, options.keys, value))
    else:
        new_worker = clients[options.client](options.endpoints, value)
        print(throughput(new_worker, options.op, options.workers, options.seconds))


if __name__ == "__main__":
    main()
