"""Parses the names of statistics, such as ``p95(duration_ms)``."""

import re
from fractions import Fraction
from typing import NamedTuple

from millstream_server.logs.derived_fields.fields import INTERNAL_PREFIX
from millstream_server.runtime.text.code_spans import as_code
from millstream_server.search.terms.values import quoted_name

_CALL = re.compile(r'([\w.]+)\s*\(\s*+(?:"((?:[^"\\]|\\.)+)"\s*|([^"(),]+))\)')
_PERCENTILE = re.compile(r"p([0-9]+(?:\.[0-9]+)?)")
_FUNCTIONS = ("sum", "avg", "min", "max", "distinct", "occurrences")
_LENGTH_MAX = 500
# The internal name of a derived field includes its extractions.
_INTERNAL_LENGTH_MAX = 5000


class Statistic(NamedTuple):
    """A function of the values of a field."""

    #: sum, avg, min, max, distinct, occurrences or percentile
    function: str
    field: str
    #: The share of the values that do not exceed a percentile.
    share: Fraction = Fraction(0)

    @property
    def is_distinct(self) -> bool:
        """True if the function counts distinct values, and needs no numbers."""
        return self.function in ("distinct", "occurrences")


def with_field(text: str, field: str) -> str:
    """Return the same statistic of another field."""
    function, _, _ = text.partition("(")
    return f"{function}({quoted_name(field)})"


def in_words(text: str) -> str:
    """Return a statistic or ``count`` for a message. Only the name ``occurrences``, which the
    Overview uses on the reader's behalf, does not explain itself."""
    if text == "count":
        return text
    is_clear = parse_statistic(text).function != "occurrences"
    return as_code(text) if is_clear else "number of requests"


def parse_statistic(text: str) -> Statistic:
    """Return the statistic with a name. Raises ValueError with a message for users."""
    if len(text) > (_INTERNAL_LENGTH_MAX if INTERNAL_PREFIX in text else _LENGTH_MAX):
        raise ValueError(f"a statistic has at most {_LENGTH_MAX} characters")
    if text.partition("(")[0].strip().lower() == "count":
        raise ValueError(f"leave out {text!r}, because every group has its count")
    call = _CALL.fullmatch(text.strip())
    if not call:
        raise ValueError(f"{text!r} must be a function of one field, such as p95(duration_ms)")
    name, quoted, bare = call.groups()
    function = name.lower()
    field = re.sub(r'\\(["\\])', r"\1", quoted) if quoted else bare.strip()
    if function in _FUNCTIONS:
        return Statistic(function, field)
    percentile = _PERCENTILE.fullmatch("p50" if function == "median" else function)
    if not percentile:
        raise ValueError(
            f"{text!r} has an unknown function; use {', '.join(_FUNCTIONS)}, median, "
            "or a percentile such as p95"
        )
    share = Fraction(percentile[1]) / 100
    if share > 1:
        raise ValueError(f"{text!r} must have a percentile from p0 to p100, such as p99.9")
    return Statistic("percentile", field, share)
