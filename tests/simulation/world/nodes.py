"""Brokers and metadata nodes of the simulated cluster: production's classes, wired as in a node.

A ``Machine`` outlives its processes. It has the host name, the disk and the address.
"""

import asyncio
import contextvars
from abc import ABC, abstractmethod
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any, NoReturn

import grpc
from msgspec.structs import replace
from prometheus_client import CollectorRegistry

from millstream_metadata.decisions.decision import ClusterDefaults
from millstream_protocol.errors import ServiceError
from millstream_server.backup.metadata.feature import attach_backup_import
from millstream_server.broker.resources.config import BrokerConfig
from millstream_server.cluster.clock.cluster_clock import ClusterClock
from millstream_server.cluster.config import ClusterConfig
from millstream_server.cluster.fencing import disconnect_when_fenced
from millstream_server.cluster.serving.metadata_servicer import MetadataServicer
from millstream_server.cluster.session.known_history import KnownHistory
from millstream_server.cluster.session.view import ClusterView
from millstream_server.cluster.transactions.coordinators import (
    LocalTransactions,
    TransactionCoordinators,
)
from millstream_server.cluster.transactions.hanging import HangingTransactions
from millstream_server.cluster.transactions.servicer import TransactionServicer
from millstream_server.coordinator.groups.state.config import CoordinatorConfig
from millstream_server.coordinator.shards.config import ShardConfig
from millstream_server.coordinator.transactions.config import TransactionConfig
from millstream_server.kafka.routes import node_routes
from millstream_server.logs.ingestion.loki.receiver import LokiReceiver
from millstream_server.metadata.app import MetadataApp
from millstream_server.metadata.config import MetadataConfig, RestoreConfig
from millstream_server.node.broker_app import BrokerApp
from millstream_server.node.coordinator_app import CoordinatorApp
from millstream_server.queues.serving.front import QueueFront
from millstream_server.queues.state.settings import QueueConfig
from millstream_server.runtime.identity import NodeIdentity
from millstream_server.runtime.rpc.gathering import Gathering
from millstream_server.runtime.rpc.table import CallTable
from millstream_server.runtime.system.folders import make_durable_folder
from millstream_server.runtime.web.converter import ThreadedConverter
from millstream_server.storage.model.errors import StorageError
from tests.fakes.authorizer import open_authorizer
from tests.fakes.memory_files import MemoryFiles
from tests.simulation.world.archive.store import ARCHIVE_CONFIG
from tests.simulation.world.backups.workers import SimSearchWorkers
from tests.simulation.world.channel import SimChannel
from tests.simulation.world.decisions import JudgedMachine
from tests.simulation.world.executor import SimExecutor, Speed
from tests.simulation.world.kafka.port import KAFKA_PORT, SimKafkaPort
from tests.simulation.world.loop import CURRENT
from tests.simulation.world.plan import BackupPlan
from tests.simulation.world.policies.workers import SimPolicyWorkers
from tests.simulation.world.process import Killed, Process
from tests.simulation.world.schemas.workers import SimSchemaWorkers
from tests.simulation.world.sealing.workers import SimWorkers
from tests.simulation.world.server import SimServer
from tests.simulation.world.voter import ModelConsensus

if TYPE_CHECKING:
    from tests.simulation.world.world import World

CLUSTER_ID = "simulated"
_PORT = 9092
_LINGER_MS = 50
LOG_PATH = "/data/log"
_SEALED_SUFFIXES = (".outline", ".parquet", ".search")
_STOP_S = 30.0
# The scrub must find corruption before the schedule ends.
_SCRUB_MS = 1_500
_COMPACTION_MS = 300
_RETENTION_MS = 1_000
_SHARDS = 3
_SEALING = {"seal_ms": 800, "seal_bytes": 64 * 1024, "seal_file_bytes": 256 * 1024}


