"""The fault campaign's check of pushed lines."""

import pytest

from tools.campaigns.faults.pushes import push_anomalies


@pytest.mark.parametrize(
    ("stored", "expected"),
    [
        ([(1, 0), (2, 0), (1, 2), (1, 1)], {}),
        ([(1, 0), (1, 2)], {"lost-write": [(2, 0)]}),
        ([(1, 0), (2, 0), (1, 1), (1, 1), (1, 2)], {"duplicate": [(1, 1)]}),
        ([(1, 2), (2, 0), (1, 0)], {"nonmonotonic-send": [(1, 0)]}),
    ],
)
def test_only_a_failed_push_may_be_missing_or_late(stored, expected):
    assert push_anomalies({(1, 0), (1, 2), (2, 0)}, stored) == expected
