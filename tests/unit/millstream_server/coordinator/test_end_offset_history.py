"""The lag of a group in time, from samples of a log's end offset."""

from millstream_server.coordinator.serving.end_offset_history import EndOffsetHistory


def test_the_age_of_a_record_counts_from_when_it_was_first_seen():
    history = EndOffsetHistory()
    for end_offset, now_ms in ((5, 1_000), (5, 2_000), (9, 3_000)):
        history.add(end_offset, now_ms)
    assert [history.age_ms(offset, 4_000) for offset in (0, 4, 5, 8, 9)] == [
        3_000, 3_000, 1_000, 1_000, 0,
    ]  # fmt: skip


def test_frequent_samples_do_not_hide_old_lag():
    history, count = EndOffsetHistory(), 36_000
    for offset in range(count):
        history.add(offset + 1, offset * 100)
    assert len(history) <= 128
    for offset in (0, 1, *range(7, count, 97), count - 1):
        true_ms = (count - offset) * 100
        assert 0.8 * true_ms <= history.age_ms(offset, count * 100) <= true_ms


def test_records_after_a_truncation_are_new_and_those_before_it_are_not():
    history = EndOffsetHistory()
    for end_offset, now_ms in ((10, 0), (20, 1_000), (15, 2_000), (18, 3_000)):
        history.add(end_offset, now_ms)
    assert [history.age_ms(offset, 4_000) for offset in (9, 14, 15, 19)] == [4_000, 3_000, 1_000, 0]
