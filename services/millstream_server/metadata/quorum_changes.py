"""Adds, removes and moves the members of the quorum on the active controller.

Every step is one entry of the Raft log, and each request starts from the membership that it finds.
A request that was interrupted can therefore be repeated, on this controller or on the next one.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Set
from contextlib import asynccontextmanager

import structlog

from millstream.v1 import metadata_service_pb2 as public
from millstream_metadata.metadata_version import SUPERSEDED_FOLDERS_VERSION
from millstream_protocol.errors import Reason, ServiceError
from millstream_raft.consensus import Consensus, NotProposed, OutcomeUnknown
from millstream_raft.membership import changes
from millstream_raft.membership.members import Membership
from millstream_raft.membership.superseded import with_minimum_index
from millstream_server.metadata.candidates import (
    Inspector,
    check_addresses,
    check_candidate,
    checked_address,
)
from millstream_server.metadata.config import MetadataConfig
from millstream_server.metadata.controller import Controller
from millstream_server.runtime.system.interfaces import Clock

_log = structlog.get_logger()
_POLL_S = 0.02


class _LearnerBehind(changes.ChangeRefused):
    """The learner has not acknowledged the newest entry yet."""


class QuorumChanges:
    """Serves ``AlterQuorum`` and ``SupersedeFolder``, one request at a time."""

    def __init__(
        self,
        controller: Controller,
        consensus: Consensus,
        config: MetadataConfig,
        clock: Clock,
        inspect: Inspector,
    ) -> None:
        self._controller = controller
        self._consensus = consensus
        self._config = config
        self._clock = clock
        self._inspect = inspect
        self._lock = asyncio.Lock()

    async def alter(self, request: public.AlterQuorumRequest) -> public.AlterQuorumResponse:
        """Make a change. Raises ServiceError."""
        address = checked_address(request)
        async with self._changing():
            try:
                if request.change == public.QUORUM_CHANGE_ADD:
                    await self._add(request.node_id, address)
                elif request.change == public.QUORUM_CHANGE_MOVE:
                    await self._move(request.node_id, address)
                else:
                    await self._remove(request.node_id)
            except _LearnerBehind:
                return public.AlterQuorumResponse(catching_up=True)
        return public.AlterQuorumResponse()

    async def supersede_folder(self, node_id: int) -> None:
        """Supersede every existing folder of a stopped voter. Raises ServiceError."""
        async with self._changing():
            if not self._supersedes_folders:
                return
            membership = self._consensus.membership
            index = await self._consensus.barrier(self._config.proposal_timeout_ms)
            voter = self._consensus.status().voters.get(node_id)
            if voter is None or voter.connected:
                raise changes.ChangeRefused(f"node {node_id} is not a stopped voter")
            await self._commit(with_minimum_index(membership, node_id, index))

    @property
    def _supersedes_folders(self) -> bool:
        return self._controller.image.metadata_version >= SUPERSEDED_FOLDERS_VERSION

    @asynccontextmanager
    async def _changing(self) -> AsyncIterator[None]:
        """Run one change at a time, and convert its failures to ServiceError."""
        async with self._lock:
            # This also waits for a change whose caller has given up.
            await self._controller.read_barrier()
            try:
                yield
            except changes.MajorityAtRisk as refusal:
                raise ServiceError(Reason.NODE_IN_USE, str(refusal)) from None
            except changes.ChangeRefused as refusal:
                raise ServiceError(Reason.INVALID_REQUEST, str(refusal)) from None
            except NotProposed as error:
                if not self._consensus.is_leader:
                    raise self._controller.not_controller() from None
                raise ServiceError(Reason.VERSION_CONFLICT, str(error)) from None
            except OutcomeUnknown as error:
                raise ServiceError(Reason.QUORUM_UNAVAILABLE, str(error)) from None

    async def _add(self, node_id: int, address: str) -> None:
        membership = self._consensus.membership
        known = membership.members.get(node_id)
        if known not in (None, address):
            raise changes.ChangeRefused(
                f"node {node_id} is already a member at {known}: to change its address, use "
                "'millstream metadata quorum move'"
            )
        if node_id in membership.voters:
            return
        if known is None:
            wanted = changes.with_learner(membership, node_id, address)
            check_addresses(wanted)
            await self._check_node(node_id, address)
            await self._commit(wanted)

        def promote(membership: Membership, current: Set[int]) -> Membership:
            if node_id not in current:
                raise _LearnerBehind
            if self._supersedes_folders:  # The id may have belonged to a removed voter.
                membership = with_minimum_index(membership, node_id, membership.index)
            return changes.with_promotion(membership, node_id, current)

        await self._commit(await self._decide(promote))

    async def _remove(self, node_id: int) -> None:
        if node_id not in self._consensus.membership.members:
            return
        wanted = await self._decide(
            lambda membership, current: changes.with_removal(membership, node_id, current)
        )
        if node_id != self._consensus.node_id:
            await self._commit(wanted)
            return
        _log.info("stepping down, so that the next controller can remove this node")
        self._consensus.step_down()
        raise ServiceError(Reason.NOT_CONTROLLER, f"node {node_id} is stepping down")

    async def _move(self, node_id: int, address: str) -> None:
        membership = self._consensus.membership
        if node_id not in membership.members:
            raise ServiceError(Reason.UNKNOWN_NODE, f"node {node_id} is not a member of the quorum")
        wanted = changes.with_address(membership, node_id, address)
        await self._check_node(node_id, address)
        await self._commit(wanted)

        def supersede_copies(membership: Membership, current: Set[int]) -> Membership:
            if node_id not in current:
                raise changes.ChangeRefused(
                    f"node {node_id} has the address {address} now, but has not caught up, so the "
                    "quorum would still accept an old copy of its folder. Check that the node can "
                    "connect to the voters, and repeat the move"
                )
            return with_minimum_index(membership, node_id, membership.index)

        if self._supersedes_folders:
            await self._commit(await self._decide(supersede_copies))

    async def _check_node(self, node_id: int, address: str) -> None:
        found = await self._inspect(node_id, address)
        cluster_id = self._controller.image.cluster_id
        check_candidate(node_id, address, found, cluster_id, self._consensus.initial_voter_ids)

    async def _decide(self, decide: Callable[[Membership, Set[int]], Membership]) -> Membership:
        """Commit a new entry, and decide with the members that acknowledge it. A refusal stands
        only after the slower members have had time to do so."""
        consensus = self._consensus
        membership = consensus.membership
        index = await consensus.barrier(self._config.proposal_timeout_ms)
        deadline_ms = self._clock.monotonic_ms() + self._config.member_response_ms
        while True:
            status = consensus.status()
            if not status.is_leader:
                raise self._controller.not_controller()
            others = {**status.voters, **status.learners}.values()
            current = {status.node_id} | {
                voter.node_id for voter in others if voter.match_index >= index
            }
            try:
                return decide(membership, current)
            except changes.ChangeRefused:
                if self._clock.monotonic_ms() >= deadline_ms:
                    raise
            await asyncio.sleep(_POLL_S)

    async def _commit(self, wanted: Membership) -> None:
        await self._consensus.change_membership(wanted, self._config.proposal_timeout_ms)
