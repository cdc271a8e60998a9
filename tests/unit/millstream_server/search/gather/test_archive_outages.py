"""A search does not wait for each archived chunk of a leader that cannot reach the archive."""

from types import SimpleNamespace

from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.search.gather.leaders import Leaders
from millstream_server.search.gather.position import PartitionRange
from tests.fakes.manual_clock import ManualClock

FAILURE = "the bucket does not respond"


async def test_an_outage_of_the_archive_skips_archived_chunks_but_not_local_ones(metadata):
    searched = []

    async def search_span(request, _):
        searched.append("archived" if request.is_archived else "local")
        return pb.SearchSpanResponse(archive_failure=FAILURE if request.is_archived else "")

    partition = PartitionRange("logs", metadata.create_topic("logs", [1]), 0)
    context = SimpleNamespace(
        clock=ManualClock(),
        routing=SimpleNamespace(node_id=1, image=metadata.image, leader=lambda *_: 1),
        local=SimpleNamespace(search_span=search_span),
        failover_ms=0,
    )
    leaders = Leaders(context, Caller("ann", ""))
    responses = [
        await leaders.search_chunk(partition, pb.SearchSpanRequest(is_archived=is_archived))
        for is_archived in (True, True, False)
    ]
    assert [response.archive_failure for response in responses] == [FAILURE, FAILURE, ""]
    assert searched == ["archived", "local"]