class Machine(ABC):
    """A computer with a disk, on which one node runs and restarts."""

    def __init__(self, world: "World", node_id: int, host: str) -> None:
        self.world = world
        self.node_id = node_id
        self.host = host
        self.address = f"{host}:{_PORT}"
        self.disk = MemoryFiles()
        make_durable_folder(self.disk, "/data")
        self.disk.before = self._before_operation
        self.speed = Speed()
        self.process: Process | None = None
        # The drift of its monotonic clock in parts per million, and the offset of its wall clock.
        self.drift_ppm = 0
        self.wall_offset_ms = 0
        # A further, gross error of the wall clock, which the cluster must detect.
        self.wall_error_ms = 0
        # If set, the machine dies after this many more disk operations. ``dies_dark`` makes that a
        # power failure.
        self.dies_in: int | None = None
        self.dies_dark = False
        self.died: Callable[[], None] = lambda: None
        # If set, a worker for sealed files dies after this many more of its disk operations.
        self.worker_dies_in: int | None = None
        # Each number selects the change in one of the next copies that this follower compares.
        self.forgeries: list[int] = []
        # The number of tasks that the worker for policies will fail.
        self.failing_rewrites = 0
        # Faults that each wait until one of the "seals" or "merges" is about to be swapped in.
        self.before_swap: dict[str, list[Callable[[], object]]] = {}
        # The error with which the program last exited.
        self.gave_up: BaseException | None = None
        # The history of the metadata that the node has stored, and why it last stopped itself.
        self.history_id: int | None = None
        self.stopped_because = ""
        self._starts = 0
        self._kafka: SimKafkaPort | None = None
        self._queues: QueueFront | None = None

    @property
    def running(self) -> bool:
        """True while a process of the node runs, paused or not."""
        return self.process is not None and self.process.alive

    def boot(self) -> Process:
        """Start the node's program."""
        if self.running:
            raise RuntimeError(f"{self.host} runs already")
        self._starts += 1
        self.gave_up = None
        self.forget()
        world = self.world
        world.network.host_returned(self.host)
        process = self.process = world.process(
            f"{self.host}#{self._starts}",
            self.host,
            rate=1 + self.drift_ppm / 1e6,
            wall_offset_ms=self.wall_offset_ms + self.wall_error_ms,
        )
        process.on_death(self._clean_up)
        self._starting = process.spawn(self._main(process))
        return process

    def forget(self) -> None:  # noqa: B027 - not every kind of node keeps some
        """Drop the objects of the previous process."""

    def _clean_up(self) -> None:
        self.disk.release_locks()

    async def _main(self, process: Process) -> None:
        try:
            await self.start(process)
        except (StorageError, ServiceError, OSError) as error:
            # Like the real program, report the error and exit.
            self.gave_up = error
            process.loop.call_in(0, process.kill, context=contextvars.Context())

    @abstractmethod
    async def start(self, process: Process) -> None:
        """Start the roles of the node."""

    @abstractmethod
    async def stop_roles(self) -> None:
        """Stop the roles, as on SIGTERM."""

    # Faults

    def kill(self) -> None:
        """kill -9."""
        assert self.process is not None
        self.process.kill()

    def _before_operation(self, operation: str) -> None:
        process = CURRENT.get()
        if process is not None and not process.alive:
            raise Killed
        if self.dies_in is None or not self.running:
            return
        self.dies_in -= 1
        if self.dies_in < 0:
            self.dies_in = None
            if self.dies_dark:
                self.world.network.dark.add(self.host)
            self.kill()
            # Drop the unsynced data after the current call has returned.
            self.world.loop.call_in(0, self._gone_dark, context=contextvars.Context())
            raise Killed

    def _gone_dark(self) -> None:
        if self.dies_dark and not self.running:
            self.disk.power_loss(self.world.faults_random, self.world.faults_random.random())
        self.died()

    def lose_power(self, keep: float) -> None:
        """Cut the power. Each unsynced page survives with probability ``keep``."""
        self.world.network.dark.add(self.host)
        if self.running:
            self.kill()
        self.disk.power_loss(self.world.faults_random, keep)

    def wipe(self) -> None:
        """The disk is replaced by an empty one."""
        before, self.disk.before = self.disk.before, None
        self.disk.remove_tree("/data")
        make_durable_folder(self.disk, "/data")
        self.disk.before = before
        self.history_id = None

    def corrupt(self, number: int, where: float, *, cached: bool, part: str = "") -> str | None:
        """Corrupt a byte of a log on the disk. Return the file, or None if no log has durable data.

        Unless ``cached`` is true, the byte is in an older segment, which is read from the disk.
        Recently written data is in memory and is trusted. The file's path contains ``part``.
        """
        found = sorted(path for path in self.disk.paths() if path.endswith(".log"))
        if not cached:
            newest = {path.rpartition("/")[0]: path for path in found}
            found = [path for path in found if path not in newest.values()]
        found += sorted(path for path in self.disk.paths() if path.endswith(_SEALED_SUFFIXES))
        found = [path for path in found if part in path and self.disk.durable_size(path)]
        if not found:
            return None
        path = found[number % len(found)]
        position = int(where * self.disk.durable_size(path))
        self.disk.corrupt(path, position, 1 << number % 8, cached=cached)
        return path

    def terminate(self) -> None:
        """Shut down cleanly and exit, as on SIGTERM."""
        assert self.process is not None
        self.process.spawn(self._terminate(self.process))

    async def _terminate(self, process: Process) -> None:
        # Like the real program, handle the signal only after startup has finished.
        await asyncio.wait((self._starting,))
        if self.gave_up is not None:
            return  # The process exits by itself.
        try:
            async with asyncio.timeout(_STOP_S):
                await self.stop_roles()
        except TimeoutError:
            self.world.count("stops_too_slow")
        except Exception as error:  # noqa: BLE001 - a stop that fails is a violation
            process.loop.call_exception_handler({"message": "the stop failed", "exception": error})
        process.loop.call_in(0, process.kill, context=contextvars.Context())

    def known_history(self) -> KnownHistory:
        """Return the stored history, for the view of a starting process."""

        async def store(history_id: int) -> None:
            self.history_id = history_id

        def stop(reason: str) -> NoReturn:
            self.stopped_because = reason
            self.kill()
            raise Killed

        return KnownHistory(self.history_id, store, stop)

    # Ports

    def dial(
        self, process: Process, node_id: int, address: str, options: Any
    ) -> "grpc.aio.Channel":
        """See ``runtime.network.channels.Dial``."""
        channel: Any = SimChannel(self.world.network, process, address, options)
        return channel  # type: ignore[no-any-return]

    def identity(self, process: Process, role: str) -> NodeIdentity:
        """The identity of the process. With Kafka's clients, each machine is a rack of its own."""
        kafka = self.world.kafka and role != "metadata"
        return NodeIdentity(
            cluster_id=self.world.settings.cluster_id,
            node_id=self.node_id,
            incarnation_id=process.random.randbytes(16),
            host=self.host,
            port=_PORT,
            kafka_host=self.host if kafka else "",
            kafka_port=KAFKA_PORT if kafka else 0,
            rack=self.host if kafka else "",
            roles=frozenset({role}),
            version="simulated",
        )

    def serve_transactions(
        self,
        process: Process,
        view: ClusterView,
        table: CallTable,
        local: LocalTransactions | None = None,
    ) -> None:
        """Add the public service for transactions, which brokers and coordinators have."""
        dial = partial(self.dial, process)
        self._transactions = TransactionCoordinators(view, dial, local)
        self._hanging = HangingTransactions(view, self._transactions, dial)
        TransactionServicer(self._transactions, self._hanging).register(table)

    async def stop_transactions(self) -> None:
        """Close the connections of that service."""
        await self._hanging.close()
        await self._transactions.close()

    def serve_queues(
        self,
        process: Process,
        view: ClusterView,
        table: CallTable,
        coordinator: CoordinatorApp | None = None,
    ) -> None:
        """Add the public service for queues, if the world has a queue."""
        if self.world.queues:
            settings = self.world.settings
            self._queues = QueueFront(
                view,
                self.node_id,
                settings.cluster,
                QueueConfig(),
                local=coordinator and coordinator.queues,
                dial=partial(self.dial, process),
            )
            self._queues.register(table)

    async def stop_queues(self) -> None:
        """End the calls that this service has forwarded."""
        if self._queues is not None:
            await self._queues.stop()

    def start_kafka(
        self,
        process: Process,
        identity: NodeIdentity,
        view: ClusterView,
        *,
        broker: BrokerApp | None = None,
        coordinator: CoordinatorApp | None = None,
    ) -> None:
        """Serve Kafka's protocol, if the world has Kafka's clients."""
        world = self.world
        if world.kafka:
            probe = SimReconnectProbe(world, self.host)
            config = world.settings.cluster
            routes = node_routes(
                view,
                config,
                self.node_id,
                broker,
                coordinator,
                transactions=self._transactions,
                hanging=self._hanging,
                # No simulated Kafka client uses a share group.
                queues=QueueFront(view, self.node_id, config, QueueConfig(), local=None),
                probe=probe,
            )
            self._kafka = SimKafkaPort(world.network, process, routes)
            disconnect_when_fenced(view, identity, self._kafka.drop_all)
            self._kafka.start()

    def stop_kafka(self) -> None:
        """Close the Kafka port, if there is one."""
        if self._kafka is not None:
            self._kafka.stop()


