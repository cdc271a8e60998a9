"""Writes rows of CSV (RFC 4180) in which every text is quoted, and a spreadsheet finds no formula.

The console's ``text/csv.ts`` has the same rule. The tests of both read one table of examples.
"""

import re
from collections.abc import Iterable
from decimal import Decimal


class Digits(str):
    """A number, as its source has spelled it."""


type Cell = str | int | float | Decimal | bool | None

_NUMBER = re.compile(r"-?[0-9]+(\.[0-9]+)?([eE][-+]?[0-9]+)?")
# These could control the terminal on which the file is printed.
_CONTROL = re.compile(r"[\x00-\x08\x0b\x0c\x0e-\x1f\x7f-\x9f]|\r(?!\n)")
# A spreadsheet that expects another separator ignores the quotes, and starts a cell after these
# characters. It may skip blanks, and accept full-width signs.
_SIGN_AT_CELL_START = re.compile(
    r"(?:\A|(?<=[;\t\n]))([^\w!#-~\t\r\n]*?)[-=+@\uff0d\uff1d\uff0b\uff20]"
)


def csv_lines(rows: Iterable[Iterable[Cell]]) -> bytes:
    """Encode each row as one line. Readers skip blank lines, so a row that has only a missing
    value gets quotes."""
    lines = [(",".join(map(_written, row)) or '""') + "\n" for row in rows]
    return "".join(lines).encode("utf-8", "replace")


def inert_text(text: str) -> str:
    """Return a text that can neither control a terminal nor run in a spreadsheet."""
    if text == "-" or _NUMBER.fullmatch(text):
        return text
    text = _CONTROL.sub(lambda found: f"\\x{ord(found[0]):02x}", text)
    text = _SIGN_AT_CELL_START.sub(_guarded, text)
    return f"'{text}" if text.startswith(("\t", "\r", "\n")) else text


def _guarded(found: re.Match[str]) -> str:
    is_formula = all(skipped in ' "' or not skipped.isprintable() for skipped in found[1])
    return f"'{found[0]}" if is_formula else found[0]


def _written(cell: Cell) -> str:
    if cell is None:
        return ""
    if isinstance(cell, bool):
        return str(cell).lower()
    text = format(cell, "f") if isinstance(cell, Decimal) else str(cell)
    is_text = isinstance(cell, str) and not isinstance(cell, Digits)
    if not is_text and _NUMBER.fullmatch(text):  # -inf would be a formula.
        return text
    return '"' + inert_text(text).replace('"', '""') + '"'
