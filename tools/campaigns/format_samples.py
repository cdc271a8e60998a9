"""Reads the sample lines of other projects, with the times and levels that those projects expect.

Each reader takes the path of a checkout. None of them uses Millstream's parser.
"""

import csv
import json
import re
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import suppress
from datetime import UTC, datetime, tzinfo
from pathlib import Path
from typing import Any, NamedTuple
from zoneinfo import ZoneInfo

from dateutil import parser as dateutil_parser

from tools.campaigns import loghub


class Sample(NamedTuple):
    """A line with its annotations. None means that the source has no such annotation."""

    format: str
    text: str
    time: datetime | None
    level: str | None = None
    #: The zone of a time that names none.
    zone: tzinfo = UTC


# The projects have different levels, so only these classes are compared.
_LEVEL_CLASSES = {
    "debug": r"v|d|trace\d?|debug\d?|dbg|verbose|fine(r|st)?",
    "info": "i|inf|info|information|notice|note|success",
    "warning": "w|wrn|warn|warning",
    "error": "e|f|err|error|severe|crit|critical|fatal|alert|emerg|emergency|panic",
}
# The year of the dates that have none.
_LEAP_YEAR = 2024
# fail2ban's tests run in this zone.
_FAIL2BAN_ZONE = ZoneInfo("Europe/Zurich")
_CLOCK_OR_EPOCH = re.compile(r"\d:\d\d:\d|\d{8}")
# lnav infers a level from these fields. The line does not state it.
_LNAV_INFERRED = re.compile("body|errno|.*status.*")
_LNAV_ZONES = {"PDT": -7 * 3600, "CET": 3600, "MSK": 3 * 3600}
_CROWDSEC_ASSERTION = re.compile(
    r'results\["(?P<stage>[^"]+)"\](?P<event>\["[^"]+"\]\[\d+\])\.Evt\.'
    r'(?:Parsed|Enriched)\["(?P<name>\w+)"\] == (?P<value>".*")'
)
_CROWDSEC_LEVELS = ("level", "loglevel", "log_level", "apacheseverity", "sympa_loglevel")


def level_class(name: str | None) -> str | None:
    """Return the class of a level's name, or None if the name is unknown."""
    for level, names in _LEVEL_CLASSES.items():
        if name and re.fullmatch(names, name.strip().lower()):
            return level
    return None


def fail2ban_samples(checkout: Path) -> Iterator[Sample]:
    """Each file is a format. A comment ``failJSON`` states the time of the next line."""
    for path in sorted(filter(Path.is_file, checkout.glob("fail2ban/tests/files/logs/*"))):
        if path.name.startswith("zzz"):  # These test fail2ban itself, with invented formats.
            continue
        time = None
        for line in _lines(path):
            if comment := re.match("#+ ?failJSON:(.*)", line):
                time = json.loads(comment[1]).get("time")
            elif time and line.strip() and not line.startswith("#"):
                expected = dateutil_parser.parse(time).replace(tzinfo=_FAIL2BAN_ZONE)
                if _CLOCK_OR_EPOCH.search(line):  # Else the time is that of an earlier line.
                    yield Sample(path.name, line, expected, zone=_FAIL2BAN_ZONE)
                time = None


def lnav_samples(checkout: Path) -> Iterator[Sample]:
    """A format's own expressions mark the time and the level in each of its samples."""
    for path in sorted(checkout.glob("src/formats/*.json")):
        for name, definition in json.loads(path.read_bytes()).items():
            for sample in definition.get("sample", ()) if isinstance(definition, dict) else ():
                fields = _lnav_fields(definition, sample["line"])
                time = _lnav_time(fields.get(definition.get("timestamp-field", "timestamp")) or "")
                yield Sample(name, sample["line"], time, _lnav_level(definition, fields))


def _lnav_fields(definition: dict[str, Any], line: str) -> dict[str, Any]:
    if "regex" not in definition:
        return dict(json.loads(line))
    for expression in definition["regex"].values():
        pattern = re.sub(r"\(\?<(?=\w)", "(?P<", expression["pattern"])
        with suppress(re.error):  # Python lacks a few features of PCRE.
            if found := re.search(pattern, line, re.DOTALL):
                return found.groupdict()
    return {}


def _lnav_time(text: str) -> datetime | None:
    """Let dateutil read a time. Returns None unless it has both a date and a time of day."""
    if epoch := re.fullmatch(r"\+?(\d{10})[\d.]*", text):
        return datetime.fromtimestamp(int(epoch[1]), UTC)
    if re.fullmatch(r"[\d:.,]*|[\d-]*", text):
        return None
    text = re.sub(r"(?<=/\d{4}):", " ", text)
    text = re.sub(r"(?<=\d\d:\d\d:\d\d):", ".", text)
    text = re.sub(r"^(\d\d)\.?(\d\d) ", r"\1/\2 ", text)
    default = datetime(_LEAP_YEAR, 1, 1, tzinfo=UTC)
    return dateutil_parser.parse(text, default=default, yearfirst=True, tzinfos=_LNAV_ZONES)


def _lnav_level(definition: dict[str, Any], fields: dict[str, Any]) -> str | None:
    field = definition.get("level-field", "level")
    text = fields.get(field)
    if not text or _LNAV_INFERRED.fullmatch(field):
        return None
    names = [
        name
        for name, pattern in definition.get("level", {}).items()
        if re.search(pattern.replace("(?i)", ""), text, re.IGNORECASE)
    ]
    return next(filter(None, map(level_class, [text, *names])), None)


def crowdsec_samples(checkout: Path) -> Iterator[Sample]:
    """Each test of a parser is a format. Its assertions state the fields of each event, and the
    message identifies the line. Events whose message fits several lines are left out."""
    for path in sorted(checkout.glob(".tests/*/parser.assert")):
        lines = {line for log in path.parent.glob("*.log") for line in _lines(log)}
        events: dict[str, dict[str, str]] = defaultdict(dict)
        for found in filter(None, map(_CROWDSEC_ASSERTION.fullmatch, _lines(path))):
            if "dateparse" in found["event"]:
                with suppress(ValueError):  # Go has more escapes than JSON.
                    events[found["event"]][found["name"]] = json.loads(found["value"])
        for event in events.values():
            fitting = [line for line in lines if event.get("message", "\n") in line]
            if len(fitting) == 1 and "MarshaledTime" in event:
                time = datetime.fromisoformat(event["MarshaledTime"])
                level = next(filter(None, map(event.get, _CROWDSEC_LEVELS)), None)
                yield Sample(path.parent.name, fitting[0], time, level_class(level))


def loghub_samples(checkout: Path) -> Iterator[Sample]:
    """Each folder is a format, whose CSV file has the time and the level of each line."""
    for name, columns in loghub.SAMPLES.items():
        path = checkout / name / f"{name}_2k.log"
        rows = csv.DictReader(_lines(Path(f"{path}_structured.csv")))
        for line, row in zip(_lines(path), rows, strict=True):
            level = level_class(row["Level"]) if columns.has_level else None
            yield Sample(name, line, loghub.time_of(row, columns, _LEAP_YEAR), level)


def _lines(path: Path) -> list[str]:
    return path.read_text(encoding="utf-8", errors="replace").removesuffix("\n").split("\n")


#: The reader for the checkout that each variable names.
SOURCES: dict[str, Callable[[Path], Iterator[Sample]]] = {
    "FAIL2BAN": fail2ban_samples,
    "LNAV": lnav_samples,
    "CROWDSEC": crowdsec_samples,
    "LOGHUB": loghub_samples,
}