class BrokerMachine(Machine):
    """A broker."""

    app: BrokerApp
    view: ClusterView

    def forget(self) -> None:
        """See ``Machine``."""
        self.__dict__.pop("app", None)

    async def start(self, process: Process) -> None:
        """See ``Machine``."""
        world = self.world
        identity = self.identity(process, "broker")
        dial = partial(self.dial, process)
        server = SimServer(world.network, process)
        clock = ClusterClock(process)
        app = BrokerApp(
            world.settings.broker,
            identity,
            LOG_PATH,
            clock=clock,
            files=self.disk,
            random=process.random,
            metrics=CollectorRegistry(),
            executor=lambda name: SimExecutor(process, name, self.speed),
            sealed_jobs=partial(SimWorkers, self, process),
            search_workers=SimSearchWorkers(self.disk),
            policy_workers=SimPolicyWorkers(self, process),
            schema_jobs=SimSchemaWorkers(process),
            archive_store=world.archive.connect(process) if world.settings.has_archive else None,
            dial=dial,
        )
        server.add_insecure_port(self.address)
        await app.open()
        view = ClusterView(
            identity,
            world.voters,
            clock=clock,
            random=process.random,
            config=world.settings.cluster,
            registration=app.registration,
            history=self.known_history(),
            dial=dial,
        )
        public = MetadataServicer(view, world.settings.cluster)
        app.attach(view, open_authorizer(view))
        if world.settings.metadata.restore.url:  # As on a node with restore.from.
            app.backup.progress.import_problem = "the import has not begun"
        table = CallTable(server)  # type: ignore[arg-type]
        public.register(table)
        app.register(table)
        table.gathering = self._gathering = Gathering(_LINGER_MS)
        # The pushes are too small to start the converter's thread.
        pushes = LokiReceiver(CollectorRegistry(), ThreadedConverter(class_bounds_bytes=()))
        pushes.accept(table, app.line_store, app.counters)
        self.serve_transactions(process, view, table)
        self.serve_queues(process, view, table)
        self.app, self.view, self._public, self._server = app, view, public, server
        world.observe_broker(self)
        await server.start()
        await view.start()
        await app.start()
        self.start_kafka(process, identity, view, broker=app)

    async def stop_roles(self) -> None:
        """See ``Machine``."""
        self._gathering.stop()
        await self.stop_queues()
        await self.app.stop()
        self.stop_kafka()
        await self.stop_transactions()
        self._public.stop()
        await self.view.stop()
        await self._server.stop(1.0)

    @property
    def serves(self) -> bool:
        """True if the broker runs and has its partitions."""
        return self.running and "app" in self.__dict__ and hasattr(self.app, "replicas")

    @property
    def stopped_cleanly(self) -> bool:
        """True if the disk has the marker of a clean shutdown."""
        return self.disk.exists(f"{LOG_PATH}/clean-shutdown")


