"""Shows counts as a bar chart, or as JSON objects."""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from decimal import Decimal
from typing import NamedTuple

import msgspec

from millstream import SearchCount
from millstream.shared.search.local_buckets import DAY_MS, LocalTimeBuckets, local
from millstream_server.cli.commands.logs.rendering.levels import level_style
from millstream_server.cli.commands.logs.rendering.local_time import MINUTE_MS, zone_name
from millstream_server.cli.commands.logs.rendering.terminal_text import (
    BOLD,
    CYAN,
    DIM,
    NAME_COLORS,
    PLAIN,
    Fragment,
    clipped,
    color_of,
    padded,
    width_of,
)
from millstream_server.runtime.text.control_characters import visible
from millstream_server.runtime.text.json_numbers import json_number

_GAP = "  "
_BAR_WIDTH_MIN = 10
_BAR_WIDTH_MAX = 60
_LABEL_WIDTH_MIN = 6
_SERIES_MAX = 8
_SERIES_WIDTH_MAX = 20
# In a chart with more rows than this, a run of empty buckets becomes one row.
_ROWS_MAX = 100
_EMPTY_RUN_MAX = 3
_EIGHTHS = " ▏▎▍▌▋▊▉"
_MISSING = "(none)"


class Count(NamedTuple):
    """The number of hits with these values, in the bucket with this number."""

    bucket: int | None
    values: tuple[str, ...]
    hits: int
    stats: Mapping[str, float | Decimal | None] = {}
    relative_errors: Mapping[str, float] = {}
    #: The indexes in ``values`` that name an event's empty text.
    empty_texts: Collection[int] = ()


def in_buckets(groups: Iterable[SearchCount], buckets: LocalTimeBuckets | None) -> list[Count]:
    """Return the groups with the numbers of their buckets."""
    return [
        Count(
            _bucket_of(one, buckets),
            one.values,
            one.count,
            {**one.stats, **one.decimals},
            one.relative_errors,
            tuple(index for index, value in enumerate(one.nullable_values) if value == ""),
        )
        for one in groups
    ]


def lines_per_bucket(
    groups: Iterable[SearchCount], buckets: LocalTimeBuckets | None
) -> Counter[int]:
    """Return the number of lines in each bucket, although a line can be in several groups."""
    lines: Counter[int] = Counter()
    for group in groups:
        number = _bucket_of(group, buckets) or 0
        lines[number] = group.bucket_total or lines[number] + group.count
    return lines


def _bucket_of(group: SearchCount, buckets: LocalTimeBuckets | None) -> int | None:
    start_ms = group.bucket_start_ms
    return None if buckets is None or start_ms is None else buckets.number_of(start_ms)


def count_object(
    count: Count, fields: Sequence[str], buckets: LocalTimeBuckets | None
) -> dict[str, object]:
    """Return a count as a JSON object. The value of a missing field is null."""
    out: dict[str, object] = {}
    if buckets is not None and count.bucket is not None:
        start_ms = buckets.start_of(count.bucket)
        moment = local(start_ms)
        out.update(time=moment and moment.isoformat(), timestampMs=start_ms)
    if fields:
        out["by"] = {
            name: "" if index in count.empty_texts else value or None
            for index, (name, value) in enumerate(zip(fields, count.values, strict=True))
        }
    out["count"] = count.hits
    for name, value in count.stats.items():
        out[name] = msgspec.Raw(f"{value:f}") if isinstance(value, Decimal) else json_number(value)
    if count.relative_errors:
        out["relativeErrors"] = count.relative_errors
    return out


