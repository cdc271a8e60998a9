"""Runs one call of `ListFields` on the broker that received it."""

import asyncio
from collections.abc import AsyncGenerator
from contextlib import aclosing

from millstream.v1 import search_fields_pb2 as fields_pb
from millstream.v1 import search_service_pb2 as pb
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.logs.fields.extraction.names import NAME_LENGTH_MAX
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.search.results.fields.merge import FieldTotals
from millstream_server.search.service import Searches

_TOP_MAX = 1000
_NAMED_FIELDS_MAX = 100
_PART_LENGTH_MAX = 1000
# The next provisional list waits for this time, and until the lines have grown by this factor.
_PROVISIONAL_MS = 1000
_PROVISIONAL_GROWTH = 1.25


async def list_fields(
    searches: Searches, request: fields_pb.ListFieldsRequest, caller: Caller
) -> AsyncGenerator[pb.ListFieldsResponse]:
    """Yield the responses. Raises ServiceError."""
    problem = _problem_with(request)
    if problem:
        raise ServiceError(Reason.INVALID_REQUEST, problem)
    search = pb.SearchRequest(
        topics=request.topics,
        query=request.query,
        since=request.since,
        until=request.until,
        newest_first=request.provisional,
        count=pb.SearchCounting(),
        failed_spans_only=request.failed_spans_only,
    )
    listed_lines = 0
    progress = pb.SearchProgress()
    with searches.admitted() as context:
        now_ms = context.clock.monotonic_ms
        due_ms = now_ms()
        for with_prefixes in (False, True):
            totals = FieldTotals(request, with_prefixes=with_prefixes)
            async with aclosing(searches.run(search, caller, totals)) as responses:
                async for response in responses:
                    if totals.needs_prefixes:
                        break
                    progress = response.progress
                    has_grown = totals.total_lines > listed_lines * _PROVISIONAL_GROWTH
                    is_due = has_grown and now_ms() >= due_ms
                    if request.provisional and is_due and progress.bytes_remaining:
                        due_ms = now_ms() + _PROVISIONAL_MS
                        listed_lines = totals.total_lines
                        yield await _with_list(totals, progress, provisional=True)
                    else:
                        yield pb.ListFieldsResponse(progress=progress)
            if not totals.needs_prefixes:
                break
        yield await _with_list(totals, progress, provisional=False)


async def _with_list(
    totals: FieldTotals, progress: pb.SearchProgress, *, provisional: bool
) -> pb.ListFieldsResponse:
    result = fields_pb.FieldList(provisional=provisional)
    for _ in totals.write(result):
        await asyncio.sleep(0)
    return pb.ListFieldsResponse(list=result, progress=progress)


def _problem_with(request: fields_pb.ListFieldsRequest) -> str | None:
    if request.top > _TOP_MAX:
        return f"top: at most {_TOP_MAX} values of a field can be listed"
    if len(request.fields) > _NAMED_FIELDS_MAX:
        return f"fields: at most {_NAMED_FIELDS_MAX} fields can be named"
    if not all(0 < len(name) <= NAME_LENGTH_MAX for name in request.fields):
        return f"fields: a field name has 1 to {NAME_LENGTH_MAX} characters"
    if len(request.value_contains) > _PART_LENGTH_MAX:
        return f"value_contains: the text has at most {_PART_LENGTH_MAX} characters"
    return None
