"""Takes the lines of containers out of their wrappers.

For example, CRI's ``2026-01-05T10:20:30Z stderr F no stock`` holds the line ``no stock``, which
gets the header ``stream=stderr``.
"""

import re
from collections.abc import Hashable, Mapping, Sequence
from functools import partial
from itertools import compress
from operator import itemgetter, methodcaller
from typing import NamedTuple

import msgspec

from millstream_server.logs.entries.sparse_columns import (
    decoded_by,
    found_by,
    mapped,
    where,
    without,
)
from millstream_server.logs.fields.parsing.layers import compiled_formats, unwrap
from millstream_server.logs.formats.table.shared import QUOTED
from millstream_server.logs.formats.text import COLOUR

Headers = tuple[tuple[str, bytes], ...]
#: Matches the start of every line of Docker, kubectl, CRI and Compose.
may_be_wrapped = re.compile(r'\{"log"|\[pod/|[-+:.\dTZ]{20,40}+ std|[\w.-]++ ++\|').match
# Every such start has one of these.
_WRAPPER_PARTS = ('{"log"', "[pod/", " std", "|")
# For each text format, the part of a match that determines the stream, the prefix and the headers.
_SHARED_PARTS = {
    "cri": itemgetter("stream", "logtag"),
    "kubectl": itemgetter(0),
    "compose": itemgetter(0),
}
# Whether the parser removes rsyslog's colours depends on other escapes, so it reads those lines.
_USUAL_DOCKER = re.compile(
    rf'(?!.*#033)\{{"log": ?(?P<log>"{QUOTED}")(?P<shared>,.*)"time": ?"[-+:.\w]*+"\}}'
)
_decode_string = msgspec.json.Decoder(str).decode
_DOCKER_FIELDS = {"log", "stream", "time", "attrs"}
_STREAMS: dict[str, Headers] = {name: (("stream", name.encode()),) for name in ("stdout", "stderr")}
_HEADERS_BYTES_MAX = 2048


class UnwrappedLine(NamedTuple):
    """A line that a container wrote."""

    # Lines of different streams may be interleaved, and are never joined.
    stream: Hashable
    text: str
    # The prefix of `docker compose logs` or `kubectl logs`. An entry's first line keeps it.
    prefix: str = ""
    headers: Headers = ()
    # True if the stream's next line continues the text.
    is_partial: bool = False


def may_any_be_wrapped(texts: Sequence[str]) -> bool:
    """Return True if ``may_be_wrapped`` matches any of some texts."""
    return any(map("".join(texts).__contains__, _WRAPPER_PARTS)) and any(map(may_be_wrapped, texts))


def container_line(text: str) -> UnwrappedLine | None:
    """Return the line inside a container's wrapper, or None if there is no such wrapper."""
    if not may_be_wrapped(text):
        return None
    layer = unwrap(text)
    if layer is None or layer.inner is None:
        return None
    name = layer.format.name
    fields = layer.fields
    inner = layer.inner
    if name in ("compose", "kubectl") and text.endswith(inner):
        prefix = text[: len(text) - len(inner)]
        return UnwrappedLine(prefix.rstrip(), inner, prefix)
    stream = str(fields.get("stream", ""))
    headers = _STREAMS.get(stream) or (("stream", _encode(stream)),)
    if name == "cri":
        return UnwrappedLine(stream, inner, "", headers, str(fields.get("logtag")).startswith("P"))
    labels = fields.get("attrs", {})
    # A wrapper with more information than headers can hold is stored as it is.
    if name != "docker" or fields.keys() - _DOCKER_FIELDS or not isinstance(labels, dict):
        return None
    if labels:
        headers += tuple((_encode(key).decode(), _encode(str(labels[key]))) for key in labels)
    if (labels or stream not in _STREAMS) and headers_bytes(headers) > _HEADERS_BYTES_MAX:
        return None
    is_partial = not inner.endswith("\n")
    return UnwrappedLine(
        stream, inner if is_partial else inner.rstrip("\r\n"), "", headers, is_partial
    )


def container_lines(texts: Mapping[int, str]) -> tuple[dict[int, str], dict[int, UnwrappedLine]]:
    """Like ``container_line`` for a sparse column of texts that may be wrapped, but omits partial
    and unusual lines. Returns the text of each line, and an example with the same wrapper."""
    matches = found_by(_USUAL_DOCKER.fullmatch, texts)
    inner_texts = _whole_docker_lines(mapped(itemgetter("log"), matches))
    shared_parts: list[Hashable] = list(
        map(itemgetter("shared"), map(matches.__getitem__, inner_texts))
    )
    remaining = texts
    for compiled in compiled_formats(only_wrappers=True):
        if shared_part_of := _SHARED_PARTS.get(compiled.format.name):
            remaining = without(remaining, matches)
            matches = found_by(compiled.pattern.match, remaining)
            prefixes = map(re.Match.group, matches.values())
            rests = map(str.removeprefix, map(texts.__getitem__, matches), prefixes)
            inner_texts.update(zip(matches, rests, strict=True))
            shared_parts += map(shared_part_of, matches.values())
    examples = {}
    for part, index in dict(zip(shared_parts, inner_texts, strict=True)).items():
        example = container_line(texts[index])
        if example and not example.is_partial:
            examples[part] = example
    wrappers = found_by(examples.get, dict(zip(inner_texts, shared_parts, strict=True)))
    if len(wrappers) < len(inner_texts):
        inner_texts = dict(compress(inner_texts.items(), map(examples.get, shared_parts)))
    return inner_texts, wrappers


def _whole_docker_lines(strings: Mapping[int, str]) -> dict[int, str]:
    """Decode JSON strings, and return the lines that they complete."""
    texts = decoded_by(_decode_string, strings)
    if "\x1b" in "".join(texts.values()):
        texts = mapped(partial(COLOUR.sub, ""), texts)
    return mapped(methodcaller("rstrip", "\r\n"), where(methodcaller("endswith", "\n"), texts))


def headers_bytes(headers: Headers) -> int:
    """Return the bytes that headers add to a record."""
    return sum(len(name.encode()) + len(value) for name, value in headers)


def _encode(text: str) -> bytes:
    return text.encode(errors="replace")
