"""The latest report of a partition's leader. No I/O."""

from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.parsers.matching.parser_set import NO_PARSERS
from millstream_server.search.gather.position import PartitionRange
from millstream_server.search.standing.arrivals.topic import TopicArrivals

#: Earlier than the end of any window.
NEVER_MS = -(1 << 62)


class ReadFailure:
    """An error that is being retried."""

    def __init__(self, message: str, now_ms: int, previous: "ReadFailure | None") -> None:
        self.message = message
        #: The monotonic times of the first and the latest failed attempt.
        self.first_ms: int = now_ms if previous is None else previous.first_ms
        self.last_ms = now_ms

    @property
    def duration_ms(self) -> int:
        """How long the attempts have failed."""
        return self.last_ms - self.first_ms


class StandingPartition:
    """A partition that some standing queries read."""

    def __init__(self, topic: str, topic_id: bytes, number: int, arrivals: TopicArrivals) -> None:
        #: Shared by the partitions of the topic.
        self.arrivals = arrivals
        #: The end of the records whose arrivals have been surveyed, or are being surveyed.
        self.surveyed_offset: int | None = None
        #: The time of the last round whose records have all been surveyed.
        self.surveyed_ms = NEVER_MS
        self.is_surveying = False
        #: The offsets whose arrivals a count is checking, and the latest that need no survey.
        self.checking: range | None = None
        self.timely = range(0)
        #: The parsers with which all queries have read the partition.
        self.parsers = NO_PARSERS
        #: The latest versions of the topic's subjects, with which all queries have resolved fields.
        self.schemas: dict[str, int] = {}
        #: True if all queries have counted the partition's spans at their ends.
        self.has_spans = False
        #: The software version of the last known leader, on which signatures depend.
        self.leader_version = ""
        self.place = PartitionRange(topic, topic_id, number)
        self.name = f"{topic}:{number}"
        #: None until the leader has been reached.
        self.log: pb.LogRange | None = None
        #: The time of the round in which the leader reported ``log``.
        self.polled_ms = NEVER_MS
        #: The time of the last round in which no open transaction was blocking the partition.
        self.visible_ms = NEVER_MS
        self.failure: ReadFailure | None = None

    def was_truncated(self, log: pb.LogRange) -> bool:
        """True if a new report lacks records that the previous one had. The log may have grown
        back, but then a later leader epoch begins below the previous end (KIP-320)."""
        if self.log is None:
            return False
        known_epoch = max(self.log.epoch_starts, default=-1)
        end_offset = self.log.end_offset
        later = [start for epoch, start in log.epoch_starts.items() if epoch > known_epoch]
        if later and len(later) == len(log.epoch_starts):  # Earlier epochs may have been omitted.
            later.append(log.start_offset)
        return min([log.end_offset, *later]) < end_offset

    def forget_surveys(self) -> None:
        """Abandon the current survey and check, and forget which records they have covered."""
        self.surveyed_offset = None
        self.checking = None
        self.timely = range(0)

    def update(self, log: pb.LogRange, round_ms: int) -> None:
        """Take a report. A partition with transactional producers has an open transaction most of
        the time, so it counts as blocked only while its last stable offset does not move."""
        if not log.has_open_transaction or (self.log and self.log.end_offset < log.end_offset):
            self.visible_ms = round_ms
        self.log = log
        self.polled_ms = round_ms
        self.failure = None
