"""Learns what the ambiguous dates and zone abbreviations of one source mean.

``03/05/26`` is 5 March 2026, 3 May 2026 or 26 May 2003. Each of these readings is a *layout*, such
as ``m/d/y``. A layout is ruled out if it gives an invalid date, or a date after the time at which
the lines were written. If a file was modified on 6 March 2026, the first layout also fits far
better than the last. Likewise, ``10:20 CST`` is Chinese time in a file that was modified at 02:20
UTC, and American time in one that was modified at 16:20. The same meaning applies to the times that
a user's parser reads.
"""

import re
from collections.abc import Callable, Iterable, Sequence
from datetime import UTC, date, datetime, timedelta, timezone, tzinfo
from functools import partial
from itertools import chain
from operator import methodcaller

from millstream_server.logs.entries.unformatted_times import unformatted_time_ns
from millstream_server.logs.fields.times.line_time import line_time_ns
from millstream_server.logs.formats.text import NO_BREAK_SPACES, with_plain_spaces
from millstream_server.logs.formats.time_zones import zone_named
from millstream_server.logs.formats.times import (
    DATE_LAYOUTS,
    SECOND_NS,
    TIME,
    UNAMBIGUOUS_ZONES,
    full_year,
)
from millstream_server.logs.parsers.definitions.rule import ParserRule
from millstream_server.logs.parsers.definitions.times import layout_pattern, rule_time_ns

# Each starts with a literal, which makes a search fast.
_DATE_SIGNS = [
    re.compile(rf"{sign}\d\d?{sign}(?<!\d{{3}}.\d\d.)\d\d(?:\d\d)?(?:,? | - |-)\d\d?:", re.ASCII)
    for sign in "/-"
]
_DATE = re.compile(r"(\d\d?)([-/])(\d\d?)\2(\d\d|\d{4})\b", re.ASCII)
# The meanings of the abbreviations that ``TIME`` does not resolve, the most frequent first. Each
# has three letters, and ends in T. One with a single meaning is rare, and could also be the first
# word of a message, so it applies only if it makes a line recent.
_OFFSETS = {
    "CST": ("-0600", "+0800"),
    "IST": ("+0530", "+0100", "+0200"),
    "ADT": ("-0300",),
    "BRT": ("-0300",),
    "ICT": ("+0700",),
    "MYT": ("+0800",),
    "NDT": ("-0230",),
    "NST": ("-0330",),
    "PHT": ("+0800",),
    "PKT": ("+0500",),
    "TRT": ("+0300",),
    "WAT": ("+0100",),
}
#: All known abbreviations of zones.
ZONE_NAMES = UNAMBIGUOUS_ZONES.union(_OFFSETS)
# One search for their last letter is faster than a search for each.
_ABBREVIATION_SIGN = re.compile(rf"T(?<={'|'.join(_OFFSETS)})(?<![A-Za-z]...)(?![A-Za-z])")
# Go writes an abbreviation after the offset.
_ABBREVIATIONS = {
    name: re.compile(rf" {name}\b(?<=[\dM] {name})(?<![-+]\d{{4}} {name})") for name in _OFFSETS
}
# Of a longer text, this many lines are examined. They are spread evenly, and include the last.
_LINES_MAX = 64
_RECENT = timedelta(days=7)
_LAST_YEAR = timedelta(days=366)
# Less than half of the smallest difference between two meanings of an abbreviation.
_RECENT_NS = 20 * 60 * SECOND_NS


def has_ambiguous_time(text: str) -> bool:
    """Return True if a text may have a time whose meaning depends on its source."""
    return _has_ambiguous_date(text) or has_ambiguous_zone(text)


def has_ambiguous_zone(text: str) -> bool:
    """Return True if a text has an abbreviation that only ``TimeConventions`` resolves."""
    return bool(_ABBREVIATION_SIGN.search(text))


