"""The operator of the simulated cluster, who creates topics and changes them during faults."""

import asyncio
from collections.abc import Awaitable
from contextlib import suppress
from typing import Any

from millstream._client import methods
from millstream._client.async_client import AsyncClient
from millstream._client.config import ClientConfig
from millstream._errors import MillstreamError
from millstream.v1 import broker_service_pb2 as broker
from millstream.v1 import group_coordinator_service_pb2 as group
from millstream.v1 import metadata_service_pb2 as metadata
from millstream.v1 import transaction_service_pb2 as transaction
from millstream_protocol.errors import ServiceError
from tests.checker.history import History
from tests.simulation.world.clients import Writer, client_process, opener
from tests.simulation.world.plan import Fault, TopicPlan
from tests.simulation.world.world import World

_RETRY_S = 0.25
_HANGING_S = 1.0
# The errors that a retried write would get if its request id were not recognized as a duplicate.
_EXECUTED_TWICE = frozenset({"TOPIC_ALREADY_EXISTS", "UNKNOWN_TOPIC"})


class Operator:
    """An admin client that uses the SDK's own calls, and counts their outcomes."""

    def __init__(self, world: World) -> None:
        self._world = world
        self.process = client_process(world, "admin")
        self.made: set[str] = set()
        # The offsets below which the operator has requested deletion, by topic and partition.
        self.deleted_below: dict[tuple[str, int], int] = {}
        # The partitions in which the operator has aborted a hanging transaction.
        self.had_hanging: set[tuple[str, int]] = set()
        self.committed_groups: set[str] = set()
        self._churned = 0
        self._client = AsyncClient(
            ClientConfig.resolve(
                None,
                bootstrap_servers=",".join(one.address for one in world.brokers),
                default_api_timeout_ms=20_000,
            ),
            clock=self.process,
            random=self.process.random,
            open_channel=opener(world, self.process),
        )

    def create(self, topic: TopicPlan) -> None:
        """Create a topic, retrying until it exists."""
        self.process.spawn(self._create(topic))

    async def _create(self, topic: TopicPlan) -> None:
        request = metadata.CreateTopicRequest(
            name=topic.name,
            partition_count=topic.partitions,
            replication_factor=topic.replication_factor,
            configs=dict(topic.configs),
        )
        while topic.name not in self.made:
            try:
                await self._client.start()
                await self._client.call(methods.CREATE_TOPIC, request)
                self.made.add(topic.name)
            except MillstreamError as error:
                if error.code == "TOPIC_ALREADY_EXISTS":
                    self.made.add(topic.name)
                await asyncio.sleep(_RETRY_S)

    def commit_starts(self, group_id: str, places: list[tuple[str, int]]) -> None:
        """Give a group offset 0 in these partitions, retrying until it has them."""
        request = group.ResetOffsetsRequest(group_id=group_id)
        for topic, number in places:
            request.offsets.add(topic=topic, partition=number)
        self.process.spawn(self._commit(request))

    async def _commit(self, request: group.ResetOffsetsRequest) -> None:
        while request.group_id not in self.committed_groups:
            with suppress(MillstreamError):
                response = await self._client.call_group(
                    request.group_id, methods.RESET_OFFSETS, request
                )
                if not any(result.error for result in response.results):
                    self.committed_groups.add(request.group_id)
            await asyncio.sleep(_RETRY_S)

    def alter(self, topic: TopicPlan, configs: dict[str, str]) -> None:
        """Change settings of a topic."""
        self.process.spawn(self._alter(metadata.AlterConfigsRequest(topic=topic.name, set=configs)))

    async def _alter(self, request: metadata.AlterConfigsRequest) -> None:
        try:
            await self._client.call(methods.ALTER_CONFIGS, request)
        except MillstreamError as error:
            self._world.count(f"admin_error_{error.code}")

    def alter_briefly(
        self, topic: TopicPlan, first: dict[str, str], then: dict[str, str], lasts_s: float
    ) -> None:
        """Change settings of a topic twice, and retry each change until it succeeds."""

        async def alter() -> None:
            for configs in (first, then):
                request = metadata.AlterConfigsRequest(topic=topic.name, set=configs)
                while not await self._try(self._client.call(methods.ALTER_CONFIGS, request)):  # noqa: ASYNC110
                    await asyncio.sleep(_RETRY_S)
                self._world.count("settings_changed")
                await asyncio.sleep(lasts_s)

        self.process.spawn(alter())

    def churn(self) -> None:
        """Create a topic, delete it and create another under its name."""
        self._churned += 1
        self.process.spawn(self._churn(f"churn{self._churned}"))

    async def _churn(self, name: str) -> None:
        """Each write has a request id, so it takes effect once however often it is retried
        (invariant 1, partition changes). No other client uses this topic name."""
        opening = metadata.OpenRequestSessionRequest()
        sequence = 0
        try:
            opened = await self._client.call(methods.OPEN_REQUEST_SESSION, opening)
            for _ in range(2):
                created = await self._client.call(
                    methods.CREATE_TOPIC,
                    metadata.CreateTopicRequest(
                        request_id=_request_id(opened, sequence + 1),
                        name=name,
                        partition_count=1,
                        replication_factor=1,
                    ),
                )
                await self._client.call(
                    methods.DELETE_TOPIC,
                    metadata.DeleteTopicRequest(
                        request_id=_request_id(opened, sequence + 2),
                        topic_id=created.topic.topic_id,
                    ),
                )
                sequence += 2
                self._world.count("topics_churned")
        except MillstreamError as error:
            self._world.count(f"admin_error_{error.code}")
            if error.code in _EXECUTED_TWICE:
                self._world.decisions.found.append(("executed-twice", f"{name}: {error}"))

    def use_briefly(self, topic: TopicPlan, lasts_s: float) -> None:
        """Create a topic, write to it for some time, and delete it."""
        self.process.spawn(self._use_briefly(topic, lasts_s))

    async def _use_briefly(self, topic: TopicPlan, lasts_s: float) -> None:
        await self._create(topic)
        writer = Writer(self._world, History(), 0, topic.name, topic.partitions, pause_s=0.2)
        writer.start()
        await asyncio.sleep(lasts_s)
        writer.process.kill()
        while found := self._world.decisions.newest.topic(topic.name):
            request = metadata.DeleteTopicRequest(topic_id=found.topic_id)
            await self._try(self._client.call(methods.DELETE_TOPIC, request))
            await asyncio.sleep(_RETRY_S)

    def resume_archiving(self) -> None:
        """Resume each partition whose log contradicts the archive."""
        for machine in self._world.brokers:
            archive = machine.app.archive if machine.serves else None
            for key, status in archive.partitions.items() if archive else ():
                if status.conflict:
                    machine.process.spawn(self._resume(archive.archiver, key))

    async def _resume(self, archiver: Any, key: Any) -> None:
        with suppress(ServiceError):
            if await archiver.resume(key):
                self._world.count("archiving_resumed")

    def elect_preferred(self) -> None:
        """Make the preferred replica the leader of every partition."""
        self.process.spawn(self._elect())

    async def _elect(self) -> None:
        request = metadata.ElectLeadersRequest(kind=metadata.ELECTION_KIND_PREFERRED)
        if await self._try(self._client.call(methods.ELECT_LEADERS, request)):
            self._world.count("preferred_elections")

    def drain(self, node_id: int) -> None:
        """Move all leaderships away from a broker, which keeps running."""
        self.process.spawn(self._drain(node_id))

    async def _drain(self, node_id: int) -> None:
        request = metadata.DrainBrokerRequest(node_id=node_id)
        if await self._try(self._client.call(methods.DRAIN_BROKER, request)):
            self._world.count("drains")

    def elect_unclean(self, topic_id: bytes, partition: int) -> None:
        """Order an unclean election, which may lose acknowledged records."""
        self.process.spawn(self._elect_unclean(topic_id, partition))

    async def _elect_unclean(self, topic_id: bytes, partition: int) -> None:
        request = metadata.ElectLeadersRequest(kind=metadata.ELECTION_KIND_UNCLEAN)
        request.partitions.add(topic_id=topic_id, partition=partition)
        if await self._try(self._client.call(methods.ELECT_LEADERS, request)):
            self._world.count("unclean_elections")

    def reassign(self, topic: TopicPlan, fault: Fault, *, leaves: int | None = None) -> None:
        """Reassign a partition to other brokers in another order, excluding the broker
        ``leaves``."""
        brokers = [one.node_id for one in self._world.brokers if one.node_id != leaves]
        begin = fault.second % len(brokers)
        ring = brokers[begin:] + brokers[:begin]
        replicas = ring[: 2 if fault.amount < 0.5 else 3]
        self.process.spawn(self._reassign(topic, fault.first % topic.partitions, replicas))

    async def _reassign(self, topic: TopicPlan, partition: int, replicas: list[int]) -> None:
        try:
            topic_id = (await self._client.topic(topic.name)).topic_id
        except MillstreamError as error:
            self._world.count(f"admin_error_{error.code}")
            return
        request = metadata.AlterPartitionReassignmentsRequest()
        request.partitions.add(topic_id=topic_id, partition=partition, replica_ids=replicas)
        call = self._client.call(methods.ALTER_PARTITION_REASSIGNMENTS, request)
        if await self._try(call):
            self._world.count("reassignments")

    def move_leader(self, topic: TopicPlan, fault: Fault) -> None:
        """Move a partition's leadership to another of its replicas, while all of them are
        running."""
        self.process.spawn(self._move_leader(topic, fault.first % topic.partitions, fault.second))

    async def _move_leader(self, topic: TopicPlan, partition: int, number: int) -> None:
        image = self._world.decisions.newest
        known = image.topic(topic.name) if image is not None else None
        if known is None:
            return
        replicas = list(known.partitions[partition].replicas)
        begin = 1 + number % max(1, len(replicas) - 1)
        ring = replicas[begin:] + replicas[:begin]
        await self._reassign(topic, partition, ring)
        await self._elect()

    def delete_records(self, topic: TopicPlan, fault: Fault) -> None:
        """Advance a partition's log start offset, sometimes to the end of its log."""
        partition = fault.first % topic.partitions
        # The new log start offset, as a fraction of the end offset.
        part = min(1.0, fault.amount * 1.5)
        self.process.spawn(self._delete_records(topic.name, partition, part))

    async def _delete_records(self, topic: str, partition: int, part: float) -> None:
        asked = broker.ListOffsetsRequest()
        asked.queries.add(topic=topic, partition=partition, position=broker.Position(latest=True))
        try:
            (found,) = (await self._client.call(methods.LIST_OFFSETS, asked)).answers
        except MillstreamError as error:
            self._world.count(f"admin_error_{error.code}")
            return
        before = int(found.offset * part)
        if found.error or not before:
            return
        # Record this before the call, because the response may be lost.
        key = (topic, partition)
        self.deleted_below[key] = max(before, self.deleted_below.get(key, 0))
        request = broker.DeleteRecordsRequest()
        request.deletions.add(topic=topic, partition=partition, before_offset=before)
        if await self._try(self._trim(request)):
            self._world.count("deletions")

    async def _trim(self, request: broker.DeleteRecordsRequest) -> None:
        world = self._world
        (result,) = (await self._client.call(methods.DELETE_RECORDS, request)).results
        if not result.error:
            key = (result.topic, result.partition)
            before = request.deletions[0].before_offset
            world.trimmed_below[key] = max(before, world.trimmed_below.get(key, 0))

    def abort_transaction(self, transactional_id: str) -> None:
        """Abort the open transaction of a transactional id."""
        self.process.spawn(self._abort_transaction(transactional_id))

    async def _abort_transaction(self, transactional_id: str) -> None:
        request = transaction.AbortTransactionRequest(transactional_id=transactional_id)
        if await self._try(self._client.call(methods.ABORT_TRANSACTION, request)):
            self._world.count("transactions_aborted_by_operator")

    def abort_hanging_transactions(self) -> None:
        """From now on, periodically find and abort the transactions that no coordinator ends."""
        self.process.spawn(self._abort_hanging_transactions())

    async def _abort_hanging_transactions(self) -> None:
        listing = transaction.ListHangingTransactionsRequest()
        while True:
            await asyncio.sleep(_HANGING_S)
            with suppress(MillstreamError):
                found = await self._client.call(methods.LIST_HANGING_TRANSACTIONS, listing)
                for one in found.transactions:
                    topic, partition = one.partition.topic, one.partition.partition
                    request = transaction.AbortHangingTransactionRequest(
                        topic=topic, partition=partition, start_offset=one.start_offset
                    )
                    await self._client.call(methods.ABORT_HANGING_TRANSACTION, request)
                    self.had_hanging.add((topic, partition))

    async def _try(self, call: Awaitable[object]) -> bool:
        try:
            await call
        except MillstreamError as error:
            self._world.count(f"admin_error_{error.code}")
            return False
        return True


def _request_id(session: Any, sequence: int) -> metadata.RequestId:
    return metadata.RequestId(session_id=session.session_id, sequence=sequence)
