"""Transactions on the simulated cluster, and the checks that are made for them."""

from itertools import count

import pytest

from tests.simulation.world.scenes import draw_scene
from tests.simulation.world.schedule import play
from tests.simulation.world.shrink import tell
from tests.simulation.world.transactions.ledger import Ledger, Lookup
from tests.simulation.world.transactions.plans import draw_transaction_plan
from tests.simulation.world.transactions.scenes import TRANSACTION_SCENES
from tests.simulation.world.transactions.verdict import Excuses, violations

INPUT, OUTPUT = ("topic0", 0), ("topic1", 0)


def played(plan):
    report = play(plan)
    assert report.violations == [], tell(plan, report)
    return report


def test_producers_of_both_protocols_commit_under_faults_and_the_run_is_repeatable():
    plan = draw_transaction_plan(1)
    report = played(plan)
    assert report.faults
    assert report.counts["transactions_committed"]
    assert report.counts["kafka_transactions_committed"]
    assert play(plan).trace == report.trace


@pytest.mark.full
@pytest.mark.parametrize(
    ("scene", "exercised"),
    [
        ("zombie-producers", "transaction_error_PRODUCER_FENCED"),
        ("thawed-coordinators", "kafka_stale_requests"),
        ("late-produce-requests", "kafka_transactions_committed"),
    ],
)
def test_nothing_breaks_in_a_scene(scene, exercised):
    assert played(draw_scene(scene, 1, TRANSACTION_SCENES)).counts[exercised]


class Story:
    """A ledger with one reader of the output. Each event takes a second."""

    def __init__(self):
        self.ledger = Ledger(count(1).__next__)
        self.ledger.readers[OUTPUT].append("reader")
        self._offsets = count(1)
        self.producer = self.take_over()

    def take_over(self):
        producer = self.ledger.new_producer("id")
        producer.ready_s = self.ledger.now_s()
        return producer

    def write(self, records=2, inputs=(), key=None):
        transaction = self.ledger.begin(self.producer)
        for offset in inputs:
            self.ledger.read("processor", INPUT, offset, b"input")
            transaction.inputs.append((INPUT, offset))
        for _ in range(records):
            write = self.ledger.write(transaction, OUTPUT, key)
            self.ledger.acknowledged(write, next(self._offsets))
        return transaction

    def commit(self, transaction, answer=True, read=None):
        self.ledger.commit_requested(transaction)
        if answer is not None:
            self.ledger.answered(transaction, committed=answer)
        self.read(transaction.writes[:read])

    def read(self, writes):
        for write in writes:
            self.ledger.read("reader", OUTPUT, write.acknowledged_at, write.name.encode())

    def lookup(self, place, offset, **options):
        return Lookup(place, offset, self.ledger.now_s(), self.ledger.now_s(), **options)

    def names(self, **excuses):
        return {name for name, _ in violations(self.ledger, Excuses(**excuses), [INPUT])}


@pytest.mark.parametrize(
    ("answer", "read", "expected"),
    [
        (True, 2, set()),
        (None, 2, set()),
        (None, 0, set()),
        (False, 0, set()),
        (True, 1, {"partial-transaction"}),
        (None, 1, {"partial-transaction"}),
        (True, 0, {"false-answer"}),
        (False, 2, {"false-answer"}),
    ],
)
def test_a_transaction_is_read_whole_or_not_at_all_as_its_answer_says(answer, read, expected):
    story = Story()
    story.commit(story.write(), answer, read)
    assert story.names() == expected


def test_a_record_may_be_missing_if_it_was_deleted_lost_or_replaced_by_a_committed_one():
    story = Story()
    story.commit(story.write(1, key=b"key"), read=0)
    story.write(1, key=b"key")
    assert story.names() == {"false-answer"}
    assert not story.names(start_offsets={OUTPUT: 2})
    assert not story.names(lost_records={OUTPUT})
    story.commit(story.write(1, key=b"key"))
    assert not story.names()


def test_a_record_must_not_be_read_before_its_commit_is_requested():
    story = Story()
    transaction = story.write()
    story.read(transaction.writes)
    assert story.names() == story.names(lost_records={OUTPUT}) == {"aborted-read"}
    story.commit(transaction)
    assert story.names() == {"undecided-read"}


def test_a_lookup_must_stop_at_an_open_transaction():
    story = Story()
    transaction = story.write()
    at_start, beyond = story.lookup(OUTPUT, 1), story.lookup(OUTPUT, 2)
    story.commit(transaction)
    story.ledger.stable_offsets += [at_start, story.lookup(OUTPUT, 4)]
    assert not story.names()
    story.ledger.stable_offsets.append(beyond)
    assert story.names() == {"unstable-offset"}


def test_a_fenced_producer_may_not_commit_again():
    story = Story()
    story.take_over()
    story.commit(story.write())
    assert story.names() == {"zombie-commit"}


@pytest.mark.parametrize(("answer", "expected"), [(False, set()), (True, {"mistake-committed"})])
def test_a_transaction_with_a_mistake_may_not_commit(answer, expected):
    story = Story()
    transaction = story.write()
    transaction.mistake = "one of its sends has failed"
    story.commit(transaction, answer, read=2 if answer else 0)
    assert story.names() == expected


def test_exactly_one_committed_transaction_processes_each_input():
    story = Story()
    story.write(inputs=[0])
    assert story.names() == {"not-processed"}
    story.commit(story.write(inputs=[0]))
    assert not story.names()
    story.commit(story.write(inputs=[0]))
    assert story.names() == {"processed-twice"}


def test_the_offsets_of_the_group_advance_with_the_commit():
    story = Story()
    transaction = story.write(inputs=[0])
    early = story.lookup(INPUT, 1)
    story.commit(transaction)
    story.ledger.group_offsets += [story.lookup(INPUT, 0), story.lookup(INPUT, 1)]
    assert not story.names()
    story.ledger.group_offsets += [early, story.lookup(INPUT, 0, require_stable=True)]
    assert story.names() == {"offset-without-output", "output-without-offset"}
