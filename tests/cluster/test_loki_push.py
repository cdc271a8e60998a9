"""Lines that are posted to /loki/api/v1/push."""

import time

import pytest

from millstream import Admin, NewTopic, search
from millstream.testing import Cluster
from millstream_server.logs.ingestion.text.upload import BODY_BYTES_MAX
from tests.cluster.loki_pushes import PROTOBUF, as_json, as_protobuf, push

NOW_MS = int(time.time() * 1000)
NOW = NOW_MS * 10**6


@pytest.fixture(scope="module")
def address():
    strict = NewTopic("logs.strict", 1, configs={"max.message.bytes": "2000"})
    with Cluster() as cluster, Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        admin.create_topics([strict, NewTopic("logs.wide", 4)])
        yield cluster.bootstrap_servers


def hits(address, query="", topic="@logs"):
    return sorted(search(topic, query, bootstrap_servers=address), key=lambda hit: hit.offset)


@pytest.mark.parametrize(("encode", "headers"), [(as_json, {}), (as_protobuf, PROTOBUF)])
def test_a_search_finds_unchanged_lines_by_their_labels_and_metadata(address, encode, headers):
    app = encode.__name__
    entries = [(NOW + n, f" café\n{n}", {"order": str(n)}) for n in range(2_500)]
    assert push(address, encode(({"app": app}, entries)), headers) == (204, "")
    assert [hit.value.decode() for hit in hits(address, f"app={app}")] == [e[1] for e in entries]
    [hit] = hits(address, f"service={app} order=7")
    assert (hit.topic, hit.timestamp_ms) == ("logs", NOW_MS)


def test_streams_are_spread_over_partitions_and_each_stays_in_one(address):
    for names in ("ab", "ba"):
        streams = [(dict.fromkeys(names, str(n)), [(NOW, str(n))]) for n in range(20)]
        assert push(address, as_json(*streams), {"X-Scope-OrgID": "wide"})[0] == 204
    places = {(hit.value, hit.partition) for hit in hits(address, topic="logs.wide")}
    assert len(places) == 20
    assert len({partition for _, partition in places}) > 1


@pytest.mark.parametrize(("tenant", "topic"), [("team-a", "logs.team-a"), ("fake", "logs")])
def test_a_tenant_selects_the_topic(address, tenant, topic):
    assert (
        push(address, as_json(({"of": tenant}, [(NOW, "a")])), {"X-Scope-OrgID": tenant})[0] == 204
    )
    assert [hit.topic for hit in hits(address, f"of={tenant}")] == [topic]


@pytest.mark.parametrize("tenant", ["a|b", "a b", "*"])
def test_a_tenant_that_names_no_single_topic_is_rejected(address, tenant):
    assert push(address, as_json(({}, [(NOW, "a")])), {"X-Scope-OrgID": tenant})[0] == 400


@pytest.mark.parametrize("valid", [0, 2])
def test_a_push_fails_only_if_all_its_lines_are_rejected(address, valid):
    body = as_json(({"valid": valid}, [(NOW, "x" * 3_000), (7, "old"), *[(NOW, "a")] * valid]))
    status, text = push(address, body, {"X-Scope-OrgID": "strict"})
    assert (status, "send nanoseconds" in text) == ((204, False) if valid else (400, True))
    assert len(hits(address, f"valid={valid}")) == valid


def test_an_empty_push_succeeds(address):
    assert push(address, as_json()) == push(address, as_protobuf(), PROTOBUF) == (204, "")


def test_an_oversized_push_is_rejected_with_advice(address):
    status, text = push(address, bytes(BODY_BYTES_MAX + 1))
    assert status == 413
    assert "send smaller batches" in text


def test_a_foreign_page_cannot_push(address):
    assert push(address, as_json(), {"Origin": "https://example.org"})[0] == 403
