"""`GetTrace` finds the spans among too many lines, and stops each search at its limit."""

from contextlib import nullcontext

import pytest

from millstream.v1 import search_service_pb2 as pb
from millstream.v1.search_traces_pb2 import GetTraceRequest
from millstream_server.search.traces import tree
from millstream_server.search.traces.call import get_trace
from millstream_server.search.traces.query import span_query_for
from tests.fakes.trace_lines import TRACE, line, span

LIMIT = 3


class StoredTrace:
    """Stands for a broker's ``Searches``. Each response has one hit, so a search can stop early."""

    def __init__(self, *records):
        self._records = records
        self.returned = []

    def admitted(self):
        return nullcontext()

    def with_policies(self, responses, *_):
        return responses

    async def run(self, request, *_):
        for time_ms, value in self._records:
            if request.query != span_query_for(TRACE) or b"span_kind" in value:
                self.returned.append((time_ms, value))
                response = pb.SearchResponse()
                hit = response.hits.add(topic="logs")
                hit.record.timestamp_ms, hit.record.value = time_ms, value
                yield response

    async def last_response(self):
        return [each async for each in get_trace(self, GetTraceRequest(id=TRACE), None)][-1]


@pytest.fixture(autouse=True)
def low_limits(monkeypatch):
    monkeypatch.setattr(tree, "LINES_MAX", LIMIT)
    monkeypatch.setattr(tree, "READ_SPANS_MAX", LIMIT)


ROOT = span("root", ms=100)
LINES = [line("step", at, span_id="root") for at in range(1, 10)]
LATE_SPANS = [span(f"late-{at}", "root", at) for at in range(50, 60)]


async def test_a_span_after_too_many_lines_is_found():
    last = await StoredTrace(ROOT, *LINES, LATE_SPANS[0]).last_response()
    assert (last.summary.spans, len(last.rows)) == (2, 2 + LIMIT)
    assert last.progress.limit_reached


async def test_the_lines_beyond_the_limit_are_not_read():
    stored = StoredTrace(ROOT, *LINES, LATE_SPANS[0])
    await stored.last_response()
    assert [record for record in stored.returned if record in LINES] == LINES[: LIMIT + 1]


@pytest.mark.parametrize("lines", [[], LINES], ids=["few lines", "too many lines"])
async def test_the_spans_beyond_the_limit_are_not_read(lines):
    stored = StoredTrace(ROOT, *lines, *LATE_SPANS)
    last = await stored.last_response()
    assert (last.summary.spans, last.progress.limit_reached) == (LIMIT, True)
    assert stored.returned[-1] == LATE_SPANS[LIMIT - 1]
