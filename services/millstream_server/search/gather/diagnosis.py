"""Explains why a query cannot work on the searched lines. No I/O.

Each field in a query or a count has *needs*: some line must have the field, and perhaps a number or
a level in it. Scans receive a probe (see ``scan.probes``) for each need until a line meets it. A
level is needed in every topic, because a topic without levels hides all of its errors. Other fields
are often specific to one topic.
"""

import re
from collections import Counter, defaultdict
from collections.abc import Collection, Sequence
from itertools import islice

from millstream.shared.wording import similar
from millstream.v1 import search_service_pb2 as search_pb
from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.derived_fields.fields import (
    DURATION,
    PATTERN,
    ROUTE,
    ExtractedField,
    KeyField,
    PatternField,
    SizeField,
    derived_field,
    field_for,
)
from millstream_server.logs.fields.own_values.levels import LEVEL
from millstream_server.runtime.text.code_spans import as_code, listed_as_code
from millstream_server.search.language.needs import Need, need_to_match, needs_of
from millstream_server.search.language.parser import extractions_in, parse_query, split_positions
from millstream_server.search.language.positions import POSITION_NAMES
from millstream_server.search.statistics.partial import plan_for
from millstream_server.search.terms.values import quoted_name

_NEEDS_MAX = 16
_NAME_LENGTH_MAX = 500
# After this many scans of a topic that could only take a sample, just its hits are probed.
_SAMPLES_MAX = 8
# Each sample of a sealed segment costs a decompression, and this many lines show a topic's fields.
_SAMPLED_LINES_MAX = 256
# While a search follows new records, fewer lines than this say too little about a topic.
_FOLLOWED_LINES_MIN = 20
_NAMES_MAX = 500
_COMPARED_MAX = 10
_SIMILAR_MAX = 3
_SIMILARITY_MIN = 0.7
_LISTED_MAX = 8
# Shorter names, such as ms and msg, differ in one letter by chance.
_MISSPELT_LENGTH_MIN = 4
# Names often contain - and /, so these count only between spaces.
_EXPRESSION = re.compile(r"\w(?:\s*[*+]\s*|\s+[-/]\s+)\w")
# The parts of the query language that a missing field of each name probably stands for.
_INTENDED = {
    "route": as_code(ROUTE),
    "pattern": as_code(PATTERN),
    "word": "`word=<…>`, with the angle brackets",
}


class _Topic:
    """What the scans have found out about one topic."""

    def __init__(self) -> None:
        self.sampled_lines = 0
        self.samples = 0
        self.matched: set[str] = set()
        #: The probes that a line may match although none was found.
        self.open: set[str] = set()


