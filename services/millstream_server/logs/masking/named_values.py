"""Finds the pairs with a mask's names in a text that is not JSON."""

import re
from collections import Counter
from collections.abc import Iterator
from typing import NamedTuple

from millstream_server.logs.masking.expressions import Span, span_at
from millstream_server.logs.masking.listed_pairs import listed_value_start
from millstream_server.logs.masking.names import MaskedNames
from millstream_server.logs.masking.pair_syntax import Syntax, pair_start
from millstream_server.logs.masking.pair_values import PairValue, ValueReader
from millstream_server.logs.masking.prose import is_prose

EMPTY_VALUE = re.compile(rb'null|None|nil|""|\(\)|\[\s*\]|\{\s*\}')
#: A value that stays is searched for further names. If names within each other's values would make
#: this read a text more often than this, their values are masked instead.
READINGS_MAX = 16
# Web servers accept no longer header by default.
_HEADER_BYTES_MAX = 8192


class NamedValue(NamedTuple):
    """A pair with one of the names."""

    name: re.Match[bytes]
    value: PairValue
    #: Ascending, and relative to the start of the value. They may be masked already.
    secrets: list[Span]


def named_values(names: MaskedNames, text: bytes, nested: list[Span]) -> Iterator[NamedValue]:
    """Yield the pairs that are neither within some nested texts nor within a secret."""
    reader = ValueReader(text)
    budget_bytes = READINGS_MAX * len(text)
    read_bytes = 0
    header_bytes = Counter[bytes]()
    position = 0
    while name := names.next_pair(text, position):
        position = name.start("separator")
        value = None if span_at(nested, name.end() - 1) else _value_after(name, names, reader)
        if value is None:
            continue
        content = text[value.start : value.end]
        read_bytes += len(content)
        if names.masks(name, content) or read_bytes > budget_bytes:
            position = value.end
            yield NamedValue(name, value, [(0, len(content))])
            continue
        # The parts of a header, such as its cookies, continue after the first word.
        key = name["name"].lower()
        if not value.is_quoted and header_bytes[key] <= budget_bytes:
            content = text[value.start : value.start + _HEADER_BYTES_MAX].partition(b"\n")[0]
            header_bytes[key] += len(content)
        yield NamedValue(name, value, names.parts(name, content))


def _value_after(
    name: re.Match[bytes], names: MaskedNames, reader: ValueReader
) -> PairValue | None:
    """Return the value after a name and its separator, unless it is empty or prose."""
    text = name.string
    pair = pair_start(name)
    start = name.end() if name["listed"] is None else listed_value_start(text, name.end())
    if pair is None or start is None:
        return None
    if pair.name.startswith(b"--") and pair.separator in (b" =", b" :"):
        start -= 1  # The sign is the first character of an argument.
    elif pair.syntax is Syntax.LINE and pair.separator.startswith(b"=>"):
        start = name.start("separator") + 1  # The value of a variable begins with ">".
    # The values of a user's field may well be words.
    is_certain = names.is_field(name) and not name["option"]
    if not is_certain and is_prose(pair, text, start):
        return None
    value = reader.value_at(start, pair)
    if value is None or value.start == value.end:
        return None
    is_empty = not value.is_quoted and EMPTY_VALUE.fullmatch(text, value.start, value.end)
    return None if is_empty else value
