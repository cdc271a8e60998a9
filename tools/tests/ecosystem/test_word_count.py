"""The check of a stream processor's output."""

from collections import Counter

import pytest

from tools.ecosystem.programs import CheckError
from tools.ecosystem.word_count import check_totals


def test_consecutive_totals_are_exact() -> None:
    check_totals([("a", 1), ("b", 1), ("a", 2)], Counter("aab"))


@pytest.mark.parametrize("totals", [[], [1, 2], [1, 2, 3, 4], [1, 3], [1, 1, 3], [1, 2, 2, 3]])
def test_a_lost_or_duplicate_total_fails_the_check(totals) -> None:
    with pytest.raises(CheckError):
        check_totals([("a", total) for total in totals], Counter("aaa"))
