"""Recognizes the pairs that only spaces separate, as in logfmt.

A comma or a quote at the end of such a value belongs to the value. The password is ``a,`` in
``user=ann password=a, status=401``, but ``a`` in ``user=ann, password=a, status=401``.
"""

from functools import cached_property

from millstream_server.logs.fields.parsing.pairs import PAIR_NAME, WHOLE_LOGFMT
from millstream_server.logs.masking.expressions import compiled
from millstream_server.logs.masking.pair_syntax import PairStart

_PAIRS = f"(?s:{WHOLE_LOGFMT.pattern})"
# The words before the first pair, such as a time and a level, leave no quote or bracket open.
_HEADER = r"""(?:(?:[^\s="'()\[\]{}<]|\[[^\[\]=]*+\])++ ++)*+"""
_AFTER_PAIR = r"""(?:=\S*+|")(?<![,;]) \Z"""
_BEFORE_PAIR = rf"\S*+ {PAIR_NAME}="
# The first value cannot show whether commas separate the pairs, but the second can.
_BEFORE_TWO_PAIRS = rf"{_BEFORE_PAIR}\S*+(?<![,;]) "
# The fields of a printed object, as in Token(id=1 value=x), only resemble the pairs of the line.
_OBJECT = r"[\w.]{0,128}+[(\[{][A-Za-z_]\w{0,64}+="


class LogfmtLines:
    """Examines the lines of one text."""

    def __init__(self, text: bytes) -> None:
        self._text = text
        # The pairs of a line must not each read it again.
        self._last_line = range(0)
        self._last_line_ends_in_pairs = False

    def contains(self, pair: PairStart, value_start: int) -> bool:
        """True if only spaces separate a pair from its neighbours."""
        if pair.before.endswith((b", ", b"; ")) or compiled(_OBJECT).match(self._text, value_start):
            return False
        if pair.before.endswith(b" ") and self._has_only_pairs:
            return True
        if pair.before[-1:].strip() or not self._ends_in_pairs(value_start):
            return False
        follows_pair = compiled(_AFTER_PAIR).search(pair.before)
        rest = _BEFORE_PAIR if follows_pair else _BEFORE_TWO_PAIRS
        return compiled(rest).match(self._text, value_start) is not None

    @cached_property
    def _has_only_pairs(self) -> bool:
        return compiled(_PAIRS).fullmatch(self._text.rstrip()) is not None

    def _ends_in_pairs(self, position: int) -> bool:
        """True if the line around a position has only pairs after its header."""
        if position not in self._last_line:
            start = self._text.rfind(b"\n", 0, position) + 1
            end = self._text.find(b"\n", position)
            line = self._text[start : end if end >= 0 else None]
            self._last_line = range(start, start + len(line))
            found = compiled(_HEADER + _PAIRS).fullmatch(line.rstrip())
            self._last_line_ends_in_pairs = found is not None
        return self._last_line_ends_in_pairs
