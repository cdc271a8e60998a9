"""The broker's counters. They are plain numbers, which ``metrics`` reads at each scrape."""

from array import array
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Callable
from itertools import pairwise
from threading import Lock

from millstream_server.storage.model.seal_plan import RewriteKind

# Histogram buckets in seconds, from 0.5 ms to 10 s.
BUCKETS_S = (0.0005, 0.001, 0.002, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0)


class Histogram:
    """Counts of observations by bucket; the last bucket has no upper bound.

    ``observe`` only stores the value, because sorting many values into the buckets at once is much
    cheaper. ``totals`` does that, and must be called regularly.
    """

    __slots__ = ("_counts", "_lock", "_new", "_sum_s", "observe")

    def __init__(self) -> None:
        self._counts = [0] * (len(BUCKETS_S) + 1)
        self._sum_s = 0.0
        self._new = array("d")
        self._lock = Lock()
        #: Adds an observation, in seconds.
        self.observe: Callable[[float], None] = self._new.append

    def totals(self) -> tuple[list[int], float]:
        """Return the count of each bucket, and the sum of all observations. Any thread."""
        with self._lock:
            if count := len(self._new):
                values = sorted(self._new[:count])
                del self._new[:count]
                self._sum_s += sum(values)
                ends = [0, *(bisect_right(values, bound) for bound in BUCKETS_S), count]
                for bucket, (start, end) in enumerate(pairwise(ends)):
                    self._counts[bucket] += end - start
            return list(self._counts), self._sum_s


class TopicCounters:
    """Traffic of the partitions of one topic on this broker."""

    __slots__ = ("bytes_in", "bytes_out", "records_in", "records_out")

    def __init__(self) -> None:
        self.bytes_in = 0
        self.bytes_out = 0
        self.records_in = 0
        self.records_out = 0


STAGES = ("queue", "append", "replicate", "respond")
# The requests that have a duration. Records are pushed to consumers, so a fetch has none.
APIS = (
    "produce",
    "publish",
    "list_offsets",
    "delete_records",
    "describe_log_dirs",
    "export_logs",
    "export_metrics",
    "export_traces",
    "write_lines",
    "push_streams",
)


class BrokerCounters:
    """All counters of one broker."""

    def __init__(self) -> None:
        # By topic name. An entry is removed when the topic leaves this broker.
        self.topics: dict[str, TopicCounters] = {}
        self.durations = {api: Histogram() for api in APIS}
        self.stages = {stage: Histogram() for stage in STAGES}
        # The durations of the rounds of syncs.
        self.flushes = Histogram()
        # By (api, reason). Both come from fixed tables, so the number of entries is bounded.
        self.errors: dict[tuple[str, str], int] = defaultdict(int)
        # The number of open streams, by api.
        self.streams: dict[str, int] = defaultdict(int)
        self.throttle_ms = 0
        self.isr_shrinks = 0
        self.isr_expands = 0
        self.replication_bytes_in = 0
        self.replication_bytes_out = 0
        # Bytes of old records that were verified by the scrub.
        self.scrubbed_bytes = 0
        # Bytes of old records that compaction has read.
        self.compacted_bytes = 0
        # Bytes of records, before sealing, in the rewrites that have completed.
        self.rewritten_bytes = dict.fromkeys(RewriteKind, 0)
        self.seal_failures = 0
        # The segments that this broker tried to copy from a leader, by the result.
        self.sealed_copies = {"copied": 0, "rejected": 0, "late": 0}
        # Stored bytes that this broker's search workers have scanned.
        self.searched_bytes = 0
        # Pushes that were rejected because they did not continue the log or were corrupt
        # (invariants 13 and 31, epoch checks and checksums).
        self.refused_pushes = 0

    def sort_observations(self) -> None:
        """Release the memory of the histograms' new observations. Call this about once a second."""
        for histogram in (*self.durations.values(), *self.stages.values(), self.flushes):
            histogram.totals()

    def topic(self, name: str) -> TopicCounters:
        """Return the counters of a topic, and create them if necessary."""
        found = self.topics.get(name)
        if found is None:
            found = self.topics[name] = TopicCounters()
        return found

    def stream_opened(self, api: str) -> None:
        """Count a new stream."""
        self.streams[api] += 1

    def stream_closed(self, api: str) -> None:
        """Stop counting a stream that has closed."""
        self.streams[api] -= 1
