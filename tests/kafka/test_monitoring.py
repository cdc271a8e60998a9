"""Kafka's clients show in the same metrics and commands as Millstream's own."""

import subprocess
import sys
from contextlib import closing

import pytest

from tests.cluster.scraping import values
from tests.kafka.clients.client import TIMEOUT_S, Record
from tests.kafka.clients.confluent import Confluent
from tests.kafka.native import Native, new_name
from tests.kafka.single_node import single_node
from tests.waiting import wait_until


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with single_node(tmp_path_factory.mktemp("node")) as node:
        yield node


def metric(node, name, **labels):
    (value,) = values(node.admin_port, f"millstream_{name}", **labels)
    return value


def described(node, group):
    command = [sys.executable, "-m", "millstream_server.cli", "group", "describe", group]
    return subprocess.check_output([*command, "-b", node.address], text=True, timeout=TIMEOUT_S)


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_an_operator_sees_records_members_and_commits(node, protocol, tmp_path):
    with closing(Native(node.address, node.kafka_bootstrap)) as native:
        topic, group = native.topic(), new_name()
    client = Confluent(node.kafka_bootstrap, tmp_path)
    client.produce(topic, [Record(None, b"value")] * 3, {})
    assert metric(node, "topic_records_in_total", topic=topic) == 3
    with client.member(topic, group, protocol) as member:
        wait_until(lambda: len(member.read) == 3)
        assert metric(node, "topic_records_out_total", topic=topic) >= 3
        assert metric(node, "consumer_group_members", group=group) == 1
        assert metric(node, "consumer_group_state", group=group, state="stable") == 1
        assert metric(node, "consumer_group_rebalances_total", group=group) == 1
        said = described(node, group)
        assert all(word in said for word in ("stable", topic, "rdkafka")), said
    wait_until(lambda: metric(node, "consumer_group_members", group=group) == 0)
    assert metric(node, "consumer_group_committed_offset", group=group) == 3
