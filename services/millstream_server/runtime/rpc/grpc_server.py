"""The one gRPC port of a node: limits, health, reflection, browsers."""

from collections.abc import Callable, Sequence
from functools import partial

import grpc
from grpc_health.v1 import health_pb2_grpc
from prometheus_client import CollectorRegistry

from millstream.transport import Limits, Server, TlsContext
from millstream.transport.exchange import Web
from millstream.transport.time_budget import TimeBudget
from millstream_server.runtime.network.channels import MESSAGE_BYTES_MAX
from millstream_server.runtime.rpc.answer_size import AnswerSizeInterceptor
from millstream_server.runtime.rpc.audit import AuditInterceptor, Names
from millstream_server.runtime.rpc.callers import Callers, UnknownCallers
from millstream_server.runtime.rpc.grpc_metrics import GrpcServerMetrics, MetricsInterceptor
from millstream_server.runtime.rpc.health import SERVICE_NAME as HEALTH_SERVICE
from millstream_server.runtime.rpc.health import HealthServicer
from millstream_server.runtime.rpc.malformed import MalformedRequestInterceptor
from millstream_server.runtime.rpc.node_gate import NodeGate, RefusedPeers, is_public
from millstream_server.runtime.rpc.overload import priority_of
from millstream_server.runtime.rpc.reflection import Reflection

# A message above ``MESSAGE_BYTES_MAX`` is refused with a reason. The transport, which has none to
# give, lets it through up to this size.
_RECEIVED_BYTES_MAX = 2 * MESSAGE_BYTES_MAX
# Space for what another node may add when it forwards a response.
_ANSWER_MARGIN_BYTES = 64 * 1024
# Streams of one connection.
STREAMS_MAX = 1_000
# Collectors send large batches, and drop a batch that is rejected.
_OTLP_EXPORT = "/opentelemetry.proto.collector.logs.v1.LogsService/Export"
_LIMITS = Limits(
    message_bytes_max=_RECEIVED_BYTES_MAX,
    message_bytes_max_by_method={_OTLP_EXPORT: 64 * 1024 * 1024},
    connection_bytes=2 * _RECEIVED_BYTES_MAX,
    keepalive_s=30.0,
    keepalive_timeout_s=30.0,
)

# Health entries for probes, in addition to one per service.
LIVE, STARTUP, READY = "", "startup", "ready"


def make_server(
    interceptors: Sequence[grpc.aio.ServerInterceptor] = (),
    on_refused: Callable[[str, str], None] | None = None,
    web: Web | None = None,
    budget: TimeBudget | None = None,
    callers: Callers | None = None,
) -> Server:
    """A server with the limits and priorities of a node's port. ``callers`` identifies other nodes;
    for the other arguments, see ``Server``."""
    return Server(
        interceptors,
        _LIMITS,
        streams_max=STREAMS_MAX,
        on_refused=on_refused or (lambda *_: None),
        web=web,
        budget=budget,
        priority_of=partial(priority_of, callers or UnknownCallers()),
    )


class GrpcServer:
    """A server with metrics, health and, unless switched off, reflection.

    Add servicers to ``server`` between construction and ``start``.
    """

    def __init__(
        self,
        address: str,
        registry: CollectorRegistry,
        *,
        reflection: bool,
        callers: Callers | None = None,
        topic_names: Names = bytes.hex,
        tls: TlsContext | None = None,
        web: Callable[[Callable[[str, str], None]], Web] | None = None,
        budget: TimeBudget | None = None,
    ) -> None:
        """``callers`` judges who may call internal methods; by default everybody. ``topic_names``
        turns ids into names for the audit log. ``tls`` gives the context of each new connection;
        without it the port is plaintext. ``web`` makes what serves browsers, given where to report
        refusals. ``budget`` limits the time for clients. Raises RuntimeError when the address is in
        use."""
        self._reflection = reflection
        self.refused = refused = RefusedPeers(registry)
        self.server = make_server(
            (
                MetricsInterceptor(GrpcServerMetrics(registry)),
                AnswerSizeInterceptor(MESSAGE_BYTES_MAX - _ANSWER_MARGIN_BYTES),
                NodeGate(callers or UnknownCallers(), refused),
                AuditInterceptor(callers or UnknownCallers(), topic_names),
                MalformedRequestInterceptor(),
            ),
            refused.note_connection,
            web(refused.note_connection) if web is not None else None,
            budget,
            callers,
        )
        self._health = HealthServicer()
        health_pb2_grpc.add_HealthServicer_to_server(self._health, self.server)
        if tls is None:
            self.port = self.server.add_insecure_port(address)
        else:
            self.port = self.server.add_tls_port(address, tls)

    async def start(self, services: Sequence[str]) -> None:
        """Start to serve. ``services`` are the full names of the added services; their health is
        NOT_SERVING at first."""
        if self._reflection:
            names = (*services, HEALTH_SERVICE)
            Reflection(name for name in names if is_public(f"/{name}/")).add_to(self.server)
        self._health.set(LIVE, serving=True)
        for name in (STARTUP, READY, *services):
            self._health.set(name, serving=False)
        await self.server.start()

    async def set_serving(self, *names: str, serving: bool = True) -> None:
        """Answer health checks of these entries with SERVING or NOT_SERVING."""
        for name in names:
            self._health.set(name, serving=serving)

    async def stop(self, grace_s: float) -> None:
        """Refuse new calls, give running ones ``grace_s`` seconds, then end them."""
        self._health.shut_down()
        await self.server.stop(grace_s)
