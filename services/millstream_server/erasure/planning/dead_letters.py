"""Finds the dead-letter topics that may have copies of the records to erase. No I/O.

For example, a queue sends the failed records of ``jobs`` to ``retries``, and another queue sends
those of ``retries`` to ``parked``. An erasure from ``jobs`` then concerns both topics. The
dead-letter topic of a consumer group has the default name, or names its sources in a setting.
"""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence, Set
from typing import NamedTuple

from millstream.record.dead_letters import declared_sources, default_dead_letter_topic
from millstream.record.queue_headers import HIDDEN_TOPIC
from millstream.v1.queue_service_pb2 import ListQueuesResponse, Queue
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.runtime.rpc.access import TOPIC, Access, Operation
from millstream_server.runtime.text.code_spans import as_code

_HIDDEN = "a topic that you may not describe"


class DeadLetterTopics(NamedTuple):
    """The dead-letter topics that an erasure has not selected."""

    #: The names, in which ``HIDDEN_TOPIC`` replaces those that the caller may not describe.
    names: Sequence[str]
    #: Why further topics may be missing.
    problems: Sequence[str]

    def warnings(self) -> list[str]:
        """Return the warnings for a plan that omits these topics."""
        warnings = [
            f"topic {as_code(name)} is not selected, but may have copies of the records as dead "
            "letters; add --dead-letters to erase from it too"
            for name in self.names
            if name != HIDDEN_TOPIC
        ]
        if HIDDEN_TOPIC in self.names:
            warnings.append(
                f"records may have been copied as dead letters to {_HIDDEN}; ask an "
                "administrator to repeat the erasure with --dead-letters"
            )
        if self.problems:
            warnings.append(f"{self._incompleteness()}; erase again later with --dead-letters")
        return warnings

    def check_erasable(self, access: Access) -> None:
        """Raise ServiceError unless the caller can erase from all dead-letter topics."""
        if self.problems:
            raise ServiceError(Reason.UNAVAILABLE, f"{self._incompleteness()}; nothing was erased")
        for name in self.names:
            needed = (Operation.READ, Operation.DELETE)
            if name == HIDDEN_TOPIC or not all(access.permits(TOPIC, name, one) for one in needed):
                topic = _HIDDEN if name == HIDDEN_TOPIC else f"topic {name}"
                raise ServiceError(
                    Reason.PERMISSION_DENIED,
                    f"erasing the dead letters needs the permissions to read and delete {topic}; "
                    "nothing was erased",
                )

    def _incompleteness(self) -> str:
        return f"not all dead-letter topics are known: {', and '.join(self.problems)}"


def find_dead_letter_topics(
    selected: Set[str],
    known: Set[str],
    listing: ListQueuesResponse,
    configs: Mapping[str, Mapping[str, str]],
    access: Access,
) -> DeadLetterTopics:
    """Follow the dead letters of the selected topics through all queues and groups. ``known`` has
    the names of all topics that can be scanned, including deleted ones. ``configs`` has the
    settings of the existing topics."""
    destinations = _destinations_by_source(listing.queues, known)
    for name, own in configs.items():
        for source in declared_sources(own):
            destinations[source].add(name)
    reached = set(selected)
    pending = list(selected)
    while pending:
        found = destinations[pending.pop()] - reached
        reached |= found
        pending += found
    names = {
        name if access.permits(TOPIC, name, Operation.DESCRIBE) else HIDDEN_TOPIC
        for name in (reached & known) - selected
    }
    return DeadLetterTopics(sorted(names), listing.problems)


def _destinations_by_source(queues: Iterable[Queue], known: Set[str]) -> defaultdict[str, set[str]]:
    """A queue remembers its former dead-letter topics, but not whose records they received. Each
    therefore counts for all of the queue's topics, unless it is another topic's default."""
    # The default name also finds the dead letters of a consumer group, and of a deleted queue.
    destinations = defaultdict(set, {name: {default_dead_letter_topic(name)} for name in known})
    for queue in queues:
        defaults = {default_dead_letter_topic(source) for source in queue.dead_letter_topics}
        used = {backlog.topic for backlog in queue.dead_letter_backlogs} - defaults
        for source, current in queue.dead_letter_topics.items():
            destinations[source] |= {current, *used}
    return destinations
