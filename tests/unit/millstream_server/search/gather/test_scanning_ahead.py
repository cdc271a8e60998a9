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
        remaining=[{"start_offset": at, "end_offset": at + 1, "bound_ms": at} for at in (1, 0)],
    )
    merge.scanned(merge.next_chunk(), response)
    merge.take(HitPage(10, 1 << 20))
    nearest, ahead = (merge.next_chunk(needs_few_hits=needs_few_hits) for _ in range(2))
    assert nearest.start_offset == 1
    assert (ahead is None) == (needs_few_hits and is_dense)
