"""Translates Kafka's acknowledgement batches for a queue's coordinator. This module does no I/O."""

from collections.abc import Iterator, Sequence

from millstream.v1 import queue_service_pb2 as pb
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.kafka.protocol.messages import share_acknowledge, share_fetch
from millstream_server.kafka.share_groups.sessions import ShareSession
from millstream_server.queues.state.group import PartitionKey

Batch = share_fetch.AcknowledgementBatch | share_acknowledge.AcknowledgementBatch

# Kafka's type for an offset without a record. Its other types have the numbers of
# ``AcknowledgeType``.
_GAP = 0
# A range takes a few bytes in the request, however many offsets it has.
_OFFSETS_MAX = 100_000


class Acknowledgements:
    """Builds one request for the coordinator, and finds the outcome of each partition."""

    def __init__(self, session: ShareSession, *, allows_renewals: bool = False) -> None:
        self.request = pb.AcknowledgeRequest(
            group_id=session.group_id,
            member_id=session.member_id,
            abandoned_lock_ids=session.abandoned,
        )
        #: The partitions that have been added.
        self.partitions: list[PartitionKey] = []
        self._session = session
        self._allows_renewals = allows_renewals
        self._offsets_left = _OFFSETS_MAX
        # The partition and Kafka's type for each of the request's first acknowledgements.
        self._sources: list[tuple[PartitionKey, int]] = []

    def add(self, key: PartitionKey, topic: str, batches: Sequence[Batch]) -> None:
        """Add all batches of a partition. Raises ServiceError INVALID_REQUEST and adds nothing if
        one of them is invalid."""
        self._offsets_left -= self._checked_size(batches)
        by_type: dict[int, list[int]] = {}
        for batch in batches:
            first, types = batch.first_offset, batch.acknowledge_types
            if len(types) == 1:
                by_type.setdefault(types[0], []).extend(range(first, batch.last_offset + 1))
            else:
                for offset, kind in enumerate(types, first):
                    by_type.setdefault(kind, []).append(offset)
        self.partitions.append(key)
        for kind, offsets in by_type.items():
            self._sources.append((key, kind))
            self.request.acknowledgements.add(
                topic=topic,
                partition=key[1],
                type=pb.AcknowledgeType.ValueType(kind) or pb.ACKNOWLEDGE_TYPE_ACCEPT,
                offsets=offsets,
            )

    def _checked_size(self, batches: Sequence[Batch]) -> int:
        size = end = 0
        for batch in batches:
            types = batch.acknowledge_types
            if not end <= batch.first_offset <= batch.last_offset:
                raise _invalid("the offsets must ascend, and the batches must not overlap")
            end = batch.last_offset + 1
            if len(types) not in (1, end - batch.first_offset):
                raise _invalid("a batch needs one type, or one type for each offset")
            if min(types) < _GAP or max(types) > pb.ACKNOWLEDGE_TYPE_RENEW:
                raise _invalid("a type is unknown")
            if pb.ACKNOWLEDGE_TYPE_RENEW in types and not self._allows_renewals:
                raise _invalid("a renewal needs version 2 of the request, with IsRenewAck")
            size += end - batch.first_offset
        if size > self._offsets_left:
            raise _invalid(f"one request can acknowledge at most {_OFFSETS_MAX} offsets")
        return size

    def release_rest(self, *, worker_lost: bool) -> None:
        """Release all other records of the session. This must be the last addition."""
        by_lock: dict[tuple[str, int, int], list[int]] = {}
        for (topic, number, offset), lock_id in self._session.held.items():
            by_lock.setdefault((topic, number, lock_id), []).append(offset)
        for (topic, number, lock_id), offsets in by_lock.items():
            self.request.acknowledgements.add(
                topic=topic,
                partition=number,
                type=pb.ACKNOWLEDGE_TYPE_RELEASE,
                offsets=offsets,
                lock_id=lock_id,
                worker_lost=worker_lost,
                error="the worker lost its connection" if worker_lost else "the worker stopped",
            )

    def failures(
        self, response: pb.AcknowledgeResponse
    ) -> Iterator[tuple[PartitionKey, ServiceError]]:
        """Yield the partitions in which the member no longer held an acknowledged record. As in
        Kafka, finishing a record that is finished already succeeds, so a retry is harmless."""
        for (key, kind), result in zip(self._sources, response.results, strict=False):
            failed = [*result.lost_offsets]
            if kind in (pb.ACKNOWLEDGE_TYPE_RELEASE, pb.ACKNOWLEDGE_TYPE_RENEW):
                failed += result.finished_offsets
            if failed and kind != _GAP:
                why = (
                    f"offset {min(failed)} is not locked for the member: its lock may have expired"
                )
                yield key, ServiceError(Reason.INVALID_RECORD_STATE, why)


def _invalid(why: str) -> ServiceError:
    return ServiceError(Reason.INVALID_REQUEST, f"invalid acknowledgements: {why}")
