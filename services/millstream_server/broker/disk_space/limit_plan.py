"""Decides which records to evict or delete when a broker's logs exceed its disk limit. No I/O."""

from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from heapq import heapify, heappop, heappush, merge
from itertools import repeat

from millstream_server.storage.model.log_key import LogKey
from millstream_server.storage.model.retention import LogPart

# If other topics fill the limit, deleting every log line would not help. The log topics therefore
# keep a tenth of it.
_KEPT_PARTS = 10
# Deleting a part of a segment copies the rest, so records are deleted in steps of about 5%.
_STEPS = 20


def limit_bytes(bytes_max: int | None, percent_max: int | None, total_bytes: int) -> int | None:
    """Return the lower of the two limits, or None. ``total_bytes`` is 0 while it is unknown."""
    of_disk = total_bytes * percent_max // 100 if percent_max and total_bytes else None
    return min((limit for limit in (bytes_max, of_disk) if limit is not None), default=None)


def step_bytes(limit: int) -> int:
    """Return how much is deleted from a log at once."""
    return max(1, limit // _STEPS)


def deletable_bytes(log_topic_bytes: int, limit: int) -> int:
    """Return the most that may be deleted from log topics of this total size."""
    return max(0, log_topic_bytes - limit // _KEPT_PARTS)


def divide_excess(
    sizes: Mapping[bytes, int], span_topic_ids: Container[bytes], excess_bytes: int
) -> list[tuple[dict[bytes, int], int]]:
    """Return the sizes of the topics of spans, then those of the other topics, each with the bytes
    that they must free. Logs are deleted only as far as deleting all spans is not enough."""
    spans = {topic_id: size for topic_id, size in sizes.items() if topic_id in span_topic_ids}
    logs = {topic_id: size for topic_id, size in sizes.items() if topic_id not in spans}
    return [(spans, excess_bytes), (logs, excess_bytes - sum(spans.values()))]


def largest_topics(sizes: Mapping[bytes, int], excess_bytes: int) -> dict[bytes, int]:
    """Return the sizes of the topics that must shrink to a common size to free ``excess_bytes``."""
    largest: dict[bytes, int] = {}
    total = 0
    for topic_id, size in sorted(sizes.items(), key=lambda entry: -entry[1]):
        if total - len(largest) * size >= excess_bytes:
            break
        largest[topic_id] = size
        total += size
    return largest


def plan_evictions(
    parts: Mapping[LogKey, Sequence[LogPart]], excess_bytes: int
) -> dict[LogKey, int]:
    """Return the local log start offsets that free ``excess_bytes``. The oldest parts of all logs
    go first, because they are read least."""
    starts: dict[LogKey, int] = {}
    for key, part in _oldest_first(parts, parts):
        if excess_bytes <= 0:
            break
        starts[key] = part.end_offset
        excess_bytes -= part.size_bytes
    return starts


def _oldest_first(
    parts: Mapping[LogKey, Sequence[LogPart]], keys: Iterable[LogKey]
) -> Iterator[tuple[LogKey, LogPart]]:
    keyed = (zip(repeat(key), parts[key]) for key in keys)
    return merge(*keyed, key=lambda entry: entry[1].append_ms)


def plan_deletions(
    sizes: Mapping[bytes, int], parts: Mapping[LogKey, Sequence[LogPart]], excess_bytes: int
) -> dict[LogKey, int]:
    """Return the log start offsets that free ``excess_bytes``. Each step takes the oldest part of
    the topic that is then the largest."""
    keys: dict[bytes, list[LogKey]] = {topic_id: [] for topic_id in sizes}
    for key in parts:
        keys[key.topic_id].append(key)
    oldest_first = {topic_id: _oldest_first(parts, own) for topic_id, own in keys.items()}
    largest = [(-size, topic_id) for topic_id, size in sizes.items()]
    heapify(largest)
    starts: dict[LogKey, int] = {}
    while largest and excess_bytes > 0:
        negative_size, topic_id = heappop(largest)
        found = next(oldest_first[topic_id], None)
        if found is None:  # Its other records are not committed yet. Smaller topics are spared.
            break
        key, part = found
        starts[key] = part.end_offset
        excess_bytes -= part.size_bytes
        heappush(largest, (negative_size + part.size_bytes, topic_id))
    return starts
