"""The checker accepts a consistent cut of a history, and names each defect of a restore."""

import pytest

from tests.checker.history import History, Outcome
from tests.checker.restores import Restored, restore_anomalies

BOTH = {0: "a", 1: "b"}
BOOKED = {0: "debit", 1: "credit"}


def history_of_a_transfer():
    """Two records are acknowledged at the times 1 and 2, and the first is processed at 3."""
    history = History()
    for offset, value in BOTH.items():
        history.acknowledge(history.invoke_send("writer", "in", value, 0), offset, "", offset + 1)
    history.join("bank", "group")
    transaction = history.begin_transaction("bank", 2, {"in": [(0, "a")]})
    for offset, value in BOOKED.items():
        history.send_in(transaction, "out", value, 2).offset = offset
    history.end_transaction(transaction, Outcome.OK, 3)
    history.poll("reader", {"in": list(BOTH.items()), "out": list(BOOKED.items())}, 4)
    return history


@pytest.mark.parametrize(
    ("cut_at", "inputs", "outputs", "committed", "expected"),
    [
        (4, BOTH, BOOKED, 1, set()),
        (1.5, {0: "a"}, {}, 0, set()),
        (2.5, {0: "a"}, {}, 0, {"not-restored"}),
        (0, {1: "b"}, {}, 0, {"not-restored"}),
        (4, BOTH, {}, 0, {"not-restored"}),
        (4, BOTH, BOOKED | {2: "aborted"}, 1, {"restored-unknown"}),
        (2.5, BOTH, {0: "debit"}, 1, {"restored-partly"}),
        (2.5, BOTH, BOOKED, 0, {"restored-partly"}),
        (2.5, BOTH, {}, 1, {"restored-partly"}),
        (4, BOTH, BOOKED, 3, {"restored-offset-past-end"}),
    ],
)
def test_a_restore_must_be_a_consistent_cut(cut_at, inputs, outputs, committed, expected):
    records, ends = {"in": inputs, "out": outputs}, {"in": max(inputs) + 1, "out": 3}
    restored = Restored(cut_at, records, ends, {("group", "in"): committed})
    assert {name for name, _ in restore_anomalies(history_of_a_transfer(), restored)} == expected
