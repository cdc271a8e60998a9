"""``millstream queue dead-letters`` and ``retry``."""

import shlex
from collections import Counter
from contextlib import closing
from difflib import get_close_matches
from typing import TYPE_CHECKING, Annotated, Any

import typer

from millstream.record import queue_headers
from millstream_server.cli.commands.queues.arguments import QUEUE, SOURCE_TOPIC
from millstream_server.cli.commands.queues.dead_letter_reader import (
    read_waiting,
    warn_of_missing_topics,
)
from millstream_server.cli.commands.queues.dead_letter_selection import Letter, Portion
from millstream_server.cli.commands.records.produce import RECORD_BYTES_MAX
from millstream_server.cli.invocation.failures import CommandError
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.output import Column, Table
from millstream_server.runtime.text.quantities import counted
from millstream_server.runtime.text.time_formats import format_timestamp

if TYPE_CHECKING:
    from millstream import Admin, Producer, QueueInfo

_LETTER_COLUMNS = (
    Column("time", "time", wraps=False),
    Column("original", "original"),
    Column("attempts", "attempts", right=True),
    Column("error", "shortError"),
    Column("value", "shortValue"),
    Column("key", "key", wide=True),
    Column("dead letter", "place", wide=True),
)
_RETRY_COLUMNS = (Column("topic", "topic"), Column("dead letters", "count", right=True))
_ERROR_CHARACTERS_MAX = 200
_VALUE_CHARACTERS_MAX = 60


def show(
    invocation: Invocation,
    group: QUEUE,
    number: Annotated[
        int,
        typer.Option(
            "-n", "--num", metavar="N", help="Show at most N dead letters, or all for 0.", min=0
        ),
    ] = 20,
    topic: SOURCE_TOPIC = None,
) -> None:
    """Show the waiting dead letters of a queue with their errors.

    The table shortens errors and values, and `--format json` does not. It also has the headers.
    To read binary values, use `millstream consume` on the dead-letter topic.
    """
    with invocation.admin() as admin:
        queue = admin.describe_queue(group)
        warn_of_missing_topics(invocation, queue, topic)
        portions = read_waiting(invocation, admin, queue, topic, number + 1 if number else None)
        letters = [letter for portion in portions for letter in portion.letters]
    if not letters:
        _check_topic(queue, topic)
    documents = [_document(letter) for letter in letters[: number or None]]
    rows = list(map(_row, documents))
    invocation.output.show(documents, Table(_LETTER_COLUMNS, rows, empty="No dead letters."))
    if len(letters) > len(documents):
        invocation.output.note("there are more dead letters: -n 0 shows all")


def _check_topic(queue: "QueueInfo", topic: str | None) -> None:
    """Reject a mistyped topic. Call this only if it has no dead letters, which outlive a topic."""
    if sources := [source for source, name in queue.dead_letter_topics.items() if name == topic]:
        raise CommandError(
            f"{topic} is a dead-letter topic, but --topic takes the topic that the letters came "
            f"from, such as {sources[0]}"
        )
    if topic is not None and topic not in queue.topics:
        nearest = get_close_matches(topic, queue.topics, n=1, cutoff=0.4)
        advice = f"; did you mean {nearest[0]}?" if nearest else ""
        raise CommandError(f"the queue {queue.group_id} does not read the topic {topic!r}{advice}")


def _document(letter: Letter) -> dict[str, Any]:
    def text(data: bytes | None) -> str | None:
        return None if data is None else data.decode(errors="backslashreplace")

    def number(name: str) -> int | None:
        value = letter.header(name)
        return int(value) if value.isdecimal() else None

    record = letter.record
    return {
        "topic": record.topic,
        "partition": record.partition,
        "offset": record.offset,
        "timestampMs": record.timestamp_ms,
        "originalTopic": letter.header(queue_headers.TOPIC),
        "originalPartition": number(queue_headers.PARTITION),
        "originalOffset": number(queue_headers.OFFSET),
        "attempts": number(queue_headers.ATTEMPTS),
        "error": letter.header(queue_headers.ERROR),
        "key": text(record.key),
        "value": text(record.value),
        "headers": [
            {"name": name, "value": text(value)}
            for name, value in record.headers
            if name not in queue_headers.QUEUE_HEADERS
        ],
    }


def _row(found: dict[str, Any]) -> dict[str, Any]:
    def short(text: str, limit: int) -> str:
        return text if len(text) <= limit else text[: limit - 1] + "…"

    return {
        **found,
        "time": format_timestamp(found["timestampMs"])[:19] + "Z",
        "original": "{originalTopic}:{originalPartition}@{originalOffset}".format_map(found),
        "place": "{topic}:{partition}@{offset}".format_map(found),
        "shortError": short(found["error"], _ERROR_CHARACTERS_MAX),
        "shortValue": short(found["value"] or "", _VALUE_CHARACTERS_MAX),
    }


