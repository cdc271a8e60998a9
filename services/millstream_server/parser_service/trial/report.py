"""Tries a parser on lines, and reports samples and likely mistakes. No I/O."""

from collections import Counter
from collections.abc import Iterator, Sequence
from datetime import UTC, timedelta, timezone, tzinfo
from itertools import islice, product
from typing import NamedTuple

from millstream.shared.units.formats import format_timestamp
from millstream.shared.wording import counted, shortened
from millstream.v1 import parser_service_pb2 as pb
from millstream_server.logs.entries.joining import stands_alone
from millstream_server.logs.entries.time_conventions import TimeConventions
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.own_values.levels import LEVEL
from millstream_server.logs.fields.parsing.keys import MESSAGE
from millstream_server.logs.fields.times.line_time import line_time_ns
from millstream_server.logs.formats.level_names import standard_name
from millstream_server.logs.formats.time_zones import zone_named
from millstream_server.logs.formats.times import SECOND_NS
from millstream_server.logs.masking.replacements import REPLACEMENT
from millstream_server.logs.parsers.definitions.rule import ParserRule
from millstream_server.logs.parsers.definitions.times import (
    MILLISECONDS_FIELD,
    counts_milliseconds,
    milliseconds_in,
    rule_time_ns,
    whole_time,
)
from millstream_server.logs.parsers.matching import single_rule
from millstream_server.parser_service.trial.task import BROKEN_BY_MASK, LINES_MAX, TrialTask
from millstream_server.runtime.text.code_spans import as_code

_MATCHED_SAMPLES = 5
_UNMATCHED_SAMPLES = 3
_SAMPLE_LENGTH_MAX = 2000
_QUOTED_LENGTH_MAX = 60
_QUOTED_LEVELS_MAX = 8
_NS_PER_MS = 1_000_000
# No ambiguous abbreviation has this offset.
_OTHER_ZONE = timezone(timedelta(hours=4))
# Values of the kinds that masks replace: a number or a word, an IP address and an email address.
_STAND_INS = (b"4111111111111111", b"192.0.2.1", b"name@example.org")
# Each line is tried with every combination of stand-ins for its first replacements.
_RESTORED_LINES_MAX = 100
_RESTORED_VALUES_MAX = 3
_RESTORED_BYTES_MAX = 4096


class _MatchedLine(NamedTuple):
    line: ParsedLine
    match: single_rule.RuleMatch
    time_ms: int | None


def report_of(task: TrialTask) -> pb.TestParserResponse:
    """Run a trial."""
    matched = []
    unmatched = []
    for line, timestamp_ms in islice(_selected_lines(task), LINES_MAX):
        if match := single_rule.match_line(task.rule, line):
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
            *_other_levels(matched),
            *_other_times(task.rule, matched),
            *_joined_lines(task.rule, unmatched if matched else ()),
            *_broken_by_masks(task.rule, unmatched),
            *_overlaps(task, matched),
        ],
    )
    for line in unmatched[:_UNMATCHED_SAMPLES]:
        response.samples.add(text=_shown(single_rule.unwrapped_text(task.rule, line)))
    return response


def _selected_lines(task: TrialTask) -> Iterator[tuple[ParsedLine, int]]:
    for record in task.lines:
        line = ParsedLine(record.topic, record.key, record.value, record.headers)
        if single_rule.meets_condition(task.rule, line):
            yield line, record.timestamp_ms


def _time_ms(
    rule: ParserRule, match: single_rule.RuleMatch, zone: tzinfo, timestamp_ms: int
) -> int | None:
    if not match.fields.get("time"):
        return None
    text = whole_time(match.text, match.fields)
    conventions = TimeConventions(zone)
    conventions.learn(text, timestamp_ms, [rule])
    [text] = conventions.with_offsets_for(rule, [text], timestamp_ms)
    time_ns = rule_time_ns(rule, text, zone, timestamp_ms * _NS_PER_MS)
    if time_ns is None:
        return None
    if counts_milliseconds(rule):
        count = milliseconds_in(match.fields.get(MILLISECONDS_FIELD, ""))
        return time_ns // SECOND_NS * 1000 + count
    return time_ns // _NS_PER_MS


