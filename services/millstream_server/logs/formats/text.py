"""Removes the parts of a text that a reader does not see."""

import re

#: A terminal's control sequence, such as a change of colour. rsyslog writes ESC as ``#033``.
COLOUR = re.compile(r"(?:\x1b|#033)(?:\[[0-9;:?]{0,64}[A-Za-z]|\(B)")
#: These look like spaces. Since version 20, Java writes the second before AM and PM.
NO_BREAK_SPACES = ("\xa0", "\u202f")
#: A reader does not take these for a part of the value before them, as in ``user=kim,``.
PUNCTUATION = ",;.:!?\"')]}>"


def with_plain_spaces(text: str) -> str:
    """Replace no-break spaces by ordinary ones."""
    return text if text.isascii() else text.replace("\xa0", " ").replace("\u202f", " ")


def without_colours(text: str) -> str:
    """Return a text without control sequences."""
    return COLOUR.sub("", text) if "\x1b" in text or "#033" in text else text


def visible_text(text: str) -> str:
    """Return a text without control sequences, a byte order mark and final line breaks."""
    return without_colours(text).removeprefix("\ufeff").rstrip("\r\n")


def without_surrogates(text: str) -> str:
    """Replace the lone surrogates that JSON allows but UTF-8 does not."""
    return text if text.isascii() else text.encode("utf-8", "replace").decode()
