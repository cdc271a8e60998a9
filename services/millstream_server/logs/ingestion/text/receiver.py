"""The rows and the HTTP routes of `LineService`."""

from msgspec.structs import replace
from prometheus_client import CollectorRegistry

from millstream.v1 import line_service_pb2
from millstream_server.logs.ingestion.loki.reports import PushReports
from millstream_server.logs.ingestion.text.http_endpoint import LINES_PATH, route_of
from millstream_server.logs.ingestion.text.servicer import LineServicer
from millstream_server.logs.ingestion.text.upload import BODY_BYTES_MAX, topic_of
from millstream_server.logs.ingestion.writer import LineStore
from millstream_server.runtime.rpc.access import Operation, topics
from millstream_server.runtime.rpc.account import WRITING
from millstream_server.runtime.rpc.rows import Row, Service
from millstream_server.runtime.rpc.table import ApiCounters, CallTable
from millstream_server.runtime.web.call import WebCall, WebContext
from millstream_server.runtime.web.converter import Converter
from millstream_server.runtime.web.routes import Route

_WRITE_LINES = Row(
    "WriteLines",
    LineServicer.write_lines,
    Operation.WRITE,
    lambda request: topics([topic_of(request)]),
    api="write_lines",
    quotas=WRITING,
    request_bytes_max=BODY_BYTES_MAX,
    http_path=LINES_PATH,
)
_PUSH_STREAMS = replace(
    _WRITE_LINES,
    method="PushStreams",
    handler=LineServicer.push_streams,
    api="push_streams",
    http_path="/loki/api/v1/push",
)
LINE_SERVICE = Service(
    line_service_pb2.DESCRIPTOR.services_by_name["LineService"], _WRITE_LINES, _PUSH_STREAMS
)


class TextReceiver:
    """Receives uploads and Loki's pushes on all listeners of a node."""

    def __init__(self, registry: CollectorRegistry) -> None:
        self._registry = registry
        # Only one thread, because a small body may expand to the largest size.
        self._checker = Converter(class_bounds_bytes=())
        self.route = route_of(LINE_SERVICE.path(_WRITE_LINES.method))
        self._pushes = PushReports(registry)
        self.push_route = Route(_PUSH_STREAMS.http_path, {b"POST": self._push})

    async def _push(self, context: WebContext) -> None:
        from millstream_server.logs.ingestion.loki.http_endpoint import PushTranslation

        method = LINE_SERVICE.path(_PUSH_STREAMS.method)
        await WebCall(context, method, PushTranslation(context, self._pushes, BODY_BYTES_MAX)).run()

    def register(self, table: CallTable) -> None:
        """Reject uploads, until ``accept`` is called."""
        message = "this node does not have the broker role: send the lines to a broker"
        for row in LINE_SERVICE.rows.values():
            table.add_unserved(LINE_SERVICE.name, row, message)

    def accept(self, table: CallTable, store: LineStore, counters: ApiCounters) -> None:
        """Store uploaded lines."""
        table.add(
            LINE_SERVICE, LineServicer(store, self._checker, self._registry, self._pushes), counters
        )

    def close(self) -> None:
        """Stop the thread."""
        self._checker.close()
