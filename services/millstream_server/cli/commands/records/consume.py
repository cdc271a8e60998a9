"""``millstream consume``: reads records and writes them to stdout."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import nullcontext, suppress
from dataclasses import replace
from itertools import chain
from operator import itemgetter
from time import monotonic
from typing import Annotated, Any

import typer

from millstream.shared.units.formats import format_timestamp
from millstream.shared.units.times import parse_age_or_timestamp_ms
from millstream.shared.wording import incomplete_read
from millstream_server.broker.fetch.newest import newest
from millstream_server.cli.admin import gateway
from millstream_server.cli.admin.gateway import COMMITTED, UNCOMMITTED
from millstream_server.cli.admin.record_decoder import RecordDecoder
from millstream_server.cli.commands.records.consume_progress import EndOfLog
from millstream_server.cli.commands.records.transaction_notes import noting_transactions
from millstream_server.cli.invocation.failures import CommandError, UsageError
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.names import complete_topic
from millstream_server.cli.invocation.wall_clock import now_ms
from millstream_server.cli.records.positions import (
    PartitionId,
    StartPosition,
    parse_partitions,
    parse_start,
)
from millstream_server.cli.records.record_columns import RecordColumns, columns_of
from millstream_server.cli.records.record_format import RecordFormat, unescape
from millstream_server.cli.records.record_output import RecordWriter, enlarge_pipe
from millstream_server.runtime.text.topic_patterns import is_pattern, regular_expression

DEFAULT_FORMAT = "%v\\n"
_POLL_MS = 250
_RECORDS_PER_COMMITTING_POLL = 500
# A consumer that does not commit uses large polls, because each poll switches threads twice.
_RECORDS_PER_POLL = 10_000
# With the SDK's default of 16 MiB, batches leave the CPU's cache before they are printed.
_FETCH_BYTES = 4 * 1024 * 1024
# How often positions are compared with the end offsets while records keep arriving.
_POSITION_CHECK_S = 2.0
_TIMESTAMP_MS_MAX = 1 << 63
# If the last N offsets have fewer than N records, --last reads this many times as far back.
_WIDENING = 4

# Returns whether to print each record of a batch.
_Filter = Callable[[RecordColumns], list[bool]]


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
    isolation_level: Annotated[
        str,
        typer.Option(
            "--isolation-level",
            metavar="LEVEL",
            help="`read_committed` (the default) skips aborted transactions, and waits for open "
            "ones. If one still hides finished records after five seconds, a read to the end "
            "fails. `read_uncommitted` reads the records of all transactions.",
        ),
    ] = "",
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
    decode: Annotated[
        bool | None,
        typer.Option(
            "--decode/--raw",
            help="Print keys and values that have a schema as JSON, or as their bytes. By default, "
            "a terminal gets JSON, a pipe gets the bytes, and `--format jsonl` has both.",
            show_default=False,
        ),
    ] = None,
) -> None:
    r"""Read records and write them to stdout.

    The default format, `table`, prints no table here: like `wide`, it prints each record with the
    `-f` template. `json`, `yaml` and `jsonl` all print one JSON object per line. With `--group`,
    `--dry-run` reads from the group's committed offsets without joining the group or committing.

    A TIME can be `-2h` (two hours ago), `'yesterday 14:00'`, `2026-01-31T12:00`, or a Unix time in
    seconds or milliseconds. It is local time unless a zone follows, such as `UTC`, `+01:00` or
    `Europe/Berlin`. For example:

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
    if isolation_level:
        invocation = _with_isolation_level(invocation, isolation_level)
    if invocation.dry_run:
        invocation = invocation.without_commits()
    expects_schemas = bool(decode)
    if decode is None:
        decode = invocation.output.stdout.isatty() or not invocation.output.prints_tables
    with RecordDecoder(
        invocation.admin, invocation.output.warn, expects_schemas=expects_schemas
    ) as decoder:
        writer = RecordWriter(invocation.output, form, decoder.batch if decode else None)
        if start.kind == "time":
            invocation.output.note(f"Reading from {format_timestamp(start.number)}.")
        if last is not None:
            if group or offset or number:
                raise UsageError("--last cannot be combined with -g, -o or -n")
            _read_newest(invocation, topics, chosen, last, writer)
        elif group:
            _read_as_member(
                invocation, topics, expression, group, start, number, exit_at_end, writer
            )
        else:
            _read_assigned(
                invocation, topics, chosen, start, number, exit_at_end, writer, period, until_ms
            )


