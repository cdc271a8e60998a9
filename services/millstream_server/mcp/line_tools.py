"""The tools that return log lines: ``search``, ``follow_request`` and ``read_line``."""

import asyncio
from contextlib import aclosing
from dataclasses import dataclass, field
from typing import Any

from millstream import (
    AsyncSearch,
    InvalidRequestError,
    async_search,
    async_search_trace,
)
from millstream.shared.tooling.searches import async_search_record
from millstream.shared.units.formats import format_timestamp
from millstream.shared.wording import counted
from millstream_server.cli.commands.alerts.options import split
from millstream_server.cli.records.decoded_output import readable
from millstream_server.logs.fields.traces.spans import may_be_span
from millstream_server.mcp.arguments import (
    LineArguments,
    RequestArguments,
    SearchArguments,
)
from millstream_server.mcp.call import ToolCall
from millstream_server.mcp.line_rows import fitting_fields, line_row, parse_reference, text_of
from millstream_server.mcp.marking import fitting_prefix
from millstream_server.mcp.report import Report, error_report, same_range
from millstream_server.mcp.trace_report import add_trace
from millstream_server.search.traces.query import (
    id_in,
    is_about_missing_field,
    query_for,
    query_notes,
)

_REQUEST_LINES_MAX = 1_000
_PART_BYTES_MAX = 8_000
_HEADER_BYTES_MAX = 1_000
_HEADERS_BYTES_MAX = 4_000
_SHORTENED_ADVICE = "read_line returns all of a line"


@dataclass
class _Lines:
    """The lines that a search has returned."""

    rows: list[dict[str, Any]] = field(default_factory=list)
    #: The timestamp of each hit, including the skipped ones.
    times_ms: list[int] = field(default_factory=list)
    #: False if the deadline has stopped the search.
    is_finished: bool = True
    #: True if some hit may be a span.
    has_spans: bool = False


async def _read(
    call: ToolCall, hits: AsyncSearch, *, skip: int = 0, only_named_fields: bool = False
) -> _Lines:
    """Read a search until it finishes or the deadline passes. Raises TimeoutError if the cluster
    has not responded by then."""
    lines = _Lines()
    try:
        async with asyncio.timeout_at(call.deadline), aclosing(hits.pages()) as pages:
            async for page in pages:
                call.on_progress(page.progress)
                for hit in page.hits:
                    lines.times_ms.append(hit.timestamp_ms)
                    lines.has_spans |= may_be_span(hit.value or b"")
                    if len(lines.times_ms) > skip:
                        lines.rows.append(line_row(hit, only_named_fields=only_named_fields))
    except TimeoutError:
        if not call.progress.partitions_total:
            raise
        lines.is_finished = False
    return lines


def _report(call: ToolCall, lines: _Lines, *, newest_first: bool) -> Report:
    report = call.report(has_hits=bool(lines.times_ms))
    report.noun, report.shortened_advice = "lines", _SHORTENED_ADVICE
    if not lines.is_finished:
        advice = "Use a shorter time range or fewer topics."
        if (reached_ms := call.progress.reached_ms) is not None:
            rest = (
                same_range(None, reached_ms + 1) if newest_first else same_range(reached_ms, None)
            )
            advice = f"To search the rest, repeat the call with {rest[0]} and without skip."
        report.notes.insert(0, f"INCOMPLETE: the deadline stopped the search. {advice}")
    return report


async def search(call: ToolCall, arguments: SearchArguments) -> Report:
    """Return the newest or the oldest lines that match a query."""
    newest_first, fields = not arguments.oldest_first, split(arguments.fields)
    hits = async_search(
        query=arguments.query,
        newest_first=newest_first,
        # One more line shows whether the result is cut.
        limit=arguments.skip + arguments.limit + 1,
        fields=fields,
        **call.options(arguments),
    )
    lines = await _read(call, hits, skip=arguments.skip, only_named_fields=bool(fields))
    report = _report(call, lines, newest_first=newest_first)
    report.rows, report.skip = lines.rows[: arguments.limit], arguments.skip
    report.remaining = None if len(lines.rows) > arguments.limit else 0
    until_ms = call.progress.until_ms
    if newest_first and lines.times_ms:
        until_ms = lines.times_ms[0] + 1  # New lines must not shift the next page.
    report.same_range = same_range(call.progress.since_ms, until_ms)
    if lines.rows:
        order = "Newest" if newest_first else "Oldest"
        report.notes.append(f"{order} first. Rows omit pid, span_id and the record's headers.")
    else:
        report.notes.append("No more lines." if lines.times_ms else "No matching line was found.")
    return report


