"""Decides when a broker runs a pass of an erasure, and when it may wipe a replica.

Suppose that broker 1 finishes the first pass, and then receives a new replica from broker 2, which
has not. Broker 1 has the erased records again, and finds them in the second pass. The replicas are
clean only after a third pass, in which no broker finds anything.
"""

from collections.abc import Iterable

from millstream_metadata.backups import unreported_brokers
from millstream_metadata.image import Image, TopicState
from millstream_protocol.v1.backup_metadata_pb2 import Erasure
from millstream_protocol.v1.broker_erasure_service_pb2 import CompareLogResponse
from millstream_server.storage.model.erased_offsets import ErasedOffsets
from millstream_server.storage.model.log_key import LogKey
from millstream_server.storage.model.offset_ranges import OffsetRange


class PassProgress:
    """The progress of one pass, which survives retries."""

    def __init__(self, number: int, *, found: bool) -> None:
        self.number = number
        #: True if the pass may have removed records.
        self.found = found
        #: The leader epoch in which each replica was wiped.
        self.wiped: dict[LogKey, int] = {}


def is_due(erasure: Erasure, image: Image, node_id: int) -> bool:
    """Return True if a broker must run the current pass now. Later passes wait for the backup,
    which keeps replaced archive objects alive."""
    is_awaited = node_id in unreported_brokers(erasure, image.nodes)
    return is_awaited and (erasure.pass_number == 1 or erasure.is_backup_clean)


def current_progress(erasure: Erasure, last: PassProgress | None) -> PassProgress:
    """Return the progress of the current pass, given that of this process's last one."""
    if last is not None and last.number == erasure.pass_number:
        return last
    # A restart may have interrupted this pass after it had found records.
    was_restarted = last is None and erasure.pass_number > 1
    return PassProgress(erasure.pass_number, found=was_restarted)


def remaining_replicas(
    erasure: Erasure, image: Image, node_id: int, progress: PassProgress
) -> list[tuple[TopicState, LogKey]]:
    """Return a broker's replicas that were not wiped in their current leader epochs."""
    remaining = []
    for topic_id in erasure.topic_ids:
        topic = image.topics.get(topic_id)
        if topic is None:
            continue
        for number, state in enumerate(topic.partitions):
            key = LogKey(topic_id, number)
            if node_id in state.replicas and progress.wiped.get(key) != state.leader_epoch:
                remaining.append((topic, key))
    return remaining


def former_replicas(
    topic_ids: Iterable[bytes], image: Image, node_id: int, open_logs: Iterable[LogKey]
) -> list[LogKey]:
    """Return a broker's logs of some topics that are not assigned to it."""
    wanted = set(topic_ids)
    states = {key: image.partition(*key) for key in open_logs if key.topic_id in wanted}
    return [key for key, state in states.items() if state is None or node_id not in state.replicas]


def is_reconciled(follower: OffsetRange, leader: CompareLogResponse, erased: ErasedOffsets) -> bool:
    """Return True if a follower with these offsets may be wiped.

    The leader has not scanned records that it lacks, so the follower must have deleted them. Nor
    may erased records still be in flight to the follower.
    """
    if leader.diverges or follower.start < leader.start_offset:
        return False
    is_behind = follower.stop < leader.end_offset
    return not (is_behind and erased.overlaps(follower.stop, leader.end_offset))
