"""``millstream topic trim``: deletes records, and waits until they have left the disks."""

from collections.abc import Collection
from contextlib import suppress
from time import monotonic, sleep
from typing import TYPE_CHECKING, Annotated, Any

import typer

from millstream.shared.units.formats import format_timestamp
from millstream.shared.wording import counted
from millstream_server.cli.admin import gateway
from millstream_server.cli.commands.topics import tiers
from millstream_server.cli.commands.topics.deleted_records import (
    STORED,
    numbered,
    storage_fields,
    storage_warnings,
)
from millstream_server.cli.commands.topics.readers import warn_of_readers
from millstream_server.cli.invocation.failures import (
    CommandError,
    UsageError,
    exit_code_of,
)
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.names import complete_topic
from millstream_server.cli.invocation.output import Column, Table
from millstream_server.cli.invocation.wall_clock import now_ms
from millstream_server.cli.records.positions import StartPosition, parse_partitions, parse_start

if TYPE_CHECKING:
    from millstream import Admin

_COLUMNS = (
    Column("topic", "topic"),
    Column("partition", "partition", right=True),
    Column("new start offset", "logStartOffset", right=True),
)
# How long the command waits for the bytes to leave the brokers' files, and how often it asks.
_REMOVAL_S = 10.0
_POLL_S = 0.25

# The document of each partition, by number.
_Rows = dict[int, dict[str, Any]]


def trim(
    invocation: Invocation,
    topic: Annotated[
        str,
        typer.Argument(
            metavar="TOPIC", help="The name of the topic.", autocompletion=complete_topic
        ),
    ],
    offset: Annotated[
        str,
        typer.Option(
            "-o",
            "--offset",
            metavar="POSITION",
            help="The new log start offset: an offset, `end`, `-N` to keep the last N "
            "offsets of each partition, or `@TIME`, such as `@-7d` or "
            "`@2026-01-31T12:00Z`. A time needs a zone, unless the local zone is UTC.",
        ),
    ],
    partitions: Annotated[
        str,
        typer.Option(
            "-p",
            "--partitions",
            metavar="LIST",
            help="Trim only these partitions, such as `0,2-4`.",
        ),
    ] = "",
) -> None:
    """Delete the records before an offset or a time.

    A trim removes only a prefix of each partition. With a time, it stops at the first record from
    that time or later, even if older records follow.

    The command waits up to ten seconds for the records to leave the files of all replicas, and
    otherwise names the remaining brokers. It counts offsets, so a compacted or transactional topic
    loses fewer records than it shows.
    """
    try:
        position = parse_start(offset, now_ms(), needs_zone=True)
        chosen = set(parse_partitions(partitions)) if partitions else None
    except ValueError as error:
        raise UsageError(str(error)) from None
    if position.kind == "stored":
        raise UsageError("-o takes an offset, `end`, `-N` or `@TIME`")
    output, failure = invocation.output, None
    with invocation.admin() as admin:
        (found,) = gateway.describe_topics(admin, [topic])
        leaders = {
            partition["partition"]: partition["leaderId"]
            for partition in found["partitions"]
            if chosen is None or partition["partition"] in chosen
        }
        led = [number for number, leader in leaders.items() if leader is not None]
        rows = _plan(admin, topic, led, position)
        if not rows:
            raise CommandError(f"{topic} has none of these partitions, or they have no leader")
        if chosen and (unknown := chosen - leaders.keys()):
            output.warn(f"{topic} has no {numbered('partition', unknown)}")
        unavailable = leaders.keys() - rows.keys()
        archived = _archived_part(admin, topic, rows) if tiers.is_enabled(found) else ""
        kept = sum(row["keptRecords"] for row in rows.values())
        if position.kind == "time" and kept:
            output.warn(_prefix_warning(topic, position.number))
        if any(row["deletedRecords"] for row in rows.values()):
            warn_of_readers(invocation, admin, [topic])
        if not invocation.dry_run:
            invocation.confirm(
                f"Permanently delete {_amount(topic, rows)}{archived}, and keep {kept:,}?"
            )
            rows, failure = _delete(invocation, admin, topic, rows)
        summary = f"{'would delete' if invocation.dry_run else 'deleted'} {_amount(topic, rows)}"
        report = output.warn if failure or unavailable else output.note
        report(summary if failure else summary + archived)
        if not invocation.dry_run:
            _await_removal(invocation, admin, topic, rows)
    documents = list(rows.values())
    output.show(documents, Table(_COLUMNS, documents))
    if unavailable:
        text = f"cannot trim {numbered('partition', unavailable)}: no leader responded"
        if failure is None:
            raise CommandError(f"{text}; `millstream health` shows what is down")
        output.warn(text)
    if failure is not None:
        raise failure


