"""Opens the ports of a node's listeners, each with its own certificate and rules for callers."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from typing import TYPE_CHECKING

import structlog
from prometheus_client import CollectorRegistry

from millstream_metadata.image import NamedListener
from millstream_server.logs.formats.time_zones import zone_named
from millstream_server.node.config import NodeConfig, settings
from millstream_server.node.config.listeners import Listener, Port
from millstream_server.node.network.log_receivers import LogReceivers
from millstream_server.runtime.network.addresses import EVERYWHERE, join_address, own_address
from millstream_server.runtime.network.tls_principals import PrincipalMapping
from millstream_server.runtime.network.tls_renewal import (
    RenewedListenerTls,
    RenewedTls,
    report_expiry,
)
from millstream_server.runtime.network.trusted_proxies import TrustedProxies
from millstream_server.runtime.rpc.callers import Callers, NodeProofs
from millstream_server.runtime.rpc.grpc_server import GrpcServer
from millstream_server.runtime.rpc.refused_peers import RefusedPeers
from millstream_server.runtime.transport.listener import TlsContext
from millstream_server.runtime.transport.time_budget import TimeBudget
from millstream_server.runtime.web.console import Console
from millstream_server.runtime.web.foreign_pages import reject_foreign_page
from millstream_server.runtime.web.front import WebFront
from millstream_server.schemas.rest import routes as schema_routes
from millstream_server.search.loki import routes as loki_routes
from millstream_server.search.loki import service as loki_service

if TYPE_CHECKING:
    from millstream_server.kafka.port.exchange import DirectRoute
    from millstream_server.kafka.port.server import KafkaServer
    from millstream_server.logs.ingestion.syslog.receiver import SyslogReceiver
    from millstream_server.logs.ingestion.writer import LineStore
    from millstream_server.security.serving.guard import Guard

_log = structlog.get_logger()
_SYSLOG_TLS = "syslog.tls.listener"


class BindError(Exception):
    """A port cannot be opened. The message says what to change."""


class Certificates:
    """The certificates of all listeners, which are reloaded when their files change."""

    def __init__(self, config: NodeConfig, cluster_id: str, metrics: CollectorRegistry) -> None:
        """Raises TlsError."""
        #: The node's own certificate; None if the first listener does not use TLS.
        self.of_node: RenewedTls | None = None
        # Listeners never share a TLS context, even with the same files. A session that a client
        # established without a certificate on one listener could be resumed on the other.
        self._by_name: dict[str, RenewedListenerTls] = {}
        for listener in config.all_listeners:
            if not listener.ports or (files := settings.listener_tls_files(listener)) is None:
                continue
            host = listener.ports[0].advertised.host
            if listener.is_first:
                self.of_node = RenewedTls(files, cluster_id, config.node_id, host=host)
                self._by_name[listener.name] = self.of_node
            else:
                self._by_name[listener.name] = RenewedListenerTls(files, listener.name, host=host)
        #: The source of the TLS contexts of ``syslog.tls.listener``, if the node opens it.
        self.syslog_context: TlsContext | None = None
        if config.receives_syslog and config.syslog_tls_listener:
            # The node does not know by which name senders reach this port.
            tls = RenewedListenerTls(settings.syslog_tls_files(config), _SYSLOG_TLS, host="")
            self._by_name[_SYSLOG_TLS], self.syslog_context = tls, tls.server_context
        if self._by_name:
            report_expiry(metrics, list(self._by_name.values()))

    def context_of(self, listener: Listener) -> TlsContext | None:
        """Return the source of a listener's TLS contexts; None if it does not use TLS."""
        return self._by_name[listener.name].server_context if listener.has_tls else None

    def start(self) -> None:
        """Start to check the files for changes."""
        for tls in self._by_name.values():
            tls.start()

    def stop(self) -> None:
        """Stop checking the files."""
        for tls in self._by_name.values():
            tls.stop()


