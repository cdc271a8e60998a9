"""The records of earlier polls are freed as new records are created, within a memory limit."""

import gc
import sys

from millstream._client.offsets import TopicPartition
from millstream._fetch.decode import Deserializers, decode_batch
from millstream._fetch.recycling import RecordRecycler
from tests.fakes.fetch_broker import received, stored_batch

MIB = 1024 * 1024
BATCH_RECORDS = 2_000
BATCH = received(stored_batch([b"v" * 100] * BATCH_RECORDS, base_offset=0))


def poll(recycler, batches=1, **options):
    recycler.begin_poll()
    options |= {"log_append_time": False, "check_crcs": True, "recycler": recycler}
    logs = TopicPartition("logs", 0)
    return [
        record for _ in range(batches) for record in decode_batch(logs, BATCH, 0, **options).records
    ]


def reference_count(records):
    return sys.getrefcount(records[0])


def kept(polls):
    """For each poll's records, return whether the recycler still holds the first one."""
    free_count = reference_count([object()])
    return [reference_count(records) > free_count for records in polls]


def test_the_records_are_complete_and_in_order():
    records = poll(RecordRecycler(MIB))
    assert [record.offset for record in records] == list(range(BATCH_RECORDS))


def test_steady_polls_start_no_garbage_collection():
    recycler = RecordRecycler(32 * MIB)
    for _ in range(3):
        records = poll(recycler, 5)
    gc.collect(0)
    before = gc.get_stats()
    for _ in range(5):
        records = poll(recycler, 5)
    assert gc.get_stats() == before
    assert len(records) == 5 * BATCH_RECORDS


def test_two_polls_are_kept_until_the_recycler_is_cleared():
    recycler = RecordRecycler(32 * MIB)
    polls = [poll(recycler) for _ in range(4)]
    assert kept(polls) == [False, False, True, True]
    recycler.clear()
    assert not any(kept(polls))


def test_the_memory_limit_applies_however_large_the_polls_are():
    recycler = RecordRecycler(MIB)
    records = poll(recycler, 10)
    kept_count = sum(kept([[records.pop()] for _ in range(len(records))]))
    assert 0 < kept_count * 350 <= MIB


def test_deserialized_records_are_not_kept():
    recycler = RecordRecycler(MIB)
    assert kept([poll(recycler, deserializers=Deserializers(None, bytes.decode))]) == [False]