class SimReconnectProbe:
    """See ``runtime.network.reconnect_probe``."""

    def __init__(self, world: "World", host: str) -> None:
        self._world = world
        self._host = host

    async def is_refused(self, host: str, port: int, timeout_ms: int) -> bool:
        """See ``ReconnectProbe``."""
        network = self._world.network
        if not network.reaches(self._host, host):
            await asyncio.sleep(timeout_ms / 1000)
            return False
        await asyncio.sleep(network.link(self._host, host).draw_s(network.random))
        return f"{host}:{port}" not in network.servers or not any(
            machine.running for machine in self._world.machines if machine.host == host
        )


class MetadataMachine(Machine):
    """A metadata node. Its durable state is in the world's quorum."""

    app: MetadataApp
    consensus: ModelConsensus

    async def start(self, process: Process) -> None:
        """See ``Machine``."""
        world = self.world
        server = SimServer(world.network, process)
        server.add_insecure_port(self.address)

        config = world.settings.metadata
        if not world.hands_over:
            config = replace(config, handover_timeout_ms=1, handover_check_interval_ms=5)

        def consensus(machine: Any) -> ModelConsensus:
            judged = JudgedMachine(machine, world.decisions)
            self.consensus = ModelConsensus(
                world.quorum, process, self.node_id, judged, dict(world.voters)
            )
            return self.consensus

        self.app = MetadataApp(
            config,
            self.identity(process, "metadata"),
            consensus,
            clock=process,
            random=process.random,
            metrics=CollectorRegistry(),
            probe=SimReconnectProbe(world, self.host),
            dial=partial(self.dial, process),
        )
        attach_backup_import(self.app.controller, config, process, world.archive.connect(process))
        self._server = server
        await self.app.open()
        self.app.register(CallTable(server))  # type: ignore[arg-type]
        await server.start()
        await self.app.start()

    async def stop_roles(self) -> None:
        """See ``Machine``."""
        await self.app.stop()
        await self._server.stop(1.0)


