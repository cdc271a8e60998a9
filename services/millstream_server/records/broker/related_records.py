"""Finds what belongs to a record with searches: its trace id and its dead letters."""

import asyncio
import json
from collections.abc import Collection
from contextlib import aclosing

from millstream.record import queue_headers
from millstream.shared.units.formats import format_timestamp
from millstream.v1 import record_service_pb2 as pb
from millstream.v1 import search_service_pb2 as search_pb
from millstream.v1.broker_service_pb2 import SubscribedRecord
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.cluster.groups.skipped_records import is_from_skip
from millstream_server.logs.fields.traces.ids import TRACEPARENT_NAME, hexadecimal_id, normalized_id
from millstream_server.records.copies import origin_of
from millstream_server.records.progress import FoundLetter
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.search.service import Searches

# The record is worth showing without the results, well before a client's usual timeout.
_TIMEOUT_S = 5
# Each reader usually has at most one dead letter for a record.
_DEAD_LETTERS_MAX = 100
# A dead letter is newer than its original, except for a difference between clocks.
_CLOCK_SKEW_MS = 60_000


class RelatedRecords:
    """The searches of one call. A failure adds a sentence to ``warnings``."""

    def __init__(self, searches: Searches, caller: Caller) -> None:
        self._searches = searches
        self._caller = caller
        self.warnings: list[str] = []

    async def trace_id(self, topic: str, record: SubscribedRecord) -> str:
        """Return the id of a record's trace, or an empty string."""
        for header in record.headers:
            if header.name != TRACEPARENT_NAME:
                continue
            if trace_id := hexadecimal_id(header.value.decode(errors="replace").strip()):
                return trace_id
        offsets = search_pb.SearchOffsets(
            partition=record.partition, start_offset=record.offset, end_offset=record.offset + 1
        )
        request = search_pb.SearchRequest(topics=[topic], offsets=offsets, interpret=True)
        hits = await self._hits(request, "The record may have a trace id")
        trace_id = hits[0].line.trace_id if hits else ""
        return trace_id if normalized_id(trace_id) else ""

    async def dead_letters(
        self, place: pb.RecordPlace, since_ms: int, topics: Collection[str]
    ) -> dict[str, FoundLetter]:
        """Return the newest dead letter of each group for a record, by group id. The record's time
        limits the scan, and excludes the dead letters of a former topic with the same name."""
        if not topics:
            return {}
        wanted = {
            queue_headers.TOPIC: place.topic,
            queue_headers.PARTITION: str(place.partition),
            queue_headers.OFFSET: str(place.offset),
        }
        request = search_pb.SearchRequest(
            topics=sorted(topics),
            query=" ".join(f"headers.{name}={json.dumps(text)}" for name, text in wanted.items()),
            since=format_timestamp(max(0, since_ms - _CLOCK_SKEW_MS)),
            newest_first=True,
            limit=_DEAD_LETTERS_MAX,
        )
        found = {}
        for hit in reversed(await self._hits(request, "The record may have dead letters")):
            origin = origin_of(hit.record)
            if origin is not None and origin.place == place:
                letter = pb.RecordPlace(
                    topic=hit.topic, partition=hit.record.partition, offset=hit.record.offset
                )
                found[origin.group_id] = FoundLetter(letter, is_from_skip(origin.error))
        return found

    async def _hits(
        self, request: search_pb.SearchRequest, doubt: str
    ) -> list[search_pb.SearchHit]:
        hits: list[search_pb.SearchHit] = []
        responses = self._searches.search(request, self._caller)
        try:
            async with asyncio.timeout(_TIMEOUT_S), aclosing(responses):
                async for response in responses:
                    hits += response.hits
                    if failures := response.progress.failures:
                        raise ServiceError(Reason.UNAVAILABLE, failures[0].message)
        except TimeoutError:
            self.warnings.append(f"{doubt}, but the search took more than {_TIMEOUT_S} seconds.")
        except ServiceError as error:
            self.warnings.append(f"{doubt}, but the search failed: {error.message}.")
        return hits
