"""Senders and live tails on a topic whose policy drops lines."""

import pytest

from millstream import Admin, NewTopic, Policy, search
from millstream.testing import Cluster
from tests.cluster.test_loki_tail import receive, tail
from tests.cluster.uploads import post

# Whole batches are dropped at the start, in the middle and at the end of the log.
UPLOADS = ["noise\nnoise", "noise\nfirst\nnoise", "noise", "second\nnoise", "noise\nnoise"]


@pytest.fixture(scope="module")
def servers():
    with Cluster(brokers=2) as cluster:
        yield cluster.bootstrap_servers


@pytest.fixture
def topic(servers, request):
    name = f"logs.{request.node.name}"
    with Admin(bootstrap_servers=servers) as admin:
        admin.create_topics([NewTopic(name, 1)])
        admin.create_policy(Policy(name, name, where="noise", drop=True))
    return name


def upload_all(servers, topic):
    for text in UPLOADS:
        assert post(servers.split(",")[0], f"topic={topic}", text)[0] == 200


def test_the_leader_and_another_broker_report_the_dropped_lines_of_an_upload(servers, topic):
    first, second = servers.split(",")
    for address in (first, second):
        response = post(address, f"topic={topic}", "noise\nsignal\nnoise")
        assert response == (200, {"stored": 3, "rejected": 0, "dropped": 2})


def test_a_search_follows_a_topic_across_gaps(servers, topic):
    upload_all(servers, topic)
    with search(topic, follow=True, bootstrap_servers=servers) as following:
        pages = following.pages()
        hits = []
        for page in pages:
            hits += page.hits
            if page.progress.following:
                break
        upload_all(servers, topic)
        while len(hits) < 4:
            hits += next(pages).hits
    assert [hit.offset for hit in hits] == [3, 6, 13, 16]


def test_the_tail_of_loki_continues_across_gaps(servers, topic):
    upload_all(servers, topic)
    with tail(servers.split(",")[0], f'{{topic="{topic}"}}') as client:
        assert receive(client, 2) == ["first", "second"]
        upload_all(servers, topic)
        assert receive(client, 2) == ["first", "second"]
