"""``millstream record show`` and ``resend``."""

import os
import re
import shlex
import sys
from dataclasses import replace
from pathlib import Path
from types import EllipsisType
from typing import TYPE_CHECKING, Annotated

import typer

from millstream.shared.units.formats import format_timestamp
from millstream_server.cli.admin.documents import document
from millstream_server.cli.admin.record_decoder import RecordDecoder
from millstream_server.cli.commands.records.record_input import parse_headers
from millstream_server.cli.invocation.failures import CommandError, UsageError, exit_code_of
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.names import complete_topic
from millstream_server.cli.invocation.output import Column, Output, Table
from millstream_server.cli.records.record_format import content_object, record_object
from millstream_server.cli.records.record_text import content_lines, labelled

if TYPE_CHECKING:
    from millstream import DecodedData, RecordDescription, RecordPlace, TopicReaders

_TOPIC = Annotated[
    str,
    typer.Argument(
        metavar="TOPIC",
        help="The topic of the record, or TOPIC:PARTITION@OFFSET in place of `-p` and `-o`.",
        autocompletion=complete_topic,
    ),
]
_PARTITION = Annotated[
    int | None,
    typer.Option("-p", "--partition", metavar="N", help="The partition of the record.", min=0),
]
_OFFSET = Annotated[
    int | None,
    typer.Option("-o", "--offset", metavar="OFFSET", help="The offset of the record.", min=0),
]
_PLACE = re.compile(r"([^:@]+):(\d{1,9})@(\d{1,18})", re.ASCII)
_READER_COLUMNS = (Column("reader", "groupId"), Column("kind", "kind", wraps=False))
_PROGRESS_COLUMNS = (
    *_READER_COLUMNS,
    Column("progress", "progress", wraps=False),
    Column("explanation", "explanation"),
)
_RECEIVER_COLUMNS = (*_READER_COLUMNS, Column("members", "memberCount", right=True))


def _place(topic: str, partition: int | None, offset: int | None) -> tuple[str, int, int]:
    """Return the topic, partition and offset in either notation. Raises UsageError."""
    found = _PLACE.fullmatch(topic)
    if found and partition is None and offset is None:
        return found[1], int(found[2]), int(found[3])
    if found or partition is None or offset is None:
        raise UsageError(
            "name the record either as TOPIC:PARTITION@OFFSET, such as orders:0@17, or as "
            "TOPIC -p PARTITION -o OFFSET"
        )
    return topic, partition, offset


def show(
    invocation: Invocation, topic: _TOPIC, partition: _PARTITION = None, offset: _OFFSET = None
) -> None:
    """Show a record, and the groups and queues that have passed it.

    Data with a schema is decoded, and other binary data is shown in hexadecimal. `--format json`
    has the exact bytes, as `millstream consume` writes them. If the offset has no record, the
    command says why, names the next record, and fails. For example:

        millstream record show orders -p 0 -o 17
    """
    topic, partition, offset = _place(topic, partition, offset)
    with invocation.admin() as admin:
        found = admin.describe_record(topic, partition, offset)
    output, record = invocation.output, found.record
    described = document(replace(found, record=None))
    described["record"] = record and record_object(record)
    if record is None:
        output.show(described)
        raise CommandError(
            f"there is no record at {topic}:{partition}@{offset}. {found.explanation}"
            + _nearest(found)
        )
    if output.prints_tables:
        with RecordDecoder(invocation.admin, output.warn) as decoder:
            key, value = decoder.record(record.key, record.value, record.headers)
        for line in _record_lines(found, key, value):
            output.line(line)
        output.line("")
    empty = "No group or queue reads this topic."
    output.show(described, _reader_table(found.readers, _PROGRESS_COLUMNS, empty))
    _warn(output, (found.explanation, *found.warnings, *found.readers.omissions))


def _nearest(found: "RecordDescription") -> str:
    if found.next_offset is not None:
        return f" The next record is at `-o {found.next_offset}`."
    if found.previous_offset is not None:
        return f" The last record is at `-o {found.previous_offset}`."
    return ""


def _record_lines(
    found: "RecordDescription", key: "DecodedData | None", value: "DecodedData | None"
) -> list[str]:
    record = found.record
    assert record is not None
    facts = {
        "record": f"{record.topic}:{record.partition}@{record.offset}",
        "time": format_timestamp(record.timestamp_ms),
        "previous": found.previous_offset,
        "next": found.next_offset,
        "original": found.original and _place_text(found.original),
        "trace": f"millstream trace {shlex.quote(found.trace_id)}" if found.trace_id else None,
    }
    return [
        *(labelled(name, str(fact)) for name, fact in facts.items() if fact is not None),
        *content_lines(record.key, record.value, record.headers, key, value),
    ]


def _place_text(place: "RecordPlace") -> str:
    return f"{place.topic}:{place.partition}@{place.offset}"


