"""A topic to which every broker of a mixed cluster forwards pushed lines.

Version 0.4.0 forwards them with `Publish`, and later versions with `Produce`.
"""

import re
import time
from itertools import chain, count, product

from millstream import Admin, Consumer, NewTopic, TopicPartition
from millstream_server.local_cluster import LocalCluster
from tests.cluster.loki_pushes import as_json, push
from tests.cluster.loki_queries import get
from tests.waiting import wait_until

_TOPIC = "logs.forwarded"
_TENANT = {"X-Scope-OrgID": "forwarded"}
_PARTITIONS = 3
# The labels select the partition. These streams cover all three.
_APPS = [f"app-{number}" for number in range(12)]


class PushedTopic:
    """Each of the three brokers leads one partition."""

    def __init__(self, cluster: LocalCluster) -> None:
        self._cluster = cluster
        self._time_ns = int(time.time()) * 10**9 + 123_456
        self._push_numbers = count()
        with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
            admin.create_topics([NewTopic(_TOPIC, partitions=_PARTITIONS)])

    def check(self) -> None:
        """Let every broker write to all three leaders. All must store the same records."""
        with Admin(bootstrap_servers=self._cluster.bootstrap_servers) as admin:

            def has_three_leaders() -> bool:
                admin.elect_leaders()
                [topic] = admin.describe_topics([_TOPIC])
                return len({each.leader_id for each in topic.partitions} - {None}) == _PARTITIONS

            wait_until(has_three_leaders, "three leaders", 0.2)
        stored = [self._stored_by(node.address) for node in self._cluster.plan.with_role("broker")]
        assert {partition for partition, _, _ in stored[0]} == set(range(_PARTITIONS))
        assert len(stored[0]) == len(_APPS)
        assert stored[1:] == stored[:-1]
        self._check_new_stages()

    def _check_new_stages(self) -> None:
        """A query with a stage that 0.4.0 lacks is complete, or its error names the reason."""
        lines = f'{{topic="{_TOPIC}"}} |= "push 0"'
        queries = (
            f'sum(count_over_time({lines} | pattern "<verb> <_>" | verb="push" [1h]))',
            f'sum(rate({lines} | unwrap id | id = ip("::1") or id = 7 [1h])) * 3600 / 7',
            f"sum(rate({lines} | unwrap id {'| id=~`7`' * 33} [1h])) * 3600 / 7",
        )
        for node, query in product(self._cluster.plan.with_role("broker"), queries):
            reply = get(node.address, "query", query=query)
            if reply.status == 200:
                [(_, (_, value))] = reply.result("vector")
                assert round(float(value)) == len(_APPS)
            else:
                assert re.search("is not supported|more than 32 regular", reply.text), reply.text

    def _stored_by(self, address: str) -> list[tuple[int, int, object]]:
        """Push a line of each stream, and return the partition, time and headers of each record."""
        line = f"push {next(self._push_numbers)}"
        body = as_json(*(({"app": app}, [(self._time_ns, line, {"id": "7"})]) for app in _APPS))
        assert push(address, body, _TENANT) == (204, "")
        partitions = [TopicPartition(_TOPIC, number) for number in range(_PARTITIONS)]
        with Consumer(bootstrap_servers=self._cluster.bootstrap_servers) as consumer:
            record_count = sum(consumer.end_offsets(partitions).values())
            consumer.assign(partitions)
            for partition in partitions:
                consumer.seek(partition, 0)
            records = []
            while len(records) < record_count and (batches := consumer.getmany(timeout_ms=30_000)):
                records += chain.from_iterable(batches.values())
        return sorted(
            (record.partition, record.timestamp_ms, tuple(record.headers))
            for record in records
            if record.value == line.encode()
        )
