"""``millstream queue dead-letters`` and ``retry``."""

import shlex
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from typing import TYPE_CHECKING, Annotated, Any

import typer

from millstream.shared.units.formats import format_timestamp
from millstream.shared.wording import counted, did_you_mean, shortened
from millstream_server.cli.admin.record_decoder import RecordDecoder
from millstream_server.cli.commands.queues.arguments import QUEUE, SOURCE_TOPIC
from millstream_server.cli.invocation.failures import CommandError
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.output import Column, Table
from millstream_server.cli.records.decoded_output import table_cell

if TYPE_CHECKING:
    from millstream import DeadLetter, QueueInfo

_LETTER_COLUMNS = (
    Column("time", "time", wraps=False),
    Column("original", "original"),
    Column("attempts", "attempts", right=True),
    Column("error", "error"),
    Column("value", "value"),
    Column("key", "key", wide=True),
    Column("dead letter", "place", wide=True),
)
_RETRY_COLUMNS = (Column("topic", "topic"), Column("dead letters", "count", right=True))
_ERROR_CHARACTERS_MAX = 200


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

    The table decodes data with a schema, and shortens errors, keys and values. `--format json` does
    neither, and also has the headers. To read binary values, use `millstream consume` on the
    dead-letter topic.
    """
    with invocation.admin() as admin, _with_advice(group, topic):
        queue = admin.describe_queue(group)
        _warn_of_missing_topics(invocation, queue, topic)
        limit = number + 1 if number else None
        letters = admin.list_dead_letters(
            group, source_topic=topic, limit=limit, config=invocation.settings
        )
    if not letters:
        _check_topic(queue, topic)
    output, shown = invocation.output, letters[: number or None]
    with RecordDecoder(invocation.admin, output.warn) as decoder:
        rows = [_row(letter, decoder) for letter in shown] if output.prints_tables else []
    documents = [_document(letter) for letter in shown]
    output.show(documents, Table(_LETTER_COLUMNS, rows, empty="No dead letters."))
    if len(letters) > len(shown):
        output.note("there are more dead letters: -n 0 shows all")


def _warn_of_missing_topics(invocation: Invocation, queue: "QueueInfo", source: str | None) -> None:
    """Name the topics of a queue whose dead-letter topics cannot be read."""
    # A topic that the user may not see has a count, but no partitions.
    visible = {one.topic for one in queue.dead_letter_backlogs if one.next_offsets}
    for topic, name in queue.dead_letter_topics.items():
        if name not in visible and source in (None, topic):
            invocation.output.warn(
                f"warning: the dead-letter topic of {topic} does not exist, or you may not see it"
            )


@contextmanager
def _with_advice(group: str, topic: str | None) -> Iterator[None]:
    """Turn a DeadLetterError into a CommandError that names the next step."""
    from millstream import DeadLetterError

    try:
        yield
    except DeadLetterError as error:
        advice = ""
        if "offset" in error.details:
            selected = [group, "--topic", topic] if topic else [group]
            skip = f"millstream queue retry {shlex.join(selected)} --discard -n 1"
            advice = f"; fix this and run the command again, or skip the letter with `{skip}`"
        elif "partition" in error.details:
            advice = "; `millstream health` shows what is down; try again, or raise --timeout"
        raise CommandError(error.message + advice) from None


def _check_topic(queue: "QueueInfo", topic: str | None) -> None:
    """Reject a mistyped topic. Call this only if it has no dead letters, which outlive a topic."""
    if sources := [source for source, name in queue.dead_letter_topics.items() if name == topic]:
        raise CommandError(
            f"{topic} is a dead-letter topic, but --topic takes the topic that the letters came "
            f"from, such as {sources[0]}"
        )
    if topic is not None and topic not in queue.topics:
        advice = did_you_mean(topic, queue.topics, similarity=0.4)
        raise CommandError(f"the queue {queue.group_id} does not read the topic {topic!r}{advice}")


def _document(letter: "DeadLetter") -> dict[str, Any]:
    def text(data: bytes | None) -> str | None:
        return None if data is None else data.decode(errors="backslashreplace")

    record = letter.record
    return {
        "topic": record.topic,
        "partition": record.partition,
        "offset": record.offset,
        "timestampMs": record.timestamp_ms,
        "originalTopic": letter.source_topic,
        "originalPartition": letter.source_partition,
        "originalOffset": letter.source_offset,
        "attempts": letter.attempts,
        "error": letter.error,
        "key": text(record.key),
        "value": text(record.value),
        "headers": [{"name": name, "value": text(value)} for name, value in letter.headers],
    }


def _row(letter: "DeadLetter", decoder: RecordDecoder) -> dict[str, Any]:
    record, error = letter.record, shortened(letter.error, _ERROR_CHARACTERS_MAX)
    decoded_key, decoded_value = decoder.record(record.key, record.value, letter.headers)
    return {
        "time": format_timestamp(record.timestamp_ms)[:19] + "Z",
        "original": f"{letter.source_topic}:{letter.source_partition}@{letter.source_offset}",
        "attempts": letter.attempts,
        "error": error,
        "value": table_cell(record.value, decoded_value) or "",
        "key": table_cell(record.key, decoded_key),
        "place": f"{record.topic}:{record.partition}@{record.offset}",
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
    with invocation.admin() as admin, _with_advice(group, topic):
        queue = admin.describe_queue(group)
        _warn_of_missing_topics(invocation, queue, topic)
        take = partial(
            admin.retry_dead_letters,
            group,
            source_topic=topic,
            limit=number,
            config=invocation.settings,
        )
        total = min(number or queue.dead_letters_waiting, queue.dead_letters_waiting)
        # The queue does not count the dead letters of one topic.
        if topic is not None and not (total := sum(take(validate_only=True).values())):
            _check_topic(queue, topic)
        if total and not invocation.dry_run:
            subject = f"{counted(total, 'dead letter')} of {group}"
            subject += f" from {topic}" if topic else ""
            invocation.confirm(f"Discard {subject}?" if discard else f"Send {subject} again?")
        with invocation.output.progress("dead letters", total) as progress:
            counts = take(
                discard=discard, validate_only=invocation.dry_run, on_progress=progress.advance
            )
    rows = [{"topic": topic, "count": count} for topic, count in counts.items()]
    invocation.output.show(rows, Table(_RETRY_COLUMNS, rows, empty="No dead letters."))
    if rows:
        done, planned = ("discarded", "would discard") if discard else ("sent", "would send")
        letters = counted(sum(counts.values()), "dead letter")
        summary = f"{planned if invocation.dry_run else done} {letters}"
        invocation.output.note(summary if discard else f"{summary} again")