class FieldDiagnosis:
    """Collects the evidence from the scans of one search."""

    def __init__(
        self, query: str, counting: search_pb.SearchCounting, hit_fields: Sequence[str] = ()
    ) -> None:
        """Raises ValueError if the query or a statistic is invalid."""
        term = parse_query(split_positions(query).rest)
        extractions = extractions_in(query)
        counted = [*counting.fields, *plan_for(*counting.statistics).expected_fields]
        names = [field_for(name, extractions).name for name in counted]
        shown = [field_for(name, extractions).name for name in hit_fields if name != "*"]
        matches = map(need_to_match, extractions)
        needs = dict.fromkeys([*matches, *needs_of(term, names), *needs_of(None, shown)])
        usable = filter(_is_worth_probing, needs)
        self._probes = {need: need.probe for need in islice(usable, _NEEDS_MAX)}
        self._topics: defaultdict[str, _Topic] = defaultdict(_Topic)
        self._matched: set[str] = set()
        self._names: set[str] = set()
        self._numeric_names: set[str] = set()
        # Each warning keeps its text while it concerns the same topics, so clients show it once.
        self._unmet: dict[tuple[Need, tuple[str, ...]], str] = {}

    def ask(self, topic_name: str, probes: pb.ProbeRequest) -> None:
        """Add the probes that no line has matched yet to the request for a scan."""
        topic = self._topics[topic_name]
        probes.hits_only = topic.samples >= _SAMPLES_MAX
        probes.without_sample = topic.sampled_lines >= _SAMPLED_LINES_MAX
        probes.queries.extend(
            probe
            for need, probe in self._probes.items()
            if probe not in (topic.matched if need.kind == "level" else self._matched)
        )
        probes.level_queries.extend(
            probe for need, probe in self._probes.items() if need.kind == "level"
        )

    def take(
        self, topic_name: str, probes: pb.ProbeRequest, response: pb.SearchSpanResponse
    ) -> None:
        """Take the result of a scan."""
        if not response.scan_version:  # The chunk was only divided.
            return
        topic = self._topics[topic_name]
        results = response.probes
        topic.sampled_lines += results.sampled_lines
        topic.matched.update(results.matched)
        self._matched.update(results.matched)
        asked = set(probes.queries).intersection(self._probes.values())
        undecided = asked.difference(results.matched, results.excluded)
        if undecided:
            topic.open |= undecided
            topic.samples += bool(results.sampled_lines) or probes.without_sample
        if len(self._names) < _NAMES_MAX:
            self._names.update(results.fields)
            self._numeric_names.update(results.numeric_fields)

    def conclude(self, *, is_complete: bool, is_following: bool = False) -> None:
        """Update the warnings. ``is_complete`` says that every chunk has been scanned."""
        earlier = self._unmet
        self._unmet = {}
        sampled = {name: topic for name, topic in self._topics.items() if topic.sampled_lines}
        for need, probe in self._probes.items():
            if need.kind != "level" and probe in self._matched:
                continue
            if need.kind == "number" and Need(need.name, "field").probe not in self._matched:
                continue
            if need.kind != "match" and self._lacks_matches(need):
                continue
            lacking = [name for name, topic in sampled.items() if probe not in topic.matched]
            if not lacking:
                continue
            named = tuple(sorted(lacking)) if probe in self._matched else ()
            lines = sum(sampled[name].sampled_lines for name in lacking)
            if (need, named) in earlier:
                self._unmet[need, named] = earlier[need, named]
            elif not is_following or lines >= _FOLLOWED_LINES_MIN:
                is_open = any(probe in self._topics[name].open for name in named or self._topics)
                subject = _subject(named, is_certain=is_complete and not is_open)
                self._unmet[need, named] = f"{subject} {self._predicate(need)}"

    def _lacks_matches(self, need: Need) -> bool:
        """True if the warnings about its extractions explain why a field is missing."""
        field = derived_field(need.name)
        if not isinstance(field, ExtractedField):
            return False
        return self._matched.isdisjoint(need_to_match(each).probe for each in field.extractions)

    def supplied_fields(self, parser_fields: Collection[str]) -> set[str]:
        """Return the needed fields that parsers with these fields supply."""
        return {need.shown_name for need in self._probes if need.is_supplied_by(parser_fields)}

    def probe_for(self, name: str) -> str:
        """Return the query for the lines that have a needed field, with a number if necessary."""
        return [probe for need, probe in self._probes.items() if need.shown_name == name][-1]

    @property
    def needed_fields(self) -> set[str]:
        """The fields that some line must have."""
        return {need.shown_name for need in self._probes}

    @property
    def unseen_fields(self) -> set[str]:
        """The needed fields that no line has had so far."""
        probes = self._probes.items()
        return {need.shown_name for need, probe in probes if probe not in self._matched}

    @property
    def explained_fields(self) -> set[str]:
        """The fields that the warnings concern."""
        unmet = [need for need, _ in self._unmet if need.kind != "match"]
        return {need.shown_name for need in (*unmet, *filter(self._lacks_matches, self._probes))}

    def spares_some_topics(self, warning: str) -> bool:
        """True if a warning names the topics without levels, and the query works on the others."""
        return any(named and text == warning for (_, named), text in self._unmet.items())

    def may_await_rare_lines(self, warning: str) -> bool:
        """True if a warning may only mean that the wanted lines are rare, such as slow queries:
        no line has had a field yet, and the field's name does not look misspelt."""
        for (need, _), text in self._unmet.items():
            if text == warning:
                name = need.shown_name
                is_mistaken = name in _INTENDED or _is_misspelt(name, self._names)
                return need.kind == "match" or (need.kind == "field" and not is_mistaken)
        return False

    @property
    def warnings(self) -> list[str]:
        """The sentences for ``SearchProgress.warnings``."""
        return list(self._unmet.values())

    def _predicate(self, need: Need) -> str:
        name = as_code(quoted_name(need.shown_name))
        derived = derived_field(need.name)
        if derived and need.kind == "match":
            return (
                f"matches {as_code(derived.extractions[0].term)}. Letter case and punctuation must "
                "agree."
            )
        if need.kind == "field" and isinstance(derived, KeyField):
            member = quoted_name(derived.source.name)
            return f"has a key that is a JSON object with the member {as_code(member)}."
        if need.kind == "level":
            where = "" if need.name == LEVEL.name else f" in the field {name}"
            return (
                f"has a known level{where}. Search such lines for a word instead, such as `error`."
            )
        if need.kind == "number":
            others = _suggestion(need.shown_name, self._numeric_names, "Fields with numbers")
            return f"has a number in the field {name}.{others}"
        if need.shown_name == ROUTE:
            return (
                f"has {as_code(ROUTE)}, which needs a field such as `path` or `url`, or a message "
                "such as `GET /orders/17`. A parser or an extraction can supply the field `path`."
            )
        if need.shown_name == DURATION:
            return (
                f"has {as_code(DURATION)}, which needs a field with a unit, such as "
                "`duration_ms=12` or `latency=0.5s`, or a message such as `GET /orders took 12 ms`."
            )
        if need.shown_name in POSITION_NAMES:
            return (
                f"has its own field {name}. A position can only be a condition of the query. To "
                'group or measure by it, use the columns "@partition" and "@offset" of the topic '
                "in `millstream sql`."
            )
        if _EXPRESSION.search(need.shown_name):
            return f"has the field {name}. To calculate with fields, use `millstream sql`."
        if need.shown_name in _INTENDED:
            return f"has the field {name}. Did you mean {_INTENDED[need.shown_name]}?"
        return f"has the field {name}.{_suggestion(need.shown_name, self._names, 'Their fields')}"


