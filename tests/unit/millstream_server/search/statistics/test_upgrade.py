"""Partial statistics merge with those of the last release, as they must during a rolling upgrade.

Each golden file is the result of ``partial_of(range(LINES)).encode()`` in 0.4.0 up to 0.7.0.
"""

from pathlib import Path

import pytest

from millstream_server.search.statistics.distinct import DistinctValues
from millstream_server.search.statistics.partial import StatisticsPlan

GOLDEN = Path(__file__).with_name("golden")
PLAN = StatisticsPlan(["distinct(user)", "p10(n)", "p50(n)", "p90(n)"])


def partial_of(line_numbers):
    """Each line has a user of its own. Its number has either sign and any magnitude, or is zero."""
    partial = PLAN.new()
    for line in line_numbers:
        number = f"{line % 199 - 99}e{line % 617 - 320}"
        partial.add([[f"user-{line}"], [number]])
    return partial


def released_partial(lines):
    return PLAN.decode((GOLDEN / f"partial-0.4.0-{lines}-lines.msgpack").read_bytes())


@pytest.mark.parametrize("lines", [100, 3000], ids=["exact", "sketched"])
def test_the_same_lines_give_the_hashes_registers_and_bins_of_the_release(lines):
    assert partial_of(range(lines)) == released_partial(lines)


@pytest.mark.parametrize("own_lines", [100, 3000])
@pytest.mark.parametrize("lines", [100, 3000])
def test_a_released_partial_merges_without_counting_a_shared_value_twice(lines, own_lines):
    own = range(lines - 50, lines - 50 + own_lines)
    merged = partial_of(own)
    merged.merge(released_partial(lines))
    assert merged == partial_of([*range(lines), *own])
    users = PLAN.results(merged)[0]
    assert users.value == pytest.approx(own.stop, rel=users.relative_error)


def test_released_bins_give_the_percentiles_of_the_release():
    _, *percentiles = PLAN.results(released_partial(3000))
    expected = [-4.886114472431852e129, -1.91594e-319, 5.84737058654572e177]
    assert [each.value for each in percentiles] == pytest.approx(expected, rel=1e-12, abs=0)


def test_hashes_of_every_encoded_length_set_the_registers_of_the_release():
    values = DistinctValues(registers=bytes(16_384))
    values.add([0, 127, 128, 256, 65_536, 2**32, 2**64 - 1])
    used = {index: rank for index, rank in enumerate(values.registers) if rank}
    assert used == {14655: 2, 5545: 3, 7454: 1, 8974: 1, 10684: 3, 10938: 2, 9602: 2}
