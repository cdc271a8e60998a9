"""The secrets that have been found in a text, and the text without them."""

from collections.abc import Callable, Iterable
from typing import NamedTuple

from millstream_server.logs.masking.binary import CONTROL_BYTES
from millstream_server.logs.masking.escapes import Unescaped
from millstream_server.logs.masking.expressions import Span
from millstream_server.logs.masking.replacements import (
    FILLER,
    encoded_replacement,
    unmasked_parts,
)
from millstream_server.logs.masking.rule import MaskRule

Encoder = Callable[[bytes], bytes]

#: A replacement can turn its neighbour into a secret, as in 4111111111111111ann@example.com.
PASSES_MAX = 8
_FILLER_LENGTH_MAX = 3
# A control byte within a secret is more likely a tag or a length than a part of it.
_FILLED = bytes(byte if byte in CONTROL_BYTES else FILLER[0] for byte in range(256))
# Replaces a number that is too short for a quoted filler.
_SHORT_NUMBER = b"0"


class Finding(NamedTuple):
    """A part of a text that must be replaced."""

    start: int
    end: int
    #: The secret, without the escapes around it.
    value: bytes
    #: The quote around the replacement, if the value is a number, an object or an array.
    quote: bytes = b""
    #: These spell the replacement for each level of escapes around it, the innermost first.
    encoders: tuple[Encoder, ...] = ()

    def __repr__(self) -> str:
        return f"Finding({self.start}, {self.end})"


def findings_at(text: bytes, spans: list[Span]) -> list[Finding]:
    """Return findings for the parts of some spans that are not yet masked."""
    if not spans:
        return []
    return [Finding(start, end, text[start:end]) for start, end in unmasked_parts(text, spans)]


def shifted(findings: list[Finding], offset: int) -> list[Finding]:
    """Return the findings in a part of a text as findings in the whole text."""
    return [
        Finding(start + offset, end + offset, value, quote, encoders)
        for start, end, value, quote, encoders in findings
    ]


def in_source(
    findings: list[Finding], level: Unescaped, encoder: Encoder | None = None
) -> list[Finding]:
    """Return the findings in a text without escapes as findings in its source."""
    moved = []
    for start, end, value, quote, encoders in findings:
        # The characters of a bare replacement need no escapes.
        outer = (*encoders, encoder or level.spelled) if quote else encoders
        moved.append(Finding(*level.source_span(start, end), value, quote, outer))
    return moved


def replaced(rule: MaskRule, text: bytes, findings: Iterable[Finding], *, may_grow: bool) -> bytes:
    """Return a text with replacements. Findings that overlap share one."""
    pieces: list[bytes] = []
    position = 0
    for finding in sorted(findings, key=lambda each: (each.start, -each.end, not each.quote)):
        if finding.start >= position:
            replacement = _spelled(finding, encoded_replacement(rule, finding.value))
            if not may_grow and len(replacement) > finding.end - finding.start:
                replacement = _filler(finding)
            pieces += (text[position : finding.start], replacement)
        position = max(position, finding.end)
    pieces.append(text[position:])
    return b"".join(pieces)


def overwritten(data: bytes, findings: Iterable[Finding]) -> bytes:
    """Return data of the same size, with fillers instead of the findings. JSON stays valid."""
    result = bytearray(data)
    position = 0
    for finding in sorted(findings, key=lambda each: (each.start, -each.end, not each.quote)):
        start, end = max(finding.start, position), finding.end
        if start == finding.start and finding.quote:
            filler = _spelled(finding, FILLER * (end - start - len(_spelled(finding, b""))))
            is_short = FILLER not in filler
            result[start:end] = _SHORT_NUMBER.ljust(end - start) if is_short else filler
        elif start < end:
            result[start:end] = data[start:end].translate(_FILLED)
        position = max(position, end)
    return bytes(result)


def _spelled(finding: Finding, replacement: bytes) -> bytes:
    if not finding.quote and not finding.encoders:
        return replacement
    return _encoded(finding, finding.quote + replacement + finding.quote)


def _encoded(finding: Finding, text: bytes) -> bytes:
    for encoder in finding.encoders:
        text = encoder(text)
    return text


def _filler(finding: Finding) -> bytes:
    for length in range(_FILLER_LENGTH_MAX, 0, -1):
        filler = _spelled(finding, FILLER * length)
        if len(filler) <= finding.end - finding.start:
            return filler
    filler = _encoded(finding, _SHORT_NUMBER)
    return filler if len(filler) <= finding.end - finding.start else _SHORT_NUMBER
