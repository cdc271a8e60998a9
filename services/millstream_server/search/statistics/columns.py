"""Computes partial statistics from columns, with the same results as ``FieldValues.add``.

numpy handles the usual values of a whole column at once. The others, such as ``12ms`` or a huge
integer, are left to ``FieldValues.add``, once for each distinct value in a group.
"""

import math
import re
from collections import Counter
from collections.abc import Collection, Iterator
from decimal import Decimal
from itertools import pairwise

import numpy as np

from millstream_server.logs.columns.cells import IRREGULAR, as_readings
from millstream_server.logs.columns.table import FieldTable, Floats, Integers, group_rows
from millstream_server.logs.fields.parsing.numbers import number_in
from millstream_server.search.statistics import percentiles
from millstream_server.search.statistics.distinct import hash_of
from millstream_server.search.statistics.field_values import (
    EXACT,
    LARGE,
    FieldValues,
    id_hash,
    text_in_cell,
)
from millstream_server.search.statistics.partial import (
    PartialStatistics,
    StatisticsInput,
    StatisticsPlan,
)
from millstream_server.search.terms.elements import OBJECT
from millstream_server.search.terms.values import EXACT_MARK, exact_number_in

# No two decimals of up to 15 digits denote the same double.
_DIGITS_LIMIT = 1e15
_DECIMALS = (0, 3, 6, 9)
# Each half of such a decimal's bits can be added up in a double without rounding.
_HALF_BITS = 25
_BORDER_DISTANCE = 1e-6
_SHORT_LENGTH_MAX = 15
_PLAIN_NUMBERS = re.compile(r"(?:[0-9]++(?:\.[0-9]++)?+,)++")


def partials_of(
    plan: StatisticsPlan, table: FieldTable, rows: Integers, groups: Integers, group_count: int
) -> list[PartialStatistics]:
    """Return the partial of each group. ``groups`` has the group of each of these regular rows."""
    partials = [plan.new() for _ in range(group_count)]
    for index, source in enumerate(plan.inputs):
        _fill([partial.inputs[index] for partial in partials], source, table, rows, groups)
    return partials


def _fill(
    results: list[FieldValues],
    source: StatisticsInput,
    table: FieldTable,
    rows: Integers,
    groups: Integers,
) -> None:
    cells = table.cells(source.field.name)
    codes = cells.codes.take(rows)
    texts: dict[int, str] = {}
    for code in np.flatnonzero(np.bincount(codes)).tolist():
        cell = cells.distinct[code]
        if isinstance(cell, str) and cell != "null":
            texts[code] = cell
        elif cell is not IRREGULAR and (text := text_in_cell(as_readings(cell))) is not None:
            texts[code] = text
    if source.counts_occurrences:
        _add_ids(results, groups, codes, {code: id_hash(text) for code, text in texts.items()})
        return
    is_left = np.zeros(len(cells.distinct), bool)
    if source.is_distinct:
        is_left[[code for code, text in texts.items() if text == OBJECT]] = True
        hashes = np.zeros(len(is_left), np.uint64)
        has_hash = np.zeros(len(is_left), bool)
        hashes[list(texts)] = list(map(hash_of, texts.values()))
        has_hash[list(texts)] = True
        used = (has_hash & ~is_left).take(codes)
        _add_hashes(results, groups[used], hashes.take(codes[used]))
    else:
        if EXACT_MARK in "".join(texts.values()):  # The count also groups by this field.
            texts = {code: text.removeprefix(EXACT_MARK) for code, text in texts.items()}
        is_left[list(texts)] = True
        stored = table.numbers.get(source.field.name)
        if stored is not None:
            numbers = stored.take(rows)
        else:
            parsed = np.full(len(is_left), np.nan)
            parsed[list(texts)] = _doubles(texts.values())
            is_left &= np.isnan(parsed)
            numbers = parsed.take(codes)
        used = ~np.isnan(numbers)
        _set_numbers(results, groups[used], numbers[used])
        if source.needs_total:
            _add_totals(results, groups[used], numbers[used])
    if is_left.any():
        left = is_left.take(codes)
        groups = groups[left]
        codes = codes[left]
        pairs, examples = group_rows(len(codes), [groups, codes])
        for row, frequency in zip(examples.tolist(), np.bincount(pairs).tolist(), strict=True):
            results[groups[row]].add(texts[codes[row]], frequency)


def _doubles(texts: Collection[str]) -> list[float]:
    """Return ``_double`` for each text."""
    joined = ",".join(texts) + ","
    are_plain = joined.count(",") == len(texts) and _PLAIN_NUMBERS.fullmatch(joined)
    are_short = max(map(len, texts), default=0) <= _SHORT_LENGTH_MAX
    return list(map(float if are_plain and are_short else _double, texts))


