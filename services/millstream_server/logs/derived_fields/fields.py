"""Derived fields, as the line parser reads them. ``derived_cells`` does so for many lines.

Two searches may both extract a field ``ms``, with different patterns, and share a cached block. A
derived field therefore has an *internal name* that holds its whole definition. ``field_for`` gives
a query's name its field, and ``field_named`` turns the name of a column into the field again.
"""

import re
from abc import ABC, abstractmethod
from collections.abc import Collection, Iterable, Mapping, Sequence, Set
from functools import cached_property, lru_cache
from itertools import product
from typing import NamedTuple

from millstream_server.logs.derived_fields.duration_names import Measured, duration_names
from millstream_server.logs.derived_fields.durations import (
    IN_TEXT,
    OF_SERVERS,
    durations_in,
    has_unit,
    unit_in_name,
)
from millstream_server.logs.derived_fields.extractions import (
    EXTRACTIONS_MAX,
    Extraction,
    extracted_names,
    extraction_for,
)
from millstream_server.logs.derived_fields.routes import (
    ROUTE_SOURCES,
    routes_in,
)
from millstream_server.logs.fields.extraction.as_written import kept_by, written_location
from millstream_server.logs.fields.extraction.locations import (
    PAIR_SOURCES,
    FieldLocation,
    Position,
    Role,
    Source,
)
from millstream_server.logs.fields.extraction.members import as_text
from millstream_server.logs.fields.extraction.occurrences import occurrences_of
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.extraction.possible_names import is_listed, possible_names
from millstream_server.logs.fields.own_values.levels import LEVEL
from millstream_server.logs.fields.own_values.line_field import LineField
from millstream_server.logs.fields.own_values.precedence import roles_of
from millstream_server.logs.fields.own_values.values import NO_VALUES, LineValues
from millstream_server.logs.fields.traces.ids import TRACE_ID_NAMES, decoded_id, normalized_id
from millstream_server.logs.formats.level_names import rank_of

ROUTE = "@route"
DURATION = "@duration_ms"
PATTERN = "@pattern"
BYTES = "@bytes"
WRITTEN_PREFIX = "@written."
KEY_PREFIX = "@key."
INTERNAL_PREFIX = "\0derived:"
_SEPARATOR = "\0"
_STRUCTURE = frozenset(Source).difference(PAIR_SOURCES)
_ELEMENT = FieldLocation(Source.COMPUTED, position=Position.ELEMENT)
_TEXT = frozenset((Source.PAIR, Source.EMBEDDED))


class DerivedField(LineField, ABC):
    """A field whose name no line needs to spell. Most have at most one value."""

    def __init__(self, shown_name: str, extractions: Sequence[Extraction] = ()) -> None:
        definitions = (f"{each.keyword}={each.text}" for each in extractions)
        super().__init__(shown_name)
        self.name = INTERNAL_PREFIX + _SEPARATOR.join([shown_name, *definitions])
        #: The name in a query.
        self.shown_name = shown_name
        #: The extractions on which the value depends.
        self.extractions = extractions

    @abstractmethod
    def first_text(self, line: ParsedLine) -> str | None:
        """Return the value, which is never empty."""

    @abstractmethod
    def spelled_part(self, text: str) -> str:
        """Return a text that a record contains if its value contains this text. It may be empty."""

    def read(self, line: ParsedLine) -> LineValues:
        if self.name not in line.derived_texts:
            line.derived_texts[self.name] = self.first_text(line)
        text = line.derived_texts[self.name]
        return LineValues.computed(text, rank_of(text) if text and self.is_level else None)


class ExtractedField(DerivedField):
    """The value from the first extraction that has one. It hides a line's field of that name."""

    def first_text(self, line: ParsedLine) -> str | None:
        values = (each.fields_in(line).get(self.shown_name) for each in self.extractions)
        return next(filter(None, values), None)

    def spelled_part(self, text: str) -> str:
        return max(re.split("[?\ufffd]", text), key=len)  # These replace invalid characters.


class RequestField(DerivedField):
    """A property of a request, from the first of several fields that has it."""

    #: All fields are tried in the first of these sets of sources, and then in the next set. A
    #: visitor chooses the parameters of a URL, so they describe no request.
    tiers: Sequence[Set[Source]] = (_STRUCTURE | _TEXT,)

    @abstractmethod
    def values_in(self, name: str, texts: Iterable[str]) -> list[str | None]:
        """Return the value that each text of a source gives."""

    def first_in(self, sources: Mapping[str, LineField], line: ParsedLine) -> str | None:
        """Return the value of the first source that gives one."""
        for tier, (name, source) in product(self.tiers, sources.items()):
            own = source.read(line).own
            texts = [as_text(value) for location, value in own if location.source in tier]
            if texts and (found := next(filter(None, self.values_in(name, texts)), None)):
                return found
        return None


