"""Escapes the characters with which untrusted text could control a terminal."""

import re

#: The C0 and C1 controls, the characters that reorder text or are invisible, and surrogates.
UNSAFE = re.compile(
    r"[\x00-\x1f\x7f-\x9f\xad\u061c\u180e\u200b\u200e\u200f\u2028-\u202e\u2060-\u206f"
    r"\ud800-\udfff\ufeff\ufff9-\ufffb]"
)
_NAMED = {"\t": r"\t", "\n": r"\n", "\r": r"\r"}
# The error handler "surrogateescape" decodes invalid bytes to these code points.
_INVALID_BYTES = range(0xDC80, 0xDD00)
_UNSAFE_IN_LINES = re.compile(rf"{UNSAFE.pattern}(?<![\t\n])")


def visible(text: str) -> str:
    r"""Replace every character that could control a terminal with an escape such as ``\x1b``."""
    return UNSAFE.sub(_escape, text)


def visible_lines(text: str) -> str:
    """Like ``visible``, but keep line feeds and tabs."""
    return _UNSAFE_IN_LINES.sub(_escape, text)


def visible_json(text: str) -> str:
    """Like ``visible_lines``, but with the escapes of JSON, so that the values stay the same."""
    return _UNSAFE_IN_LINES.sub(lambda found: f"\\u{ord(found[0]):04x}", text)


def _escape(found: re.Match[str]) -> str:
    code = ord(found[0])
    if code < 0x80 or code in _INVALID_BYTES:
        return _NAMED.get(found[0]) or f"\\x{code & 0xFF:02x}"
    return f"\\u{code:04x}"
