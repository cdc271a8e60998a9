"""Generates the spans of a few Python services, as their standard instrumentation writes them."""

from collections import defaultdict
from collections.abc import Iterator, Mapping
from random import Random
from typing import Any

from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest
from opentelemetry.proto.trace.v1.trace_pb2 import Span, Status

# The default batch size of OpenTelemetry's SDKs.
EXPORT_RECORDS = 512
_SERVICES = ("gateway", "shop", "stock", "payments")
_TABLES = ("orders", "customers", "items", "invoices", "shipments", "coupons")
_AGENTS = ("python-httpx/0.28.1", "curl/8.5.0", "Mozilla/5.0 (X11; Linux x86_64) Firefox/133.0")
_FAILED_SHARE = 0.01
_TRACEBACK = (
    "Traceback (most recent call last):\n"
    + '  File "/srv/.venv/lib/python3.13/site-packages/starlette/routing.py", line 73, in app\n'
    "    response = await endpoint(request)\n"
    * 12
    + '  File "/srv/app/{0}.py", line 41, in load\n    return rows[key]\nKeyError: {1}\n'
)


def _pairs(attributes: Mapping[str, str | int]) -> list[dict[str, Any]]:
    kinds = {str: "string_value", int: "int_value"}
    return [{"key": key, "value": {kinds[type(one)]: one}} for key, one in attributes.items()]


class SpanCorpus:
    """A day of requests. Each passes through up to four services, which run a few statements."""

    def __init__(self, now_ns: int) -> None:
        #: The number of spans of each trace so far.
        self.sizes: dict[str, int] = defaultdict(int)
        self._now_ns = now_ns
        self._chance = Random(1)
        self._waiting: dict[str, list[tuple[str, Span]]] = defaultdict(list)
        self._count = 0

    def exports(self, count: int, large_trace: int) -> Iterator[bytes]:
        """Yield exports of about ``count`` spans. One trace has ``large_trace`` statements."""
        while self._count < count:
            start_ns = self._now_ns - 86_400 * 10**9 * (count - self._count) // count
            statements = 0
            if self._count > count // 2:
                statements, large_trace = large_trace, 0
            self._request(self._chance.randbytes(16), b"", 0, start_ns, statements)
            for service, spans in self._waiting.items():
                while len(spans) >= EXPORT_RECORDS or (spans and self._count >= count):
                    yield _export(service, spans[:EXPORT_RECORDS])
                    del spans[:EXPORT_RECORDS]

    def _request(
        self, trace_id: bytes, parent_id: bytes, depth: int, start_ns: int, statements: int = 0
    ) -> int:
        """Add the spans of a request to one service, and return its end."""
        chance, service = self._chance, _SERVICES[depth]
        table, key, own_id = chance.choice(_TABLES), chance.randrange(10**6), chance.randbytes(8)
        time_ns = start_ns

        def add(scope: str, attributes: Mapping[str, str | int], **fields: Any) -> Span:
            nonlocal time_ns
            begin_ns, time_ns = time_ns, time_ns + int(chance.lognormvariate(13, 1))
            times = {"start_time_unix_nano": begin_ns, "end_time_unix_nano": time_ns}
            ids = {"span_id": chance.randbytes(8), "parent_span_id": own_id}
            own: dict[str, Any] = {**times, **ids, **fields}
            span = Span(trace_id=trace_id, flags=256, attributes=_pairs(attributes), **own)
            self._waiting[service].append((f"opentelemetry.instrumentation.{scope}", span))
            self.sizes[trace_id.hex()] += 1
            self._count += 1
            return span

        for _ in range(statements or chance.randrange(4)):
            other = chance.choice(_TABLES)
            statement = f"SELECT {other}.id, {other}.name FROM {other} WHERE {other}.id = %(id)s"
            database = {"db.system": "postgresql", "db.name": service, "db.statement": statement}
            peer = {"net.peer.name": "db", "net.peer.port": 5432}
            add("psycopg", {**database, **peer}, name="SELECT", kind=Span.SPAN_KIND_CLIENT)
        if depth + 1 < len(_SERVICES) and chance.random() < 0.6:
            url = f"http://{_SERVICES[depth + 1]}:8000/{table}/{key}"
            sent = {"http.method": "GET", "http.url": url, "http.status_code": 200}
            call = add("httpx", sent, name="GET", kind=Span.SPAN_KIND_CLIENT)
            time_ns = self._request(trace_id, call.span_id, depth + 1, time_ns)
            call.end_time_unix_nano = time_ns
        status = 500 if chance.random() < _FAILED_SHARE else 200
        route = f"/{table}/{{id}}"
        sending = {"name": f"GET {route} http send", "kind": Span.SPAN_KIND_INTERNAL}
        start = {"asgi.event.type": "http.response.start", "http.status_code": status}
        add("fastapi", start, **sending)
        add("fastapi", {"asgi.event.type": "http.response.body"}, **sending)
        received = {
            "http.scheme": "http",
            "http.host": f"{service}:8000",
            "net.host.port": 8000,
            "http.flavor": "1.1",
            "http.target": f"/{table}/{key}",
            "http.url": f"http://{service}:8000/{table}/{key}",
            "http.method": "GET",
            "http.user_agent": chance.choice(_AGENTS),
            "net.peer.ip": f"10.0.{depth}.{chance.randrange(256)}",
            "net.peer.port": chance.randrange(32768, 61000),
            "http.route": route,
            "http.status_code": status,
        }
        ids = {"span_id": own_id, "parent_span_id": parent_id, "start_time_unix_nano": start_ns}
        server = add("fastapi", received, name=f"GET {route}", kind=Span.SPAN_KIND_SERVER, **ids)
        if status == 500:
            raised = {
                "exception.type": "KeyError",
                "exception.message": str(key),
                "exception.stacktrace": _TRACEBACK.format(table, key),
            }
            server.events.add(time_unix_nano=time_ns, name="exception", attributes=_pairs(raised))
            server.status.CopyFrom(
                Status(code=Status.STATUS_CODE_ERROR, message=f"KeyError: {key}")
            )
        return time_ns


def _export(service: str, spans: list[tuple[str, Span]]) -> bytes:
    request = ExportTraceServiceRequest()
    resource = {"service.name": service, "host.name": f"{service}-1"}
    group = request.resource_spans.add(resource={"attributes": _pairs(resource)})
    for scope in dict(spans):
        own = [span for name, span in spans if name == scope]
        group.scope_spans.add(scope={"name": scope, "version": "0.67b1"}, spans=own)
    return request.SerializeToString()
