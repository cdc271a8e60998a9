"""Maintains the ISRs of the partitions that this broker leads, by proposing changes to the
controller.

One request carries the proposals of many partitions, and only one request is in flight at a time.
If the outcome of a request is unknown, its proposals stay pending until the image shows a newer
partition epoch (KIP-497). Proposing again with the same partition epoch is safe, because the
controller accepts at most one proposal per epoch.
"""

import asyncio
import contextlib
from typing import NamedTuple

import structlog

from millstream_metadata.delta import Delta
from millstream_metadata.image import Image
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import controller_service_pb2 as pb
from millstream_server.broker.replicas.registry import Replicas
from millstream_server.broker.replicas.replica import Replica
from millstream_server.broker.replication.in_sync_changes import Brokers, wanted_in_sync

_log = structlog.get_logger()
_PROPOSALS_MAX = 1_000
# After these errors, the request had no effect. After any other error, its outcome is unknown.
_DEFINITE = frozenset({Reason.INVALID_REQUEST, Reason.STALE_NODE_EPOCH, Reason.UNSUPPORTED})
# These errors mean that the partition has a newer epoch, or that the controller is outdated. An
# earlier attempt may then have succeeded and lost its response (invariant 8, the maximal ISR).
_UNDECIDED = frozenset(
    {Reason.FENCED_LEADER_EPOCH, "INVALID_UPDATE_VERSION", Reason.NOT_CONTROLLER}
)
_Key = tuple[bytes, int]


class _Proposal(NamedTuple):
    replica: Replica
    leader_epoch: int
    partition_epoch: int
    members: tuple[int, ...]


