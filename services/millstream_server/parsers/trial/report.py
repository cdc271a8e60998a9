"""Tries a parser on lines, and reports samples and likely mistakes. No I/O."""

from collections import Counter
from collections.abc import Iterator, Sequence
from datetime import UTC, timedelta, timezone, tzinfo
from itertools import islice
from typing import NamedTuple

from msgspec.structs import replace

from millstream.v1 import parser_service_pb2 as pb
from millstream_server.logs.fields.levels import LEVEL
from millstream_server.logs.fields.parsed_line import ParsedLine
from millstream_server.logs.fields.parsers import matching
from millstream_server.logs.fields.parsers.parser_set import ParserSet
from millstream_server.logs.formats.level_names import LEVELS
from millstream_server.logs.formats.parsers.rule import ParserRule
from millstream_server.logs.formats.parsers.times import (
    MILLISECONDS_FIELD,
    counts_milliseconds,
    milliseconds_in,
    rule_time_ns,
)
from millstream_server.logs.formats.times import SECOND_NS
from millstream_server.parsers.trial.task import LINES_MAX, TrialTask
from millstream_server.runtime.text.quantities import counted

_MATCHED_SAMPLES = 5
_UNMATCHED_SAMPLES = 3
_SAMPLE_LENGTH_MAX = 2000
_QUOTED_LENGTH_MAX = 60
_QUOTED_LEVELS_MAX = 8
_NS_PER_MS = 1_000_000
_OTHER_ZONE = timezone(timedelta(hours=1))


class _MatchedLine(NamedTuple):
    line: ParsedLine
    match: matching.RuleMatch
    time_ms: int | None


def report_of(task: TrialTask) -> pb.TestParserResponse:
    """Run a trial."""
    matched = []
    unmatched = []
    for line, timestamp_ms in islice(_selected_lines(task), LINES_MAX):
        if match := matching.match_line(task.rule, line):
            matched.append(_MatchedLine(line, match, _time_ms(task.rule, match, UTC, timestamp_ms)))
        else:
            unmatched.append(line)
    response = pb.TestParserResponse(
        tested_lines=len(matched) + len(unmatched),
        matched_lines=len(matched),
        samples=map(_sample, matched[:_MATCHED_SAMPLES]),
        warnings=[
            *_unreadable_times(task.rule, matched),
            *_assumed_zone(task.rule, matched),
            *_unknown_levels(matched),
            *_lost_levels(task.rule, matched),
            *_overlaps(task, matched),
        ],
    )
    for line in unmatched[:_UNMATCHED_SAMPLES]:
        response.samples.add(text=_shortened(matching.unwrapped_text(line)))
    return response


def _selected_lines(task: TrialTask) -> Iterator[tuple[ParsedLine, int]]:
    for record in task.lines:
        line = ParsedLine(record.topic, record.key, record.value, record.headers)
        if matching.meets_condition(task.rule, line):
            yield line, record.timestamp_ms


def _time_ms(
    rule: ParserRule, match: matching.RuleMatch, zone: tzinfo, timestamp_ms: int
) -> int | None:
    text = match.fields.get("time")
    time_ns = rule_time_ns(rule, text, zone, timestamp_ms * _NS_PER_MS) if text else None
    if time_ns is None:
        return None
    if counts_milliseconds(rule):
        count = milliseconds_in(match.fields.get(MILLISECONDS_FIELD, ""))
        return time_ns // SECOND_NS * 1000 + count
    return time_ns // _NS_PER_MS


def _sample(matched: _MatchedLine) -> pb.ParserSample:
    match = matched.match
    return pb.ParserSample(
        text=_shortened(match.text),
        matched=True,
        fields=[
            pb.ParsedField(name=name, value=_shortened(value))
            for name, value in match.fields.items()
        ],
        level=None if match.rank is None else LEVELS[match.rank][0].upper(),
        time_ms=matched.time_ms,
    )


def _unreadable_times(rule: ParserRule, matched: Sequence[_MatchedLine]) -> Iterator[str]:
    texts = [
        match.fields["time"]
        for _, match, time_ms in matched
        if time_ms is None and match.fields.get("time")
    ]
    if not texts:
        return
    if rule.time_layout:
        advice = f"Check the time layout {rule.time_layout!r}."
    else:
        advice = "Set a time layout, such as '%d.%m.%Y %H:%M:%S'."
    yield (
        f"The time of {counted(len(texts), 'line')} cannot be read, for example "
        f"{_quoted(texts[0])}. {advice}"
    )


def _assumed_zone(rule: ParserRule, matched: Sequence[_MatchedLine]) -> Iterator[str]:
    if any(
        time_ms is not None and time_ms != _time_ms(rule, match, _OTHER_ZONE, time_ms)
        for _, match, time_ms in matched[:_MATCHED_SAMPLES]
    ):
        yield (
            "Neither the times nor the parser state a time zone. The samples assume UTC, but "
            "`millstream ship` uses the zone of its machine."
        )


def _unknown_levels(matched: Sequence[_MatchedLine]) -> Iterator[str]:
    names = Counter(
        match.fields["level"]
        for _, match, _ in matched
        if match.rank is None and match.fields.get("level")
    )
    if names:
        quoted = ", ".join(_quoted(name) for name, _ in names.most_common(_QUOTED_LEVELS_MAX))
        yield (
            f"The level of {counted(names.total(), 'line')} is unknown: {quoted}. "
            "Map each name to a standard level, as in E=error."
        )


def _lost_levels(rule: ParserRule, matched: Sequence[_MatchedLine]) -> Iterator[str]:
    """A parser replaces the built-in format, so a loose one can hide errors."""
    parsers = ParserSet([replace(rule, alternatives=((),))])
    texts = []
    for line, match, _ in matched:
        if match.fields.get("level") or LEVEL.read(line).rank is None:
            continue
        parsed = ParsedLine(line.topic, line.key, line.value, line.headers, parsers)
        if LEVEL.read(parsed).rank is None:
            texts.append(match.text)
    if texts:
        yield (
            f"The parser removes the level of {counted(len(texts), 'line')} in a built-in format, "
            f"for example {_quoted(texts[0])}. Searches and alerts by level miss such lines. "
            "Add the field level, or a condition that selects only your own lines."
        )


def _overlaps(task: TrialTask, matched: Sequence[_MatchedLine]) -> Iterator[str]:
    own_name = task.rule.name
    counts = Counter(
        other.name
        for line, _, _ in matched
        for other in task.stored_rules[line.topic]
        if other.name != own_name
        and matching.meets_condition(other, line)
        and matching.match_line(other, line)
    )
    for name, count in sorted(counts.items()):
        winner = f", which is {min(name, own_name)}" if own_name else ""
        yield (
            f"The parser {name} also matches {count:,} of these lines. "
            f"Only the first parser by name applies{winner}."
        )


def _quoted(text: str) -> str:
    return repr(_shortened(text, _QUOTED_LENGTH_MAX))


def _shortened(text: str, length_max: int = _SAMPLE_LENGTH_MAX) -> str:
    # An escape in JSON can give half a surrogate pair, which Protobuf rejects.
    start = text[:length_max].encode(errors="replace").decode()
    return start if len(text) <= length_max else f"{start}…"
