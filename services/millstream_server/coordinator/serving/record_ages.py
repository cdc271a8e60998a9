"""Asks leaders for the ages of unread records whose arrival the coordinator did not see.

A coordinator samples a log's end offset only from the first commit on, and loses these samples in a
restart or a failover. The age of an earlier record comes from its append time in the log.
"""

import asyncio
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress

import grpc
from msgspec import Struct

from millstream_metadata.image import Image
from millstream_protocol.v1 import usage_service_pb2 as pb
from millstream_protocol.v1 import usage_service_pb2_grpc as pb_grpc
from millstream_server.coordinator.groups.state.records import Partition
from millstream_server.coordinator.shards.log_client import BrokerChannels
from millstream_server.coordinator.shards.log_interfaces import LogUnavailable
from millstream_server.runtime.system.interfaces import Clock

# A group id, and a partition in which the group has committed an offset.
GroupPartition = tuple[str, Partition]
# Each lookup reads a batch from the leader's disk.
_LOOKUPS_PER_CALL = 20


class _AgeLookup(Struct):
    """The last lookup of a group's oldest unread record. Times are monotonic milliseconds."""

    asked_ms: int = -1
    # The offset and the append time of the record; None until a leader has found it.
    found: tuple[int, int] | None = None


class RecordAges:
    """Caches the append time of the oldest unread record, for each group and partition."""

    def __init__(
        self, image: Callable[[], Image], channels: BrokerChannels, clock: Clock, timeout_ms: int
    ) -> None:
        self._image = image
        self._channels = channels
        self._clock = clock
        self._timeout_ms = timeout_ms
        self._lookups: dict[GroupPartition, _AgeLookup] = {}

    def age_ms(self, key: GroupPartition) -> int | None:
        """Return the age of the record that the last lookup found, if it found one."""
        lookup = self._lookups.get(key)
        return self._clock.monotonic_ms() - lookup.found[1] if lookup and lookup.found else None

    def forget_others(self, keys: Collection[GroupPartition]) -> None:
        """Forget all other groups and partitions."""
        for key in self._lookups.keys() - keys:
            del self._lookups[key]

    async def look_up(self, offsets: Mapping[GroupPartition, int]) -> None:
        """Look up the offsets that have moved, beginning with those that have waited longest. If
        the call is cancelled, the next call therefore continues with the rest."""
        due = []
        for key, offset in offsets.items():
            lookup = self._lookups.setdefault(key, _AgeLookup())
            if lookup.found is None or lookup.found[0] != offset:
                due.append((lookup, key[1], offset))
        due.sort(key=lambda entry: entry[0].asked_ms)
        by_leader: dict[grpc.aio.Channel, list[tuple[_AgeLookup, pb.RecordPosition]]] = {}
        for lookup, (topic_id, number), offset in due:
            with suppress(LogUnavailable):
                _, channel = self._channels.leader(self._image(), topic_id, number)
                position = pb.RecordPosition(topic_id=topic_id, partition=number, offset=offset)
                by_leader.setdefault(channel, []).append((lookup, position))
        await asyncio.gather(*(self._ask(*entry) for entry in by_leader.items()))

    async def _ask(
        self, channel: grpc.aio.Channel, wanted: Sequence[tuple[_AgeLookup, pb.RecordPosition]]
    ) -> None:
        stub = pb_grpc.UsageServiceStub(channel)
        with suppress(grpc.RpcError):  # The leader is unreachable.
            for first in range(0, len(wanted), _LOOKUPS_PER_CALL):
                asked = wanted[first : first + _LOOKUPS_PER_CALL]
                for lookup, _ in asked:
                    lookup.asked_ms = self._clock.monotonic_ms()
                request = pb.GetRecordAgesRequest(positions=[position for _, position in asked])
                response = await stub.GetRecordAges(request, timeout=self._timeout_ms / 1000)
                now_ms = self._clock.monotonic_ms()
                for index, (lookup, position) in enumerate(asked):
                    age_ms = response.ages_ms.get(index)
                    lookup.found = None if age_ms is None else (position.offset, now_ms - age_ms)
