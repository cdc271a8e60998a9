"""The routes of this package."""

from collections.abc import Sequence
from functools import partial

from millstream_server.broker.app import BrokerApp
from millstream_server.kafka.partitions import without_broker
from millstream_server.kafka.partitions.active_producers import describe_producers
from millstream_server.kafka.partitions.early_answers import EarlyAnswers
from millstream_server.kafka.partitions.fetching import begin_fetch
from millstream_server.kafka.partitions.leaders import Leaders
from millstream_server.kafka.partitions.offsets import OffsetLookups
from millstream_server.kafka.partitions.producing import Producing
from millstream_server.kafka.port.exchange import DirectRoute, by_tasks
from millstream_server.kafka.protocol.messages import describe_producers as producers
from millstream_server.kafka.protocol.messages import (
    fetch,
    list_offsets,
    offset_for_leader_epoch,
    produce,
)
from millstream_server.kafka.protocol.route import Route


def partition_routes(broker: BrokerApp | None) -> Sequence[DirectRoute]:
    """``broker`` is None on a node that does not have that role."""
    if broker is None:
        return without_broker.ROUTES
    leaders = Leaders(broker.replicas)
    lookups = OffsetLookups(leaders)
    return (
        DirectRoute(produce.API, lambda: Producing(broker.appender, leaders).begin),
        DirectRoute(fetch.API, lambda: partial(begin_fetch, leaders, EarlyAnswers())),
        by_tasks(Route(list_offsets.API, lookups.of_times)),
        by_tasks(Route(offset_for_leader_epoch.API, lookups.of_epochs)),
        by_tasks(Route(producers.API, partial(describe_producers, leaders))),
    )
