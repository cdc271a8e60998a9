"""Assembles a node's broker, and manages its lifecycle from recovery to a clean shutdown."""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable
from functools import partial
from random import Random
from typing import TYPE_CHECKING

import structlog
from prometheus_client import CollectorRegistry

from millstream_metadata.image import ALERT_HISTORY_TOPIC, ALERT_STATE_TOPIC, ERASURES_TOPIC, Image
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import replication_service_pb2_grpc as replication_pb_grpc
from millstream_server.alerts.evaluator.config import AlertConfig
from millstream_server.alerts.evaluator.context import AlertContext
from millstream_server.alerts.evaluator.evaluation import ALERT_EVALUATOR_SERVICE, AlertEvaluator
from millstream_server.alerts.serving.saved_searches import (
    SAVED_SEARCH_SERVICE,
    SavedSearchServicer,
)
from millstream_server.alerts.serving.servicer import ALERT_SERVICE, AlertServicer
from millstream_server.archive.broker.feature import BrokerArchive
from millstream_server.backup.broker.feature import BrokerBackup
from millstream_server.broker.admin.offsets import Offsets
from millstream_server.broker.disk_space.limit import DiskLimit
from millstream_server.broker.disk_space.metrics import DiskMetrics
from millstream_server.broker.disk_space.monitor import DiskMonitor
from millstream_server.broker.disk_space.servicer import DISK_SERVICE, DiskServicer
from millstream_server.broker.features.loops import Loops
from millstream_server.broker.features.sealing import SealedJobs
from millstream_server.broker.fetch.subscribe_handler import SubscribeHandler
from millstream_server.broker.forwarding.peers import Peers
from millstream_server.broker.forwarding.routing import Routing
from millstream_server.broker.internal_log import InternalLog
from millstream_server.broker.lifecycle.former_replicas import FormerReplicas
from millstream_server.broker.lifecycle.log_reports import LogReports
from millstream_server.broker.lifecycle.reconciler import Reconciler
from millstream_server.broker.lifecycle.restarting import (
    count_catching_up,
    count_under_min_isr_without,
)
from millstream_server.broker.maintenance.compaction import CompactionScheduler
from millstream_server.broker.maintenance.disk_watchdog import DiskWatchdog
from millstream_server.broker.maintenance.scrub import Scrub
from millstream_server.broker.maintenance.upkeep import Upkeep
from millstream_server.broker.monitoring.metrics import BrokerMetrics
from millstream_server.broker.monitoring.own_usage import USAGE_SERVICE, OwnUsage
from millstream_server.broker.monitoring.servicer import MONITORING_SERVICE, MonitoringServicer
from millstream_server.broker.produce.appender import Appender
from millstream_server.broker.produce.limits import ByteBudget
from millstream_server.broker.produce.publish_handler import PublishHandler
from millstream_server.broker.replicas.context import BrokerContext
from millstream_server.broker.replicas.registry import Replicas
from millstream_server.broker.replication.followed_partitions import FollowedPartitions
from millstream_server.broker.replication.handover_reports import (
    HandoverReports,
    warn_of_unreplicated,
)
from millstream_server.broker.replication.in_sync_keeper import InSyncKeeper
from millstream_server.broker.replication.leader import Leader
from millstream_server.broker.replication.servicer import ReplicationServicer
from millstream_server.broker.resources.config import BrokerConfig
from millstream_server.broker.resources.counters import BrokerCounters
from millstream_server.broker.resources.disk import Disk
from millstream_server.broker.resources.jobs import run_job
from millstream_server.broker.resources.open_streams import OpenStreams
from millstream_server.broker.resources.read_pool import ReadPool
from millstream_server.broker.servicer import BrokerServicer
from millstream_server.broker.transactions.joins import TransactionJoiner
from millstream_server.broker.transactions.servicer import MARKER_SERVICE, MarkerServicer
from millstream_server.catalog.store import CatalogStore
from millstream_server.cluster.metadata_plane import NodePlane, NodeRegistration, Unsubscribe
from millstream_server.cluster.transactions.coordinators import TransactionCoordinators
from millstream_server.dashboards.servicer import DASHBOARD_SERVICE, DashboardServicer
from millstream_server.erasure.broker.feature import BrokerErasure
from millstream_server.logs.ingestion.otlp import worker as conversion_worker
from millstream_server.logs.ingestion.otlp.trace_topic import TraceTopic
from millstream_server.logs.ingestion.writer import LineStore
from millstream_server.logs.parsers.topic_parsers import rules_for
from millstream_server.parser_service.servicer import PARSER_SERVICE, ParserServicer
from millstream_server.parser_service.trials import Trials, trial_workers
from millstream_server.policies.broker.feature import BrokerPolicies
from millstream_server.queues.broker.feature import BrokerQueues
from millstream_server.records.broker.decoding import decode_in_worker
from millstream_server.records.broker.servicer import RECORD_SERVICE, RecordServicer
from millstream_server.runtime.identity import NodeIdentity
from millstream_server.runtime.network.channels import Dial, dial_plaintext
from millstream_server.runtime.rpc.table import CallTable
from millstream_server.runtime.system.background_tasks import BackgroundTasks
from millstream_server.runtime.system.interfaces import Clock, Executor, Files, run_in_turn
from millstream_server.runtime.system.production import ThreadExecutor, ThreadTeam, let_threads_run
from millstream_server.runtime.system.soon import Soon
from millstream_server.runtime.system.worker_pool import WorkerPool
from millstream_server.schemas.broker.feature import RequiredSchemas
from millstream_server.schemas.serving.compiler import schema_workers
from millstream_server.schemas.serving.jobs import SchemaWorkers
from millstream_server.schemas.serving.servicer import SCHEMA_SERVICE, SchemaServicer
from millstream_server.sealing.broker.feature import BrokerSealing
from millstream_server.search.broker.feature import BrokerSearch
from millstream_server.security.authorization.authorizer import Authorizer
from millstream_server.storage.directory import LogDirectory, RecoveryProgress
from millstream_server.storage.model.config import DirectoryConfig
from millstream_server.storage.model.errors import StorageError
from millstream_server.storage.writer import DirectoryWriter

