"""Each rule for transactions finds a history that breaks it, and accepts the correct ones."""

import pytest

from tests.checker.edn import export
from tests.checker.edn_rules import complaints
from tests.checker.history import History, Outcome
from tests.checker.judge import Expectations, judge

K, L, OUT = ("input", 0), ("input", 1), ("output", 0)
COMMITTED, ABORTED, INDETERMINATE = Outcome.OK, Outcome.FAIL, Outcome.INFO


def transact(history, outcome, *records, process="w", reads=None):
    """Run a transaction. Each record is a key, an offset and a value."""
    transaction = history.begin_transaction(process, 0.0, reads)
    for key, offset, value in records:
        history.send_in(transaction, key, value, 0.0).offset = offset
    if outcome is not ABORTED:
        history.begin_commit(transaction)
    if outcome is not Outcome.OPEN:
        history.end_transaction(transaction, outcome, 0.0)


def read(history, *records):
    history.assign("final", [K, L, OUT], positions={K: 0, L: 0, OUT: 0})
    for key, offset, value in records:
        history.poll("final", {key: [(offset, value)]}, 1.0)


def names(history, **expected):
    return {one.name for one in judge(history, Expectations(**expected))}


A, B = (K, 0, "a"), (L, 0, "b")


@pytest.mark.parametrize(
    ("outcome", "seen", "found"),
    [
        (COMMITTED, [A, B], set()),
        (COMMITTED, [A], {"fractured-transaction", "unseen"}),
        (COMMITTED, [], {"unseen"}),
        (ABORTED, [], set()),
        (ABORTED, [A, B], {"G1a"}),
        (INDETERMINATE, [A, B], set()),
        (INDETERMINATE, [], set()),
        (INDETERMINATE, [B], {"fractured-transaction"}),
        (Outcome.OPEN, [A, B], set()),
        (Outcome.OPEN, [A], {"fractured-transaction"}),
    ],
)
def test_a_transaction_is_read_wholly_or_not_at_all(outcome, seen, found):
    history = History()
    transact(history, outcome, A, B)
    read(history, *seen)
    assert names(history) == found


def test_a_partly_read_transaction_is_fine_until_everything_was_read():
    history = History()
    transact(history, COMMITTED, A, B)
    read(history, A)
    assert names(history, read_all=False) == set()


def test_a_reader_may_skip_aborted_records_and_markers_but_no_committed_record():
    history = History()
    transact(history, COMMITTED, A)
    transact(history, ABORTED, (K, 2, "x"))
    transact(history, COMMITTED, (K, 4, "c"))
    transact(history, COMMITTED, (K, 6, "d"))
    read(history, A, (K, 4, "c"), (K, 6, "d"))
    assert names(history) == set()
    read(history, A, (K, 6, "d"))
    assert names(history) == {"poll-skip"}


@pytest.mark.parametrize(("is_early", "found"), [(True, {"uncommitted-read"}), (False, set())])
def test_a_record_may_be_read_only_after_its_commit_began(is_early, found):
    history = History()
    transaction = history.begin_transaction("w", 0.0)
    history.send_in(transaction, K, "a", 0.0).offset = 0
    if is_early:
        read(history, A)
    history.begin_commit(transaction)
    read(history, A)
    history.end_transaction(transaction, COMMITTED, 2.0)
    assert names(history) == found


def test_the_last_stable_offset_may_trail_a_commit_but_must_finally_reach_the_end():
    history = History()
    transact(history, COMMITTED, A)
    history.saw_end("r", K, 0, history.next_line())
    read(history, A)
    history.final_ends[K] = (2, 2)
    assert names(history) == set()
    history.final_ends[K] = (2, 3)
    assert names(history) == {"hanging-transaction"}


