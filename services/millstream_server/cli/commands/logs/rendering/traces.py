"""Shows a trace as a waterfall, or as JSON objects."""

from collections.abc import Iterator

from millstream import Trace, TraceEvent, TraceLink, TraceRow
from millstream.shared.search.local_buckets import local
from millstream.shared.units.formats import format_duration
from millstream.shared.wording import counted
from millstream_server.cli.commands.logs.rendering.levels import level_style, short_level
from millstream_server.cli.commands.logs.rendering.local_time import describe_time
from millstream_server.cli.commands.logs.rendering.terminal_text import (
    BOLD,
    DIM,
    PLAIN,
    RED,
    YELLOW,
    Fragment,
    clipped,
    color_of,
    padded,
    total_width,
    width_of,
    words,
    wrapped,
)
from millstream_server.cli.commands.logs.rendering.trace_highlights import highlights
from millstream_server.logs.formats.level_names import RANKS
from millstream_server.runtime.text.control_characters import visible

_NS_PER_MS = 1_000_000
_WIDTH_MIN = 50
# A pipe has no width, and the eye cannot follow longer rows.
_WIDTH_MAX = 140
_SERVICE_WIDTH_MAX = 20
_DURATION_WIDTH = len("59m59s") + 2
_SLOWEST = f"{BOLD} {YELLOW}"


