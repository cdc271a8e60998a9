"""Two lists of names and patterns overlap if some topic could be in both."""

import pytest

from millstream_server.runtime.text.log_topics import LogTopics


@pytest.mark.parametrize(
    ("first", "second", "expected"),
    [
        ("orders", "orders", True),
        ("orders", "order", False),
        ("logs.shop", "logs.[r-t]ho?", True),
        ("logs.shop", "@logs", True),
        ("orders", "@logs", False),
        ("sys*", "@logs", True),
        ("team.*", "@logs", False),
        ("team.*", "*.private", True),
        ("team.a*", "team.b*", False),
        ("*.public", "*.private", False),
    ],
)
def test_entries_overlap_in_both_orders_or_in_neither(first, second, expected):
    assert LogTopics().may_overlap([first], ["other", second]) is expected
    assert LogTopics().may_overlap([second], [first]) is expected
