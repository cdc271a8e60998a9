"""Gives each line its signature: its level, and its message without the values.

``ERROR order 4711 failed after 30 ms`` has the level ``ERROR`` and the text
``order <*> failed after <*>``. For a line with a stack trace, the text has the type and the frames
of the exception instead, because its message often differs from line to line.
"""

import re
from collections.abc import Iterable, Iterator
from typing import Any, NamedTuple

from millstream.shared.wording import shortened
from millstream_server.logs.fields.core_fields import EXCEPTION, raised_in, shown_layers
from millstream_server.logs.fields.extraction.locations import Occurrence
from millstream_server.logs.fields.extraction.members import Fields
from millstream_server.logs.fields.extraction.occurrences import in_headers, in_layers
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.own_values.levels import LEVEL, named_rank
from millstream_server.logs.fields.own_values.line_field import LineField
from millstream_server.logs.fields.own_values.precedence import first_text
from millstream_server.logs.fields.parsing.keys import MESSAGE
from millstream_server.logs.fields.parsing.layers import Layer
from millstream_server.logs.fields.stack_traces.exceptions import ParsedException
from millstream_server.logs.fields.stack_traces.frame_folders import without_folders
from millstream_server.logs.formats.level_names import LEVELS
from millstream_server.logs.formats.stack_traces import stack_trace_in
from millstream_server.logs.formats.text import visible_text
from millstream_server.logs.patterns.details import detail_of, is_endpoint
from millstream_server.logs.patterns.generalizing import TEXT_LENGTH_MAX, generalized, one_line

#: These fields continue a message, which is often just "request failed".
REASONS = tuple(map(LineField, ("error", "err", "error.message", "err.message")))
REASON_SEPARATOR = ": "
STATUS = LineField("status")
#: The text of the signature for an empty message.
EMPTY_TEXT = '""'
#: The parent, the key and the value. The space sorts it first, so that a long outline keeps it.
TELLING_MEMBER = " {}{}={}"
OUTLINE_DEPTH_MAX = 3
_DETAIL_KEYS = {"attributes", "extra", MESSAGE}.union(
    *(field.keys for field in (EXCEPTION, *REASONS))
)
# No generalized message contains this.
_AT = " @ "
_CAUSED_BY = " < "
# The type of an exception and its detail, as in "HTTPError [5xx]".
_DETAILED = re.compile(rf"(?:^|(?<={_CAUSED_BY}))(\S++) \[(.+?)\](?={_AT}|{_CAUSED_BY}|$)")
_LEVEL_NAMES = [names[0].upper() for names in LEVELS]
_ERROR_LEVELS = _LEVEL_NAMES[_LEVEL_NAMES.index("ERROR") :]
# Compilers and bundlers number the names that they generate.
_GENERATED = re.compile(
    r"(?:(?<=\$)|(?<=__)|(?<=Proxy)|(?<=\|))\d[\d_]*+\b|\b(?:0x)?[\da-f]{8,}+\b"
)
# In an object without a message, these members say what happened.
_TELLING_KEY = re.compile(
    r"(?i)(?:event|action|type|kind|operation|method|reason|error|^err|^op|^text|^log|^body)$"
)
_REQUEST_LINE = re.compile(r"[A-Z]++ \S++ HTTP/[\d.]++")
_MEMBERS_MAX = 40
_EXAMPLE_LENGTH_MAX = 300


class Signature(NamedTuple):
    """What remains of a line without its values."""

    #: The standard level, or empty.
    level: str
    #: The generalized message, or the type and the frames of an exception and of its cause.
    text: str

    @property
    def is_exception(self) -> bool:
        """True if the line has a stack trace."""
        return _AT in self.text

    @property
    def exceptions(self) -> list[ParsedException]:
        """The exception and its root cause, if the text has one. Their messages are details."""
        chain = []
        for raised in self.text.split(_CAUSED_BY) if self.is_exception else ():
            name, frame, caller, *_ = *raised.split(_AT), "", ""
            name, _, detail = name.partition(" [")
            chain.append(ParsedException(name, detail[:-1], frame, caller))
        return chain

    @property
    def place(self) -> str:
        """The place of an exception in the code, preferably in that of the application."""
        places = (
            each.message if is_endpoint(each.message) else each.caller or each.frame
            for each in self.exceptions
        )
        return next(filter(None, places), "")

    @property
    def is_error(self) -> bool:
        """True for ``level>=error``, and for an exception in a line without a level."""
        return self.level in _ERROR_LEVELS if self.level else self.is_exception

    @property
    def former(self) -> "Signature":
        """The signature with the ``former_text``."""
        return Signature(self.level, former_text(self.text))


class ShownParts(NamedTuple):
    """The texts of a line from which its signature is made. A missing one is empty."""

    #: The number of ``shown_layers``.
    layer_count: int
    message: str
    exception: str
    reason: str
    #: The members of an object without a message.
    body: Fields | None

    @property
    def statement(self) -> str:
        """The text that is generalized, unless the line has a stack trace."""
        if self.body is not None:
            return outline(_members(self.body, "", 1))
        reason = self.reason or self.exception.partition("\n")[0]
        return REASON_SEPARATOR.join(filter(None, (self.message, reason)))


