"""The table of the ingestion protocols that a node serves on its gRPC ports.

To add a protocol, give it a folder in ``logs/ingestion`` with a ``ProtocolReceiver``, and add a row
to ``LogReceivers``.
"""

from collections.abc import Sequence
from typing import Protocol

from prometheus_client import CollectorRegistry

from millstream_server.logs.ingestion.loki.receiver import LokiReceiver
from millstream_server.logs.ingestion.otlp.receiver import OtlpReceiver
from millstream_server.logs.ingestion.text.receiver import TextReceiver
from millstream_server.logs.ingestion.writer import LineStore
from millstream_server.node.config import NodeConfig
from millstream_server.runtime.rpc.refused_peers import RefusedPeers
from millstream_server.runtime.rpc.table import ApiCounters, CallTable
from millstream_server.runtime.web.call import WebContext
from millstream_server.runtime.web.converter import ThreadedConverter
from millstream_server.runtime.web.routes import HttpRoute


class ProtocolReceiver(Protocol):
    """Connects one ingestion protocol to all listeners of a node."""

    @property
    def routes(self) -> Sequence[HttpRoute[WebContext]]:
        """The HTTP routes. Each translates its request to a call in the node's table of calls."""

    def register(self, table: CallTable) -> None:
        """Reject the protocol's calls with an explanation. Every node calls this."""

    def accept(self, table: CallTable, store: LineStore, counters: ApiCounters) -> None:
        """Serve the protocol's calls. Only a broker calls this, after ``register``."""


class LogReceivers:
    """The receivers of one node. Call ``close`` when the node stops."""

    def __init__(
        self, config: NodeConfig, registry: CollectorRegistry, refused: RefusedPeers
    ) -> None:
        # The protocols share one thread, because a small body may expand to the largest size.
        self._decoder = ThreadedConverter(class_bounds_bytes=())
        otlp = OtlpReceiver(registry, refused, config.otlp_logs_topic, config.otlp_logs_key)
        self._receivers: Sequence[ProtocolReceiver] = (
            otlp,
            TextReceiver(registry, self._decoder),
            LokiReceiver(registry, self._decoder),
        )
        #: The HTTP routes of all protocols.
        self.routes = [route for receiver in self._receivers for route in receiver.routes]
        #: Reports a failed gRPC call. Only the senders of OTLP drop lines after such a failure.
        self.note_failure = otlp.note_failure

    def register(self, table: CallTable) -> None:
        """Reject the calls of all protocols, until ``accept`` is called."""
        for receiver in self._receivers:
            receiver.register(table)

    def accept(self, table: CallTable, store: LineStore, counters: ApiCounters) -> None:
        """Store the lines that arrive over any protocol."""
        for receiver in self._receivers:
            receiver.accept(table, store, counters)

    def close(self) -> None:
        """Stop the thread that decodes bodies."""
        self._decoder.close()