def _with_isolation_level(invocation: Invocation, level: str) -> Invocation:
    if level not in (COMMITTED, UNCOMMITTED):
        raise UsageError(f"--isolation-level {level} is unknown: use {COMMITTED} or {UNCOMMITTED}")
    return replace(invocation, properties={**invocation.properties, "isolation.level": level})


def _time_ms(text: str) -> int | None:
    return parse_age_or_timestamp_ms(text.removeprefix("@"), now_ms()) if text else None


def _expression(topics: list[str]) -> str:
    """Return one regular expression for all glob patterns among the topics. Raises ValueError."""
    return "|".join(regular_expression(topic) for topic in topics if is_pattern(topic))


class _Newest:
    """Keeps the last records of each partition, for ``--last``."""

    def __init__(self, writer: RecordWriter, count: int) -> None:
        self.format = writer.format
        self._count = count
        self._logs: dict[PartitionId, list[tuple[Any, ...]]] = {}

    def has_enough(self, partition_id: PartitionId) -> bool:
        """Return True if earlier records of a partition cannot be among the newest."""
        return len(self._logs.get(partition_id, ())) >= self._count

    def forget(self, partition_ids: Iterable[PartitionId]) -> None:
        """Drop the records of partitions that will be read again."""
        for partition_id in partition_ids:
            self._logs.pop(partition_id, None)

    def write(self, batches: list[RecordColumns]) -> None:
        """Keep records."""
        for batch in batches:
            log = self._logs.setdefault((batch.topic, batch.partition), [])
            log.extend(batch.rows())
            del log[: -self._count]

    def batches(self) -> list[RecordColumns]:
        """Return the newest records, oldest first."""
        timestamp_ms = itemgetter(3)
        return columns_of(newest(self._logs.values(), self._count, timestamp_ms))


_Sink = RecordWriter | _Newest


def _within(period: range) -> _Filter:
    """Select the records whose timestamp is in the period."""
    start, stop = period.start, period.stop
    return lambda batch: [start <= timestamp_ms < stop for timestamp_ms in batch.timestamps_ms]


def _before(ends: Mapping[PartitionId, int]) -> _Filter:
    """Select the records that are before the end offset of their partition."""

    def select(batch: RecordColumns) -> list[bool]:
        end = ends[batch.topic, batch.partition]
        return [offset < end for offset in batch.offsets]

    return select


def _read_newest(
    invocation: Invocation,
    topics: list[str],
    chosen: list[int] | None,
    count: int,
    writer: RecordWriter,
) -> None:
    """Print the newest records. Transaction markers, aborted records and compaction leave offsets
    without a record, so a partition may have to be read from further back."""
    with invocation.admin() as admin:
        partition_ids = _partition_ids(admin, topics, chosen)
        bounds, hidden = _readable_bounds(invocation, admin, partition_ids, to_the_end=True)
    kept, distance = _Newest(writer, count), count
    while partition_ids:
        starts = {
            partition: max(begin, end - distance) for partition, (begin, end) in bounds.items()
        }
        kept.forget(starts)
        _read_from(invocation, partition_ids, starts, _ends(bounds), 0, True, kept)
        bounds = {
            partition: (begin, end)
            for partition, (begin, end) in bounds.items()
            if starts[partition] > begin and not kept.has_enough(partition)
        }
        partition_ids, distance = list(bounds), distance * _WIDENING
    writer.write(kept.batches())
    _check_complete(hidden)


def _read_assigned(
    invocation: Invocation,
    topics: list[str],
    chosen: list[int] | None,
    start: StartPosition,
    number: int,
    exit_at_end: bool,
    writer: RecordWriter,
    period: range | None,
    until_ms: int | None,
) -> None:
    if start.kind == "stored":
        raise UsageError("-o stored requires a group: pass -g too")
    wanted = None if period is None else _within(period)
    level = invocation.consumer_config({}).isolation_level
    with invocation.admin() as admin:
        partition_ids = _partition_ids(admin, topics, chosen)
        exit_at_end = exit_at_end or until_ms is not None
        bounds, hidden = _readable_bounds(invocation, admin, partition_ids, to_the_end=exit_at_end)
        starts = gateway.resolve_positions(admin, partition_ids, start, level)
        ends = _ends(bounds)
        _note_starts_beyond_end(invocation, starts, ends)
        # Timestamps are not ordered, so any later record can belong to a period.
        if until_ms is not None and period is None:
            later = gateway.offsets_at(admin, partition_ids, until_ms, level)
            ends = {
                partition_id: _or(later.get(partition_id), end)
                for partition_id, end in ends.items()
            }
            wanted = _before(ends)
            hidden = {place: cause for place, cause in hidden.items() if later.get(place) is None}
    if _read_from(invocation, partition_ids, starts, ends, number, exit_at_end, writer, wanted):
        _check_complete(hidden)


