"""The sample logs of ``millstream up --sample``."""

import io
import json
import queue
from collections import Counter
from itertools import islice, takewhile
from random import Random

import pytest

from millstream import Admin, Consumer, OffsetSpec, Producer, Topic, TopicPartition
from millstream.shared.units.times import parse_timestamp_ms
from millstream.testing import Cluster
from millstream_server.cli.commands.nodes.local.sample.feed import SampleFeed
from millstream_server.cli.commands.nodes.local.sample.orders import Order
from millstream_server.cli.commands.nodes.local.sample.readers import GROUP, QUEUE
from millstream_server.cli.commands.nodes.local.sample.topics import ORDER_TOPIC, TOPICS
from millstream_server.cli.commands.nodes.local.sample.traffic import (
    EXAMPLE_REQUEST_ID,
    sample_lines,
)
from millstream_server.cli.invocation.output import Output
from tests.waiting import wait_until

pytestmark = pytest.mark.slow

NOW_MS = 1_800_000_000_000
HOUR_MS = 3_600_000


@pytest.fixture(scope="module")
def generated():
    """The history and one minute of live lines and spans."""
    made = sample_lines(NOW_MS, Random(1))
    return list(takewhile(lambda line: line.timestamp_ms < NOW_MS + 60_000, made))


@pytest.fixture(scope="module")
def lines(generated):
    """The log lines, each with its age."""
    wanted = (line for line in generated if not line.is_span)
    return [(NOW_MS - line.timestamp_ms, json.loads(line.value)) for line in wanted]


def test_the_same_seed_gives_the_same_sample_lines():
    first, again, other = (list(islice(sample_lines(NOW_MS, Random(n)), 50)) for n in (1, 1, 2))
    assert first == again != other


def test_sample_lines_have_the_core_fields_and_are_sorted_by_time(lines):
    ages = [age for age, _ in lines]
    assert ages == sorted(ages, reverse=True)
    assert ages[0] > 23 * HOUR_MS
    assert 30 < sum(age < 0 for age in ages) < 120
    for age, line in lines:
        assert line.keys() >= {"level", "message", "logger", "service", "host", "pid"}
        assert parse_timestamp_ms(line["time"], 0) == NOW_MS - age


def test_the_example_request_fails_across_services_in_one_trace(lines):
    found = [line for _, line in lines if line.get("request_id") == EXAMPLE_REQUEST_ID]
    assert {line["service"] for line in found} == {"gateway", "shop", "inventory", "payments"}
    assert len({line["trace_id"] for line in found}) == 1
    assert any(line.get("exception", "").startswith("Traceback") for line in found)


def test_each_line_of_a_request_lies_within_a_span_of_its_process(generated, lines):
    stored = [(line.timestamp_ms, json.loads(line.value)) for line in generated if line.is_span]
    spans = {span["span_id"]: (start_ms, span) for start_ms, span in stored}
    assert {span.get("parent_span_id") for _, span in stored} <= {None, *spans}
    for age, line in lines:
        if "span_id" in line:
            start_ms, span = spans[line["span_id"]]
            assert all(line[name] == span[name] for name in ("trace_id", "service", "host", "pid"))
            assert 0 <= NOW_MS - age - start_ms <= span["duration_ms"]
            assert line["level"] != "ERROR" or span["level"] == "ERROR"


