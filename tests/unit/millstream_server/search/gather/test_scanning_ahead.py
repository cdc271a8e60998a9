"""The merge does not scan ahead where the nearest chunk probably has enough hits."""

import pytest

from millstream_protocol.v1.partition_search_service_pb2 import SearchSpanResponse
from millstream_server.search.gather.merge import HitMerge, HitPage
from millstream_server.search.gather.position import PartitionRange


@pytest.mark.parametrize("needs_few_hits", [True, False])
@pytest.mark.parametrize("is_dense", [True, False])
def test_only_a_search_for_few_dense_hits_scans_one_chunk_at_a_time(needs_few_hits, is_dense):
    partition = PartitionRange("logs", b"id", 0)
    partition.end_offset = 3
    merge = HitMerge([partition], newest_first=True, memory_bytes=1 << 30)
    response = SearchSpanResponse(
        hits=[{"record": {"offset": 2, "value": bytes(300_000 if is_dense else 10)}}],
        hit_times_ms=[2],
        searched_bytes=1,
        remaining=[{"start_offset": at, "end_offset": at + 1, "bound_ms": at} for at in (1, 0)],
    )
    merge.scanned(merge.next_chunk(), response)
    merge.take(HitPage(10, 1 << 20))
    nearest, ahead = (merge.next_chunk(few_hits=9 if needs_few_hits else None) for _ in range(2))
    assert nearest.start_offset == 1
    assert (ahead is None) == (needs_few_hits and is_dense)


def test_a_search_for_few_hits_scans_further_ahead_after_each_scan_without_them():
    partition = PartitionRange("logs", b"id", 0)
    partition.end_offset = 9
    merge = HitMerge([partition], newest_first=True, memory_bytes=1 << 30)
    chunks = [{"start_offset": at, "end_offset": at + 1, "bound_ms": at} for at in range(9)]
    merge.scanned(merge.next_chunk(), SearchSpanResponse(remaining=chunks))
    for expected in ([8], [7, 6], [5, 4, 3, 2]):
        started = list(iter(lambda: merge.next_chunk(few_hits=100), None))
        assert [chunk.start_offset for chunk in started] == expected
        for chunk in started:
            merge.scanned(chunk, SearchSpanResponse(searched_bytes=1))


def test_a_slow_scan_does_not_make_the_merge_scan_beyond_the_hits_that_it_needs():
    partition = PartitionRange("logs", b"id", 0)
    partition.end_offset = 3
    merge = HitMerge([partition], newest_first=False, memory_bytes=1 << 30)
    chunks = [{"start_offset": at, "end_offset": at + 1, "bound_ms": at} for at in range(3)]
    merge.scanned(merge.next_chunk(), SearchSpanResponse(remaining=chunks, searched_bytes=1))
    _slow, quick = (merge.next_chunk(few_hits=1) for _ in range(2))
    merge.scanned(quick, SearchSpanResponse(hits=[{"record": {"offset": 1}}], hit_times_ms=[1]))
    assert merge.next_chunk(few_hits=1) is None
    assert merge.next_chunk(few_hits=2).start_offset == 2
