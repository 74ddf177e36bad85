"""Applications see no error, no duplicate and no missed event while members restart, crash and hang."""

import concurrent.futures
import random
import signal
import threading
import time

import pytest

from kvdtest.cluster import await_condition
from kvdtest.drivers import every_language, go_and_python, result
from kvdtest.environment import STRICT
from kvdtest.native import HOUR
from kvdtest.printed import blocks
from kvdtest.real_proxies import start_proxy


@pytest.fixture(params=["list", "service"])
def endpoints(request, cluster, new_proxy):
    """Either way, a client starts at the first member."""
    if request.param == "service":
        return new_proxy(*cluster.members).endpoint
    return ",".join(new_proxy(member).endpoint for member in cluster.members)


class Application:
    """Increments a counter in several threads and watches it. One more thread writes under a lock."""

    def __init__(self, client, stack):
        self.client, self.counts, self.tokens = client, [], []
        client.do("watch", name="counter", prefix="/counter")
        client.do("lease", name="instance", ttl=HOUR, key="/instance", value="up")
        self.stopping = threading.Event()
        pool = concurrent.futures.ThreadPoolExecutor(4)
        stack.callback(self.stopping.set)
        self.threads = [pool.submit(self.repeat, step) for step in (self.count, self.count, self.count, self.lock)]

    def repeat(self, step):
        while not self.stopping.wait(0.005):
            step()

    def count(self):
        self.counts.append(count := self.client.do("increment", key="/counter"))
        assert int(self.client.do("get", key="/counter")) >= count

    def lock(self):
        token = self.client.do("lock", name="lock", key="/lock", ttl=HOUR)
        self.client.do("put", key="/holder", value=str(token), fence="lock")
        self.client.do("release", name="lock")
        self.tokens.append(token)

    def await_progress(self):
        counts, tokens = len(self.counts), len(self.tokens)

        def has_progressed():
            assert not any(thread.done() and thread.result() for thread in self.threads)
            return len(self.counts) > counts + 10 and len(self.tokens) > tokens + 1

        await_condition("the application to make progress", has_progressed)

    def check(self):
        self.stopping.set()
        for thread in self.threads:
            result(thread)
        expected = list(range(1, len(self.counts) + 1))
        assert sorted(self.counts) == expected
        self.client.do("put", key="/counter/end", value="")
        self.client.await_event("counter", "/counter/end", "")
        assert self.client.events("counter")[:-1] == [("/counter", str(count)) for count in expected]
        assert self.tokens == sorted(set(self.tokens))
        assert self.client.do("held", name="instance") and self.client.do("get", key="/instance") == "up"


@every_language
def test_a_rolling_restart_and_a_killed_leader(cluster, endpoints, connect, stack):
    application = Application(connect(endpoints), stack)
    for member in cluster.members:
        application.await_progress()
        assert member.stop() == 0
        application.await_progress()
        member.start()
        cluster.await_healthy()
    cluster.leader().kill()
    application.await_progress()
    application.check()


@pytest.mark.long
@pytest.mark.conformance
@pytest.mark.parametrize("seed", range(3))
@every_language
def test_random_faults(cluster, new_proxy, connect, stack, seed):
    choices, proxy = random.Random(seed), new_proxy(*cluster.members)
    application = Application(connect(proxy.endpoint), stack)
    for _ in range(20):
        member = choices.choice([cluster.leader(), *cluster.members])
        fault = choices.choice(["kill", "stop", "hang", "cut", "mute"])
        if fault in ("kill", "stop"):
            getattr(member, fault)()
            application.await_progress()
            member.start()
        elif fault == "hang":
            member.signal(signal.SIGSTOP)
            application.await_progress()
            member.signal(signal.SIGCONT)
        elif fault == "mute":
            for link in proxy.links:
                link.muted = True
        else:
            proxy.cut()
        application.await_progress()
        cluster.await_healthy()
    application.check()


@pytest.mark.conformance  # There, the machine is idle, so the time is checked too.
@every_language
def test_a_hung_member_is_left(cluster, new_proxy, connect, language):
    """Each kind of call has its own client, so that none benefits from what another has noticed."""
    hung, *others = cluster.members
    proxies = [new_proxy(*cluster.members) for _ in range(3)]
    watcher, waiter, writer = (connect(proxy.endpoint) for proxy in proxies)
    reader, holder = connect(cluster.endpoints), connect(others[0].endpoint)
    watcher.do("watch", name="watch", prefix="k")
    assert (reader.do("get", key="k"), writer.do("increment", key="n")) == (None, 1)
    holder.do("lock", name="lock", key="lock", ttl=HOUR)
    turn = waiter.start("lock", name="lock", key="lock", ttl=HOUR)
    await_condition("the waiter", lambda: len(holder.do("scan", prefix="lock/")) == 2)

    hung.signal(signal.SIGSTOP)
    began = time.monotonic()
    read, count = reader.start("get", key="missing"), writer.start("increment", key="n")
    holder.do("put", key="k", value="v")
    holder.do("release", name="lock")
    assert (result(read), result(count)) == (None, 2)
    assert not STRICT or time.monotonic() - began < 8
    assert result(turn)
    watcher.await_event("watch", "k", "v")
    assert not STRICT or time.monotonic() - began < (20 if language == "cpp" else 8)  # C++ relies on keepalive pings.


@pytest.mark.long
@pytest.mark.conformance
@pytest.mark.needs("nginx")
@go_and_python
def test_a_hung_member_behind_a_proxy_that_balances_each_request(cluster, connect, stack):
    """The other members keep answering on the same connection, so each long call has to notice by itself."""
    _, settings = blocks("docs/operate/high-availability.md", "Run behind a proxy")
    client = connect(start_proxy(stack, cluster, "nginx", settings))
    leader = cluster.leader()
    holder, names = connect(leader.endpoint), [str(number) for number in range(7)]
    for name in names:
        client.do("watch", name=name, prefix="k")
        holder.do("lock", name=name, key=f"lock/{name}", ttl=HOUR)
    turns = [client.start("lock", name=name, key=f"lock/{name}", ttl=HOUR) for name in names]
    await_condition("the waiters", lambda: len(holder.do("scan", prefix="lock/")) == 2 * len(names))

    next(member for member in cluster.members if member is not leader).signal(signal.SIGSTOP)
    for name in names:
        holder.do("release", name=name)
    holder.do("put", key="k", value="v")

    def have_noticed():
        holder.do("increment", key="k2")  # This keeps the connection busy.
        return all(turn.done() for turn in turns) and all(("k", "v") in client.events(name) for name in names)

    await_condition("all watches and waiters", have_noticed)
    assert all(map(result, turns))


@go_and_python
def test_an_endpoint_that_is_no_client_port_is_skipped(store, connect):
    (member,) = store.members
    assert connect(f"127.0.0.1:{member.peer_port},{member.endpoint}").do("increment", key="n") == 1
