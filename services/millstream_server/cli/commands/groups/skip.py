"""``millstream group skip``: moves a consumer group past a record that it cannot process."""

from typing import TYPE_CHECKING, Annotated, Any

import typer

from millstream.shared.units.formats import format_timestamp
from millstream.shared.wording import counted
from millstream_server.cli.admin.documents import document
from millstream_server.cli.commands.groups.one_partition import (
    IF_COMMITTED,
    no_such_group,
    note_preview,
    note_result,
    offset_text,
    parse_if_committed,
)
from millstream_server.cli.commands.groups.reset_plan import only_partition, parse_topic_choice
from millstream_server.cli.invocation.failures import CommandError, UsageError, exit_code_of
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.names import complete_group
from millstream_server.cli.invocation.output import Column, Table
from millstream_server.cli.records.decoded_output import table_cell

if TYPE_CHECKING:
    from millstream import Admin, SkippedRecord, SkipPreview, SkipResult, TopicPartition

_OFFSET = Column("offset", "offset", right=True)
_COLUMNS = (
    _OFFSET,
    Column("time", "time", wraps=False),
    Column("key", "key"),
    Column("value", "value"),
    Column("value bytes", "valueSize", right=True, wide=True),
)


def skip(
    invocation: Invocation,
    group: Annotated[
        str,
        typer.Argument(
            metavar="GROUP", help="The ID of the consumer group.", autocompletion=complete_group
        ),
    ],
    topic: Annotated[
        str,
        typer.Option("-t", "--topic", metavar="TOPIC:N", help="The partition, such as `orders:0`."),
    ],
    offset: Annotated[
        int | None,
        typer.Option(
            "-o",
            "--offset",
            metavar="OFFSET",
            help="The record to skip. A preview defaults to the first uncommitted record.",
            min=0,
        ),
    ] = None,
    dead_letters: Annotated[
        bool,
        typer.Option(
            "--dead-letters", help="First copy the records to `TOPIC.failed`, as dead letters."
        ),
    ] = False,
    dead_letter_topic: Annotated[
        str | None,
        typer.Option("--dead-letter-topic", metavar="TOPIC", help="Copy them to this topic."),
    ] = None,
    number: Annotated[
        int,
        typer.Option(
            "-n",
            "--num",
            metavar="N",
            help="List at most N of the records before the skipped one, or all for 0.",
            min=0,
        ),
    ] = 100,
    if_committed: IF_COMMITTED = "",
    execute: Annotated[bool, typer.Option("--execute", help="Skip the record.")] = False,
) -> None:
    """Move a group past a record that it cannot process, even while it has members.

    The group also passes over the uncommitted records before that record. Without `--execute`, the
    command only lists the records, and prints the command that skips exactly these. For example:

        millstream group skip billing -t orders:0 --offset 42 --dead-letters
    """
    from millstream.record.dead_letters import default_dead_letter_topic

    partition, expected = _partition(topic), parse_if_committed(if_committed)
    if dead_letters and dead_letter_topic is None:
        dead_letter_topic = default_dead_letter_topic(partition.topic)
    is_preview = not execute or invocation.dry_run
    if execute and offset is None:
        raise UsageError("--execute needs the record's --offset; run the command without it first")
    with invocation.admin() as admin:
        if expected is not None and not (is_preview and expected == "any"):
            _check_group_exists(invocation, admin, group)
        if is_preview or expected == "any":
            preview = admin.preview_skip(
                group, partition, offset, dead_letter_topic=dead_letter_topic, limit=number or None
            )
            if is_preview:
                _check_committed(preview, expected)
                _show_preview(invocation, group, preview, dead_letter_topic)
                return
            expected = preview.reset.committed_offset
            if invocation.output.prints_tables:
                _list_records(invocation, preview)
        assert offset is not None
        with invocation.output.progress("dead letters", None) as progress:
            result = admin.skip_record(
                group,
                partition,
                offset,
                if_committed=expected,
                dead_letter_topic=dead_letter_topic,
                on_progress=progress.advance,
            )
        _show_result(invocation, group, result, dead_letter_topic)
        if result.reset.was_done_before and dead_letter_topic is not None:
            letter = _earlier_copy(admin, group, partition, offset, dead_letter_topic)
            invocation.output.note(f"The record's dead letter is {letter}.")


