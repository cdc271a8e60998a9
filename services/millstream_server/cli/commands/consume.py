"""``millstream consume``: reads records and writes them to stdout."""

from collections.abc import Mapping
from contextlib import suppress
from time import monotonic
from typing import Annotated, Any, Protocol

import typer

from millstream_server.broker.fetch.newest import newest
from millstream_server.cli.admin import gateway
from millstream_server.cli.invocation.failures import CommandError, UsageError
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.names import complete_topic
from millstream_server.cli.invocation.wall_clock import now_ms
from millstream_server.cli.records.consume_progress import EndOfLog
from millstream_server.cli.records.positions import (
    PartitionId,
    StartPosition,
    parse_partitions,
    parse_start,
)
from millstream_server.cli.records.record_format import RecordFormat, record_object, unescape
from millstream_server.runtime.text.time_formats import format_timestamp, parse_age_or_timestamp_ms
from millstream_server.runtime.text.topic_patterns import is_pattern, regular_expression

DEFAULT_FORMAT = "%v\\n"
_POLL_MS = 250
_RECORDS_PER_POLL = 500
# How often positions are compared with the end offsets while records keep arriving.
_POSITION_CHECK_S = 2.0
_TIMESTAMP_MS_MAX = 1 << 63


def consume(
    invocation: Invocation,
    topics: Annotated[
        list[str],
        typer.Argument(
            metavar="TOPIC",
            help="The topics to read, or glob patterns such as `'logs.*'`. A pattern includes "
            "topics that are created later only with `--group`.",
            autocompletion=complete_topic,
        ),
    ],
    offset: Annotated[
        str,
        typer.Option(
            "-o",
            "--offset",
            metavar="POSITION",
            help="Where to start in each partition: `start` (the default), `end`, an offset, "
            "`+N` after the start, `-N` before the end, or `@TIME`. With `--group`, "
            "only `start` and `end` are allowed, and they apply to partitions without a "
            "committed offset.",
        ),
    ] = "",
    number: Annotated[
        int, typer.Option("-n", "--num", metavar="N", help="Exit after N records.", min=0)
    ] = 0,
    last: Annotated[
        int | None,
        typer.Option(
            "--last",
            metavar="N",
            help="Print the N records with the newest timestamps across all partitions, and exit.",
            min=1,
        ),
    ] = None,
    since: Annotated[
        str,
        typer.Option(
            "--since",
            metavar="TIME",
            help="Read only the records whose timestamp is this time or later. An age such as "
            "`1h` is also accepted.",
        ),
    ] = "",
    until: Annotated[
        str,
        typer.Option(
            "--until", metavar="TIME", help="Exit after the last record before this time."
        ),
    ] = "",
    partitions: Annotated[
        str,
        typer.Option(
            "-p",
            "--partitions",
            metavar="LIST",
            help="Read only these partitions, such as `0,2-4`.",
        ),
    ] = "",
    group: Annotated[
        str,
        typer.Option(
            "-g", "--group", metavar="GROUP", help="Join this consumer group, and commit offsets."
        ),
    ] = "",
    exit_at_end: Annotated[
        bool,
        typer.Option(
            "-e",
            "--exit",
            help="Exit at the current end of the log, instead of waiting for new records.",
        ),
    ] = False,
    record_format: Annotated[
        str,
        typer.Option(
            "-f",
            metavar="TEMPLATE",
            help="The output format of a record: `%t` topic, `%p` partition, `%o` offset, "
            "`%k` key, `%v` value, `%K` and `%V` their lengths, `%h` headers, `%T` "
            "timestamp in milliseconds, `%d` ISO 8601 timestamp, `%e` leader epoch, and "
            r"the escapes `\n`, `\t` and `\xHH`.",
        ),
    ] = DEFAULT_FORMAT,
    null: Annotated[
        str,
        typer.Option(
            "-Z", "--null", metavar="TEXT", help="Print this text for null keys and values."
        ),
    ] = "",
) -> None:
    r"""Read records and write them to stdout.

    The default format, `table`, prints no table here: like `wide`, it prints each record with the
    `-f` template. `json`, `yaml` and `jsonl` all print one JSON object per line. With `--group`,
    `--dry-run` reads from the group's committed offsets without joining the group or committing.

    A TIME can be `-2h` (two hours ago), `'yesterday 14:00'`, `2026-01-31T12:00`, or a Unix time in
    seconds or milliseconds. It is in UTC unless a time zone follows, such as `+01:00`,
    `Europe/Berlin` or `local`. For example:

        millstream consume 'logs.*' --since 2h --until 1h
        millstream consume logs -o end -f '%d %k %v\n'
    """
    try:
        form = RecordFormat(record_format, unescape(null))
        start = parse_start(offset or ("stored" if group else "start"), now_ms())
        chosen = parse_partitions(partitions) if partitions else None
        since_ms, until_ms = _time_ms(since), _time_ms(until)
        expression = _expression(topics)
    except ValueError as error:
        raise UsageError(str(error)) from None
    if group and chosen is not None:
        raise UsageError("-p cannot be combined with -g, because the group assigns the partitions")
    period = None
    if since_ms is not None:
        if group or offset or last is not None:
            raise UsageError("--since cannot be combined with -g, -o or --last")
        if until_ms is not None and until_ms <= since_ms:
            raise UsageError("--until must be later than --since")
        start = StartPosition("time", since_ms)
        period = range(since_ms, _TIMESTAMP_MS_MAX if until_ms is None else until_ms)
    if until_ms is not None and (group or last is not None or exit_at_end):
        raise UsageError("--until cannot be combined with -g, --last or -e")
    if until_ms is not None and until_ms > now_ms():
        raise UsageError(f"--until {until} is in the future: there are no later records to stop at")
    if invocation.dry_run:
        invocation = invocation.without_commits()
    writer = _Writer(invocation, form)
    if start.kind == "time":
        invocation.output.note(f"Reading from {format_timestamp(start.number)}.")
    if last is not None:
        if group or offset or number:
            raise UsageError("--last cannot be combined with -g, -o or -n")
        kept = _Newest(last)
        _read_assigned(invocation, topics, chosen, StartPosition("before_end", last), 0, True, kept)
        writer.write(kept.records())
    elif group:
        _read_as_member(invocation, topics, expression, group, start, number, exit_at_end, writer)
    else:
        _read_assigned(
            invocation, topics, chosen, start, number, exit_at_end, writer, period, until_ms
        )


