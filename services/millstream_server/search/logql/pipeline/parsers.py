"""The stages that extract labels from the text of a line.

For example, ``| json`` gives the line ``{"user":{"id":7}}`` the label ``user_id="7"``. A line that
cannot be parsed is not dropped, but gets the label ``__error__``.
"""

import json
import re
from collections.abc import Iterator
from contextlib import suppress
from functools import lru_cache
from typing import Any

import msgspec

from millstream_server.logs.fields.extraction.members import as_text
from millstream_server.logs.fields.loki.streams import NAMES_LENGTH_MAX, SHORT_LENGTH_MAX, sanitized
from millstream_server.logs.fields.parsing.json_object import RepeatedValues, parse_object
from millstream_server.logs.formats.table.shared import QUOTED
from millstream_server.logs.formats.text import without_surrogates
from millstream_server.search.logql.pipeline.processed import Needed, ProcessedLine
from millstream_server.search.logql.syntax.tree import Json, Logfmt

_JSON_ERROR = "JSONParserErr"
_PACKED_LINE = "_entry"
# A key with an optional value, or else a malformed word.
_LOGFMT_WORD = re.compile(
    rf'([^\0- ="]++)(?:=(?:("{QUOTED}")|([^\0- ="]*+)))?+(?![^\0- ])|[^\0- ]++', re.DOTALL
)
_decode_members = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode
_decode_elements = msgspec.json.Decoder(list[msgspec.Raw]).decode
_decode_string = json.JSONDecoder(strict=False).decode


def extract_json(stage: Json, needed: Needed, line: ProcessedLine) -> None:
    """Run ``| json``."""
    if not stage.extractions:
        members = _members(line)
        if needed is not None and len(line.text) <= SHORT_LENGTH_MAX:
            members = {key: members[key] for key in _keys_for(needed, tuple(members))}
        _flatten(members, line)
        return
    try:
        document = msgspec.json.decode(line.resolved_text or line.text, type=msgspec.Raw)
        if line.text.lstrip()[0] not in "{[":
            raise ValueError
        for name, path in stage.extractions:
            if value := _value_at(document, path):
                line.extract(name, value)
    except ValueError, RecursionError:
        line.fail(*json_error(stage))


def json_error(stage: Json) -> tuple[str, str]:
    """Return the kind and the details of the error for a line that is not JSON."""
    expected = "object or array" if stage.extractions else "object"
    return _JSON_ERROR, f"the line is not a JSON {expected}"


def unpack(line: ProcessedLine) -> None:
    """Run ``| unpack``, which restores a line and the labels that its sender packed around it."""
    texts = {key: value for key, value in _members(line).items() if type(value) is str}
    if _PACKED_LINE in texts:
        line.replace_text(without_surrogates(texts.pop(_PACKED_LINE)))
        _flatten(texts, line)


def extract_logfmt(stage: Logfmt, line: ProcessedLine) -> None:
    """Run ``| logfmt``."""
    for key, quoted, bare in _LOGFMT_WORD.findall(line.text):
        value = unquoted(quoted) if quoted else bare
        if not key or value is None:
            if stage.strict:
                line.fail("LogfmtParserErr", "the line has a malformed pair")
                return
        elif value or stage.keep_empty:
            if not stage.extractions:
                line.extract(sanitized(key), value)
            for name, wanted in stage.extractions:
                if wanted in (key, sanitized(key)):
                    line.extract(name, value)


def _members(line: ProcessedLine) -> dict[str, Any]:
    if line.members:
        return line.members
    with suppress(RecursionError):
        members = parse_object(line.resolved_text or line.text)
        if members is not None:
            return members
    line.fail(*json_error(Json()))
    return {}


@lru_cache(maxsize=256)
def _keys_for(labels: frozenset[str], keys: tuple[str, ...]) -> list[str]:
    """Return the keys with which the name of any of these labels begins."""
    names = " ".join(("", *labels))
    return [key for key in keys if f" {sanitized(key)}" in names]


def _flatten(members: dict[str, Any], line: ProcessedLine) -> None:
    pending: list[tuple[str, Iterator[tuple[str, Any]]]] = [("", iter(members.items()))]
    names_length = 0
    while pending:
        prefix, items = pending[-1]
        for key, found in items:
            name = prefix + key
            value = found[0] if type(found) is RepeatedValues else found
            names_length += len(name)
            if names_length > NAMES_LENGTH_MAX:
                line.fail(_JSON_ERROR, "the line has too many fields; name the ones to extract")
                return
            if type(value) is dict:
                pending.append((f"{name}_", iter(value.items())))
                break
            if name and value not in (None, "") and type(value) is not list:
                line.extract(sanitized(name), without_surrogates(str(as_text(value))))
        else:
            pending.pop()


def _value_at(value: msgspec.Raw, path: tuple[str | int, ...]) -> str | None:
    """Return a string's content, or any other value as the line spells it."""
    try:
        for step in path:
            value = (
                _decode_members(value)[step]
                if isinstance(step, str)
                else _decode_elements(value)[step]
            )
    except LookupError, msgspec.ValidationError:
        return None
    text = bytes(value).decode()
    if text == "null":
        return None
    return unquoted(text) if text[0] == '"' else text


def unquoted(literal: str) -> str | None:
    """Return the content of a JSON string, or None if it has an invalid escape."""
    try:
        return without_surrogates(_decode_string(literal)) if "\\" in literal else literal[1:-1]
    except ValueError:
        return None