def _partition_ids(admin: Any, topics: list[str], chosen: list[int] | None) -> list[PartitionId]:
    partition_ids = [
        (topic["name"], partition["partition"])
        for topic in gateway.select_topics(admin, topics)
        for partition in topic["partitions"]
        if chosen is None or partition["partition"] in chosen
    ]
    if not partition_ids:
        raise CommandError(f"{', '.join(topics)} has none of these partitions")
    return partition_ids


def _readable_bounds(
    invocation: Invocation, admin: Any, partition_ids: Sequence[PartitionId], *, to_the_end: bool
) -> tuple[dict[PartitionId, tuple[int, int]], dict[PartitionId, str]]:
    """Return the bounds for the consumer's isolation level, and a message for each partition that
    a read to the end cannot finish: it is unavailable, or a transaction hides finished records."""
    level = invocation.consumer_config({}).isolation_level
    if not to_the_end:
        return gateway.log_bounds(admin, partition_ids, level), {}
    bounds, hidden = gateway.finished_bounds(admin, partition_ids, level)
    advice = "`millstream cluster health` shows what is down"
    return bounds, hidden | {
        (topic, number): f"{topic}:{number} is unavailable; {advice}"
        for topic, number in partition_ids
        if (topic, number) not in bounds
    }


def _check_complete(hidden: Mapping[PartitionId, str]) -> None:
    if hidden:
        raise CommandError(incomplete_read("the output", list(hidden.values())))


def _ends(bounds: Mapping[PartitionId, tuple[int, int]]) -> dict[PartitionId, int]:
    return {partition_id: end for partition_id, (_, end) in bounds.items()}


def _read_from(
    invocation: Invocation,
    partition_ids: Sequence[PartitionId],
    starts: Mapping[PartitionId, int],
    ends: Mapping[PartitionId, int],
    number: int,
    exit_at_end: bool,
    writer: _Sink,
    wanted: _Filter | None = None,
) -> bool:
    """Read without joining a group. Returns as ``_read_all`` does."""
    from millstream import TopicPartition

    progress = EndOfLog(ends if exit_at_end else None, starts)
    config = {
        "auto.offset.reset": "none",
        "max.poll.records": _RECORDS_PER_POLL,
        "fetch.max.bytes": _FETCH_BYTES,
    }
    commits = _commits(invocation, config)  # A group may be set by -X or --config.
    backlog = sum(ends[partition_id] - first for partition_id, first in starts.items())
    # Records in the pipe may be committed before they are read, so do not enlarge it in that case.
    if not commits and backlog > _RECORDS_PER_POLL:
        enlarge_pipe(invocation.output.stdout)
    notes = nullcontext() if exit_at_end else noting_transactions(invocation, partition_ids)
    with invocation.consumer(config) as consumer, notes:
        # A read to the end reports an unavailable partition after it has read the others.
        assigned = starts if exit_at_end else partition_ids
        consumer.assign([TopicPartition(*partition_id) for partition_id in assigned])
        for partition_id, position in starts.items():
            consumer.seek(TopicPartition(*partition_id), position)
        wait_s_max = invocation.timeout_s if exit_at_end else None
        is_at_end = _read_all(
            consumer,
            progress,
            number,
            writer,
            commits=commits,
            wanted=wanted,
            wait_s_max=wait_s_max,
        )
        if commits:
            consumer.commit()
    return is_at_end


def _commits(invocation: Invocation, config: Mapping[str, Any]) -> bool:
    settings = invocation.consumer_config(config)
    return bool(settings.group_id) and settings.enable_auto_commit


