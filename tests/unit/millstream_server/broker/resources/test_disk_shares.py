"""The last free space of a disk goes to the topics that grow slowly."""

from millstream_server.broker.resources.disk_shares import DiskShares, short_below_bytes

GB = 10**9


def test_topics_are_rejected_in_the_order_of_their_growth():
    shares, spare, order = DiskShares(), 100_000, []
    for _ in range(3000):
        for topic_id, size in {b"quiet": 1, b"busy": 20, b"flood": 500}.items():
            if topic_id not in shares.exhausted:
                spare -= size
                if shares.count(topic_id, size, spare):
                    order.append(topic_id)
    assert order == [b"flood", b"busy"]
    assert spare > 30_000


def flooded():
    shares = DiskShares()
    assert shares.count(b"flood", 400, 700)
    shares.note_sizes({b"flood": 5_000}, 700)
    return shares


def test_a_rejected_topic_stays_rejected_while_the_free_space_wavers():
    shares = flooded()
    for spare in [700, 900, 650, 1200] * 100:
        shares.note_sizes({b"flood": 5_000}, spare)
        assert shares.exhausted == {b"flood"}


def test_freed_space_ends_a_rejection():
    for sizes, spare in ({b"flood": 4_700}, 700), ({b"flood": 5_000}, 1600), ({}, 700):
        shares = flooded()
        shares.note_sizes(sizes, spare)
        assert not shares.exhausted


def test_a_busy_topic_that_retention_keeps_at_its_size_is_never_rejected():
    shares = DiskShares()
    for _ in range(100):
        assert not shares.count(b"busy", 100, 1000)
        shares.note_sizes({b"busy": 5_000}, 1000)


def test_a_large_disk_is_short_of_space_only_in_its_last_gigabytes():
    assert short_below_bytes(10 * GB) == 0.9 * GB
    assert short_below_bytes(1250 * GB) < 11 * GB
