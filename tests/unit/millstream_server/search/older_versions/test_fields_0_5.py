"""During an upgrade from 0.5.0, fields give a right result, an error or a warning."""

from contextlib import aclosing
from urllib.parse import urlencode

import pytest

from millstream import UnsupportedError
from millstream._search.state import SearchState
from millstream.v1.alert_service_pb2 import AlertRule
from millstream.v1.erasure_service_pb2 import PlanErasureRequest
from millstream.v1.loki_query_service_pb2 import QueryLokiRequest
from millstream.v1.search_service_pb2 import SearchRequest, SearchResponse
from millstream_metadata.metadata_version import FIELDS_VERSION
from millstream_protocol.errors import ServiceError
from millstream_protocol.v1.partition_search_service_pb2 import (
    SearchSpanRequest,
    SearchSpanResponse,
)
from millstream_server.alerts.serving.validation import check_supported
from millstream_server.erasure.planning.plans import check_request
from millstream_server.logs.fields.parsing.numbers import marked
from millstream_server.search.loki.call import query_loki
from millstream_server.search.older_versions.fields_0_5 import (
    OLDER_FIELDS_WARNING,
    check_forwarded,
    erasure_warnings,
    unmark_numbers,
)
from millstream_server.search.service import Searches
from tests.compatibility.scans import ALL, new_cluster
from tests.fakes.memory_search import MemoryCluster
from tests.fakes.standing_cluster import START_MS

NEEDS_UPGRADE = "@duration_ms need metadata version 16"


@pytest.mark.parametrize(
    "asked",
    [
        {"query": "NOT @duration_ms>5"},
        {"counts": {"counting": {"fields": ["@duration_ms"]}}},
        {"counts": {"counting": {"statistics": ["p99(@duration_ms)"]}}},
        {"hits": {"fields": ["@duration_ms"]}},
        {"fields": {"listing": {"fields": ["@duration_ms"]}}},
    ],
)
def test_a_leader_rejects_the_duration_that_an_older_broker_forwards(asked):
    check_forwarded(FIELDS_VERSION, SearchSpanRequest(**asked))
    check_forwarded(FIELDS_VERSION - 1, SearchSpanRequest(query='"no @duration_ms>5" @bytes>5'))
    with pytest.raises(ServiceError, match=NEEDS_UPGRADE):
        check_forwarded(FIELDS_VERSION - 1, SearchSpanRequest(**asked))


@pytest.mark.parametrize(
    "asked",
    [
        {"query": "NOT @duration_ms>5"},
        {"count": {"statistics": ["p99(@duration_ms)"]}},
        {"fields": ["@duration_ms"]},
    ],
)
async def test_the_sdk_reports_a_broker_without_the_duration(asked):
    response = SearchResponse(progress=(await MemoryCluster(logs=[["a"]]).search()).progress)
    state = SearchState(SearchRequest(**asked), allow_partial=False)
    state.check_supported(response)
    response.progress.supports_duration = False
    with pytest.raises(UnsupportedError):
        state.check_supported(response)


def test_an_alert_rule_with_the_duration_needs_upgraded_nodes():
    rule = AlertRule(statistic="p99(@duration_ms)")
    check_supported(rule, FIELDS_VERSION)
    with pytest.raises(ServiceError, match=NEEDS_UPGRADE):
        check_supported(rule, FIELDS_VERSION - 1)


def test_an_erasure_rejects_the_duration_and_warns_about_fields_during_an_upgrade():
    with pytest.raises(ServiceError, match="an erasure cannot use"):
        check_request(PlanErasureRequest(query="@duration_ms>5"))
    assert erasure_warnings(FIELDS_VERSION - 1, "path=/kim")
    assert not erasure_warnings(FIELDS_VERSION - 1, "kim")
    assert not erasure_warnings(FIELDS_VERSION, "path=/kim")


async def test_a_search_with_fields_warns_once_about_leaders_of_0_5():
    class OlderCluster(MemoryCluster):
        async def search_chunk(self, partition, request):
            response = await super().search_chunk(partition, request)
            response.scan_version = 2
            return response

    logs = [["paid n=1"], ["paid n=2"]]
    older = OlderCluster(logs=logs)
    for asked in ({"query": "n!=1"}, {"count": {"statistics": ["sum(n)"]}}):
        assert (await older.search(**asked)).progress.warnings == [OLDER_FIELDS_WARNING]
        assert not (await MemoryCluster(logs=logs).search(**asked)).progress.warnings
    assert not (await older.search("paid")).progress.warnings


@pytest.mark.parametrize("is_older", [False, True])
@pytest.mark.parametrize(
    ("route", "query", "may_differ"),
    [
        ("query_range", ALL, True),
        ("query_range", f"rate({ALL}[5s])", True),
        ("query_range", f"sum by (detected_level) (rate({ALL}[5s]))", True),
        ("query", 'sum(rate({service_name="shop"}[5s])) / sum(rate({host=~".+"}[5s]))', True),
        ("query", f'sum(rate({ALL} |= "failed" [5s]))', False),
        ("query_range", f"sum by (took) (rate({ALL} | json [5s]))", False),
        ("label/topic/values", ALL, False),
        ("label/service_name/values", ALL, True),
        ("labels", ALL, True),
        ("series", ALL, True),
        ("index/stats", ALL, True),
        ("index/volume", '{service_name=~".+"}', True),
        ("index/volume_range", '{service_name=~".+"}', True),
        ("detected_labels", ALL, True),
        ("detected_fields", ALL, True),
        ("detected_field/detected_level/values", ALL, True),
        ("patterns", ALL, True),
        ("tail", ALL, True),
    ],
)
async def test_lokis_api_warns_once_about_labels_from_leaders_of_0_5(
    route, query, may_differ, is_older
):
    cluster = new_cluster()
    leader = cluster.nodes[2]

    async def search_as_0_5(request, **_):
        response = await leader.search_span(request)
        response.scan_version = 2
        return response

    if is_older:
        leader.SearchSpan = search_as_0_5
    end_ns = (START_MS + 4000) * 10**6
    parameters = {"query": query, "start": START_MS * 10**6, "end": end_ns, "time": end_ns}
    request = QueryLokiRequest(route=route, parameters=urlencode(parameters).encode())
    responses = query_loki(Searches(cluster.context), request, cluster.caller)
    async with aclosing(responses):
        body = (await anext(responses)).json.decode()
    await cluster.queries.close()
    assert body.count(OLDER_FIELDS_WARNING) == int(is_older and may_differ)


def test_a_broker_of_0_5_receives_numbers_as_they_were_written():
    def responses(*labels):
        return [
            SearchSpanResponse(counts={"groups": [{"values": labels}]}),
            SearchSpanResponse(fields={"fields": [{"spellings": labels}]}),
            SearchSpanResponse(standing={"results": [{}, {"columns": {"labels": labels}}]}),
        ]

    sent = responses(marked("2.10"), "node-00")
    for response in sent:
        unmark_numbers(response)
    assert sent == responses("2.10", "node-00")
