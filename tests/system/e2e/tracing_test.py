"""Tests distributed tracing, with a collector that can hang and fail."""

import contextlib
import socketserver
import threading
import time

import hpack
import pytest

from kvdtest.cluster import await_condition
from kvdtest.grpc_client import (
    ACK,
    DATA,
    END_HEADERS,
    END_STREAM,
    HEADERS,
    INITIAL_WINDOW_SIZE,
    PREFACE,
    SETTINGS,
    WINDOW_UPDATE,
    Connection,
    envelope,
    frame,
    header,
    settings,
)
from kvdtest.json_client import JsonClient, b64
from kvdtest.metrics import metric
from kvdtest.programs import alias
from kvdtest.protos import Package, request_for

otlp = Package("kvd.otlp")
TRACE, PARENT = "0123456789abcdef0fedcba987654321", "00f1e2d3c4b5a697"
SAMPLED = f"00-{TRACE}-{PARENT}-01"
ONE_SPAN = {"key": "k" * 3000, "value": "v", "ignore_value": True}  # This put is invalid, so it has no phases.


def response(code=0, **fields):
    body = b"" if code else frame(DATA, 0, 1, envelope(otlp.ExportTraceServiceResponse(**fields)))
    end = frame(HEADERS, END_HEADERS | END_STREAM, 1, header("grpc-status", str(code)))
    return frame(HEADERS, END_HEADERS, 1, header(":status", "200")) + body + end


class Collector(socketserver.ThreadingTCPServer):
    """Refuses connections until `start`. Then it keeps each batch, and sends `response` while `responds` is set."""

    daemon_threads = True

    def __init__(self, stack):
        super().__init__(("127.0.0.1", 0), None, bind_and_activate=False)
        self.server_bind()
        self.address = f"localhost:{self.server_address[1]}"
        self.flags = ["--enable-distributed-tracing", f"--distributed-tracing-address={self.address}"]
        self.batches, self.response, self.responds = [], response(), threading.Event()
        self.responds.set()
        self.stack = stack
        stack.enter_context(self)
        stack.callback(self.responds.set)

    def start(self):
        self.server_activate()
        threading.Thread(target=self.serve_forever, args=[0.05]).start()
        self.stack.callback(self.shutdown)
        return self

    def finish_request(self, client, _):
        with contextlib.suppress(ConnectionError), client.makefile("rb") as received:
            window = 4 << 20  # A real collector takes no larger message either.
            received.read(len(PREFACE))
            client.sendall(
                settings({INITIAL_WINDOW_SIZE: window}) + frame(WINDOW_UPDATE, 0, 0, window.to_bytes(4, "big"))
            )
            body = b""
            while head := received.read(9):
                kind, flags, payload = head[3], head[4], received.read(int.from_bytes(head[:3], "big"))
                if kind == SETTINGS and not flags & ACK:
                    client.sendall(frame(SETTINGS, ACK, 0))
                elif kind == HEADERS:
                    self.headers = dict(hpack.Decoder().decode(payload))
                elif kind == DATA:
                    body += payload
                    if flags & END_STREAM:
                        self.batches += otlp.parse("ExportTraceServiceRequest", body[5:]).resource_spans
                        self.responds.wait()
                        client.sendall(self.response)

    def spans(self):
        return [span for batch in self.batches for span in batch.scope_spans[0].spans]

    def with_key(self, key):
        return [span for span in self.spans() if attributes(span).get("kvd.key") == key]

    def await_key(self, key):
        (span,) = await_condition(f"the span of {key}", lambda: self.with_key(key))
        return span


def attributes(owner):
    return {pair.key: pair.value.ListFields()[0][1] for pair in owner.attributes}


def call(member, method, parent=SAMPLED, times=1, **fields):
    path = f"/etcdserverpb.{method}"
    request, extra = request_for(path, **fields), [("traceparent", parent)] if parent else []
    with Connection(member.endpoint) as connection:
        connection.send(b"".join(connection.request(path, request, extra=extra) for _ in range(times)))
        connection.await_ends(times)


def counts(member):
    return tuple(metric(member, f"kvd_spans_{what}_total") for what in ("exported", "dropped"))


@pytest.mark.core
def test_a_request_and_its_phases_join_the_trace_of_the_client(new_cluster, stack):
    collector = Collector(stack).start()
    (member,) = new_cluster(1, collector.flags).start().members
    before = time.time_ns()
    call(member, "KV/Put", key="put", value="canary")
    after = time.time_ns()
    call(member, "Auth/UserAdd", name="ann", password="canary")
    call(member, "KV/Range", key=b"\xff", revision=99)
    call(member, "KV/RangeStream", key="a", range_end="z")
    with JsonClient(member.endpoint) as client:
        client.ask("/v3/kv/range", {"key": b64("json")}, headers={"Traceparent": SAMPLED}).read()
    collector.await_key("json")

    put = collector.await_key("put")
    assert (put.name, put.kind, put.parent_span_id.hex()) == ("etcdserverpb.KV/Put", put.KIND_SERVER, PARENT)
    assert before < put.end_time_unix_nano < after
    phases = sorted(
        (s.start_time_unix_nano, s.end_time_unix_nano, s.name)
        for s in collector.spans()
        if s.parent_span_id == put.span_id
    )
    starts, ends, names = zip(*phases)
    assert [name for name in names if name != "followers"] == ["queue", "log", "apply"]
    assert (*starts, put.end_time_unix_nano) == (put.start_time_unix_nano, *ends)

    mistake = collector.await_key(b"\xff")
    assert attributes(mistake)["rpc.response.status_code"] == "OUT_OF_RANGE" and not mistake.HasField("status")
    assert attributes(collector.await_key("a"))["kvd.response_bytes"] > len("canary")
    spans = collector.spans()
    assert {span.trace_id.hex() for span in spans} == {TRACE}
    assert len({span.span_id for span in spans}) == len(spans)
    assert "UserAdd" in str(spans) and "canary" not in str(spans)
    assert attributes(collector.batches[0].resource) == {"service.name": "kvd", "service.instance.id": "m1"}
    assert collector.headers[":authority"] == collector.address
    await_condition("the count of the spans", lambda: counts(member) == (len(spans), 0))


