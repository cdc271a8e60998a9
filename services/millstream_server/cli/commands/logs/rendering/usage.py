"""Shows the usage of groups as a table, or as JSON objects."""

import shlex
from collections.abc import Iterator

from millstream import LogUsage, UsageGroup
from millstream.shared.wording import format_size
from millstream_server.cli.commands.logs.rendering.counts import value_label
from millstream_server.cli.commands.logs.rendering.local_time import describe_time
from millstream_server.cli.commands.logs.rendering.sparkline import sparkline
from millstream_server.cli.commands.logs.rendering.terminal_text import (
    BOLD,
    CYAN,
    DIM,
    PLAIN,
    YELLOW,
    Fragment,
    padded,
    width_of,
)
from millstream_server.runtime.text.control_characters import visible

_GAP = "  "
_LABEL_WIDTH_MIN = 12
# These columns are omitted, in this order, while values would be cut to less than this width.
_MINOR_TITLES = ("total", "trend")
_LABEL_WIDTH_WANTED = 60
_TREND_WIDTH_MAX = 15
# From this change on, a rise is highlighted, and shown as a factor.
_DOUBLING = 1.0


def usage_object(group: UsageGroup, usage: LogUsage, by: str) -> dict[str, object]:
    """Return a group as a JSON object. The value of a missing field is null."""
    return {
        "by": {by: group.value or None},
        "lines": group.lines,
        "bytes": group.size_bytes,
        "share": _share(group, usage),
        "linesPerDay": group.lines_per_day,
        "bytesPerDay": group.bytes_per_day,
        "change": group.change,
        "isNew": group.is_new,
        "dailyLines": group.daily_lines,
        "dailyBytes": group.daily_bytes,
        "firstDayMs": usage.first_day_ms,
        "condition": group.condition,
    }


def usage_rows(usage: LogUsage, by: str, width: int, *, is_wide: bool) -> Iterator[list[Fragment]]:
    """Yield a table with a row for each group and for the total. The wide form shortens no value,
    and has the condition of each group."""
    figures = [_figures(group, usage) for group in (*usage, usage.total)]
    widths = {
        title: max(len(title), *(len(row[title].text) for row in figures)) for title in figures[0]
    }
    labels = [value_label(group.value) for group in usage]
    label_width = max(map(width_of, [by, "total", *labels]))
    if not is_wide:
        free_width = width - sum(widths.values()) - len(_GAP) * len(widths)
        for title in _MINOR_TITLES:
            if title in widths and free_width < min(label_width, _LABEL_WIDTH_WANTED):
                free_width += widths.pop(title) + len(_GAP)
        label_width = min(label_width, max(_LABEL_WIDTH_MIN, free_width))

    def table_row(label: Fragment, cells: dict[str, Fragment]) -> list[Fragment]:
        return [
            Fragment(padded(label.text, label_width), label.style),
            *(
                Fragment(_GAP + cells[title].text.rjust(cell_width), cells[title].style)
                for title, cell_width in widths.items()
            ),
        ]

    yield table_row(Fragment(by, BOLD), {title: Fragment(title, BOLD) for title in widths})
    for group, label, cells in zip(usage, labels, figures, strict=False):
        yield table_row(Fragment(label, PLAIN if group.value else DIM), cells)
        if is_wide:
            yield [Fragment(_GAP + visible(shlex.quote(group.condition)), DIM)]
    yield table_row(Fragment("total", BOLD), figures[-1])


def footnote(usage: LogUsage) -> str:
    """Return the sentences that explain the table."""
    since = f"Sizes are before compression and replication, since {describe_time(usage.start_ms)}."
    if not usage.whole_days:
        return f"{since} That is too short for daily figures."
    if usage.whole_days == 1:
        return f"{since} That is too short for a trend."
    return f"{since} The last 24h are compared with the earlier daily average."


def _figures(group: UsageGroup, usage: LogUsage) -> dict[str, Fragment]:
    """Return the cells of a row by their titles."""
    share = _share(group, usage)
    cells = {}
    if group.lines_per_day is None or group.bytes_per_day is None:
        cells["lines"] = Fragment(f"{group.lines:,}")
        cells["bytes"] = Fragment(format_size(group.size_bytes))
    else:
        cells["lines/day"] = Fragment(_average(group.lines_per_day))
        cells["bytes/day"] = Fragment(format_size(round(group.bytes_per_day)))
        cells["total"] = Fragment(format_size(group.size_bytes))
    cells["share"] = Fragment(f"{share:.0%}" if share >= 0.01 else "<1%")
    if usage.whole_days > 1:
        # After a partial day, steady lines would seem to rise.
        whole_days = group.daily_bytes[-usage.whole_days :]
        cells["trend"] = Fragment(sparkline(whole_days, _TREND_WIDTH_MAX), CYAN)
        cells["last 24h"] = _change(group)
    return cells


def _share(group: UsageGroup, usage: LogUsage) -> float:
    total_bytes = usage.total.size_bytes
    return group.size_bytes / total_bytes if total_bytes else 0.0


def _average(lines: float) -> str:
    return f"{lines:,.0f}" if lines >= 1 else "<1"


def _change(group: UsageGroup) -> Fragment:
    if group.is_new:
        return Fragment("new", YELLOW)
    change = group.change
    if change is None:
        return Fragment("-", DIM)
    if change >= _DOUBLING:
        return Fragment(f"{change + 1:,.1f}x", YELLOW)
    percent = round(100 * change)
    return Fragment(f"{percent:+}%" if percent else "0%")