def _plan(admin: "Admin", topic: str, numbers: Collection[int], position: StartPosition) -> _Rows:
    """Plan the trim of the partitions whose leaders respond. Raises CommandError if the position is
    beyond the end of any of them."""
    from millstream import OffsetOutOfRangeError

    bounds = gateway.log_bounds(admin, [(topic, number) for number in numbers])
    at_time: dict[tuple[str, int], int | None] = dict.fromkeys(bounds)
    if position.kind == "time":
        at_time = gateway.offsets_at(admin, list(bounds), position.number)
    rows: _Rows = {}
    short: dict[int, int] = {}
    # A partition whose lookup failed is absent. It must not count as one without newer records.
    for (_, number), found in at_time.items():
        start, end = bounds[topic, number]
        if position.kind == "offset" and position.number > end:
            short[number] = end
            continue
        target = max(start, position.resolve(start, end, found))
        rows[number] = {
            "topic": topic,
            "partition": number,
            "logStartOffset": target,
            "deletedRecords": target - start,
            "keptRecords": max(0, end - target),
        }
    if short:
        ends = ", ".join(f"partition {number} ({end})" for number, end in short.items())
        advice = (
            f"each partition has its own offsets, so choose one, as in `-p {min(rows)}`"
            if rows
            else "`-o end` deletes all records, and `-p` chooses partitions"
        )
        text = f"offset {position.number} is beyond the end offset of {ends}"
        raise CommandError(
            f"{text}; nothing was deleted; {advice}", exit_code_of(OffsetOutOfRangeError(text))
        )
    return rows


def _prefix_warning(topic: str, time_ms: int) -> str:
    """The count is left to a search, which needs the permission READ and may scan the topic."""
    return (
        "a trim stops at each partition's first record from that time or later, so any older "
        f"records that follow it remain; afterwards, `millstream search {topic} "
        f"--until {format_timestamp(time_ms)} --count` counts them"
    )


def _amount(topic: str, rows: _Rows) -> str:
    counts = {
        number: row["deletedRecords"] for number, row in rows.items() if row["deletedRecords"]
    }
    place = f"{numbered('partition', counts)} of {topic}" if counts else topic
    return f"{counted(sum(counts.values()), 'record')} from {place}"


def _archived_part(admin: "Admin", topic: str, rows: _Rows) -> str:
    """Return a clause that counts the archived records among those to delete, if there are any."""
    count = 0
    for usage in gateway.topic_usages(admin, [topic]).topics:
        for partition in usage.partitions:
            if (row := rows.get(partition.partition)) and partition.archive_end_offset:
                unarchived = max(0, row["logStartOffset"] - partition.archive_end_offset)
                count += max(0, row["deletedRecords"] - unarchived)
    return f", including {count:,} in the archive" if count else ""


def _delete(
    invocation: Invocation, admin: "Admin", topic: str, rows: _Rows
) -> tuple[_Rows, CommandError | None]:
    """Return the trimmed partitions, and the failure of the others. Raises that failure if no
    partition was trimmed."""
    from millstream import MillstreamError, TopicPartition

    targets = {TopicPartition(topic, number): row["logStartOffset"] for number, row in rows.items()}
    try:
        starts = admin.delete_records(targets)
    except MillstreamError as error:
        errors = getattr(error, "failures", None) or dict.fromkeys(targets, error)
        failed = {partition.partition for partition in errors}
        text = f"trimming {numbered('partition', failed)} failed"
        # A leader deletes its records before it waits for the ISR.
        if any(cause.retriable or cause.indeterminate for cause in errors.values()):
            text += ", but may have deleted records there"
        reason = invocation.explain(error)
        failure = CommandError(f"{text}: {reason}", exit_code_of(error))
        if failed == rows.keys():
            raise failure from error
        return {number: row for number, row in rows.items() if number not in failed}, failure
    return {
        number: {**rows[number], "logStartOffset": start} for (_, number), start in starts.items()
    }, None


def _await_removal(invocation: Invocation, admin: "Admin", topic: str, rows: _Rows) -> None:
    """Wait briefly while brokers store the deleted records, and add those brokers to ``rows``."""
    from millstream import MillstreamError

    output = invocation.output
    deadline_s = monotonic() + min(_REMOVAL_S, invocation.timeout_s)
    while True:
        try:
            (usage,) = admin.describe_topic_usage([topic], include_partitions=True).topics
        except MillstreamError as error:
            reason = invocation.explain(error)
            output.warn(f"cannot check that the records have left the brokers' files: {reason}")
            return
        for partition in usage.partitions:
            if partition.partition in rows:
                rows[partition.partition].update(storage_fields(partition))
        if monotonic() >= deadline_s or not any(row.get(STORED) for row in rows.values()):
            break
        sleep(_POLL_S)
    if warnings := storage_warnings(topic, rows.values()):
        output.warn("\n".join([*warnings, f"check again with `millstream topic describe {topic}`"]))
    elif any(row["logStartOffset"] for row in rows.values()):
        output.note("the deleted records have left the files of all replicas")
    with suppress(MillstreamError):  # The caller may lack the permission, or the broker the call.
        if admin.describe_backups().backups:
            output.note(
                "backups keep deleted records for backup.retention.ms (7 days by default); "
                "`millstream erase` removes records there too"
            )