def _time_ms(text: str) -> int | None:
    return parse_age_or_timestamp_ms(text.removeprefix("@"), now_ms()) if text else None


def _expression(topics: list[str]) -> str:
    """Return one regular expression for all glob patterns among the topics. Raises ValueError."""
    return "|".join(regular_expression(one) for one in topics if is_pattern(one))


class _Sink(Protocol):
    """Receives the records that are read."""

    def write(self, records: list[Any]) -> None:
        """Process records."""


class _Writer:
    """Writes records to stdout in the requested format."""

    def __init__(self, invocation: Invocation, form: RecordFormat) -> None:
        self._output = invocation.output
        self._form = form

    def write(self, records: list[Any]) -> None:
        """Write the records and flush, so that a pipe gets them immediately."""
        if self._output.for_people:
            self._output.bytes.write(b"".join([self._form.render(record) for record in records]))
            self._output.bytes.flush()
            return
        for record in records:
            self._output.json_line(record_object(record))
        self._output.stdout.flush()


class _Before:
    """Forwards only the records before the given offsets, for ``--until``."""

    def __init__(self, ends: Mapping[tuple[str, int], int], sink: _Sink) -> None:
        self._ends = ends
        self._sink = sink

    def write(self, records: list[Any]) -> None:
        """Forward the records that are before the end offset of their partition."""
        ends = self._ends
        self._sink.write([one for one in records if one.offset < ends[one.topic, one.partition]])


class _Newest:
    """Keeps all records that are read, for ``--last``."""

    def __init__(self, count: int) -> None:
        self._count = count
        self._logs: dict[tuple[str, int], list[Any]] = {}

    def write(self, records: list[Any]) -> None:
        """Keep records."""
        for record in records:
            self._logs.setdefault((record.topic, record.partition), []).append(record)

    def records(self) -> list[Any]:
        """Return the newest records, oldest first."""
        return newest(self._logs.values(), self._count, lambda record: record.timestamp_ms)


def _read_assigned(
    invocation: Invocation,
    topics: list[str],
    chosen: list[int] | None,
    start: StartPosition,
    number: int,
    exit_at_end: bool,
    writer: _Sink,
    period: range | None = None,
    until_ms: int | None = None,
) -> None:
    from millstream import TopicPartition

    if start.kind == "stored":
        raise UsageError("-o stored requires a group: pass -g too")
    with invocation.admin() as admin:
        partition_ids = [
            (topic["name"], partition["partition"])
            for topic in gateway.select_topics(admin, topics)
            for partition in topic["partitions"]
            if chosen is None or partition["partition"] in chosen
        ]
        if not partition_ids:
            raise CommandError(f"{', '.join(topics)} has none of these partitions")
        starts = gateway.resolve_positions(admin, partition_ids, start)
        ends = {
            partition_id: end
            for partition_id, (_, end) in gateway.log_bounds(admin, partition_ids).items()
        }
        _note_starts_beyond_end(invocation, starts, ends)
        if until_ms is not None and period is not None:
            # Timestamps are not ordered, so any later record can belong to the period.
            exit_at_end = True
        elif until_ms is not None:
            later = gateway.offsets_at(admin, partition_ids, until_ms)
            ends = {
                partition_id: _or(later.get(partition_id), end)
                for partition_id, end in ends.items()
            }
            writer, exit_at_end = _Before(ends, writer), True
    progress = EndOfLog(ends if exit_at_end else None, starts)
    with invocation.consumer({"auto.offset.reset": "none"}) as consumer:
        consumer.assign([TopicPartition(*partition_id) for partition_id in partition_ids])
        for partition_id, position in starts.items():
            consumer.seek(TopicPartition(*partition_id), position)
        wait_s_max = invocation.timeout_s if exit_at_end else None
        _read_all(consumer, progress, number, writer, period=period, wait_s_max=wait_s_max)


