"""Which calls a node serves first while it is overloaded, and the metrics of that state."""

from collections.abc import Iterator, Mapping
from typing import Any

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from millstream_server.runtime.network.channels import NODE_AGENT
from millstream_server.runtime.rpc.callers import Callers
from millstream_server.runtime.rpc.rows import MethodRow, is_public
from millstream_server.runtime.transport.forwarding import CLIENT
from millstream_server.runtime.transport.server_call import Priority, ServerCall
from millstream_server.runtime.transport.time_budget import TimeBudget


def priority_of(rows: Mapping[str, MethodRow], callers: Callers, call: ServerCall[Any]) -> Priority:
    """Raft, replication and the sessions of nodes never wait for clients.

    A node's call of a public method is urgent, such as a coordinator's write, unless the node
    forwards it for a client.
    """
    from_node = callers.node_id(call) is not None
    if not is_public(call.method):
        return Priority.UNLIMITED if from_node else Priority.ORDINARY
    if call.method in rows and rows[call.method].urgent:
        return Priority.URGENT
    metadata = dict(call.invocation_metadata())
    if metadata.get("user-agent", "").startswith(NODE_AGENT) and from_node:
        return Priority.FORWARDED if CLIENT in metadata else Priority.URGENT
    return Priority.ORDINARY


class OverloadMetrics(Collector):
    """Reports whether clients have to wait for the node's processor time."""

    def __init__(self, budget: TimeBudget) -> None:
        self._budget = budget

    def collect(self) -> Iterator[Metric]:
        """Yield the time of overload and the number of waiting clients."""
        yield CounterMetricFamily(
            "millstream_overloaded_seconds",
            "Time during which clients sent more work than the node could do.",
            self._budget.overloaded_s,
        )
        yield GaugeMetricFamily(
            "millstream_waiting_clients",
            "Client connections with requests that are waiting for the node's CPU.",
            self._budget.waiting_clients,
        )
