"""The names and the types of the columns of the table ``logs``. No I/O.

Brokers return every field as text, because most log formats have no types. A column gets the type
that more than half of its values fit. The status codes ``200``, ``502`` and ``ok`` give a BIGINT
column ``status``, in which ``ok`` is NULL. The column ``status:text`` has all three. Fractions are
DECIMAL if only events have the field, and else DOUBLE.
"""

import re
import string
from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from decimal import Decimal

from millstream import FieldSummary
from millstream_server.logs.derived_fields.fields import WRITTEN_PREFIX

TABLE = "logs"
#: These come from the brokers' interpretation of a line.
CORE_COLUMNS = (
    *("time", "level", "service", "host", "logger", "message", "exception"),
    *("pid", "trace_id", "span_id"),
)
#: The value's bytes, where ``line`` differs from them. Lines may have a field ``value_bytes``.
BYTES_COLUMN = "line:bytes"
#: The table has these columns of the SDK's Arrow batches, whatever the lines are.
FIXED_COLUMNS = (*CORE_COLUMNS, "line", "topic", "partition", "offset", "timestamp", BYTES_COLUMN)
DERIVED_FIELDS = (
    *("@route", "@duration_ms", "@pattern", "@bytes", "@topic"),
    *(WRITTEN_PREFIX + name for name in CORE_COLUMNS),
)
TEXT_SUFFIX = ":text"

_OWN_PREFIX = "fields."
_TEXT, _DECIMAL, _DOUBLE = "VARCHAR", "DECIMAL", "DOUBLE"
_DECIMAL_DIGITS, _DOUBLE_DIGITS = 38, 15
_SHORT_SCALE_MAX = 9
# Access logs write these for a missing value, such as the upstream time of a static file.
_NO_VALUE = ("-", "")
# The values that fit each type, for both Python and RE2. A leading zero, or an exponent such as
# that of 12e345, is more often part of an ID than of a number.
_VALUES_BY_TYPE = {
    "BOOLEAN": re.compile("true|false"),
    "BIGINT": re.compile("-?(0|[1-9][0-9]{0,17})"),
    "HUGEINT": re.compile("-?(0|[1-9][0-9]{0,37})"),
    _DECIMAL: re.compile(r"-?(0|[1-9][0-9]{0,37})(\.[0-9]{1,38})?"),
    _DOUBLE: re.compile(
        r"-?((0|[1-9][0-9]{0,14})(\.[0-9]+)?|[0-9](\.[0-9]+[eE][-+]?|[eE][-+])[0-9]{1,2})"
    ),
}
# The versions 1.1 and 1.10 differ, although the numbers do not.
_VERSION_NAME = re.compile(r"(?:(?:^|[._-])(?i:version)|Version)$")
_REMEMBERED_DECIMALS_MAX = 1_000
_ASCII_LOWER_CASE = str.maketrans(string.ascii_uppercase, string.ascii_lowercase)


def folded(name: str) -> str:
    """Return the form in which DuckDB compares names."""
    return name.translate(_ASCII_LOWER_CASE)


def quoted(name: str) -> str:
    """Return a name as an identifier of SQL."""
    return '"' + name.replace('"', '""') + '"'


def column_name_of(field_name: str) -> str:
    """Return the column of a field. A line's own ``offset`` must not hide that of its record."""
    return _OWN_PREFIX + field_name if folded(field_name) in FIXED_COLUMNS else field_name


def field_name_of(column_name: str) -> str:
    """Return the field that a name in SQL asks for."""
    name = column_name.removesuffix(TEXT_SUFFIX)
    own_name = name.removeprefix(_OWN_PREFIX)
    return own_name if folded(own_name) in FIXED_COLUMNS else name


