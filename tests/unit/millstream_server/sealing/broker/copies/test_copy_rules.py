"""A follower decides whether to copy a leader's segment, and for how long to wait for one."""

from itertools import pairwise

import pytest

from millstream_server.sealing.broker.copies.rules import CopyWaits, OwnSegment, Step, step_for
from millstream_server.storage.model.seal_plan import RewriteKind

SEAL, MERGE = RewriteKind.SEAL, RewriteKind.MERGE
PAUSE_MS = 1000
PATIENCE_MS = 300_000
# The segments below offset 30 are sealed, and the last one is active.
OWN = [OwnSegment(base, end, end <= 30) for base, end in pairwise(range(10, 70, 10))]


@pytest.mark.parametrize(
    ("offered", "step"),
    [
        pytest.param(range(30, 40), Step.COPY, id="one plain segment"),
        pytest.param(range(30, 50), Step.COPY, id="two plain segments"),
        pytest.param(range(10, 30), Step.COPY, id="a merge of sealed segments"),
        pytest.param(range(20, 40), Step.COPY, id="a sealed and a plain segment"),
        pytest.param(range(10, 20), Step.WAIT, id="a segment that is sealed already"),
        pytest.param(range(40, 60), Step.ROLL, id="ends with the active segment"),
        pytest.param(range(40, 61), Step.WAIT, id="ends beyond the log end offset"),
        pytest.param(range(40, 55), Step.REWRITE, id="ends within the active segment"),
        pytest.param(range(30, 45), Step.REWRITE, id="ends within a rolled segment"),
        pytest.param(range(25, 40), Step.REWRITE, id="begins within a segment"),
        pytest.param(range(32, 38), Step.REWRITE, id="lies within a segment"),
        pytest.param(range(20), Step.REWRITE, id="begins below the first segment"),
        pytest.param(range(30, 30), Step.REWRITE, id="has no offsets"),
    ],
)
def test_a_leaders_segment_is_copied_only_if_it_covers_whole_segments(offered, step):
    assert step_for(offered, OWN, settled_end=50) is step


def test_a_copy_waits_until_all_its_records_are_stable_and_checkpointed():
    assert step_for(range(30, 50), OWN, settled_end=49) is Step.WAIT


def test_an_empty_active_segment_is_not_rolled_for_a_copy():
    own = [OwnSegment(0, 10, False), OwnSegment(10, 10, False)]
    assert step_for(range(10), own, settled_end=10) is Step.COPY


def waits_at(waits, now_ms, offsets=range(100), kind=SEAL):
    return waits.wait(kind, offsets, now_ms, PAUSE_MS, PATIENCE_MS)


def test_a_waiting_follower_asks_ever_more_rarely_and_stops_waiting_on_time():
    waits, asked_ms = CopyWaits(), []
    for now_ms in range(0, 2 * PATIENCE_MS, 100):
        if not waits.delays(SEAL, now_ms):
            asked_ms.append(now_ms)
            if not waits_at(waits, now_ms):
                break
    assert asked_ms[-1] == PATIENCE_MS
    assert len(asked_ms) < 30
    assert min(after - before for before, after in pairwise(asked_ms)) == PAUSE_MS


def test_a_follower_without_patience_does_not_wait():
    waits = CopyWaits()
    assert not waits.wait(SEAL, range(100), 0, PAUSE_MS, 0)
    assert not waits.delays(SEAL, 0)


@pytest.mark.parametrize("kind", [SEAL, MERGE])
def test_the_segments_of_a_backlog_share_one_wait_and_later_ones_get_their_own(kind):
    waits = CopyWaits()
    assert waits_at(waits, 0, range(100), kind)
    assert not waits_at(waits, PATIENCE_MS, range(99, 200), kind)
    assert waits_at(waits, PATIENCE_MS, range(100, 200), kind)


def test_a_leader_that_has_delivered_gets_the_full_time_for_its_next_file():
    waits = CopyWaits()
    waits_at(waits, 0)
    waits.note_copy(SEAL)
    assert not waits.delays(SEAL, 0)
    assert waits_at(waits, PATIENCE_MS, range(99, 200))


def test_seals_neither_wait_for_a_merge_nor_prolong_the_wait_for_it():
    waits = CopyWaits()
    waits_at(waits, 0, kind=MERGE)
    assert (waits.delays(MERGE, 0), waits.delays(SEAL, 0)) == (True, False)
    waits.note_copy(SEAL)
    assert not waits_at(waits, PATIENCE_MS, kind=MERGE)
