"""The row and the HTTP route of ``POST /v1/lines``."""

from prometheus_client import CollectorRegistry

from millstream_server.logs.ingestion.line_service import line_service_with, register_unserved
from millstream_server.logs.ingestion.text.http_endpoint import LINES_PATH, route_of
from millstream_server.logs.ingestion.text.servicer import UploadServicer
from millstream_server.logs.ingestion.writer import LineStore
from millstream_server.runtime.rpc.table import ApiCounters, CallTable
from millstream_server.runtime.web.converter import ThreadedConverter

_METHOD = "WriteLines"
TEXT_UPLOAD_SERVICE = line_service_with(
    _METHOD, UploadServicer.write_lines, api="write_lines", http_paths=(LINES_PATH,)
)


class TextReceiver:
    """Receives uploads on all listeners of a node. Implements ``ProtocolReceiver``."""

    def __init__(self, registry: CollectorRegistry, decoder: ThreadedConverter) -> None:
        self._registry = registry
        self._decoder = decoder
        self.routes = [route_of(TEXT_UPLOAD_SERVICE.path(_METHOD))]

    def register(self, table: CallTable) -> None:
        """Reject uploads, until ``accept`` is called."""
        register_unserved(table, TEXT_UPLOAD_SERVICE)

    def accept(self, table: CallTable, store: LineStore, counters: ApiCounters) -> None:
        """Store uploaded lines."""
        servicer = UploadServicer(store, self._decoder, self._registry)
        table.add(TEXT_UPLOAD_SERVICE, servicer, counters)
