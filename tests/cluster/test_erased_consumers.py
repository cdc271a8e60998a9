"""Clients of every protocol pass the gaps that an erasure leaves."""

import subprocess
import sys
from contextlib import closing

import pytest

from tests.fakes.varied_log import seal_topic, write_varied_log
from tests.kafka.clients.aio import Aio
from tests.kafka.clients.client import Record
from tests.kafka.clients.confluent import Confluent
from tests.kafka.clients.kafka_python import KafkaPython
from tests.kafka.native import Native
from tests.kafka.single_node import single_node
from tests.tiered_topics import archive_settings
from tests.waiting import wait_until

pytestmark = pytest.mark.full
TIERED = {"remote.storage.enable": "true", "local.retention.ms": "0"}


def test_consumers_pass_the_gaps_in_plain_sealed_and_archived_segments(tmp_path):
    (tmp_path / "node").mkdir()
    with (
        single_node(tmp_path / "node", **archive_settings(tmp_path / "archive")) as node,
        closing(Native(node.address, node.kafka_bootstrap)) as native,
    ):
        clients = [kind(node.kafka_bootstrap, tmp_path) for kind in (Confluent, KafkaPython, Aio)]
        topics = _, sealed, archived = [native.topic(1, {"seal.enable": "false"}) for _ in range(3)]
        for topic in topics:
            write_varied_log(node.address, topic)
            records = [
                Record(None, value) for value in (b"line 3", b"a", b"line 3", b"b", b"line 3")
            ]
            clients[0].produce(topic, records, {"compression.type": "lz4"})
        seal_topic(node.address, sealed)
        seal_topic(node.address, archived)
        native.admin.alter_configs({archived: TIERED})

        def is_evicted():
            usage = native.admin.describe_topic_usage([archived], include_partitions=True)
            return usage.topics[0].partitions[0].local_start_offset == native.end(archived)

        wait_until(is_evicted, pause_s=0.05)
        kept = {
            topic: [record for record in native.consume(topic) if b"line 3" not in record.value]
            for topic in topics
        }
        erase = "erase", ",".join(topics), '"line 3"', "--yes", "--wait", "50s", "-b", node.address
        subprocess.run([sys.executable, "-m", "millstream_server.cli", *erase], check=True)
        for topic, records in kept.items():
            assert native.consume(topic) == records
            for client in clients:
                assert client.consume(topic, len(records), "read_committed") == records
            assert clients[0].offset_at(topic, 3000) == 4
