"""A topic on which every broker of a mixed cluster must compute the same results."""

import json
import time
from collections import Counter
from urllib.parse import urlencode

import grpc

from millstream import Admin, NewTopic, Producer
from millstream.v1.alert_service_pb2 import TestAlertRuleRequest
from millstream.v1.alert_service_pb2_grpc import AlertServiceStub
from millstream.v1.erasure_service_pb2 import PlanErasureRequest
from millstream.v1.erasure_service_pb2_grpc import ErasureServiceStub
from millstream.v1.loki_query_service_pb2 import QueryLokiRequest
from millstream.v1.loki_query_service_pb2_grpc import LokiQueryServiceStub
from millstream.v1.search_fields_pb2 import ListFieldsRequest
from millstream.v1.search_patterns_pb2 import ListPatternsRequest
from millstream.v1.search_service_pb2 import SearchRequest
from millstream.v1.search_service_pb2_grpc import SearchServiceStub
from millstream_server.local_cluster import LocalCluster
from tests.waiting import wait_until

_TOPIC = "logs.searched"
_SELECTOR = f'{{topic="{_TOPIC}"}}'
_PARTITIONS = 3
_LINES = 30
_EXPECTED = {
    "hits": list(range(1, _LINES, 2)),
    "counts": {"ERROR": (15, 15.0), "INFO": (15, 14.0)},
    "fields": dict.fromkeys(("@topic", "level", "message", "price", "service", "took"), _LINES),
    "patterns": {("ERROR", "order <*> failed"): 15, ("INFO", "order <*> failed"): 15},
    "entries": list(range(21, _LINES)),
    "samples": {"error": 15.0, "info": 14.0},
    "streams": ["shop"],
    "alert": 15,
    "erasure": {_TOPIC: 15},
}


class SearchedTopic:
    """Each of the three brokers leads one partition."""

    def __init__(self, cluster: LocalCluster) -> None:
        self._cluster = cluster
        self._start_ms = int(time.time() - 600) * 1000
        with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
            admin.create_topics([NewTopic(_TOPIC, partitions=_PARTITIONS)])
        with Producer(bootstrap_servers=cluster.bootstrap_servers, acks="all") as producer:
            for number in range(_LINES):
                line = {
                    "level": "error" if number % 2 else "info",
                    "service": "shop",
                    "message": f"order {number} failed",
                    "took": number,
                }
                producer.send(
                    _TOPIC,
                    json.dumps(line).replace("}", ', "price": 2.10}').encode(),
                    partition=number % _PARTITIONS,
                    timestamp_ms=self._start_ms + number,
                )

    def check(self) -> None:
        """Let every broker ask all three leaders for each kind of result."""
        with Admin(bootstrap_servers=self._cluster.bootstrap_servers) as admin:

            def has_three_leaders() -> bool:
                admin.elect_leaders()
                [topic] = admin.describe_topics([_TOPIC])
                return len({each.leader_id for each in topic.partitions} - {None}) == _PARTITIONS

            wait_until(has_three_leaders, "three leaders", 0.2)
        for node in self._cluster.plan.with_role("broker"):
            with grpc.insecure_channel(node.address) as channel:
                _check_prices(channel)
                _check_problems(channel)
                found = _searched(channel) | self._logql(channel)
                found |= self._other_scans(channel)
            assert found == _EXPECTED, node.name

    def _logql(self, channel: grpc.Channel) -> dict[str, object]:
        end_ns = (self._start_ms + 1000) * 10**6

        def data_of(route: str, **parameters: object) -> object:
            times = {"start": self._start_ms * 10**6, "end": end_ns, "time": end_ns}
            request = QueryLokiRequest(
                route=route, parameters=urlencode(times | parameters).encode()
            )
            responses = LokiQueryServiceStub(channel).QueryLoki(request)
            result = json.loads(b"".join(response.json for response in responses))
            assert "warnings" not in result
            return result["data"]

        entries = data_of("query_range", query=f"{_SELECTOR} | json | took > 20")
        mean = f"avg_over_time({_SELECTOR} | json | unwrap took [1m]) by (level)"
        samples = data_of("query", query=mean)["result"]
        return {
            "entries": sorted(int(each["stream"]["took"]) for each in entries["result"]),
            "samples": {each["metric"]["level"]: float(each["value"][1]) for each in samples},
            "streams": data_of("label/service_name/values", query=_SELECTOR),
        }

    def _other_scans(self, channel: grpc.Channel) -> dict[str, object]:
        rule = {
            "name": "errors",
            "topics": [_TOPIC],
            "query": "level=error",
            "kind": "ALERT_KIND_THRESHOLD",
            "window_ms": 300_000,
        }
        tested = AlertServiceStub(channel).TestAlertRule(
            TestAlertRuleRequest(rule=rule, since="1h")
        )
        erasure = PlanErasureRequest(topics=[_TOPIC], query="level=error")
        *_, planned = ErasureServiceStub(channel).PlanErasure(erasure)
        return {"alert": tested.peak_value, "erasure": dict(planned.plan.record_counts)}


def _check_prices(channel: grpc.Channel) -> None:
    """Every leader reports that 2.10 is a number, so that it has one group."""
    request = SearchRequest(topics=[_TOPIC], count={"fields": ["price"]})
    responses = list(SearchServiceStub(channel).Search(request))
    groups = {group.values[0]: group.count for each in responses for group in each.counts}
    assert groups == {"2.10": _LINES}
    assert not responses[-1].progress.warnings


def _check_problems(channel: grpc.Channel) -> None:
    request = ListPatternsRequest(topics=[_TOPIC], problems=True)
    *_, last = SearchServiceStub(channel).ListPatterns(request)
    [found] = last.patterns
    assert (found.template, found.problem.occurrences) == ("order <*> failed", _LINES // 2)
    assert not last.summary.unlinked_lines


def _searched(channel: grpc.Channel) -> dict[str, object]:
    def complete(responses):
        responses = list(responses)
        assert not responses[-1].progress.failures
        return responses

    stub = SearchServiceStub(channel)
    hits = complete(stub.Search(SearchRequest(topics=[_TOPIC], query="level=error")))
    count = {"fields": ["level"], "statistics": ["avg(took)"]}
    counts = complete(stub.Search(SearchRequest(topics=[_TOPIC], count=count)))
    fields = complete(stub.ListFields(ListFieldsRequest(topics=[_TOPIC])))
    patterns: Counter[tuple[str, str]] = Counter()
    for response in complete(stub.ListPatterns(ListPatternsRequest(topics=[_TOPIC]))):
        patterns.update({(each.level, each.template): each.count for each in response.patterns})
    return {
        "hits": [json.loads(hit.record.value)["took"] for each in hits for hit in each.hits],
        "counts": {
            group.values[0]: (group.count, group.statistics[0].value)
            for each in counts
            for group in each.counts
        },
        "fields": {field.name: field.lines for field in fields[-1].list.fields},
        "patterns": patterns,
    }
