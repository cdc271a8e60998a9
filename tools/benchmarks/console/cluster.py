"""Starts a node that serves the console, and fills it with topics, log lines and groups."""

import asyncio
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from millstream import AsyncAdmin, NewTopic, Producer, TopicPartition
from tests.cluster.embedded_node import EmbeddedNode
from tools.benchmarks.search.lines import Lines
from tools.figures import progress

_TOPIC_PARTITIONS = 10
_PARTITION_LINES = 100
# The lines stay within the console's default range of one hour for the whole run.
_SPAN_MS = 50 * 60_000
# The lines are written in this many steps, so that each partition has several batches.
_STEPS = 5
_CALLS_AT_ONCE = 20
_TIMEOUT_MS = 300_000


@contextmanager
def filled_node(partitions: int, groups: int) -> Iterator[str]:
    """Yield the address of a node. Raises RuntimeError if it cannot be started or filled."""
    progress(f"creating {partitions:,} partitions and {groups:,} groups")
    places = [
        TopicPartition(f"logs.app-{index // _TOPIC_PARTITIONS}", index % _TOPIC_PARTITIONS)
        for index in range(partitions)
    ]
    topics: dict[str, list[TopicPartition]] = {}
    for place in places:
        topics.setdefault(place.topic, []).append(place)
    with tempfile.TemporaryDirectory(prefix="millstream-bench-") as folder:
        node = EmbeddedNode(Path(folder), console_enable=True)
        try:
            node.start()
            asyncio.run(_create_topics(node.address, topics))
            _write_lines(node.address, places)
            asyncio.run(_commit_offsets(node.address, list(topics.values()), groups))
            yield node.address
        finally:
            node.stop()


async def _create_topics(address: str, topics: dict[str, list[TopicPartition]]) -> None:
    wanted = [NewTopic(name, partitions=len(places)) for name, places in topics.items()]
    async with AsyncAdmin(bootstrap_servers=address) as admin:
        for start in range(0, len(wanted), _CALLS_AT_ONCE):
            await admin.create_topics(wanted[start : start + _CALLS_AT_ONCE])


def _write_lines(address: str, places: list[TopicPartition]) -> None:
    """Write to the partitions in turn, so that each of the newest lines is in another partition.
    This is the most expensive layout for a newest-first search."""
    count = _PARTITION_LINES * len(places)
    lines = Lines(count, _SPAN_MS)
    with Producer(
        bootstrap_servers=address, linger_ms=10_000, delivery_timeout_ms=_TIMEOUT_MS
    ) as producer:
        for index, (timestamp_ms, value) in enumerate(lines):
            topic, partition = places[index % len(places)]
            producer.send(topic, value, partition=partition, timestamp_ms=timestamp_ms)
            if (index + 1) % (count // _STEPS) == 0 and (failed := producer.flush().failed):
                raise RuntimeError(f"{failed} log lines could not be written")


async def _commit_offsets(address: str, topics: list[list[TopicPartition]], groups: int) -> None:
    """Give each group an offset in every partition of one topic."""
    async with AsyncAdmin(bootstrap_servers=address) as admin:
        for start in range(0, groups, _CALLS_AT_ONCE):
            await asyncio.gather(
                *(
                    admin.alter_group_offsets(
                        f"readers-{index}",
                        dict.fromkeys(topics[index % len(topics)], index % _PARTITION_LINES),
                    )
                    for index in range(start, min(groups, start + _CALLS_AT_ONCE))
                )
            )
