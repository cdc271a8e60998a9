"""Converts erased records to and from the messages in which they are stored and sent.

A message has a list of ``lengths`` for each partition and leader epoch. From offset 0 on, they
alternate between kept and erased records, so ``[10, 2, 5, 1]`` erases the offsets 10, 11 and 17.
"""

from collections import defaultdict
from collections.abc import Mapping
from itertools import accumulate

from millstream.v1 import erasure_service_pb2 as pb
from millstream.v1 import erasure_service_pb2_grpc as pb_grpc
from millstream_server.storage.model.erased_offsets import (
    ConfirmedErasure,
    ErasedOffsets,
    ErasedRun,
    PartitionId,
)


def encode_records(partitions: Mapping[PartitionId, ErasedOffsets]) -> pb.ErasedRecords:
    """Return the message for the matching records of some partitions. No run may be unscanned."""
    records = pb.ErasedRecords()
    for (topic_id, partition), erased in partitions.items():
        by_epoch: defaultdict[int, list[int]] = defaultdict(list)
        ends: dict[int, int] = {}
        for run in erased.runs:
            assert not run.is_unscanned
            kept_count = run.start - ends.get(run.leader_epoch, 0)
            by_epoch[run.leader_epoch] += (kept_count, run.end - run.start)
            ends[run.leader_epoch] = run.end
        for epoch, lengths in by_epoch.items():
            records.runs.add(
                topic_id=topic_id, partition=partition, leader_epoch=epoch, lengths=lengths
            )
    return records


def decode_erasure(number: int, records: pb.ErasedRecords) -> ConfirmedErasure:
    """Return the erasure that has the records of a message."""
    partitions: defaultdict[PartitionId, list[ErasedRun]] = defaultdict(list)
    for runs in records.runs:
        epoch = runs.leader_epoch
        bounds = list(accumulate(runs.lengths))
        partitions[runs.topic_id, runs.partition] += (
            ErasedRun(start, end, epoch)
            for start, end in zip(bounds[::2], bounds[1::2], strict=True)
        )
    for each in records.unscanned:
        run = ErasedRun.through_epoch(each.start_offset, each.end_offset, each.last_epoch)
        partitions[each.topic_id, each.partition].append(run)
    return ConfirmedErasure(number, {key: ErasedOffsets(runs) for key, runs in partitions.items()})


def record_count(records: pb.ErasedRecords) -> int:
    """Return the number of matching records in a message."""
    return sum(sum(runs.lengths[1::2]) for runs in records.runs)


def run_count(records: pb.ErasedRecords) -> int:
    """Return the number of runs of consecutive records in a message."""
    return sum(len(runs.lengths) for runs in records.runs) // 2


async def read_erasures(
    stub: "pb_grpc.ErasureServiceAsyncStub", after: int = 0
) -> list[ConfirmedErasure]:
    """Return a cluster's erasures with numbers above ``after``. Raises grpc.RpcError."""
    responses = stub.ReadErasures(pb.ReadErasuresRequest(after_number=after))
    return [decode_erasure(response.number, response.records) async for response in responses]
