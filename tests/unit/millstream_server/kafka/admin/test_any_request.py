"""Whatever a well-formed admin request says, it is answered, and never as a fault of the node."""

from random import Random

import pytest

from tests.fakes.kafka_admin import request_type
from tests.fakes.kafka_messages import MODULES, RandomMessages

APIS = (
    "alter_configs",
    "alter_partition_reassignments",
    "create_partitions",
    "create_topics",
    "delete_records",
    "delete_topics",
    "describe_cluster",
    "describe_configs",
    "describe_log_dirs",
    "elect_leaders",
    "incremental_alter_configs",
    "init_producer_id",
    "list_partition_reassignments",
    "metadata",
)
WORDS = ("", "2", "logs", "logs", "größe", "cleanup.policy", "compact", "flush.ms", "long" * 100)


@pytest.mark.parametrize("api", APIS)
def test_every_version_is_answered(admin, api):
    topic_id = admin.topic("logs", create=True).topic_id.bytes
    messages = RandomMessages(Random(api), WORDS, (bytes(16), bytes(range(16)), topic_id))
    for version in MODULES[api].API.readers:
        for _ in range(10):
            request, _ = messages.make(request_type(api, version))
            assert "unknown_server_error" not in repr(admin.call(request)), request
