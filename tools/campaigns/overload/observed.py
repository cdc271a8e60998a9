"""Runs the nodes under load and two group members, and collects their metrics, logs and records."""

import re
import threading
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

import confluent_kafka

from millstream import Admin, Consumer, NewTopic, Producer, TopicPartition
from millstream_server.local_cluster import ReservedPorts
from tests.cluster.embedded_node import EmbeddedNode
from tests.cluster.process_status import rss_megabytes
from tests.cluster.scraping import samples
from tests.waiting import wait_until
from tools.campaigns.overload.sender import READ_TOPIC, TOPIC, Target, line

_LINE = re.compile(rb"<([^\s<>]+) (\d+)>")
# The shortest session timeout in common use. The default would hide a delay of half a minute.
_SESSION_MS = 6_000
_BACKLOG_S = 600
# A node reads the kernel's count of dropped datagrams once a second.
_KERNEL_DROPS_S = 2
_GROUPS = ("python-member", "kafka-member")
_EVENTS = {
    "millstream_nodes_fenced_total": "fenced",
    "millstream_raft_leader_changes_total": "leader_changes",
    "millstream_leader_elections_total": "leader_changes",
    "millstream_isr_shrinks_total": "isr_shrinks",
    "millstream_consumer_group_rebalances_total": "rebalances",
    "millstream_overloaded_seconds_total": "overloaded_s",
}


