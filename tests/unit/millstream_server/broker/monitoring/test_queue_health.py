"""The health check warns before a queue loses unfinished records."""

import pytest

from millstream.v1 import monitoring_service_pb2 as monitoring_pb
from millstream.v1 import queue_service_pb2 as pb
from millstream_metadata.topics import topic_config
from millstream_metadata.topics.default_protection import with_registrations
from millstream_protocol.v1.usage_service_pb2 import (
    GetBrokerUsageResponse,
    GetExpiredRecordsResponse,
)
from millstream_server.broker.monitoring.dead_letter_health import (
    aging_limits,
    dead_letter_findings,
    exposed_backlogs,
)
from millstream_server.broker.monitoring.queue_health import (
    TopicFacts,
    limiting_brokers,
    queue_findings,
)
from millstream_server.cluster.health_rules import Severity
from tests.fakes.cluster import FakeMetadata

HOUR_MS = 3_600_000
FOUR_HOURS = {"retention.ms": str(4 * HOUR_MS)}
NEAR = "QUEUE_NEAR_RETENTION"


def usage_of(name="jobs", size_bytes=1_000_000):
    replicas = [{"node_id": 2, "size_bytes": size_bytes}]
    log = {"log_start_offset": 100, "high_watermark": 200, "replicas": replicas}
    return monitoring_pb.TopicUsage(name=name, partitions=[log])


def findings(configs, partition, *, limiting=(), filling=(), visible=True, count=1):
    queue = pb.Queue(group_id="senders", partitions=[{"topic": "jobs", "depth": 1, **partition}])
    facts = TopicFacts(topic_config.settings(configs, {}), usage_of(), limiting, (), filling)
    listing = pb.ListQueuesResponse(queues=[queue] * count)
    return queue_findings(listing, {"jobs": facts}, lambda _group, _topic: visible)


