"""Wraps sentences at the width of a terminal, which would otherwise break them within words.

Unlike `textwrap` and rich, it never breaks a command or a quoted value, which users copy.
"""

import os
import re
from contextlib import suppress
from typing import TextIO

_WIDTH_DEFAULT = 80
_WIDTH_UNLIMITED = 1 << 30
# Commands, quoted values and times count as words, so that they can be copied in one piece.
_WORD = re.compile(
    r"""(?:`[^`]*`|"[^"]*"|(?<!\w)'[^']*'|\d (?=\d\d:\d\d)|millstream [a-z].*|[^ ])+ *"""
)


def terminal_width(stream: TextIO) -> int:
    """Return the current width of a stream, which is unlimited unless it is a terminal."""
    with suppress(OSError):
        if stream.isatty():
            return os.get_terminal_size(stream.fileno()).columns or _WIDTH_DEFAULT
    return _WIDTH_UNLIMITED


def wrapped_for(stream: TextIO, text: str) -> str:
    """Insert line breaks between the words of a line that is too wide for the stream."""
    if len(text) <= (width := terminal_width(stream)):
        return text
    rows = [""]
    for word in _WORD.findall(text):
        if rows[-1] and len(rows[-1] + word.rstrip()) > width:
            rows.append("")
        rows[-1] += word
    return "\n".join(row.rstrip() for row in rows)
