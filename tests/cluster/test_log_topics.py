"""Senders create missing log topics, and ``@logs`` searches all of them."""

import pytest

import millstream
from millstream import Admin, NewTopic, Producer, UnknownTopicError
from millstream.testing import Cluster
from millstream.v1 import broker_service_pb2 as pb
from millstream.v1.search_service_pb2 import SearchRequest
from millstream_protocol.errors import Reason
from millstream_server.cli.main import main
from tests.security.kafka_clients import logged_in
from tests.security.kafka_requests import codes, request
from tests.security.secured import error_from, secured_cluster

# The defaults of `millstream serve`. A test cluster would otherwise create every topic.
PRODUCTION = {"auto.create.topics.enable": False, "auto.create.log.topics.enable": True}
UNKNOWN_TOPIC, TOPIC_AUTHORIZATION_FAILED = 3, 29


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    with secured_cluster(tmp_path_factory.mktemp("secrets"), config=PRODUCTION) as secured:
        yield secured


def publish(client, topic):
    """Return the reason why a line is rejected, or None."""
    line = pb.PublishRequest(topic=topic, records=[pb.PublishRecord(value=b"line")])
    error = error_from(lambda: client.broker.Publish(line))
    return error and error.reason


def look_up(client, *names):
    fields = {"topics": [{"name": name} for name in names], "allow_auto_topic_creation": True}
    return client.call(request("metadata", 9, fields))


def test_a_new_cluster_has_no_lines_and_readers_create_no_topic(capsys):
    with Cluster(config=PRODUCTION) as cluster:

        def run(*words):
            return main([*words, "-b", cluster.bootstrap_servers]), *capsys.readouterr()

        code, printed, notes = run("search", "@logs", "--count")
        assert (code, printed) == (1, "0\n")
        assert "no log topic yet" in notes
        assert "did you mean '@logs'" in run("search", "@log")[2]
        assert "only search and tail" in run("consume", "@logs", "-e")[2]
        assert "logs.typo" in run("search", "logs.typo")[2]
        assert "logs.typo" in run("consume", "logs.typo", "-e")[2]
        with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
            assert not admin.list_topics()


def test_a_tail_finds_the_log_topics_that_senders_create_while_a_broker_is_down():
    with Cluster(brokers=3, config=PRODUCTION, otlp_logs_topic="app.{service.name}") as cluster:
        cluster.kill(4)
        settings = {"bootstrap_servers": cluster.bootstrap_servers}
        with (
            Admin(**settings) as admin,
            Producer(**settings) as producer,
            millstream.search("@logs", follow=True, **settings) as tail,
        ):
            pages = tail.pages()
            while not next(pages).progress.following:
                pass
            hits = (hit for page in pages for hit in page.hits)
            for topic in ("logs", "logs.shop", "otlp-logs", "syslog", "app.shop"):
                producer.send(topic, "first line").result()
                assert next(hits).topic == topic
            with pytest.raises(UnknownTopicError):
                producer.send("orders", "no log line").result()
            admin.create_topics([NewTopic("logstash")])
            producer.send("logstash", "no log line").result()
        assert len(list(millstream.search("@logs", **settings))) == 5
        assert len(list(millstream.search(["@logs", "logs", "logstash"], **settings))) == 6


def test_only_a_sender_with_the_permission_creates_a_log_topic(secured):
    writer = secured.client(secured.token("writer", ("WRITE", "topic:*")))
    sender = secured.client(secured.token("sender", ("WRITE", "topic:*"), ("CREATE", "topic:*")))
    assert publish(writer, "logs.new") is Reason.PERMISSION_DENIED
    assert publish(sender, "logs.new") is None
    assert publish(sender, "orders") is Reason.UNKNOWN_TOPIC


def test_a_search_covers_the_log_topics_that_the_user_may_read(secured):
    reader = secured.client(secured.token("reader", ("READ", "topic:logs.open")))

    def search():
        return list(reader.search.Search(SearchRequest(topics=["@logs"])))

    assert publish(secured.admin, "logs.secret") is None
    assert "no log topic that User:reader may read" in search()[-1].progress.hints[0]
    assert publish(secured.admin, "logs.open") is None
    assert [hit.topic for response in search() for hit in response.hits] == ["logs.open"]


@pytest.mark.parametrize(
    ("operations", "code"),
    [(("READ", "CREATE"), UNKNOWN_TOPIC), (("WRITE",), TOPIC_AUTHORIZATION_FAILED)],
)
def test_a_kafka_client_needs_write_and_create(secured, operations, code):
    token = secured.token(operations[0], *((name, "topic:syslog") for name in operations))
    with logged_in(secured.cluster.kafka_bootstrap, token) as client:
        assert codes(look_up(client, "syslog")) == {code}


def test_a_kafka_producer_creates_a_log_topic_next_to_a_missing_topic(secured):
    with logged_in(secured.cluster.kafka_bootstrap, secured.admin_token) as client:
        topics = look_up(client, "absent", "logs.kafka").topics
    errors = {topic.name: topic.error_code for topic in topics}
    assert errors == {"absent": UNKNOWN_TOPIC, "logs.kafka": 0}


@pytest.mark.parametrize("client_id", ["console-consumer", "consumer-alerts-1"])
def test_a_java_consumer_creates_no_log_topic(secured, client_id):
    with logged_in(secured.cluster.kafka_bootstrap, secured.admin_token, client_id) as client:
        assert codes(look_up(client, "logs.typo")) == {UNKNOWN_TOPIC}
