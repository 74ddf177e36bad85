"""Tests KV/Increment and `kvctl incr`."""

import contextlib
import json
import select
import socket
import socketserver
import threading

import pytest

from kvdtest.cluster import await_condition, kvctl
from kvdtest.environment import TIMEOUT
from kvdtest.native import HOUR, KV, contents, grant, read_events, rejected, result_of, revision
from kvdtest.stores import single
from kvdtest.users import Client

LOWEST, HIGHEST = -(2**63), 2**63 - 1


@pytest.fixture(scope="module")
def client():
    with single() as cluster:
        yield Client(cluster.start().members[0])


@pytest.mark.core
def test_a_missing_key_counts_as_0_and_watchers_see_puts(client):
    with client.open(KV + "Watch", {"key": "sum"}) as watch:
        watch.read_answer()
        deltas = [{}, {"delta": 41}, {"delta": 0}, {"delta": -50}]
        responses = [client.do(KV + "Increment", key="sum", **delta) for delta in deltas]
        events = read_events(watch, 4)
    assert [response.value for response in responses] == [1, 42, 42, -8]
    assert [(e.type, e.pair.value, e.pair.mod_revision, e.pair.version, e.pair.expires) for e in events] == [
        (events[0].TYPE_PUT, b"%d" % response.value, response.revision, version, False)
        for version, response in enumerate(responses, 1)
    ]


def test_the_sum_may_reach_the_ends_of_64_bits_but_not_pass_them(client):
    for key, end, step in ("highest", HIGHEST, 1), ("lowest", LOWEST, -1):
        reached = client.do(KV + "Increment", key=key, delta=end)
        for delta in step, end:
            assert result_of(client, "Increment", key=key, delta=delta) == rejected("OVERFLOW")
        assert (reached.value, contents(client, key), revision(client)) == (end, {key: str(end)}, reached.revision)
        assert client.do(KV + "Increment", key=key, delta=-step).value == end - step


def test_other_text_is_an_error_that_changes_nothing(client):
    for text in "", "-", " 1", "1 ", "1\n", "1\0", "+1", "1.0", "1e3", "0x10", "١", str(HIGHEST + 1), "1" * 5000:
        written = client.do(KV + "Put", key="text", value=text).revision
        assert result_of(client, "Increment", key="text") == rejected("NOT_A_NUMBER"), text
        assert revision(client) == written


def test_the_key_keeps_its_ttl_or_its_lease(client):
    client.do(KV + "PutWithTtl", key="expiring/ttl", value="1", ttl_seconds=HOUR)
    client.do(KV + "Put", key="expiring/lease", value="1", lease_id=grant(client))

    def leases():
        return [pair.lease for pair in client.do("KV/Range", key="expiring/", range_end="expiring0").kvs]

    before = leases()
    assert [client.do(KV + "Increment", key=key).value for key in contents(client, "expiring/")] == [2, 2]
    assert leases() == before and all(before)


def test_key_limits_and_quotas_apply(client):
    assert result_of(client, "Increment") == rejected("INVALID_REQUEST")
    assert result_of(client, "Increment", key="k" * 16385) == rejected("REQUEST_TOO_LARGE", limit="16384")
    client.do("/kvd.v1.Quotas/Set", prefix="quota/", keys=1)
    assert [client.do(KV + "Increment", key="quota/1").value for _ in range(2)] == [1, 2]
    assert result_of(client, "Increment", key="quota/2") == rejected("QUOTA_EXCEEDED", limit="1")


@pytest.mark.core
def test_kvctl_incr_prints_the_sum(client):
    run = client.member.cluster.kvctl
    assert [run("incr", "visits", *delta).stdout for delta in ([], ["10"], ["--", "-5"])] == ["1\n", "11\n", "6\n"]
    assert json.loads(run("incr", "visits", "-w", "json").stdout) == {"value": 7, "revision": revision(client)}
    for arguments in [], ["visits", "1.5"], ["visits", str(HIGHEST + 1)], ["visits", "1", "2"]:
        assert run("incr", *arguments, check=False).returncode == 128
    run("put", "name", "ann")
    for arguments, words in (["name"], "not a decimal"), (["visits", str(HIGHEST)], "64 bits"):
        failed = run("incr", *arguments, check=False)
        assert (failed.returncode, failed.stdout) == (1, "") and words in failed.stderr
    assert contents(client, "visits") == {"visits": "7"}


@contextlib.contextmanager
def losing_responses(client, key, losses):
    """Yields the endpoint of a proxy, and a list with an item for each request that has named the key. The first
    `losses` of these requests reach the member, but the proxy closes their connection instead of responding."""
    attempts = []

    class Proxy(socketserver.BaseRequestHandler):
        def handle(self):
            address = "127.0.0.1", client.member.client_port
            with contextlib.suppress(OSError), socket.create_connection(address) as backend:
                others = {backend: self.request, self.request: backend}
                while data := (sender := select.select(others, [], [])[0][0]).recv(1 << 16):
                    others[sender].sendall(data)
                    if sender is self.request and key.encode() in data:
                        attempts.append(data)
                        if len(attempts) <= losses:
                            await_condition("the increment", lambda: contents(client, key))
                            return

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Proxy) as proxy:
        threading.Thread(target=proxy.serve_forever, args=[0.05]).start()
        try:
            yield f"127.0.0.1:{proxy.server_address[1]}", attempts
        finally:
            proxy.shutdown()


def test_kvctl_incr_counts_once_if_responses_are_lost(client):
    with losing_responses(client, "lost-twice", 2) as (endpoint, attempts):
        assert kvctl("incr", "lost-twice", endpoints=endpoint, timeout=f"{TIMEOUT}s").stdout == "1\n"
    assert len(attempts) >= 3
    assert contents(client, "lost-twice") == {"lost-twice": "1"}


def test_kvctl_incr_exits_with_10_if_no_response_arrives(client):
    with losing_responses(client, "always-lost", float("inf")) as (endpoint, attempts):

        def sends_the_increment():  # On a busy machine, the time may run out before that.
            done = kvctl("incr", "always-lost", endpoints=endpoint, timeout="1s", check=False)
            return attempts and done

        done = await_condition("an attempt", sends_the_increment)
    assert (done.returncode, done.stdout) == (10, "") and "may have been applied" in done.stderr
    assert contents(client, "always-lost") == {"always-lost": "1"}
