"""The values that one field has in one group, reduced to what its statistics need."""

import math
from collections.abc import Collection
from decimal import ROUND_05UP, Context, Decimal

from msgspec import Struct

from millstream.v1.search_service_pb2 import SearchStatistic
from millstream_server.logs.columns.cells import CellReadings
from millstream_server.logs.fields.traces.ids import normalized_id
from millstream_server.search.statistics.distinct import DistinctValues, hash_of
from millstream_server.search.statistics.names import Statistic
from millstream_server.search.statistics.percentiles import Distribution
from millstream_server.search.terms.elements import OBJECT
from millstream_server.search.terms.values import EXACT_MARK, exact_number_in

#: Has enough digits for any sum of doubles, so it never rounds one. Opposite infinities give NaN.
EXACT = Context(prec=800, traps=[])
#: A double holds every integer of a smaller magnitude.
LARGE = 1 << 53
_DOUBLE_DIGITS = 15
_EXAMPLE_LENGTH_MAX = 40
_BASE_BYTES = 600
_ENTRY_BYTES = 70


def text_in_cell(cell: CellReadings) -> str | None:
    """Return the text that a statistic receives from a line with this cell, if there is one."""
    if cell.value is None:
        return OBJECT if cell.exists else None
    return None if cell.value == "null" else cell.value


def id_hash(text: str) -> int | None:
    """Return the hash that all spellings of an ID have, or None for a text that is no ID."""
    normalized = None if text == OBJECT else normalized_id(text.removeprefix(EXACT_MARK))
    return hash_of(normalized) if normalized else None


class FieldValues(Struct, array_like=True, gc=False):
    """Holds either numbers or distinct values. Members that no statistic needs are None.

    A number counts with the digits that its line has, so 0.1 + 0.2 is 0.3. ``occurrences`` has
    both ``distinct``, for the IDs, and ``total``, for the number of lines without one.
    """

    total: Decimal | None
    distribution: Distribution | None
    distinct: DistinctValues | None
    used: int = 0
    low: Decimal = Decimal("Infinity")
    high: Decimal = Decimal("-Infinity")
    skipped: int = 0
    #: The start of the skipped value that sorts last, in quotes.
    example: str = ""

    @property
    def size_bytes(self) -> int:
        """An estimate of the memory in use."""
        size_bytes = _BASE_BYTES
        distribution = self.distribution
        if distribution is not None:
            size_bytes += _ENTRY_BYTES * len(distribution.bins or distribution.numbers)
        distinct = self.distinct
        if distinct is not None:
            size_bytes += _ENTRY_BYTES * len(distinct.hashes) + len(distinct.registers)
        return size_bytes

    def add(self, text: str, frequency: int = 1) -> None:
        """Add a value that some lines have."""
        if self.distinct is not None and text != OBJECT:
            self.used += frequency
            self.distinct.add((hash_of(text),))
        elif (exact := exact_number_in(text)) is None:
            self.skipped += frequency
            self.example = max(self.example, repr(text[:_EXAMPLE_LENGTH_MAX]))
        else:
            self.used += frequency
            self.low = min(self.low, exact)
            self.high = max(self.high, exact)
            if self.total is not None:
                self.total = EXACT.fma(exact, frequency, self.total)
            if self.distribution is not None:
                self.distribution.add({float(exact): frequency})

    def add_ids(self, hashes: Collection[int], lines_without: int) -> None:
        """For ``occurrences``, add the ``id_hash`` of some lines, and the lines that have none."""
        assert self.distinct is not None
        assert self.total is not None
        self.used += len(hashes) + lines_without
        self.total += lines_without
        self.distinct.add(hashes)

    def merge(self, other: "FieldValues") -> None:
        """Add the values of other lines."""
        self.used += other.used
        if other.low < self.low:
            self.low = other.low
        if other.high > self.high:
            self.high = other.high
        if other.skipped:
            self.skipped += other.skipped
            self.example = max(self.example, other.example)
        if self.total is not None and other.total is not None:
            self.total = EXACT.add(self.total, other.total)
        if self.distribution is not None and other.distribution is not None:
            self.distribution.merge(other.distribution)
        if self.distinct is not None and other.distinct is not None:
            self.distinct.merge(other.distinct)

    def value(self, statistic: Statistic) -> tuple[Decimal | float | None, float]:
        """Return a statistic and its relative error."""
        function = statistic.function
        if self.distinct is not None:
            count, error = self.distinct.count()
            return count + int(self.total or 0), error
        if not self.used:
            return None, 0
        if function in ("sum", "avg"):
            assert self.total is not None
            if function == "sum":
                return self.total, 0
            return float(EXACT.divide(self.total, self.used)), 0
        if function in ("min", "max"):
            return self.low if function == "min" else self.high, 0
        rank = math.ceil(statistic.share * self.used)
        if not 1 < rank < self.used:
            return float(self.high if rank == self.used else self.low), 0
        assert self.distribution is not None
        number, error = self.distribution.at_rank(rank)
        return max(float(self.low), min(number, float(self.high))), error

    def long_average(self) -> str:
        """Return the average if its sum has more digits than a double, and else an empty text.
        This way of rounding never makes it equal to a number with fewer digits."""
        assert self.total is not None
        total = EXACT.normalize(self.total)
        digits = len(total.as_tuple().digits)
        if digits <= _DOUBLE_DIGITS:
            return ""
        context = Context(prec=digits + len(str(self.used)), rounding=ROUND_05UP)
        return format(context.divide(total, self.used), "f")

    def result(self, statistic: Statistic) -> SearchStatistic:
        """Return a statistic as the API reports it."""
        value, error = self.value(statistic)
        result = SearchStatistic(relative_error=error, skipped_values=self.skipped)
        if value is not None:
            rounded = float(value) or 0.0  # Zero has no sign.
            result.value = rounded
            if not isinstance(value, Decimal) or not value.is_finite():
                return result
            if abs(rounded) >= LARGE and (value == int(value) or math.isinf(rounded)):
                result.large_integer = str(int(value))
            elif value != Decimal(repr(rounded)):
                result.exact_decimal = format(EXACT.normalize(value), "f")
        return result
