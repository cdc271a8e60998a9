"""The controller of one metadata node: active on the quorum's leader, idle on the others.

A new leader first commits ``ControllerElected``. It decides nothing before that took effect, and
all its decisions carry the epoch that it got (invariant 1a, controller epochs). Writes are decided
one after another on the newest image. Writes that cannot conflict are exempt and share round trips
to the quorum.
"""

import asyncio
import random
from collections.abc import Callable, Sequence
from typing import Any

import structlog
from msgspec.structs import replace

from millstream_metadata.commands.apply import encode_entry
from millstream_metadata.decisions.decide import decide
from millstream_metadata.decisions.decision import Decision
from millstream_metadata.decisions.replica_logs import NO_LOGS, ReplicaLogs
from millstream_metadata.decisions.version import (
    VersionLimit,
    allowed_version,
    check_proposable,
    decide_start,
)
from millstream_metadata.delta import Delta
from millstream_metadata.image import Image
from millstream_metadata.metadata_version import CLUSTER_TOO_OLD, OLDEST_VERSION
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import controller_service_pb2 as pb
from millstream_protocol.v1 import metadata_command_pb2 as command_pb
from millstream_raft.consensus import Consensus, NotProposed, OutcomeUnknown
from millstream_raft.directory_errors import describe_awaited_voters
from millstream_raft.interfaces import FailStop
from millstream_server.metadata.config import MetadataConfig
from millstream_server.metadata.log_survey import survey_logs
from millstream_server.metadata.metrics import MetadataMetrics
from millstream_server.metadata.replicated_image import ReplicatedImage
from millstream_server.runtime.identity import NodeIdentity
from millstream_server.runtime.network.channels import Dial
from millstream_server.runtime.system.background_tasks import BackgroundTasks
from millstream_server.runtime.system.interfaces import Clock

_log = structlog.get_logger()
# These requests take a number from a counter when they are applied, so their order does not matter.
_CANNOT_CONFLICT = frozenset({"allocate_producer_id", "open_request_session"})
_ABOUT_ONE_TOPIC = frozenset({Reason.TOPIC_ALREADY_EXISTS, Reason.UNKNOWN_TOPIC})
_TAKE_OVER_RETRY_S = 0.1

ActivityCallback = Callable[[bool], None]


