"""The consumers of released SDKs follow a reset of their partition, which they do not know."""

import subprocess

import pytest

from millstream import Admin, NewTopic, Producer, TopicPartition
from millstream.testing import Cluster
from tests.cluster.released import python, unpack_release
from tests.releases import LAST_VERSION, RELEASES
from tests.suites import cases

# It reads three records, waits for a line, and then prints the offsets of the next two.
_PROGRAM = """
import sys
from millstream import Consumer
config = {"bootstrap.servers": sys.argv[1], "group.id": "g", "auto.offset.reset": "earliest"}
consumer = Consumer.from_config(config)
consumer.subscribe(["orders"])
records = iter(consumer)
print([next(records).offset for _ in range(3)], flush=True)
input()
print([next(records).offset for _ in range(2)], flush=True)
consumer.close()
"""


@pytest.mark.parametrize("version", cases(RELEASES, default=[LAST_VERSION]))
def test_a_released_consumer_continues_at_the_new_offset(version, tmp_path):
    source = unpack_release(tmp_path, RELEASES[version])
    partition = TopicPartition("orders", 0)
    with Cluster() as cluster, Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        admin.create_topics([NewTopic("orders", 1)])
        with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
            for _ in range(3):
                producer.send("orders", b"order")
        command = [*python(source), "-c", _PROGRAM, cluster.bootstrap_servers]
        pipe = subprocess.PIPE
        with subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True) as program:
            try:
                assert program.stdout.readline() == "[0, 1, 2]\n"
                assert admin.reset_partition("g", partition, 1).fenced_members
                assert program.communicate("\n")[0] == "[1, 2]\n"
            finally:
                program.kill()
