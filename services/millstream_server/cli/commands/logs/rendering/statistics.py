"""Shows the statistics of groups as a table."""

import math
from collections.abc import Iterator, Sequence
from decimal import Decimal

from millstream.shared.search.local_buckets import LocalTimeBuckets, local
from millstream_server.cli.commands.logs.rendering.counts import (
    Count,
    fitted,
    time_labels,
    value_label,
)
from millstream_server.cli.commands.logs.rendering.local_time import zone_name
from millstream_server.cli.commands.logs.rendering.terminal_text import (
    BOLD,
    Fragment,
    padded,
    width_of,
)
from millstream_server.runtime.text.control_characters import visible

_GAP = "  "
_LABEL_WIDTH_MIN = 12
_DECIMALS_MAX = 6
_SIGNIFICANT_DIGITS = 3
# From this size on, a double may lack some of the digits that a table shows.
_LONG_DECIMAL_MIN = 10**9


def statistics_table(
    counts: Sequence[Count], fields: Sequence[str], buckets: LocalTimeBuckets | None, width: int
) -> Iterator[list[Fragment]]:
    """Yield a heading and a row for each count. Labels are shortened to fit, but numbers never."""
    times = [] if buckets is None else [_aligned(_times(counts, buckets))]
    figures = [_aligned(["count", *(f"{count.hits:,}" for count in counts)])]
    figures += [_aligned([visible(name), *_figures(counts, name)]) for name in counts[0].stats]
    labels = [
        [visible(name), *(value_label(count.values[index]) for count in counts)]
        for index, name in enumerate(fields)
    ]
    widths = [max(map(width_of, column)) for column in labels]
    fixed = sum(width_of(column[0]) + len(_GAP) for column in (*times, *figures))
    free_width = width - fixed - len(_GAP) * (len(fields) - 1)
    while sum(widths) > free_width and max(widths, default=0) > _LABEL_WIDTH_MIN:
        widths[widths.index(max(widths))] -= 1
    labels = [[fitted(text, widths[at]) for text in column] for at, column in enumerate(labels)]
    heading, *rows = map(_GAP.join, zip(*times, *labels, *figures, strict=True))
    yield [Fragment(heading, BOLD)]
    yield from ([Fragment(row)] for row in rows)


def estimates_note(counts: Sequence[Count]) -> str:
    """Return a sentence about the errors of the estimated statistics, if there are any."""
    errors = {name: error for count in counts for name, error in count.relative_errors.items()}
    parts = [f"{visible(name)} ±{100 * error:g}%" for name, error in errors.items()]
    return f"~ marks an estimate: {', '.join(parts)}." if parts else ""


def _times(counts: Sequence[Count], buckets: LocalTimeBuckets) -> list[str]:
    """Return a column that names each bucket in its first row."""
    numbers = [count.bucket or 0 for count in counts]
    labels = time_labels(sorted(set(numbers)), buckets)
    first = local(buckets.start_of(numbers[0]))
    title = f"time ({zone_name(first)})" if first else "time"
    return [title, *(labels.pop(number, "") for number in numbers)]


def _figures(counts: Sequence[Count], name: str) -> Iterator[str]:
    """Yield the values of a statistic, with the same number of decimals."""
    values = [(count.stats[name], name in count.relative_errors) for count in counts]
    decimals = max(_decimals(float(value or 0), is_estimate) for value, is_estimate in values)
    if name.startswith("avg("):  # An average has the cents of its sum.
        sums = (count.stats.get(f"sum{name.removeprefix('avg')}") for count in counts)
        decimals = max(decimals, *(_decimals(float(one or 0), False) for one in sums))
    for value, is_estimate in values:
        if value is None:
            text = "·"
        elif isinstance(value, int):  # Formatting it as a float could round it.
            text = f"{value:,}.{'0' * decimals}".removesuffix(".")
        elif isinstance(value, Decimal) and abs(value) >= _LONG_DECIMAL_MIN:
            text = f"{value:,f}"
        else:
            number = float(value)
            text = f"{number:,.{decimals}f}" if 1e-4 <= abs(number) < 1e15 else f"{number:.6g}"
        yield "~" * is_estimate + text


def _decimals(value: float, is_estimate: bool) -> int:
    """Return all decimals of a short number, or else enough for its leading digits."""
    if not math.isfinite(value):
        return 0
    if round(value, _SIGNIFICANT_DIGITS) != value or is_estimate:
        leading = float(f"{value:.{_SIGNIFICANT_DIGITS}g}")
        value = leading if is_estimate or abs(value) < 10 else round(value, 1)
    return next((n for n in range(_DECIMALS_MAX) if round(value, n) == value), _DECIMALS_MAX)


def _aligned(column: Sequence[str]) -> list[str]:
    width = max(map(width_of, column))
    return [padded(text, width, right=True) for text in column]
