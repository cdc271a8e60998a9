"""A shard knows an upper bound for each partition's last commit, also after compaction."""

from itertools import combinations, pairwise

from msgspec.structs import replace

from millstream_metadata.clock.timeline import ClockJump, Timeline
from millstream_server.backup.rounds.cut import CutPartition
from millstream_server.coordinator.transactions.commit_times import CommitTimes
from millstream_server.coordinator.transactions.records import (
    ProducerIdAndEpoch,
    Transaction,
    TransactionPhase,
)

A, B, C = ((b"topic", number) for number in range(3))
STEPS = [
    (TransactionPhase.EMPTY, 0, []),
    (TransactionPhase.ONGOING, 1, [A]),
    (TransactionPhase.PREPARE_COMMIT, 1, [A]),
    (TransactionPhase.COMPLETE_COMMIT, 1, []),
    (TransactionPhase.PREPARE_ABORT, 2, [B]),
    (TransactionPhase.ONGOING, 3, [C]),
    (TransactionPhase.PREPARE_COMMIT, 3, [C]),
    (TransactionPhase.ONGOING, 4, [A]),
]
HISTORY = [
    Transaction(
        ProducerIdAndEpoch(1, 0), 1, phase, number, frozenset(partitions), updated_ms=time_ms
    )
    for time_ms, (phase, number, partitions) in enumerate(STEPS)
]
LAST_COMMITS_MS = {A: 2, C: 6}


def replayed(history):
    times = CommitTimes()
    for before, after in pairwise([None, *history]):
        times.note(before, after)
    return times


def test_a_complete_history_gives_the_exact_times_of_commits():
    times = replayed(HISTORY)
    assert (times.by_partition, times.unknown_ms) == (LAST_COMMITS_MS, 0)


def test_no_compaction_hides_a_commit():
    for count in range(len(HISTORY)):
        for kept in combinations(HISTORY[:-1], count):
            times = replayed([*kept, HISTORY[-1]])
            for partition, time_ms in LAST_COMMITS_MS.items():
                assert max(times.unknown_ms, times.by_partition.get(partition, 0)) >= time_ms


def test_a_commit_under_a_clock_that_was_ahead_hides_no_later_commit_from_a_backup():
    jump_ms, ahead_ms, later_ms = 10**9, 10**10, 2 * 10**9
    error_ms = ahead_ms - jump_ms
    now = Timeline(
        later_ms, (ClockJump(jump_ms, ahead_ms, error_ms), ClockJump(ahead_ms, jump_ms, -error_ms))
    )
    times = replayed([replace(HISTORY[2], updated_ms=ms) for ms in (ahead_ms, later_ms)])
    partition = CutPartition(last_commit_ms=now.corrected(times.by_partition[A]))
    assert all(partition.may_have_commits_since(cut_ms, now) for cut_ms in (ahead_ms, later_ms))
