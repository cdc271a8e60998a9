"""Runs the broker's search over partitions in memory."""

import json
from types import SimpleNamespace

from millstream.v1 import search_service_pb2 as search_pb
from millstream_metadata.metadata_version import LATEST_VERSION
from millstream_metadata.schemas import SchemaRegistry
from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.parsers.matching.parser_set import NO_PARSERS
from millstream_server.runtime.text.log_topics import LogTopics
from millstream_server.search.gather.memory import MergeMemory
from millstream_server.search.gather.position import PartitionRange
from millstream_server.search.gather.request import starting_position
from millstream_server.search.gather.search import Search
from millstream_server.search.scan.batches.source import BatchSource
from millstream_server.search.scan.scan import scan
from tests.fakes.kafka_batches import NOW_MS
from tests.fakes.parsed_lines import (
    catalog_with,
)
from tests.fakes.stored_batches import framed, stored_batch

_PER_BATCH = 25


def _record(offset, line):
    time_ms, value = line if isinstance(line, tuple) else (NOW_MS + offset, line)
    text = value if isinstance(value, str) else json.dumps(value)
    return offset, time_ms, None, text.encode(), []


class MemoryCluster:
    """Each keyword is a topic with a list of partitions. A partition is a list of lines, which are
    texts or JSON objects, alone or in a tuple after their timestamp."""

    registry = SchemaRegistry()

    def __init__(self, **topics):
        self.parsers = NO_PARSERS
        self.memory_bytes = 1 << 24
        self.is_late = lambda: False
        #: The request and the response of each scan.
        self.scans = []
        self._records = {
            (topic, number): [_record(*numbered) for numbered in enumerate(lines)]
            for topic, partitions in sorted(topics.items())
            for number, lines in enumerate(partitions)
        }
        self._batches = {
            place: [
                stored_batch(records[at : at + _PER_BATCH])
                for at in range(0, len(records), _PER_BATCH)
            ]
            for place, records in self._records.items()
        }

    async def search(self, query="", aggregation=None, logql=None, **fields):
        """Return one response with all hits and counts, and with the last progress and cursor."""
        request = search_pb.SearchRequest(query=query, **fields)
        position = starting_position(request, NOW_MS)
        if not request.cursor:
            position.ranges = [
                PartitionRange(topic, b"id", number) for topic, number in self._records
            ]
        image = self.image_with({b"id": None})
        context = SimpleNamespace(
            clock=SimpleNamespace(monotonic_ms=lambda: 0),
            memory_bytes=self.memory_bytes,
            log_topics=LogTopics(),
            routing=SimpleNamespace(image=image),
        )
        memory = MergeMemory(self.memory_bytes)
        search = Search(
            context,
            self,
            memory,
            request,
            None,
            position,
            [],
            aggregation,
            logql=logql,
        )
        result = search_pb.SearchResponse()
        async for response in search.responses():
            result.ClearField("progress")
            result.MergeFrom(response)
        return result

    def image_with(self, topics):
        of_events = SimpleNamespace(configs={"search.mode": "events"})
        return SimpleNamespace(
            metadata_version=LATEST_VERSION,
            topics=topics,
            topic=lambda _: of_events if self.parsers.reads_events else None,
            catalog=catalog_with(self.parsers),
            schemas=self.registry,
        )

    def count(self, ranges):
        return 1

    async def log_ranges(self, ranges, *, wait):
        found = {}
        for partition in ranges:
            times_ms = [record[1] for record in self._records[partition.topic, partition.number]]
            found[partition] = pb.LogRange(
                end_offset=len(times_ms), newest_ms=max(times_ms, default=None)
            )
        return found

    async def search_chunk(self, partition, request):
        first, last = request.start_offset // _PER_BATCH, (request.end_offset - 1) // _PER_BATCH
        data = framed(*self._batches[partition.topic, partition.number][first : last + 1])
        response = scan(BatchSource(data), request, self.is_late)
        self.scans.append((request, response))
        return response