def _reader_table(readers: "TopicReaders", columns: tuple[Column, ...], empty: str) -> Table:
    rows = [
        {
            **document(reader),
            "kind": "queue" if reader.is_queue else "group",
            "progress": reader.progress.replace("_", " "),
            "explanation": reader.explanation
            + (f" See {_place_text(reader.dead_letter)}." if reader.dead_letter else ""),
        }
        for reader in readers.visible
    ]
    return Table(columns, rows, empty="No reader is known." if readers.omissions else empty)


def _warn(output: Output, sentences: tuple[str, ...]) -> None:
    for sentence in filter(None, sentences):
        output.warn(f"warning: {sentence}")


def resend(
    invocation: Invocation,
    topic: _TOPIC,
    partition: _PARTITION = None,
    offset: _OFFSET = None,
    to_topic: Annotated[
        str | None,
        typer.Option(
            "--to",
            metavar="TOPIC",
            help="The topic of the copy. The default is the same topic, or a dead letter's "
            "original topic.",
            autocompletion=complete_topic,
        ),
    ] = None,
    to_partition: Annotated[
        int | None,
        typer.Option(
            "--to-partition",
            metavar="N",
            help="The partition of the copy. The default is the original's, or the key's if the "
            "topic or the key changes.",
            min=0,
        ),
    ] = None,
    key: Annotated[
        str | None, typer.Option("-k", "--key", metavar="KEY", help="Replace the key.")
    ] = None,
    value: Annotated[
        str | None, typer.Option("--value", metavar="TEXT", help="Replace the value.")
    ] = None,
    value_file: Annotated[
        str | None,
        typer.Option(
            "--value-file",
            metavar="FILE",
            help="Replace the value with all bytes of this file, or of stdin for `-`.",
        ),
    ] = None,
    empty_is_null: Annotated[
        bool, typer.Option("-Z", "--null", help="Send an empty new key or value as null.")
    ] = False,
    headers: Annotated[
        list[str] | None,
        typer.Option(
            "-H", "--header", metavar="NAME=VALUE", help="Add a header, or replace its value."
        ),
    ] = None,
    removed: Annotated[
        list[str] | None,
        typer.Option("--remove-header", metavar="NAME", help="Leave out this header."),
    ] = None,
    execute: Annotated[bool, typer.Option("--execute", help="Send the copy.")] = False,
) -> None:
    """Send a record again, optionally edited or to another topic.

    Without `--execute`, the command only shows the copy, and the groups and queues that will read
    it. The copy has the current time and the record's exact bytes, except that a dead letter gets
    the headers that `millstream queue retry` would give it. For example:

        millstream record resend orders -p 0 -o 3 --value-file fixed.json
    """
    from millstream import OffsetOutOfRangeError

    topic, partition, offset = _place(topic, partition, offset)
    if value is not None and value_file is not None:
        raise UsageError("pass either --value or --value-file")
    new_key = None if key is None else os.fsencode(key)
    new_value = None if value is None else os.fsencode(value)
    if value_file is not None:
        new_value = sys.stdin.buffer.read() if value_file == "-" else Path(value_file).read_bytes()
    try:
        set_headers = parse_headers(headers or ())
    except ValueError as error:
        raise UsageError(str(error)) from None
    is_sent = execute and not invocation.dry_run
    with invocation.admin() as admin:
        try:
            copy = admin.resend_record(
                topic,
                partition,
                offset,
                to_topic=to_topic,
                to_partition=to_partition,
                key=_edit(new_key, empty_is_null),
                value=_edit(new_value, empty_is_null),
                set_headers=set_headers,
                remove_headers=removed or (),
                validate_only=not is_sent,
            )
        except OffsetOutOfRangeError as error:  # The usual advice is about `consume`.
            raise CommandError(error.message, exit_code_of(error)) from error
    output = invocation.output
    place = {"topic": copy.topic, "partition": copy.partition, "offset": copy.offset}
    notes = {"readers": document(copy.readers), "warnings": list(copy.warnings)}
    if output.prints_tables:
        with RecordDecoder(invocation.admin, output.warn) as decoder:
            decoded = decoder.record(copy.key, copy.value, copy.headers)
        output.line(labelled("to", f"{copy.topic}:{copy.partition}"))
        for line in content_lines(copy.key, copy.value, copy.headers, *decoded):
            output.line(line)
        output.line("")
    output.show(
        {**place, **content_object(copy.key, copy.value, copy.headers), **notes},
        _reader_table(copy.readers, _RECEIVER_COLUMNS, "No group or queue will read the copy."),
    )
    _warn(output, (*copy.warnings, *copy.readers.omissions))
    if is_sent:
        output.note(f"sent the copy to {copy.topic}:{copy.partition}@{copy.offset}")
    else:
        target = "" if to_topic or copy.topic == topic else f"--to {copy.topic} "
        output.note(f"Nothing was sent: pass {target}--execute to send this copy.")


def _edit(data: bytes | None, empty_is_null: bool) -> bytes | EllipsisType | None:
    if data is None:
        return ...
    return None if empty_is_null and not data else data