@pytest.mark.parametrize(
    ("configs", "healthy", "faulty", "code", "text"),
    [
        (
            FOUR_HOURS,
            {"oldest_age_ms": 2 * HOUR_MS},
            {"oldest_age_ms": 7 * HOUR_MS // 2},
            NEAR,
            "is 3h30m old, and retention deletes records after 4h",
        ),
        (
            {"retention.bytes": "1000000"},
            {"start_offset": 150},
            {"start_offset": 120},
            NEAR,
            "about 800 kB behind in partition 0, and retention keeps 1.0 MB",
        ),
        (
            FOUR_HOURS,
            {"last_delay_ms": 4 * HOUR_MS},
            {"last_delay_ms": 5 * HOUR_MS},
            "QUEUE_DELAY_EXCEEDS_RETENTION",
            "delayed for 5h",
        ),
        (
            {},
            {"expired": 3, "expired_age_ms": 25 * HOUR_MS},
            {"expired": 3, "expired_age_ms": HOUR_MS},
            "QUEUE_RECORDS_DELETED",
            "has lost 3 unfinished records",
        ),
        (
            {},
            {},
            {"problem": "cannot read"},
            "QUEUE_BLOCKED",
            " cannot read; `millstream queue describe",
        ),
    ],
)
def test_a_warning_lasts_only_as_long_as_its_cause(configs, healthy, faulty, code, text):
    assert findings(configs, healthy) == []
    (finding,) = findings(configs, faulty)
    assert (finding.code, finding.severity, finding.advisory) == (code, Severity.WARNING, True)
    assert finding.text.startswith("queue `senders` on `jobs` ")
    assert text in finding.text


def test_an_old_record_is_safe_without_a_retention():
    assert findings({"retention.ms": "-1"}, {"oldest_age_ms": 10_000 * HOUR_MS}) == []


def test_a_compacted_topic_is_reported():
    (finding,) = findings({"cleanup.policy": "compact"}, {})
    assert "cleanup.policy=delete" in finding.text


def test_the_disk_limit_endangers_only_a_queue_that_needs_the_oldest_records():
    assert findings({}, {"start_offset": 150}, limiting=[2]) == []
    assert findings({}, {"start_offset": 110}) == []
    (finding,) = findings({}, {"start_offset": 110}, limiting=[2])
    assert "the disk limit of broker 2" in finding.text


def test_the_disk_limit_spares_small_topics_and_other_brokers():
    topics = [usage_of("large", 100), usage_of("similar", 60), usage_of("small", 10)]
    assert limiting_brokers(topics, [2], lambda _: False) == {"large": [2], "similar": [2]}
    assert limiting_brokers(topics, [3], lambda _: False) == {}


def test_the_disk_limit_does_not_spare_a_small_topic_of_spans():
    topics = [usage_of("large", 100), usage_of("spans", 10)]
    assert limiting_brokers(topics, [2], lambda name: name == "spans")["spans"] == [2]


def test_a_hidden_queue_is_reported_without_names():
    partition = {"oldest_age_ms": 4 * HOUR_MS, "problem": "cannot write to jobs.failed"}
    texts = [finding.text for finding in findings(FOUR_HOURS, partition, visible=False)]
    assert len(texts) == 2
    assert not any("senders" in text or "jobs" in text for text in texts)


def test_many_similar_warnings_are_counted():
    found = findings({}, {"problem": "cannot read"}, count=8)
    assert len(found) == 5
    assert "(and 3 similar cases: queue " in found[-1].text


def test_an_incomplete_list_is_noted():
    listing = pb.ListQueuesResponse(problems=["coordinator 1 is down"])
    (finding,) = queue_findings(listing, {}, lambda _group, _topic: True)
    assert (finding.code, finding.severity) == ("QUEUES_NOT_CHECKED", Severity.OK)


REGISTERED = with_registrations({}, ["senders"], ())
OLD = {"oldest_age_ms": 1_000 * HOUR_MS, "last_delay_ms": 1_000 * HOUR_MS}


def test_the_default_retention_endangers_an_old_job_only_on_a_filling_disk():
    assert findings(REGISTERED, OLD) == []
    assert findings(REGISTERED, {"oldest_age_ms": HOUR_MS}, filling=[2]) == []
    (finding,) = findings(REGISTERED, OLD, filling=[2])
    assert (finding.code, finding.severity) == (NEAR, Severity.WARNING)
    assert "retention of 7d applies once the disk of broker 2 is 90% full" in finding.text


def test_the_limits_on_the_size_endanger_a_registered_queue():
    assert findings(REGISTERED | {"retention.bytes": "1000000"}, {"start_offset": 120})
    assert findings(REGISTERED, {"start_offset": 110}, limiting=[2])


@pytest.mark.parametrize(
    ("free_bytes", "waiting", "old_count", "is_named"),
    [(25, 1, 1, True), (26, 1, 1, False), (25, 0, 1, False), (25, 1, 0, False)],
)
def test_old_dead_letters_on_a_filling_disk_are_named(free_bytes, waiting, old_count, is_named):
    metadata = FakeMetadata()
    metadata.create_topic("failed", [2], REGISTERED)
    backlog = {"topic": "failed", "waiting": waiting}
    queue = pb.Queue(group_id="senders", dead_letter_backlogs=[backlog])
    disk = GetBrokerUsageResponse(usage={"disk_total_bytes": 100, "disk_free_bytes": free_bytes})
    listing = pb.ListQueuesResponse(queues=[queue])
    backlogs = list(exposed_backlogs(metadata.image, listing, {}, {2: disk}))
    aging = GetExpiredRecordsResponse(
        partitions=[
            {"topic_id": limits.topic_id, "record_count": old_count}
            for limits in aging_limits(backlogs)
        ]
    )
    found = dead_letter_findings(backlogs, [aging], lambda _group, _topic: True)
    assert ["`senders` on `failed` has 1 waiting" in one.text for one in found] == [True] * is_named


@pytest.mark.parametrize(("chosen", "count"), [({}, 1), ({"retention.ms": "1000"}, 0)])
def test_old_dead_letters_of_groups_on_a_filling_disk_are_named(chosen, count):
    metadata = FakeMetadata()
    metadata.create_topic("failed", [2], {"dead.letter.sources": "orders"} | chosen)
    disk = GetBrokerUsageResponse(usage={"disk_total_bytes": 100, "disk_free_bytes": 25})
    backlogs = list(exposed_backlogs(metadata.image, pb.ListQueuesResponse(), {}, {2: disk}))
    old = {"topic_id": metadata.image.topic("failed").topic_id, "record_count": 1}
    aging = GetExpiredRecordsResponse(partitions=[old])
    found = dead_letter_findings(backlogs, [aging], lambda _group, _topic: True)
    assert ["`failed` has old dead letters of" in one.text for one in found] == [True] * count
