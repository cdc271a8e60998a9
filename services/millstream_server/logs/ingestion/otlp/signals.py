"""OpenTelemetry's *signals*: logs, traces and metrics. Does no I/O.

Their exports and responses have the same structure and field numbers, so one implementation serves
them all. Its names follow those of logs: a *record* is a log record, a span or a metric.
"""

from typing import Any

from google.protobuf import message_factory
from opentelemetry.proto.collector.logs.v1 import logs_service_pb2
from opentelemetry.proto.collector.metrics.v1 import metrics_service_pb2
from opentelemetry.proto.collector.trace.v1 import trace_service_pb2


class Signal:
    """The names and message types of one signal."""

    def __init__(self, name: str, service: Any) -> None:
        self.name = name
        self.service = service
        [self.method] = service.methods
        self.grpc_path = f"/{service.full_name}/{self.method.name}"
        self.http_path = f"/v1/{name}"
        self.request = self.method.input_type
        self.response_type: Any = message_factory.GetMessageClass(self.method.output_type)
        #: The repeated fields that lead from the request to a record.
        self.resources = self.request.fields_by_number[1]
        self.scopes = self.resources.message_type.fields_by_number[2]
        self.records = self.scopes.message_type.fields_by_number[2]

    def response(self, rejected: int, *messages: str) -> Any:
        """Return a response. It is a partial success unless all messages are empty. Without
        rejected records, OTLP treats the messages as warnings."""
        response = self.response_type()
        if any(messages):
            partial = response.partial_success
            setattr(partial, _count_field(partial), rejected)
            partial.error_message = "; ".join(filter(None, messages))
        return response

    def partial_success(self, response: bytes) -> tuple[int, str]:
        """Return the number of rejected records and the message of an encoded response."""
        partial = self.response_type.FromString(response).partial_success
        return getattr(partial, _count_field(partial)), partial.error_message


def _count_field(partial_success: Any) -> str:
    return str(partial_success.DESCRIPTOR.fields_by_number[1].name)


LOGS = Signal("logs", logs_service_pb2.DESCRIPTOR.services_by_name["LogsService"])
TRACES = Signal("traces", trace_service_pb2.DESCRIPTOR.services_by_name["TraceService"])
METRICS = Signal("metrics", metrics_service_pb2.DESCRIPTOR.services_by_name["MetricsService"])
SIGNALS = (LOGS, TRACES, METRICS)
