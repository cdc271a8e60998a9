"""Shows records as log lines: time, level, service, message, other fields and tracebacks."""

import json
import re
from collections.abc import Container, Iterable, Iterator, Sequence
from decimal import Decimal
from typing import TYPE_CHECKING, Any, NamedTuple

from millstream.shared.search.local_buckets import local
from millstream.shared.tooling.hits import exception_titles, standard_level
from millstream.shared.units.formats import format_timestamp
from millstream_server.cli.commands.logs.rendering.highlights import Highlights
from millstream_server.cli.commands.logs.rendering.levels import level_style, short_level
from millstream_server.cli.commands.logs.rendering.local_time import zone_name
from millstream_server.cli.commands.logs.rendering.terminal_text import (
    BOLD,
    DIM,
    PLAIN,
    RED,
    UNDERLINE,
    Fragment,
    clipped,
    color_of,
    total_width,
    width_of,
    words,
    wrapped,
)
from millstream_server.cli.records.decoded_output import identifying_key, problem_label, readable
from millstream_server.logs.fields.bookkeeping import is_bookkeeping
from millstream_server.logs.fields.extraction.members import NESTED
from millstream_server.logs.fields.loki.streams import without_mark
from millstream_server.logs.fields.traces.spans import is_received_span
from millstream_server.logs.formats.level_names import RANKS
from millstream_server.logs.formats.text import visible_text
from millstream_server.runtime.text.control_characters import visible

if TYPE_CHECKING:
    from millstream import CoreFields, SearchHit

Row = list[Fragment]

_LEVEL_WIDTH_MIN = 5
_LEVEL_WIDTH_MAX = 8
_SERVICE_WIDTH_MIN = 8
_SERVICE_WIDTH_MAX = 24
# With less room for the message, the further rows of a record begin near the left edge.
_MESSAGE_WIDTH_MIN = 60
_NARROW_INDENT = 4
# The limits above which the short form omits text that does not match.
_MESSAGE_LENGTH_MAX = 1000
_VALUE_LENGTH_MAX = 120
_BINARY_LENGTH_MAX = 8
_FIELDS_MAX = 30
_BLOCK_EDGE_LINES = 20
_DEPTH_MAX = 4
# A reader must search a longer traceback for its exception, so the first row names it too.
_SHORT_TRACEBACK_LINES = 10
# A line's own time is shown if it differs from the record's timestamp by more than this.
_SAME_TIME_MS = 1000
# Fields that would fill the screen in access logs and container logs. They appear if they fit.
_MINOR = frozenset({"user_agent", "referer", "stream", "logtag"})
_REQUEST_LINE = re.compile(r"(?P<method>[A-Z]+) (?P<path>[^\s?]++)\S* HTTP/[\d.]+")
_LINE_BREAK = re.compile(r"\r?\n")
_NOT_TEXT = re.compile(r"[\x00-\x08\x0e-\x1a\udc80-\udcff]")
_NEEDS_QUOTES = re.compile(r'[\s"]|^$')


class _DisplayedHit(NamedTuple):
    record: "SearchHit"
    core: "CoreFields"
    level: str
    service: str