def retry(
    invocation: Invocation,
    group: QUEUE,
    number: Annotated[
        int | None,
        typer.Option(
            "-n",
            "--num",
            metavar="N",
            help="Take only the first N dead letters that `millstream queue dead-letters` shows.",
            min=1,
        ),
    ] = None,
    discard: Annotated[
        bool,
        typer.Option(
            "--discard",
            help="Send nothing, and only stop counting the dead letters as waiting. They stay in "
            "their topic, but no later run sends them.",
        ),
    ] = False,
    topic: SOURCE_TOPIC = None,
) -> None:
    """Send the waiting dead letters of a queue to their original topics again.

    Each gets a new set of attempts, and other queues on the topic skip it, but consumer groups read
    it again. The queue stores the progress, so the next run sends only newer dead letters. An
    interrupted run loses none, but the next run may send some of them a second time.
    """
    counts: Counter[str] = Counter()
    config = {"acks": "all", "max.request.size": RECORD_BYTES_MAX}
    with invocation.admin() as admin, invocation.producer(config) as producer:
        queue = admin.describe_queue(group)
        warn_of_missing_topics(invocation, queue, topic)
        total = _count(invocation, admin, queue, topic, number)
        if total and not invocation.dry_run:
            subject = f"{counted(total, 'dead letter')} of {group}"
            subject += f" from {topic}" if topic else ""
            invocation.confirm(f"Discard {subject}?" if discard else f"Send {subject} again?")
        with (
            closing(read_waiting(invocation, admin, queue, topic, number)) as portions,
            invocation.output.progress("dead letters", total) as progress,
        ):
            for portion in portions:
                place, letters, next_offset, source = portion
                if not invocation.dry_run:
                    if not discard:
                        _send(admin, producer, queue, topic, portion)
                    admin.mark_dead_letters_retried(
                        group, place, next_offset, len(letters), source_topic=source
                    )
                counts.update(letter.header(queue_headers.TOPIC) for letter in letters)
                progress.advance(len(letters))
    rows = [{"topic": topic, "count": count} for topic, count in sorted(counts.items())]
    invocation.output.show(rows, Table(_RETRY_COLUMNS, rows, empty="No dead letters."))
    if rows:
        done, planned = ("discarded", "would discard") if discard else ("sent", "would send")
        summary = (
            f"{planned if invocation.dry_run else done} {counted(counts.total(), 'dead letter')}"
        )
        invocation.output.note(summary if discard else f"{summary} again")


def _count(
    invocation: Invocation,
    admin: "Admin",
    queue: "QueueInfo",
    topic: str | None,
    count_max: int | None,
) -> int:
    """Return how many dead letters a retry takes. The queue does not count those of one topic."""
    if topic is None:
        return min(count_max or queue.dead_letters_waiting, queue.dead_letters_waiting)
    portions = read_waiting(invocation, admin, queue, topic, count_max)
    if not (count := sum(len(portion.letters) for portion in portions)):
        _check_topic(queue, topic)
    return count


def _send(
    admin: "Admin", producer: "Producer", queue: "QueueInfo", topic: str | None, portion: Portion
) -> None:
    """Send a portion. If a letter fails, store the progress up to it, and raise CommandError."""
    place, letters, _, source = portion
    # This changes nothing, but fails before any letter is sent if the user may not store progress.
    admin.mark_dead_letters_retried(queue.group_id, place, 0, 0, source_topic=source)
    if (failure := _first_failure(producer, queue, letters)) is None:
        return
    index, reason = failure
    offset = letters[index].record.offset
    admin.mark_dead_letters_retried(queue.group_id, place, offset, index, source_topic=source)
    selected = [queue.group_id, "--topic", topic] if topic else [queue.group_id]
    skip = f"millstream queue retry {shlex.join(selected)} --discard -n 1"
    raise CommandError(
        f"stopped at the dead letter {place.topic}:{place.partition}@{offset}, because {reason}; "
        f"fix this and run the command again, or skip the letter with `{skip}`"
    )


def _first_failure(
    producer: "Producer", queue: "QueueInfo", letters: list[Letter]
) -> tuple[int, str] | None:
    """Send copies and wait for them. Returns the index of the first that failed, and the reason."""
    from millstream import MillstreamError

    receipts, failure = [], None
    for index, letter in enumerate(letters):
        record, topic = letter.record, letter.header(queue_headers.TOPIC)
        # A writer of the dead-letter topic must not direct this user's writes to another topic.
        if topic not in queue.topics:
            failure = index, f"the queue does not read its topic {topic!r}"
            break
        headers = [pair for pair in record.headers if pair[0] not in queue_headers.QUEUE_HEADERS]
        headers.append((queue_headers.ONLY_GROUP, queue.group_id.encode()))
        try:
            receipts.append(producer.send(topic, record.value, record.key, headers))
        except MillstreamError as error:
            failure = index, error.message
            break
    producer.flush()
    for index, receipt in enumerate(receipts):
        try:
            receipt.result()
        except MillstreamError as error:
            return index, error.message
    return failure
