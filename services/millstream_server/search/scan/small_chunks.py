"""Recognizes the chunks whose lines a bundle counts together. No I/O."""

from millstream_protocol.v1 import partition_search_service_pb2 as pb

# The lines of a larger chunk cost more than the fixed cost that a joint count saves.
_SMALL_RECORDS = 256
#: The limit for a jointly counted chunk, both as it is stored and after decompression.
SMALL_BYTES = 256 * 1024


def suits_joint_count(task: pb.ScanTask) -> bool:
    """True if a task counts a few unsealed records for alerts."""
    request = task.request
    return (
        request.HasField("standing")
        and request.end_offset - request.start_offset <= _SMALL_RECORDS
        and 0 < task.segment.size_bytes <= SMALL_BYTES
    )
