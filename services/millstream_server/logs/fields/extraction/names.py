"""The name of a field, with its aliases and the texts by which a record can spell it."""

from collections.abc import Sequence, Set
from typing import Any

from millstream.record.reserved_headers import STREAM_HEADER
from millstream_server.logs.fields.extraction.locations import (
    ZERO_IDS,
    FieldLocation,
    Kind,
    Occurrence,
    Source,
)
from millstream_server.logs.fields.extraction.members import (
    ROOT_KEYS,
    Fields,
    as_text,
    first_keys,
    members_named,
    roots_of,
)
from millstream_server.logs.fields.parsing.keys import MESSAGE
from millstream_server.logs.formats.level_names import is_level_field, rank_of
from millstream_server.logs.formats.rows import ACCESS_FIELDS
from millstream_server.logs.formats.stack_traces import (
    STACK_KEY,
    STACK_TRACE_LITERALS,
    stack_trace_in,
)
from millstream_server.logs.formats.table import ACCESS_FORMATS, ALIASES, TEXT_FORMATS

KEY = "key"
TOPIC = "@topic"
EXCEPTION = "exception"
#: The field that a text format writes as a code, by the name of the format.
DECODED_FIELDS = {row.name: row.decoded for row in TEXT_FORMATS if row.decoded}

_HEADERS = "headers."
_FIELDS_AND_LITERALS = [
    *(({decoded.name}, decoded.literal) for decoded in DECODED_FIELDS.values()),
    *((set(row.groups.values()), row.literal) for row in TEXT_FORMATS),
    *(({EXCEPTION}, literal) for literal in STACK_TRACE_LITERALS),
]


class FieldName:
    """A name, which may refer to several locations in a record."""

    def __init__(self, name: str) -> None:
        self.name = name
        #: The name and its aliases.
        self.names = (name, *ALIASES.get(name, ()))
        #: True if the field holds the name of a severity level.
        self.is_level = is_level_field(name)
        #: False if the type of a value alone determines the result of ``classify``.
        self.classifies_texts = self.is_level or name in ZERO_IDS or STACK_KEY in self.names[1:]
        self._last_parts = [name.rpartition(".")[2] for name in self.names]
        self._naming_texts = (*dict.fromkeys(self._last_parts), "\\")
        self._aliases_by_key: dict[str, list[int]] = {}
        for alias, each in enumerate(self.names):
            for key in first_keys(each):
                self._aliases_by_key.setdefault(key, []).append(alias)
        #: An object without any of these keys lacks the field.
        self.keys = set(self._aliases_by_key)
        #: The names of the field's headers, each with its index in ``names``.
        self.header_names = {
            each.removeprefix(_HEADERS): alias
            for alias, each in enumerate(self.names)
            if not (alias and each == STACK_KEY)
        }
        self.header_names.pop(STREAM_HEADER, None)
        self._literals = {literal for names, literal in _FIELDS_AND_LITERALS if name in names}
        #: The literals of the formats that have the field without spelling its value.
        self.decoding_literals = sorted(
            {each.literal.encode() for each in DECODED_FIELDS.values() if each.name == name}
        )

    @property
    def is_in_record(self) -> bool:
        """True if the field's values are part of the stored record."""
        return self.name != TOPIC

    @property
    def is_only_found_by_name(self) -> bool:
        """True if all values come from members, pairs and headers with one of the field's names."""
        return self.name not in (KEY, MESSAGE, TOPIC, EXCEPTION)

    @property
    def is_in_formats(self) -> bool:
        """True if some format has the field without spelling its name."""
        return bool(self._literals)

    @property
    def stored_names(self) -> Sequence[str]:
        """A record with the field has one of these or of ``format_literals``. Empty: not known."""
        is_unnamed = self.name in (KEY, MESSAGE, TOPIC) or "" in self._literals
        implying = [row.literal for row in ACCESS_FORMATS if self.name in ACCESS_FIELDS]
        return () if is_unnamed else list(dict.fromkeys(self._last_parts + implying))

    @property
    def format_literals(self) -> Sequence[bytes]:
        """The literals of the formats that have the field without spelling its name."""
        return sorted(literal.encode() for literal in self._literals if literal)

    def may_be_named_in(self, text: str) -> bool:
        """False if the pairs of a text cannot have the field."""
        if "=" not in text and "{" not in text:
            return False
        return any(map(text.__contains__, self._naming_texts))

    def classify(self, alias: int, value: Any) -> tuple[Kind, int | None]:
        """Return the kind and the rank for the location of a value."""
        if alias and self.names[alias] == STACK_KEY:
            is_trace = type(value) is str and stack_trace_in(value)
            return Kind.SCALAR if is_trace else Kind.UNRELATED, None
        if value is None:
            return Kind.NULL, None
        if type(value) is dict:
            return Kind.OBJECT, None
        if self.is_level:
            return Kind.SCALAR, rank_of(as_text(value))
        return Kind.ZERO_ID if value == ZERO_IDS.get(self.name) else Kind.SCALAR, None

    def occurrences_in(
        self, fields: Fields, source: Source = Source.LAYER, depth: int = 0
    ) -> list[Occurrence]:
        """Return the members of a layer that have one of the names, in the order of the names."""
        found: list[Occurrence] = []
        for root, root_path in roots_of(fields):
            keys = self.keys if type(root) is not dict else root.keys() & self.keys
            for alias in self._aliases_at(keys) if keys else ():
                for path, position, value in members_named(self.names[alias], root, root_path):
                    kind, rank = self.classify(alias, value)
                    found.append(
                        (FieldLocation(source, depth, alias, path, position, kind, rank), value)
                    )
        if len(found) > 1:
            found.sort(key=lambda occurrence: occurrence[0].alias)
        return found

    def _aliases_at(self, keys: Set[str]) -> set[int]:
        """Return the indexes of the names whose paths may begin with one of some keys."""
        return {alias for key in keys for alias in self._aliases_by_key[key]}


# The names under which the fields of lines are listed.
NAME_LENGTH_MAX = 200
HEADERS_PREFIX = "headers."
#: A member or a header is listed without such a prefix, but a query also accepts it.
OPTIONAL_PREFIXES = (*(f"{key}." for key in ROOT_KEYS), HEADERS_PREFIX)
#: A record can have these fields without spelling their names.
IMPLICIT_NAMES = (*ALIASES, KEY)
#: The core field of each alias.
STANDARD_NAMES = {alias: name for name, aliases in ALIASES.items() for alias in aliases}