class InSyncKeeper:
    """Checks the followers' progress and proposes ISR changes. It runs on the event loop."""

    def __init__(self, replicas: Replicas) -> None:
        self._replicas = replicas
        self._context = replicas.context
        self._config = replicas.context.config
        # The led partitions that are due for a check, oldest first.
        self._due: dict[Replica, None] = {}
        # For each partition that is backing off, the monotonic time at which it may propose again.
        self._held_until_ms: dict[Replica, int] = {}
        self._wake = asyncio.Event()
        self._look_at_all = True
        # Each partition's ISR in the last image.
        self._known: dict[_Key, frozenset[int]] = {}
        self._brokers_of: tuple[Image | None, Brokers] = (None, Brokers({}))

    # Notifications

    def candidate_reported(self, replica: Replica) -> None:
        """Check a partition after a follower's report (implements ``CandidateWatch``). If the
        follower is about to join the ISR, the high watermark waits for it from now on. Its addition
        or removal is proposed as soon as possible."""
        state = replica.state
        if not state.leading:
            return
        self._look(replica)
        if not state.in_sync.proposed or state.in_sync.in_doubt:
            self._due[replica] = None
            self._wake.set()

    def image_changed(self, delta: Delta) -> None:
        """Count ISR shrinks and expansions, and check all partitions again if a node has changed.
        The cluster calls this for every new image."""
        for key in delta.changed_partitions:
            self._count(key, delta.image)
        for topic in delta.removed_topics:
            for partition in topic.partitions:
                self._known.pop((topic.topic_id, partition.number), None)
        if delta.changed_node_ids:
            self._look_at_all = True
            self._wake.set()

    def _count(self, key: _Key, image: Image) -> None:
        state = image.partition(*key)
        node_id = self._context.node_id
        if state is None or node_id not in state.replicas:
            self._known.pop(key, None)
            return
        before = self._known.get(key)
        members = self._known[key] = frozenset(state.isr)
        if before is not None and state.leader_id == node_id:
            self._context.counters.isr_shrinks += bool(before - members)
            self._context.counters.isr_expands += bool(members - before)

    # Checking the followers

    async def run(self) -> None:
        """Check the followers and send proposals until the task is cancelled."""
        loop = asyncio.get_running_loop()
        interval_s = self._config.in_sync_check_ms / 1000
        next_look_s = loop.time()
        while True:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout_at(next_look_s):
                    await self._wake.wait()
            self._wake.clear()
            now_s = loop.time()
            if self._look_at_all or now_s >= next_look_s:
                self._look_at_all = False
                next_look_s = now_s + interval_s
                self.look_at_all()
            while batch := self._collect():
                try:
                    await self._propose(batch)
                except BaseException:  # A restarted task must retry these proposals.
                    for proposal in batch:
                        self._failed(proposal, definite=False)
                    raise

    def look_at_all(self) -> None:
        """Update the lag of the followers of every partition that this broker leads."""
        now_ms = self._context.clock.monotonic_ms()
        self._held_until_ms = {
            replica: until_ms
            for replica, until_ms in self._held_until_ms.items()
            if until_ms > now_ms
        }
        for replica in tuple(self._replicas.by_key.values()):
            state = replica.state
            # Only an ISR update ends a recovery, even if the partition has no followers.
            if state.leading and (len(state.replicas) > 1 or state.recovering):
                self._look(replica)
                self._due[replica] = None

    def _look(self, replica: Replica) -> None:
        replica.deliver(
            replica.state.look_at_followers(
                self._brokers().eligible,
                self._context.clock.monotonic_ms(),
                self._config.replica_lag_time_ms_max,
            )
        )

    def _brokers(self) -> Brokers:
        """Return the state of the brokers in the newest image."""
        image, brokers = self._brokers_of
        newest = self._context.cluster.image
        if image is not newest:
            brokers = Brokers.of(newest)
            self._brokers_of = (newest, brokers)
        return brokers

    # Proposing changes

    def _collect(self) -> list[_Proposal]:
        """Return proposals for the due partitions. Partitions that are backing off are skipped
        until the next check."""
        now_ms = self._context.clock.monotonic_ms()
        brokers = self._brokers()
        batch: list[_Proposal] = []
        while self._due and len(batch) < _PROPOSALS_MAX:
            replica = next(iter(self._due))
            del self._due[replica]
            state = replica.state
            standing = state.in_sync.proposed and not state.in_sync.in_doubt
            if not state.leading or standing or self._held_until_ms.get(replica, 0) > now_ms:
                continue
            members = wanted_in_sync(state, brokers, now_ms, self._config.replica_lag_time_ms_max)
            if members is not None:
                epoch = state.propose_in_sync(members)
                batch.append(_Proposal(replica, state.leader_epoch, epoch, members))
        return batch

    async def _propose(self, batch: list[_Proposal]) -> None:
        request = pb.ExecuteRequest(
            alter_partitions=pb.AlterPartitions(
                node_id=self._context.node_id,
                node_epoch=self._context.cluster.node_epoch,
                proposals=[self._encode(proposal) for proposal in batch],
            )
        )
        try:
            response = await self._context.cluster.execute(
                request, timeout_ms=self._config.in_sync_timeout_ms
            )
        except ServiceError as error:
            _log.info("ISR change request failed", partition_count=len(batch), reason=str(error))
            for proposal in batch:
                self._failed(proposal, definite=error.reason in _DEFINITE)
            return
        results = {
            (result.topic_id, result.partition): result
            for result in response.altered_partitions.partitions
        }
        for proposal in batch:
            state = proposal.replica.state
            fields = {"topic": state.topic, "partition": state.number}
            result = results.get((state.topic_id, state.number))
            if result is None:
                self._failed(proposal, definite=False)
            elif result.reason:
                _log.info(
                    "ISR change not confirmed by the controller", **fields, reason=result.reason
                )
                self._failed(proposal, definite=result.reason not in _UNDECIDED)
            else:
                _log.info("ISR changed", **fields, replica_ids=sorted(proposal.members))
                self._hold(proposal)  # an earlier proposal may still be in doubt

    def _encode(self, proposal: _Proposal) -> pb.InSyncProposal:
        state = proposal.replica.state
        nodes = self._context.cluster.image.nodes
        members = []
        for node_id in proposal.members:
            if node_id == self._context.node_id:
                epoch = self._context.cluster.node_epoch
            else:
                known = state.followers.node_epoch(node_id)
                epoch = known or (nodes[node_id].epoch if node_id in nodes else 0)
            members.append(pb.InSyncMember(node_id=node_id, node_epoch=epoch))
        return pb.InSyncProposal(
            topic_id=state.topic_id,
            partition=state.number,
            leader_epoch=proposal.leader_epoch,
            partition_epoch=proposal.partition_epoch,
            members=members,
        )

    def _failed(self, proposal: _Proposal, *, definite: bool) -> None:
        in_sync = proposal.replica.state.in_sync
        if definite:
            in_sync.withdraw(proposal.partition_epoch)
        else:
            in_sync.mark_in_doubt(proposal.partition_epoch)
        self._hold(proposal)

    def _hold(self, proposal: _Proposal) -> None:
        """Back off before the next proposal, unless the partition epoch has already changed."""
        if proposal.replica.state.in_sync.partition_epoch == proposal.partition_epoch:
            now_ms = self._context.clock.monotonic_ms()
            self._held_until_ms[proposal.replica] = now_ms + self._config.in_sync_retry_ms
