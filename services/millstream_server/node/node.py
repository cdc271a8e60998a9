"""A node: creates the roles of a process, connects them, and starts and stops them.

Imports take most of the time that a node needs to start. So each role, and the Kafka port, is
imported only if the node has it.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Awaitable
from functools import partial
from importlib import metadata
from typing import TYPE_CHECKING, Any

import structlog
from prometheus_client import CollectorRegistry, Gauge, Info

from millstream_metadata.delta import Delta
from millstream_metadata.image import Image
from millstream_metadata.metadata_version import CLUSTER_TOO_OLD, highest_allowed
from millstream_protocol.errors import Reason, ServiceError
from millstream_raft.directory_errors import (
    REPLACE_DISK,
    RaftDirectoryError,
    describe_awaited_voters,
)
from millstream_raft.fail_stop import exit_process
from millstream_raft.interfaces import FailStop
from millstream_server.cluster.clock.cluster_clock import ClusterClock
from millstream_server.cluster.fencing import disconnect_when_fenced
from millstream_server.cluster.metadata_plane import NodeRegistration
from millstream_server.cluster.serving.listener_warnings import ListenerWarnings
from millstream_server.cluster.serving.metadata_servicer import MetadataServicer
from millstream_server.cluster.session.known_history import KnownHistory
from millstream_server.cluster.session.view import ClusterView
from millstream_server.node.config import NodeConfig, settings
from millstream_server.node.config.security_warnings import security_warnings
from millstream_server.node.files import secret_files
from millstream_server.node.files.ballast import Ballast
from millstream_server.node.files.clock_marker import ClockMarker
from millstream_server.node.files.data_folder import DataFolder, DataFolderError, FolderIdentity
from millstream_server.node.files.voters_file import VotersFile
from millstream_server.node.network.node_dial import dial_with
from millstream_server.node.network.ports import BindError, Certificates, Ports
from millstream_server.node.quorum.running_version import check_running_version
from millstream_server.node.quorum.voter_reports import without
from millstream_server.node.stateful_set import wait_until_update_may_continue
from millstream_server.runtime.identity import NodeIdentity
from millstream_server.runtime.monitoring.admin_server import AdminServer
from millstream_server.runtime.monitoring.loop_lag import LoopLag
from millstream_server.runtime.monitoring.process_metrics import register_process_metrics
from millstream_server.runtime.network.addresses import split_address
from millstream_server.runtime.network.channels import dialling_itself_at
from millstream_server.runtime.network.tls import TlsError
from millstream_server.runtime.rpc.gathering import Gathering
from millstream_server.runtime.rpc.grpc_server import READY, STARTUP, GrpcServer
from millstream_server.runtime.rpc.overload import OverloadMetrics
from millstream_server.runtime.system.background_tasks import BackgroundTasks
from millstream_server.runtime.system.descriptors import DescriptorWatch
from millstream_server.runtime.system.interfaces import Files, MachineClock
from millstream_server.runtime.system.platform import (
    raise_descriptor_limit,
    usable_memory_bytes,
    usable_processors,
)
from millstream_server.runtime.transport.time_budget import TimeBudget
from millstream_server.security.authentication.node_logins import NodeLogins
from millstream_server.security.quotas.calls import CallQuotas
from millstream_server.security.serving.guard import Guard
from millstream_server.security.serving.servicer import SecurityServicer
from millstream_server.security.single_sign_on.servicer import LoginServicer
from millstream_server.storage.model.errors import StorageError

if TYPE_CHECKING:
    from millstream_server.cluster.groups.group_front import GroupFront
    from millstream_server.cluster.transactions.coordinators import TransactionCoordinators
    from millstream_server.cluster.transactions.hanging import HangingTransactions
    from millstream_server.cluster.transactions.servicer import TransactionServicer
    from millstream_server.kafka.port.exchange import DirectRoute
    from millstream_server.metadata.app import MetadataApp
    from millstream_server.node.broker_app import BrokerApp
    from millstream_server.node.coordinator_app import CoordinatorApp
    from millstream_server.node.restoring import ImportWait
    from millstream_server.queues.serving.front import QueueFront
    from millstream_server.security.authentication.jwt.logins import JwtLogins
    from millstream_server.security.single_sign_on.provider import IdentityProvider

_log = structlog.get_logger()
_GRACE_S = 1.0
_PAUSE_S = 0.2
_SYSLOG_SHARE_OF_SHUTDOWN = 0.25
_REGISTRATION_TRY_MS = 5_000


class NodeStartError(Exception):
    """The node cannot run. The message is one plain sentence that says what to do."""


class Node:
    """One node with all its roles. Call ``start``, ``become_ready`` and, in any case, ``stop``."""

    def __init__(
        self,
        config: NodeConfig,
        *,
        clock: MachineClock,
        files: Files,
        fail_stop: FailStop = exit_process,
    ) -> None:
        """``fail_stop`` terminates the process when a metadata node cannot continue safely."""
        self._fail_stop = fail_stop
        self._config = config
        self._log_topics = settings.log_topics(config)
        # Credentials expire by the machine's clock, which runs on without a controller.
        self._clock = clock
        self._random = random.SystemRandom()
        self._metrics = CollectorRegistry()
        register_process_metrics(self._metrics)
        self._folder = DataFolder(config.data_dir, files)
        self._clock_marker = ClockMarker(self._folder, files)
        self._ballast = Ballast(self._folder.path, files)
        self._tasks = BackgroundTasks()
        self._voters_file = VotersFile(self._folder.path, files)
        self._ready = False
        self._started = False
        self._is_new_broker = False
        self._import: ImportWait | None = None
        self._admin = AdminServer(
            self._metrics,
            lambda: self._ready,
            lambda: self._started,
            lambda: "" if self._broker is None else self._broker.rejection_reason(),
            config.statefulset_revision,
        )
        self._loop_lag = LoopLag(self._metrics)
        self._budget = TimeBudget()
        self._metrics.register(OverloadMetrics(self._budget))
        self._descriptors = DescriptorWatch()
        self._certificates: Certificates | None = None
        self._jwts: JwtLogins | None = None
        self._provider: IdentityProvider | None = None
        self._server: GrpcServer | None = None
        self._ports: Ports | None = None
        self._listener_warnings: ListenerWarnings | None = None
        self._metadata: MetadataApp | None = None
        self._broker: BrokerApp | None = None
        self._coordinator: CoordinatorApp | None = None
        self._view: ClusterView | None = None
        self._public_metadata: MetadataServicer | None = None
        self._groups: GroupFront | None = None
        self._queues: QueueFront | None = None
        self._transactions: TransactionCoordinators | None = None
        self._hanging: HangingTransactions | None = None
        self._public_transactions: TransactionServicer | None = None
        self._services: list[str] = []

    @property
    def port(self) -> int:
        """Port of the gRPC server; 0 before the start."""
        return self._server.port if self._server is not None else 0

    async def current_image(self) -> Image:
        """Return the metadata with every acknowledged change. Raises ServiceError."""
        assert self._view is not None
        return await self._view.read_barrier()

    async def start(self) -> None:
        """Recover the data on the disk, then serve. Raises NodeStartError or DataFolderError."""
        self._descriptor_limit = raise_descriptor_limit()
        self._folder.lock()
        owner = self._folder_owner()
        cluster_id = owner.cluster_id
        self._certificates = self._load_certificates(cluster_id)
        self._secret = secret_files.node_secret(self._config)
        self._dial_others = dial_with(
            self._config.node_id, self._certificates.of_node, self._secret
        )
        await self._check_running_version()
        self._cluster_clock = ClusterClock(self._clock, self._clock_marker.load())
        if "broker" in self._config.process_roles:
            await self._clock_marker.start(self._cluster_clock)
        self._security_config = settings.security_config(
            self._config,
            secret_files.admin_token_hash(self._config),
            secret_files.decoy_key(self._config),
        )
        for problem in security_warnings(self._config):
            _log.warning("check the security settings", problem=problem)
        self._jwts = self._load_jwts()
        self._provider = self._load_provider()
        self._ports = Ports(
            self._config,
            self._certificates,
            self._metrics,
            self._budget,
            lambda: self._ready and self._broker is not None,
        )
        self._server = self._bind(cluster_id, self._ports)
        identity = self._identity(cluster_id, self._ports)
        _log.info("starting", node_id=identity.node_id, roles=sorted(identity.roles))
        try:
            await self._wire(identity, owner, self._server)
            await self._serve(identity, self._server, self._ports)
        except (StorageError, RaftDirectoryError, ServiceError, OSError) as error:
            raise NodeStartError(str(error)) from error

    async def become_ready(self) -> None:
        """Wait until the node has caught up, then report that it is ready. A rolling restart stops
        the next node then. A node stays ready even if it falls behind later. Raises NodeStartError
        if the cluster rejects this node, or if a new archive is unusable."""
        assert self._server is not None
        assert self._view is not None
        if self._import is not None:
            await self._import.request()  # Early, before a client of another node creates a topic.
        await self._take_part(self._view)
        if self._broker is not None:
            try:
                await self._broker.archive.check_at_startup()
            except ServiceError as error:
                raise NodeStartError(str(error)) from None
            archive = self._broker.archive.binding
            image = self._view.image
            is_new = self._is_new_broker and not image.backups.commit and not image.backups.origin
            if archive is not None and is_new and self._import is None:
                from millstream_server.node.restoring import suggest_restore

                await suggest_restore(archive.store, image.archive.archive_id)
        if self._import is not None:
            await self._wait_for_import(self._import, self._view)
            self._server.table.precondition = None
        if self._metadata is not None:
            await self._wait_until_voting(self._metadata, self._view)
        await self._server.set_serving(*self._services)
        began_ms = self._clock.monotonic_ms()
        limit_ms = self._config.ready_timeout_ms
        if self._broker is not None:
            await self._broker.wait_in_sync(limit_ms)
            self._warn_of_ownerless_rules(self._view.image)
        if self._coordinator is not None:
            waited_ms = self._clock.monotonic_ms() - began_ms
            await self._coordinator.wait_until_it_serves(max(0, limit_ms - waited_ms))
        if self._config.statefulset_revision:
            await wait_until_update_may_continue(self._config)
        await self._set_ready(True)
        _log.info("ready", node_id=self._config.node_id, port=self._server.port)

    async def _set_ready(self, is_ready: bool) -> None:
        assert self._server is not None
        self._ready = is_ready
        await self._server.set_serving(READY, serving=is_ready)

    async def wait_for_metadata_version(self) -> None:
        """Wait until the cluster has the highest metadata version that this node allows, and
        has stored the node's named listeners."""
        assert self._view is not None
        wanted = highest_allowed(self._config.metadata_version_max)
        while (image := self._view.image).metadata_version < wanted or self._is_unlisted(image):
            await self._try(self._view.wait_for_version(image.version + 1))

    def _warn_of_ownerless_rules(self, image: Image) -> None:
        from millstream_server.alerts.evaluator.overview import ownerless_rules
        from millstream_server.cluster.health_rules import describe_ownerless_rules

        is_secured = self._config.authenticates or self._config.authorization_mode != "off"
        if is_secured and (names := ownerless_rules(image.catalog.rules)):
            _log.warning("check the alert rules", problem=describe_ownerless_rules(len(names)))

    def _is_unlisted(self, image: Image) -> bool:
        """True if the controller is about to store the named listeners of this node."""
        assert self._ports is not None
        node = image.node(self._config.node_id)
        return bool(self._ports.named) and node is not None and not node.listeners

    async def _take_part(self, view: ClusterView) -> None:
        if self._broker is None and self._coordinator is None:
            return  # a metadata node has no session
        while not view.in_session():
            # If the previous process still has a session, the node id is free after its timeout.
            try_ms = self._config.broker_session_timeout_ms + _REGISTRATION_TRY_MS
            await self._try(view.wait_registered(timeout_ms=try_ms))

    async def _wait_until_voting(self, metadata: MetadataApp, view: ClusterView) -> None:
        node_id = self._config.node_id
        version = await self._newest_version(view)
        await metadata.wait_until_voting(version, lambda: node_id in view.voters)
        if node_id not in view.voters:
            _log.warning(
                "this node has the role metadata but is not a voter: add it with 'millstream "
                "metadata quorum add', or remove the role",
                voters=sorted(view.voters),
            )

    async def _newest_version(self, view: ClusterView) -> int:
        """A metadata version, from the leader, with every change acknowledged before this call."""
        while True:
            image = await self._try(view.read_barrier(timeout_ms=_REGISTRATION_TRY_MS))
            if image is not None:
                return image.version
            await asyncio.sleep(_PAUSE_S)

    async def stop(self) -> None:
        """Stop everything that was started, gracefully, for at most ``shutdown.timeout.ms``."""
        self._ready = False
        try:
            async with asyncio.timeout(self._config.shutdown_timeout_ms / 1000):
                await self._stop_roles()
        except TimeoutError:
            _log.error("graceful stop timed out", limit_ms=self._config.shutdown_timeout_ms)
        self._loop_lag.stop()
        if self._certificates is not None:
            self._certificates.stop()
        if self._jwts is not None:
            self._jwts.keys.stop()
        if self._provider is not None:
            self._provider.stop()
        self._descriptors.stop()
        self._tasks.cancel()
        await self._clock_marker.stop()
        await self._admin.stop()
        self._folder.unlock()
        _log.info("stopped", node_id=self._config.node_id)

    async def end_threads(self) -> None:
        """Stop the threads without an orderly shutdown, in a process that outlives the node."""
        if self._jwts is not None:
            self._jwts.keys.stop()
        if self._provider is not None:
            self._provider.stop()
        if self._metadata is not None:
            await self._metadata.consensus.stop()
        if self._broker is not None:
            await self._broker.end_threads()

    # Starting

    def _folder_owner(self) -> FolderIdentity:
        found = self._folder.read_identity()
        config = self._config
        if found is not None:
            self._folder.check_identity(found, config.cluster_id, config.node_id)
            return found
        if "metadata" in config.process_roles:
            raise NodeStartError(
                f"{self._folder.path} is not formatted: if this node is new, run "
                "'millstream format' once, with --join if the cluster already exists; "
                "if it had data, its disk is not mounted or was lost; if "
                f"it was lost, {REPLACE_DISK}"
            )
        if not config.cluster_id:
            raise NodeStartError("set cluster.id to the same value on every node of the cluster")
        # A broker or coordinator may start with an empty folder: it registers as a new incarnation.
        owner = FolderIdentity(config.cluster_id, config.node_id)
        self._folder.write_identity(owner)
        return owner

    async def _check_running_version(self) -> None:
        stored = self._voters_file.read()
        voters = {**(stored.voters if stored else {}), **self._config.voters}
        try:
            await check_running_version(without(voters, self._config.node_id), self._dial_others)
        except ServiceError as error:
            raise NodeStartError(error.message) from None

    def _load_certificates(self, cluster_id: str) -> Certificates:
        try:
            return Certificates(self._config, cluster_id, self._metrics)
        except TlsError as error:
            raise NodeStartError(str(error)) from None

    def _load_jwts(self) -> JwtLogins | None:
        if not (self._config.authenticates and self._config.accepts_jwts):
            return None
        try:
            from millstream_server.security.authentication.jwt.logins import JwtLogins
        except ImportError as error:
            raise NodeStartError(
                f"JWT logins need {error.name}: install it with pip install 'millstream[server]'"
            ) from None
        try:
            return JwtLogins(settings.jwt_config(self._config), self._clock)
        except ValueError as error:
            raise NodeStartError(str(error)) from None

    def _load_provider(self) -> IdentityProvider | None:
        config = self._config
        if not (config.authenticates and config.sso_client_id and "broker" in config.process_roles):
            return None
        try:
            from millstream_server.security.single_sign_on.provider import IdentityProvider
        except ImportError as error:
            raise NodeStartError(
                f"single sign-on needs {error.name}: install it with "
                "pip install 'millstream[server]'"
            ) from None
        try:
            return IdentityProvider(settings.single_sign_on_config(config), self._clock)
        except ValueError as error:
            raise NodeStartError(str(error)) from None

    def _bind(self, cluster_id: str, ports: Ports) -> GrpcServer:
        # Without authentication, a node sends its proof but needs none, so that the secret can be
        # added with a rolling restart.
        secret = self._secret if self._config.authenticates else None
        proofs = None if secret is None else NodeLogins(secret, self._clock)
        mapping = self._security_config.principal_mapping
        try:
            return ports.bind(cluster_id, proofs, mapping, self._topic_name)
        except BindError as error:
            raise NodeStartError(str(error)) from None

    def _topic_name(self, topic_id: bytes) -> str:
        topic = self._view.image.topics.get(topic_id) if self._view is not None else None
        return topic.name if topic is not None else topic_id.hex()

    def _identity(self, cluster_id: str, ports: Ports) -> NodeIdentity:
        config = self._config
        identity = NodeIdentity(
            cluster_id=cluster_id,
            node_id=config.node_id,
            incarnation_id=self._random.randbytes(16),
            host=ports.first.host,
            port=ports.first.port,
            kafka_host=ports.first.kafka_host,
            kafka_port=ports.first.kafka_port,
            listeners=tuple(ports.named),
            log_topics=settings.log_topics(config).patterns,
            rack=config.rack,
            roles=frozenset(config.process_roles),
            version=metadata.version("millstream"),
        )
        Info("millstream_build", "The release that the node runs.", registry=self._metrics).info(
            {"version": identity.version}
        )
        Gauge(
            "millstream_node_info", "Node id and rack.", ("node_id", "rack"), registry=self._metrics
        ).labels(str(identity.node_id), identity.rack).set(1)
        return identity

    async def _wire(
        self, identity: NodeIdentity, owner: FolderIdentity, server: GrpcServer
    ) -> None:
        config = self._config
        ports: dict[str, Any] = {
            "random": self._random,
            "metrics": self._metrics,
        }
        assert self._ports is not None
        assert self._certificates is not None
        listener = self._ports.own_address
        alone = {config.node_id: identity.reachable_address or listener}
        voters = tuple((config.voters or alone).items())
        dial = dialling_itself_at(listener, config.node_id, self._dial_others)
        if "metadata" in identity.roles:
            from millstream_server.backup.metadata.feature import attach_backup_import
            from millstream_server.metadata.app import MetadataApp, quorum_on_disk
            from millstream_server.node.quorum.joining import keep_asking_for_admission

            metadata_config = settings.metadata_config(config, voters, self._log_topics)
            quorum = quorum_on_disk(
                metadata_config,
                identity,
                self._folder.metadata_path,
                settings.raft_config(config),
                clock=self._clock,
                files=self._ballast.raft_files,
                random=self._random,
                dial=dial,
                fail_stop=self._fail_stop,
            )
            self._metadata = MetadataApp(
                metadata_config,
                identity,
                quorum,
                clock=self._clock,
                dial=dial,
                fail_stop=self._fail_stop,
                **ports,
            )
            attach_backup_import(self._metadata.controller, metadata_config, self._clock)
            ask = partial(
                keep_asking_for_admission, self._metadata.consensus, owner, dial, self._fail_stop
            )
            self._tasks.start("node-asks-for-admission", ask)
        registration = NodeRegistration() if "coordinator" in identity.roles else None
        if "broker" in identity.roles:
            from millstream_server.node.broker_app import BrokerApp
            from millstream_server.node.recovery_report import RecoveryReport

            self._is_new_broker = not self._ballast.broker_files.exists(self._folder.log_path)
            self._broker = BrokerApp(
                settings.broker_config(
                    config,
                    self._log_topics,
                    self._descriptor_limit,
                    usable_processors(),
                    usable_memory_bytes(),
                ),
                identity,
                self._folder.log_path,
                clock=self._cluster_clock,
                files=self._ballast.broker_files,
                alerts=settings.alert_config(config),
                trace_topic=settings.trace_topic(config),
                dial=dial,
                **ports,
            )
            self._broker.directory.health.release_for_trim = self._ballast.release_for_trim
            await self._broker.open(RecoveryReport(self._clock))
            registration = self._broker.registration
        cluster_config = settings.cluster_config(config, self._log_topics)
        self._view = ClusterView(
            identity,
            voters,
            clock=self._cluster_clock,
            random=self._random,
            config=cluster_config,
            registration=registration,
            dial=dial,
            stored_voters=self._voters_file.read(),
            store_voters=self._voters_file.store,
            history=KnownHistory(
                owner.history_id, partial(self._folder.store_history, owner), self._fail_stop
            ),
        )
        self._view.subscribe(self._update_log_topics)  # Later subscribers read the log topics.
        server.table.gate = self._guard = Guard(
            self._security_config, self._view, self._clock, self._metrics, self._jwts
        )
        server.table.throttle = CallQuotas(self._guard.accounts)
        server.table.gathering = Gathering(self._config.ingestion_linger_ms)
        server.on_closed = self._guard.accounts.disconnected
        if identity.listeners and registration is not None:
            self._listener_warnings = ListenerWarnings(self._view, identity.listeners)
        self._security = SecurityServicer(self._view, self._guard, self._clock, self._cluster_clock)
        self._logins = LoginServicer(
            self._provider, self._view, self._guard, self._security, self._clock
        )
        self._public_metadata = MetadataServicer(self._view, cluster_config)
        if self._broker is not None:
            self._broker.attach(self._view, self._guard.authorizer)
        if config.restore_from:
            from millstream_server.node.restoring import ImportWait

            progress = self._broker.backup.progress if self._broker else None
            self._import = ImportWait(config, self._view, progress)
            server.table.precondition = self._import.check_imported
        if "coordinator" in identity.roles:
            from millstream_server.node.coordinator_app import CoordinatorApp

            self._coordinator = CoordinatorApp(
                settings.coordinator_config(config),
                identity,
                cluster=self._view,
                clock=self._cluster_clock,
                dial=dial,
                queue_config=settings.queue_config(config),
                **ports,
            )

        if self._broker is not None or self._coordinator is not None:
            from millstream_server.cluster.groups.group_front import GroupFront
            from millstream_server.cluster.transactions.coordinators import TransactionCoordinators
            from millstream_server.cluster.transactions.hanging import HangingTransactions
            from millstream_server.cluster.transactions.servicer import TransactionServicer
            from millstream_server.queues.serving.front import QueueFront

            local = self._coordinator.transactions.calls if self._coordinator is not None else None
            self._transactions = TransactionCoordinators(self._view, dial, local)
            self._hanging = HangingTransactions(self._view, self._transactions, dial)
            self._public_transactions = TransactionServicer(self._transactions, self._hanging)
            self._groups = GroupFront(
                self._view,
                identity.node_id,
                cluster_config,
                local=self._coordinator.calls if self._coordinator is not None else None,
                decode=self._broker.decode_record if self._broker is not None else None,
                dial=dial,
            )
            self._queues = QueueFront(
                self._view,
                identity.node_id,
                cluster_config,
                settings.queue_config(config),
                local=self._coordinator.queues if self._coordinator is not None else None,
                dial=dial,
            )

    def _update_log_topics(self, delta: Delta) -> None:
        by_default = delta.image.stores_spans_by_default
        if by_default != delta.previous.stores_spans_by_default:
            current = settings.log_topics(self._config, stores_spans_by_default=by_default)
            self._log_topics.patterns = current.patterns
            self._log_topics.trace_patterns = current.trace_patterns

    def _kafka_routes(self, view: ClusterView) -> list[DirectRoute]:
        from millstream_server.kafka.routes import node_routes

        assert self._transactions is not None
        assert self._hanging is not None
        assert self._queues is not None
        config = settings.cluster_config(self._config, self._log_topics)
        return node_routes(
            view,
            config,
            self._config.node_id,
            self._broker,
            self._coordinator,
            guard=self._guard,
            security=self._security,
            transactions=self._transactions,
            hanging=self._hanging,
            queues=self._queues,
        )

    async def _serve(self, identity: NodeIdentity, server: GrpcServer, ports: Ports) -> None:
        assert self._certificates is not None
        assert self._view is not None
        assert self._public_metadata is not None
        # Load the Kafka routes first, because the import would stall roles that are already
        # running.
        self._routes = self._kafka_routes(self._view) if ports.kafka else []
        roles = (
            self._public_metadata,
            self._security,
            self._logins,
            self._metadata,
            self._broker,
            self._coordinator,
            self._groups,
            self._queues,
            self._public_transactions,
        )
        for role in roles:
            if role is not None:
                role.register(server.table)
        if (broker := self._broker) is not None:
            ports.log_receivers.accept(server.table, broker.line_store, broker.counters)
        self._services = list(server.table.services)
        if self._config.admin_listener:
            host, port = split_address(self._config.admin_listener)
            try:
                await self._admin.start(host, port)
            except OSError:
                raise NodeStartError(
                    f"cannot listen on {self._config.admin_listener}: another program is using it; "
                    "choose another admin.listener"
                ) from None
        self._loop_lag.start()
        self._certificates.start()
        if self._jwts is not None:
            self._jwts.keys.start()
        self._descriptors.start()
        self._tasks.start("node-maintains-ballast", self._ballast.maintain)
        await server.start()
        if self._metadata is not None:
            await self._metadata.start()
        await self._view.start()
        if self._broker is not None:
            await self._broker.start()
        if self._coordinator is not None:
            await self._coordinator.start()
        disconnect_when_fenced(self._view, identity, ports.disconnect_kafka_clients)
        if not self._config.restore_from:
            self._start_kafka_and_syslog()
        # From here on, a slow step is no reason for a startup probe to restart the process.
        self._started = True
        await server.set_serving(STARTUP)

    def _start_kafka_and_syslog(self) -> None:
        assert self._ports is not None
        self._ports.start_kafka(self._routes, self._guard)
        if self._broker is not None:
            self._ports.start_syslog(self._broker.line_store, self._guard)

    async def _wait_for_import(self, pending: ImportWait, view: ClusterView) -> None:
        """Clients would take the missing users and topics of an empty cluster for final."""
        if self._config.statefulset_revision and self._broker and self._metadata is None:
            # With the policy OrderedReady, Kubernetes creates a broker only when all lower ones are
            # ready. The last broker does not wait here, so the StatefulSet stays unready.
            await pending.wait_for_brokers(self._set_ready)
        try:
            await pending.wait(is_first_start=self._is_new_broker)
        except ServiceError as error:
            raise NodeStartError(error.message) from None
        if view.image.security.acls and not self._config.authenticates:
            problem = "the restored cluster has ACLs, but authentication.mode is off"
            _log.warning("check the security settings", problem=problem)
        self._start_kafka_and_syslog()

    async def _try[Result](self, attempt: Awaitable[Result]) -> Result | None:
        """Return the result, or None after a transient error, so that the caller retries."""
        try:
            return await attempt
        except ServiceError as error:
            if error.reason in (Reason.NODE_ID_IN_USE, Reason.CLUSTER_MISMATCH):
                raise NodeStartError(str(error)) from None
            self._warn_of_wait(error)
        assert self._view is not None
        if not self._view.image.version:  # The quorum may have had no leader at the start.
            if self._metadata is not None and self._metadata.has_met_old_voter:
                raise NodeStartError(CLUSTER_TOO_OLD)
            await self._check_running_version()
        return None

    def _warn_of_wait(self, error: ServiceError) -> None:
        if self._metadata and (awaited := self._metadata.consensus.status().awaited_voters):
            _log.warning(
                "this node's metadata folder is empty, so it waits for all other metadata nodes",
                reason=describe_awaited_voters(awaited),
                action="for a new cluster, start all metadata nodes; if this node had data, stop "
                "it and mount its disk (docs/operating/troubleshooting.md)",
            )
        else:
            _log.warning("waiting for the metadata quorum", reason=str(error))

    # Stopping

    async def _stop_roles(self) -> None:
        if self._listener_warnings is not None:
            self._listener_warnings.stop()
        if self._server is not None and self._services:
            assert self._server.table.gathering is not None
            self._server.table.gathering.stop()
            await self._server.set_serving(READY, serving=False)
            if self._broker is not None:
                await self._broker.wait_until_safe_to_stop(self._config.shutdown_timeout_ms // 2)
            await self._server.set_serving(*self._services, serving=False)
        if self._ports is not None and self._ports.syslog is not None:
            timeout_ms = self._config.shutdown_timeout_ms * _SYSLOG_SHARE_OF_SHUTDOWN
            await self._ports.syslog.stop(timeout_ms / 1000)
        # In this order, because the coordinator writes to brokers, and brokers report to the
        # quorum.
        if self._coordinator is not None:
            await self._coordinator.stop()
        if self._groups is not None:
            await self._groups.stop()
        if self._queues is not None:
            await self._queues.stop()
        if self._broker is not None:
            await self._broker.stop()
        if self._ports is not None:
            await asyncio.gather(*(kafka.stop(_GRACE_S) for kafka in self._ports.kafka))
        if self._hanging is not None:
            await self._hanging.close()
        if self._transactions is not None:
            await self._transactions.close()
        if self._public_metadata is not None:
            self._public_metadata.stop()
        if self._view is not None:
            await self._view.stop()
            await self._voters_file.close()
        if self._metadata is not None:
            await self._metadata.stop()
        if self._ports is not None and self._ports.grpc is not None:
            await self._ports.grpc.stop(_GRACE_S)
            self._ports.log_receivers.close()


__all__ = ["DataFolderError", "Node", "NodeStartError"]