async def follow_request(call: ToolCall, arguments: RequestArguments) -> Report:
    """Return the tree of a trace that has spans, or else the lines with an id, oldest first.

    The lines are searched first. Unlike the tree, they have all their fields, every broker returns
    them, and a part of them is useful if the deadline passes.
    """
    try:
        request_id = id_in(arguments.id)
    except ValueError as error:
        raise InvalidRequestError(f"id {error}") from None
    # The search begins with the newest lines, because a deadline may stop it, and most requests
    # of interest are recent.
    hits = async_search(
        query=query_for(request_id),
        newest_first=True,
        limit=_REQUEST_LINES_MAX + 1,
        **call.options(arguments),
    )
    lines = await _read(call, hits)
    report = _report(call, lines, newest_first=True)
    if lines.is_finished and (lines.has_spans or len(lines.rows) > _REQUEST_LINES_MAX):
        try:
            if tree := await _trace_report(call, arguments):
                return tree
        except TimeoutError:
            report.notes.append(
                "Any spans are listed as lines, because their tree needs more time than the "
                "deadline allows."
            )
    report.notes += query_notes(request_id)
    if not lines.rows:
        report.notes.append("No line with this id was found.")
        return report
    report.warnings = [text for text in report.warnings if not is_about_missing_field(text)]
    rows, times_ms = lines.rows[:_REQUEST_LINES_MAX][::-1], lines.times_ms[:_REQUEST_LINES_MAX]
    report.notes.append(
        f"{counted(len(rows), 'line')} within {times_ms[0] - times_ms[-1]:,} ms, oldest first. "
        "Rows omit pid, span_id and the record's headers."
    )
    if len(lines.rows) > len(rows):
        report.notes.append(
            f"CUT: these are only the newest {len(rows):,} lines with this id. For earlier ones, "
            f'pass until="{format_timestamp(times_ms[-1] + 1)}".'
        )
    report.same_range = same_range(call.progress.since_ms, times_ms[0] + 1)
    report.show_page(rows, arguments.skip, arguments.limit)
    return report


async def _trace_report(call: ToolCall, arguments: RequestArguments) -> Report | None:
    """Return the tree of a trace, or None if it has no spans. Raises TimeoutError."""
    async with asyncio.timeout_at(call.deadline):
        trace = await async_search_trace(
            arguments.id, on_progress=call.on_progress, **call.options(arguments)
        )
    if not trace.spans:
        return None
    report = call.report(has_hits=True)
    add_trace(report, trace, arguments.skip, arguments.limit)
    return report


async def read_line(call: ToolCall, arguments: LineArguments) -> Report:
    """Return a part of one stored line. The first part also has the record's key and headers."""
    topic, partition, offset = parse_reference(arguments.ref)
    search = async_search_record(topic, partition, offset, **call.settings)
    async with asyncio.timeout_at(call.deadline):
        hits = [hit async for hit in search]
    if not hits:
        return error_report("No line has this ref. Retention or an erasure may have removed it.")
    hit = hits[0]
    text, start = text_of(readable(hit.value, hit.decoded_value)), arguments.start
    if start and start >= len(text):
        return error_report(f"start must be less than the line's length, {len(text)}.")
    part = fitting_prefix(text[start:], _PART_BYTES_MAX)
    end = start + len(part)
    row: dict[str, Any] = {"time": format_timestamp(hit.timestamp_ms), "text": part}
    if hit.value is None:
        row["tombstone"] = True
    envelope = {"key": text_of(readable(hit.key, hit.decoded_key))} if hit.key else {}
    envelope |= {f"headers.{name}": text_of(value) for name, value in hit.headers}
    if envelope and not start:
        row["record"] = fitting_fields(envelope, _HEADER_BYTES_MAX, _HEADERS_BYTES_MAX)
    notes = [f"Characters {start} to {end} of {len(text)}."]
    if end < len(text):
        notes.append(f"CUT: for the next part, repeat the call with start={end}.")
    advice = "`millstream search --format jsonl` prints a record's whole key and headers"
    return Report(notes, rows=[row], shortened_advice=advice)