class Controller:
    """Decides and commits metadata writes. Raises only ServiceError."""

    def __init__(
        self,
        consensus: Consensus,
        replicated: ReplicatedImage,
        identity: NodeIdentity,
        config: MetadataConfig,
        clock: Clock,
        random: random.Random,
        metrics: MetadataMetrics,
        version_limits: Callable[[], list[VersionLimit]],
        dial: Dial,
        fail_stop: FailStop,
    ) -> None:
        """``version_limits`` returns the members that hold the metadata version back."""
        self._version_limits = version_limits
        self._dial = dial
        self._fail_stop = fail_stop
        self._has_met_old_node = False
        self._consensus = consensus
        self._replicated = replicated
        self._identity = identity
        self._config = config
        self._clock = clock
        self._random = random
        self._metrics = metrics
        # Epoch in which this node decides; None while it is not the active controller.
        self._epoch: int | None = None
        self._producer_id_base = 0
        self._take_over = BackgroundTasks()
        self._deciding = asyncio.Lock()
        self._executes_pending = 0
        self._defaults = config.defaults
        self._on_activity: list[ActivityCallback] = []
        #: Handles ``ImportBackup``, and returns the status. Set it before the server starts.
        self.import_backup: Callable[[pb.ImportBackup], str]
        consensus.on_leadership(self._leadership_changed)
        replicated.subscribe(self._image_changed)

    @property
    def image(self) -> Image:
        """The newest image of this node."""
        return self._replicated.image

    @property
    def is_active(self) -> bool:
        """True while this node believes that it is the active controller."""
        return self._epoch is not None

    def version_limits(self) -> list[VersionLimit]:
        """The members that hold the metadata version back. Empty unless this node is the active
        controller, because only that node receives all reports."""
        return self._version_limits() if self.is_active else []

    def note_waiting_node(self, report: command_pb.MetadataVersionReport) -> None:
        """Take note of a node that tries to register while this controller is not active."""
        if allowed_version(report) < OLDEST_VERSION:
            self._has_met_old_node = True

    def on_activity(self, callback: ActivityCallback) -> None:
        """Call ``callback(True)`` when this node becomes the active controller and
        ``callback(False)`` when it stops being it."""
        self._on_activity.append(callback)

    def expect_import(self) -> None:
        """Create no other topics until a backup is imported."""
        self._defaults = replace(self._defaults, restores=True)

    def stop(self) -> None:
        """Stop deciding."""
        self._deactivate()

    def not_controller(self) -> ServiceError:
        """The error of a node that is not the active controller, with the address of the active one
        if it is known."""
        leader_id = self._consensus.leader_id
        address = self._consensus.membership.members.get(leader_id or 0)
        metadata = {}
        # A leader that is not active yet cannot help the caller any better than other nodes.
        if address and leader_id != self._consensus.node_id:
            metadata = {"leader_id": str(leader_id), "leader_address": address}
            if index := self._consensus.committed_membership.index:
                metadata["membership_index"] = str(index)
        message = f"node {self._identity.node_id} is not the active controller"
        if awaited := self._consensus.status().awaited_voters:
            message += f": {describe_awaited_voters(awaited)}"
        return ServiceError(Reason.NOT_CONTROLLER, message, metadata)

    async def execute(self, request: pb.ExecuteRequest) -> pb.ExecuteResponse:
        """Decide a write and commit it."""
        if request.HasField("import_backup"):
            if not self.is_active:
                raise self.not_controller()
            status = self.import_backup(request.import_backup) if self.image.awaits_import else ""
            return pb.ExecuteResponse(import_status=status)
        if self._executes_pending >= self._config.executes_pending_max:
            raise ServiceError(Reason.THROTTLED, "too many metadata writes are waiting")
        self._executes_pending += 1
        try:
            if request.WhichOneof("kind") in _CANNOT_CONFLICT:
                return await self._decide_and_commit(request)
            logs = NO_LOGS
            if request.HasField("elect_leaders") and self.is_active:
                logs = await survey_logs(self._dial, self.image, request.elect_leaders)
            async with self._deciding:
                return await self._decide_and_commit(request, logs)
        finally:
            self._executes_pending -= 1

    async def commit(
        self,
        commands: Sequence[command_pb.MetadataCommand],
        *,
        request_id: Any = None,
        reply: bytes = b"",
    ) -> command_pb.MetadataEntryResult:
        """Commit commands in this controller's epoch; ``image`` has their effect on return.

        Raises ServiceError with the reason of a rejection. The reason is UNSUPPORTED if a command
        needs a higher metadata version. After NOT_CONTROLLER and THROTTLED nothing was changed;
        after QUORUM_UNAVAILABLE the outcome is unknown.
        """
        if self._epoch is None:
            raise self.not_controller()
        check_proposable(self.image, commands, self.version_limits())
        return await self._propose(
            commands, controller_epoch=self._epoch, request_id=request_id, reply=reply
        )

    async def decide_and_commit(
        self, decide: Callable[[Image], Sequence[command_pb.MetadataCommand]]
    ) -> bool:
        """Commit the commands that ``decide`` returns for the image, serialized with other writes.
        Returns False if there are no commands. Raises the errors of ``commit``, and
        VERSION_CONFLICT if the image changed in the meantime."""
        async with self._deciding:
            commands = decide(self.image)
            if not commands:
                return False
            await self.commit(commands)
            return True

    async def read_barrier(self) -> int:
        """A version that includes everything acknowledged before the call."""
        if self._epoch is None:
            raise self.not_controller()
        try:
            await self._consensus.barrier(self._config.proposal_timeout_ms)
        except NotProposed:
            raise self.not_controller() from None
        except OutcomeUnknown as error:
            raise ServiceError(Reason.QUORUM_UNAVAILABLE, str(error)) from None
        return self.image.version

    async def _decide_and_commit(
        self, request: pb.ExecuteRequest, logs: ReplicaLogs = NO_LOGS
    ) -> pb.ExecuteResponse:
        # A deposed controller may decide on an old image. So a rejection, or a response without a
        # commit, is only returned for an image that a barrier has shown to be current.
        proven = False
        for _ in range(self._config.conflict_retries_max):
            image = self.image
            try:
                decision = self._decide(request, logs)
            except ServiceError as refusal:
                if not proven and refusal.reason != Reason.NOT_CONTROLLER:
                    proven = True
                    await self.read_barrier()
                    if self.image is not image:
                        continue
                raise
            if decision.commands:
                try:
                    return await self._commit_decision(decision)
                except ServiceError as error:
                    if not _is_conflict(request, error):
                        raise
                continue
            if not proven:
                proven = True
                await self.read_barrier()
                if self.image is not image:
                    continue
            return decision.reply
        raise ServiceError(Reason.VERSION_CONFLICT, "the metadata keeps changing; try again")

    def _decide(self, request: pb.ExecuteRequest, logs: ReplicaLogs) -> Decision:
        if self._epoch is None:
            raise self.not_controller()
        return decide(
            self.image,
            request,
            topic_id=self._random.randbytes(16),
            defaults=self._defaults,
            logs=logs,
        )

    async def _commit_decision(self, decision: Decision) -> pb.ExecuteResponse:
        result = await self.commit(
            decision.commands,
            request_id=decision.request_id,
            reply=decision.reply.SerializeToString(),
        )
        response = pb.ExecuteResponse.FromString(result.reply)
        if response.HasField("allocate_producer_id"):
            response.allocate_producer_id.producer_id += self._producer_id_base
        return response

    async def _propose(
        self,
        commands: Sequence[command_pb.MetadataCommand],
        *,
        controller_epoch: int,
        request_id: Any = None,
        reply: bytes = b"",
    ) -> command_pb.MetadataEntryResult:
        entry = encode_entry(
            list(commands), controller_epoch=controller_epoch, request_id=request_id, reply=reply
        )
        begun_ms = self._clock.monotonic_ms()
        try:
            data = await self._consensus.propose(entry, self._config.proposal_timeout_ms)
        except NotProposed as error:
            if not self._consensus.is_leader:
                raise self.not_controller() from None
            raise ServiceError(Reason.THROTTLED, f"the write was not proposed: {error}") from None
        except OutcomeUnknown as error:
            raise ServiceError(
                Reason.QUORUM_UNAVAILABLE, f"the outcome of the write is unknown: {error}"
            ) from None
        self._metrics.commit_seconds.observe((self._clock.monotonic_ms() - begun_ms) / 1000)
        result = command_pb.MetadataEntryResult.FromString(data)
        if result.reason == Reason.NOT_CONTROLLER:
            raise self.not_controller()
        if result.reason:
            raise ServiceError(Reason(result.reason), result.message)
        return result

    def _leadership_changed(self, is_leader: bool, term: int) -> None:
        self._metrics.leader_changes.inc()
        self._deactivate()
        if is_leader:
            self._begin_take_over()

    def _image_changed(self, delta: Delta) -> None:
        if not delta.controller_changed or delta.image.controller_epoch == self._epoch:
            return
        # Another node was elected, or an earlier election of this node was applied late.
        if self._epoch is not None:
            self._deactivate()
            if self._consensus.is_leader:
                self._begin_take_over()

    def _begin_take_over(self) -> None:
        self._take_over.cancel()
        self._take_over.start("controller-takes-over", self._become_active)

    async def _become_active(self) -> None:
        while self._consensus.is_leader:
            try:
                if self._activate(await self._commit_election()):
                    return
            except ServiceError as error:
                _log.info("not the active controller yet, retrying", reason=str(error))
            await asyncio.sleep(_TAKE_OVER_RETRY_S)

    async def _commit_election(self) -> int:
        """Commit this node's election and the metadata version to start with. Returns the epoch."""
        elected = command_pb.ControllerElected(
            node_id=self._identity.node_id,
            expected_epoch=self.image.controller_epoch,
            cluster_id=self._identity.cluster_id,
        )
        command = command_pb.MetadataCommand(controller_elected=elected)
        epoch = (await self._propose([command], controller_epoch=0)).number
        if commands := decide_start(self.image, self._version_limits()):
            if self.image.nodes.keys() - {self._identity.node_id}:
                await self._stop_if_old_nodes_run()
            await self._propose(commands, controller_epoch=epoch)
        return epoch

    async def _stop_if_old_nodes_run(self) -> None:
        """The raise cannot be undone, and would lock out the running nodes of an older release.
        A cluster's only voter learns of them only from their attempts to register."""
        self._has_met_old_node = False
        await asyncio.sleep(self._config.old_nodes_wait_ms / 1000)
        if self._has_met_old_node:
            self._fail_stop(CLUSTER_TOO_OLD)

    def _activate(self, epoch: int) -> bool:
        if not self._consensus.is_leader or self.image.controller_epoch != epoch:
            return False
        self._epoch = epoch
        self._producer_id_base = _draw_producer_id_base(self._random)
        _log.info("became the active controller", controller_epoch=epoch)
        self._notify_activity(True)
        return True

    def _deactivate(self) -> None:
        if _current_task() not in self._take_over:
            self._take_over.cancel()
        if self._epoch is None:
            return
        _log.info("no longer the active controller", controller_epoch=self._epoch)
        self._epoch = None
        self._notify_activity(False)

    def _notify_activity(self, active: bool) -> None:
        for callback in self._on_activity:
            try:
                callback(active)
            except Exception:  # noqa: BLE001 - the other parts must still start or stop
                _log.exception("handling a change of the controller failed", is_active=active)


