"""Rebalance events that the application receives in its next poll. This module does no I/O."""

from collections import deque
from collections.abc import Container, Iterable

from millstream._client.offsets import TopicPartition
from millstream._consumer.subscription import RebalanceEvent, RebalanceKind


class RebalanceEvents:
    """The queue of events, and the partitions that the application knows it has."""

    def __init__(self) -> None:
        self._events: deque[RebalanceEvent] = deque()
        # The event that the application is handling. It is delivered again after an interruption.
        self._current: RebalanceEvent | None = None
        # Partitions that the application knows it has.
        self._reported: set[TopicPartition] = set()

    def __bool__(self) -> bool:
        """True if there are events."""
        return bool(self._events or self._current)

    def assigned(self, names: Iterable[TopicPartition]) -> None:
        """Record that these partitions were assigned to the consumer."""
        self._events.append(RebalanceEvent(RebalanceKind.ASSIGNED, list(names)))

    def revoked(self, names: list[TopicPartition]) -> list[TopicPartition]:
        """Record that these partitions are being revoked.

        Returns the partitions that the application does not know about. They can be released
        immediately.
        """
        unreported = self._drop_assigned(names)
        reported = [name for name in names if name not in unreported]
        if reported:
            self._events.append(RebalanceEvent(RebalanceKind.REVOKED, reported))
        return unreported

    def lost(self, names: list[TopicPartition]) -> None:
        """Record that the consumer has lost these partitions."""
        self._drop_assigned(names)
        for event in (*self._events, *([self._current] if self._current else ())):
            if event.change is RebalanceKind.REVOKED:
                event.partitions = [name for name in event.partitions if name not in names]
        self._events = deque(event for event in self._events if event.partitions)
        reported = [name for name in names if name in self._reported]
        self._reported.difference_update(reported)
        if reported:
            self._events.append(RebalanceEvent(RebalanceKind.LOST, reported))

    def unreported_losses(self) -> list[TopicPartition]:
        """Lost partitions that the application believes it still has."""
        lost = [event.partitions for event in self._events if event.change is RebalanceKind.LOST]
        return [name for names in lost for name in names]

    def forget(self, name: TopicPartition) -> None:
        """Forget a partition that the consumer no longer reads."""
        self._reported.discard(name)

    def next(self) -> RebalanceEvent | None:
        """Return the next event, or None. It stays the same until it is handled."""
        if self._current is not None and not self._current.partitions:
            self._current = None
        if self._current is None and self._events:
            self._current = event = self._events.popleft()
            if event.change is RebalanceKind.ASSIGNED:
                self._reported.update(event.partitions)
        return self._current

    def handled(self) -> None:
        """Record that the application has handled the event."""
        self._current = None

    def revoke_all(self) -> RebalanceEvent | None:
        """Replace all events with one that revokes every partition, when the subscription ends."""
        reported = sorted(self._reported)
        self.clear()
        return RebalanceEvent(RebalanceKind.REVOKED, reported) if reported else None

    def clear(self) -> None:
        """Forget all events and partitions."""
        self._events.clear()
        self._current = None
        self._reported.clear()

    def _drop_assigned(self, names: Container[TopicPartition]) -> list[TopicPartition]:
        """Remove partitions from the pending ASSIGNED events, and return the removed ones."""
        taken = []
        for event in self._events:
            if event.change is RebalanceKind.ASSIGNED:
                taken += [name for name in event.partitions if name in names]
                event.partitions = [name for name in event.partitions if name not in names]
        self._events = deque(event for event in self._events if event.partitions)
        return taken