def chart_by_value(
    counts: Sequence[Count], fields: Sequence[str], total: int, width: int
) -> Iterator[list[Fragment]]:
    """Yield a row with a bar for each count. ``total`` includes the counts that are not shown."""
    titles = [visible(name) for name in fields]
    labels = [[value_label(value) for value in count.values] for count in counts]
    widths = [max(map(width_of, column)) for column in zip(titles, *labels, strict=True)]
    widths[0] = max(widths[0], len("total"))
    count_width = max(len("count"), len(f"{total:,}"))
    fixed = len(_GAP) * (len(fields) + 2) + count_width + len("100%")
    for _ in range(sum(widths) + fixed + _BAR_WIDTH_MIN - width):
        widths[widths.index(max(widths))] -= max(widths) > _LABEL_WIDTH_MIN
    bar_width = min(_BAR_WIDTH_MAX, width - fixed - sum(widths))
    heading = [*map(padded, titles, widths), "count".rjust(count_width)]
    yield [Fragment(_GAP.join(heading), BOLD)]
    for count, texts in zip(counts, labels, strict=True):
        style = _style_of(count.values)
        share = f"{count.hits / total:.0%}" if count.hits * 100 >= total else "<1%"
        yield [
            Fragment(_GAP.join(map(fitted, texts, widths)), PLAIN if any(count.values) else DIM),
            Fragment(f"{_GAP}{count.hits:>{count_width},}"),
            Fragment(f"{_GAP}{share:>4}{_GAP}", DIM),
            *_bar([(count.hits, style)], counts[0].hits, bar_width),
        ]
    yield _total_row(sum(widths) + len(_GAP) * (len(fields) - 1), total, count_width)


class _ChartSeries(NamedTuple):
    """A column of the chart over time."""

    title: str
    style: str
    hits: Counter[int]

    @property
    def width(self) -> int:
        return max(width_of(self.title), len(f"{self.hits.total():,}"))

    def cell(self, hits: int) -> Fragment:
        text = padded(f"{hits:,}" if hits else "·", self.width, right=True)
        return Fragment(_GAP + text, PLAIN if hits else DIM)


