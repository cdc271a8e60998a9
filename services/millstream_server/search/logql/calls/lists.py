"""Runs the searches for lists of labels, values and series on the broker that received the call.

Time ranges are widened to whole milliseconds. Each function raises ServiceError.
"""

import asyncio
import heapq
from collections import Counter
from collections.abc import Callable, Collection, Iterable
from itertools import islice

import msgspec

from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.fields.loki.streams import TOPIC
from millstream_server.runtime.text.tenants import tenant_of_topic
from millstream_server.search.logql.calls.context import QueryContext
from millstream_server.search.logql.calls.searching import covering_ms, run_aggregation
from millstream_server.search.logql.rewrites.tenant_label import TENANT_ID
from millstream_server.search.logql.syntax.tree import LogQuery
from millstream_server.search.results.streams.merge import StreamTotals

_ITEMS_PER_STEP = 1000


class IndexStats(msgspec.Struct, frozen=True):
    """The size of a selection. ``chunks`` is the number of scans that found lines."""

    streams: int
    chunks: int
    bytes: int
    entries: int


async def label_names(
    context: QueryContext, selector: LogQuery | None, times_ns: range
) -> list[str]:
    """Return the sorted label names of the selected streams, or of all streams."""
    listing = pb.StreamListing(item=pb.STREAM_ITEM_LABEL_NAME)
    totals = await listed(context, listing, [selector], times_ns)
    return await _sorted(totals.items, str)


async def label_values(
    context: QueryContext, name: str, selector: LogQuery | None, times_ns: range
) -> list[str]:
    """Return the sorted values of a label in the selected streams, or in all streams."""
    if name == TENANT_ID and context.has_tenant_label:
        topics = await label_values(context, TOPIC, selector, times_ns)
        return sorted(map(tenant_of_topic, topics))
    listing = pb.StreamListing(item=pb.STREAM_ITEM_LABEL_VALUE, label=name)
    totals = await listed(context, listing, [selector], times_ns)
    return await _sorted(totals.items, str)


async def series(
    context: QueryContext, selectors: Collection[LogQuery], times_ns: range
) -> list[dict[str, str]]:
    """Return the labels of each stream that any selector matches, or of all streams."""
    listing = pb.StreamListing(item=pb.STREAM_ITEM_SERIES)
    totals = await listed(context, listing, selectors or [None], times_ns)
    return await _sorted(totals.items, msgspec.json.Decoder(dict[str, str]).decode)


async def label_cardinalities(
    context: QueryContext, selector: LogQuery, times_ns: range
) -> Counter[str]:
    """Return the number of values that each label has in the selected streams."""
    listing = pb.StreamListing(item=pb.STREAM_ITEM_LABEL_PAIR)
    totals = await listed(context, listing, [selector], times_ns)
    return Counter(await _sorted(totals.items, lambda pair: pair.partition("=")[0]))


async def index_stats(context: QueryContext, selector: LogQuery, times_ns: range) -> IndexStats:
    """Count the selected streams, their lines, and the bytes of those lines."""
    listing = pb.StreamListing(item=pb.STREAM_ITEM_HASH)
    totals = await listed(context, listing, [selector], times_ns)
    return IndexStats(len(totals.items), totals.chunks, totals.size_bytes, totals.lines)


async def listed(
    context: QueryContext,
    listing: pb.StreamListing,
    selectors: Iterable[LogQuery | None],
    times_ns: range,
) -> StreamTotals:
    """Return the items of the streams that any selector matches."""
    totals = StreamTotals(listing)
    times_ms = covering_ms(times_ns)
    for selector in dict.fromkeys(selectors):
        query = selector or LogQuery(())
        if query.stages:  # A stage would keep a bare selector from using the summaries of streams.
            query = context.runnable(query)
        await run_aggregation(context, query, times_ms, totals)
        if totals.lines:
            context.matched_selectors.add(query.matchers)
    return totals


async def _sorted[T](items: Iterable[str], decode: Callable[[str], T]) -> list[T]:
    """Sort and decode items in short steps of the event loop."""
    unsorted = iter(items)
    runs = []
    result: list[T] = []
    while run := sorted(islice(unsorted, _ITEMS_PER_STEP)):
        runs.append(run)
        await asyncio.sleep(0)
    merged = heapq.merge(*runs)
    while run := list(islice(merged, _ITEMS_PER_STEP)):
        result += map(decode, run)
        await asyncio.sleep(0)
    return result
