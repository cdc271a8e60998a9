"""journald writes a message with control characters as a JSON array of bytes: ``[104, 105]``."""

import re
from functools import cached_property

from millstream_server.logs.masking.expressions import Span
from millstream_server.logs.masking.findings import Finding

_ARRAY = re.compile(rb"\[\s*+[0-9]{1,3}+(?:\s*+,\s*+[0-9]{1,3}+)*+\s*+\]")
_NUMBER = re.compile(rb"[0-9]+")


class ByteArray:
    """The text that an array spells."""

    def __init__(self, source: bytes, text: bytes) -> None:
        self._source = source
        self.text = text

    @classmethod
    def of(cls, source: bytes) -> "ByteArray | None":
        """Return None unless the source is an array of bytes."""
        if not _ARRAY.fullmatch(source):
            return None
        numbers = list(map(int, _NUMBER.findall(source)))
        return cls(source, bytes(numbers)) if max(numbers) <= 0xFF else None

    def in_source(self, findings: list[Finding]) -> list[Finding]:
        """Return the findings in the text as findings in the array."""
        return [
            finding._replace(
                start=self._numbers[finding.start][0],
                end=self._numbers[finding.end - 1][1],
                encoders=(*finding.encoders, _as_numbers),
            )
            for finding in findings
        ]

    @cached_property
    def _numbers(self) -> list[Span]:
        return [number.span() for number in _NUMBER.finditer(self._source)]


def _as_numbers(text: bytes) -> bytes:
    return b",".join(b"%d" % byte for byte in text)