class Observed:
    """Every node has all three roles, so Raft and the coordinators share the overloaded loop."""

    def __init__(self, nodes: list[EmbeddedNode], syslog_ports: list[int]) -> None:
        self._nodes = nodes
        self.bootstrap = ",".join(node.address for node in nodes)
        count = len(nodes)
        with Admin(bootstrap_servers=self.bootstrap) as admin:
            admin.create_topics([NewTopic(name, count, count) for name in (TOPIC, READ_TOPIC)])
            admin.wait_for_topics([TOPIC, READ_TOPIC])
            load, read = (admin.describe_topics([name])[0] for name in (TOPIC, READ_TOPIC))
        with Producer(bootstrap_servers=self.bootstrap) as producer:
            for number in range(count):
                producer.send_many(READ_TOPIC, [line("read", 0)] * 10, partition=number)
        read_by_leader = {one.leader_id: one.partition for one in read.partitions}
        self.targets = [
            Target(
                nodes[one.leader_id - 1].address,
                nodes[one.leader_id - 1].kafka_bootstrap,
                syslog_ports[one.leader_id - 1],
                load.topic_id,
                one.partition,
                read.topic_id,
                read_by_leader[one.leader_id],
            )
            for one in load.partitions
        ]

    def megabytes(self) -> float:
        """The resident memory of the largest node."""
        return max(rss_megabytes(node.pid) for node in self._nodes)

    def events(self) -> Counter[str]:
        """Return the event counts so far, summed over all nodes."""
        counts = Counter(dict.fromkeys(_EVENTS.values(), 0))
        for node in self._nodes:
            for sample in samples(node.admin_port):
                if sample.name in _EVENTS:
                    counts[_EVENTS[sample.name]] += sample.value
            counts["errors_logged"] += node.log_path.read_text().count('"level": "error"')
        return counts

    def syslog_total(self, *names: str) -> int:
        """Return the sum of these syslog metrics over all nodes."""
        wanted = {f"millstream_syslog_{name}" for name in names}
        found = (sample for node in self._nodes for sample in samples(node.admin_port))
        return round(sum(sample.value for sample in found if sample.name in wanted))

    def wait_for_backlog(self) -> None:
        """Wait until the nodes have handled the requests that the senders left in the sockets."""
        totals_s = [-1.0]

        def is_idle() -> bool:
            totals_s.append(self.events()["overloaded_s"])
            return totals_s[-1] == totals_s[-2]

        wait_until(is_idle, "the backlog of requests", pause_s=0.5, timeout_s=_BACKLOG_S)

    def wait_for_syslog(self) -> None:
        """Wait until the nodes have stored or dropped everything that syslog senders have sent."""
        wait_until(
            lambda: not self.syslog_total("connections", "buffered_bytes"),
            "the backlog of syslog",
            pause_s=0.5,
            timeout_s=_BACKLOG_S,
        )
        time.sleep(_KERNEL_DROPS_S)

    def audit(self, acknowledged: Counter[str]) -> dict[str, int]:
        """Count lost, duplicated and reordered lines, given each source's number of acknowledged
        lines."""
        seen: dict[str, set[int]] = {source: set() for source in acknowledged}
        newest: dict[str, int] = {}
        duplicated = reordered = 0
        for value in self._stored():
            if (found := _LINE.search(value)) is None:
                continue  # a syslog sender was stopped in the middle of a line
            source, number = found[1].decode(), int(found[2])
            if number in seen.setdefault(source, set()):
                duplicated += 1
            elif number < newest.get(source, 0):
                reordered += 1
            seen[source].add(number)
            newest[source] = max(number, newest.get(source, 0))
        lost = sum(len(set(range(count)) - seen[one]) for one, count in acknowledged.items())
        return {"lost": lost, "duplicated": duplicated, "reordered": reordered}

    def _stored(self) -> Iterator[bytes]:
        partitions = [TopicPartition(TOPIC, target.partition) for target in self.targets]
        with Consumer(bootstrap_servers=self.bootstrap, auto_offset_reset="earliest") as consumer:
            consumer.assign(partitions)
            ends = consumer.end_offsets(partitions)
            while any(consumer.position(one) < ends[one] for one in partitions):
                for records in consumer.getmany(timeout_ms=200, max_records=100_000).values():
                    yield from (record.value for record in records)

    @contextmanager
    def members(self) -> Iterator[None]:
        """A member of the Python SDK and one of librdkafka, each in a group of its own."""
        stop, joined = threading.Event(), [threading.Event(), threading.Event()]

        def poll(consumer, read, has_joined: threading.Event) -> None:
            with closing(consumer):
                consumer.subscribe([READ_TOPIC])
                while not stop.is_set():
                    read(consumer)
                    if consumer.assignment():
                        has_joined.set()

        python = Consumer(
            bootstrap_servers=self.bootstrap,
            group_id=_GROUPS[0],
            auto_offset_reset="latest",
            session_timeout_ms=_SESSION_MS,
        )
        kafka = confluent_kafka.Consumer(
            {
                "bootstrap.servers": self._nodes[0].kafka_bootstrap,
                "group.id": _GROUPS[1],
                "session.timeout.ms": _SESSION_MS,
                "heartbeat.interval.ms": _SESSION_MS // 3,
            }
        )
        with ThreadPoolExecutor() as threads:
            polling = [
                threads.submit(poll, python, lambda one: one.getmany(timeout_ms=200), joined[0]),
                threads.submit(poll, kafka, lambda one: one.poll(0.2), joined[1]),
            ]
            try:
                if not all(one.wait(120) for one in joined):
                    raise RuntimeError("a member did not join its group")
                yield
            finally:
                stop.set()
            for one in polling:
                one.result()


@contextmanager
def observed(folder: Path, count: int) -> Iterator[Observed]:
    """Start ``count`` nodes with default settings."""
    with ExitStack() as stack:
        reserved = stack.enter_context(closing(ReservedPorts()))
        ports = reserved.take_all([0] * count)
        syslog_ports = reserved.take_all([0] * count)
        addresses = [f"127.0.0.1:{port}" for port in ports]
        settings = {
            "cluster_id": "overload",
            "controller_quorum_voters": ",".join(f"{n}@{a}" for n, a in enumerate(addresses, 1)),
            "otlp_logs_topic": TOPIC,
            "syslog_topic": TOPIC,
        }
        nodes = [
            EmbeddedNode(
                folder / f"node-{number}",
                port=port,
                node_id=number,
                syslog_listener=f"127.0.0.1:{syslog_ports[number - 1]}",
                **settings,
            )
            for number, port in enumerate(ports, 1)
        ]
        # Keep the threads alive, because Linux kills a node when the thread that started it exits.
        threads = stack.enter_context(ThreadPoolExecutor())
        for node in nodes:
            stack.callback(node.kill)
        list(threads.map(EmbeddedNode.start, nodes))
        yield Observed(nodes, syslog_ports)