def chart_over_time(
    counts: Sequence[Count],
    lines: Counter[int],
    buckets: LocalTimeBuckets,
    numbers: range,
    width: int,
) -> Iterator[list[Fragment]]:
    """Yield a row for each bucket in ``numbers``. The most frequent values each get a column, and a
    part of the bar in their color. Groups that overlap cannot be stacked, so they
    share a plain bar."""
    total = _ChartSeries("count", CYAN, lines)
    overlaps = sum(count.hits for count in counts) > lines.total()
    rows = list(_rows(numbers, sorted(total.hits)))
    labels = time_labels([row for row in rows if isinstance(row, int)], buckets)
    first = local(buckets.start_of(numbers.start))
    title = f"time ({zone_name(first)})" if first else "time"
    label_width = max(map(len, [title, *labels.values()]))
    free_width = width - label_width - total.width - 2 * len(_GAP)
    series = _series(
        counts, lines, free_width - max(_BAR_WIDTH_MIN, min(free_width // 3, _BAR_WIDTH_MAX))
    )
    bar_width = min(_BAR_WIDTH_MAX, free_width - sum(column.width + len(_GAP) for column in series))
    highest = max(total.hits.values())
    yield [
        Fragment(f"{title:<{label_width}}{_GAP}{total.title:>{total.width}}", BOLD),
        *(
            Fragment(_GAP + padded(column.title, column.width, right=True), column.style)
            for column in series
        ),
    ]
    for row in rows:
        if isinstance(row, range):
            yield [Fragment(f"… {row.stop - row.start:,} empty buckets".rjust(label_width), DIM)]
            continue
        parts = [
            (column.hits[row], column.style)
            for column in (series if series and not overlaps else [total])
        ]
        yield [
            Fragment(labels[row].rjust(label_width), PLAIN if total.hits[row] else DIM),
            *(column.cell(column.hits[row]) for column in (total, *series)),
            Fragment(_GAP),
            *_bar(parts, highest, bar_width),
        ]
    yield [
        *_total_row(label_width, total.hits.total(), total.width),
        *(column.cell(column.hits.total()) for column in series),
    ]


def _total_row(label_width: int, total: int, count_width: int) -> list[Fragment]:
    return [Fragment(f"{padded('total', label_width)}{_GAP}{total:>{count_width},}", BOLD)]


def _rows(numbers: range, filled: Sequence[int]) -> Iterator[int | range]:
    """Yield the number of each bucket, or a range for a long run of empty buckets."""
    is_long = numbers.stop - numbers.start > _ROWS_MAX
    start = numbers.start
    for stop in (*filled, numbers.stop):
        empty = range(start, stop)
        yield from [empty] if is_long and stop - start > _EMPTY_RUN_MAX else empty
        if stop < numbers.stop:
            yield stop
        start = stop + 1


def time_labels(numbers: Sequence[int], buckets: LocalTimeBuckets) -> dict[int, str]:
    """Return a label for each bucket. It has the date and the time zone only where they change."""
    labels = {}
    date, zone = "", None
    for number in numbers:
        start_ms = buckets.start_of(number)
        if (moment := local(start_ms)) is None:
            labels[number] = str(start_ms)
            continue
        parts = [zone_name(moment)] if zone not in (None, zone_name(moment)) else []
        zone = zone_name(moment)
        if date != (date := f"{moment:%a %Y-%m-%d}"):
            parts.append(date)
        if buckets.interval_ms % 1000:
            parts.append(f"{moment:%H:%M:%S.%f}"[:-3])
        elif buckets.interval_ms % DAY_MS:
            parts.append(
                f"{moment:%H:%M:%S}" if buckets.interval_ms % MINUTE_MS else f"{moment:%H:%M}"
            )
        labels[number] = " ".join(parts)
    return labels


def _series(counts: Sequence[Count], lines: Counter[int], free_width: int) -> list[_ChartSeries]:
    """Return a column for as many values as fit into ``free_width``, and one for the rest."""
    by_values: dict[tuple[str, ...], Counter[int]] = {}
    for count in counts:
        if count.values:
            by_values.setdefault(count.values, Counter())[count.bucket or 0] = count.hits
    ranked = sorted(by_values, key=lambda values: (-by_values[values].total(), values))
    title_width = max(_LABEL_WIDTH_MIN, min(free_width // 2, _SERIES_WIDTH_MAX))
    named: list[_ChartSeries] = []
    for values in ranked[:_SERIES_MAX]:
        taken = {column.style for column in named}
        style = next(style for style in (_style_of(values), *NAME_COLORS) if style not in taken)
        title = clipped("/".join(map(value_label, values)), title_width)
        named.append(_ChartSeries(title, style, by_values[values]))
    omitted = lines.copy() if by_values else Counter()
    for hits in by_values.values():
        omitted.subtract(hits)
    other = _ChartSeries("(other)", DIM, +omitted)
    for values in ranked[_SERIES_MAX:]:
        other.hits.update(by_values[values])
    while True:
        series = [*named, other] if other.hits else named
        if len(named) <= 1 or sum(column.width + len(_GAP) for column in series) <= free_width:
            return series
        other.hits.update(named.pop().hits)


def fitted(label: str, width: int) -> str:
    """Fit a label into a column. Long values such as tracebacks often differ only at the end."""
    if width_of(label) > width:
        end = clipped(label[::-1], width // 2 + 1)[-2::-1]
        label = clipped(label, width - width_of(end)) + end
    return padded(label, width)


def value_label(value: str) -> str:
    """Return the value of a field as a chart shows it."""
    return visible(value) or _MISSING


def _style_of(values: Sequence[str]) -> str:
    return level_style(values[0]) or color_of(values[0])


def _bar(parts: Sequence[tuple[int, str]], highest: int, width: int) -> Iterator[Fragment]:
    """Yield a bar that consists of (hits, style) parts. Any hit makes the bar visible. Each of
    several parts gets at least one column, unless there are more parts than columns."""
    parts = [part for part in parts if part[0]]
    least = 8 if 1 < len(parts) <= width else 0
    length = max(1, least * len(parts), round(8 * width * sum(hits for hits, _ in parts) / highest))
    hits = drawn = 0
    for index, (part_hits, style) in enumerate(parts if width > 0 else (), 1):
        hits += part_hits
        eighths = max(8 * drawn + least, round(8 * width * hits / highest))
        eighths = (
            length if index == len(parts) else min(eighths, length - least * (len(parts) - index))
        )
        # Only the end of the bar can fill a part of a column.
        end = _EIGHTHS[eighths % 8].strip() if index == len(parts) else ""
        yield Fragment("█" * (eighths // 8 - drawn) + end, style)
        drawn = eighths // 8