if TYPE_CHECKING:
    from millstream_server.archive.store.interface import ObjectStore
    from millstream_server.policies.rewriting.messages import RewriteWorkers
    from millstream_server.search.workers import Workers

_log = structlog.get_logger()
# File descriptors reserved for other files: two for each sync thread, and some spares.
_RESERVED_DESCRIPTORS = 40
# How often the image is checked while waiting for a change in it.
_POLL_S = 0.1
ExecutorFactory = Callable[[str], Executor]
# The action for operators if the node epoch cannot be written to disk, by error reason.
_ACTIONS = {Reason.DISK_FULL: "free up disk space; the node then resumes automatically"}


class BrokerApp:
    """Use in this order: ``open``, ``attach`` the cluster, ``register``, ``start``, ``stop``."""

    def __init__(
        self,
        config: BrokerConfig,
        identity: NodeIdentity,
        path: str,
        *,
        clock: Clock,
        files: Files,
        random: Random,
        metrics: CollectorRegistry,
        alerts: AlertConfig | None = None,
        trace_topic: TraceTopic | None = None,
        executor: ExecutorFactory | None = None,
        sealed_jobs: Callable[[], SealedJobs] | None = None,
        search_workers: "Workers | None" = None,
        policy_workers: "RewriteWorkers | None" = None,
        schema_jobs: SchemaWorkers | None = None,
        archive_store: "ObjectStore | None" = None,
        dial: Dial = dial_plaintext,
    ) -> None:
        """Create the broker without starting it. ``path`` is the log directory. ``executor``
        creates an executor with a given name, and defaults to a real thread. ``sealed_jobs``
        creates a replacement for a pool of worker processes. ``archive_store`` replaces the store
        of ``archive.url``."""
        config.validate()
        self._config = config
        self._alert_config = alerts or AlertConfig()
        self._trace_topic = trace_topic or TraceTopic()
        self._identity = identity
        self.path = path
        self._clock = clock
        self._random = random
        self._executor = executor
        self._team = ThreadTeam("log-sync") if executor is None else None
        self.counters = BrokerCounters()
        self._metrics = BrokerMetrics(metrics, self.counters, identity)
        self._registry = metrics
        self._dial = dial
        self._peers = Peers(dial)
        self.directory = LogDirectory(
            path,
            files,
            clock,
            DirectoryConfig(
                cluster_id=identity.cluster_id,
                node_id=identity.node_id,
                log_defaults=config.log_defaults,
                open_files_max=config.log_files_open_max,
                reserved_descriptors=_RESERVED_DESCRIPTORS if executor is None else 0,
                deleted_log_keep_ms=config.delete_delay_ms,
            ),
            random=random,
            run_all=self._team or run_in_turn,
        )
        self._watchdog = DiskWatchdog(
            self.directory.health.stuck_ms,
            let_threads_run if executor is None else lambda: None,
            clock,
        )
        self.search = BrokerSearch(config, search_workers)
        self.decode_record = partial(decode_in_worker, self.search.workers)
        self._trial_workers = trial_workers()
        self._schema_workers = schema_jobs or schema_workers()
        # A pool of their own, so that searches cannot starve ingestion.
        self._conversion_workers = WorkerPool(
            "conversion", conversion_worker.__name__, config.conversion_workers, niceness=0
        )
        self.sealing = BrokerSealing(config, sealed_jobs)
        self.archive = BrokerArchive(config.archive, files, random, archive_store)
        self.backup = BrokerBackup(random)
        self._erasure = BrokerErasure(random)
        self.policies = BrokerPolicies(policy_workers, clock)
        self._queues = BrokerQueues()
        self._disk: Disk | None = None
        # Each stage of startup adds the step that undoes it. Unlike an exit stack, ``stop`` skips
        # the remaining steps after a failure, because such a shutdown must not be marked as clean.
        self._shutdown_steps: list[Callable[[], Awaitable[None]]] = []
        self._executors: list[Executor] = []
        self._tasks = BackgroundTasks()
        self._unsubscribe: list[Unsubscribe] = []
        # The error of the last attempt to record the node epoch.
        self._epoch_error = ""

    # Lifecycle

    async def open(self, progress: Callable[[RecoveryProgress], None] | None = None) -> None:
        """Recover the logs. The node must hold the lock on its folder. Raises StorageError.

        ``progress`` is called from another thread.
        """
        self._upkeep_thread = self._thread("log-upkeep")
        self._first_usage = await run_job(self._upkeep_thread, partial(self._recover, progress))
        self._soon = Soon()
        self.writer = DirectoryWriter(
            self.directory,
            self._thread("log-writer"),
            self._soon.add,
            observe_flush=self.counters.flushes.observe,
        )
        self._shutdown_steps.append(self._wait_for_writer)

    def _recover(
        self, progress: Callable[[RecoveryProgress], None] | None
    ) -> tuple[int, int] | None:
        """Also return the disk's total and free bytes, on which the size of segments depends."""
        self.directory.open(progress)
        try:
            return self.directory.disk_usage()
        except OSError:  # ``Upkeep`` retries, and reports the error.
            return None

    def _thread(self, name: str, *, is_bulk: bool = False) -> Executor:
        if self._executor is not None:
            executor = self._executor(name)
        else:
            executor = ThreadExecutor(name, asyncio.get_running_loop(), is_bulk=is_bulk)
        self._executors.append(executor)
        return executor

    @property
    def registration(self) -> NodeRegistration:
        """The data with which the node registers. It is available after ``open``."""
        return NodeRegistration(
            directory_id=self.directory.directory_id,
            previous_epoch=self.directory.previous_node_epoch or 0,
            clean_shutdown=self.directory.clean_shutdown,
            cut_logs=self.directory.cut_logs,
            on_registered=self._record_epoch,
            stuck_ms=self._watchdog.stuck_ms,
            disk_refuses=self._disk_refuses,
            archive_usable=self.archive.steadily_usable,
        )

    def rejection_reason(self) -> str:
        """Return why appends are rejected for lack of space, or an empty string if they are not."""
        return "" if self._disk is None else self._disk.rejection_reason

    def _disk_refuses(self) -> bool:
        return self._disk is not None and self._disk.refuses

    async def _record_epoch(self, epoch: int) -> None:
        """Record the node epoch on disk before anything is served in it (invariant 7, unclean
        restarts). Raises ServiceError, after which the session is retried and calls this again."""
        try:
            await run_job(self._upkeep_thread, partial(self.directory.record_node_epoch, epoch))
        except StorageError as error:
            if str(error) != self._epoch_error:
                self._epoch_error = str(error)
                _log.error(
                    "cannot store the node epoch, so the broker serves no partitions",
                    reason=str(error),
                    action=_ACTIONS.get(error.reason, "repair the disk, then restart the node"),
                )
            raise ServiceError(error.reason, str(error)) from None
        self._epoch_error = ""

    def attach(self, cluster: NodePlane, authorizer: Authorizer) -> None:
        """Give the broker its view of the cluster, and the ACLs for the owners of alert rules."""
        config = self._config
        self._cluster = cluster
        context = self._create_context()
        if self._first_usage is not None:
            context.disk.note_first_usage(self._first_usage)
        self.replicas = Replicas(context)
        coordinators = TransactionCoordinators(cluster, self._dial)
        self.replicas.transaction_waits.coordinators = coordinators
        self._joins = TransactionJoiner(context, coordinators)
        self._required_schemas = RequiredSchemas(cluster)
        self.appender = Appender(self.replicas, self._joins, self.policies, self._required_schemas)
        self._followed = FollowedPartitions(
            context,
            self._identity.cluster_id,
            self._leader_stub,
            self._peers.disconnect,
            self._random,
        )
        self._keeper = InSyncKeeper(self.replicas)
        self._handovers = HandoverReports(self.replicas)
        self._leader = Leader(self.replicas, self._identity.cluster_id, self._keeper)
        self._reports = LogReports(context)
        self._former = FormerReplicas(context, self._peers)
        self._reconciler = Reconciler(
            self.replicas,
            self._upkeep_thread,
            self._followed,
            self._reports,
            self._former,
            on_led=self._leader.led,
        )
        compaction_thread = self._thread("log-compaction")
        self._compaction = CompactionScheduler(self.replicas, compaction_thread)
        self.sealing.attach(self.replicas, compaction_thread, self._peers, self._leader.throttle)
        self._upkeep = Upkeep(
            self.replicas, self._reconciler, self._followed, self._metrics, self._upkeep_thread
        )
        routing = Routing(config, self._identity.node_id, cluster)
        self.offsets = Offsets(self.replicas, routing, self._peers)
        publish_handler = PublishHandler(
            config, self.appender, routing, self._peers, self._clock, self._random
        )
        self.line_store = LineStore(
            publish_handler,
            ByteBudget(config.inflight_bytes_max, "broker"),
            self._clock,
            config.topic_defaults,
            config.request_bytes_max,
            config.throttle_retry_ms,
            self._conversion_workers,
            lambda topic: rules_for(cluster.image, topic, config.log_topics),
            self.policies,
            lambda caller: self._trace_topic.template(cluster.image, caller.tenant),
        )
        streams = OpenStreams(self.counters)
        subscribe_handler = SubscribeHandler(self.replicas, routing, self._peers)
        self._servicer = BrokerServicer(
            self.replicas,
            self.appender,
            publish_handler,
            subscribe_handler,
            self.offsets,
            streams,
            self.path,
        )
        self.search.attach(self.replicas, routing, self._peers, streams)
        self._queues.attach(self.replicas, routing, publish_handler, streams)
        self._records = RecordServicer(
            context,
            routing,
            self._peers,
            offsets=self.offsets,
            subscriptions=subscribe_handler,
            publisher=publish_handler,
            searches=self.search.searches,
            workers=self.search.workers,
        )
        self._attach_alerts(authorizer)
        self._schemas = SchemaServicer(
            authorizer,
            self._schema_workers,
            self._clock,
            self._random,
            self.policies.confirm_schemas,
        )
        self.policies.attach(context, self._peers, self._catalog, self.search.searches)
        self._registry.register(self.policies.counters)
        self._erasure.attach(
            self.replicas,
            log=InternalLog(ERASURES_TOPIC, self.replicas, self.appender),
            routing=routing,
            peers=self._peers,
            search=self.search,
            sealing=self.sealing,
            evaluation=self._evaluation,
            thread=compaction_thread,
            conversion_workers=self._conversion_workers,
        )
        self.archive.attach(
            self.replicas,
            offsets=self.offsets,
            routing=routing,
            peers=self._peers,
            create_thread=self._thread,
        )
        self.backup.attach(
            self.replicas,
            archive=self.archive,
            peers=self._peers,
            coordinators=coordinators,
            upkeep_thread=self._upkeep_thread,
            on_seeded=self._reconciler.queue,
            confirm_schemas=self.policies.confirm_schemas,
        )
        self._watch_disk()
        self._usage = OwnUsage(self.replicas, self._disk_monitor)
        self._registry.register(self.archive.metrics)
        self._registry.register(self.backup.metrics)
        self._metrics.attach(self.replicas, self.path)
        self._disk = context.disk
        self._shutdown_steps.append(self._drain)

    def _create_context(self) -> BrokerContext:
        """Raises ServiceError if the archive cannot be opened."""
        config = self._config
        read_threads = [
            self._thread(f"log-read-{number}", is_bulk=True)
            for number in range(config.cold_read_threads)
        ]
        check_thread = self._thread("batch-check")
        self.archive.open(self._cluster)
        return BrokerContext(
            config,
            self._identity.node_id,
            clock=self._clock,
            counters=self.counters,
            cluster=self._cluster,
            directory=self.directory,
            writer=self.writer,
            soon=self._soon,
            reads=ReadPool(read_threads),
            checks=check_thread,
            archiving=self.archive,
            backups=self.backup,
            erasures=self._erasure,
            queues=self._queues,
            sealing=self.sealing,
            search=self.search,
        )

    def _attach_alerts(self, authorizer: Authorizer) -> None:
        self._catalog = CatalogStore(authorizer, self._config.log_topics, self._clock)
        self._evaluation = AlertEvaluator(
            AlertContext(
                config=self._alert_config,
                identity=self._identity,
                clock=self._clock,
                random=self._random,
                cluster=self._cluster,
                authorizer=authorizer,
                search=self.search.context,
                run_in_worker=self.search.workers.run,
                state_log=InternalLog(ALERT_STATE_TOPIC, self.replicas, self.appender),
                history_log=InternalLog(ALERT_HISTORY_TOPIC, self.replicas, self.appender),
                stub=self._peers.alert_stub,
                own_broker=lambda: self._peers.stub(self._cluster.image, self._identity.node_id),
                monitor=lambda: self._monitoring,
            )
        )
        self._monitoring: MonitoringServicer = MonitoringServicer(
            self._cluster, self._peers, self._evaluation, self.policies, self.replicas.context
        )
        self._registry.register(self._evaluation)

    def _watch_disk(self) -> None:
        self._disk_servicer = DiskServicer(self.replicas, self.offsets)
        self._disk_limit = limit = DiskLimit(self.replicas, self._peers, self._disk_servicer)
        self._disk_monitor = monitor = DiskMonitor(self.replicas, self._peers, limit)
        self._registry.register(DiskMetrics(self.replicas.context.disk, monitor, limit))

    def _leader_stub(self, node_id: int) -> "replication_pb_grpc.ReplicationServiceAsyncStub":
        return self._peers.replication_stub(self._cluster.image, node_id)

    def register(self, table: CallTable) -> None:
        """Add the broker's services to a table of calls."""
        self._servicer.register(table)
        self.search.register(table)
        self.sealing.register(table)
        self.backup.register(table)
        self._erasure.register(table)
        self.policies.register(table)
        self._queues.register(table)
        ReplicationServicer(self._leader, self.replicas.context).register(table)
        table.add(MONITORING_SERVICE, self._monitoring)
        table.add(RECORD_SERVICE, self._records)
        table.add(MARKER_SERVICE, MarkerServicer(self.replicas))
        table.add(USAGE_SERVICE, self._usage)
        table.add(DISK_SERVICE, self._disk_servicer)
        table.add(ALERT_EVALUATOR_SERVICE, self._evaluation)
        table.add(ALERT_SERVICE, AlertServicer(self._catalog, self._evaluation))
        table.add(SAVED_SEARCH_SERVICE, SavedSearchServicer(self._catalog))
        table.add(DASHBOARD_SERVICE, DashboardServicer(self._catalog))
        trials = Trials(self._catalog, self.search.searches, self._trial_workers, self._clock)
        parsers = ParserServicer(self._catalog, trials, self.policies.previews)
        table.add(PARSER_SERVICE, parsers)
        table.add(SCHEMA_SERVICE, self._schemas)

    async def start(self) -> None:
        """Subscribe to the image, and start the tasks that maintain the logs."""
        self._unsubscribe = [
            self._cluster.subscribe(subscriber)
            for subscriber in (
                self.policies.image_changed,
                self._notice_restore,
                self._reconciler.image_changed,
                self._leader.image_changed,
                self._keeper.image_changed,
                self._handovers.image_changed,
                self._evaluation.image_changed,
                self._erasure.image_changed,
            )
        ]
        self._start_loops(
            {
                "broker-follows-image": self._reconciler.run,
                "broker-upkeep": self._upkeep.run,
                "broker-frees-disk": self._upkeep.free_disk,
                "broker-watches-disk": self._disk_monitor.run,
                "broker-limits-disk": self._disk_limit.run,
                "broker-scrubs": Scrub(self.replicas).run,
                "broker-compacts": self._compaction.run,
                **self.sealing.loops(),
                "broker-reports": self._reports.run,
                "broker-compares-former-logs": partial(
                    self._former.run, self._reconciler.release, self._reconciler.queue
                ),
                "broker-keeps-in-sync-sets": self._keeper.run,
                "broker-hands-over": self._handovers.run,
                "broker-removes-trims": partial(
                    self.offsets.missed_trims.run, self.replicas.by_key
                ),
                "broker-samples-traffic": self._usage.sample_traffic,
                **self.archive.loops(),
                **self.backup.loops(),
                **self.archive.read_loops(),
            }
        )

    def _start_loops(self, loops: Loops) -> None:
        for name, run in loops.items():
            self._tasks.start(name, run)

    def _notice_restore(self, _delta: object) -> None:
        self._start_loops(self.archive.notice_restore())

    async def wait_in_sync(self, timeout_ms: int) -> None:
        """Wait until this node's replicas have rejoined their ISRs after the start, or until the
        timeout. Replicas that fall behind later are ignored."""
        left = await self._wait_for_partitions(
            count_catching_up, timeout_ms, "waiting for replicas to rejoin the ISR"
        )
        if left:
            _log.warning(
                "ready before all replicas have rejoined the ISR",
                partition_count=left,
                waited_ms=timeout_ms,
            )

    async def wait_until_safe_to_stop(self, timeout_ms: int) -> None:
        """Wait until every partition would keep enough in-sync replicas if this node stopped, or
        until the timeout. Partitions that waiting cannot fix are ignored."""
        if not self._tasks or not self._cluster.in_session():
            return
        left = await self._wait_for_partitions(
            count_under_min_isr_without,
            timeout_ms,
            "waiting for other replicas to join the ISR before stopping",
        )
        if left:
            _log.warning(
                "stopping although partitions will have too few in-sync replicas",
                partition_count=left,
                waited_ms=timeout_ms,
            )

    async def _wait_for_partitions(
        self, count: Callable[[Image, int], int], timeout_ms: int, reason: str
    ) -> int:
        """Wait until ``count`` finds no partitions in the image, or until the timeout. Return the
        number of partitions that remain."""
        node_id = self._identity.node_id
        deadline_ms = self._clock.monotonic_ms() + timeout_ms
        image = self._cluster.image
        left = count(image, node_id)
        if left:
            _log.info(reason, partition_count=left, limit_ms=timeout_ms)
        while left and self._clock.monotonic_ms() < deadline_ms:
            await asyncio.sleep(_POLL_S)
            if self._cluster.image is not image:
                image = self._cluster.image
                left = count(image, node_id)
        return left

    async def stop(self) -> None:
        """Shut down without losing data. This rejects new appends, completes pending ones, moves
        leaderships away, flushes the logs and marks the shutdown as clean. It may be called at any
        stage of startup."""
        for step in reversed(self._shutdown_steps):
            await step()
        await self._peers.close()
        if self._executors:
            await run_job(self._upkeep_thread, self.directory.close)
        await self.end_threads()

    async def end_threads(self) -> None:
        """Stop the threads and the worker processes, which may perform disk I/O."""
        await self.search.close()
        await self._trial_workers.close()
        await self._schema_workers.close()
        await self.policies.close()
        await self._conversion_workers.close()
        await self.sealing.close()
        await self.archive.close()
        for executor in self._executors:
            await asyncio.to_thread(executor.close)
        self._executors = []
        if self._team is not None:
            self._team.close()

    async def _wait_for_writer(self) -> None:
        idle = asyncio.Event()
        self.writer.when_idle(idle.set)
        await idle.wait()

    async def _drain(self) -> None:
        self.appender.close()
        led = [replica.state for replica in self.replicas.by_key.values() if replica.state.leading]
        timeout_s = self._config.drain_timeout_ms / 1000
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                await self._upkeep.answered()
        if self._tasks and not await self._cluster.drain(timeout_ms=self._config.drain_timeout_ms):
            _log.warning("stopping before all leaderships were transferred")
            await self._handovers.wait_for_followers(led)
        warn_of_unreplicated(led)
        self._servicer.end_streams()
        self._leader.stop()
        for unsubscribe in self._unsubscribe:
            unsubscribe()
        await self._required_schemas.close()
        await self.policies.close()
        await self._erasure.close()
        await self._evaluation.close()
        await self._tasks.stop()
        await self._followed.close()
        stopping = ServiceError(
            Reason.NODE_SHUTTING_DOWN, "the broker is stopping", indeterminate=True
        )
        for replica in tuple(self.replicas.by_key.values()):
            replica.deliver(replica.state.fail_waiting(stopping))
            replica.deliver(replica.state.resign(None))  # Nothing is appended from now on.
            replica.lose_readers(stopping)
        await self._joins.close()
        self.replicas.context.expiry.close()
