"""Takes the lines of containers out of their wrappers.

For example, CRI's ``2026-01-05T10:20:30Z stderr F no stock`` holds the line ``no stock``, which
gets the header ``stream=stderr``.
"""

import re
from collections.abc import Hashable, Iterator, Sequence
from itertools import repeat
from operator import contains
from typing import NamedTuple

from millstream_server.logs.line.layers import unwrap

Headers = tuple[tuple[str, bytes], ...]
_CRI = re.compile(r"[-+:.\dTZ]{20,40}+ std")
_WRAPPER_STARTS = ('{"log"', "[pod/")
_COMPOSE_BAR = " |"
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


def container_line(text: str) -> UnwrappedLine | None:
    """Return the line inside a container's wrapper, or None if there is no such wrapper."""
    if not (text.startswith(_WRAPPER_STARTS) or _COMPOSE_BAR in text or _CRI.match(text)):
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


def each_may_be_wrapped(texts: Sequence[str]) -> Iterator[bool]:
    """Return False for each text that surely has no wrapper, with loops that run in C."""
    signs = zip(
        map(str.startswith, texts, repeat(_WRAPPER_STARTS)),
        map(contains, texts, repeat(_COMPOSE_BAR)),
        map(_CRI.match, texts),
        strict=True,
    )
    return map(any, signs)


def headers_bytes(headers: Headers) -> int:
    """Return the bytes that headers add to a record."""
    return sum(len(name.encode()) + len(value) for name, value in headers)


def _encode(text: str) -> bytes:
    return text.encode(errors="replace")
