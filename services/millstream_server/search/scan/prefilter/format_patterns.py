r"""Finds the matches of a format literal's pattern in the lowered bytes of many records.

Python's ``re`` skips ahead quickly only to a rare first byte. For ``(?:e|f)\d{4} \d\d:``, it is ten
times slower than RE2. But a call of RE2 costs as much as ``re`` needs for a kilobyte, so RE2 takes
over only while the matches are far apart.
"""

import re
from functools import cached_property
from typing import Any

# Loading RE2 and compiling the pattern do not pay for less data.
_RE2_BYTES_MIN = 64 * 1024
_RE2_BYTES_PER_MATCH = 2048
# RE2 has these too, but they match in fewer places.
_NARROWER_IN_RE2 = re.compile(rb"\\s|\$|\{,")


class FormatPattern:
    """A regular expression for bytes."""

    def __init__(self, source: bytes) -> None:
        self._source = source

    def positions_in(self, lowered: bytes, count_max: int) -> list[int]:
        """Return the starts of the matches. The search stops when it has more than ``count_max``.
        Matches may overlap, since one can begin in the record before another."""
        fast = self._in_re2 if len(lowered) >= _RE2_BYTES_MIN else None
        positions: list[int] = []
        start = 0
        while len(positions) <= count_max:
            is_sparse = len(positions) * _RE2_BYTES_PER_MATCH <= start
            found = (fast if fast and is_sparse else self._in_re).search(lowered, start)
            if found is None:
                break
            positions.append(found.start())
            start = found.start() + 1
        return positions

    @cached_property
    def _in_re(self) -> re.Pattern[bytes]:
        return re.compile(self._source)

    @cached_property
    def _in_re2(self) -> Any:
        """None if RE2 cannot run the pattern, for example because it has a lookahead."""
        import re2  # type: ignore[import-untyped]  # on first use, since it slows the start

        options = re2.Options()
        options.log_errors = False
        options.never_capture = True
        options.encoding = re2.Options.Encoding.LATIN1
        try:
            return (
                None
                if _NARROWER_IN_RE2.search(self._source)
                else re2.compile(self._source, options)
            )
        except re2.error:
            return None
