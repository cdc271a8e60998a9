"""The syntax tree of the supported part of LogQL. Nodes are immutable and compare by value."""

from __future__ import annotations

from typing import Literal

import msgspec

from millstream_server.search.logql.units import Unit

MatchOperator = Literal["=", "!=", "=~", "!~"]
LineOperator = Literal["|=", "!=", "|~", "!~", "|>", "!>"]
ComparisonOperator = Literal["==", "!=", ">", ">=", "<", "<="]
SetOperator = Literal["and", "or", "unless"]
BinaryOperator = Literal["+", "-", "*", "/", "%", "^", ComparisonOperator, SetOperator]
RangeFunction = Literal[
    "count_over_time",
    "bytes_over_time",
    "bytes_rate",
    "rate",
    "absent_over_time",
    "sum_over_time",
    "avg_over_time",
    "min_over_time",
    "max_over_time",
    "first_over_time",
    "last_over_time",
    "stddev_over_time",
    "stdvar_over_time",
    "quantile_over_time",
]
VectorFunction = Literal[
    "sum", "avg", "min", "max", "count", "stddev", "stdvar", "topk", "bottomk", "sort", "sort_desc"
]
BARE_STAGES = ("json", "logfmt", "unpack", "decolorize")
"""The stages that need no argument, so that a line filter can follow their keyword."""


class Matcher(msgspec.Struct, frozen=True):
    """Compares a label with a text, or with a regular expression that matches the whole value."""

    name: str
    operator: MatchOperator
    value: str


class LineFilter(msgspec.Struct, frozen=True):
    """``|= "a" or "b"`` keeps lines with any of the values, and ``!=`` lines with none of them."""

    operator: LineOperator
    values: tuple[str, ...]
    #: The arguments of ``ip()``, which are alternatives like the values.
    addresses: tuple[str, ...] = ()


class Comparison(msgspec.Struct, frozen=True):
    """A typed label filter, such as ``status >= 500`` or ``took > 250ms``."""

    name: str
    operator: ComparisonOperator
    value: float
    unit: Unit = "number"


class AddressMatcher(msgspec.Struct, frozen=True):
    """A label filter such as ``client = ip("10.0.0.0/8")``."""

    name: str
    operator: Literal["=", "!="]
    addresses: str


class Junction(msgspec.Struct, frozen=True):
    """Two or more label filters, joined by ``and`` or ``or``."""

    operator: Literal["and", "or"]
    filters: tuple[LabelFilter, ...]


class Json(msgspec.Struct, frozen=True):
    """``| json``. Each extraction is a label and the path of keys and indexes to its value."""

    extractions: tuple[tuple[str, tuple[str | int, ...]], ...] = ()


class Logfmt(msgspec.Struct, frozen=True):
    """``| logfmt``. Each extraction is a label and the key of its value."""

    extractions: tuple[tuple[str, str], ...] = ()
    strict: bool = False
    keep_empty: bool = False


class Unpack(msgspec.Struct, frozen=True):
    """``| unpack``."""


class Regexp(msgspec.Struct, frozen=True):
    """``| regexp``, whose named groups become labels."""

    expression: str


class Pattern(msgspec.Struct, frozen=True):
    """``| pattern``, whose named captures become labels."""

    expression: str


class Decolorize(msgspec.Struct, frozen=True):
    """``| decolorize``."""


class Template(msgspec.Struct, frozen=True):
    """A template in the language of Go's ``text/template``."""

    text: str


class LineFormat(msgspec.Struct, frozen=True):
    """``| line_format``."""

    template: Template


class LabelFormat(msgspec.Struct, frozen=True):
    """``| label_format``. Each assignment is a label, and either its old name or a template."""

    assignments: tuple[tuple[str, str | Template], ...]


class Drop(msgspec.Struct, frozen=True):
    """``| drop``. A matcher drops its label only if the value matches."""

    labels: tuple[str | Matcher, ...]


class Keep(msgspec.Struct, frozen=True):
    """``| keep``. A matcher keeps its label only if the value matches."""

    labels: tuple[str | Matcher, ...]


LabelFilter = Matcher | Comparison | AddressMatcher | Junction
Parser = Json | Logfmt | Unpack | Regexp | Pattern
Stage = LineFilter | LabelFilter | Parser | Decolorize | LineFormat | LabelFormat | Drop | Keep


class LogQuery(msgspec.Struct, frozen=True):
    """A stream selector and its pipeline."""

    matchers: tuple[Matcher, ...]
    stages: tuple[Stage, ...] = ()


class Unwrap(msgspec.Struct, frozen=True):
    """``| unwrap name``, with the label filters that run after the conversion."""

    name: str
    unit: Unit = "number"
    filters: tuple[LabelFilter, ...] = ()


class Grouping(msgspec.Struct, frozen=True):
    """``by (names)`` or ``without (names)``; in a binary operation, ``on`` or ``ignoring``."""

    names: tuple[str, ...]
    without: bool = False


class RangeAggregation(msgspec.Struct, frozen=True):
    """A function of the lines in the window (t - offset - range, t - offset]."""

    function: RangeFunction
    query: LogQuery
    range_ns: int
    offset_ns: int = 0
    unwrap: Unwrap | None = None
    grouping: Grouping | None = None
    parameter: float | None = None
    """The quantile of ``quantile_over_time``, from 0 to 1."""


class VectorAggregation(msgspec.Struct, frozen=True):
    """A function across series. The operand is never a scalar."""

    function: VectorFunction
    operand: MetricQuery
    grouping: Grouping | None = None
    parameter: int | None = None
    """The k of ``topk`` and ``bottomk``, at least 1."""


class BinaryOperation(msgspec.Struct, frozen=True):
    """Arithmetic, a comparison or a set operation, which matches series one to one."""

    operator: BinaryOperator
    left: MetricQuery
    right: MetricQuery
    returns_bool: bool = False
    matching: Grouping | None = None


class LabelReplace(msgspec.Struct, frozen=True):
    """``label_replace``. If ``regex`` matches the whole value of ``source``, then ``label`` becomes
    ``replacement``, in which ``$1`` stands for a group. The operand is never a scalar."""

    operand: MetricQuery
    label: str
    replacement: str
    source: str
    regex: str


class Number(msgspec.Struct, frozen=True):
    """A scalar."""

    value: float


class Vector(msgspec.Struct, frozen=True):
    """``vector(value)``, one series without labels."""

    value: float


MetricQuery = (
    RangeAggregation | VectorAggregation | BinaryOperation | LabelReplace | Number | Vector
)
Query = LogQuery | MetricQuery


def is_scalar(query: Query) -> bool:
    """Return whether the query consists only of numbers and operators."""
    if isinstance(query, BinaryOperation):
        return is_scalar(query.left) and is_scalar(query.right)
    return isinstance(query, Number)
