"""The fault campaign explains each unread record, or reports it as unexplained."""

import pytest

from tests.checker.history import History
from tools.campaigns.faults.unread import (
    LEADER_FAILURE,
    POWER_LOSS,
    READ_LATER,
    TOPIC_DELETED,
    UNEXPLAINED,
    Excuses,
    explain_unread,
)
from tools.campaigns.faults.world import FSYNC, LEADER_ONLY

RETIRED = "notes-1"


@pytest.mark.parametrize(
    ("topic", "read_later", "failures", "expected"),
    [
        (RETIRED, [0, 1, 2], [], {READ_LATER: 2}),
        (RETIRED, [0, 1], [], {READ_LATER: 1, POWER_LOSS: 1}),
        (RETIRED, [0, 2], [], {READ_LATER: 1, UNEXPLAINED: 1}),
        (LEADER_ONLY, [], [(101.0, 105.0)], {LEADER_FAILURE: 2}),
        (LEADER_ONLY, [], [(1.0, 5.0), (200.0, 205.0)], {UNEXPLAINED: 2}),
        (FSYNC, [], [(101.0, 105.0)], {UNEXPLAINED: 2}),
        ("again#1", [], [], {TOPIC_DELETED: 2}),
    ],
)
def test_two_unread_records_are_explained_only_by_their_guarantee(
    topic: str, read_later: list[int], failures: list[tuple[float, float]], expected: dict[str, int]
) -> None:
    key = (topic, 0)
    history = History()
    for offset in range(3):
        send = history.invoke_send("writer", key, offset, 100.0, True, None)
        history.acknowledge(send, offset, "REPLICATED_MEMORY", 100.0)
    history.poll("reader", {key: [(0, 0)]}, 100.0)
    later = History()
    later.poll("final", {key: [(offset, offset) for offset in read_later]}, 300.0)
    excuses = Excuses({FSYNC, LEADER_ONLY, RETIRED}, {RETIRED}, failures)
    assert explain_unread(history, later, excuses) == expected
