"""Reads the brokers' counters of requests, messages between processes, and batch bytes."""

from collections.abc import Iterator
from dataclasses import dataclass

from millstream_server.local_cluster.supervisor import LocalCluster
from tests.cluster.scraping import samples

_MESSAGES = ("grpc_server_msg_received_total", "grpc_server_msg_sent_total")
_METHODS = ("Produce", "Replicate", "Fetch")
_BYTES_IN = "millstream_topic_bytes_in_total"
_BYTES_OUT = "millstream_topic_bytes_out_total"


@dataclass(frozen=True)
class Traffic:
    """The total traffic of all brokers, since they started or since an earlier sample."""

    # Produce requests.
    requests: float = 0
    # Messages in and out of the streams for producing, replicating and fetching.
    messages: float = 0
    # Bytes of the batches that leaders received.
    bytes_in: int = 0

    def since(self, before: "Traffic") -> "Traffic":
        """Return the traffic since an earlier sample."""
        return Traffic(
            self.requests - before.requests,
            self.messages - before.messages,
            self.bytes_in - before.bytes_in,
        )


def traffic_of(cluster: LocalCluster) -> Traffic:
    """Scrape the metrics of every broker. Raises OSError."""
    requests = messages = size = 0.0
    for name, labels, value in _samples(cluster):
        if name == _BYTES_IN:
            size += value
        elif name in _MESSAGES and labels["grpc_method"] in _METHODS:
            messages += value
            if labels["grpc_method"] == "Produce" and name == _MESSAGES[0]:
                requests += value
    return Traffic(requests, messages, int(size))


def bytes_out(cluster: LocalCluster, topic: str) -> float:
    """Return the bytes of a topic's batches that were sent to consumers. Raises OSError."""
    return sum(
        value
        for name, labels, value in _samples(cluster)
        if name == _BYTES_OUT and labels["topic"] == topic
    )


def metric_sum(cluster: LocalCluster, metric: str) -> float:
    """Return the sum of a metric over all brokers. Raises OSError."""
    return sum(value for name, _, value in _samples(cluster) if name == metric)


def _samples(cluster: LocalCluster) -> Iterator[tuple[str, dict[str, str], float]]:
    for node in cluster.plan.with_role("broker"):
        for sample in samples(node.admin_port):
            yield sample.name, sample.labels, sample.value