def _sample(matched: _MatchedLine) -> pb.ParserSample:
    match = matched.match
    return pb.ParserSample(
        text=_shown(match.text),
        matched=True,
        fields=[
            pb.ParsedField(name=name, value=_shown(value)) for name, value in match.fields.items()
        ],
        level=None if match.rank is None else standard_name(match.rank),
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


def _other_levels(matched: Sequence[_MatchedLine]) -> Iterator[str]:
    examples = []
    for _, match, _ in matched:
        built_in = LEVEL.read(ParsedLine("", None, match.text.encode(errors="replace"), ())).rank
        if match.rank is not None and built_in is not None and match.rank != built_in:
            examples.append((match.text, standard_name(match.rank), standard_name(built_in)))
    yield from _differences("level", examples)


def _other_times(rule: ParserRule, matched: Sequence[_MatchedLine]) -> Iterator[str]:
    zone = zone_named(rule.time_zone) if rule.time_zone else UTC
    examples = []
    for _, match, time_ms in matched:
        built_in_ns = time_ms and _built_in_ns(match.text, zone, time_ms)
        if time_ms and built_in_ns and built_in_ns // SECOND_NS != time_ms // 1000:
            built_in = format_timestamp(built_in_ns // _NS_PER_MS)
            examples.append((match.text, format_timestamp(time_ms), built_in))
    yield from _differences("time", examples)


def _built_in_ns(text: str, zone: tzinfo, time_ms: int) -> int | None:
    conventions = TimeConventions(zone)
    conventions.learn(text, time_ms)
    [text] = conventions.with_offsets([text])
    return line_time_ns(text, zone, time_ms * _NS_PER_MS)


def _differences(field: str, examples: Sequence[tuple[str, str, str]]) -> Iterator[str]:
    """Each example has a text, its value with the parser, and its value without it."""
    for text, parsed, built_in in examples[:1]:
        yield (
            f"The parser changes the {field} that the built-in formats give "
            f"{counted(len(examples), 'line')}. For example, {_quoted(text)} gets {parsed} "
            f"instead of {built_in}."
        )


def _joined_lines(rule: ParserRule, unmatched: Sequence[ParsedLine]) -> Iterator[str]:
    """Report the lines that would continue the message of a matching line before them."""
    names = {name for _, name in rule.groups}
    if MESSAGE not in names or rule.has_status_level or names.isdisjoint(("time", "level")):
        return
    texts = [single_rule.unwrapped_text(rule, line) for line in unmatched]
    loose = [
        text
        for text in texts
        if text[:1].strip() and not stands_alone(text, line_time_ns(text, UTC, None) is not None)
    ]
    if loose:
        yield (
            f"The format does not match {counted(len(loose), 'line')} without a time or a level, "
            f"for example {_quoted(loose[0])}. `millstream ship` adds such a line to the message "
            "of a matching line before it."
        )


def _broken_by_masks(rule: ParserRule, unmatched: Sequence[ParsedLine]) -> Iterator[str]:
    """Report a line that would match with ordinary values in place of its replacements."""
    masked = (line for line in unmatched if REPLACEMENT.search(line.value))
    for line in islice(masked, _RESTORED_LINES_MAX):
        if any(single_rule.match_line(rule, restored) for restored in _with_stand_ins(line)):
            example = _quoted(single_rule.unwrapped_text(rule, line))
            yield (
                f"{BROKEN_BY_MASK} lines such as {example}. "
                "Mask less, or change the parser to accept the mask's text in place of a value."
            )
            return


def _with_stand_ins(line: ParsedLine) -> Iterator[ParsedLine]:
    first, *others = REPLACEMENT.split(line.value[:_RESTORED_BYTES_MAX], _RESTORED_VALUES_MAX)
    for values in product(_STAND_INS, repeat=len(others)):
        rest = b"".join(value + text for value, text in zip(values, others, strict=True))
        yield ParsedLine(line.topic, line.key, first + rest, line.headers)


def _overlaps(task: TrialTask, matched: Sequence[_MatchedLine]) -> Iterator[str]:
    own_name = task.rule.name
    counts = Counter(
        other.name
        for line, _, _ in matched
        for other in task.stored_rules[line.topic]
        if other.name != own_name
        and single_rule.meets_condition(other, line)
        and single_rule.match_line(other, line)
    )
    for name, count in sorted(counts.items()):
        winner = f", which is {as_code(min(name, own_name))}" if own_name else ""
        yield (
            f"The parser {as_code(name)} also matches {count:,} of these lines. "
            f"Only the first parser by name applies{winner}."
        )


def _quoted(text: str) -> str:
    return repr(_shown(text, _QUOTED_LENGTH_MAX))


def _shown(text: str, length_max: int = _SAMPLE_LENGTH_MAX) -> str:
    """Shorten a text for Protobuf, which rejects the half surrogate pairs that JSON can escape."""
    return shortened(text, length_max).encode(errors="replace").decode()
