"""The health check names the jobs that retain records, and the topics that could lose tasks."""

import pytest
from msgspec.structs import replace

from millstream.v1 import monitoring_service_pb2 as monitoring_pb
from millstream.v1 import queue_service_pb2 as pb
from millstream_metadata.image import OFFSETS_TOPIC, SHARE_GROUPS_TOPIC
from millstream_metadata.topics import topic_config
from millstream_metadata.topics.default_protection import chosen_defaults, with_registrations
from millstream_server.broker.monitoring.protected_topic_health import (
    missing_queue_findings,
    retained_findings,
    unprotected_findings,
)
from millstream_server.broker.monitoring.queue_health import TopicFacts, queue_findings
from millstream_server.cluster.health_rules import Severity
from tests.fakes.cluster import FakeMetadata

DAY_MS = 86_400_000
PROTECTED = {"retention.queues": "senders"}


def visible(_group, _topic):
    return True


def backlog(*names, age_ms=DAY_MS, configs=PROTECTED):
    """In each topic, the job at offset 150 retains 500 kB on broker 2."""
    log = {"log_start_offset": 100, "high_watermark": 200}
    usage = monitoring_pb.TopicUsage(
        partitions=[{**log, "replicas": [{"node_id": 2, "size_bytes": 1_000_000}]}]
    )
    job = {"depth": 1, "start_offset": 150, "oldest_age_ms": age_ms, "last_delay_ms": age_ms}
    queue = pb.Queue(group_id="senders", partitions=[{"topic": name, **job} for name in names])
    facts = TopicFacts(topic_config.settings(configs, {}), usage)
    return pb.ListQueuesResponse(queues=[queue]), dict.fromkeys(names, facts)


def image_with(topics):
    metadata = FakeMetadata()
    for name, configs in {OFFSETS_TOPIC: {}, SHARE_GROUPS_TOPIC: {}, **topics}.items():
        metadata.create_topic(name, [1], configs)
    metadata.put_topic(replace(metadata.image.topic(SHARE_GROUPS_TOPIC), internal=True))
    return metadata.image


def test_a_job_that_retains_a_tenth_of_a_brokers_space_is_named():
    assert retained_findings(*backlog("jobs"), {2: 6_000_000}, visible) == []
    (finding,) = retained_findings(*backlog("jobs"), {2: 4_000_000}, visible)
    assert finding.severity == Severity.WARNING
    assert "on `jobs` has not finished the job at offset 150 of partition 0" in finding.text
    assert "retains about 500 kB" in finding.text


def test_the_jobs_of_all_topics_count_towards_a_brokers_space():
    assert len(retained_findings(*backlog("a", "b"), {2: 6_000_000}, visible)) == 2


@pytest.mark.parametrize("setting", ["retention.queues", "retention.dead.letter.queues"])
def test_a_job_beyond_the_retention_is_noted_but_not_in_danger(setting):
    old = backlog("jobs", age_ms=14 * DAY_MS, configs={setting: "senders"})
    assert queue_findings(*old, visible) == []
    (finding,) = retained_findings(*old, {2: 10**12}, visible)
    assert finding.severity == Severity.OK


def test_a_topic_that_waits_for_a_missing_queue_is_reported():
    image = image_with({"jobs": {"retention.queues": "senders,gone"}})
    listing, _ = backlog("jobs")
    (finding,) = missing_queue_findings(image, listing, visible)
    assert "nothing from `jobs`, because its settings name the queue `gone`" in finding.text
    listing.problems.append("coordinator 1 is down")
    assert missing_queue_findings(image, listing, visible) == []


CELERY_TOPICS = {
    "shop-bindings": {},
    "shop-events": {},
    "shop-priority3.emails": {},
    "shop.emails": {"retention.queues": "audit"},
    "shop.emails.failed": {"retention.queues": "shop"},
    "shop.forever": {"retention.ms": "-1"},
    "shop.safe": {"retention.queues": "shop"},
    "logs.shop": {},
}


CHOSEN = chosen_defaults(DAY_MS, [DAY_MS])


def commands(image, *queues, defaults=CHOSEN):
    found = unprotected_findings(image, pb.ListQueuesResponse(queues=queues), defaults, visible)
    return [one.text.partition("alter-config ")[2] for one in found]


def test_the_unprotected_dead_letter_topic_of_protected_jobs_gets_its_command():
    shared = {"retention.dead.letter.queues": "audit"}
    image = image_with({"jobs": PROTECTED, "more": PROTECTED, "plain": {}, "old": shared, "x": {}})
    routes = {"jobs": "old", "more": "", "plain": "x", "deleted": "x"}
    assert commands(image, pb.Queue(group_id="senders", dead_letter_topics=routes)) == [
        "old --set retention.dead.letter.queues=audit,senders`"
    ]


def test_waiting_dead_letters_need_the_setting_only_under_a_chosen_retention():
    image = image_with({"failed": {}})
    queue = pb.Queue(group_id="senders", dead_letter_backlogs=[{"topic": "failed", "waiting": 1}])
    assert commands(image, queue) == ["failed --set retention.dead.letter.queues=senders`"]
    assert commands(replace(image, metadata_version=18), queue, defaults={}) == []
    assert commands(replace(image, metadata_version=17), queue, defaults={}) != []


def test_the_default_retention_endangers_a_topic_of_celery_that_no_worker_has_read():
    image = image_with({"shop-bindings": {}, "shop.emails": {}})
    assert commands(image, defaults={}) == ["shop.emails --set retention.queues=shop`"]
    topic = image.topic("shop.emails")
    read = replace(topic, configs=with_registrations(topic.configs, ["shop"], []))
    assert commands(replace(image, topics={**image.topics, read.topic_id: read}), defaults={}) == []


def test_each_topic_of_celery_without_protection_gets_its_command():
    assert commands(image_with(CELERY_TOPICS)) == [
        "shop-priority3.emails --set retention.queues=shop`",
        "shop.emails --set retention.queues=audit,shop`",
        "shop.emails.failed --set retention.dead.letter.queues=shop`",
    ]


@pytest.mark.parametrize("name", ["shop", "audit", "senders", "jobs", "gone"])
def test_hidden_queues_and_topics_are_not_named(name):
    def hidden(_group, _topic):
        return False

    image = image_with({**CELERY_TOPICS, "jobs": {"retention.queues": "gone"}})
    listing, topics = backlog("jobs")
    found = [
        *unprotected_findings(image, listing, CHOSEN, hidden),
        *missing_queue_findings(image, listing, hidden),
        *retained_findings(listing, topics, {2: 1}, hidden),
    ]
    assert len({one.code for one in found}) == 3
    assert not any(name in one.text.replace("unfinished jobs", "") for one in found)