class RouteField(RequestField):
    """``@route``"""

    def __init__(self, extractions: Sequence[Extraction]) -> None:
        relevant = [each for each in extractions if not set(each.names).isdisjoint(ROUTE_SOURCES)]
        super().__init__(ROUTE, relevant)
        self.sources = {name: own_or_extracted(name, relevant) for name in ROUTE_SOURCES}

    def values_in(self, name: str, texts: Iterable[str]) -> list[str | None]:
        return routes_in(name, texts)

    def first_text(self, line: ParsedLine) -> str | None:
        return self.first_in(self.sources, line)

    def spelled_part(self, text: str) -> str:
        return max(re.split("[/<*>?\ufffd]", text), key=len)


class TraceField(RequestField):
    """The trace ID under any of its usual names, as it is written unless it is decimal.
    Placeholders are skipped. No query can name this field, which links the errors of a request."""

    def __init__(self) -> None:
        super().__init__(TRACE_ID_NAMES[0])
        self.sources = {name: LineField(name) for name in TRACE_ID_NAMES}

    def values_in(self, name: str, texts: Iterable[str]) -> list[str | None]:
        return [decoded_id(name, text) if normalized_id(text) else None for text in texts]

    def first_text(self, line: ParsedLine) -> str | None:
        return self.first_in(self.sources, line)

    def spelled_part(self, text: str) -> str:
        return ""  # The line may have the ID as a decimal number.


class ServerField(LineField):
    """A field that is read only in the lines that have all of some other fields, its *markers*."""

    def __init__(self, name: str, *markers: str) -> None:
        super().__init__(name)
        self.markers = list(map(LineField, markers))

    def read(self, line: ParsedLine) -> LineValues:
        is_marked = all(marker.read(line).exists(with_mentions=False) for marker in self.markers)
        return super().read(line) if is_marked else NO_VALUES


_OF_SERVERS = {key: ServerField(*names) for key, names in OF_SERVERS.items()}


class DurationSources(NamedTuple):
    """The fields that may have a duration, each in the order in which they are tried."""

    own: dict[str, LineField]
    #: The durations of parts of a request, such as its database queries.
    parts: dict[str, LineField]
    #: The fields for the whole request again, under keys that accept a number without a unit.
    in_any_unit: dict[str, LineField]


class DurationField(RequestField):
    """``@duration_ms``. The text counts only in a line with a route, because "retrying in 500 ms"
    reports no duration. A part counts last, and not at all beside a whole whose unit is unknown."""

    tiers = (_STRUCTURE, _TEXT)

    def __init__(self, extractions: Sequence[Extraction]) -> None:
        self.route = RouteField(extractions)
        of_route = self.route.extractions
        relevant = [each for each in extractions if duration_names(each.names) or each in of_route]
        super().__init__(DURATION, relevant)

    def sources_among(self, names: Collection[str]) -> DurationSources:
        """Return the fields that may have the duration of lines with these names."""
        whole: dict[str, LineField] = {}
        unknown: dict[str, LineField] = {}
        parts: dict[str, LineField] = {}
        groups = {Measured.UNKNOWN: unknown, Measured.PART: parts}
        for name, measured in duration_names([*names, *extracted_names(self.extractions)]).items():
            if is_listed(name) and not name.startswith(INTERNAL_PREFIX):
                groups.get(measured, whole)[name] = own_or_extracted(name, self.extractions)
        of_servers = {key: field for key, field in _OF_SERVERS.items() if field.name in names}
        # The unit only bounds the number. A large "time" is a timestamp, and not nanoseconds.
        in_any_unit = {
            f"{name}_{'ms' if unit_in_name(name) == 'time' else 'ns'}": field
            for name, field in whole.items()
            if not has_unit(name)
        }
        return DurationSources(whole | of_servers | unknown, parts, in_any_unit)

    @cached_property
    def text_sources(self) -> dict[str, ExtractedField]:
        """The fields that find a duration in the text of a request."""
        return {
            unit: ExtractedField(unit, [extraction_for("extract_regex", expression)])
            for unit, expression in IN_TEXT.items()
        }

    def values_in(self, name: str, texts: Iterable[str]) -> list[str | None]:
        return durations_in(name, texts)

    def first_text(self, line: ParsedLine) -> str | None:
        sources = self.sources_among(possible_names(line))
        if own := self.first_in(sources.own, line):
            return own
        in_text = self.first_in(self.text_sources, line)
        if in_text and self.route.first_text(line):
            return in_text
        part = self.first_in(sources.parts, line)
        return None if part and self.first_in(sources.in_any_unit, line) else part

    def spelled_part(self, text: str) -> str:
        return ""


class PatternField(DerivedField):
    """``@pattern`` in a count, which is the text of the line's signature."""

    def first_text(self, line: ParsedLine) -> str:
        # Only a search with this field needs to compile the expressions that generalize.
        from millstream_server.logs.patterns.signatures import signature_of

        return signature_of(line).text

    def spelled_part(self, text: str) -> str:
        return ""