@pytest.mark.parametrize(
    ("second_id", "overlap", "outcome", "seen", "found"),
    [
        ("id", False, COMMITTED, [A], {"fenced-commit"}),
        ("id", False, INDETERMINATE, [A], {"fenced-commit"}),
        ("id", False, INDETERMINATE, [], set()),
        ("id", True, COMMITTED, [A], set()),
        ("other", False, COMMITTED, [A], set()),
    ],
)
def test_a_fenced_producer_cannot_commit(second_id, overlap, outcome, seen, found):
    history = History()
    begun = history.next_line()
    history.initialize("w", "id", begun)
    history.initialize("successor", second_id, begun if overlap else history.next_line())
    transact(history, outcome, A)
    read(history, *seen)
    assert names(history) == found


def processed(*attempts, final_offset):
    """One input record, and for each attempt to process it the outcome and whether it is read."""
    history = History()
    history.join("p", "group")
    transact(history, COMMITTED, A)
    seen = [A]
    for number, (outcome, is_read) in enumerate(attempts):
        output = (OUT, 2 * number, f"out-{number}")
        transact(history, outcome, output, process="p", reads={K: [(0, "a")]})
        seen += [output] * is_read
    read(history, *seen)
    history.final_offsets["group", K] = final_offset
    return history


@pytest.mark.parametrize(
    ("attempts", "final_offset", "found"),
    [
        ([(COMMITTED, True)], 1, set()),
        ([(ABORTED, False), (INDETERMINATE, False), (COMMITTED, True)], 2, set()),
        ([(INDETERMINATE, True)], 1, set()),
        ([(INDETERMINATE, False)], 0, set()),
        ([(INDETERMINATE, True), (COMMITTED, True)], 1, {"processed-twice"}),
        ([(COMMITTED, True)], 0, {"output-without-offset"}),
        ([(INDETERMINATE, True)], 0, {"output-without-offset"}),
        ([(ABORTED, False)], 1, {"offset-without-output"}),
        ([(INDETERMINATE, False)], 1, {"offset-without-output"}),
    ],
)
def test_offsets_commit_together_with_the_output(attempts, final_offset, found):
    assert names(processed(*attempts, final_offset=final_offset)) == found


def test_a_transaction_that_consumes_an_aborted_record_is_found():
    history = History()
    transact(history, ABORTED, A)
    transact(history, ABORTED, (OUT, 0, "out"), process="p", reads={K: [(0, "a")]})
    assert names(history) == {"G1a"}


def test_a_transaction_is_exported_as_one_operation():
    lines = list(
        export(
            processed((ABORTED, False), (Outcome.OPEN, False), (COMMITTED, True), final_offset=1)
        )
    )
    assert complaints(lines) == []
    assert [line.replace(" :time 0", "") for line in lines if ":txn" in line] == [
        "{:process 0 :type :invoke :f :txn :value [[:send 0 0]]}",
        "{:process 0 :type :ok :f :txn :value [[:send 0 [0 0]]]}",
        "{:process 1 :type :invoke :f :txn :value [[:poll] [:send 1 0]]}",
        "{:process 1 :type :fail :f :txn :value [[:poll] [:send 1 0]]}",
        "{:process 2 :type :invoke :f :txn :value [[:poll] [:send 1 1]]}",
        "{:process 3 :type :invoke :f :txn :value [[:poll] [:send 1 2]]}",
        "{:process 3 :type :ok :f :txn :value [[:poll {0 [[0 0]]}] [:send 1 [4 2]]]}",
        "{:process 2 :time 1000000000 :type :info :f :txn :value [[:poll] [:send 1 1]]}",
    ]
    without_poll = [line.replace("[:poll {0 [[0 0]]}] [", "[") for line in lines]
    assert any("ended as" in one for one in complaints(without_poll))


def test_a_transaction_may_lose_only_the_records_whose_durability_allows_it():
    history = History()
    transact(history, COMMITTED, A, B, (OUT, 0, "out"))
    read(history, A)
    assert names(history, excused=lambda send: send.key != K) == set()
    assert "fractured-transaction" in names(history, excused=lambda send: send.key == L)


def test_an_exported_transaction_has_only_its_sends_to_the_included_keys():
    history = History()
    transact(history, COMMITTED, A, B)
    read(history, A, B)
    lines = list(export(history, lambda key: key == L))
    assert complaints(lines) == []
    assert lines[0].endswith(":f :txn :value [[:send 0 0]]}")