class Ports:
    """The gRPC, Kafka and syslog ports of a node. Call ``bind`` first."""

    def __init__(
        self,
        config: NodeConfig,
        certificates: Certificates,
        metrics: CollectorRegistry,
        budget: TimeBudget,
        is_ready: Callable[[], bool],
    ) -> None:
        """``is_ready`` decides the response to ``GET /ready``."""
        self._is_ready = is_ready
        self._config = config
        self._proxies = TrustedProxies(config.trusted_proxies) if config.trusted_proxies else None
        self._certificates = certificates
        self._metrics = metrics
        self._budget = budget
        self._refused = RefusedPeers(metrics)
        self.log_receivers = LogReceivers(config, metrics, self._refused)
        #: Serves the gRPC ports of all listeners; None until the first of them is bound.
        self.grpc: GrpcServer | None = None
        self.kafka: list[KafkaServer] = []
        self.syslog: SyslogReceiver | None = None
        #: The advertised addresses of the first listener, which has no name here, and the others.
        self.first = NamedListener("")
        self.named: list[NamedListener] = []

    def bind(
        self,
        cluster_id: str,
        proofs: NodeProofs | None,
        mapping: PrincipalMapping,
        topic_names: Callable[[bytes], str],
    ) -> GrpcServer:
        """Bind all ports. Nodes identify themselves by ``proofs`` if the first listener does not
        use TLS. Raises BindError, and the ports that were bound must then still be stopped."""
        first, *others = self._config.all_listeners
        assert first.grpc is not None
        with _binding(first.grpc):
            self.grpc = server = GrpcServer(
                first.grpc.bound.address,
                self._metrics,
                reflection=self._config.reflection_enable,
                callers=Callers(
                    cluster_id if first.has_tls else None,
                    proofs,
                    mapping,
                    first.policy,
                    self._proxies,
                ),
                topic_names=topic_names,
                tls=self._certificates.context_of(first),
                web=self._web(first),
                budget=self._budget,
                refused=self._refused,
            )
        self.first = NamedListener(
            "", *_advertised(first.grpc, server.port), *self._bind_kafka(first)
        )
        for listener in others:
            if listener.ports:
                grpc = self._bind_grpc(listener, server, mapping)
                kafka = self._bind_kafka(listener)
                self.named.append(NamedListener(listener.name, *grpc, *kafka))
        if self._config.receives_syslog:
            self._bind_syslog()
        self.log_receivers.register(server.table)
        loki_service.register_unserved(server.table)
        server.table.rest_method_at = schema_routes.method_at
        server.on_failed = self.log_receivers.note_failure
        if self.kafka:
            from millstream_server.kafka.port.server import KafkaMetrics

            self._metrics.register(KafkaMetrics(self.kafka))
        return server

    @property
    def own_address(self) -> str:
        """The address at which the node connects to its own first listener."""
        port = self._config.all_listeners[0].grpc
        assert port is not None
        assert self.grpc is not None
        return own_address(port.bound.host, self.grpc.port)

    def start_kafka(self, routes: list[DirectRoute], guard: Guard) -> None:
        """Accept connections on the Kafka ports."""
        for server in self.kafka:
            server.start(routes, guard)

    def start_syslog(self, store: LineStore, guard: Guard) -> None:
        """Receive messages on the syslog ports, if there are any."""
        if self.syslog is None:
            return
        from millstream_server.logs.ingestion.syslog.intake import SyslogIntake
        from millstream_server.logs.ingestion.syslog.reports import SyslogReports

        config, reports = self._config, SyslogReports(self._metrics)
        zone = zone_named(config.syslog_timezone) if config.syslog_timezone else None
        self.syslog.start(
            SyslogIntake(store, guard, reports, config.syslog_topic, config.syslog_user, zone)
        )

    def disconnect_kafka_clients(self, reason: str) -> None:
        """Close the connections of all Kafka ports, and abandon their requests."""
        for server in self.kafka:
            server.drop_all(reason)

    def _bind_grpc(
        self, listener: Listener, server: GrpcServer, mapping: PrincipalMapping
    ) -> tuple[str, int]:
        if listener.grpc is None:
            return "", 0
        with _binding(listener.grpc):
            number = server.add_listener(
                listener.grpc.bound.address,
                Callers(mapping=mapping, listener=listener.policy, proxies=self._proxies),
                self._certificates.context_of(listener),
                self._web(listener),
            )
        return _advertised(listener.grpc, number)

    def _web(self, listener: Listener) -> WebFront:
        config = self._config
        origins = settings.console_origins(config, listener)
        console = Console(origins) if config.serves_console else None
        needs_login = listener.policy.authentication_mode == "required"
        check_sender = partial(reject_foreign_page, origins=origins, needs_login=needs_login)
        on_refused = self._refused.note_connection
        queries = loki_routes.routes_of(
            check_sender, origins.is_own_origin, self._is_ready, on_refused
        )
        registry = schema_routes.route_of(check_sender, on_refused)
        return WebFront(
            config.cors_allowed_origins,
            on_refused,
            routes=[registry, *queries, *self.log_receivers.routes],
            console=console,
        )

    def _bind_kafka(self, listener: Listener) -> tuple[str, int]:
        if listener.kafka is None:
            return "", 0
        from millstream_server.kafka.port.limits import Limits
        from millstream_server.kafka.port.server import KafkaServer

        config = self._config
        with _binding(listener.kafka):
            server = KafkaServer(
                listener.kafka.bound.address,
                Limits(
                    config.kafka_request_max_bytes,
                    config.kafka_max_connections,
                    config.kafka_connections_max_idle_ms,
                ),
                self._budget,
                tls=self._certificates.context_of(listener),
                on_refused=self._refused.note_connection,
                listener=listener.policy,
            )
        self.kafka.append(server)
        return _advertised(listener.kafka, server.port)

    def _bind_syslog(self) -> None:
        from millstream_server.logs.ingestion.syslog.receiver import SyslogReceiver
        from millstream_server.logs.ingestion.syslog.tcp import TcpPort
        from millstream_server.logs.ingestion.syslog.udp import UdpPort

        self.syslog = SyslogReceiver()
        config, budget, add = self._config, self._budget, self.syslog.ports.append
        limit, on_refused = config.syslog_max_connections, self._refused.note_connection
        if address := config.syslog_listener:
            with _binding_address(address, "syslog.listener"):
                add(TcpPort(address, limit, budget, None, on_refused))
                add(UdpPort(address, config.syslog_buffer_bytes, budget))
        if address := config.syslog_tls_listener:
            with _binding_address(address, _SYSLOG_TLS):
                add(TcpPort(address, limit, budget, self._certificates.syslog_context, on_refused))


def _binding(port: Port) -> AbstractContextManager[None]:
    return _binding_address(str(port.bound), "port" if port.key == "listeners" else port.key)


@contextmanager
def _binding_address(address: str, choice: str) -> Iterator[None]:
    try:
        yield
    except RuntimeError as error:
        problem = "another program is using it"
        if isinstance(error.__cause__, PermissionError):
            problem = "a port below 1024 needs the capability CAP_NET_BIND_SERVICE"
        raise BindError(f"cannot listen on {address}: {problem}; choose another {choice}") from None


def _advertised(port: Port, bound_port: int) -> tuple[str, int]:
    host, number = port.reached_at(bound_port)
    if host in EVERYWHERE:
        _log.warning(
            f"clients on other machines cannot connect to this node: set {port.advertised_key} "
            "to an address that they can reach",
            advertised=join_address(host, number),
        )
    return host, number