class LineLayout:
    """Lays out records in aligned columns, which widen as longer names appear.

    A heading shows the date and the time zone whenever they change. The wide form shows every field
    and shortens nothing.
    """

    def __init__(self, *, wide: bool) -> None:
        self._wide = wide
        self._heading = ""
        self._level_width = self._service_width = 0

    def rows(self, records: Sequence["SearchHit"], width: int) -> Iterator[Row]:
        """Yield the rows of hits."""
        for entry in self._measured(records, width):
            yield from self._rows(entry, [], width)

    def group_rows(
        self, groups: Sequence[Sequence[tuple["SearchHit", bool]]], width: int
    ) -> Iterator[Row]:
        """Yield the rows of groups of (record, whether it is a hit). A separator before each group
        names its partition. Hits are marked, and the other records are dimmed."""
        entries = iter(self._measured([record for group in groups for record, _ in group], width))
        for group in groups:
            first = group[0][0]
            yield from self._heading_rows(first.timestamp_ms, width)
            yield [Fragment(f"-- {visible(first.topic)}:{first.partition}", DIM)]
            for _, is_hit in group:
                for row in self._rows(
                    next(entries), [Fragment("> " if is_hit else "  ", BOLD)], width
                ):
                    yield row if is_hit else [Fragment(fragment.text, DIM) for fragment in row]

    def _measured(self, records: Sequence["SearchHit"], width: int) -> list[_DisplayedHit]:
        entries = []
        service_width_max = max(_SERVICE_WIDTH_MIN, min(_SERVICE_WIDTH_MAX, width // 5))
        for record in records:
            core = record.core_fields()
            level = clipped(visible(short_level(core.level or "")), _LEVEL_WIDTH_MAX)
            service = clipped(visible(core.service or record.topic), service_width_max)
            if level:
                self._level_width = max(self._level_width, _LEVEL_WIDTH_MIN, width_of(level))
            self._service_width = max(self._service_width, width_of(service))
            entries.append(_DisplayedHit(record, core, level, service))
        return entries

    def _heading_rows(self, timestamp_ms: int, width: int) -> Iterator[Row]:
        moment = local(timestamp_ms)
        heading = f"{moment:%a %Y-%m-%d} {zone_name(moment)}" if moment else "invalid time"
        if heading != self._heading:
            self._heading = heading
            yield [Fragment(f"── {heading} ".ljust(min(width, _MESSAGE_WIDTH_MIN), "─"), DIM)]

    def _rows(self, entry: _DisplayedHit, marker: Row, width: int) -> Iterator[Row]:
        yield from self._heading_rows(entry.record.timestamp_ms, width)
        moment = local(entry.record.timestamp_ms)
        clock = f"{moment:%H:%M:%S.%f}"[:-3] if moment else str(entry.record.timestamp_ms)
        shows_service = entry.service == entry.core.service or not entry.core.service
        body = _Body(entry.record, entry.core, wide=self._wide, shows_service=shows_service)
        columns = [*marker, Fragment(f"{clock} ", DIM)]
        if self._level_width:
            style = level_style(entry.core.level or "") or level_style(standard_level(entry.record))
            style = f"{BOLD} {style}" if style else BOLD
            is_match = entry.level in map(short_level, entry.record.matches)
            columns += _column(entry.level, self._level_width, style, is_match)
        name = entry.core.service or entry.record.topic
        is_match = body.highlights.has(name)
        columns += _column(entry.service, self._service_width, color_of(name), is_match)
        indent = total_width(columns)
        if width - indent < _MESSAGE_WIDTH_MIN:
            indent = total_width(marker) + _NARROW_INDENT
        rows = wrapped(
            columns,
            [*_pieces(body.message, width - total_width(columns)), *body.fields],
            indent,
            width,
        )
        free_width = width - total_width(rows[-1])
        for detail in body.details:
            if (free_width := free_width - total_width(detail)) < 0:
                break
            rows[-1] += detail
        yield from rows
        margin = Fragment(" " * (total_width(marker) + _NARROW_INDENT - 2) + "│ ", DIM)
        for line in body.blocks:
            rows = wrapped([], [line], _NARROW_INDENT, width - total_width([margin]))
            yield from ([margin, *row] for row in rows)


def _pieces(message: Row, free_width: int) -> Iterable[Row]:
    """Split a message into words, unless it fits into the rest of its first row."""
    return [message] if total_width(message) <= free_width else words(message)


def _column(text: str, width: int, style: str, is_match: bool) -> Row:
    """A match in a column is only underlined, because it is usually the same in every row."""
    padding = " " * (width + 1 - width_of(text))
    return [Fragment(text, f"{UNDERLINE} {style}" if is_match else style), Fragment(padding)]


class _Body:
    """The parts of a record that follow the columns."""

    def __init__(
        self, record: "SearchHit", core: "CoreFields", *, wide: bool, shows_service: bool
    ) -> None:
        self._wide = wide
        own = list(_flattened(core.other, () if record.is_event else NESTED))
        if core.time and abs(core.time.timestamp() * 1000 - record.timestamp_ms) > _SAME_TIME_MS:
            own.append(("time", format_timestamp(round(core.time.timestamp() * 1000))))
        is_plain = record.value is None or core.message == record.text
        origin = {
            "service": None if shows_service else core.service,
            "host": core.host,
            "logger": core.logger,
            "trace_id": core.trace_id,
            "pid": core.pid,
            "span_id": core.span_id,
        }
        details = [
            (name, str(value))
            for name, value in origin.items()
            if value is not None and not (is_plain and f"{name}=" in record.text)
        ]
        is_span = is_received_span(record.value or b"")
        # Every field of an event is data, whatever its name.
        names = set() if record.is_event else {name for name, _ in own}
        bookkeeping = {name for name in names if is_bookkeeping(name, is_span=is_span)}
        minor = names & _MINOR
        # Only the wide form shows these, unless they match.
        hidden = [(name, value) for name, value in own if name in bookkeeping]
        details += [(name, value) for name, value in own if name in minor]
        own = [
            (name, value) for name, value in own if name not in bookkeeping and name not in minor
        ]
        if request := _REQUEST_LINE.fullmatch(core.message or ""):
            own = [field for field in own if wide or field not in request.groupdict().items()]
            own.sort(key=lambda field: field[0] != "status")
        in_columns = [core.level or "", short_level(core.level or ""), core.service or ""]
        envelope = [
            ("key", readable(record.key, record.decoded_key)),
            *without_mark(record.headers),
        ]
        if (key := identifying_key(record)) is not None:
            own.insert(0, ("key", _decoded(key)))
        known = {*in_columns, *(value for _, value in details)}
        pairs = {*own, *details}
        for name, data in envelope:
            if data is None or (name, value := _decoded(data)) in pairs:
                continue
            if wide or value not in known:
                in_line = {"service": core.service, "host": core.host}.get(name) or value
                hidden.append((name if value == in_line else f"headers.{name}", value))
        if wide:
            hidden.append(("@record", f"{record.topic}:{record.partition}@{record.offset}"))
        values = [value for _, value in (*own, *details, *hidden)]
        self.highlights = Highlights(record.matches, [*in_columns, *values])

        #: The first line of the message.
        self.message: Row = []
        #: The lines below the record: the rest of the message, and tracebacks.
        self.blocks: list[Row] = []
        #: The fields that are always shown, and those that are shown if the last row has room.
        self.fields: list[Row] = []
        self.details: list[Row] = []
        is_raw = is_plain and not record.decoded_value
        self._add_message(
            record, visible_text(_decoded(record.value or b"")) if is_raw else core.message
        )
        if (core.exception or core.message or "").count("\n") >= _SHORT_TRACEBACK_LINES:
            self._add_exception(record)
        self._add_own_fields(own)
        for name, value in details:
            # From a span or an error, a reader goes on to `millstream trace ID`.
            is_lead = name == "trace_id" and (is_span or core.exception or _is_error(record))
            is_needed = wide or is_lead or name == "service" or self.highlights.has(value)
            (self.fields if is_needed else self.details).append(self._field(name, value))
        self.fields += [
            self._field(name, value) for name, value in hidden if wide or self.highlights.has(value)
        ]
        if first := self.fields or self.details:
            first[0][0] = Fragment("  " if self.message else "", DIM)
        if core.exception:
            self._add_block(_lines(core.exception))

    def _limit(self, length: int) -> int | None:
        return None if self._wide else length

    def _add_message(self, record: "SearchHit", text: str | None) -> None:
        decoded, value = record.decoded_value, record.value or b""
        if decoded and decoded.problem:
            self.message = [
                Fragment(f"{visible(problem_label(decoded))} ", DIM),
                *self.highlights.fragments(value.hex(), PLAIN, self._limit(_VALUE_LENGTH_MAX)),
            ]
        elif not (value or decoded) or text == "":
            self.message = [Fragment("(null)" if record.value is None else "(empty)", DIM)]
        elif not decoded and _is_binary(value):
            limit = self._limit(_BINARY_LENGTH_MAX)
            self.message = [
                Fragment(f"(binary, {len(value):,} bytes) ", DIM),
                *self.highlights.fragments(_decoded(value), PLAIN, limit, is_message=True),
            ]
        else:
            first, *rest = _lines(text or "")
            limit = self._limit(_MESSAGE_LENGTH_MAX)
            self.message = self.highlights.fragments(first, PLAIN, limit, is_message=True)
            self._add_block(rest)

    def _add_exception(self, record: "SearchHit") -> None:
        shown = "".join(fragment.text for fragment in self.message)
        for link, title in zip((" ", " caused by "), exception_titles(record), strict=False):
            if title not in shown:
                self.message.append(Fragment(link, DIM))
                self.message += self.highlights.fragments(
                    title, RED, self._limit(_VALUE_LENGTH_MAX)
                )

    def _add_own_fields(self, fields: Sequence[tuple[str, str]]) -> None:
        omitted = 0
        for index, (name, value) in enumerate(fields):
            if not self._wide and index >= _FIELDS_MAX and not self.highlights.has(value):
                omitted += 1
            elif len(lines := _lines(value)) > 1:
                self.blocks.append([Fragment(f"{clipped(visible(name), _VALUE_LENGTH_MAX)}:", DIM)])
                self._add_block(lines)
            else:
                self.fields.append(self._field(name, value))
        if omitted:
            self.fields.append([Fragment(" ", DIM), Fragment(f"…[+{omitted:,} fields]", DIM)])

    def _field(self, name: str, value: str) -> Row:
        """Return ``name=value``, after the space that separates it from the text before it."""
        quote = ""
        if _NEEDS_QUOTES.search(value) and not value.startswith(("[", "{")):
            quote = "'" if '"' in value else '"'
        label = visible(name) if self._wide else clipped(visible(name), _VALUE_LENGTH_MAX)
        return [
            Fragment(" ", DIM),
            Fragment(f"{label}={quote}", DIM),
            *self.highlights.fragments(value, DIM, self._limit(_VALUE_LENGTH_MAX)),
            Fragment(quote, DIM),
        ]

    def _add_block(self, lines: Sequence[str]) -> None:
        """Add lines below the record. The middle of a long block is omitted, except for matches."""
        is_long = not self._wide and len(lines) > 3 * _BLOCK_EDGE_LINES
        middle = range(_BLOCK_EDGE_LINES, len(lines) - _BLOCK_EDGE_LINES) if is_long else ()
        omitted, matches_left = 0, _BLOCK_EDGE_LINES
        for index, line in enumerate(lines):
            if index in middle:
                if not (matches_left and self.highlights.has(line)):
                    omitted += 1
                    continue
                matches_left -= 1
            if omitted:
                self.blocks.append([Fragment(f"…[+{omitted:,} lines]", DIM)])
                omitted = 0
            limit = self._limit(_MESSAGE_LENGTH_MAX)
            # Tabs after the indentation appear as escapes, so that a pasted line is found.
            text = line.lstrip(" \t")
            indentation = line.removesuffix(text).expandtabs(4)
            self.blocks.append(self.highlights.fragments(indentation + text, PLAIN, limit))


def _is_error(record: "SearchHit") -> bool:
    return RANKS.get(standard_level(record).lower(), 0) >= RANKS["error"]


def _flattened(
    fields: dict[str, Any], nested: Container[str], prefix: str = "", depth: int = 0
) -> Iterator[tuple[str, str]]:
    """Yield each value as text, under the name that a query uses for it. The objects that
    are ``nested`` add nothing to the names."""
    for name, value in fields.items():
        if isinstance(value, dict) and value and depth < _DEPTH_MAX:
            path = "" if not depth and name in nested else f"{prefix}{name}."
            yield from _flattened(value, nested, path, depth + 1)
        else:
            yield prefix + name, str(value) if isinstance(value, str | Decimal) else _as_json(value)


def _as_json(value: object) -> str:
    try:
        return json.dumps(value, ensure_ascii=False, separators=(",", ":"), default=str)
    except RecursionError:
        return "(nested too deeply)"


def _lines(text: str) -> list[str]:
    return _LINE_BREAK.split(text.strip("\r\n"))


def _is_binary(data: bytes) -> bool:
    """True unless the data looks like text, which may have a few bytes in another encoding."""
    start = data[:_MESSAGE_LENGTH_MAX]
    return 4 * len(_NOT_TEXT.findall(_decoded(start))) > len(start)


def _decoded(data: bytes) -> str:
    return data.decode("utf-8", "surrogateescape")