def signature_of(line: ParsedLine) -> Signature:
    """Return the signature of a line, which does not depend on the fields that a query adds."""
    line = line.written
    parts = shown_parts(line)
    traced = traced_text(parts.message, parts.exception, parts.reason)
    text = traced or generalized(parts.statement) or EMPTY_TEXT
    rank = named_rank(LEVEL.read(line))
    return Signature(level_of(rank), text)


def example_of(line: ParsedLine) -> str:
    """Return a short text that shows the values which a line's signature omits."""
    line = line.written
    parts = shown_parts(line)
    chain = traced_in(parts.message, parts.exception, parts.reason)
    if not chain:
        text = parts.statement if parts.body is None else line.text
        return short_example(text, STATUS.read(line).main_text if is_request(text) else None)
    heading = parts.message.partition("\n")[0][: _EXAMPLE_LENGTH_MAX // 2].rstrip(": ")
    text = ", caused by ".join(
        ": ".join(filter(None, (raised.type, raised.message))) for raised in chain
    )
    if heading and chain[0].type not in heading and "Traceback (" not in heading:
        text = f"{heading}: {text}"
    return short_example(text, None)


def is_request(statement: str) -> bool:
    """True for the request of an access line, whose example also shows the status."""
    return _REQUEST_LINE.fullmatch(statement) is not None


def short_example(text: str, status: str | None) -> str:
    """Return a text and any status as one short line."""
    if status:
        text = f"{text} {status}"
    return shortened(one_line(text[: 4 * _EXAMPLE_LENGTH_MAX]), _EXAMPLE_LENGTH_MAX)


def level_of(rank: int | None) -> str:
    """Return ``Signature.level`` for a rank."""
    return "" if rank is None else _LEVEL_NAMES[rank]


def shown_parts(line: ParsedLine) -> ShownParts:
    """Return the texts of a line from which its signature is made."""
    layers = shown_layers(line)
    inner = layers[-1].inner if layers else line.text
    has_details = any(not _DETAIL_KEYS.isdisjoint(layer.fields) for layer in layers)
    detailed = layers if has_details else []
    exceptions = in_layers(EXCEPTION, detailed) + in_headers(EXCEPTION, line.headers)
    exception = first_text(EXCEPTION.name, line.shape, exceptions)
    body = None
    if inner is None:
        members = layers[-1].fields
        body = members[MESSAGE] if type(members.get(MESSAGE)) is dict else members
    reason = first_text(REASONS[0].name, line.shape, _reasons_in(detailed))
    return ShownParts(len(layers), visible_text(inner or ""), exception, reason, body)


def traced_in(message: str, exception: str, reason: str) -> list[ParsedException]:
    """Return the exceptions in the parts of a line, if any of them has a frame."""
    chain = raised_in(message, exception) or raised_in(reason, "")
    return chain if any(raised.frame for raised in chain) else []


def traced_text(message: str, exception: str, reason: str) -> str:
    """Return ``Signature.text`` for the parts of a line, or "" if they have no frame."""
    chain = traced_in(message, exception, reason)
    if not chain:
        return ""
    trace = "\n".join([exception, *filter(stack_trace_in, (message, reason))])
    text = _CAUSED_BY.join(_raised_text(raised, detail_of(raised, trace)) for raised in chain)
    text = _GENERATED.sub("<*>", one_line(text))
    # With folders or details, a text would be cut at another place than its former text.
    return text if len(text) <= TEXT_LENGTH_MAX else former_text(text)[:TEXT_LENGTH_MAX]


def _raised_text(raised: ParsedException, detail: str) -> str:
    name = f"{raised.type} [{detail}]" if detail else raised.type
    return _AT.join(filter(None, (name, raised.frame, raised.caller)))


def former_text(text: str) -> str:
    """Return a signature's text as in version 0.6.0, which has neither folders nor details."""
    if _AT not in text:
        return text
    return without_folders(_DETAILED.sub(r"\1", text) if " [" in text else text)


def outline(members: Iterable[str]) -> str:
    """Return the statement of an object without a message, given the texts for its members."""
    return "{" + ", ".join(sorted(set(members))[:_MEMBERS_MAX]).lstrip() + "}"


def is_telling(key: str) -> bool:
    """True if a member with this key says what happened, so that an outline shows its text."""
    return key == MESSAGE or key in EXCEPTION.names or _TELLING_KEY.search(key) is not None


def _reasons_in(layers: list[Layer]) -> Iterator[Occurrence]:
    """Yield the occurrences of ``REASONS``, as if these were the aliases of one field."""
    for alias, field in enumerate(REASONS):
        for location, value in in_layers(field, layers):
            yield location._replace(alias=alias), value


def _members(fields: dict[str, Any], parent: str, depth: int) -> Iterator[str]:
    """Yield the top-level keys, and the members at any depth that say what happened."""
    for key, value in fields.items():
        if type(value) is str and is_telling(key):
            yield TELLING_MEMBER.format(parent, key, value)
        elif not parent:
            yield key
        if type(value) is dict and depth < OUTLINE_DEPTH_MAX:
            yield from _members(value, f"{key}.", depth + 1)
