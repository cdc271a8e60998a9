"""Finds the time of a line whose source has no format that ``line_time_ns`` knows.

These rules accept a time that stands in a column of its own, as in ``web7 [31/Jan/2026:12:00:00
+0000] ...``, but not one that a sentence mentions, as in ``expired on 2020-01-01 00:00:00``. They
are less certain than a format, so a source that begins with a format does not use them. They affect
only the timestamps of new records, so they can change without any effect on sealed segments.
"""

import re
from collections.abc import Iterator
from datetime import tzinfo

from millstream_server.logs.fields.parsing.json_object import parse_object, repaired_object
from millstream_server.logs.fields.times.line_time import MAY_HAVE_TIME
from millstream_server.logs.formats.text import visible_text
from millstream_server.logs.formats.times import SECOND_NS, TIME, parse_time_ns

_DAY_NS = 86_400 * SECOND_NS
_BEFORE_CHARS_MAX = 140
_START_CHARS = _BEFORE_CHARS_MAX + 80
# The text before a time that ends its line.
_HEADING = re.compile(
    r"[-=#* ]*+(?:(?:start|end)[-_ ]?(?:date|time)|(?:start|end) of [\w ]+ at"
    r"|(?:\S++(?<=:) )?(?:\w++ )?(?:started|ended|finished|completed|run(?= at)))(?: at| on)?:? ++",
    re.IGNORECASE,
)
_WORD = r"[A-Za-z][a-z]++"
_SENTENCE = re.compile(rf"(?<!\S){_WORD}:? [a-z]{{2,}}+(?![^\s:,])")
# The text before a time that is a column.
_BEFORE_COLUMN = re.compile(
    r'[("]'
    r"|(?:\S| \[).*(?:[\[|\t\]>]|::) *+"  # a bracket or a separator
    rf"|(?!{_WORD}:)[\w.-]++:"  # the name of a component
    r"|\[ ?[A-Z]++ ++|\([A-Z]\) "  # a level
    r"|(?:\S++ ++){0,3}(?:[A-Z-]|\S*\d) ++"  # a letter, an address or a number
)
_CLOCK = re.compile(r":\d\d?:\d")
_ONE_WORD = re.compile(r"\w++ ")
_ZONE_FIRST = re.compile(r"\[([A-Z]{3,4}|[-+]\d+) ([^\]]++)\]")
# A number alone could be an ID, so it needs a fraction, brackets or a known prefix.
_EPOCH = re.compile(
    r"(?:(?:\d{1,7} ++)?(?=\d{10}\.\d{3})"  # Squid and strace
    r"|\[(?=[\d.]++\])"  # Nagios and NSD
    r"|#\+?(?=\d++$)"  # the history of a shell
    r"|(?:\S++ ){1,3}?(?:msg=)?audit\("  # auditd
    r"|\d++:signal-handler \("  # Redis
    r")(1\d{9}(?:\.\d++)?)(?!\w)"
)
_EPOCH_AND_DATE = re.compile(r"(?:\S++ ){0,3}?(\d{10}) (\d{4}[-/.]\d\d[-/.]\d\d) ")
# The label of daemontools, runit and s6, whose clock is ten seconds ahead.
_TAI64N = re.compile(r"@40000000([\da-f]{8})([0-3][\da-f]{7}) ")
_TAI_AHEAD_S = 10
_TIME_KEY = re.compile(
    r"[@_]?(?:event|log|edgestart)?_?(?:time|timestamp|datetime)_?(?:[mun]s|utc|local|iso8601)?|t",
    re.IGNORECASE,
)
# Firewalls write the time of an event among many pairs.
_TIME_PAIR = re.compile(r"(?: eventtime|utcTime| rt)=(\S++)")
# In some locales, Java writes the month of an access line as "Sept" or "sept.".
_LOCAL_MONTH = re.compile(r"(?<=\[\d\d/)([A-Za-z]{3})[a-z]?\.?(?=/\d{4}:)")


def unformatted_time_ns(
    text: str, zone: tzinfo, reference_ns: int, layouts: tuple[str, ...]
) -> int | None:
    """Return the time of a line, or None. The arguments are those of ``line_time_ns``."""
    if not MAY_HAVE_TIME.search(text):
        return None
    times = _in_json(text) if text[0] == "{" else _in_text(visible_text(text))
    for time in times:
        time_ns = parse_time_ns(time, zone, reference_ns, layouts)
        if time_ns and time_ns < reference_ns + _DAY_NS:
            return time_ns
    return None


def _in_json(text: str) -> Iterator[str]:
    try:
        fields = parse_object(text) or repaired_object(text) or {}
    except RecursionError:
        return
    instant = fields.get("instant")  # Log4j's JsonLayout
    if type(instant) is dict:
        seconds, nanos = instant.get("epochSecond"), instant.get("nanoOfSecond", 0)
        if isinstance(seconds, str | int) and isinstance(nanos, str | int):
            yield f"{seconds}.{nanos:0>9}"
    for key in filter(_TIME_KEY.fullmatch, fields):
        if isinstance(fields[key], str | int):
            yield str(fields[key])


def _in_text(text: str) -> Iterator[str]:
    yield from _at_start(text[:_START_CHARS])
    if "=" in text and (pair := _TIME_PAIR.search(text)):
        yield pair[1]


def _at_start(text: str) -> Iterator[str]:
    if epoch := _EPOCH.match(text):
        yield epoch[1]
    elif label := _TAI64N.match(text):
        yield f"{int(label[1], 16) - _TAI_AHEAD_S}.{int(label[2], 16):09}"
    elif columns := _EPOCH_AND_DATE.match(text):
        noon_ns = parse_time_ns(f"{columns[2]} 12:00:00")
        if noon_ns and abs(int(columns[1]) * SECOND_NS - noon_ns) < 2 * _DAY_NS:
            yield columns[1]
    elif _CLOCK.search(text):
        text = _LOCAL_MONTH.sub(lambda month: month[1].title(), text)
        if bracketed := _ZONE_FIRST.match(text):
            yield f"{bracketed[2]} {bracketed[1]}"
        if (found := TIME.search(text)) and _is_own_time(found):
            yield found[0]


def _is_own_time(found: re.Match[str]) -> bool:
    """Return True if the first time in a line is a column, or ends the heading of a run."""
    before = found.string[: found.start()]
    after = found.string[found.end() :]
    if not after.strip("-=#*.]) "):
        return bool(_HEADING.fullmatch(before))
    if _SENTENCE.search(before) or len(before) > _BEFORE_CHARS_MAX:
        return False
    _, _, fraction, *_ = found.groups()
    return bool(_BEFORE_COLUMN.fullmatch(before) or (fraction and _ONE_WORD.fullmatch(before)))
