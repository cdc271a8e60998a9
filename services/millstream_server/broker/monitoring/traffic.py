"""Derives rates and their history from the traffic counters of a broker's topics.

This module does no I/O. A sample costs one comparison for each idle topic.
"""

from collections import deque
from collections.abc import Iterable, Mapping
from typing import NamedTuple

from millstream.v1 import monitoring_service_pb2 as pb
from millstream_metadata.image import INTERNAL_TOPICS
from millstream_server.broker.resources.counters import TopicCounters

_SAMPLE_MS = 5_000
_HISTORY_MS = 30 * 60_000
_AVERAGED_SAMPLES = 6
# Right after the start, a shorter time would turn a single batch into a huge rate.
_DURATION_MS_MIN = 1_000

# Records in, bytes in and bytes out.
_Counts = tuple[int, int, int]
_NOTHING: _Counts = (0, 0, 0)


class _Interval(NamedTuple):
    """The traffic between two samples."""

    start_ms: int
    # Only the topics with traffic. The key is not the name, which a new topic may take over.
    topics: Mapping[TopicCounters, _Counts]
    total: _Counts


class RecentTraffic:
    """The average rates of about the last half minute."""

    def __init__(self, intervals: list[_Interval], now_ms: int) -> None:
        self._intervals = intervals
        self._duration_ms = now_ms - intervals[0].start_ms

    def total(self) -> pb.Traffic:
        """Return the rates of all topics except the internal ones."""
        return _rates(_sum(interval.total for interval in self._intervals), self._duration_ms)

    def of_topic(self, counters: TopicCounters) -> pb.Traffic:
        """Return the rates of the topic with these counters."""
        counts = (
            interval.topics[counters] for interval in self._intervals if counters in interval.topics
        )
        return _rates(_sum(counts), self._duration_ms)


class TrafficHistory:
    """The samples of one broker. ``now_ms`` is always monotonic time."""

    def __init__(self, topics: Mapping[str, TopicCounters], now_ms: int) -> None:
        """``topics`` is the broker's own mapping, which changes as topics come and go."""
        self._topics = topics
        self._sampled_ms = now_ms
        self._sampled = self._read()
        self._intervals: deque[_Interval] = deque(maxlen=_AVERAGED_SAMPLES)
        #: Oldest first.
        self.samples: deque[pb.TrafficSample] = deque()

    def sample(self, now_ms: int, wall_ms: int) -> None:
        """Complete the current interval."""
        counts = self._read()
        interval = self._interval_until(counts)
        self._intervals.append(interval)
        self._sampled = counts
        self._sampled_ms = now_ms
        timestamp_ms = _nearest_sample_ms(wall_ms)
        samples = self.samples
        while samples and samples[-1].timestamp_ms >= timestamp_ms:  # the clock was set back
            samples.pop()
        while samples and samples[0].timestamp_ms <= timestamp_ms - _HISTORY_MS:
            samples.popleft()
        traffic = _rates(interval.total, now_ms - interval.start_ms)
        samples.append(pb.TrafficSample(timestamp_ms=timestamp_ms, traffic=traffic))

    def recent(self, now_ms: int) -> RecentTraffic:
        """Return the averages, which include the traffic since the last sample."""
        return RecentTraffic([*self._intervals, self._interval_until(self._read())], now_ms)

    def _read(self) -> dict[TopicCounters, _Counts]:
        return {
            topic_traffic: (
                topic_traffic.records_in,
                topic_traffic.bytes_in,
                topic_traffic.bytes_out,
            )
            for topic_traffic in self._topics.values()
        }

    def _interval_until(self, counts: Mapping[TopicCounters, _Counts]) -> _Interval:
        topics = {
            topic: (now[0] - before[0], now[1] - before[1], now[2] - before[2])
            for topic, now in counts.items()
            if now != (before := self._sampled.get(topic, _NOTHING))
        }
        internal = [self._topics.get(name) for name in INTERNAL_TOPICS]
        total = _sum(added for topic, added in topics.items() if topic not in internal)
        return _Interval(self._sampled_ms, topics, total)


def until_next_sample_ms(wall_ms: int) -> int:
    """Return the delay after which all brokers take their next sample. A timer that fires slightly
    early or late neither repeats nor skips a sample."""
    return _nearest_sample_ms(wall_ms) + _SAMPLE_MS - wall_ms


def _nearest_sample_ms(wall_ms: int) -> int:
    return (wall_ms + _SAMPLE_MS // 2) // _SAMPLE_MS * _SAMPLE_MS


def _sum(counts: Iterable[_Counts]) -> _Counts:
    records_in, bytes_in, bytes_out = map(sum, zip(_NOTHING, *counts, strict=True))
    return records_in, bytes_in, bytes_out


def _rates(counts: _Counts, duration_ms: int) -> pb.Traffic:
    seconds = max(duration_ms, _DURATION_MS_MIN) / 1000
    records_in, bytes_in, bytes_out = counts
    return pb.Traffic(
        records_in_per_s=records_in / seconds,
        bytes_in_per_s=bytes_in / seconds,
        bytes_out_per_s=bytes_out / seconds,
    )
