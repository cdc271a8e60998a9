"""During an upgrade from 0.5.0, fields give a right result, an error or a warning."""

import pytest

from millstream import UnsupportedError
from millstream._search.state import SearchState
from millstream.v1.alert_service_pb2 import AlertRule
from millstream.v1.erasure_service_pb2 import PlanErasureRequest
from millstream.v1.search_service_pb2 import SearchRequest, SearchResponse
from millstream_metadata.metadata_version import FIELDS_VERSION
from millstream_protocol.errors import ServiceError
from millstream_protocol.v1.partition_search_service_pb2 import SearchSpanRequest
from millstream_server.alerts.serving.validation import check_supported
from millstream_server.erasure.planning.plans import check_request
from millstream_server.search.older_versions.fields_0_5 import (
    OLDER_FIELDS_WARNING,
    check_forwarded,
    erasure_warnings,
)
from tests.fakes.memory_search import MemoryCluster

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
