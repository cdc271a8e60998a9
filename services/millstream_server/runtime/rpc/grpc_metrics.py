"""The standard gRPC server metrics, with the names that existing dashboards use."""

from bisect import bisect_left
from collections.abc import Iterator
from itertools import accumulate

import grpc
from prometheus_client import CollectorRegistry, Gauge
from prometheus_client.core import CounterMetricFamily, HistogramMetricFamily, Metric
from prometheus_client.registry import Collector
from prometheus_client.utils import floatToGoString

_LABELS = ("grpc_type", "grpc_service", "grpc_method")
_BUCKETS = (0.0005, 0.001, 0.002, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10)
_BUCKET_NAMES = (*map(floatToGoString, _BUCKETS), "+Inf")


class GrpcServerMetrics(Collector):
    """Reports the numbers of all methods at each scrape."""

    def __init__(self, registry: CollectorRegistry) -> None:
        self.methods: list[MethodMetrics] = []
        registry.register(self)
        self.calls_by_peer: dict[str, int] = {}
        Gauge(
            "millstream_connections",
            "Connections with a call in progress.",
            registry=registry,
        ).set_function(lambda: len(self.calls_by_peer))

    def collect(self) -> Iterator[Metric]:
        """Convert the numbers to time series. This runs on another thread than the calls."""
        started = CounterMetricFamily("grpc_server_started", "Calls started.", labels=_LABELS)
        handled = CounterMetricFamily(
            "grpc_server_handled", "Calls completed.", labels=(*_LABELS, "grpc_code")
        )
        received = CounterMetricFamily(
            "grpc_server_msg_received", "Messages received.", labels=_LABELS
        )
        sent = CounterMetricFamily("grpc_server_msg_sent", "Messages sent.", labels=_LABELS)
        handling = HistogramMetricFamily(
            "grpc_server_handling_seconds", "Duration of unary calls.", labels=_LABELS
        )
        for method in tuple(self.methods):
            started.add_metric(method.labels, method.started)
            for code_name, count in method.handled.copy().items():
                handled.add_metric((*method.labels, code_name), count)
            received.add_metric(method.labels, method.received)
            sent.add_metric(method.labels, method.sent)
            buckets = list(zip(_BUCKET_NAMES, accumulate(method.calls_by_bucket), strict=True))
            handling.add_metric(method.labels, buckets, method.handling_s)
        yield from (started, handled, received, sent, handling)


class MethodMetrics:
    """The counts of one method. They are plain numbers, because every call changes them."""

    def __init__(self, server: GrpcServerMetrics, kind: str, service: str, method: str) -> None:
        self._calls_by_peer = server.calls_by_peer
        self._unary = kind == "unary"
        self.labels = (kind, service, method)
        self.started = 0
        #: The number of completed calls, by the name of their status.
        self.handled: dict[str, int] = {}
        #: The number of messages.
        self.received = 0
        self.sent = 0
        #: The durations of unary calls, and their sum. The last bucket has no upper bound.
        self.calls_by_bucket = [0] * len(_BUCKET_NAMES)
        self.handling_s = 0.0
        server.methods.append(self)

    def call_started(self, peer: str) -> None:
        """Count the start of a call on the connection from this address."""
        self.started += 1
        calls = self._calls_by_peer
        calls[peer] = calls.get(peer, 0) + 1

    def call_ended(self, peer: str, code: grpc.StatusCode, seconds: float) -> None:
        """Count the completion of a call."""
        calls = self._calls_by_peer
        calls[peer] -= 1
        if not calls[peer]:
            del calls[peer]
        code_name = code._name_  # `name` and the hash of an enum's member run Python code.
        self.handled[code_name] = self.handled.get(code_name, 0) + 1
        if self._unary:
            self.calls_by_bucket[bisect_left(_BUCKETS, seconds)] += 1
            self.handling_s += seconds
