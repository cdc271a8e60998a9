"""The standard gRPC server metrics, with the names that existing dashboards use."""

from collections.abc import Iterator

import grpc
from prometheus_client import CollectorRegistry, Counter, Gauge, Histogram
from prometheus_client.core import CounterMetricFamily
from prometheus_client.registry import Collector

_LABELS = ("grpc_type", "grpc_service", "grpc_method")
_BUCKETS = (0.0005, 0.001, 0.002, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10)


class GrpcServerMetrics(Collector):
    """The collectors, registered in one registry."""

    def __init__(self, registry: CollectorRegistry) -> None:
        self.started = Counter("grpc_server_started", "Calls started.", _LABELS, registry=registry)
        self.handled = Counter(
            "grpc_server_handled", "Calls completed.", (*_LABELS, "grpc_code"), registry=registry
        )
        self.methods: list[MethodMetrics] = []
        registry.register(self)
        self.handling = Histogram(
            "grpc_server_handling_seconds",
            "Duration of unary calls.",
            _LABELS,
            buckets=_BUCKETS,
            registry=registry,
        )

        self.calls_by_peer: dict[str, int] = {}
        Gauge(
            "millstream_connections",
            "Connections with a call in progress.",
            registry=registry,
        ).set_function(lambda: len(self.calls_by_peer))

    def collect(self) -> Iterator[CounterMetricFamily]:
        """Report the message counts. They are plain numbers, because they change so often."""
        received = CounterMetricFamily(
            "grpc_server_msg_received", "Messages received.", labels=_LABELS
        )
        sent = CounterMetricFamily("grpc_server_msg_sent", "Messages sent.", labels=_LABELS)
        for method in tuple(self.methods):
            received.add_metric(method.labels, method.received)
            sent.add_metric(method.labels, method.sent)
        yield from (received, sent)


class MethodMetrics:
    """The time series of one method."""

    def __init__(self, server: GrpcServerMetrics, kind: str, service: str, method: str) -> None:
        self._server = server
        self.labels = labels = (kind, service, method)
        self._unary = kind == "unary"
        self._started = server.started.labels(*labels)
        self._handling = server.handling.labels(*labels)
        self._handled: dict[grpc.StatusCode, Counter] = {}
        # The number of messages.
        self.received = 0
        self.sent = 0
        server.methods.append(self)

    def call_started(self, peer: str) -> None:
        """Count the start of a call on the connection from this address."""
        self._started.inc()
        calls = self._server.calls_by_peer
        calls[peer] = calls.get(peer, 0) + 1

    def call_ended(self, peer: str, code: grpc.StatusCode, seconds: float) -> None:
        """Count the completion of a call."""
        calls = self._server.calls_by_peer
        calls[peer] -= 1
        if not calls[peer]:
            del calls[peer]
        handled = self._handled.get(code)
        if handled is None:
            handled = self._handled[code] = self._server.handled.labels(*self.labels, code.name)
        handled.inc()
        if self._unary:
            self._handling.observe(seconds)