class SizeField(DerivedField):
    """``@bytes``, the size of the record's value. Every block of a scan has its cells among the
    stored fields, so they are never derived from parsed lines."""

    def first_text(self, line: ParsedLine) -> str:
        return str(len(line.value))

    def spelled_part(self, text: str) -> str:
        return ""


class OwnLevelField(DerivedField):
    """The level without its mentions, which is all that a count needs, and is cheaper to find."""

    def first_text(self, line: ParsedLine) -> str | None:
        return LEVEL.read(line).main_text or None

    def spelled_part(self, text: str) -> str:
        return ""


class PrefixedField(DerivedField):
    """The own values of another field, which a prefix says how to read. It may have several.
    A line that has a field with the whole name keeps it."""

    def __init__(self, prefix: str, name: str) -> None:
        super().__init__(prefix + name)
        self.is_level = False
        self.source = LineField(name)
        #: The field of the line that has the whole name, with the prefix.
        self.namesake = LineField(self.shown_name)

    @abstractmethod
    def source_values(self, line: ParsedLine) -> LineValues:
        """Return the values of the other field."""

    def first_text(self, line: ParsedLine) -> str | None:
        return self.read(line).main_text

    def read(self, line: ParsedLine) -> LineValues:
        own = self.namesake.read(line)
        texts = written_texts(own if own.exists(with_mentions=False) else self.source_values(line))
        return LineValues([(_ELEMENT, text) for text in texts], {_ELEMENT: Role.OWN})


class WrittenField(PrefixedField):
    """``@written.level``, the level as it is written: 50 and not ERROR."""

    def source_values(self, line: ParsedLine) -> LineValues:
        name = self.source.name
        found = kept_by(written_location, name, occurrences_of(self.source, line))
        return LineValues(
            found, roles_of(name, line.shape, frozenset(location for location, _ in found))
        )

    def spelled_part(self, text: str) -> str:
        return ""  # A format may write the value as a code.


class KeyField(PrefixedField):
    """``@key.id``, a member of a key that is a JSON object. The bulk parser has no keys, so it
    leaves the candidates of the prefilter to the line parser."""

    def source_values(self, line: ParsedLine) -> LineValues:
        key = ParsedLine(line.topic, None, line.resolved_key, (), is_event=True)
        return self.source.read(key) if key.json and self.source.is_in_record else NO_VALUES

    def spelled_part(self, text: str) -> str:
        return text


def written_texts(values: LineValues) -> list[str]:
    """Return the values of a ``PrefixedField``, given those of its source."""
    return [str(as_text(value)) for _, value in values.own if value is not None]


SIZE_FIELD = SizeField(BYTES)
OWN_LEVEL = OwnLevelField(LEVEL.name)
ANY_TRACE_ID = TraceField()
_UNNAMED_FIELDS = {field.name: field for field in (OWN_LEVEL, ANY_TRACE_ID)}


@lru_cache(maxsize=2048)
def field_for(name: str, extractions: tuple[Extraction, ...]) -> LineField:
    """Return the field that a name stands for in a search with these extractions."""
    if name == ROUTE:
        return RouteField(extractions)
    if name == DURATION:
        return DurationField(extractions)
    if name == PATTERN:
        return PatternField(PATTERN)
    if name == BYTES:
        return SIZE_FIELD
    if name.startswith(WRITTEN_PREFIX):
        source = own_or_extracted(name.removeprefix(WRITTEN_PREFIX), extractions)
        is_derived = isinstance(source, DerivedField)
        return source if is_derived else WrittenField(WRITTEN_PREFIX, source.name)
    if name.startswith(KEY_PREFIX):
        return KeyField(KEY_PREFIX, name.removeprefix(KEY_PREFIX))
    return own_or_extracted(name, extractions)


def field_named(name: str) -> LineField:
    """Return the field whose attribute ``name`` is this one."""
    return derived_field(name) or LineField(name)


def shown_name_of(name: str) -> str:
    """Return the name that users know, for any name of a field."""
    field = derived_field(name)
    return field.shown_name if field else name


def derived_field(name: str) -> DerivedField | None:
    """Return the field with an internal name, or None for any other name."""
    if not name.startswith(INTERNAL_PREFIX):
        return None
    if name in _UNNAMED_FIELDS:
        return _UNNAMED_FIELDS[name]
    shown_name, *definitions = name.removeprefix(INTERNAL_PREFIX).split(_SEPARATOR)
    parts = (definition.partition("=") for definition in definitions[:EXTRACTIONS_MAX])
    try:
        extractions = tuple(extraction_for(keyword, text) for keyword, _, text in parts)
    except ValueError:  # A line's own field can have any name.
        return None
    field = field_for(shown_name, extractions)
    return field if isinstance(field, DerivedField) and field.name == name else None


def own_or_extracted(name: str, extractions: Sequence[Extraction]) -> LineField:
    """Return the field that an extraction defines, or else the line's own."""
    defining = [extraction for extraction in extractions if name in extraction.names]
    return ExtractedField(name, defining) if defining else field_named(name)
