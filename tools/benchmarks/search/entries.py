"""Log lines with the labels of their pods, and the requests into which agents collect them."""

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from typing import NamedTuple

NS_PER_MS = 1_000_000
NS_PER_S = 1_000_000_000
NODES = 6

# This node's agent is cut off for a part of the time, and then catches up.
_CUT_OFF_NODE = "node-2"
_OUTAGE_START_PERCENT = 60
_OUTAGE_END_PERCENT = 63


class Pod(NamedTuple):
    """The source of a stream of lines."""

    name: str
    service: str
    namespace: str
    node: str

    def loki_labels(self) -> dict[str, str]:
        """Return the labels that a Loki agent in Kubernetes adds."""
        return {
            "cluster": "prod-eu",
            "namespace": self.namespace,
            "app": self.service,
            "container": self.service,
            "job": f"{self.namespace}/{self.service}",
            "pod": self.name,
            "node_name": self.node,
            "stream": "stdout",
        }


class Entry(NamedTuple):
    """A log line. A stack trace may be a part of its text."""

    time_ns: int
    pod: Pod
    text: str


def agent_batches(
    entries: Iterable[Entry], period_ns: range, line_count: int, topic_of: Callable[[Pod], str]
) -> Iterator[list[Entry]]:
    """Yield the entries of each request. Every node has an agent, which sends a request when it has
    ``line_count`` lines for a topic. ``period_ns`` is the time that the entries span."""
    percent_ns = len(period_ns) // 100
    outage_ns = range(
        period_ns.start + _OUTAGE_START_PERCENT * percent_ns,
        period_ns.start + _OUTAGE_END_PERCENT * percent_ns,
    )
    filling: defaultdict[tuple[str, str], list[Entry]] = defaultdict(list)
    delayed: list[list[Entry]] = []
    for entry in entries:
        key = entry.pod.node, topic_of(entry.pod)
        filling[key].append(entry)
        if len(filling[key]) < line_count:
            continue
        batch = filling.pop(key)
        if entry.time_ns not in outage_ns:
            yield from delayed
            delayed.clear()
            yield batch
        elif entry.pod.node == _CUT_OFF_NODE:
            delayed.append(batch)
        else:
            yield batch
    yield from delayed
    yield from filling.values()