class TimeConventions:
    """The meanings that the lines of a source have shown so far. ``zone`` is the reader's zone."""

    def __init__(self, zone: tzinfo) -> None:
        #: The argument of ``line_time_ns``.
        self.layouts: tuple[str, ...] = ()
        self._zone = zone
        # For each group of ``DATE_LAYOUTS``, the layouts that are still possible, the best first.
        self._possible: dict[str, Sequence[str]] = {}
        # The offset for each abbreviation.
        self._offsets: dict[str, str] = {}
        # The abbreviations that mean the reader's zone, in which a time is read anyway.
        self._local_names: set[str] = set()

    def learn(self, text: str, now_ms: int, rules: Sequence[ParserRule] = ()) -> None:
        """Examine some lines, which were written at ``now_ms`` at the latest. Their times may also
        have the layouts of some parsers."""
        now_ns = now_ms * 1_000_000
        text = with_plain_spaces(text)
        if _has_ambiguous_date(text):
            self._learn_layouts(list(filter(_has_ambiguous_date, text.split("\n"))), now_ns)
        for name in _OFFSETS if has_ambiguous_zone(text) else ():
            if name not in self._offsets and name in text:
                self._learn_offset(name, text.split("\n"), now_ns, rules)

    def with_offsets(self, texts: Sequence[str]) -> Sequence[str]:
        """Replace the ambiguous abbreviations by their offsets, and no-break spaces by spaces."""
        texts = _with_plain_spaces(texts)
        for name, offset in self._offsets.items():
            if name not in self._local_names:
                texts = _replaced(texts, name, offset)
        return texts

    def with_offsets_for(
        self, rule: ParserRule, times: Sequence[str], now_ms: int
    ) -> Sequence[str]:
        """Like ``with_offsets``, for the values of a parser's field ``time``. An abbreviation of
        the parser's own zone means that zone."""
        times = _with_plain_spaces(times)
        zone = zone_named(rule.time_zone) if rule.time_zone and self._offsets else None
        for name, offset in self._offsets.items():
            if zone or name not in self._local_names:
                own = _offset_in(zone, name, now_ms * 1_000_000) if zone else None
                times = _replaced(times, name, own or offset, rule.time_layout)
        return times

    def _learn_layouts(self, lines: list[str], now_ns: int) -> None:
        dates: dict[str, set[str]] = {}
        for line in _some(lines):
            time = TIME.search(line)
            found = _DATE.match(time[0]) if time else None
            if not found:
                continue
            group = found[2].join(("0", "0", "0" * len(found[4])))
            layouts = DATE_LAYOUTS[group]
            is_open = len(self._possible.get(group, layouts)) > 1
            is_new = found[0] not in dates.get(group, ())
            if is_open and is_new and any(_time_ns(line, now_ns, (each,)) for each in layouts):
                dates.setdefault(group, set()).add(found[0])
        today = datetime.fromtimestamp(now_ns // SECOND_NS, self._zone).date()
        for group, texts in dates.items():
            possible = self._possible.get(group, DATE_LAYOUTS[group])
            self._possible[group] = _fitting_layouts(possible, texts, today)
        self.layouts = tuple(chain(*self._possible.values()))

    def _learn_offset(
        self, name: str, lines: list[str], now_ns: int, rules: Sequence[ParserRule]
    ) -> None:
        if offset := _offset_in(self._zone, name, now_ns):
            self._offsets[name] = offset
            self._local_names.add(name)
            return

        def in_line(line: str, offset: str) -> int | None:
            return _time_ns(_replaced([line], name, offset)[0], now_ns, self.layouts)

        def in_field(rule: ParserRule, time: str, offset: str) -> int | None:
            [time] = _replaced([time], name, offset, rule.time_layout)
            return rule_time_ns(rule, time, UTC, now_ns)

        lines = [line for line in lines if name in line]
        usual = _some(list(filter(_ABBREVIATIONS[name].search, lines)))
        readings = chain(
            (partial(in_line, line) for line in usual),
            (
                partial(in_field, rule, time)
                for rule in rules
                for time in _times_in_layout(rule.time_layout, name, lines)
            ),
        )
        for read in readings:
            if offset := _fitting_offset(_OFFSETS[name], read, now_ns):
                self._offsets[name] = offset
                return


def _fitting_offset(
    offsets: Sequence[str], read: Callable[[str], int | None], now_ns: int
) -> str | None:
    """Return the best meaning of an abbreviation, given the time of a line for each. Returns None
    if the abbreviation does not belong to that time."""
    if read("+0000") == read("+0100"):
        return None
    ages_ns = {offset: now_ns - (read(offset) or 0) for offset in offsets}
    recent = [offset for offset, age in ages_ns.items() if abs(age) < _RECENT_NS]
    if len(offsets) == 1 and not recent:
        return None
    past = [offset for offset, age in ages_ns.items() if age > 0]
    return (recent or past or offsets)[0]


def _times_in_layout(layout: str, name: str, lines: list[str]) -> Iterable[str]:
    """Return the times in a sample of some lines, with an abbreviation that follows them."""
    try:
        pattern = re.compile(rf"{layout_pattern(layout).pattern}(?: {name})?", re.ASCII)
    except ValueError:  # The parser has no layout, or one with a code of a later release.
        return ()
    return (found[0] for found in map(pattern.search, _some(lines)) if found)


def _replaced(texts: Sequence[str], name: str, offset: str, layout: str = "") -> Sequence[str]:
    """Replace an abbreviation in lines, or in times with a parser's layout."""
    if name in layout:  # The layout accepts only the abbreviation itself.
        return texts
    if "%Z" in layout:
        return [text.replace(name, offset) for text in texts]
    return list(map(partial(_ABBREVIATIONS[name].sub, f" {offset}"), texts))


def _with_plain_spaces(texts: Sequence[str]) -> Sequence[str]:
    for space in () if all(map(str.isascii, texts)) else NO_BREAK_SPACES:
        texts = list(map(methodcaller("replace", space, " "), texts))
    return texts


def _has_ambiguous_date(text: str) -> bool:
    with_slashes, with_hyphens = _DATE_SIGNS
    return bool(with_slashes.search(text) or with_hyphens.search(text))


def _some(lines: list[str]) -> list[str]:
    """Return a sample of the lines, the last one first."""
    return lines[:: -1 - len(lines) // _LINES_MAX] + lines[:1]


def _time_ns(line: str, now_ns: int, layouts: tuple[str, ...]) -> int | None:
    return line_time_ns(line, UTC, now_ns, layouts) or unformatted_time_ns(
        line, UTC, now_ns, layouts
    )


def _offset_in(zone: tzinfo, name: str, now_ns: int) -> str | None:
    """Return the offset for an abbreviation that a zone has in winter or in summer."""
    now = datetime.fromtimestamp(now_ns // SECOND_NS, zone)
    if isinstance(zone, timezone):
        return f"{now:%z}" if f"{now:%z}" in _OFFSETS[name] else None
    seasons = (now.replace(month=month, day=1) for month in (1, 7))
    return next((f"{each:%z}" for each in seasons if each.tzname() == name), None)


def _fitting_layouts(layouts: Sequence[str], texts: set[str], today: date) -> Sequence[str]:
    """Return the layouts that some dates do not rule out, the best first."""
    ages = {}
    spans = {}
    for layout in layouts:
        try:
            dates = [_date(text, layout) for text in texts]
        except ValueError:
            continue
        ages[layout] = today - max(dates)
        spans[layout] = max(dates) - min(dates)
    # The writer's zone may be a day ahead.
    past = [layout for layout in ages if ages[layout].days >= -1]
    recent = [layout for layout in past if ages[layout] <= _RECENT]
    # The time of a copied file says little. But a wrong layout spreads days over months or years.
    fitting = sorted(
        recent or past or ages, key=lambda layout: (spans[layout], ages[layout] > _LAST_YEAR)
    )
    return fitting or layouts


def _date(text: str, layout: str) -> date:
    """Raises ValueError if the text is no valid date in this layout."""
    sign = layout[1]
    parts = dict(zip(layout.lower().split(sign), text.split(sign), strict=True))
    if len(parts["y"]) < 2:
        raise ValueError("a year has at least two digits")
    return date(full_year(parts["y"]), int(parts["m"]), int(parts["d"]))
