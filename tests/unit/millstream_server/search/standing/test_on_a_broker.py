"""Standing queries on a broker with real logs and real workers."""

import os
import signal
import time

import pytest
from msgspec.structs import replace

from millstream.v1 import broker_service_pb2 as broker_pb
from millstream_metadata.metadata_version import LATEST_VERSION
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.text.log_topics import LogTopics
from millstream_server.search.standing.service import StandingQueries, past_series
from millstream_server.search.standing.windows.model import StandingQuery
from tests.fakes.broker_node import with_config
from tests.fakes.standing_cluster import START_MS, outcome, span_line
from tests.unit.millstream_server.search.test_service import (
    KEPT,
    call,
    lines,
    publish,
    search,
    workers,
)
from tests.waiting import LIMIT_S

pytestmark = pytest.mark.slow


class Rule:
    def __init__(self, node, context):
        self.node, self.queries, self._now_ms = node, StandingQueries(context), START_MS
        query = StandingQuery(topics=("logs",), query="error", window_ms=60_000, step_ms=1000)
        self.series = self.queries.put("rule", query, Caller("", ""))

    async def next_window(self):
        self._now_ms += 1000
        self.queries.advance(self._now_ms, self._now_ms)
        await self.queries.settled("rule", LIMIT_S)
        return self.series.window(self._now_ms)


@pytest.fixture
async def rule(start_broker):
    node = await start_broker(config=with_config(search_workers=1, search_chunk_bytes=8192))
    await node.lead("logs", **KEPT)
    rule = Rule(node, node.app.search.context)
    yield rule
    await rule.queries.close()


async def test_values_and_samples_are_read_while_a_search_occupies_the_only_search_worker(rule):
    await publish(rule.node, lines(b"error", time_ms=START_MS))
    await search(rule.node)
    [worker] = workers()
    os.kill(worker, signal.SIGSTOP)  # This stands for a scan that takes very long.
    responses = call(rule.node)
    await responses.read()
    await responses.read()
    window = await rule.next_window()
    assert outcome(window) == (1,)
    [hit] = await rule.queries.read_lines(rule.series.newest_lines(window, ()), LIMIT_S)
    assert hit.record.value_text == "error"
    responses.cancel()


async def test_live_lines_count_amid_an_import_and_deleted_ones_are_a_gap(rule):
    assert outcome(await rule.next_window()) == (0,)
    old, live = lines(*[b"error " * 20] * 500, time_ms=10**12), lines(b"error", time_ms=START_MS)
    await publish(rule.node, (old + live) * 3)
    assert outcome(await rule.next_window()) == (3,)
    await publish(rule.node, live * 2)
    deletion = {"topic": "logs", "before_offset": rule.node.replica("logs").log.end_offset - 1}
    await rule.node.stub.DeleteRecords(broker_pb.DeleteRecordsRequest(deletions=[deletion]))
    assert outcome(await rule.next_window()) == (4, "lost")


async def test_the_time_index_does_not_rule_out_spans_that_began_before_the_window(rule):
    hour_ms, now_ms = 3_600_000, int(time.time()) * 1000
    span = span_line(now_ms - hour_ms, hour_ms).encode()
    await publish(rule.node, lines(*[span] * 800, time_ms=now_ms - hour_ms))
    metadata = rule.node.metadata
    metadata.change(replace(metadata.image, metadata_version=LATEST_VERSION))
    log_topics = LogTopics(trace_patterns=("logs",))
    context = replace(rule.node.app.search.context, log_topics=log_topics)
    query = StandingQuery(topics=("logs",), window_ms=1000, step_ms=1000)
    series = await past_series(context, query, Caller("", ""), now_ms + 1000, now_ms + 1000)
    assert outcome(series.window(now_ms + 1000)) == (800,)
