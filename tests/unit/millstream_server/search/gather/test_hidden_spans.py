"""A search with ``failed_spans_only`` leaves out the spans that did not fail, and nothing else."""

import pytest

from millstream.v1 import search_service_pb2 as pb
from millstream.v1.search_patterns_pb2 import ListPatternsRequest
from millstream_server.search.results.patterns.merge import PatternListing
from tests.fakes.kafka_batches import NOW_MS
from tests.fakes.memory_search import MemoryCluster


def span(message, level="INFO"):
    return {"duration_ms": 1.5, "span_kind": "server", "level": level, "message": message}


@pytest.fixture
def cluster():
    traces = [
        span("paid 1"),
        span("paid 2", "ERROR"),
        {"level": "INFO", "message": "paid 3", "duration_ms": 7},
        {"level": "INFO", "message": "paid 4", "span_kind": "server"},
        {"level": "INFO", "message": "paid 5"},
    ]
    return MemoryCluster(**{"otlp-traces": [traces], "logs": [[span("paid 6")]]})


def places(response):
    return sorted((hit.topic, hit.record.offset) for hit in response.hits)


KEPT = [("logs", 0), *(("otlp-traces", offset) for offset in (1, 2, 3, 4))]


@pytest.mark.parametrize(
    "query",
    [
        "",
        "paid",
        "paid OR lost",
        "paid OR lost\\",
        "mentions=<either> paid OR lost",
        'extract=<"paid <number>">',
    ],
)
async def test_failed_spans_log_lines_and_other_topics_stay(cluster, query):
    response = await cluster.search(query, failed_spans_only=True)
    assert places(response) == KEPT
    assert response.progress.hides_spans
    assert not response.progress.hints
    assert {request.query for request, _ in cluster.scans if request.topic == "logs"} == {query}


async def test_a_search_without_the_flag_has_all_spans(cluster):
    response = await cluster.search("paid")
    assert (len(response.hits), response.progress.hides_spans) == (6, False)


async def test_a_search_without_a_topic_of_traces_hides_nothing():
    response = await MemoryCluster(logs=[[span("paid")]]).search(failed_spans_only=True)
    assert (len(response.hits), response.progress.hides_spans) == (1, False)


async def test_pages_continue_without_the_hidden_spans_and_highlight_only_the_query(cluster):
    options = {"failed_spans_only": True, "highlight": True}
    first = await cluster.search("paid", limit=2, **options)
    rest = await cluster.search("paid", cursor=first.cursor, **options)
    assert sorted(places(first) + places(rest)) == KEPT
    assert {match for hit in (*first.hits, *rest.hits) for match in hit.matches} == {"paid"}


async def test_the_condition_of_a_group_finds_its_lines_with_the_same_flag(cluster):
    counted = await cluster.search(
        count=pb.SearchCounting(fields=["level"]), failed_spans_only=True
    )
    assert [group.count for group in counted.counts] == [4, 1]
    for group in counted.counts:
        found = await cluster.search(group.condition, failed_spans_only=True)
        assert len(found.hits) == group.count


def test_a_listing_of_patterns_passes_the_flag_to_its_search():
    listing = PatternListing(ListPatternsRequest(failed_spans_only=True), NOW_MS, 1 << 20)
    assert listing.search.failed_spans_only


@pytest.mark.parametrize(
    ("query", "cause"),
    [('extract=<"paid <duration_ms>">', "redefines the field"), ("paid " * 199, "200 terms")],
    ids=["extraction", "limit"],
)
async def test_a_query_that_cannot_be_narrowed_has_all_spans_and_says_so(cluster, query, cause):
    response = await cluster.search(query, failed_spans_only=True)
    assert (len(response.hits), response.progress.hides_spans) == (6, False)
    [warning] = response.progress.warnings
    assert warning.startswith("Spans that did not fail are included")
    assert cause in warning