def row_object(row: TraceRow, trace: Trace) -> dict[str, object]:
    """Return a row as a JSON object, without the members that it lacks."""
    moment = local((trace.start_ns + row.start_ns) // _NS_PER_MS)
    members: dict[str, object] = {
        "kind": row.kind,
        "depth": row.depth,
        "time": moment and moment.isoformat(timespec="milliseconds"),
        "startNs": row.start_ns,
        "durationNs": row.duration_ns,
        "selfNs": row.self_ns if row.kind == "span" and not row.is_self_unknown else None,
        "service": row.service or None,
        "level": row.level,
        "text": row.text,
        "detail": row.detail or None,
        "spanId": row.span_id,
        "spanKind": row.span_kind,
        "isSlowest": row.is_slowest,
        "isWaitSlowest": row.is_wait_slowest or None,
        "waitedNs": row.waited_ns,
        "attempt": row.attempt,
        "clockShiftNs": row.clock_shift_ns or None,
        "events": [
            {"timeNs": event.time_ns, "name": event.name, "detail": event.detail}
            for event in row.events
        ]
        or None,
        "links": [
            {"traceId": link.trace_id, "spanId": link.span_id, "detail": link.detail}
            for link in row.links
        ]
        or None,
        "omittedEvents": row.omitted_events or None,
        "omittedLinks": row.omitted_links or None,
        "omittedSpans": row.omitted_spans or None,
    }
    if row.topic:
        members |= {"topic": row.topic, "partition": row.partition, "offset": row.offset}
    return {name: value for name, value in members.items() if value is not None}


def waterfall(trace: Trace, width: int) -> Iterator[list[Fragment]]:
    """Yield the rows of a trace that has some. The summary comes last, where it stays visible."""
    width = max(_WIDTH_MIN, min(width, _WIDTH_MAX))
    layout = _Layout(trace, width)
    yield layout.heading()
    for row in trace:
        yield from layout.rows_of(row)
    yield []
    yield from wrapped([], words([Fragment(_totals(trace))]), 0, width)
    for label, index in highlights(trace.rows):
        row = trace.rows[index]
        text = f"{row.service} {row.text}"
        if label == "Slowest" and row.is_wait_slowest:
            text += f", waited {_duration(row.waited_ns or 0)} before it started"
        elif label == "Slowest":
            text += f", {_duration(row.self_ns or row.duration_ns or 0)}"
            if row.self_ns and row.self_ns != row.duration_ns:
                text += " without its child spans"
        if row.detail and row.kind == "span":
            text += f": {row.detail}"
        start = Fragment(
            f"{label}:".ljust(len("Slowest: ")), RED if label == "Failed" else _SLOWEST
        )
        indent = len(start.text)
        # A statement or a URL may have no spaces at which it could wrap.
        text = " ".join(clipped(word, width - indent) for word in visible(text).split(" "))
        yield from wrapped([start], words([Fragment(text)]), indent, width)


def _totals(trace: Trace) -> str:
    parts = counted(trace.lines, "line")
    if trace.spans:
        failed = f" ({trace.failed_spans:,} failed)" if trace.failed_spans else ""
        parts = f"{counted(trace.spans, 'span')}{failed} and {parts}"
    # The times of lines alone do not say how long the request took.
    relation = "in" if any(row.duration_ns is not None for row in trace) else "logged within"
    topics = len(trace.stand_in_topics)
    counts = {"service": len(trace.services) - topics, "topic": topics}
    sources = " and ".join(counted(count, noun) for noun, count in counts.items() if count)
    return (
        f"{parts} from {sources} {relation} "
        f"{_duration(trace.duration_ns)}, beginning {describe_time(trace.start_ns // _NS_PER_MS)}."
    )


class _Layout:
    """The columns of a waterfall: a mark, the service, the step, its duration and its bar."""

    def __init__(self, trace: Trace, width: int) -> None:
        self._trace_ns = trace.duration_ns
        self._span_names = {row.span_id: row.text for row in trace if row.kind == "span"}
        self._width = width
        longest = max(width_of(visible(name)) for name in ("SERVICE", *trace.services))
        self._service_width = min(longest, _SERVICE_WIDTH_MAX, width // 7)
        self._step_start = len("▶ ") + self._service_width + len(" ")
        self._bar_width = width // 4
        self._step_width = width - self._step_start - _DURATION_WIDTH - len(" ") - self._bar_width
        self._indent_max = self._step_width // 3
        self._level_width = 2 if all(2 * row.depth <= self._indent_max for row in trace) else 1

    def heading(self) -> list[Fragment]:
        """Return the names of the columns, and the scale of the bars."""
        names = f"  {'SERVICE':{self._service_width}} {'STEP':{self._step_width}}"
        scale = f"0{_duration(self._trace_ns):>{self._bar_width - 1}}"
        return [Fragment(f"{names}{'TIME':>{_DURATION_WIDTH}} {scale}", DIM)]

    def rows_of(self, row: TraceRow) -> Iterator[list[Fragment]]:
        """Yield the row with the bar, and further ones for its remarks, events and links."""
        service = visible(row.service)
        style = RED if row.has_failed else _SLOWEST if row.is_slowest else PLAIN
        mark = "✗" if row.has_failed else "▶" if row.is_slowest else " "
        indent = self._indent(row.depth)
        duration = "" if row.duration_ns is None else _duration(row.duration_ns)
        duration = duration and duration.rjust(_DURATION_WIDTH)
        step_width = self._step_width + _DURATION_WIDTH - len(duration)
        step = _fitted([Fragment(indent, DIM), *_title(row, style)], step_width)
        yield [
            Fragment(f"{mark} ", style),
            Fragment(f"{padded(service, self._service_width)} ", color_of(service)),
            *step,
            Fragment(" " * (step_width - total_width(step))),
            Fragment(f"{duration} ", style),
            *self._bar(row, style or color_of(service)),
        ]
        margin = Fragment(" " * (self._step_start + len(indent)))
        if remarks := list(_remarks(row)):
            yield _fitted([margin, Fragment("↳ ", DIM), *remarks], self._width)
        for event in row.events:
            yield self._event(event, row, margin)
        for link in row.links:
            yield self._link(link, margin)
        if omitted := _omissions(row):
            yield _fitted([margin, Fragment(f"… {omitted} not shown", DIM)], self._width)

    def _event(self, event: TraceEvent, span: TraceRow, margin: Fragment) -> list[Fragment]:
        """Return an event with its time after the start of its span, and its column in the bars."""
        style = RED if event.name == "exception" else PLAIN
        after_ns = event.time_ns - span.start_ns
        time = f" {'-' if after_ns < 0 else '+'}{_duration(abs(after_ns))} "
        width = self._width - self._bar_width - len(time)
        detail = Fragment(visible(f"  {event.detail}").rstrip(), DIM)
        step = _fitted([margin, Fragment(f"◆ {visible(event.name)}", style), detail], width)
        return [
            *step,
            Fragment(" " * (width - total_width(step)) + time, DIM),
            Fragment(" " * self._column(event.time_ns) + "◆", style),
        ]

    def _link(self, link: TraceLink, margin: Fragment) -> list[Fragment]:
        """Return a link. The margin gives way to its target, because the user needs a whole id."""
        if link.span_id in self._span_names:
            target = Fragment(f"→ {visible(self._span_names[link.span_id])}, in this trace")
        else:
            target = Fragment(f"→ trace {visible(link.trace_id or 'unknown')}")
        spaces = Fragment(margin.text[: max(0, self._width - width_of(target.text))])
        detail = Fragment(visible(f"  {link.detail}").rstrip(), DIM)
        return _fitted([spaces, target, detail], self._width)

    def _indent(self, depth: int) -> str:
        """Return the spaces for a level, or its number if they would not fit."""
        if depth > self._indent_max:
            return f"[{depth}] ".rjust(self._indent_max)
        return " " * (depth * self._level_width)

    def _bar(self, row: TraceRow, style: str) -> list[Fragment]:
        start = self._column(row.start_ns)
        waiting = start - self._column(max(0, row.start_ns - (row.waited_ns or 0)))
        before = Fragment(" " * (start - waiting) + "·" * waiting, DIM)
        if row.duration_ns is None:
            return [before, Fragment("•", level_style(row.level or "") or DIM)]
        length = self._column(row.start_ns + row.duration_ns) - start + 1
        if row.kind == "missing_span":
            return [before, Fragment("┄" * length, DIM)]
        return [before, Fragment("━" * length, style)]

    def _column(self, time_ns: int) -> int:
        return min(self._bar_width - 1, time_ns * self._bar_width // max(1, self._trace_ns))


def _title(row: TraceRow, style: str) -> Iterator[Fragment]:
    if row.kind == "missing_span":
        yield Fragment(visible(f"({row.text} {row.span_id})"), DIM)
        return
    if row.kind == "line" and row.level:
        yield Fragment(f"{visible(short_level(row.level))} ", level_style(row.level) or PLAIN)
    yield Fragment(visible(row.text), style or (BOLD if row.kind == "span" else PLAIN))
    if not _has_detail_below(row):
        yield Fragment(visible(f"  {row.detail}").rstrip(), DIM)


def _has_detail_below(row: TraceRow) -> bool:
    """False for an ordinary line, whose fields only fill the rest of its row."""
    return row.kind != "line" or _is_error(row)


def _remarks(row: TraceRow) -> Iterator[Fragment]:
    if row.is_slowest:
        yield Fragment("slowest", _SLOWEST)
        yield Fragment("  ")
    if row.waited_ns is not None:
        yield Fragment(f"waited {_duration(row.waited_ns)}  ")
    if row.attempt and (row.attempt > 1 or row.has_failed):
        yield Fragment(f"attempt {row.attempt}  ")
    if row.detail and _has_detail_below(row):
        yield Fragment(visible(row.detail), RED if _is_error(row) else DIM)


def _omissions(row: TraceRow) -> str:
    counts = {"span": row.omitted_spans, "event": row.omitted_events, "link": row.omitted_links}
    return ", ".join(counted(count, noun) for noun, count in counts.items() if count)


def _is_error(row: TraceRow) -> bool:
    return RANKS.get((row.level or "").lower(), 0) >= RANKS["error"]


def _fitted(fragments: list[Fragment], width: int) -> list[Fragment]:
    """Shorten fragments to at most ``width`` columns together."""
    kept = []
    for text, style in fragments:
        if width > 0:
            kept.append(Fragment(clipped(text, width), style))
            width -= width_of(kept[-1].text)
    return kept


def _duration(duration_ns: int) -> str:
    """Return a duration with three digits, or in its two largest units from a minute on."""
    for unit, unit_ns, limit in (("µs", 1e3, 999.5), ("ms", 1e6, 999.5), ("s", 1e9, 60)):
        if duration_ns / unit_ns < limit:
            return f"{duration_ns / unit_ns:.3g} {unit}"
    return format_duration(duration_ns // _NS_PER_MS)
