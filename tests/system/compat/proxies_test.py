"""Runs the real nginx and HAProxy with the settings that the docs print."""

import contextlib
import re
import time

import pytest

from kvdtest.cluster import kvctl
from kvdtest.grpc_client import Connection
from kvdtest.printed import blocks
from kvdtest.protos import etcd, request_for
from kvdtest.real_proxies import start_proxy

pytestmark = [pytest.mark.long, pytest.mark.apps, pytest.mark.needs("nginx", "haproxy")]

NGINX_TIMEOUT = 60  # The default of its timeouts, in seconds.
WATCHES = {
    "/etcdserverpb.Watch/Watch": etcd.WatchRequest(create_request={"key": b"watched"}),
    "/kvd.v1.KV/Watch": request_for("/kvd.v1.KV/Watch", key="watched", send_contents=True),
}


def open_watches(stack, endpoint):
    watches = []
    for path, request in WATCHES.items():
        watch = stack.enter_context(Connection(endpoint))
        watch.send(watch.request(path, request, close=path.startswith("/kvd")))
        assert not isinstance(watch.read_answer(), str)
        watches.append(watch)
    return watches


def gets_event(watch):
    with contextlib.suppress(OSError, TypeError):  # The proxy has closed the connection.
        watch.socket.settimeout(10)
        while not isinstance(answer := watch.read_answer(), str):
            if answer.events:
                return True
    return False


def test_idle_watches_large_values_and_a_stopped_member(cluster, stack):
    haproxy, nginx = blocks("docs/operate/high-availability.md", "Run behind a proxy")
    endpoints = [start_proxy(stack, cluster, "haproxy", haproxy), start_proxy(stack, cluster, "nginx", nginx)]
    with_defaults = start_proxy(stack, cluster, "nginx", re.sub(r".*_timeout .*\n", "", nginx))
    watches = [watch for endpoint in endpoints for watch in open_watches(stack, endpoint)]
    doomed, _ = open_watches(stack, with_defaults)  # kvd.v1's watch is never idle, because it reports progress.
    time.sleep(NGINX_TIMEOUT + 5)
    cluster.kvctl("put", "watched", "v")
    assert [gets_event(watch) for watch in (*watches, doomed)] == [True] * 4 + [False]

    cluster.members[0].stop()
    cluster.leader(but=cluster.members[:1])
    large = "x" * 1_400_000
    for endpoint in endpoints:
        for _ in cluster.members:  # Each connection goes to the next member.
            kvctl("put", "large", endpoints=endpoint, stdin=large)
            assert kvctl("get", "large", endpoints=endpoint).stdout == large
