"""Gives each line its signature: its level, and its message without the values.

``ERROR order 4711 failed after 30 ms`` has the level ``ERROR`` and the text
``order <*> failed after <*>``. For a line with a stack trace, the text has the type and the frames
of the exception instead, because its message often differs from line to line.
"""

import re
from collections.abc import Iterator
from typing import Any, NamedTuple

from millstream_server.logs.line.core_fields import EXCEPTION, raised_in, shown_layers
from millstream_server.logs.line.exceptions import ParsedException
from millstream_server.logs.line.fields import Fields, LineField, ParsedLine
from millstream_server.logs.line.formats.text import visible_text
from millstream_server.logs.line.layers import MESSAGE, Layer, by_precedence
from millstream_server.logs.line.levels import LEVEL, LEVELS, layer_rank, line_rank
from millstream_server.logs.patterns.masking import TEXT_LENGTH_MAX, masked, one_line

#: These fields continue a message, which is often just "request failed".
REASONS = tuple(map(LineField, ("error", "err", "error.message", "err.message")))
_DETAIL_KEYS = {"attributes", "extra", MESSAGE}.union(
    *(field.keys for field in (EXCEPTION, *REASONS))
)
# No masked message contains this.
_AT = " @ "
_LEVEL_NAMES = [names[0].upper() for names in LEVELS]
_ERROR_LEVELS = _LEVEL_NAMES[_LEVEL_NAMES.index("ERROR") :]
# The message may be another line of JSON or logfmt, or have a stack trace or a colour code.
_STRUCTURE = re.compile(r"^\W*?\{|^[\w.-]++=|[\n\x1b\ufeff]|#\d\d\d[\[(]")
# Compilers and bundlers number the names that they generate.
_GENERATED = re.compile(
    r"(?:(?<=\$)|(?<=__)|(?<=Proxy)|(?<=\|))\d[\d_]*+\b|\b(?:0x)?[\da-f]{8,}+\b"
)
# In an object without a message, these members say what happened.
_TELLING_KEY = re.compile(
    r"(?i)(?:event|action|type|kind|operation|method|reason|error|^err|^op|^text|^log|^body)$"
)
_REQUEST_LINE = re.compile(r"[A-Z]++ \S++ HTTP/[\d.]++")
_STATUS = LineField("status")
_MEMBERS_MAX = 40
_DEPTH_MAX = 3
_EXAMPLE_LENGTH_MAX = 300


class Signature(NamedTuple):
    """What remains of a line without its values."""

    #: The standard level, or empty.
    level: str
    #: The masked message, or the type and the frames of an exception and of its cause.
    text: str

    @property
    def is_exception(self) -> bool:
        """True if the line has a stack trace."""
        return _AT in self.text

    @property
    def is_error(self) -> bool:
        """True for ``level>=error``, and for an exception in a line without a level."""
        return self.level in _ERROR_LEVELS if self.level else self.is_exception


def signature_of(line: ParsedLine) -> Signature:
    """Return the signature of a line."""
    message, chain = _content(line)
    if chain:
        text = " < ".join(
            _AT.join(filter(None, (raised.type, raised.frame, raised.caller))) for raised in chain
        )
        text = _GENERATED.sub("<*>", one_line(text))[:TEXT_LENGTH_MAX]
    elif isinstance(message, str):
        text = masked(message) or '""'
    else:
        text = masked(
            "{" + ", ".join(sorted(set(_members(message, "", 1)))[:_MEMBERS_MAX]).lstrip() + "}"
        )
    rank, _ = line_rank(line, LEVEL)
    return Signature("" if rank is None else _LEVEL_NAMES[rank], text)


def example_of(line: ParsedLine) -> str:
    """Return a short text that shows the values which a line's signature omits."""
    message, chain = _content(line)
    text = message if isinstance(message, str) else "" if chain else line.text
    if chain:
        heading = text.partition("\n")[0][: _EXAMPLE_LENGTH_MAX // 2].rstrip(": ")
        text = ", caused by ".join(
            ": ".join(filter(None, (raised.type, raised.message))) for raised in chain
        )
        if heading and chain[0].type not in heading and "Traceback (" not in heading:
            text = f"{heading}: {text}"
    elif _REQUEST_LINE.fullmatch(text) and (status := _STATUS.first_text(line)):
        text = f"{text} {status}"
    text = one_line(text[: 4 * _EXAMPLE_LENGTH_MAX])
    return text if len(text) <= _EXAMPLE_LENGTH_MAX else f"{text[: _EXAMPLE_LENGTH_MAX - 1]}…"


def has_plain_message(line: ParsedLine) -> bool:
    """True if a line is a JSON object whose members state its level and its final message. Its
    signature then depends only on the ``premasked`` form of that message."""
    layer = line.json
    return bool(
        layer
        and line.own_fields
        and layer.inner
        and not (layer.lifted_keys or _STRUCTURE.search(layer.inner))
        and layer_rank(layer) is not None
    )


def _content(line: ParsedLine) -> tuple[str | Fields, list[ParsedException]]:
    """Return a line's message or else its members, and its exceptions if they have a frame."""
    layers = [line.json] if line.json and has_plain_message(line) else shown_layers(line)
    inner = layers[-1].inner if layers else line.text
    message = visible_text(inner or "")
    detailed = [
        layer for layer in by_precedence(layers) if not _DETAIL_KEYS.isdisjoint(layer.fields)
    ]
    exception = _first_text((EXCEPTION,), detailed)
    if not exception and line.headers:
        exception = next((text for text, _ in EXCEPTION.locate_in_envelope(line)), "")
    reason = _first_text(REASONS, detailed)
    chain = raised_in(message, exception) or raised_in(reason, "")
    if any(raised.frame for raised in chain):
        return message, chain
    if inner is None:
        body = layers[-1].fields.get(MESSAGE)
        return body if type(body) is dict else layers[-1].fields, []
    reason = reason or exception.partition("\n")[0]
    return ": ".join(filter(None, (message, reason))), []


def _first_text(fields: tuple[LineField, ...], layers: list[Layer]) -> str:
    for layer in layers:
        for field in fields:
            for value, _ in field.locate_in(layer.fields):
                if value and type(value) is str:
                    return value
    return ""


def _members(fields: dict[str, Any], parent: str, depth: int) -> Iterator[str]:
    """Yield the top-level keys, and the members at any depth that say what happened."""
    for key, value in fields.items():
        if type(value) is str and (key in (MESSAGE, *EXCEPTION.names) or _TELLING_KEY.search(key)):
            # The space sorts these first, so that a long object keeps them.
            yield f" {parent}{key}={value}"
        elif not parent:
            yield key
        if type(value) is dict and depth < _DEPTH_MAX:
            yield from _members(value, f"{key}.", depth + 1)
