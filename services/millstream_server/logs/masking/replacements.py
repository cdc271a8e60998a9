"""The texts that replace secrets."""

import hmac
import re
from bisect import bisect_right
from collections.abc import Iterator
from contextlib import suppress
from operator import itemgetter

from millstream_server.logs.masking.detectors import card_digits, is_email
from millstream_server.logs.masking.escapes import fully_unescaped
from millstream_server.logs.masking.expressions import Span
from millstream_server.logs.masking.rule import MaskRule

#: Replaces a value if the record must not grow and the usual replacement is too long.
FILLER = b"*"
REPLACEMENT_PREFIX = b"MASKED-"
REPLACEMENT = re.compile(REPLACEMENT_PREFIX + rb"[\w.-]*+")
_HASH_BYTES = 8


def replacement_of(rule: MaskRule, value: str) -> str:
    """Return the text that a mask stores instead of a value."""
    return encoded_replacement(rule, value.encode(errors="replace")).decode()


def encoded_replacement(rule: MaskRule, value: bytes) -> bytes:
    """Like ``replacement_of``, for bytes."""
    replacement = REPLACEMENT_PREFIX + rule.name.encode()
    if not rule.hash_key:
        return replacement
    digest = hmac.digest(rule.hash_key, _canonical(value), "sha256")
    return replacement + b"-" + digest[:_HASH_BYTES].hex().encode()


def unmasked_parts(text: bytes, spans: list[Span]) -> list[Span]:
    """Return the parts of some spans that are neither a filler nor any policy's replacement."""
    if REPLACEMENT_PREFIX in text:
        masked = [found.span() for found in REPLACEMENT.finditer(text)]
        spans = [part for span in spans for part in _parts_outside(span, masked)]
    return [(start, end) for start, end in spans if text[start:end].strip(FILLER)]


def _parts_outside(span: Span, masked: list[Span]) -> Iterator[Span]:
    start, end = span
    index = bisect_right(masked, start, key=itemgetter(1))
    while index < len(masked) and masked[index][0] < end:
        yield start, masked[index][0]
        start = masked[index][1]
        index += 1
    yield start, end


def _canonical(value: bytes) -> bytes:
    """Return the same bytes for all spellings of a value."""
    value = fully_unescaped(value)
    if is_email(value):
        with suppress(UnicodeDecodeError):  # Another encoding keeps its bytes, and thus its hash.
            return value.decode().lower().encode()
    return card_digits(value) or value
