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

#: An RE2 expression with a match in each text in which these functions find anything.
COMMAND_HINT = r"""[ "']-(?:[pu]|-user|-pass)|redis-cli"""

_WORD = r"(?:[^ \n&|;]++|(?!&&|[|;] )[&|;])++"
# The arguments before an option. Their limited number keeps the time linear.
_ARGUMENTS = rf"(?: ++{_WORD}){{0,64}}? ++"
_VALUE = r"""(?:'([^'\n]{1,256}+)'|"([^"\\\n]{1,256}+)"|([^\s"'\\]++))"""
_USER_AND_VALUE = (
    rf"""(?:'[^\s:']*+:([^'\n]{{1,256}}+)'|"[^\s:"]*+:([^"\\\n]{{1,256}}+)"|"""
    rf"""[^\s:"'\\]*+:{_VALUE})"""
)
#: For the name of each command, the text from there to its password, which is the last group.
_COMMANDS = {
    "curl": rf"{_ARGUMENTS}(?:-u *+|--user ++){_USER_AND_VALUE}",
    # Other commands have -p too, as in "find /var/lib/mysql -print" and "--name mysql -p80:80".
    "m(?:ysql|ariadb)(?:-?dump|-?admin)?": (
        rf"(?={_ARGUMENTS}(?:-u(?!ser )|--user)){_ARGUMENTS}-p(?![0-9.]++:[0-9]){_VALUE}"
    ),
    "redis-cli": rf"{_ARGUMENTS}(?:-a|--pass) ++{_VALUE}",
    # A later -p belongs to the command that sshpass runs.
    "sshpass": rf"(?: ++-v| ++-P *+{_WORD}){{0,4}} ++-p *+{_VALUE}",
    "docker": rf" ++login{_ARGUMENTS}-p=? *+{_VALUE}",
}
_NAME = f"(?:{'|'.join(_COMMANDS)})"
_PATTERNS = tuple(name + rest for name, rest in _COMMANDS.items())
# As a pair, this value would end at a space. In a list, it ends with its item.
_PATTERNS_IN_LISTS = (*_PATTERNS, rf" --password={_VALUE}")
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
        yield from _in_command_line(text, _PATTERNS)
    if b"'-" in text or b'"-' in text:
        yield from _in_lists(text, _QUOTED)
    if b", -" in text:
        yield from _in_lists(text, _UNQUOTED)


def find_command_passwords_in_json(text: bytes) -> Iterator[Span]:
    """Yield the passwords in arrays of arguments. Each is a part of one string."""
    if b'"-' in text:
        yield from _in_lists(text, _JSON)


def _in_command_line(line: bytes, patterns: tuple[str, ...]) -> Iterator[Span]:
    for pattern in patterns:
        yield from last_groups(pattern, line)


def _in_lists(text: bytes, notation: _ListNotation) -> Iterator[Span]:
    position = 0
    while command := compiled(notation.command).search(text, position):
        line = _as_command_line(command, compiled(notation.item))
        offset = command.start()
        for start, end in _in_command_line(line, _PATTERNS_IN_LISTS):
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
            pieces.append(b"\\".rjust(size))  # This is a word, but no pattern takes it as a value.
        position = item.end()
    return b"".join(pieces)