def _is_conflict(request: pb.ExecuteRequest, error: ServiceError) -> bool:
    """Return True if a rejected entry must be decided again. A write whose outcome was unknown can
    create or delete a topic after the decision, which must not fail the other writes of a batch."""
    if request.HasField("topic_batch") and error.reason in _ABOUT_ONE_TOPIC:
        return True
    return error.reason == Reason.VERSION_CONFLICT


def _current_task() -> asyncio.Task[Any] | None:
    try:
        return asyncio.current_task()
    except RuntimeError:
        return None


def _draw_producer_id_base(generator: random.Random) -> int:
    """The number that a newly active controller adds to the producer id counter. It keeps ids
    unique when the metadata is restored from a backup or emptied.

    The replicated counter alone would go back in a restore, while producers that hold later ids
    keep running. Brokers would then drop one producer's records as duplicates of another's. A
    controller therefore adds a random base to the counter, and draws a new base whenever it becomes
    active::

        id = (30 random bits, not all zero) * 2^32 + counter

    The counter keeps the first 2^32 ids of one history distinct. Two histories repeat an id only if
    they draw the same base, with a probability of 2^-30. The base is not replicated, so all voters
    compute the same image. Coordinator shards use the plain counter, which is below every base.
    Ids fit into Kafka's signed 64-bit field.
    """
    return generator.randrange(1, 1 << 30) << 32
