"""Reads the newest keys of the partitions that this broker leads, when a health check asks.

Nothing runs on the path of a write. A partition is read again only after it has grown, and a
budget limits the work however often the check runs. In a large or busy cluster, successive checks
therefore take the partitions in turn.
"""

from contextlib import suppress
from functools import partial
from typing import NamedTuple

from millstream.record import iterate_frames, parse_header
from millstream_metadata.image import TopicState
from millstream_metadata.topics.key_hash import hash_of
from millstream_protocol.errors import ServiceError
from millstream_protocol.v1.usage_service_pb2 import MisplacedKeys
from millstream_server.broker.monitoring.key_health import misplaced_keys
from millstream_server.broker.replicas.registry import Replicas
from millstream_server.broker.replicas.replica import Replica
from millstream_server.broker.state.isolation import READ_UNCOMMITTED
from millstream_server.storage.batches.payloads import keys_of, uncompressed
from millstream_server.storage.segment.sealed_segment import SealedSegment

_SAMPLED_RECORDS = 200
_SAMPLED_BYTES = 256 * 1024
_RECENT_MS = 24 * 3_600_000
# The budget is a time in which reads have earned a pause, and it may run this far ahead of the
# clock. Each read earns a fixed pause, and a further one for its records and its size.
_AHEAD_MS = 20_000
_MS_PER_READ = 200
_RECORDS_PER_MS = 2
_BYTES_PER_MS = 1024


class _Keys(NamedTuple):
    keys: list[bytes]
    #: The append time of the newest batch.
    appended_ms: int
    read_bytes: int
    cost_ms: int


class _Sample(NamedTuple):
    end_offset: int
    layout: tuple[int, str]
    taken_ms: int
    appended_ms: int
    misplaced: MisplacedKeys


class KeySampler:
    """Keeps a sample of each led partition. Runs on the event loop."""

    def __init__(self, replicas: Replicas) -> None:
        self._replicas = replicas
        self._context = replicas.context
        self._samples: dict[tuple[bytes, int], _Sample] = {}
        self._paid_until_ms = 0

    async def misplaced_keys(self) -> list[MisplacedKeys]:
        """Renew the oldest samples, and return those that have recent, misplaced keys."""
        clock, topics = self._context.clock, self._context.cluster.image.topics
        led = {
            key: (replica, topic)
            for key, replica in self._replicas.by_key.items()
            if replica.state.leading
            and (topic := topics.get(key[0])) is not None
            and len(topic.partitions) > 1
            and not topic.internal
        }
        self._samples = samples = {
            key: sample
            for key, sample in self._samples.items()
            if key in led and sample.layout == _layout(led[key][1])
        }
        # Among new partitions, the first one of every topic precedes the second one of any topic.
        outdated = sorted(
            (samples[key].taken_ms if key in samples else -1, key[1], key)
            for key, (replica, _) in led.items()
            if self._end_of(replica) != (samples[key].end_offset if key in samples else 0)
        )
        for *_, key in outdated:
            if self._paid_until_ms > clock.monotonic_ms() + _AHEAD_MS:
                break
            await self._renew(*led[key])
        recent_ms = clock.wall_ms() - _RECENT_MS
        return [
            sample.misplaced
            for sample in self._samples.values()
            if sample.appended_ms >= recent_ms
            and (sample.misplaced.other_hash_count or sample.misplaced.scattered_count)
        ]

    async def _renew(self, replica: Replica, topic: TopicState) -> None:
        log, end_offset = replica.log, self._end_of(replica)
        offset = max(end_offset - _SAMPLED_RECORDS, log.local_start_offset, log.start_offset)
        found = _Keys([], 0, 0, 0)
        # Sealed records are not recent, and reading them would need a worker.
        if offset < end_offset and not isinstance(log.segments.holding(offset), SealedSegment):
            self._charge(_MS_PER_READ)
            # Other findings report a log that cannot be read.
            with suppress(ServiceError, ValueError):
                read = partial(self._read, replica, offset)
                found = await self._replicas.reader.read_on_pool(
                    replica, offset, read, lambda keys: keys.read_bytes
                )
            self._charge(found.cost_ms)
        self._samples[log.key] = _Sample(
            end_offset,
            _layout(topic),
            self._context.clock.monotonic_ms(),
            found.appended_ms,
            misplaced_keys(topic, replica.state.number, found.keys),
        )

    def _end_of(self, replica: Replica) -> int:
        return self._replicas.reader.end_offset(replica, READ_UNCOMMITTED)

    def _charge(self, cost_ms: int) -> None:
        now_ms = self._context.clock.monotonic_ms()
        self._paid_until_ms = max(self._paid_until_ms, now_ms) + cost_ms

    def _read(self, replica: Replica, offset: int) -> _Keys:
        """Return the last keys of the batches from ``offset`` on. Runs on the pool."""
        reader = self._replicas.reader
        data = reader.read(replica, READ_UNCOMMITTED, offset, _SAMPLED_BYTES, verified=True).data
        keys: list[bytes | None] = []
        appended_ms = cost_ms = 0
        for frame in iterate_frames(data):
            batch = data[frame.batch_start : frame.end]
            header = parse_header(batch)
            if header.record_count and not header.is_control and cost_ms < _AHEAD_MS:
                payload = uncompressed(batch, header)
                keys += keys_of(payload, header)[0] or ()
                appended_ms = header.append_timestamp_ms
                cost_ms += header.record_count // _RECORDS_PER_MS + len(payload) // _BYTES_PER_MS
        sampled = [key for key in keys[-_SAMPLED_RECORDS:] if key is not None]
        return _Keys(sampled, appended_ms, len(data), cost_ms)


def _layout(topic: TopicState) -> tuple[int, str]:
    return len(topic.partitions), hash_of(topic.configs)
