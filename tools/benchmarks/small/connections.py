"""Measures how many requests with one record a single broker serves from many connections."""

import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import confluent_kafka
from confluent_kafka.admin import AdminClient, NewTopic

from millstream_server.local_cluster import LocalCluster
from tests.cluster.process_status import cpu_seconds
from tests.cluster.request_cost.versions import (
    PARTITIONS,
    BenchmarkError,
    broker_pids,
    create_topic,
    stored_records,
)
from tools.benchmarks.peers.servers.kafka import KafkaServers
from tools.benchmarks.small.comparison import KAFKA, Comparison
from tools.benchmarks.small.raw_senders import GrpcSender, KafkaSender, Sender, send_for
from tools.figures import progress

_CONNECTIONS = 200
_WARM_S = 1
# The JVM warms up for this many times the duration of a run.
_JVM_WARM_RUNS = 15
_TIMEOUT_S = 60
_PROTOCOLS = {"kafka": "Kafka's protocol", "grpc": "gRPC"}
TITLES = {
    f"{protocol}_{row}": title
    for protocol, name in _PROTOCOLS.items()
    for row, title in {
        "per_s": f"{_CONNECTIONS} connections to one broker, {name}, requests/s",
        "cpu_us": "the same, CPU of the broker per request, µs",
        "load_cpu_us": "the same, CPU of the load generator per request, µs",
    }.items()
}


@dataclass(frozen=True)
class _Target:
    """A broker, and a topic that only this measurement writes to."""

    name: str
    pid: int
    # Opens a connection that sends to the given partition.
    connect: Callable[[int], Sender]
    # Returns the sum of the topic's log end offsets.
    stored: Callable[[], int]
    warm_s: int = _WARM_S


class _OneKafkaBroker(KafkaServers):
    nodes = 1


def measure(comparison: Comparison) -> None:
    """Measure both protocols, and a Kafka broker if the comparison includes one."""
    with ExitStack() as stack:
        targets: dict[str, list[_Target]] = {protocol: [] for protocol in _PROTOCOLS}
        for version in comparison.versions:
            cluster = stack.enter_context(version.cluster(1))
            targets["grpc"].append(_millstream(version.name, cluster, "grpc"))
            if version.has_kafka_port:
                targets["kafka"].append(_millstream(version.name, cluster, "kafka"))
            else:
                comparison.notes.append(f"{version.name} has no Kafka port: set a later BASELINE.")
        _alternate(comparison, "grpc", targets["grpc"])
        if comparison.kafka:
            kafka = _kafka(comparison.kafka, _JVM_WARM_RUNS * comparison.seconds)
            targets["kafka"].append(stack.enter_context(kafka))
        _alternate(comparison, "kafka", targets["kafka"])


def _alternate(comparison: Comparison, protocol: str, targets: list[_Target]) -> None:
    with ExitStack() as stack:
        sides, acknowledged = [], {}
        for target in targets:
            senders = [target.connect(number % PARTITIONS) for number in range(_CONNECTIONS)]
            for sender in senders:
                stack.enter_context(sender.socket)
            progress(f"warming up {target.name} for {target.warm_s} s")
            acknowledged[target] = send_for(senders, target.warm_s)
            sides.append((target, senders))
        for target, senders in comparison.alternating(sides):
            broker_s, own_s = cpu_seconds(target.pid), time.process_time()
            begin_s = time.perf_counter()
            requests = send_for(senders, comparison.seconds)
            figures = {
                f"{protocol}_per_s": requests / (time.perf_counter() - begin_s),
                f"{protocol}_cpu_us": (cpu_seconds(target.pid) - broker_s) / requests * 1e6,
                f"{protocol}_load_cpu_us": (time.process_time() - own_s) / requests * 1e6,
            }
            comparison.add(target.name, figures)
            acknowledged[target] += requests
    for target, requests in acknowledged.items():
        if (stored := target.stored()) != requests:
            raise BenchmarkError(f"{target.name} acknowledged {requests} records, but has {stored}")


def _millstream(name: str, cluster: LocalCluster, protocol: str) -> _Target:
    topic = protocol
    topic_id = create_topic(cluster, topic)
    stored = partial(stored_records, cluster, topic)
    (pid,) = broker_pids(cluster)
    if protocol == "grpc":
        return _Target(name, pid, partial(GrpcSender, cluster.bootstrap_servers, topic_id), stored)
    return _Target(name, pid, partial(KafkaSender, cluster.kafka_bootstrap, topic), stored)


@contextmanager
def _kafka(programs: Path, warm_s: int) -> Iterator[_Target]:
    topic = "kafka"
    with tempfile.TemporaryDirectory(prefix="millstream-bench-kafka-") as folder:
        servers = _OneKafkaBroker(programs, Path(folder))
        try:
            progress("starting Kafka")
            servers.start()
            address = servers.connection["bootstrap"]
            admin = AdminClient({"bootstrap.servers": address})
            admin.create_topics([NewTopic(topic, PARTITIONS, 1)])[topic].result(_TIMEOUT_S)
            del admin
            stored = partial(_stored_in_kafka, address, topic)
            stored()  # This waits until the broker leads the partitions.
            (pid,) = servers.sessions().values()
            yield _Target(KAFKA, pid, partial(KafkaSender, address, topic), stored, warm_s)
        finally:
            servers.stop()


def _stored_in_kafka(address: str, topic: str) -> int:
    deadline = time.monotonic() + _TIMEOUT_S
    partitions = [confluent_kafka.TopicPartition(topic, number) for number in range(PARTITIONS)]
    with confluent_kafka.Consumer({"bootstrap.servers": address, "group.id": "bench"}) as consumer:
        while True:
            try:
                return sum(consumer.get_watermark_offsets(one, _TIMEOUT_S)[1] for one in partitions)
            except confluent_kafka.KafkaException as error:
                if time.monotonic() > deadline:
                    raise BenchmarkError(f"Kafka did not return its offsets: {error}") from None
                time.sleep(0.1)
