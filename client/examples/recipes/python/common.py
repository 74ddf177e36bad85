"""The connection, the retries and the lease of all recipes."""

import contextlib
import os
import pathlib
import random
import sys
import threading
import time

import grpc
from etcd import rpc_pb2 as pb
from etcd.rpc_pb2_grpc import AuthStub, KVStub, LeaseStub

Code = grpc.StatusCode


def read_file(variable):
    path = os.getenv(variable)
    return pathlib.Path(path).read_bytes() if path else None


def open_channel(endpoint):
    scheme, _, address = endpoint.rpartition("://")
    options = [
        # Without pings, a watch does not notice that its member hangs.
        ("grpc.keepalive_time_ms", 10_000),
        ("grpc.http2.ping_timeout_ms", 5_000),
        ("grpc.http2.max_pings_without_data", 0),
        ("grpc.max_reconnect_backoff_ms", 1_000),
        ("grpc.max_receive_message_length", -1),
    ]
    files = [read_file(name) for name in ("KVCTL_CACERT", "KVCTL_KEY", "KVCTL_CERT")]
    if scheme == "https" or any(files):
        return grpc.secure_channel(address, grpc.ssl_channel_credentials(*files), options)
    return grpc.insecure_channel(address, options)


class Client:
    """Calls the cluster that kvctl's variables describe. Threads may share it.

    It repeats no request. If a member fails, the next request goes to the next member.
    """

    def __init__(self):
        endpoints = os.getenv("KVCTL_ENDPOINTS", "127.0.0.1:2379").split(",")
        self.channels = [open_channel(endpoint) for endpoint in endpoints]
        self.current = 0
        self.token = None
        user, _, password = os.getenv("KVCTL_USER", "").partition(":")
        if text := read_file("KVCTL_PASSWORD_FILE"):
            password = text.decode().rstrip("\r\n")
        self.login = pb.AuthenticateRequest(name=user, password=password or os.getenv("KVCTL_PASSWORD"))

    def call(self, stub, method, request, timeout=5):
        """Returns the response, or an iterator for Watch. Raises grpc.RpcError."""
        current, token = self.current, self.token
        channel = self.channels[current]
        try:
            if self.login.name and not token:
                token = self.token = AuthStub(channel).Authenticate(self.login, timeout=5).token
            metadata = [("token", token)] if token else []
            if method in ("Watch", "LeaseKeepAlive"):
                metadata.append(("hasleader", "true"))  # Then a member that is cut off ends the call.
            function = getattr(stub(channel), method)
            if method in ("Lock", "Campaign"):
                return self.wait(function.future(request, timeout, metadata), current)
            response = function(request, timeout, metadata)
            return next(response) if method == "LeaseKeepAlive" else response
        except grpc.RpcError as error:
            if error.code() == Code.UNAUTHENTICATED:
                self.token = None
            elif self.current == current:
                self.current = (current + 1) % len(self.channels)
            raise

    def wait(self, call, member):
        # A client that waits at a cut-off member would block all behind it. So it leaves with its renewals.
        while self.current == member or not call.cancel():
            with contextlib.suppress(grpc.FutureTimeoutError):
                return call.result(timeout=1)
        raise call  # A canceled call is a grpc.RpcError.

    def get_prefix(self, prefix):
        return self.call(KVStub, "Range", pb.RangeRequest(key=prefix, range_end=end_of(prefix)))

    def put_if(self, comparison, pairs):
        """Writes all pairs of a dict in one transaction if the comparison holds. Returns whether it did."""
        puts = [{"request_put": {"key": key, "value": value}} for key, value in pairs.items()]
        return self.call(KVStub, "Txn", pb.TxnRequest(compare=[comparison], success=puts)).succeeded


def end_of(prefix):
    """The end of the range of all keys that begin with prefix."""
    prefix = prefix.rstrip(b"\xff")
    return prefix[:-1] + bytes([prefix[-1] + 1]) if prefix else b"\0"


def retry(attempt, *arguments):
    """Calls attempt until it succeeds, or exits if another attempt cannot help.

    A failed write may have been applied, so attempt must be safe to repeat.
    """
    while True:
        try:
            return attempt(*arguments)
        except grpc.RpcError as error:
            print(error.details(), file=sys.stderr)
            # Lock and Campaign report a missing permission with the code UNKNOWN.
            if error.code() == Code.INVALID_ARGUMENT or "permission denied" in error.details():
                sys.exit(1)
            time.sleep(random.random())


class Lease:
    """A lease that a thread renews until the end of a `with` block, which revokes it.

    The event `lost` is set when the lease has ended, or may have ended.
    """

    def __init__(self, client, ttl=10):
        self.client, self.lost = client, threading.Event()
        sent = time.monotonic()  # The TTL counts from the request, because the response may be late.
        granted = client.call(LeaseStub, "LeaseGrant", pb.LeaseGrantRequest(TTL=ttl))
        self.id, self.ttl, self.expiry = granted.ID, granted.TTL, sent + granted.TTL

    def __enter__(self):
        threading.Thread(target=self.renew, daemon=True).start()
        return self

    def __exit__(self, *_):
        self.lost.set()
        with contextlib.suppress(grpc.RpcError):  # After an error, the lease expires by itself.
            self.client.call(LeaseStub, "LeaseRevoke", pb.LeaseRevokeRequest(ID=self.id))

    def left(self):
        return self.expiry - time.monotonic()

    def renew(self):
        pause = self.ttl / 3
        try:
            while not self.lost.wait(min(pause, self.left())) and self.left() > 0:
                requests = iter([pb.LeaseKeepAliveRequest(ID=self.id)])
                sent, timeout = time.monotonic(), min(self.ttl / 5, self.left())
                try:  # The response has a TTL of 0 if the lease has ended.
                    self.expiry = sent + self.client.call(LeaseStub, "LeaseKeepAlive", requests, timeout).TTL
                    pause = self.ttl / 3
                except grpc.RpcError:
                    pause = 0.2
        finally:
            self.lost.set()
