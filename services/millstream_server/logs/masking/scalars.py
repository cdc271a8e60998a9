"""Masks the scalars of a key or value with a schema. No I/O.

The value arrives as JSON, so it has the secrets that plain JSON would have. But its types cannot
change: a secret object or array is masked string by string, and any other match is only reported.
"""

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Sequence
from operator import attrgetter
from typing import NamedTuple, Protocol

from millstream_server.logs.masking.findings import Finding, findings_at, replaced, shifted
from millstream_server.logs.masking.json_text import QUOTE
from millstream_server.logs.masking.records import RecordMask


class Scalar(Protocol):
    """A token of JSON that is data, unlike a name from the schema."""

    @property
    def start(self) -> int: ...

    @property
    def end(self) -> int: ...

    @property
    def region(self) -> int | None:
        """Identifies a string that may be replaced. None for all other scalars."""

    @property
    def opaque(self) -> bytes:
        """The stored bytes, if their format is unknown."""


class MaskedScalars(NamedTuple):
    """The effect of a mask on one value."""

    #: The strings that change, as JSON, by their regions.
    tokens: dict[int, bytes]
    #: True if a scalar that may not be replaced has a secret.
    has_binary_match: bool


def mask_scalars(
    mask: RecordMask, text: bytes, scalars: Sequence[Scalar], *, is_secret: bool, may_grow: bool
) -> MaskedScalars:
    """Mask the ascending scalars of a text. If ``is_secret``, the whole value is a secret."""
    findings = [Finding(0, len(text), text)] if is_secret else mask.finder.find(text)
    by_index: defaultdict[int, list[Finding]] = defaultdict(list)
    for finding in findings:
        index = bisect_right(scalars, finding.start, key=attrgetter("end"))
        while index < len(scalars) and scalars[index].start < finding.end:
            by_index[index] += _within(scalars[index], finding, text)
            index += 1
    tokens = {}
    has_binary_match = any(
        mask.binary.has_hidden_secret(each.opaque) for each in scalars if each.opaque
    )
    for index, own in by_index.items():
        scalar = scalars[index]
        if own and scalar.region is None:
            has_binary_match = True
        elif own and scalar.region is not None:
            token = text[scalar.start : scalar.end]
            tokens[scalar.region] = replaced(mask.rule, token, own, may_grow=may_grow)
    return MaskedScalars(tokens, has_binary_match)


def _within(scalar: Scalar, finding: Finding, text: bytes) -> list[Finding]:
    """Return a finding as findings in one token. One that reaches further takes all of it."""
    if scalar.start < finding.start and finding.end < scalar.end:
        return shifted([finding], -scalar.start)
    token = text[scalar.start : scalar.end]
    return findings_at(token, [(1, len(token) - 1) if token[0] == QUOTE else (0, len(token))])