def _partition(text: str) -> "TopicPartition":
    from millstream import TopicPartition

    try:
        found = only_partition([parse_topic_choice(text)])
    except ValueError:
        found = None
    if found is None:
        raise UsageError(f"--topic takes one partition, such as orders:0, not {text!r}")
    return TopicPartition(*found)


def _check_group_exists(invocation: Invocation, admin: "Admin", group: str) -> None:
    """A group that crashes before its first commit exists only while it has a member, so
    `--if-committed none` may still create one."""
    from millstream import UnknownGroupError

    try:
        admin.describe_groups([group])
    except UnknownGroupError as error:
        raise CommandError(
            f"{no_such_group(invocation, group)}\nIf its consumer has never committed and is not "
            "running now, pass `--if-committed none`.",
            exit_code_of(error),
        ) from error


def _earlier_copy(
    admin: "Admin", group: str, partition: "TopicPartition", offset: int, dead_letter_topic: str
) -> str:
    """Return the place of a skipped record's dead letter. Raises CommandError, because the earlier
    skip may have made none."""
    topic, number = partition
    found = admin.describe_record(topic, number, offset)
    for reader in found.readers.visible:
        letter = reader.dead_letter
        if reader.group_id == group and letter and letter.topic == dead_letter_topic:
            return f"{letter.topic}:{letter.partition}@{letter.offset}"
    problem = (
        f"nothing was copied, because {group} has already passed the record, and no dead letter "
        f"of it was found in {dead_letter_topic}. A skip copies records only while it moves the "
        f"group. See the original with `millstream record show {topic} -p {number} -o {offset}`."
    )
    raise CommandError(" ".join((problem, *found.warnings)))


def _check_committed(preview: "SkipPreview", expected: int | str | None) -> None:
    committed = preview.reset.committed_offset
    if expected not in ("any", committed):
        raise CommandError(f"--if-committed: the committed offset is {offset_text(committed)}")


def _show_preview(
    invocation: Invocation, group: str, preview: "SkipPreview", dead_letter_topic: str | None
) -> None:
    output, reset = invocation.output, preview.reset
    _list_records(invocation, preview)
    if preview.problems:
        raise CommandError(f"the skip would fail: {'; '.join(preview.problems)}")
    records = counted(len(preview.earlier_records) + 1, "record")
    if preview.first_unlisted_offset is not None:
        records = f"more than {records}"
    output.note(
        f"{group} would pass over {records}, and continue at offset {reset.offset} of "
        f"{reset.topic}:{reset.partition}."
    )
    if reset.committed_offset is None:
        output.note("It has committed nothing there, so the list begins at the start of the log.")
    options = ["--offset", str(preview.record.offset)]
    if dead_letter_topic is None:
        output.note("To keep copies, add --dead-letters.")
    else:
        output.note(f"Copies would go to {dead_letter_topic}.")
        options += ["--dead-letter-topic", dead_letter_topic]
    note_preview(invocation, "skip", group, reset, options)


def _list_records(invocation: Invocation, preview: "SkipPreview") -> None:
    rows = [_row(record) for record in (*preview.earlier_records, preview.record)]
    columns = (_OFFSET,) if preview.is_content_hidden else _COLUMNS
    invocation.output.show(document(preview), Table(columns, rows))
    if preview.is_content_hidden:
        invocation.output.warn(
            f"Only offsets are listed, because you may not read {preview.reset.topic}."
        )
    if (first := preview.first_unlisted_offset) is not None:
        invocation.output.warn(
            f"The list omits the records from offset {first} to {preview.record.offset - 1}, which "
            "are passed over too: -n 0 lists all."
        )


def _row(record: "SkippedRecord") -> dict[str, Any]:
    timestamp_ms = record.timestamp_ms
    return {
        "offset": record.offset,
        "time": None if timestamp_ms is None else format_timestamp(timestamp_ms)[:19] + "Z",
        "key": table_cell(record.key, record.decoded_key),
        "value": table_cell(record.value, record.decoded_value),
        "valueSize": record.value_size,
    }


def _show_result(
    invocation: Invocation, group: str, result: "SkipResult", dead_letter_topic: str | None
) -> None:
    reset = result.reset
    invocation.output.show(document(result))
    if result.copied_records:
        copies = counted(result.copied_records, "record")
        invocation.output.note(f"Copied {copies} to {dead_letter_topic}.")
    if not reset.was_done_before:
        place = f"{reset.topic}:{reset.partition}"
        invocation.output.note(f"{group} continues at offset {reset.offset} of {place}.")
    note_result(invocation, group, reset)
