"""Names the new patterns of the history, which stores only their IDs, from their sample lines.

Nothing is cached, so a name disappears with its lines, and with the permission to read them.
"""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from itertools import islice

from msgspec.structs import replace

from millstream.v1.alert_service_pb2 import AlertEvent, AlertSample
from millstream_protocol.errors import ServiceError
from millstream_server.alerts.pattern_ids import unnamed_pattern
from millstream_server.logs.derived_fields.fields import PATTERN
from millstream_server.logs.patterns.novelty import pattern_id
from millstream_server.logs.patterns.signatures import Signature
from millstream_server.runtime.rpc.access import TOPIC
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.search.gather.context import SearchContext
from millstream_server.search.gather.leaders import Leaders
from millstream_server.search.gather.position import PartitionRange
from millstream_server.search.standing.service import line_request
from millstream_server.search.terms.templates import condition_for_id

# Older patterns, and those that cannot be read in this time, keep their IDs.
_PATTERNS_MAX = 100
_READ_S = 2.0
_CONCURRENT_READS_MAX = 8


async def name_patterns(
    context: SearchContext, events: Sequence[AlertEvent], caller: Caller
) -> None:
    """Replace the IDs of patterns with their templates, and narrow the queries to their lines. A
    resolution has no samples, so it takes the name from a firing among the events."""
    samples: dict[str, Sequence[AlertSample]] = {}
    for event in events:
        readable = [line for line in event.samples if caller.access.permits(TOPIC, line.topic)]
        if readable and (wanted_id := unnamed_pattern(event.group)):
            samples.setdefault(wanted_id, readable)
    leaders = Leaders(replace(context, failover_ms=0), caller)
    reads = asyncio.Semaphore(_CONCURRENT_READS_MAX)
    signatures: dict[str, Signature] = {}

    async def find(wanted_id: str) -> None:
        async with reads:
            for sample in samples[wanted_id]:
                signature = await _signature_at(context, leaders, sample)
                # The offset may have another line by now, or a parser may have changed. The
                # history of 0.6.0 has the IDs of patterns without folders.
                for spelling in (signature, signature.former) if signature else ():
                    if pattern_id(spelling) == wanted_id:
                        signatures[wanted_id] = spelling
                        return

    with suppress(TimeoutError):
        async with asyncio.timeout(_READ_S):
            await asyncio.gather(*map(find, islice(samples, _PATTERNS_MAX)))
    for event in events:
        if signature := signatures.get(unnamed_pattern(event.group)):
            event.group["pattern"] = signature.text
            condition = condition_for_id(signature)
            event.query = f"({event.query}) {condition}" if event.query.strip() else condition


async def _signature_at(
    context: SearchContext, leaders: Leaders, sample: AlertSample
) -> Signature | None:
    """Return the signature of a line, unless the line is gone or only in the archive."""
    topic = context.routing.image.topic(sample.topic)
    if topic is None or sample.partition >= len(topic.partitions):
        return None
    place = PartitionRange(topic.name, topic.topic_id, sample.partition)
    request = line_request(context, place, sample.offset)
    request.hits.fields.append(PATTERN)
    with suppress(ServiceError):
        for hit in (await leaders.search_chunk(place, request)).hits:
            return Signature(hit.line.standard_level.upper(), hit.fields[PATTERN])
    return None
