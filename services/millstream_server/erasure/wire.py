"""Converts erased records to and from the messages in which they are stored and sent."""

from collections import defaultdict
from collections.abc import Mapping
from itertools import accumulate

from millstream.v1 import erasure_service_pb2 as pb
from millstream.v1 import erasure_service_pb2_grpc as pb_grpc
from millstream_server.erasure.offsets import ErasedOffsets, ErasedRun, Erasure, PartitionId


def encode_records(partitions: Mapping[PartitionId, ErasedOffsets]) -> pb.ErasedRecords:
    """Return the message for the erased records of some partitions."""
    records = pb.ErasedRecords()
    for (topic_id, partition), erased in partitions.items():
        by_epoch: defaultdict[int, list[int]] = defaultdict(list)
        ends: dict[int, int] = {}
        for start, end, epoch in erased.runs:
            by_epoch[epoch] += start - ends.get(epoch, 0), end - start
            ends[epoch] = end
        for epoch, lengths in by_epoch.items():
            records.runs.add(
                topic_id=topic_id, partition=partition, leader_epoch=epoch, lengths=lengths
            )
    return records


def decode_erasure(number: int, records: pb.ErasedRecords) -> Erasure:
    """Return the erasure that has the records of a message."""
    partitions: defaultdict[PartitionId, list[ErasedRun]] = defaultdict(list)
    for runs in records.runs:
        bounds, epoch = accumulate(runs.lengths), runs.leader_epoch
        partitions[runs.topic_id, runs.partition] += (
            ErasedRun(start, end, epoch) for start, end in zip(bounds, bounds, strict=True)
        )
    for each in records.unscanned:
        run = ErasedRun.through_epoch(each.start_offset, each.end_offset, each.last_epoch)
        partitions[each.topic_id, each.partition].append(run)
    return Erasure(number, {key: ErasedOffsets(runs) for key, runs in partitions.items()})


def record_count(records: pb.ErasedRecords) -> int:
    """Return the number of matching records in a message."""
    return sum(sum(runs.lengths[1::2]) for runs in records.runs)


def run_count(records: pb.ErasedRecords) -> int:
    """Return the number of runs of consecutive records in a message."""
    return sum(len(runs.lengths) for runs in records.runs) // 2


async def read_erasures(stub: "pb_grpc.ErasureServiceAsyncStub", after: int = 0) -> list[Erasure]:
    """Return a cluster's erasures with numbers above ``after``. Raises grpc.RpcError."""
    responses = stub.ReadErasures(pb.ReadErasuresRequest(after_number=after))
    return [decode_erasure(response.number, response.records) async for response in responses]