def test_the_incident_stands_out_in_the_errors_per_hour(lines):
    errors = Counter(age // HOUR_MS for age, line in lines if line["level"] == "ERROR")
    assert errors.pop(0) > 3 * max(errors.values())


def test_a_deployment_in_the_last_hour_brings_new_exceptions_amid_the_usual_ones(lines):
    deployed = next(age for age, line in lines if line["message"].startswith("Deployed"))

    def exceptions(ages):
        traces = [line["exception"] for age, line in lines if "exception" in line and age in ages]
        return {trace.splitlines()[-1].partition(":")[0] for trace in traces}

    usual = exceptions(range(HOUR_MS // 2, HOUR_MS))
    assert usual == exceptions(range(deployed, 24 * HOUR_MS))
    assert usual & exceptions(range(deployed))
    assert exceptions(range(deployed)) - usual == {
        "payments.db.PoolTimeout",
        "shop.clients.ServiceUnavailable",
    }
    timeouts = [line for _, line in lines if "PoolTimeout" in line.get("exception", "")]
    assert {line["version"] for line in timeouts} == {"2.8.0"}


def test_only_the_checkout_is_slow_during_the_incident(lines):
    slow = [(age, line) for age, line in lines if "path" in line and line["duration_ms"] > 2000]
    assert {(age // HOUR_MS, line["path"]) for age, line in slow} == {(0, "/checkout")}


def test_each_order_has_an_outcome_and_items_that_add_up_to_its_total(generated):
    orders = [line.order for line in generated if line.order]
    statuses = Counter(order.status for order in orders)
    assert statuses.keys() == {"started", "placed", "declined", "failed"}
    assert statuses.pop("started") - statuses.total() in (0, 1)  # The last may be in progress.
    for order in orders:
        assert sum(item.quantity * item.price for item in order.items) == order.total


@pytest.fixture
def servers(monkeypatch):
    for module in ("feed", "traffic"):
        monkeypatch.setattr(
            f"millstream_server.cli.commands.nodes.local.sample.{module}.HISTORY_MS", HOUR_MS
        )
    with Cluster() as cluster:
        yield cluster.bootstrap_servers


def started(servers, folder):
    """Start a feed, and return it with whether it stored the history and with its messages."""
    ready, messages = queue.SimpleQueue(), io.StringIO()
    feed = SampleFeed(servers, folder, Output(stderr=messages), ready.put)
    feed.start()
    return feed, ready.get(timeout=60), messages


def timestamps(servers, topic):
    partition = TopicPartition(topic, 0)
    with Admin(bootstrap_servers=servers) as admin:
        end = admin.list_offsets({partition: OffsetSpec.latest()})[partition].offset
    with Consumer(topic, bootstrap_servers=servers, auto_offset_reset="earliest") as consumer:
        return [record.timestamp_ms for record in islice(consumer, end)]


def test_a_restart_continues_the_sample_without_duplicating_its_history(servers, tmp_path):
    feed, has_history, _ = started(servers, tmp_path)
    feed.stop()
    assert has_history
    before = timestamps(servers, "logs.shop")
    with Producer(bootstrap_servers=servers) as producer:
        producer.send_and_wait("logs.shop", "a late line", timestamp_ms=before[0])
    feed, _, messages = started(servers, tmp_path)
    wait_until(lambda: len(timestamps(servers, "logs.shop")) > len(before) + 1)
    feed.stop()
    assert min(timestamps(servers, "logs.shop")[len(before) + 1 :]) > before[-1]
    ordered_ms = timestamps(servers, ORDER_TOPIC)
    assert ordered_ms == sorted(ordered_ms)
    assert messages.getvalue() == ""


def test_a_group_and_a_queue_read_the_typed_orders(servers, tmp_path):
    feed, _, messages = started(servers, tmp_path)
    orders = Topic(ORDER_TOPIC, Order, key="id")
    with Consumer(orders, bootstrap_servers=servers, auto_offset_reset="earliest") as consumer:
        record = next(iter(consumer))
    assert record.key == str(record.value.id).encode()
    with Admin(bootstrap_servers=servers) as admin:
        wait_until(lambda: admin.list_group_offsets(GROUP) and admin.list_queues().queues)
        wait_until(lambda: admin.describe_queue(QUEUE).depth == 0)
    feed.stop()
    assert messages.getvalue() == ""


def test_the_sample_stays_out_of_a_cluster_whose_user_has_one_of_its_topics(servers, tmp_path):
    with Admin(bootstrap_servers=servers) as admin:
        admin.create_topics(["logs.payments"])
        feed, has_history, messages = started(servers, tmp_path)
        feed.stop()
        assert not has_history
        assert "logs.payments was not created by --sample" in messages.getvalue()
        assert [topic.name for topic in admin.list_topics()] == ["logs.payments"]
    assert timestamps(servers, "logs.payments") == []


def test_the_sample_stops_when_one_of_its_topics_is_deleted(servers, tmp_path):
    feed, _, messages = started(servers, tmp_path)
    with Admin(bootstrap_servers=servers) as admin:
        admin.delete_topics(["logs.shop"])
        wait_until(lambda: "the sample logs have stopped" in messages.getvalue())
        feed.stop()
        assert len(admin.list_topics()) == len(TOPICS) - 1
