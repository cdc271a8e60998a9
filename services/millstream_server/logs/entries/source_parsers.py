"""Applies users' parsers to the lines of one source, to find their times and where entries start.

A loose format such as ``<time> <level> <message>`` may also match a line of a stack trace. So a
match starts an entry only if it has a valid time or level. Conditions are tested on the source's
headers and on a container's wrapper, so a source that no parser selects is read at full speed.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from datetime import tzinfo
from functools import lru_cache
from typing import NamedTuple

from msgspec.structs import replace

from millstream_server.logs.entries.containers import Headers, UnwrappedLine
from millstream_server.logs.entries.time_columns import field_times_ms
from millstream_server.logs.entries.time_conventions import TimeConventions, has_ambiguous_time
from millstream_server.logs.entries.timeline import SourceTimeline
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.own_values.levels import LEVEL
from millstream_server.logs.formats.level_names import LEVELS, rank_of
from millstream_server.logs.formats.text import visible_text
from millstream_server.logs.formats.time_zones import zone_named
from millstream_server.logs.formats.times import parse_time_ns
from millstream_server.logs.parsers.definitions.rule import ParserRule
from millstream_server.logs.parsers.definitions.times import (
    MILLISECONDS_FIELD,
    counts_milliseconds,
    milliseconds_in,
    rule_time_ns,
    whole_time,
)
from millstream_server.logs.parsers.matching.compiled_rule import CompiledRule, compiled_rule
from millstream_server.logs.parsers.matching.conditions import condition_texts
from millstream_server.logs.parsers.matching.parser_set import NO_PARSERS, ParserSet

_NS_PER_MS = 1_000_000
_START_FIELDS = ("time", "level", "status", "message")


class ParserSource(NamedTuple):
    """The facts by which a reader selects the parsers of its lines."""

    #: Returns the topic's parsers, which may change while the source is read.
    current: Callable[[], ParserSet]
    #: The headers that all records of the source get.
    headers: Headers


WITHOUT_PARSERS = ParserSource(lambda: NO_PARSERS, ())


class EntryStart(NamedTuple):
    """The first line of an entry, as a parser reads it."""

    time_ms: int | None
    rank: int | None
    #: None if the format has no free text, which further lines could continue.
    message: str | None

    def plain_text(self, line: str) -> str:
        """Return the line, or else its level and its message, in a form that needs no parser."""
        built_in = LEVEL.read(ParsedLine("", None, line.encode(errors="replace"), ())).rank
        is_sufficient = built_in is not None or self.message is None
        if is_sufficient and self.rank in (None, built_in) and not line.startswith("{"):
            return line
        level = "" if self.rank is None else f"{LEVELS[self.rank][0].upper()} "
        return level + (self.message or "")


class SourceParsers:
    """Reads the consecutive lines of one source."""

    def __init__(
        self, source: ParserSource, zone: tzinfo, conventions: TimeConventions | None
    ) -> None:
        #: False if the topic has no parser.
        self.is_active = False
        self._source = source
        self._zone = zone
        self._conventions = conventions
        self._parsers = NO_PARSERS
        self._timelines: dict[CompiledRule, FieldTimeline] = {}

    @property
    def rules(self) -> Sequence[ParserRule]:
        """All parsers of the topic."""
        return self._parsers.rules

    def refresh(self) -> None:
        """Use the topic's current parsers for the next lines."""
        parsers = self._source.current()
        if parsers != self._parsers:
            self._parsers = parsers
            self._timelines.clear()
            self.is_active = bool(parsers)

    def rules_for(self, prefix: str, headers: Headers) -> tuple[CompiledRule, ...]:
        """Return the rules that select the lines with a container's prefix and headers."""
        return _selected(self._parsers, prefix, self._source.headers + headers)

    def select_any(self, lines: Iterable[UnwrappedLine]) -> bool:
        """Return True if a rule selects at least one of some lines."""
        if not self.is_active:
            return False
        return any(self.rules_for(line.prefix, line.headers) for line in set(lines))

    def start_in(
        self, text: str, rules: tuple[CompiledRule, ...], usual_ms: int | None, now_ms: int
    ) -> EntryStart | None:
        """Return how a line starts an entry, if it does. ``usual_ms`` is the time that the text
        has without any parser."""
        text = visible_text(text)
        for compiled in rules:
            if (fields := compiled.fields_in(text)) is not None:
                break
        else:
            return None
        rule = compiled.rule
        time_ms = None
        if fields.get("time"):
            time = whole_time(text, fields)
            if usual_ms and text.startswith(time) and not (rule.time_layout or rule.time_zone):
                time_ms = usual_ms
            else:
                time_ms = self._time_ms(compiled, time, usual_ms, now_ms)
        if time_ms and MILLISECONDS_FIELD in fields:
            time_ms += milliseconds_in(fields[MILLISECONDS_FIELD]) - time_ms % 1000
        rank = stated_rank(compiled, fields.get("level", ""), fields.get("status", ""))
        if time_ms is None and rank is None:
            return None
        return EntryStart(time_ms, rank, None if rule.has_status_level else fields.get("message"))

    def matches(self, text: str, prefix: str, headers: Headers) -> bool:
        """Return True if a line has the format of a parser, even without a time or a level."""
        text = visible_text(text)
        return any(rule.fields_in(text) is not None for rule in self.rules_for(prefix, headers))

    def timeline_of(self, compiled: CompiledRule) -> "FieldTimeline":
        """Return the reader of a rule's times."""
        if compiled not in self._timelines:
            self._timelines[compiled] = FieldTimeline(compiled.rule, self._zone, self._conventions)
        return self._timelines[compiled]

    def _time_ms(
        self, compiled: CompiledRule, time: str, usual_ms: int | None, now_ms: int
    ) -> int | None:
        timeline = self.timeline_of(compiled)
        # The reader has learned the conventions of usual times from many lines at once.
        if not (compiled.rule.time_layout or usual_ms):
            timeline.preview(time, now_ms)
        return timeline.read(time, now_ms)