def _note_starts_beyond_end(
    invocation: Invocation,
    starts: Mapping[tuple[str, int], int],
    ends: Mapping[tuple[str, int], int],
) -> None:
    """Print a note for each start offset beyond the high watermark, where nothing can be read
    yet."""
    for (topic, partition), start in starts.items():
        end = ends.get((topic, partition), start)
        if start > end:
            invocation.output.note(
                f"{topic}:{partition} ends at offset {end}, so there is no offset {start} yet"
            )


def _or(offset: int | None, end: int) -> int:
    return end if offset is None else offset


def _read_as_member(
    invocation: Invocation,
    topics: list[str],
    expression: str,
    group: str,
    start: StartPosition,
    number: int,
    exit_at_end: bool,
    writer: _Sink,
) -> None:
    from millstream import TopicPartition

    resets = {"stored": "earliest", "start": "earliest", "end": "latest"}
    if start.kind not in resets:
        raise UsageError(
            "with -g, -o must be start or end; `millstream group reset` sets other positions"
        )
    config = {"group.id": group, "auto.offset.reset": resets[start.kind]}
    with invocation.admin() as admin:
        partition_ids = [
            (topic["name"], partition["partition"])
            for topic in gateway.select_topics(admin, topics)
            for partition in topic["partitions"]
        ]
        committed = gateway.committed_offsets(admin, group)
        bounds = gateway.log_bounds(admin, partition_ids)
    starts = {
        partition_id: committed[partition_id]["offset"] if partition_id in committed else begin
        for partition_id, (begin, end) in bounds.items()
        if partition_id in committed or start.kind != "end"
    }
    ends = {partition_id: end for partition_id, (_, end) in bounds.items()}
    progress = EndOfLog(ends if exit_at_end else None, starts)
    with invocation.consumer(config) as consumer:
        if invocation.dry_run:
            # Joining would rebalance the group and take partitions from its members.
            consumer.assign([TopicPartition(*partition_id) for partition_id in partition_ids])
        else:
            names = [one for one in topics if not is_pattern(one)]
            consumer.subscribe(names, pattern=expression or None)
        _read_all(consumer, progress, number, writer, shared=True)


def _read_all(
    consumer: Any,
    progress: EndOfLog,
    number: int,
    writer: _Sink,
    *,
    shared: bool = False,
    period: range | None = None,
    wait_s_max: float | None = None,
) -> None:
    """Read until ``number`` records or the end offsets are reached.

    With ``shared``, only the partitions assigned to this group member must reach their end.
    Records whose timestamp is outside ``period`` are skipped. Raises CommandError if records remain
    but none arrives for ``wait_s_max`` seconds.
    """
    left = number
    arrived_s = checked_s = monotonic()
    while True:
        owned = {(each.topic, each.partition) for each in consumer.assignment()} if shared else None
        if progress.is_reached(owned):
            return
        wanted = min(left, _RECORDS_PER_POLL) if number else _RECORDS_PER_POLL
        found = consumer.getmany(timeout_ms=_POLL_MS, max_records=wanted)
        records = [record for of_partition in found.values() for record in of_partition]
        if records:
            kept = records
            if period is not None:
                kept = [record for record in records if record.timestamp_ms in period]
            writer.write(kept)
            arrived_s = monotonic()
            progress.passed(records)
            left -= len(kept)
            if number and left <= 0:
                return
        if not records or monotonic() - checked_s > _POSITION_CHECK_S:
            progress.moved_to(_positions(consumer, progress.unfinished))
            checked_s = monotonic()
        waits = not records and progress.unfinished
        if waits and wait_s_max is not None and monotonic() - arrived_s > wait_s_max:
            raise CommandError(
                f"no record arrived for {wait_s_max:g} s, although there are more to read; "
                "`millstream cluster health` shows what is down; try again, or raise --timeout"
            )


def _positions(consumer: Any, partition_ids: frozenset[PartitionId]) -> dict[PartitionId, int]:
    """Return the consumer's position in each of these partitions that is assigned to it."""
    from millstream import InvalidRequestError

    positions = {}
    for partition in consumer.assignment() if partition_ids else ():
        with suppress(InvalidRequestError):  # a rebalance has just revoked it
            # Without a lag the position is unknown, and requesting it would block.
            if partition in partition_ids and consumer.lag(partition) is not None:
                positions[partition.topic, partition.partition] = consumer.position(partition)
    return positions
