"""Reads the dead letters of a queue that were not sent again yet."""

from collections.abc import Generator, Iterator
from time import monotonic
from typing import TYPE_CHECKING

from millstream_server.cli.admin.gateway import COMMITTED
from millstream_server.cli.commands.queues.dead_letter_selection import Portion, Selection
from millstream_server.cli.invocation.failures import CommandError
from millstream_server.cli.invocation.invocation import Invocation

if TYPE_CHECKING:
    from millstream import Admin, Consumer, ConsumerRecord, QueueInfo, TopicPartition

_POLL_MS = 250
_PORTION_RECORDS_MAX = 500


def read_waiting(
    invocation: Invocation,
    admin: "Admin",
    queue: "QueueInfo",
    source: str | None,
    count_max: int | None,
) -> Generator[Portion, None, None]:
    """Yield the dead letters that exist now, one partition after the other, and none that are
    written later. ``source`` selects those of one topic. Raises CommandError or MillstreamError if
    a partition cannot be read."""
    if queue.dead_letters_waiting and not any(_visible(queue).values()):
        raise CommandError(
            f"cannot read the dead letters of {queue.group_id}: this needs READ on their topic"
        )
    backlogs = {one.topic: one for one in queue.dead_letter_backlogs}
    left = count_max
    config = {"auto.offset.reset": "earliest", "isolation.level": COMMITTED}
    with invocation.without_commits().consumer(config) as consumer:
        for place, offsets in _unread_offsets(admin, queue).items():
            selection = Selection(queue.group_id, backlogs[place.topic], place, source)
            for records, next_offset in _read(consumer, place, offsets, invocation.timeout_s):
                for portion in selection.portions(records, next_offset):
                    if left is not None:
                        if len(portion.letters) >= left:
                            yield portion.first(left)
                            return
                        left -= len(portion.letters)
                    yield portion


def warn_of_missing_topics(invocation: Invocation, queue: "QueueInfo", source: str | None) -> None:
    """Name the topics of a queue whose dead-letter topics cannot be read."""
    visible = _visible(queue)
    for topic, name in queue.dead_letter_topics.items():
        if name not in visible and source in (None, topic):
            invocation.output.warn(
                f"warning: the dead-letter topic of {topic} does not exist, or you may not see it"
            )


def _visible(queue: "QueueInfo") -> dict[str, int]:
    # A topic that the user may not see has a count, but no partitions.
    return {one.topic: one.waiting for one in queue.dead_letter_backlogs if one.next_offsets}


def _read(
    consumer: "Consumer", place: "TopicPartition", offsets: range, timeout_s: float
) -> Iterator[tuple[list["ConsumerRecord"], int]]:
    """Yield records with the offset that follows them."""
    consumer.assign([place])
    consumer.seek(place, offsets.start)
    position, moved_s = offsets.start, monotonic()
    while position < offsets.stop:
        found = consumer.getmany(timeout_ms=_POLL_MS, max_records=_PORTION_RECORDS_MAX)
        # The position also passes transaction markers and removed records.
        if (reached := min(consumer.position(place), offsets.stop)) > position:
            yield [record for record in found.get(place, ()) if record.offset < reached], reached
            position, moved_s = reached, monotonic()
        elif monotonic() - moved_s > timeout_s:
            raise CommandError(
                f"cannot read the dead letters in {place.topic}:{place.partition}; "
                "`millstream health` shows what is down; try again, or raise --timeout"
            )


def _unread_offsets(admin: "Admin", queue: "QueueInfo") -> dict["TopicPartition", range]:
    from millstream import OffsetSpec, TopicPartition

    retried = {
        TopicPartition(backlog.topic, number): offset
        for backlog in queue.dead_letter_backlogs
        for number, offset in enumerate(backlog.next_offsets)
    }
    starts, ends = (
        admin.list_offsets(dict.fromkeys(retried, spec), isolation_level=COMMITTED)
        for spec in (OffsetSpec.earliest(), OffsetSpec.latest())
    )
    offsets = {
        place: range(max(offset, starts[place].offset or 0), ends[place].offset or 0)
        for place, offset in retried.items()
    }
    return {place: unread for place, unread in offsets.items() if unread}