@lru_cache(maxsize=4096)
def stated_rank(compiled: CompiledRule, level: str, status: str) -> int | None:
    """Return the rank of a line with these two fields. A missing field is empty."""
    rank = compiled.implied_rank(level, status)
    return rank_of(level) if rank is None else rank


class FieldTimeline(SourceTimeline):
    """Reads the values of a rule's field ``time``, instead of whole lines."""

    def __init__(self, rule: ParserRule, zone: tzinfo, conventions: TimeConventions | None) -> None:
        super().__init__(zone_named(rule.time_zone) if rule.time_zone else zone, conventions)
        # The timeline chooses the offset in the hour that the end of DST repeats.
        self._rule = replace(rule, time_zone="")
        self._with_own_zone = rule

    def peek_all(self, texts: Mapping[int, str], now_ms: int) -> dict[int, int]:
        """Return the result of ``read`` for each text that has a valid time, and whose meaning does
        not depend on the others. This does not affect the times of later lines."""
        if not self._rule.time_layout and has_ambiguous_time("\n".join(texts.values())):
            return {}
        now_ns = now_ms * _NS_PER_MS
        layouts = self._conventions.layouts
        times = self._conventions.with_offsets_for(self._with_own_zone, [*texts.values()], now_ms)
        texts = dict(zip(texts, times, strict=True))
        return self._independent(field_times_ms(self._rule, texts, self._zone, now_ns, layouts))

    def _with_offsets(self, text: str, now_ms: int) -> str:
        return self._conventions.with_offsets_for(self._with_own_zone, (text,), now_ms)[0]

    def _time_ns(self, text: str, zone: tzinfo, now_ns: int) -> int | None:
        if self._rule.time_layout:
            return rule_time_ns(self._rule, text, zone, now_ns)
        return parse_time_ns(text.strip(), zone, now_ns, self._conventions.layouts)


@lru_cache(maxsize=4096)
def _selected(parsers: ParserSet, prefix: str, headers: Headers) -> tuple[CompiledRule, ...]:
    line = ParsedLine("", None, prefix.encode(errors="replace"), headers)
    numbers = parsers.selecting(condition_texts(line, parsers.tested_fields))
    rules = [_for_starts(parsers.rules[number]) for number in numbers]
    return (*rules, *(rule.first_line_rule for rule in rules if rule.first_line_rule))


def _for_starts(rule: ParserRule) -> CompiledRule:
    """Return a rule that decodes only the fields that ``start_in`` needs. These include the
    neighbours of the time, which ``whole_time`` must not take for its date, fraction or zone."""
    needed = set(_START_FIELDS)
    names = [name for _, name in rule.groups]
    for index, name in enumerate(names):
        if name == "time":
            needed.update(names[max(index - 1, 0) : index + 3])
    if not counts_milliseconds(rule):
        needed.discard(MILLISECONDS_FIELD)
    groups = tuple((group, name) for group, name in rule.groups if name in needed)
    return compiled_rule(replace(rule, groups=groups))
