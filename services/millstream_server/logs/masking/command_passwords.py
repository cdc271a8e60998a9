"""Finds the passwords in the arguments of well-known commands.

The patterns describe a command line. A list of arguments is first rewritten as a command line of
the same length, so the same patterns find the same positions in it::

    mysqldump', '-u', 'root', '-pmy secret'
    mysqldump    -u    root    -pmy_secret
"""

import re
from collections.abc import Iterator
from typing import NamedTuple

from millstream_server.logs.masking.expressions import Span, compiled, last_groups
from millstream_server.logs.masking.literals import LITERAL, PREFIX
from millstream_server.logs.masking.table import COMMANDS

_NAME = f"(?:{'|'.join(command.name for command in COMMANDS)})"
_SHELL_SYNTAX = b" \t\n\r\f\v\"'\\&|;"
_WITHOUT_SHELL_SYNTAX = bytes.maketrans(_SHELL_SYNTAX, b"_" * len(_SHELL_SYNTAX))


class _ListNotation(NamedTuple):
    """A way to print a list of arguments."""

    #: Matches a command's name, as its first group, and the rest of that item.
    command: str
    #: Matches a separator and an item. It has a group only if the item is a text.
    item: str


_SEPARATOR = r"(?:\s*+,\s*+| )"
_JSON = _ListNotation(f'({_NAME})"', rf'{_SEPARATOR}(?:"((?:[^"\\]++|\\.)*+)"|[\w.+-]++)')
# The last item of a truncated line has no closing quote. Other items are numbers and paths.
_QUOTED = _ListNotation(
    f"""({_NAME})["']""",
    rf"""{_SEPARATOR}{PREFIX}(?:"((?:[^"\\]++|\\.)*+)"?|'((?:[^'\\]++|\\.)*+)'?)"""
    rf"|, [\w.]++(?:\({LITERAL}\))?",
)
# Java prints no quotes.
_UNQUOTED = _ListNotation(f"({_NAME})(?=, )", r""", (?!["'])((?:[^,\]\n]++|,(?! ))++)""")


def find_command_passwords(text: bytes) -> Iterator[Span]:
    """Yield the passwords in the command lines and argument lists of a text that is not JSON."""
    if b" -" in text:
        yield from _in_command_line(text)
    if b"'-" in text or b'"-' in text:
        yield from _in_lists(text, _QUOTED)
    if b", -" in text:
        yield from _in_lists(text, _UNQUOTED)


def find_command_passwords_in_json(text: bytes) -> Iterator[Span]:
    """Yield the passwords in arrays of arguments. Each is a part of one string."""
    if b'"-' in text:
        yield from _in_lists(text, _JSON)


def _in_command_line(line: bytes) -> Iterator[Span]:
    for command in COMMANDS:
        yield from last_groups(command.name + command.rest, line)


def _in_lists(text: bytes, notation: _ListNotation) -> Iterator[Span]:
    position = 0
    while command := compiled(notation.command).search(text, position):
        line = _as_command_line(command, compiled(notation.item))
        offset = command.start()
        for start, end in _in_command_line(line):
            yield offset + start, offset + end
        position = offset + len(line)


def _as_command_line(command: re.Match[bytes], item_pattern: re.Pattern[bytes]) -> bytes:
    """Return a command and the rest of its list, with each item as one word at its position."""
    pieces = [command[1].ljust(len(command[0]))]
    position = command.end()
    while item := item_pattern.match(command.string, position):
        size = len(item[0])
        if item.lastindex and item[item.lastindex]:
            word = item[item.lastindex].translate(_WITHOUT_SHELL_SYNTAX)
            pieces.append(word.rjust(item.end(item.lastindex) - position).ljust(size))
        else:
            pieces.append(b"\\n".rjust(size))  # This is a word, but no pattern takes it as a value.
        position = item.end()
    return b"".join(pieces)