def _is_worth_probing(need: Need) -> bool:
    is_in_every_line = isinstance(derived_field(need.name), PatternField | SizeField)
    return len(need.shown_name) <= _NAME_LENGTH_MAX and not is_in_every_line


def _subject(topics: Sequence[str], *, is_certain: bool) -> str:
    where = f" of {_listed(topics)}" if topics else ""
    if is_certain:
        return f"No searched line{where}"
    return f"No line in a sample{where or ' of the searched lines'}"


def _suggestion(wanted: str, known: set[str], subject: str) -> str:
    """Return a sentence with similar names, or else with some of the known names."""
    names = {name.lower(): quoted_name(name) for name in sorted(known - {wanted})}
    wanted = wanted.lower()
    # Comparing two names takes quadratic time, so their letters select a few of them first.
    letters = set(wanted)
    near = sorted(names, key=lambda name: len(letters.symmetric_difference(name)))[:_COMPARED_MAX]
    likely = similar(wanted, near, _SIMILAR_MAX, _SIMILARITY_MIN)
    likely += [name for name in names if _is_part(wanted, name) or _is_part(name, wanted)]
    chosen = [names[name] for name in dict.fromkeys(likely)][:_SIMILAR_MAX]
    if chosen:
        return f" Did you mean {listed_as_code(chosen, ' or ')}?"
    return f" {subject} include {_listed(list(names.values()))}." if names else ""


def _is_misspelt(wanted: str, known: set[str]) -> bool:
    """Return True if a name differs from a known one in its case, or by about one keystroke. That
    is stricter than a suggestion, which offers ``time`` for the correct name ``query_time``."""
    wanted = wanted.lower()
    names = {name.lower() for name in known if abs(len(name) - len(wanted)) <= 1}
    if len(wanted) < _MISSPELT_LENGTH_MIN:
        return wanted in names
    letters = Counter(wanted)
    near = [name for name in names if (letters - Counter(name)).total() <= 1]
    near = [name for name in near if (Counter(name) - letters).total() <= 1]
    return bool(similar(wanted, sorted(near)[:_COMPARED_MAX], 1, _SIMILARITY_MIN))


def _is_part(part: str, name: str) -> bool:
    return len(part) > 2 and part in name


def _listed(names: Sequence[str]) -> str:
    rest = f" and {len(names) - _LISTED_MAX:,} more" if len(names) > _LISTED_MAX else ""
    return listed_as_code(names[:_LISTED_MAX]) + rest
