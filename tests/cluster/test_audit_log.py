"""A running node logs an operator's actions, with one line for each call."""

import json

import pytest

from millstream import Admin, MillstreamError, NewTopic, Producer, TopicPartition
from tests.cluster.embedded_node import EmbeddedNode
from tests.waiting import wait_until


def test_each_administrative_call_is_one_line_with_names(shared_node: EmbeddedNode) -> None:
    topic = "audited"
    with Admin(bootstrap_servers=shared_node.address) as admin:
        admin.create_topics([NewTopic(topic, 1)], validate_only=True)
        admin.create_topics([NewTopic(topic, 1)])
        with Producer(bootstrap_servers=shared_node.address) as producer:
            producer.send_and_wait(topic, b"record")
        admin.alter_configs({topic: {"retention.ms": "60000"}})
        admin.delete_records({TopicPartition(topic, 0): None})
        admin.delete_topics([topic])
        with pytest.raises(MillstreamError):
            admin.delete_groups(["nobody"])
    # The client receives a rejection shortly before the line is written.
    wait_until(lambda: '"group": "nobody"' in shared_node.log_path.read_text(), "the last line")
    lines = [json.loads(line) for line in shared_node.log_path.read_text().splitlines()]
    told = [
        (line["action"], line["result"], line["dry_run"])
        for line in lines
        if line["event"] == "audit" and (topic in json.dumps(line) or line.get("group") == "nobody")
    ]
    assert told == [
        ("CreateTopic", "done", True),
        ("CreateTopic", "done", False),
        ("AlterConfigs", "done", False),
        ("DeleteRecords", "done", False),
        ("DeleteTopic", "done", False),
        ("DeleteGroup", "refused", False),
    ]
