"""Everything in the table of formats on which the fields, the level and the time of a line depend.

A level is given by its usual name, because its rank shifts when another level is inserted.
"""

from collections.abc import Mapping
from functools import cache

from msgspec import Struct

from millstream_server.logs.fields.extraction.layer_levels import CODED_LEVELS
from millstream_server.logs.fields.parsing.layers import KEYED_ROWS
from millstream_server.logs.formats.level_names import LEVELS, RANKS
from millstream_server.logs.formats.rows import AccessFormat, Format, JsonFormat, TextFormat
from millstream_server.logs.formats.table import ACCESS_FORMATS, ALIASES, JSON_FORMATS, TEXT_FORMATS


class _Definition(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """A later release may add attributes. An earlier one must not ignore them."""


class DecodedDefinition(_Definition, frozen=True):
    """A ``DecodedField``."""

    name: str
    group: str
    values: Mapping[str, str]
    literal: str


class TextDefinition(_Definition, frozen=True):
    """A ``TextFormat``."""

    name: str
    pattern: str
    #: This only narrows the search for the format's lines.
    literal: str = ""
    is_wrapper: bool = False
    code_group: str = ""
    #: Pairs of a level and the pattern of its codes.
    code_levels: tuple[tuple[str, str], ...] = ()
    names_sender: bool = False
    decoded: DecodedDefinition | None = None
    quotes_request: bool = False


class KeyedDefinition(_Definition, frozen=True):
    """A ``JsonFormat`` whose keys change how an object is read."""

    keys: tuple[str, ...]
    is_wrapper: bool = False
    #: Pairs of a name and the path to its value.
    lifted: tuple[tuple[str, tuple[str, ...]], ...] = ()
    trace_key: str | None = None
    code_key: str = ""
    code_levels: tuple[tuple[str, str], ...] = ()


class AccessDefinition(_Definition, frozen=True):
    """An ``AccessFormat``."""

    status_key: str
    code_levels: tuple[tuple[str, str], ...]
    markers: tuple[str, ...]
    request_keys: tuple[str, ...]
    method_keys: tuple[str, ...]
    time_keys: tuple[str, ...]
    fixed_level: str = ""


class LevelName(_Definition, frozen=True):
    """One name of a level."""

    name: str
    level: str


class LevelNumber(_Definition, frozen=True):
    """The level of a JSON object that has this number under this key."""

    key: str
    number: str
    level: str


class DefaultLevel(_Definition, frozen=True):
    """The level of a line that has these keys, and names no level."""

    keys: tuple[str, ...]
    level: str


class TableDefinition(_Definition, frozen=True):
    """A table of formats. Each sequence is in the order of precedence."""

    text_formats: tuple[TextDefinition, ...]
    keyed_formats: tuple[KeyedDefinition, ...]
    aliases: Mapping[str, tuple[str, ...]]
    level_names: tuple[LevelName, ...]
    level_numbers: tuple[LevelNumber, ...]
    default_levels: tuple[DefaultLevel, ...]
    access_formats: tuple[AccessDefinition, ...] = ()


@cache
def current_table() -> TableDefinition:
    """Return the table that the parser uses."""
    return TableDefinition(
        text_formats=tuple(map(_text_definition, TEXT_FORMATS)),
        keyed_formats=tuple(_keyed_definition(row) for _, _, row in KEYED_ROWS),
        access_formats=tuple(map(_access_definition, ACCESS_FORMATS)),
        aliases=ALIASES,
        level_names=tuple(LevelName(name, _usual_name(name)) for name in RANKS),
        level_numbers=tuple(
            LevelNumber(key, number, LEVELS[rank][0])
            for key, ranks in CODED_LEVELS.items()
            for number, rank in ranks.items()
        ),
        default_levels=tuple(
            DefaultLevel(row.keys, _usual_name(row.default_level))
            for row in JSON_FORMATS
            if row.default_level
        ),
    )


def _text_definition(row: TextFormat) -> TextDefinition:
    return TextDefinition(
        name=row.name,
        pattern=row.pattern,
        literal=row.literal,
        is_wrapper=row.is_wrapper,
        code_group=row.codes.group if row.codes else "",
        code_levels=_code_levels(row),
        names_sender=row.names_sender,
        decoded=DecodedDefinition(*row.decoded) if row.decoded else None,
        quotes_request=row.quotes_request,
    )


def _keyed_definition(row: JsonFormat) -> KeyedDefinition:
    return KeyedDefinition(
        keys=row.keys,
        is_wrapper=row.is_wrapper,
        lifted=tuple(row.lifted.items()),
        trace_key=row.trace_key,
        code_key=row.codes.group if row.codes else "",
        code_levels=_code_levels(row),
    )


def _access_definition(row: AccessFormat) -> AccessDefinition:
    return AccessDefinition(
        status_key=row.codes.group,
        code_levels=_code_levels(row),
        markers=row.markers,
        request_keys=row.request_keys,
        method_keys=row.method_keys,
        time_keys=row.time_keys,
        fixed_level=row.fixed_level,
    )


def _code_levels(row: Format) -> tuple[tuple[str, str], ...]:
    levels = row.codes.levels if row.codes else {}
    return tuple((_usual_name(name), codes) for name, codes in levels.items())


def _usual_name(name: str) -> str:
    return LEVELS[RANKS[name]][0]
