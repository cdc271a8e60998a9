"""Serves `ListPatterns`."""

import asyncio
from collections.abc import AsyncGenerator
from contextlib import aclosing, suppress

from millstream.v1 import search_service_pb2 as pb
from millstream.v1.search_patterns_pb2 import ListPatternsRequest
from millstream_protocol.errors import ServiceError
from millstream_protocol.v1.partition_search_service_pb2 import SearchSpanRequest
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.transport.client_tasks import results_of
from millstream_server.search.gather.leaders import Leaders
from millstream_server.search.gather.position import PartitionRange
from millstream_server.search.results.patterns.examples import DeferredExamples
from millstream_server.search.results.patterns.merge import PatternListing
from millstream_server.search.service import Searches

_PROGRESS_MS = 1000
_CONCURRENT_SCANS = 16


async def list_patterns(
    searches: Searches, request: ListPatternsRequest, caller: Caller
) -> AsyncGenerator[pb.ListPatternsResponse]:
    """Yield the progress, and then the patterns. Raises ServiceError."""
    with searches.admitted() as context:
        examples = DeferredExamples()
        listing = PatternListing(request, context.clock.wall_ms(), context.memory_bytes, examples)
        progress = pb.SearchProgress()
        async with aclosing(searches.run(listing.search, caller, listing)) as responses:
            async for response in responses:
                progress = response.progress
                yield pb.ListPatternsResponse(progress=progress)
        responded_ms = context.clock.monotonic_ms()
        for _ in listing.group():
            await asyncio.sleep(0)
            now_ms = context.clock.monotonic_ms()
            if now_ms - responded_ms >= _PROGRESS_MS:
                responded_ms = now_ms
                yield pb.ListPatternsResponse(progress=progress)
        # The hits of a query do not show for how long the topics were free of them. After a
        # failure, they must suffice, because each search would wait for the same partition.
        is_filtered = request.query or request.problems or progress.hides_spans
        if request.new_since and is_filtered and not progress.failures:
            for newest_first in (False, True):
                if not (newest_first or listing.depends_on_first_line()):
                    continue  # This search would have to visit every partition.
                edge = pb.SearchRequest(
                    topics=request.topics,
                    since=request.since,
                    until=request.until,
                    newest_first=newest_first,
                    limit=1,
                )
                async with aclosing(searches.run(edge, caller)) as responses:
                    async for response in responses:
                        listing.note_lines_at(*(hit.record.timestamp_ms for hit in response.hits))
                        yield pb.ListPatternsResponse(progress=progress)
        for _ in listing.finish():
            await asyncio.sleep(0)
        leaders = Leaders(context, caller)
        while examples.requests:
            await read_examples(examples, leaders)
            yield pb.ListPatternsResponse(progress=progress)
        for result in listing.responses(progress):
            yield result
            await asyncio.sleep(0)


async def read_examples(examples: DeferredExamples, leaders: Leaders) -> None:
    """Run some of the scans that the examples need."""

    async def read(request: SearchSpanRequest) -> None:
        partition = PartitionRange(request.topic, request.topic_id, request.partition)
        with suppress(ServiceError):  # The listing warns about the missing examples.
            examples.add(request, await leaders.search_chunk(partition, request))

    requests = examples.requests[-_CONCURRENT_SCANS:]
    del examples.requests[-_CONCURRENT_SCANS:]
    await results_of(list(map(read, requests)))
