"""Metrics of a coordinator's queues. They come from periodic samples, because the depth and the age
of a queue have to be requested from the leaders of its partitions."""

from collections.abc import Callable, Iterable, Sequence
from itertools import groupby
from operator import attrgetter

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from millstream.v1 import queue_service_pb2 as pb
from millstream_server.queues.coordinator.descriptions import QueueDescriptions

_PREFIX = "millstream_queue_"
# No client waits for a sample.
_WAIT_S = 4.0

_Partitions = Sequence[pb.QueuePartition]


class QueueMetrics(Collector):
    """Reports the queues of this node. No series has a partition label."""

    def __init__(self, descriptions: QueueDescriptions, level: str) -> None:
        """``level`` is the setting metrics.level."""
        self._descriptions = descriptions
        self._labels = ["group"] if level == "cluster" else ["group", "topic"]
        self._queues: Sequence[pb.Queue] = ()

    async def sample(self) -> None:
        """Describe the queues again. This also notices records that retention has deleted."""
        self._queues = (await self._descriptions.list_own(_WAIT_S)).queues

    def describe(self) -> Iterable[Metric]:
        """Empty, so that registering does not collect before the node runs."""
        return ()

    def collect(self) -> Iterable[Metric]:
        """The values of the last sample."""
        members = GaugeMetricFamily(_PREFIX + "members", "Workers of a queue.", labels=["group"])
        waiting = GaugeMetricFamily(
            _PREFIX + "dead_letters_waiting",
            "Dead letters of a queue that were neither sent again nor deleted.",
            labels=["group"],
        )
        for queue in self._queues:
            members.add_metric([queue.group_id], queue.member_count)
            waiting.add_metric(
                [queue.group_id], sum(backlog.waiting for backlog in queue.dead_letter_backlogs)
            )
        yield from (members, waiting)
        if "topic" in self._labels:
            yield self._dead_letter_topics()
        for kind, name, text, measure in _FIGURES:
            family = kind(_PREFIX + name, text, labels=self._labels)
            for labels, partitions in self._series():
                if (value := measure(partitions)) is not None:
                    family.add_metric(labels, value)
            yield family

    def _dead_letter_topics(self) -> Metric:
        family = GaugeMetricFamily(
            _PREFIX + "dead_letter_topic_waiting_records",
            "Waiting dead letters of a queue in each of its dead-letter topics. Absent with "
            "metrics.level=cluster.",
            labels=self._labels,
        )
        for queue in self._queues:
            for backlog in queue.dead_letter_backlogs:
                family.add_metric([queue.group_id, backlog.topic], backlog.waiting)
        return family

    def _series(self) -> Iterable[tuple[list[str], _Partitions]]:
        for queue in self._queues:
            if "topic" in self._labels:
                for topic, partitions in groupby(queue.partitions, attrgetter("topic")):
                    yield [queue.group_id, topic], list(partitions)
            else:
                yield [queue.group_id], queue.partitions


def _total(field: str) -> Callable[[_Partitions], float]:
    return lambda partitions: sum(getattr(partition, field) for partition in partitions)


def _is_complete(partitions: _Partitions) -> bool:
    return all(partition.HasField("end_offset") for partition in partitions)


def _depth(partitions: _Partitions) -> float | None:
    return _total("depth")(partitions) if _is_complete(partitions) else None


def _oldest_age_s(partitions: _Partitions) -> float | None:
    age_ms = max((partition.oldest_age_ms for partition in partitions), default=0)
    return age_ms / 1000 if _is_complete(partitions) else None


_FIGURES: Sequence[
    tuple[
        type[GaugeMetricFamily | CounterMetricFamily],
        str,
        str,
        Callable[[_Partitions], float | None],
    ]
] = (
    (
        GaugeMetricFamily,
        "depth_records",
        "Unfinished records of a queue, including delayed records and those in progress. Absent "
        "while a leader does not respond.",
        _depth,
    ),
    (
        GaugeMetricFamily,
        "oldest_record_age_seconds",
        "Time since the oldest unfinished record was appended, or 0. Absent while a leader does "
        "not respond.",
        _oldest_age_s,
    ),
    (
        GaugeMetricFamily,
        "in_progress_records",
        "Records that are locked for a worker.",
        _total("in_progress"),
    ),
    (
        GaugeMetricFamily,
        "delayed_records",
        "Records that are known to wait for a delay or for their next attempt.",
        _total("delayed"),
    ),
    (CounterMetricFamily, "accepted_records", "Records that workers accepted.", _total("accepted")),
    (
        CounterMetricFamily,
        "dead_letters",
        "Records that were written to a dead-letter topic.",
        _total("dead_letters"),
    ),
    (
        CounterMetricFamily,
        "discarded_records",
        "Failed records that were discarded, because the queue has no dead-letter topic.",
        _total("discarded"),
    ),
    (
        CounterMetricFamily,
        "expired_records",
        "Unfinished records that were deleted from their topic, usually by retention.",
        _total("expired"),
    ),
)
