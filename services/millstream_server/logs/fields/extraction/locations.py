"""Describes where a record has a value, in the terms that ``precedence`` needs.

A location does not include its value. All lines of a program thus have the same few locations, and
the rules of precedence run once for all of them.
"""

from enum import IntEnum, auto
from typing import Any, NamedTuple

from millstream_server.logs.fields.parsing.layers import LOGFMT, is_object
from millstream_server.logs.formats.rows import Format, ParserFormat, TextFormat
from millstream_server.logs.formats.table import TEXT_FORMATS

#: In W3C Trace Context, these values mean that there is no trace.
ZERO_IDS = {"trace_id": "0" * 32, "span_id": "0" * 16}

_FORMAT_NAMES = {
    row.name: frozenset([*row.groups.values(), *([row.decoded.name] if row.decoded else [])])
    for row in TEXT_FORMATS
}


class Source(IntEnum):
    """The part of a record that has a value."""

    #: A member of JSON or logfmt, or a group of a text format or of a user's parser.
    LAYER = auto()
    #: The level that a layer states, by name or by a code. The value is the name, or is empty.
    LAYER_LEVEL = auto()
    #: For ``message``: the text within as many layers as the location's depth.
    TEXT = auto()
    #: For ``message``: the innermost text without its stack trace.
    HEADING = auto()
    #: For ``exception``: the stack trace in the innermost text.
    STACK_TRACE = auto()
    KEY = auto()
    HEADER = auto()
    #: A value that no part of the record has, such as the topic or a derived field.
    COMPUTED = auto()
    #: The remaining sources are the members of ``PairReadings``.
    PAIR = auto()
    EMBEDDED = auto()
    PARAMETER = auto()
    UNTRIMMED = auto()


#: The source of each member of ``PairReadings``.
PAIR_SOURCES = (Source.PAIR, Source.EMBEDDED, Source.PARAMETER, Source.UNTRIMMED)


class Kind(IntEnum):
    """The class of a value."""

    #: A text, a number or a boolean.
    SCALAR = auto()
    OBJECT = auto()
    NULL = auto()
    #: One of ``ZERO_IDS``.
    ZERO_ID = auto()
    #: The alias ``stack`` of the exception has something other than a stack trace.
    UNRELATED = auto()


class Position(IntEnum):
    """How a value relates to the others with its name."""

    FIRST = auto()
    #: The name has occurred before in the same object, text or list of headers.
    REPEATED = auto()
    #: The value is within an array.
    ELEMENT = auto()


class FieldLocation(NamedTuple):
    """Everything about an occurrence of a field, except for its value."""

    source: Source
    #: The number of layers around the layer or the text. It is 0 for the other sources.
    depth: int = 0
    #: The index of the name among the field's names, so 0 unless the name is an alias.
    alias: int = 0
    #: The keys that lead to the value within its layer.
    path: tuple[str, ...] = ()
    position: Position = Position.FIRST
    kind: Kind = Kind.SCALAR
    #: The rank of the level that the value names, if the field holds levels.
    rank: int | None = None
    #: The level is only implied by the status of an access line in JSON.
    is_implied: bool = False
    #: The value is the key of an event, which yields to a member named ``key``.
    is_event_key: bool = False


#: A location and its value. A number is an ``int`` or a ``JsonNumber``.
Occurrence = tuple[FieldLocation, Any]


class Role(IntEnum):
    """The meaning of an occurrence."""

    #: The line's value, which counts, statistics, exports and the display use.
    OWN = auto()
    #: Another form of an own value, such as ``err`` for the level ERROR, or the whole text around
    #: a message, or a later value of a repeated key. Every condition except ``===`` compares it.
    VARIANT = auto()
    #: A value that the line only talks about. Only policies and erasures see it.
    MENTION = auto()
    #: The value that would be the own one without a guessed wrapper, such as the header
    #: ``service=cart`` of ``payment | declined``. A search compares it like a variant. For policies
    #: and erasures it is a mention, so that it never gets a line dropped.
    DISPLACED = auto()


class LayerTraits(NamedTuple):
    """The properties of a layer's format that affect precedence. ``Format`` explains some."""

    is_wrapper: bool
    #: Ordinary text, such as ``payment | declined``, may have this wrapper's format by chance.
    is_guessed: bool
    is_parser: bool
    #: The layer is a JSON object, perhaps that of a wrapper.
    is_object: bool
    is_logfmt: bool
    names_sender: bool
    quotes_request: bool
    #: The fields that a built-in text format has without spelling their names.
    format_names: frozenset[str]


class LineShape(NamedTuple):
    """The properties of a line that affect precedence."""

    #: The outermost layer comes first.
    layers: tuple[LayerTraits, ...]
    #: The innermost text begins with a pair, so it is not a sentence.
    starts_with_pair: bool


def traits_of(row: Format) -> LayerTraits:
    """Return the traits of the layers of a format."""
    return LayerTraits(
        row.is_wrapper,
        row.name == "compose",
        type(row) is ParserFormat,
        is_object(row),
        row is LOGFMT,
        row.names_sender,
        row.quotes_request,
        _FORMAT_NAMES[row.name] if type(row) is TextFormat else frozenset(),
    )
