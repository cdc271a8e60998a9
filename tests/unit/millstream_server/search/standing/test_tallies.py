"""A period with too many groups keeps as many of the largest as the limit states."""

import pytest

from millstream_server.search.standing.windows.tallies import GROUPS_MAX, GroupTally, PeriodTallies


@pytest.mark.parametrize("count", [GROUPS_MAX, GROUPS_MAX + 1, 4 * GROUPS_MAX])
def test_a_window_has_the_largest_groups_up_to_the_limit(count):
    period = PeriodTallies()
    for number in range(count):
        period.add((str(number),), GroupTally((str(number),), number + 1, 0, [0], None))
    window = PeriodTallies.merged([period], None)
    assert window.groups.keys() == {(str(number),) for number in range(count - GROUPS_MAX, count)}
    assert window.is_cut == (count > GROUPS_MAX)
