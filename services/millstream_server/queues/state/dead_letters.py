"""Counts the waiting dead letters of a queue, and remembers how far they were sent again.

Several topics may share a dead-letter topic. If only the dead letters of one *source* are sent
again, that progress is kept separately, until the progress of all sources reaches it.
"""

from collections.abc import Callable, Container, Iterable, Mapping, Sequence

from millstream.v1 import queue_service_pb2 as public_pb
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import queue_record_pb2 as pb

# In the stored name of a source's progress. No topic has it in its name.
_SEPARATOR = "/"
# The progress of all sources is stored in the group's record.
_SOURCES_MAX = 1_000


class DeadLetterBacklogs:
    """The dead letters of one queue, by the name of their topic. Several queues may share a topic,
    so its offsets alone do not give their number."""

    def __init__(
        self, stored: Mapping[str, pb.DeadLetterBacklogValue], on_change: Callable[[], None]
    ) -> None:
        self.values: dict[str, pb.DeadLetterBacklogValue] = {}
        # By dead-letter topic and source. Only the sources that are ahead of ``values``.
        self._sources: dict[str, dict[str, pb.DeadLetterBacklogValue]] = {}
        for name, value in stored.items():
            topic, _, source = name.partition(_SEPARATOR)
            if source:
                self._sources.setdefault(topic, {})[source] = value
            else:
                self.values[topic] = value
        self._on_change = on_change

    def stored(self) -> dict[str, pb.DeadLetterBacklogValue]:
        """Return the stored form."""
        return self.values | {
            f"{topic}{_SEPARATOR}{source}": value
            for topic, sources in self._sources.items()
            for source, value in sources.items()
        }

    def of(self, topic: str, topic_id: bytes) -> pb.DeadLetterBacklogValue:
        """Return a copy of a backlog, without the offsets of a former topic with this name."""
        return _copy(self.values.get(topic), topic_id)

    def sources_of(self, topic: str, topic_id: bytes) -> dict[str, Mapping[int, int]]:
        """Return the offsets of the sources that are ahead in some partitions, by partition."""
        sources = sorted(self._sources.get(topic, {}).items())
        return {name: one.next_offsets for name, one in sources if one.topic_id == topic_id}

    def note_written(self, topic: str, count: int) -> None:
        """Count new dead letters."""
        self.values.setdefault(topic, pb.DeadLetterBacklogValue()).waiting += count
        self._on_change()

    def check_retried(self, reports: Iterable[public_pb.RetriedDeadLetters]) -> None:
        """Raise ServiceError unless the progress of these sources can be stored."""
        known = {(topic, name) for topic, sources in self._sources.items() for name in sources}
        reported = {(one.topic, one.source_topic) for one in reports if one.source_topic}
        if len(known | reported) > _SOURCES_MAX:
            raise ServiceError(
                Reason.INVALID_REQUEST,
                f"retried: the queue cannot keep separate progress for more than {_SOURCES_MAX} "
                "topics: retry or discard the dead letters of all topics once",
            )

    def note_retried(self, retried: public_pb.RetriedDeadLetters, topic_id: bytes) -> None:
        """Advance in one partition. A duplicate report changes nothing."""
        topic, source, number = retried.topic, retried.source_topic, retried.partition
        value = self.of(topic, topic_id)
        moved = _copy(self._sources.get(topic, {}).get(source), topic_id) if source else value
        offset = retried.source_next_offset if source else retried.next_offset
        if offset > max(one.next_offsets.get(number, 0) for one in (value, moved)):
            moved.next_offsets[number] = offset
            if source:
                self._sources.setdefault(topic, {})[source] = moved
            value.waiting -= min(value.waiting, retried.count)
            self._store(topic, value)

    def note_logs(
        self, topic: str, before: pb.DeadLetterBacklogValue, logs: Sequence[range]
    ) -> None:
        """Stop counting the dead letters that were deleted. ``logs`` has the offsets in each
        partition of the topic, and was looked up after ``before`` was taken."""
        value = self.of(topic, before.topic_id)
        if value != before:
            return
        remaining, was_truncated = 0, False
        for number, log in enumerate(logs):
            for progress in (value, *self._sources.get(topic, {}).values()):
                if progress.next_offsets.get(number, 0) > log.stop:
                    progress.next_offsets[number] = log.stop
                    was_truncated = True
            remaining += log.stop - max(log.start, value.next_offsets.get(number, 0))
        value.waiting = min(value.waiting, remaining)
        if was_truncated or value != before:
            self._store(topic, value)

    def keep_only(self, topics: Container[str]) -> None:
        """Forget the dead letters in all other topics."""
        for topic in [topic for topic in self.values if topic not in topics]:
            del self.values[topic]
            self._sources.pop(topic, None)
            self._on_change()

    def _store(self, topic: str, value: pb.DeadLetterBacklogValue) -> None:
        self.values[topic] = value
        if sources := self._sources.pop(topic, None):
            self._sources[topic] = {
                name: one for name, one in sources.items() if _is_ahead(one, value)
            }
        self._on_change()


def _copy(known: pb.DeadLetterBacklogValue | None, topic_id: bytes) -> pb.DeadLetterBacklogValue:
    if known is None:
        return pb.DeadLetterBacklogValue(topic_id=topic_id)
    offsets = known.next_offsets if known.topic_id == topic_id else None
    return pb.DeadLetterBacklogValue(waiting=known.waiting, topic_id=topic_id, next_offsets=offsets)


def _is_ahead(source: pb.DeadLetterBacklogValue, common: pb.DeadLetterBacklogValue) -> bool:
    return source.topic_id == common.topic_id and any(
        offset > common.next_offsets.get(number, 0)
        for number, offset in source.next_offsets.items()
    )
