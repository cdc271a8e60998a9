"""Measures, styles and wraps text for a terminal.

rich measures characters and renders styles, and is imported only for color or for text that is not
ASCII. The layout is ours, because `rich.text.Text` takes 180 µs to wrap and print a log line,
instead of 12 µs. That would make a search that prints 2,000 lines a third slower.
"""

import re
import zlib
from collections.abc import Iterable, Iterator, Sequence
from functools import cache
from typing import NamedTuple

from millstream.shared.wording import shortened

# Styles in rich's notation. Spaces combine them.
PLAIN = ""
BOLD = "bold"
DIM = "dim"
UNDERLINE = "underline"
RED = "red"
GREEN = "green"
YELLOW = "yellow"
BLUE = "blue"
CYAN = "cyan"
MATCH = "black on yellow"
# These are readable on dark and light backgrounds. Red and yellow are left to the levels.
NAME_COLORS = tuple(f"color({n})" for n in (170, 33, 105, 37, 137, 173, 135, 74, 71))

_WORD = re.compile(r"[^ ]+| +")


class Fragment(NamedTuple):
    """Text that is safe to print, and its style."""

    text: str
    style: str = PLAIN


def width_of(text: str) -> int:
    """Return the number of terminal columns that a safe text occupies."""
    if text.isascii():
        return len(text)
    from rich.cells import cell_len

    return cell_len(text)


def total_width(fragments: Iterable[Fragment]) -> int:
    """Return the number of terminal columns that the fragments occupy."""
    return width_of("".join([fragment.text for fragment in fragments]))


def clipped(text: str, width: int) -> str:
    """Shorten a safe text to at most ``width`` columns, and mark the cut with an ellipsis."""
    if width_of(text) <= width:
        return text
    width = max(width, 1)
    if text.isascii():
        return shortened(text, width)
    from rich.cells import set_cell_size

    # rich replaces half of a wide character with a space.
    return f"{set_cell_size(text, width - 1).removesuffix(' ')}…"


def padded(text: str, width: int, *, right: bool = False) -> str:
    """Shorten or pad a safe text to exactly ``width`` columns."""
    text = clipped(text, width)
    padding = " " * (width - width_of(text))
    return padding + text if right else text + padding


def color_of(name: str) -> str:
    """Return the color of a service or another name. It is the same in every run."""
    return NAME_COLORS[zlib.crc32(name.encode("utf-8", "replace")) % len(NAME_COLORS)]


def painted(fragments: Iterable[Fragment], color: bool) -> str:
    """Join fragments into a line, with escape sequences for their styles if ``color`` is set."""
    runs: list[Fragment] = []
    for fragment in fragments:
        if runs and runs[-1].style == fragment.style:
            runs[-1] = Fragment(runs[-1].text + fragment.text, fragment.style)
        elif fragment.text:
            runs.append(fragment)
    texts = (text.join(_escapes(style)) if color and style else text for text, style in runs)
    return "".join(texts).rstrip(" ")


@cache
def _escapes(style: str) -> list[str]:
    """Return the sequences before and after a styled text, so that rich runs once per style."""
    from rich.style import Style

    return Style.parse(style).render(" ").split(" ")


def words(fragments: Iterable[Fragment]) -> Iterator[list[Fragment]]:
    """Split fragments into words. Each word begins with the spaces that precede it."""
    word: list[Fragment] = []
    for text, style in fragments:
        for piece in _WORD.findall(text):
            if piece[0] == " " and word and word[-1].text[0] != " ":
                yield word
                word = []
            word.append(Fragment(piece, style))
    if word:
        yield word


def wrapped(
    first: Sequence[Fragment], pieces: Iterable[Sequence[Fragment]], indent: int, width: int
) -> list[list[Fragment]]:
    """Append pieces to ``first``, and continue on indented rows where they exceed ``width``.

    A piece that is wider than a row is split at its spaces. A word is never split, so that it can
    be copied in one piece after the terminal has wrapped it.
    """
    rows = [list(first)]
    used = total_width(first)
    for piece in pieces:
        for part in [piece] if total_width(piece) <= width - indent else words(piece):
            if used + total_width(part) > width and used > indent:
                rows.append([Fragment(" " * indent)])
                used, part = indent, part if part[0].text.strip() else part[1:]
            rows[-1] += part
            used += total_width(part)
    return rows
