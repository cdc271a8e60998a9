"""Reads partitions as a Kafka consumer does: it fetches from the leader or from a replica in its
rack (KIP-392), and checks its position after every change of the leader (KIP-320)."""

import asyncio
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from typing import Any

from aiokafka.record.default_records import DefaultRecordBatch
from kio.schema.errors import ErrorCode

from tests.simulation.world.group_history import Place
from tests.simulation.world.kafka.client import KafkaClient, Leader
from tests.simulation.world.kafka.findings import Findings

LATEST, EARLIEST, MAX_TIMESTAMP = -1, -2, -3
_WAIT_S = 0.4
_PARTITION_BYTES = (2_000, 1 << 20, 1 << 20)
_RACK_SHARE = 0.3
# The type in the key of an abort marker.
_ABORT = b"\0\0"


@dataclass
class Position:
    """A consumer's position in a partition."""

    offset: int = 0
    # The leader epoch of the batch before the offset; -1 if it is unknown.
    epoch: int = -1
    # The epoch of the leader that confirmed the position.
    validated_in: int = -1
    # The follower that the leader told the consumer to read from.
    follower: str | None = None


class Fetcher:
    """Fetches records. It calls ``on_reset`` when a position moves other than by reading."""

    def __init__(
        self,
        client: KafkaClient,
        findings: Findings,
        on_reset: Callable[[], None] = lambda: None,
        *,
        read_committed: bool = False,
    ) -> None:
        """Without ``read_committed``, each request has a random isolation level."""
        self._read_committed = read_committed
        self._client = client
        self._findings = findings
        self._on_reset = on_reset
        # Each broker is a rack of its own.
        self._rack = client.any_host() if client.process.random.random() < _RACK_SHARE else ""
        self._needs_metadata = False

    async def fetch(self, positions: dict[Place, Position]) -> dict[Place, list[Any]]:
        """Fetch once from each broker. Returns aiokafka's records, and advances the positions."""
        if self._needs_metadata:
            self._needs_metadata = False
            await self._client.refresh()
        by_host: dict[str, dict[Place, Position]] = {}
        for place, position in positions.items():
            leader = self._client.leaders.get(place)
            if leader is not None and await self._validate(place, position, leader):
                by_host.setdefault(position.follower or leader.host, {})[place] = position
            else:
                self._needs_metadata = True
        records: dict[Place, list[Any]] = {}
        await asyncio.gather(*(self._fetch_from(*one, records) for one in by_host.items()))
        return records

    async def list_offset(self, host: str, place: Place, timestamp: int, epoch: int = -1) -> Any:
        """The offset for a timestamp or for a special value such as LATEST; None after an error."""
        client = self._client
        entry = {"partition_index": place[1], "timestamp": timestamp, "current_leader_epoch": epoch}
        response = await client.send(
            host,
            "list_offsets",
            replica_id=-1,
            isolation_level=self._isolation_level(),
            timeout=1,
            topics=client.by_topic("partitions", [(place, entry)]),
        )
        result = response and response.topics[0].partitions[0]
        return None if client.failed("list_offsets", result) else result.offset

    def _isolation_level(self) -> int:
        return 1 if self._read_committed else self._client.process.random.randrange(2)

    async def _validate(self, place: Place, position: Position, leader: Leader) -> bool:
        if leader.epoch < position.epoch:
            return False
        if position.epoch >= 0 and position.validated_in != leader.epoch:
            entry = {
                "partition": place[1],
                "current_leader_epoch": leader.epoch,
                "leader_epoch": position.epoch,
            }
            topics = self._client.by_topic("partitions", [(place, entry)])
            response = await self._client.send(
                leader.host, "offset_for_leader_epoch", topics=topics
            )
            result = response and response.topics[0].partitions[0]
            if self._client.failed("offset_for_leader_epoch", result):
                return False
            if result.end_offset < position.offset:
                self._truncated(place, position, max(0, result.end_offset))
        position.validated_in = leader.epoch
        return True

    async def _fetch_from(
        self, host: str, positions: dict[Place, Position], records: dict[Place, list[Any]]
    ) -> None:
        client, random = self._client, self._client.process.random
        entries = {
            place: {
                "partition": place[1],
                "current_leader_epoch": position.validated_in,
                "fetch_offset": position.offset,
                "partition_max_bytes": random.choice(_PARTITION_BYTES),
            }
            for place, position in positions.items()
        }
        response = await client.send(
            host,
            "fetch",
            max_wait=_WAIT_S,
            min_bytes=1,
            isolation_level=self._isolation_level(),
            rack_id=self._rack,
            topics=client.by_topic("partitions", entries.items()),
            forgotten_topics_data=(),
        )
        results = {
            (client.topic_name(topic), one.partition_index): one
            for topic in (response.responses if response else ())
            for one in topic.partitions
        }
        for place, position in positions.items():
            result = results.get(place)
            if client.failed("fetch", result):
                self._needs_metadata = True
                if result is not None and result.error_code is ErrorCode.offset_out_of_range:
                    await self._reset(place, position)
                position.follower = None
            elif result.preferred_read_replica >= 0:
                position.follower = client.hosts.get(result.preferred_read_replica)
                self._needs_metadata |= position.follower is None
            elif taken := self._take(place, position, result):
                records[place] = taken
                if position.follower is not None:
                    client.world.count("kafka_read_from_follower", len(taken))
            else:  # a follower may have left the ISR without knowing it
                position.follower = None

    def _take(self, place: Place, position: Position, result: Any) -> list[Any]:
        findings, records = self._findings, []
        findings.check_committed("mark-too-high", place, result.high_watermark)
        findings.check_committed("mark-too-high", place, result.last_stable_offset)
        aborted = _AbortedFilter(result.aborted_transactions or ())
        for batch, epoch in _batches(result.records or b""):
            if not batch.validate_crc():
                findings.note("corrupt-read", f"{place}: the batch at {batch.base_offset}")
                break
            if batch.next_offset > result.high_watermark:
                text = f"{place}: {batch.next_offset} while the mark is {result.high_watermark}"
                findings.note("read-above-mark", text)
            for record in () if aborted.skips(batch) else batch:
                if record.offset >= position.offset:
                    findings.check_epoch(place, record.offset, epoch)
                    records.append(record)
            position.offset, position.epoch = max(position.offset, batch.next_offset), epoch
        return records

    async def _reset(self, place: Place, position: Position) -> None:
        """The position is out of range: records were deleted, or the log was truncated."""
        host, epoch = self._client.leaders[place].host, position.validated_in
        start = await self.list_offset(host, place, EARLIEST, epoch)
        if start is not None and start > position.offset:
            position.offset, position.epoch = start, -1
            self._on_reset()
        elif start is not None:
            end = await self.list_offset(host, place, LATEST, epoch)
            if end is not None:
                self._truncated(place, position, min(end, position.offset))

    def _truncated(self, place: Place, position: Position, offset: int) -> None:
        text = f"a consumer at offset {position.offset} has to continue at {offset}"
        self._findings.note_unless_lost("position-rejected", place, text)
        position.offset, position.epoch = offset, -1
        self._on_reset()


class _AbortedFilter:
    """Selects the batches of one response that Kafka's Java consumer would skip."""

    def __init__(self, transactions: Iterable[Any]) -> None:
        self._ahead = sorted((one.first_offset, one.producer_id) for one in transactions)
        self._producer_ids: set[int] = set()

    def skips(self, batch: Any) -> bool:
        """True for a marker and for an aborted batch. Call it for each batch, in order."""
        while self._ahead and self._ahead[0][0] < batch.next_offset:
            self._producer_ids.add(self._ahead.pop(0)[1])
        if batch.is_control_batch:
            if any(record.key[2:4] == _ABORT for record in batch):
                self._producer_ids.discard(batch.producer_id)
            return True
        return batch.is_transactional and batch.producer_id in self._producer_ids


def _batches(data: bytes) -> Iterator[tuple[Any, int]]:
    """Each batch with its leader epoch, which aiokafka does not expose."""
    start = 0
    while start < len(data):
        end = start + 12 + int.from_bytes(data[start + 8 : start + 12])
        yield DefaultRecordBatch(data[start:end]), int.from_bytes(data[start + 12 : start + 16])
        start = end