def _note_starts_beyond_end(
    invocation: Invocation,
    starts: Mapping[tuple[str, int], int],
    ends: Mapping[tuple[str, int], int],
) -> None:
    """Print a note for each start offset beyond the end, where nothing can be read yet."""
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
    resets = {"stored": "earliest", "start": "earliest", "end": "latest"}
    if start.kind not in resets:
        raise UsageError(
            "with -g, -o must be start or end; `millstream group reset` sets other positions"
        )
    config = {"group.id": group, "auto.offset.reset": resets[start.kind]}
    with invocation.admin() as admin:
        partition_ids = _partition_ids(admin, topics, None)
        committed = gateway.committed_offsets(admin, group)
        bounds, hidden = _readable_bounds(invocation, admin, partition_ids, to_the_end=exit_at_end)
    starts = {
        partition_id: committed[partition_id]["offset"] if partition_id in committed else begin
        for partition_id, (begin, end) in bounds.items()
        if partition_id in committed or start.kind != "end"
    }
    ends = _ends(bounds)
    if invocation.dry_run:
        # Joining would rebalance the group and take partitions from its members.
        starts = {name: max(starts.get(name, end), begin) for name, (begin, end) in bounds.items()}
        if _read_from(invocation, partition_ids, starts, ends, number, exit_at_end, writer):
            _check_complete(hidden)
        return
    progress = EndOfLog(ends if exit_at_end else None, starts)
    notes = nullcontext() if exit_at_end else noting_transactions(invocation, partition_ids)
    with invocation.consumer(config) as consumer, notes:
        names = [topic for topic in topics if not is_pattern(topic)]
        consumer.subscribe(names, pattern=expression or None)
        is_at_end = _read_all(consumer, progress, number, writer, commits=True, shared=True)
        if _commits(invocation, config):
            consumer.commit()
    if is_at_end:
        _check_complete(hidden)


def _read_all(
    consumer: Any,
    progress: EndOfLog,
    number: int,
    writer: _Sink,
    *,
    commits: bool,
    shared: bool = False,
    wanted: _Filter | None = None,
    wait_s_max: float | None = None,
) -> bool:
    """Read ``number`` records and return False, or reach the end offsets and return True.

    ``commits`` is True if the consumer may commit its position. With ``shared``, only the
    partitions assigned to this group member must reach their end. Records that ``wanted`` rejects
    are skipped. Raises CommandError if records remain but none arrives for ``wait_s_max`` seconds.
    """
    left = number
    arrived_s = checked_s = monotonic()
    while True:
        owned = consumer.assignment() if shared and progress.unfinished else None
        if progress.is_reached(owned):
            return True
        batches = _poll_records(consumer, left) if commits else _poll_batches(consumer, writer)
        if batches:
            kept = batches
            if wanted is not None:
                kept = [part for batch in batches for part in batch.select(wanted(batch))]
            if number:
                kept, left = _first(kept, left)
            writer.write(kept)
            if number and not left:
                return False
            arrived_s = monotonic()
            progress.moved_to(
                {(batch.topic, batch.partition): batch.offsets[-1] + 1 for batch in batches}
            )
        if not batches or monotonic() - checked_s > _POSITION_CHECK_S:
            # Positions also advance over markers, aborted records and removed records.
            progress.moved_to(_positions(consumer, progress.unfinished))
            checked_s = monotonic()
        waits = not batches and progress.unfinished
        if waits and wait_s_max is not None and monotonic() - arrived_s > wait_s_max:
            raise CommandError(
                f"no record arrived for {wait_s_max:g} s, although there are more to read; "
                "`millstream cluster health` shows what is down; try again, or raise --timeout"
            )


def _poll_batches(consumer: Any, writer: _Sink) -> list[RecordColumns]:
    """Read whole batches, with the columns that the writer needs."""
    form = writer.format
    found = consumer.consume_batches(
        _POLL_MS / 1000, keys=form.uses_keys, headers=form.uses_headers
    )
    return [RecordColumns(*batch) for batch in found]


def _poll_records(consumer: Any, left: int) -> list[RecordColumns]:
    """Read at most ``left`` records. If ``left`` is 0, only the limit per poll applies.

    A consumer that commits cannot take whole batches. It would commit the records after the limit,
    and a slow reader of the pipe could delay the next poll beyond max.poll.interval.ms.
    """
    limit = min(left or _RECORDS_PER_COMMITTING_POLL, _RECORDS_PER_COMMITTING_POLL)
    found = consumer.getmany(timeout_ms=_POLL_MS, max_records=limit)
    return columns_of(chain.from_iterable(found.values()))


def _first(batches: list[RecordColumns], count: int) -> tuple[list[RecordColumns], int]:
    """Return the first ``count`` records, and the number of records that are still missing."""
    kept: list[RecordColumns] = []
    for batch in batches:
        if len(batch.offsets) >= count:
            return [*kept, *batch.select([True] * count)], 0
        kept.append(batch)
        count -= len(batch.offsets)
    return kept, count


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
