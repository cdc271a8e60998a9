"""The transport creates its topics with the settings that the cluster supports."""

from contextlib import nullcontext

import pytest

from millstream import UnknownTopicError
from millstream.celery import _topics
from millstream.celery._mailboxes import SHARED_TOPIC_CONFIGS
from millstream.celery._settings import BrokerSettings
from millstream.celery._topics import Topics


class Cluster:
    """Stands for an admin client. ``topics`` has the settings of each topic."""

    def __init__(self):
        self.topics = {}

    def describe_topics(self, names):
        if not self.topics.keys() >= set(names):
            raise UnknownTopicError

    def create_topics(self, topics):
        for topic in topics:
            self.topics[topic.name] = dict(topic.configs)

    wait_for_topics = describe_topics


@pytest.fixture
def cluster(monkeypatch):
    cluster = Cluster()
    monkeypatch.setattr(_topics, "Admin", lambda _: nullcontext(cluster))
    return cluster


def topics_of_shop():
    return Topics(BrokerSettings("shop", {"delivery.timeout.ms": 20_000}, {}, {}, {}))


def test_retention_keeps_the_unfinished_tasks_of_new_queues_only(cluster):
    cluster.topics["shop.old"] = {}
    topics = topics_of_shop()
    topics.ensure("shop.old")
    topics.ensure("shop.new")
    topics.ensure("shop-results", SHARED_TOPIC_CONFIGS)
    assert cluster.topics == {
        "shop.old": {},
        "shop.new": {"retention.queues": "shop"},
        "shop-results": SHARED_TOPIC_CONFIGS,
    }
