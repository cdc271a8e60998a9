"""Senders create missing log topics, and ``@logs`` searches all of them."""

import json
import re
import shlex
from functools import partial

import pytest

import millstream
from millstream import Admin, NewTopic, Producer, UnknownTopicError, UnsupportedError
from millstream.testing import Cluster
from millstream.v1 import broker_service_pb2 as pb
from millstream.v1.search_service_pb2 import SearchRequest
from millstream_protocol.errors import Reason
from millstream_server.cli.main import main
from millstream_server.local_cluster import LocalCluster, ReservedPorts
from millstream_server.local_cluster.plan import plan_cluster, port_count
from tests.cluster.released import command, format_with, run_version, unpack_release
from tests.cluster.shell import curl, refused_curl
from tests.security.kafka_clients import logged_in
from tests.security.kafka_requests import codes, request
from tests.security.secured import error_from, secured_cluster
from tests.waiting import wait_until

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


TOP = "search logs --count-by n --top 1"
NEWER_COMMANDS = [
    "search logs --stats sum(n)",
    "fields logs",
    "patterns logs",
    """search logs '@pattern="Order <*> placed"'""",
    """search logs 'NOT ("@pattern"="Order <*> placed")' --count""",
    "search logs n===1",
]


@pytest.mark.full
def test_a_broker_or_leader_of_0_3_0_is_reported_as_too_old(tmp_path, capfd):
    old = unpack_release(tmp_path, "deac5b1e")

    def run(words):
        return main([*shlex.split(words), "-b", broker.address]), *capfd.readouterr()

    def check_fails(words, message):
        code, _, err = run(words)
        assert code > 1, words
        assert re.search(message, err), words

    with ReservedPorts() as ports:
        taken = ports.take_all([0] * port_count(1, 2, 1))
        plan = plan_cluster(
            tmp_path / "cluster", taken, cluster_id="old", metadata=1, brokers=2, coordinators=1
        )
        broker, _ = plan.with_role("broker")
        with LocalCluster(plan, command=command, prepare=partial(format_with, old)) as cluster:
            cluster.start()
            cluster.wait_ready()
            client = {"bootstrap_servers": broker.address}
            with Admin(**client) as admin, Producer(**client) as producer:
                admin.create_topics([NewTopic("logs", 2, 1)])
                for n in range(10):
                    line = {"message": f"Order {n} placed", "n": min(n, 1)}
                    producer.send("logs", json.dumps(line), partition=n % 2)
            with pytest.raises(UnsupportedError, match="@logs, which requires a broker newer"):
                list(millstream.search("@logs", **client))
            for words in (*NEWER_COMMANDS, TOP, "alert list", "alert create a logs --above 0"):
                check_fails(words, r"version 0\.[34]\.0")
            assert run("""search logs 'NOT "a === b @pattern=c"' --count""")[:2] == (0, "10\n")

            cluster.kill(broker.name)
            run_version(broker)
            cluster.restart(broker.name)
            cluster.wait_ready()
            top = (0, '{"by":{"n":"1"},"count":9}\n')
            wait_until(lambda: run(TOP)[:2] == top, lambda: str(run(TOP)), 0.2)
            for words in NEWER_COMMANDS:
                check_fails(words, "its leader has version 0.3.0")
            # The SDK may send these calls to either broker.
            rule = {"name": "a", "topics": ["logs"], "kind": "ALERT_KIND_THRESHOLD"}
            error = refused_curl(broker.address, "AlertService/ApplyAlerts", {"rules": [rule]})
            assert "upgrade all nodes" in error
            [tested] = curl(broker.address, "AlertService/TestAlertRule", {"rule": rule})
            assert re.search("is incomplete.*leader must be upgraded", str(tested["warnings"]))
