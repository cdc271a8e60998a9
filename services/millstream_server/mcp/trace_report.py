"""Converts a trace to the result of ``follow_request``. No I/O."""

from typing import Any

from millstream import Trace, TraceEvent, TraceLink, TraceRow
from millstream.shared.units.formats import format_timestamp
from millstream.shared.wording import counted
from millstream_server.cli.commands.logs.rendering.trace_highlights import highlights
from millstream_server.mcp.line_rows import reference
from millstream_server.mcp.marking import shortened
from millstream_server.mcp.report import Report

_NS_PER_MS = 1_000_000
_NAME_BYTES_MAX = 120
_TEXT_BYTES_MAX = 320
# The limit for the events of a row, and for its links.
_MEMBERS_MAX = 5


def add_trace(report: Report, trace: Trace, skip: int, limit: int) -> None:
    """Show a page of the tree. The first page also names the rows that matter most, because they
    may be far down."""
    report.noun = "rows"
    report.shortened_advice = "read_line returns all of a span or a line"
    report.notes.append(
        f"{counted(trace.spans, 'span')} ({trace.failed_spans:,} failed) and "
        f"{counted(trace.lines, 'line')} in {_milliseconds(trace.duration_ns):,} ms, from "
        f"{format_timestamp(trace.start_ns // _NS_PER_MS)}. The rows form a tree: a row's parent "
        "is the nearest earlier row with a smaller depth. self_ms is the time outside of a span's "
        "children. follow_request also takes the trace_id of a link."
    )
    report.warnings += trace.notes  # They can quote the names of services.
    for label, index in () if skip else highlights(trace.rows):
        row = trace.rows[index]
        self_ms = "unknown" if row.is_self_unknown else _milliseconds(row.self_ns)
        name = f"{row.service} {row.text}"
        step = f"{name}, self_ms {self_ms}"
        if label == "Slowest" and row.is_wait_slowest:
            step = f"the wait before {name}, waited_ms {_milliseconds(row.waited_ns)}"
        report.warnings.append(
            f"{label} step, at skip={index}: {step}, ref {_reference(row)}. {row.detail}".rstrip()
        )
    report.show_page(trace.rows, skip, limit)
    report.rows = list(map(_row, trace.rows[skip : skip + limit]))


def _row(row: TraceRow) -> dict[str, Any]:
    is_span = row.kind == "span"
    # The last event is often the exception.
    events = row.events[:-1][: _MEMBERS_MAX - 1] + row.events[-1:]
    links = row.links[:_MEMBERS_MAX]
    members = {
        "depth": row.depth,
        "kind": shortened(f"{row.span_kind} span" if is_span else row.kind, _NAME_BYTES_MAX),
        "start_ms": _milliseconds(row.start_ns),
        "duration_ms": _milliseconds(row.duration_ns),
        "self_ms": _milliseconds(row.self_ns) if is_span and not row.is_self_unknown else None,
        "waited_ms": _milliseconds(row.waited_ns),
        "attempt": row.attempt,
        "slowest": row.is_slowest or None,
        "level": row.level if row.has_failed or not is_span else None,
        "service": shortened(row.service, _NAME_BYTES_MAX),
        "message": shortened(row.text, _TEXT_BYTES_MAX),
        "detail": shortened(row.detail, _TEXT_BYTES_MAX),
        "events": list(map(_event, events)),
        "omitted_events": row.omitted_events + len(row.events) - len(events) or None,
        "links": list(map(_link, links)),
        "omitted_links": row.omitted_links + len(row.links) - len(links) or None,
        "omitted_spans": row.omitted_spans or None,
        "ref": _reference(row),
    }
    return _present(members)


def _event(event: TraceEvent) -> dict[str, Any]:
    return _present(
        {
            "at_ms": _milliseconds(event.time_ns),
            "name": shortened(event.name, _NAME_BYTES_MAX),
            "detail": shortened(event.detail, _NAME_BYTES_MAX),
        }
    )


def _link(link: TraceLink) -> dict[str, Any]:
    texts = {"trace_id": link.trace_id, "span_id": link.span_id, "detail": link.detail}
    return _present({name: shortened(text, _NAME_BYTES_MAX) for name, text in texts.items()})


def _present(members: dict[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in members.items() if value not in (None, "", [])}


def _reference(row: TraceRow) -> str:
    return row.topic and reference(row.topic, row.partition, row.offset)


def _milliseconds(nanoseconds: int | None) -> float | None:
    return None if nanoseconds is None else round(nanoseconds / _NS_PER_MS, 3)
