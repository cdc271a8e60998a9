"""The index of delayed records behaves like a sorted list, also when it is stored and loaded."""

from collections import defaultdict
from random import Random

import pytest

from millstream_metadata.clock.timeline import Timeline
from millstream_server.queues.state.delays import PAGE_ENTRIES, DelayedRecords


def store(delayed, stored):
    """Apply the changes, and return the bytes that were written."""
    parts = list(delayed.take_changes())
    for kind, slot, value in parts:
        if value is None:
            stored[kind].pop(slot, None)
        else:
            stored[kind][slot] = value
    return sum(len(part.value or b"") for part in parts)


@pytest.mark.parametrize("seed", range(10))
def test_records_become_due_in_order_across_reloads(seed):
    random, stored, model = Random(seed), defaultdict(dict), {}
    delayed, now_ms, end = DelayedRecords({}, 0), 0, 0
    for _ in range(120):
        for offset in range(end, end := end + random.choice((0, 1, 50, 400))):
            model[offset] = (now_ms + random.randrange(10 ** random.randint(1, 4)), offset % 5)
            delayed.add(model[offset][0], offset, offset % 5)
        now_ms += random.randint(-50, 200)
        limit = random.choice((1, 100, 1_000))
        due = sorted(due_ms for due_ms, _ in model.values() if due_ms <= now_ms)[:limit]
        taken = delayed.take_due(now_ms, limit)
        assert [model.pop(offset) for offset in taken] == list(
            zip(due, taken.values(), strict=True)
        )
        if random.random() < 0.05:
            kept = range(random.randrange(end + 1) // 2, end - random.randrange(20))
            removed = [model.pop(offset) for offset in list(model) if offset not in kept]
            assert delayed.keep_only(kept) == len(removed)
        if random.random() < 0.5:
            store(delayed, stored)
            delayed = DelayedRecords(stored, 0) if random.random() < 0.3 else delayed
        assert (delayed.count, delayed.lowest_offset()) == (len(model), min(model, default=None))
    assert delayed.among(set(range(end))) == model.keys()
    assert delayed.take_due(10**9, end).keys() == model.keys()
    store(delayed, stored)
    assert not any(stored.values())


def test_taking_one_of_many_records_writes_a_few_bytes():
    delayed, stored = DelayedRecords({}, 0), defaultdict(dict)
    for offset in range(20 * PAGE_ENTRIES):
        delayed.add(offset * 7919 % 10_000, offset, 0)
    store(delayed, stored)
    delayed.take_due(10_000, 1)
    assert store(delayed, stored) < 10


def test_a_few_long_delays_do_not_keep_their_pages():
    delayed, stored = DelayedRecords({}, 0), defaultdict(dict)
    for offset in range(100 * PAGE_ENTRIES):
        delayed.add(0 if offset % PAGE_ENTRIES else 10**12, offset, 0)
    delayed.take_due(0, delayed.count)
    store(delayed, stored)
    assert delayed.count == 100
    assert sum(len(value) for values in stored.values() for value in values.values()) < 2_000


def test_a_page_loads_the_provisional_delays_of_its_remaining_records_only():
    delayed, stored = DelayedRecords({}, 0), defaultdict(dict)
    for offset in range(PAGE_ENTRIES + 1):
        delayed.add_retry(100 + offset, offset, 1, Timeline(0, is_estimated=True), 0)
    store(delayed, stored)
    assert delayed.without_early(delayed.take_due(100, 1), Timeline(100), 100) == {0: 1}
    delayed.add_retry(1, 0, 2, Timeline(100), 100)
    store(delayed, stored)
    delayed = DelayedRecords(stored, 100)
    due = delayed.take_due(10**6, delayed.count)
    assert delayed.without_early(due, Timeline(10**6), 101) == {0: 2}
    assert delayed.count == PAGE_ENTRIES