@dataclass
class ValueTally:
    """Counts the values of a column that fit each type."""

    total: int = 0
    fitting: Counter[str] = field(default_factory=Counter)
    #: The number of values that are those of events.
    of_events: int = 0
    #: Two texts of the same number, such as 1.1 and 1.10, if the first decimals include any.
    merged: tuple[str, str] | None = None
    #: A value that fits a DOUBLE only without its last digits, if there is one.
    rounded: str | None = None
    _decimals: dict[Decimal, str] = field(default_factory=dict)
    _whole_digits_max: int = 0
    _scales: set[int] = field(default_factory=set)

    def add(self, counts: Iterable[tuple[str, int]], *, of_events: bool = False) -> None:
        """Count values, each with its number of lines."""
        for text, count in counts:
            if text in _NO_VALUE:
                continue
            self.total += count
            self.of_events += count if of_events else 0
            for sql_type, values in _VALUES_BY_TYPE.items():
                if values.fullmatch(text):
                    self.fitting[sql_type] += count
                    if sql_type == _DOUBLE:
                        self._add_double(text)
                    elif sql_type == _DECIMAL and of_events:
                        self._add_decimal(text)

    def _add_double(self, text: str) -> None:
        if len(text) > _DOUBLE_DIGITS and self.rounded is None:
            shortest = repr(float(text))
            if shortest != text and Decimal(shortest) != Decimal(text):
                self.rounded = text
        if "." in text and len(self._decimals) < _REMEMBERED_DECIMALS_MAX:
            earlier = self._decimals.setdefault(Decimal(text), text)
            if earlier != text:
                self.merged = (earlier, text)

    def _add_decimal(self, text: str) -> None:
        whole, _, fraction = text.lstrip("-0").partition(".")
        self._whole_digits_max = max(self._whole_digits_max, len(whole))
        if fraction:
            self._scales.add(len(fraction))

    @property
    def sql_type(self) -> str:
        """The narrowest type that most values fit."""
        kind = self._kind
        return f"{kind}({_DECIMAL_DIGITS}, {max(self._scales)})" if kind == _DECIMAL else kind

    @property
    def is_text(self) -> bool:
        """True if no other type fits most values."""
        return self._kind == _TEXT

    @property
    def is_double(self) -> bool:
        """True if the type may round."""
        return self._kind == _DOUBLE

    @property
    def misfits(self) -> int:
        """The number of values that do not fit ``sql_type``."""
        return 0 if self.is_text else self.total - self.fitting[self._kind]

    def typed(self, source: str) -> str:
        """Return the SQL that converts the text in the column ``source`` to ``sql_type``."""
        if self.is_text:
            return source
        fits = f"regexp_full_match({source}, '{_VALUES_BY_TYPE[self._kind].pattern}')"
        return f"CASE WHEN {fits} THEN TRY_CAST({source} AS {self.sql_type}) END"

    @property
    def _kind(self) -> str:
        kinds = (kind for kind in _VALUES_BY_TYPE if kind != _DECIMAL or self._allows_decimal())
        best = max(kinds, key=self.fitting.__getitem__)
        return best if 2 * self.fitting[best] > self.total else _TEXT

    def _allows_decimal(self) -> bool:
        """Only events have DECIMAL columns. The fractions of log lines are always DOUBLE."""
        if not self._scales or self.of_events < self.total:
            return False
        scale = max(self._scales)
        # Computed doubles lose nothing as DOUBLE, and their products would overflow a DECIMAL.
        are_doubles = scale > _SHORT_SCALE_MAX and len(self._scales) > 1 and not self.rounded
        if are_doubles and self.fitting[_DOUBLE] >= self.fitting[_DECIMAL]:
            return False
        return self._whole_digits_max + scale <= _DECIMAL_DIGITS


@dataclass
class FieldColumn:
    """The column of a parsed field."""

    name: str
    # SQL ignores the case of names, so `userId` and `userid` are one column with two fields.
    field_names: list[str] = field(default_factory=list)
    # An estimate from the most frequent values, until the lines have been read.
    tally: ValueTally = field(default_factory=ValueTally)

    @property
    def text_name(self) -> str:
        """The column with the same values as text. That of ``@written.level`` is ``level:text``."""
        name = self.name.removeprefix(WRITTEN_PREFIX)
        return (name if name in CORE_COLUMNS else self.name) + TEXT_SUFFIX

    @property
    def text_names(self) -> list[str]:
        """All names of the column of text. ``@written.level:text`` is another one."""
        return list(dict.fromkeys([self.text_name, self.name + TEXT_SUFFIX]))

    def add_field(self, summary: FieldSummary) -> None:
        """Add a field from a listing."""
        self.field_names.append(summary.name)
        counts = [(value.value, value.count) for value in summary.values]
        if counts:  # The unlisted values probably resemble the rarest listed one.
            unlisted = summary.lines - sum(count for _, count in counts)
            self.add_values([*counts, (counts[-1][0], max(0, unlisted))])

    def add_values(self, counts: Iterable[tuple[str, int]], *, of_events: bool = False) -> None:
        """Let values determine the type. A version remains text, whatever its values are."""
        if not _VERSION_NAME.search(self.name):
            self.tally.add(counts, of_events=of_events)

    def text_in(self, fields: Mapping[str, str]) -> str | None:
        """Return a line's value. Several values are joined as the brokers join them."""
        if len(self.field_names) == 1:
            return fields.get(self.field_names[0])
        texts = dict.fromkeys(fields[name] for name in self.field_names if name in fields)
        return ", ".join(texts) if texts else None
