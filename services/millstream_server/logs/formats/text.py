"""Removes the parts of a text that a reader does not see."""

import re

#: A terminal's control sequence, such as a change of colour. rsyslog writes ESC as ``#033``.
COLOUR = re.compile(r"(?:\x1b|#033)(?:\[[0-9;:?]{0,64}[A-Za-z]|\(B)")


def without_colours(text: str) -> str:
    """Return a text without control sequences."""
    return COLOUR.sub("", text) if "\x1b" in text or "#033" in text else text


def visible_text(text: str) -> str:
    """Return a text without control sequences, a byte order mark and final line breaks."""
    return without_colours(text).removeprefix("\ufeff").rstrip("\r\n")


def without_surrogates(text: str) -> str:
    """Replace the lone surrogates that JSON allows but UTF-8 does not."""
    return text if text.isascii() else text.encode("utf-8", "replace").decode()