@pytest.mark.parametrize("rate", [0, 250_000, 1_000_000])
def test_a_valid_parent_decides_and_otherwise_the_rate(new_cluster, stack, rate):
    collector = Collector(stack).start()
    flags = [*collector.flags, f"--distributed-tracing-sampling-rate={rate}", "--distributed-tracing-instance-id=i"]
    cluster = new_cluster(1, [flag.replace("--", "--experimental-") for flag in flags])  # As etcd 3.5 spells them.
    cluster.program = alias("etcd")
    (member,) = cluster.start().members
    invalid = [None, SAMPLED[:-1], SAMPLED + "-x", SAMPLED.upper(), SAMPLED.replace("-", "_"), "ff" + SAMPLED[2:]]
    invalid += [SAMPLED.replace(TRACE, "0" * 32), SAMPLED.replace(PARENT, "0" * 16), f"01{SAMPLED[2:]}x", "-"]
    for parent in invalid:
        call(member, "KV/Range", parent, times=20, key="root")
    for bits in "00", "02":
        call(member, "KV/Range", SAMPLED[:-2] + bits, times=20, key="not sampled")
    valid = SAMPLED, SAMPLED[:-2] + "03", f"01{SAMPLED[2:]}-more"
    for parent in valid:
        call(member, "KV/Range", parent, key=parent)

    assert [collector.await_key(parent).trace_id.hex() for parent in valid] == [TRACE] * 3
    assert collector.with_key("not sampled") == []
    roots = collector.with_key("root")
    assert len({span.trace_id for span in roots}) == pytest.approx(200 * rate / 1e6, abs=5 if rate == 250_000 else 0)
    assert not any(span.parent_span_id for span in roots)
    assert attributes(collector.batches[0].resource) == {"service.name": "etcd", "service.instance.id": "i"}


def test_a_collector_that_is_gone_or_fails_costs_only_spans(new_cluster, stack):
    collector = Collector(stack)
    (member,) = new_cluster(1, collector.flags).start().members
    call(member, "KV/Put", **ONE_SPAN)
    member.await_log(f"dropped 1 spans, because the export to http://{collector.address} failed")
    collector.start()
    not_grpc = frame(HEADERS, END_HEADERS | END_STREAM, 1, header(":status", "200"))
    for answer, expected in [
        (response(14), (0, 2)),
        (response(partial_success={"rejected_spans": 9}), (0, 3)),
        (not_grpc, (0, 4)),
        (response(), (1, 4)),
    ]:
        collector.response = answer
        call(member, "KV/Put", **ONE_SPAN)
        await_condition(f"the counts {expected}", lambda: counts(member) == expected)


def test_a_collector_that_hangs_blocks_neither_requests_nor_the_shutdown(new_cluster, stack):
    collector = Collector(stack).start()
    collector.responds.clear()
    (member,) = new_cluster(1, collector.flags).start().members
    for _ in range(50):
        call(member, "KV/Put", times=100, **ONE_SPAN)
    member.await_log("no response within 5s")
    collector.responds.set()
    await_condition("a count for each span", lambda: sum(counts(member)) == 5000)
    assert max(len(batch.scope_spans[0].spans) for batch in collector.batches) <= 2048

    collector.responds.clear()
    call(member, "KV/Put", key="last")
    assert member.stop() == 0
    collector.await_key("last")


def test_a_fault_of_the_cluster_is_an_error_and_only_an_enabled_member_exports(new_cluster, stack):
    collector = Collector(stack).start()
    cluster = new_cluster(2, collector.flags[1:])
    on, off = cluster.members
    on.start("--enable-distributed-tracing")
    off.start()
    cluster.await_healthy()
    call(off, "KV/Put", key="off")
    assert off.stop() == 0
    with Connection(on.endpoint) as connection:
        path = "/etcdserverpb.KV/Put"
        connection.call(path, request_for(path, key="on"), extra=[("traceparent", SAMPLED), ("grpc-timeout", "1S")])
    status = collector.await_key("on").status
    assert status.code == status.CODE_ERROR and status.message
    assert collector.with_key("off") == []


@pytest.mark.parametrize("flag", ["--distributed-tracing-address", "--experimental-distributed-tracing-address"])
def test_the_warning_about_an_address_does_not_log_its_password(new_cluster, flag):
    (member,) = new_cluster(1, [f"{flag}=https://ann:planted@collector:4317"]).start().members
    member.await_log("tracing is disabled")
    assert "planted" not in member.log()
