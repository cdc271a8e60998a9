"""The kinds of rows in the table of formats."""

import re
from collections.abc import Mapping
from typing import NamedTuple

import msgspec

#: The flags for the pattern of a text format.
PATTERN_FLAGS = re.ASCII | re.DOTALL
#: The fields that a line of an ``AccessFormat`` may have without spelling their names.
ACCESS_FIELDS = ("time", "method", "path", "status")


class FormatSample(NamedTuple):
    """A line, with its level and some of its fields. The tests and the reference use it."""

    text: str
    level: str | None
    fields: Mapping[str, str]


class Codes(NamedTuple):
    """Levels that a format does not write by name."""

    #: The group of the pattern, or the JSON key, that holds the code.
    group: str
    #: A regular expression for the codes of each level.
    levels: Mapping[str, str]
    #: A regular expression for a code, ``%s``, among its neighbours in lower-case stored bytes.
    context: str
    #: Replaces the format's literal, for a format whose lines do not all have a code.
    literal: str = ""


class Format(msgspec.Struct, frozen=True, kw_only=True):
    """A log format."""

    name: str
    title: str
    samples: tuple[FormatSample, ...]
    #: The message is another program's line, whose level and fields come first.
    is_wrapper: bool = False
    #: The wrapper is a syslog header. Pairs in its message do not replace its host, and
    #: ``priorities`` says when the message may lower its level.
    names_sender: bool = False
    #: This is an access line. A visitor chooses much of its text, so the pairs in that text do not
    #: add to a field that a layer or a header supplies.
    quotes_request: bool = False
    #: Lower-case text that every such line contains, and few other lines do. ``0`` stands for any
    #: digit. It has no quote, slash or backslash, which JSON would escape. A search for a field or
    #: a level that the line does not spell out skips the records without it.
    literal: str = ""
    #: Fields that queries find but readers need not see, such as those that the message shows.
    routine: tuple[str, ...] = ()
    codes: Codes | None = None


class JsonFormat(Format, frozen=True, kw_only=True):
    """A logger that writes JSON objects."""

    #: The logger's names for the core fields. They apply to every line.
    names: Mapping[str, tuple[str, ...]] = {}
    #: For each key that holds a level as a number, the level of each number.
    numbers: Mapping[str, Mapping[str, str]] = {}
    #: The keys that identify a wrapper, or a line with a default level, codes or lifted fields. A
    #: wrapper's line is in the first key.
    keys: tuple[str, ...] = ()
    default_level: str | None = None
    #: For a logger that nests its fields, the path to each field. The name ``*`` stands for all the
    #: members of an object. Readers see these fields instead of ``keys``; queries find both.
    lifted: Mapping[str, tuple[str, ...]] = {}
    #: The key whose text ends with the stack trace, if the lifted ``exception`` is an object.
    trace_key: str | None = None


class AccessFormat(Format, frozen=True, kw_only=True):
    """A server that writes access lines as JSON. Such an object has an HTTP status, and also a
    marker or a request."""

    #: Its group is the key of the status.
    codes: Codes
    #: Keys that an application's own lines rarely have.
    markers: tuple[str, ...]
    #: The keys that may hold a request line, a path, or an object with ``method`` and ``uri``.
    request_keys: tuple[str, ...]
    method_keys: tuple[str, ...] = ()
    time_keys: tuple[str, ...] = ()
    #: The ``level`` that the server writes for every request. The status overrides it.
    fixed_level: str = ""


class DecodedField(NamedTuple):
    """A field whose value a format writes as a code, such as the facility of syslog."""

    name: str
    #: The group of the pattern that holds the code.
    group: str
    #: The value for each code.
    values: Mapping[str, str]
    #: Like the literal of a format, for the lines that have a code. It must not be empty.
    literal: str


class TextFormat(Format, frozen=True, kw_only=True):
    """A format of plain text."""

    #: Matches the start of a line. The rest is the message, unless a group has that name. Groups
    #: are fields, except those that begin with ``_``. Digits after a group's name are ignored.
    #: The group ``_pairs`` holds syslog's structured data, and ``_json`` holds an object.
    pattern: str
    decoded: DecodedField | None = None

    @property
    def groups(self) -> dict[str, str]:
        """The name of the field for each group that is a field."""
        return fields_of_groups(self.pattern)


class ParserFormat(Format, frozen=True, kw_only=True):
    """The format of the layers that a user's parser has found."""


def fields_of_groups(pattern: str) -> dict[str, str]:
    """Return ``TextFormat.groups`` for a pattern."""
    return dict(re.findall(r"\(\?P<(([a-z][a-z_]*)\d*)>", pattern))
