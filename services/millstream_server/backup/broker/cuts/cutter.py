"""Takes a cut of the whole cluster. Any broker can do this.

A *cut* fixes the end offset up to which a backup copies each log. A *final* cut is also consistent.
For example, if a transaction has written to two partitions, a restore must not find its commit
marker in one and miss it in the other. The transaction coordinators therefore hold back commits
while the leaders capture their logs.
"""

import asyncio
from collections.abc import Sequence
from random import Random

from msgspec.structs import replace

from millstream_metadata.image import Image, NodeState, TopicState
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import capture_service_pb2 as pb
from millstream_server.backup.broker.rules.cuts import (
    backed_up_topics,
    capture_order,
    describe_cut,
)
from millstream_server.backup.broker.rules.time_limits import AdaptiveLimit
from millstream_server.backup.rounds.cut import Cut, CutPartition
from millstream_server.broker.forwarding.peers import Peers
from millstream_server.broker.replicas.context import BrokerContext
from millstream_server.broker.resources.jobs import run_job
from millstream_server.cluster.fan_out import ask_each
from millstream_server.cluster.node_calls import unless_fenced
from millstream_server.cluster.transactions.coordinators import TransactionCoordinators
from millstream_server.runtime.rpc.forwarding import forward
from millstream_server.storage.model.log_key import LogKey

# The bounds of the time for a leader's response.
_RESPONSE_MS = (2_000, 5_000)
# The bounds of the time for which a crashed or frozen broker can delay commits. The upper one
# allows for two slow responses, and is below the timeout of a call to a coordinator.
_HOLD_MS = (3_000, 12_000)
_Captured = dict[LogKey, CutPartition]


class ClusterCutter:
    """Implements ``CutSource``."""

    def __init__(
        self,
        context: BrokerContext,
        peers: Peers,
        coordinators: TransactionCoordinators,
        random: Random,
    ) -> None:
        self._context = context
        self._cluster = context.cluster
        self._peers = peers
        self._coordinators = coordinators
        self._random = random
        self._response_limit = AdaptiveLimit(*_RESPONSE_MS)
        self._hold_limit = AdaptiveLimit(*_HOLD_MS)

    async def take(self, *, is_final: bool, omits_schemas: bool = True) -> Cut:
        """Capture the logs of all available leaders. Raises ServiceError."""
        cut_id = self._random.randbytes(16)
        now = self._context.clock.timeline()
        image = await self._cluster.read_barrier()
        if image.backups.is_importing:
            raise ServiceError(Reason.UNAVAILABLE, "the cluster is still being restored")
        if not is_final:
            captured = await self._capture(cut_id, image, backed_up_topics(image), is_final=False)
        else:
            begun_ms = self._context.clock.monotonic_ms()
            try:
                image, captured = await self._capture_consistently(cut_id)
                # The records may name schemas that were registered during the cut.
                image = replace(image, schemas=(await self._cluster.read_barrier()).schemas)
            except ServiceError:
                await self.renew(cut_id, release=True)
                raise
            finally:
                self._hold_limit.note(self._context.clock.monotonic_ms() - begun_ms)
        # The logs may have producer ids that were allocated during the cut.
        image = replace(image, next_producer_id=self._cluster.image.next_producer_id)
        return await run_job(
            self._context.reads,
            lambda: describe_cut(
                cut_id, now, image, captured, is_final=is_final, omits_schemas=omits_schemas
            ),
        )

    async def export_schemas(self) -> bytes:
        """Return the encoded schema registry, with every acknowledged change."""
        image = await self._cluster.read_barrier()
        return await run_job(self._context.reads, lambda: image.schemas.encoded)

    async def renew(self, cut_id: bytes, *, release: bool) -> None:
        """Renew or release a cut on the brokers that respond."""
        image = self._cluster.image
        request = pb.RenewCapturesRequest(cut_id=cut_id, release=release)

        async def ask(node: NodeState) -> None:
            stub = self._peers.capture_stub(image, node.node_id)
            call = forward(stub.RenewCaptures, request, None, self._response_limit.ms / 1000)
            await unless_fenced(call, node.node_id, lambda: self._cluster.image)

        await ask_each((node for node in image.nodes.values() if "broker" in node.roles), ask)

    async def _capture_consistently(self, cut_id: bytes) -> tuple[Image, _Captured]:
        limit = self._hold_limit
        async with self._coordinators.holding_commits(cut_id, limit.ms, limit.ms_max) as held:
            image = held.image
            captured: _Captured = {}
            for topics in capture_order(image):
                captured |= await self._capture(cut_id, image, topics, is_final=True)
        return image, {
            key: replace(partition, last_commit_ms=held.last_commit_ms(*key))
            for key, partition in captured.items()
        }

    async def _capture(
        self, cut_id: bytes, image: Image, topics: Sequence[TopicState], *, is_final: bool
    ) -> _Captured:
        captured: _Captured = {}
        led: dict[int, list[pb.CaptureLogsRequest.Log]] = {}
        for topic in topics:
            for number, state in enumerate(topic.partitions):
                key = LogKey(topic.topic_id, number)
                if image.backups.source(*key) is not None:
                    captured[key] = CutPartition(problem="it is still being restored")
                elif state.leader_id is None:
                    captured[key] = CutPartition(problem="it has no leader")
                else:
                    log = pb.CaptureLogsRequest.Log(
                        topic_id=topic.topic_id, partition=number, leader_epoch=state.leader_epoch
                    )
                    led.setdefault(state.leader_id, []).append(log)
        # A cut that delays no commits waits longest, and thereby measures the slow leaders. A
        # leader that does not respond at all does not raise the limit.
        timeout_ms = self._response_limit.ms if is_final else self._response_limit.ms_max
        begun_ms = self._context.clock.monotonic_ms()
        durations_ms = [0]

        async def ask(node_id: int) -> None:
            request = pb.CaptureLogsRequest(
                cut_id=cut_id, is_final=is_final, image_version=image.version, logs=led[node_id]
            )
            results: Sequence[pb.CaptureLogsResponse.Result]
            try:
                stub = self._peers.capture_stub(image, node_id)
                call = forward(stub.CaptureLogs, request, None, timeout_ms / 1000)
                results = (await unless_fenced(call, node_id, lambda: self._cluster.image)).results
                durations_ms.append(self._context.clock.monotonic_ms() - begun_ms)
            except ServiceError as error:
                problem = f"its leader, broker {node_id}, did not respond: {error.message}"
                results = [pb.CaptureLogsResponse.Result(problem=problem)] * len(request.logs)
            for log, result in zip(request.logs, results, strict=True):
                captured[LogKey(log.topic_id, log.partition)] = CutPartition(
                    leader_id=node_id,
                    problem=result.problem,
                    end_offset=result.end_offset,
                    record_bytes=result.record_bytes,
                )

        await asyncio.gather(*map(ask, led))
        self._response_limit.note(max(durations_ms))
        return captured
