"""The checks of the consumer's contract report each kind of violation, and nothing else."""

from itertools import count

import pytest

from tests.simulation.world.consumers.account import Account
from tests.simulation.world.consumers.ledger import Ledger
from tests.simulation.world.consumers.targets import Target

PLACE = ("logs", 0)
RECORDS = {(PLACE, offset) for offset in range(100)}


@pytest.fixture
def ledger() -> Ledger:
    return Ledger("readers", count().__next__)


def reader(ledger: Ledger, offsets: range, name: str = "a", *, auto_commit: bool = True) -> Account:
    account = Account(name, ledger, auto_commit=auto_commit)
    account.assigned([PLACE])
    receive(account, offsets)
    return account


def receive(account: Account, offsets: range) -> None:
    account.asks_for_more()
    account.returned({PLACE: list(offsets)}, [PLACE])


def commit(account: Account, offset: int) -> None:
    with account.committing({PLACE: offset}):
        account.ledger.changed(PLACE, offset)


def found(ledger: Ledger) -> list[str]:
    return [name for name, _ in ledger.violations(RECORDS, ())]


@pytest.mark.parametrize(("offset", "names"), [(5, []), (8, ["commit-unasked"])])
def test_an_automatic_commit_may_not_include_the_last_list(ledger, offset, names):
    receive(reader(ledger, range(5)), range(5, 8))
    ledger.changed(PLACE, offset)
    assert found(ledger) == names


@pytest.mark.parametrize(("offset", "names"), [(5, []), (6, ["commit-unasked"])])
def test_a_plain_commit_may_include_only_delivered_records(ledger, offset, names):
    with reader(ledger, range(5), auto_commit=False).committing():
        ledger.changed(PLACE, offset)
    assert found(ledger) == names


@pytest.mark.parametrize(
    ("has_asked", "offset", "names"),
    [(False, 5, []), (False, 8, ["commit-unasked"]), (True, 8, [])],
)
def test_a_commit_during_the_close_may_not_include_the_last_list(ledger, has_asked, offset, names):
    account = reader(ledger, range(5), auto_commit=False)
    receive(account, range(5, 8))
    if has_asked:
        account.asks_for_more()
    account.is_ending = True
    with account.committing():
        ledger.changed(PLACE, offset)
    assert found(ledger) == names


def test_a_commit_makes_the_delivered_records_due(ledger):
    ledger.is_calm = True
    account = reader(ledger, range(5))
    ledger.check_due(*account.expect_processed([PLACE], "closes"))
    assert found(ledger) == []
    with account.committing():
        pass
    ledger.check_due(*account.expect_processed([PLACE], "closes"))
    assert found(ledger) == ["processed-not-committed"]


@pytest.mark.parametrize("offsets", [range(3), range(7, 9)])
def test_latest_may_deliver_nothing_before_an_offset_is_stored(offsets):
    ledger = Ledger("readers", count().__next__, uses_latest=True)
    reader(ledger, offsets)
    assert found(ledger) == ["record-out-of-turn"]


def test_latest_may_choose_only_the_first_offset():
    ledger = Ledger("readers", count().__next__, uses_latest=True)
    ledger.changed(PLACE, 7)
    reader(ledger, range(7, 9))
    assert found(ledger) == []
    ledger.changed(PLACE, 20)
    assert found(ledger) == ["commit-unasked"]


@pytest.mark.parametrize("offsets", [range(4, 6), range(6, 8)])
def test_a_repeated_or_skipped_record_is_reported(ledger, offsets):
    receive(reader(ledger, range(5)), offsets)
    assert found(ledger) == ["record-out-of-turn"]


def test_offsets_without_records_may_be_skipped(ledger):
    receive(reader(ledger, range(5)), range(7, 9))
    assert not list(ledger.violations(RECORDS - {(PLACE, 5), (PLACE, 6)}, ()))


def test_a_new_owner_must_start_at_a_committed_offset(ledger):
    commit(reader(ledger, range(5)), 3)
    reader(ledger, range(3, 5), "b")
    assert found(ledger) == []
    reader(ledger, range(5, 7), "c")
    assert found(ledger) == ["record-out-of-turn"]


def test_records_of_paused_and_lost_partitions_are_reported(ledger):
    account = reader(ledger, range(5))
    account.set_paused(PLACE, True)
    receive(account, range(5, 6))
    account.lost([PLACE])
    receive(account, range(6, 7))
    assert found(ledger) == ["record-while-paused", "record-of-other-partition"]


def test_only_a_seek_of_the_current_owner_may_lower_an_offset(ledger):
    account = reader(ledger, range(9))
    commit(account, 9)
    commit(account, 8)
    assert found(ledger) == ["lowered-without-seek"]
    account.sought(PLACE, Target.at(6))
    commit(account, 6)
    assert len(found(ledger)) == 1
    reader(ledger, range(6, 9), "b")
    commit(account, 5)
    assert found(ledger) == ["lowered-without-seek"] * 2


def test_a_missing_automatic_commit_is_reported_only_without_faults(ledger):
    account = reader(ledger, range(5))
    receive(account, range(5, 8))
    assert not account.expect_processed([PLACE], "hangs")
    ledger.is_calm = True
    ledger.check_due(*account.expect_processed([PLACE], "hangs"))
    commit(account, 8)
    account.sought(PLACE, Target.at(2))
    ledger.check_due(*account.expect_processed([PLACE], "hangs"))
    assert found(ledger) == ["processed-not-committed", "replay-not-committed"]