class Settings:
    """Configuration of all nodes."""

    def __init__(
        self,
        voters: tuple[tuple[int, str], ...],
        topic_configs: dict[str, str],
        lag_ms: int,
        transactions: TransactionConfig | None,
        *,
        sealing: bool,
        tiering: bool,
        backup: BackupPlan | None,
    ) -> None:
        self.cluster_id = CLUSTER_ID
        self.has_archive = tiering or backup is not None
        self.has_sealing = sealing
        self.has_transactions = transactions is not None
        self.broker = BrokerConfig(
            topic_defaults=topic_configs,
            drain_timeout_ms=5_000,
            replica_lag_time_ms_max=lag_ms,
            in_sync_check_ms=min(1_000, lag_ms // 2),
            scrub_interval_ms=_SCRUB_MS,
            compaction_interval_ms=_COMPACTION_MS,
        )
        if backup is not None:
            archive = replace(
                ARCHIVE_CONFIG,
                delete_delay_ms=backup.grace_ms,
                backup_interval_ms=backup.interval_ms,
                backup_retention_ms=backup.retention_ms,
            )
            self.broker = replace(self.broker, archive=archive)
        elif tiering:
            self.broker = replace(self.broker, archive=ARCHIVE_CONFIG)
        if self.has_transactions or tiering:
            self.broker = replace(self.broker, retention_interval_ms=_RETENTION_MS)
        if sealing:
            self.broker = replace(self.broker, **_SEALING)
        self.cluster = ClusterConfig(topic_configs=topic_configs)
        self.metadata = MetadataConfig(
            voters=voters,
            defaults=ClusterDefaults(
                topic_configs=topic_configs, offsets_topic_partition_count=_SHARDS
            ),
        )
        self.coordinator = CoordinatorConfig(
            # This applies to Kafka members with group.protocol=consumer. All others request their
            # own.
            session_timeout_ms=3_000,
            session_timeout_ms_min=500,
            shards=ShardConfig(log_retry_ms_max=500, stop_timeout_ms=5_000),
            # Members that start together share the first generation, so only faults cause others.
            classic_gathering_ms=700,
            # The generations of a deleted group start again at 1, and the checks could not tell
            # that from a lost generation.
            empty_group_retention_ms=3_600_000,
            transactions=transactions or TransactionConfig(),
        )

    def expect_wrong_clocks(self) -> None:
        """Check the ages of records and committed offsets within any fault."""
        self.broker = replace(self.broker, retention_interval_ms=_RETENTION_MS)
        self.coordinator = replace(self.coordinator, expiry_interval_ms=_RETENTION_MS)

    def expire_offsets(self, *, is_explicit: bool) -> None:
        """Give committed offsets the shortest possible retention, as a setting or as a default."""
        self.coordinator = replace(
            self.coordinator,
            offsets_retention_minutes=1,
            is_offsets_retention_explicit=is_explicit,
            idle_groups_measured_max=0,
            expiry_interval_ms=_RETENTION_MS,
        )

    def expect_protected_topics(self) -> None:
        """Report the finished jobs, and delete them, several times within any fault. The default
        retention becomes brief, but does not count as an operator's choice."""
        defaults = {**self.broker.topic_defaults, "retention.ms": "100"}
        self.broker = replace(
            self.broker, retention_interval_ms=_RETENTION_MS, topic_defaults=defaults
        )
        self.coordinator = replace(self.coordinator, lag_interval_ms=_RETENTION_MS // 2)

    def restore(self, brokers: int) -> None:
        """Configure a new cluster that restores the backup in the bucket."""
        self.cluster_id = "restored"
        self.metadata = replace(
            self.metadata,
            restore=RestoreConfig(url="memory://archive", brokers=brokers),
            defaults=replace(self.metadata.defaults, restores=True, has_archive=True),
        )