def _double(text: str) -> float:
    """Return NaN unless a text is a number, and equals the shortest decimal of its double."""
    number = number_in(text)
    if number is None or abs(number) >= LARGE:
        return math.nan
    shortest = repr(number)
    is_same = shortest == text or Decimal(shortest) == exact_number_in(text)
    return number if is_same else math.nan


def _by_group(groups: Integers, group_count: int) -> tuple[Integers, Iterator[tuple[int, int]]]:
    """Return the order that sorts rows by group, and the start and the end of each group in it."""
    # numpy sorts integers of up to 16 bits in linear time.
    order = np.argsort(groups.astype(np.min_scalar_type(group_count)), kind="stable")
    return order, pairwise([0, *np.bincount(groups, minlength=group_count).cumsum().tolist()])


def _add_hashes(results: list[FieldValues], groups: Integers, hashes: Integers) -> None:
    order, bounds = _by_group(groups, len(results))
    ordered = hashes.take(order).tolist()
    for result, (start, end) in zip(results, bounds, strict=True):
        assert result.distinct is not None
        result.used += end - start
        result.distinct.add(ordered[start:end])


def _add_ids(
    results: list[FieldValues], groups: Integers, codes: Integers, hashes: dict[int, int | None]
) -> None:
    order, bounds = _by_group(groups, len(results))
    ordered = list(map(hashes.get, codes.take(order).tolist()))
    for result, (start, end) in zip(results, bounds, strict=True):
        own = [each for each in ordered[start:end] if each is not None]
        result.add_ids(own, lines_without=end - start - len(own))


def _set_numbers(results: list[FieldValues], groups: Integers, numbers: Floats) -> None:
    """Set everything but the totals of results that are still empty."""
    order, bounds = _by_group(groups, len(results))
    numbers = numbers.take(order)
    for result, (start, end) in zip(results, bounds, strict=True):
        if start < end:
            own = numbers[start:end]
            own.sort()
            result.used = end - start
            result.low = Decimal(repr(own.item(0)))
            result.high = Decimal(repr(own.item(-1)))
            if result.distribution is not None:
                _set_distribution(result.distribution, own)


def _set_distribution(distribution: percentiles.Distribution, ordered: Floats) -> None:
    if len(ordered) <= percentiles.EXACT_NUMBERS_MAX:
        distribution.numbers.update(Counter(ordered.tolist()))
        return
    distinct, frequencies = _runs(ordered)
    if len(distinct) <= percentiles.EXACT_NUMBERS_MAX:
        distribution.numbers.update(zip(distinct.tolist(), frequencies.tolist(), strict=True))
    else:
        bins, frequencies = _runs(_bins(distinct).repeat(frequencies))
        distribution.bins.update(zip(bins.astype(int).tolist(), frequencies.tolist(), strict=True))


def _runs(ordered: Floats) -> tuple[Floats, Integers]:
    """Return the distinct numbers of a sorted array, and their frequencies."""
    borders = np.concatenate(([True], ordered[1:] != ordered[:-1], [True])).nonzero()[0]
    return ordered[borders[:-1]], borders[1:] - borders[:-1]


def _bins(numbers: Floats) -> Floats:
    keys = np.log(np.abs(numbers) + (numbers == 0)) / math.log(percentiles.GAMMA)
    bins: Floats = np.copysign(np.ceil(keys) + percentiles.KEY_OFFSET, numbers)
    # numpy may round a logarithm differently, so ``bin_of`` decides near the border of a bin.
    near = np.abs(keys - np.rint(keys)) < _BORDER_DISTANCE
    bins[near] = list(map(percentiles.bin_of, numbers[near].tolist()))
    return bins


def _add_totals(results: list[FieldValues], groups: Integers, numbers: Floats) -> None:
    for group, term in _terms(groups, numbers):
        results[group].total = EXACT.add(results[group].total or 0, term)


def _terms(groups: Integers, numbers: Floats) -> Iterator[tuple[int, Decimal]]:
    """Yield the terms of each group's exact sum. Short decimals are added up as integers."""
    for decimals in _DECIMALS:
        scaled = np.rint(numbers * 10**decimals)
        fits = (scaled / 10**decimals == numbers) & (np.abs(scaled) < _DIGITS_LIMIT)
        integers = scaled[fits].astype(np.int64)
        owners = groups[fits]
        highs = np.bincount(owners, integers >> _HALF_BITS).tolist()
        lows = np.bincount(owners, integers & ((1 << _HALF_BITS) - 1)).tolist()
        for group, (high, low) in enumerate(zip(highs, lows, strict=True)):
            yield group, EXACT.scaleb((int(high) << _HALF_BITS) + int(low), -decimals)
        groups = groups[~fits]
        numbers = numbers[~fits]
    yield from zip(groups.tolist(), map(Decimal, map(repr, numbers.tolist())), strict=True)
