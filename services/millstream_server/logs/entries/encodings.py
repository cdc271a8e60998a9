"""Recognizes and decodes the encodings of logs."""

import codecs
import re

UTF_8 = "utf-8"
_SAMPLE_BYTES = 1024
# The mark of UTF-32 starts with that of UTF-16.
_MARKS = {
    codecs.BOM_UTF32_LE: "utf-32-le",
    codecs.BOM_UTF32_BE: "utf-32-be",
    codecs.BOM_UTF16_LE: "utf-16-le",
    codecs.BOM_UTF16_BE: "utf-16-be",
}
# Maps escaped bytes to Windows-1252. Like browsers, it reads the five unassigned ones as Latin-1.
_WINDOWS_1252 = {
    0xDC00 + byte: bytes([byte]).decode("cp1252", "ignore") or chr(byte) for byte in range(128, 256)
}
# A crash or a truncation leaves a long run of zeros in a text file, so a run counts only once.
_CONTROLS = re.compile(r"\x00+|[\x02-\x06\x0e-\x1a]")
_CONTROLS_MIN = 4
_CONTROL_SHARE_MAX = 0.04


def encoding_of(start: bytes) -> str:
    """Return the encoding that a stream's first bytes indicate."""
    for mark, encoding in _MARKS.items():
        if start.startswith(mark):
            return encoding
    sample = start[:_SAMPLE_BYTES]
    even, odd = sample[::2].count(0), sample[1::2].count(0)
    if max(even, odd) > max(1, len(sample) // 10, 8 * min(even, odd)):
        return "utf-16-le" if odd > even else "utf-16-be"
    return UTF_8


def decode(data: bytes, encoding: str) -> str:
    """Decode text. In UTF-8, invalid bytes are read as Windows-1252, because logs mix both."""
    if encoding != UTF_8:
        return data.decode(encoding, "replace")
    try:
        return data.decode()
    except UnicodeDecodeError:
        return data.decode(UTF_8, "surrogateescape").translate(_WINDOWS_1252)


def is_binary(start: bytes) -> bool:
    """Return True if a stream's first bytes are not text."""
    text = decode(start[:_SAMPLE_BYTES], encoding_of(start))
    limit = max(_CONTROLS_MIN, (len(text) - text.count("\0")) * _CONTROL_SHARE_MAX)
    return len(_CONTROLS.findall(text)) >= limit
