"""The transport's buffers are limited in bytes, and keep their messages in order."""

from types import SimpleNamespace

from millstream import ConsumerRecord, TopicPartition
from millstream.celery import _backlog
from millstream.celery._backlog import RECORD_BYTES_MAX, Backlog, drop_excess, spill_excess
from millstream.celery._deadlines import Deadline
from millstream.celery._receiver import _WaitingJobs
from millstream.celery._shared_topics import read_offsets
from tests.waiting import LIMIT_S

MIB = 1024 * 1024


def record(offset, value=b""):
    return ConsumerRecord(("t", 0, offset, 0, b"", value, (), 0))


def backlog_of(*offsets, value=b""):
    backlog = Backlog()
    for offset in offsets:
        backlog.append(record(offset, value))
    return backlog


def drain(backlog):
    offsets = []
    while backlog:
        if (one := backlog.pop()) is not None:
            offsets.append(one.offset)
        else:
            wanted = backlog.next_offsets(backlog.missing_topic, 2)
            assert wanted == sorted(set(wanted))
            assert backlog.restore("t", wanted, list(map(record, wanted)))
    assert backlog.record_bytes == 0
    return offsets


def test_spilled_messages_keep_their_order_even_if_they_were_requeued_or_restored():
    backlog = backlog_of(1, 2, 7, 3)
    backlog.spill()
    backlog.append(record(8))
    assert backlog.pop() is None
    backlog.restore("t", [1, 2], [record(1), record(2)])
    backlog.spill()
    backlog.append(record(9))
    assert drain(backlog) == [1, 2, 7, 3, 8, 9]


def test_messages_that_were_purged_during_a_read_are_not_restored():
    backlog = backlog_of(1, 2)
    backlog.spill()
    backlog.clear()
    assert not backlog.restore("t", [1, 2], [record(1), record(2)])
    assert len(backlog) == 0


def test_the_largest_backlog_without_a_consumer_is_spilled_first():
    quarter = bytes(RECORD_BYTES_MAX // 4)
    small, large = backlog_of(1), backlog_of(2, 3, 4, value=quarter)
    consumed = backlog_of(5, value=quarter)
    assert spill_excess([small, large], [consumed]) <= RECORD_BYTES_MAX // 2
    assert [one.spilled_count for one in (small, large, consumed)] == [0, 3, 0]


def test_beyond_the_limit_of_offsets_the_longest_backlog_loses_its_oldest(monkeypatch):
    monkeypatch.setattr(_backlog, "OFFSETS_MAX", 20)
    short, long = backlog_of(0, 1), backlog_of(*range(2, 22))
    short.spill()
    long.spill()
    assert drop_excess([short, long]) == [long]
    assert (drain(short), drain(long)) == ([0, 1], list(range(5, 22)))


class LogReader:
    """Stands for a consumer of offsets 0 to 19, of which 7 was erased. It reads two at a time."""

    def end_offsets(self, partitions):
        return dict.fromkeys(partitions, 20)

    def seek(self, _, offset):
        self.offset = offset

    def position(self, _):
        return self.offset

    def getmany(self, timeout_ms):
        offsets = range(self.offset, min(self.offset + 2, 20))
        self.offset = offsets.stop
        return {TopicPartition("t", 0): [record(offset) for offset in offsets if offset != 7]}


def test_spilled_offsets_are_read_again_as_far_as_they_exist():
    wanted, deadline = [1, 2, 4, 7, 15, 19, 25], Deadline.chosen(LIMIT_S)
    count, records = read_offsets(LogReader(), TopicPartition("t", 0), wanted, deadline)
    assert (count, [one.offset for one in records]) == (7, [1, 2, 4, 15, 19])


def job(topic, value=b""):
    return SimpleNamespace(topic=topic, value=value, headers=())


def test_the_receiver_asks_for_no_more_tasks_while_large_ones_wait():
    waiting = _WaitingJobs({})
    waiting.add(job("t", bytes(5 * MIB)))
    assert waiting.free_count()
    waiting.add(job("t", bytes(5 * MIB)))
    assert not waiting.free_count()
    waiting.pop()
    assert waiting.free_count()


def test_the_receiver_s_waiting_tasks_are_ordered_by_priority_and_then_by_arrival():
    waiting = _WaitingJobs({"low": 9, "middle": 3})
    for topic, value in [("low", b"e"), ("middle", b"c"), ("a", b"a"), ("middle", b"d")]:
        waiting.add(job(topic, value))
    waiting.add(job("b", b"b"))
    assert waiting.pop(["low"]).value == b"e"
    assert [one.value for one in iter(waiting.pop, None)] == [b"a", b"b", b"c", b"d"]
