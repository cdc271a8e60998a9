"""Creates, measures and purges the topics of an application."""

from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial

from millstream._admin.sync_admin import Admin
from millstream._admin.types import NewTopic, OffsetSpec
from millstream._client.offsets import TopicPartition
from millstream._errors import (
    TopicAlreadyExistsError,
    UnknownGroupError,
    UnknownTopicError,
)
from millstream.celery._deadlines import Deadline, SharedCalls
from millstream.celery._settings import BrokerSettings


class Topics:
    """These calls are rare, so each one connects an admin client of its own."""

    def __init__(self, settings: BrokerSettings) -> None:
        self.settings = settings
        self._existing: set[str] = set()
        self._calls = SharedCalls()

    def ensure(
        self, topic: str, configs: Mapping[str, str] | None = None, deadline: Deadline | None = None
    ) -> None:
        """Create a topic unless it exists.

        A shared topic has ``configs`` and one partition, which keeps its messages in order. A
        queue's topic has the cluster's defaults, but retention keeps its unfinished tasks.
        """
        if topic not in self._existing:
            deadline = deadline or Deadline.after_timeout(self.settings.timeout_s)
            self._calls.run(topic, partial(self._find_or_create, topic, configs), deadline)

    def _find_or_create(self, topic: str, configs: Mapping[str, str] | None) -> None:
        with Admin(self.settings.timed_client) as admin:
            try:
                # Look first, because a client may be allowed to use a topic but not to create it.
                admin.describe_topics([topic])
            except UnknownTopicError:
                with suppress(TopicAlreadyExistsError):
                    self._create(admin, topic, configs)
                admin.wait_for_topics([topic])
        self._existing.add(topic)

    def _create(self, admin: Admin, topic: str, configs: Mapping[str, str] | None) -> None:
        common = self.settings.topic
        if configs:
            admin.create_topics([NewTopic(topic, 1, configs={**common, **configs})])
            return
        retained = {**common, "retention.queues": self.settings.namespace}
        admin.create_topics([NewTopic(topic, 0, configs=retained)])

    def forget(self) -> None:
        """Look for each topic again at its next use, because one has been deleted."""
        self._existing.clear()

    def raise_limits(self, topics: tuple[str, ...], deadline: Deadline) -> None:
        """Give existing topics at least the max.message.bytes of new ones."""
        self._calls.run(topics, partial(self._raise_limits, topics), deadline)

    def _raise_limits(self, topics: Iterable[str]) -> None:
        name = "max.message.bytes"
        limit = self.settings.topic[name]
        with Admin(self.settings.timed_client) as admin:
            for topic in topics:
                with suppress(UnknownTopicError):
                    if int(admin.describe_configs([topic])[topic][name].value) < int(limit):
                        admin.alter_configs({topic: {name: limit}})

    def count_waiting(self, topics: Sequence[str]) -> int:
        """Return the number of tasks that no worker holds. See ``count_tasks``."""
        with Admin(self.settings.timed_client) as admin:
            return count_tasks(admin, self.settings.namespace, topics, with_delayed=True)

    def purge(self, topics: Iterable[str]) -> int:
        """Discard the tasks that no worker holds, and return their number."""
        count = 0
        with Admin(self.settings.timed_client) as admin:
            for topic in topics:
                with suppress(UnknownTopicError):
                    count += admin.purge_queue(self.settings.namespace, [topic])
        return count


def count_tasks(admin: Admin, group: str, topics: Sequence[str], *, with_delayed: bool) -> int:
    """Count the tasks that no worker holds. Raises UnknownTopicError if no topic exists."""
    partitions = [partition for topic in topics for partition in _partitions(admin, topic)]
    if not partitions:
        raise UnknownTopicError(f"topic {topics[0]!r} does not exist")
    waiting: dict[TopicPartition, int] = {}
    with suppress(UnknownGroupError):
        for state in admin.describe_queue(group).partitions:
            if state.topic in topics:
                count = state.depth - state.in_progress - (0 if with_delayed else state.delayed)
                waiting[TopicPartition(state.topic, state.partition)] = count
    unread = [partition for partition in partitions if partition not in waiting]
    if unread:
        starts = admin.list_offsets(dict.fromkeys(unread, OffsetSpec.earliest()))
        ends = admin.list_offsets(dict.fromkeys(unread, OffsetSpec.latest()))
        for partition in unread:
            waiting[partition] = (ends[partition].offset or 0) - (starts[partition].offset or 0)
    return sum(waiting.values())


def _partitions(admin: Admin, topic: str) -> list[TopicPartition]:
    try:
        [info] = admin.describe_topics([topic])
    except UnknownTopicError:
        return []
    return [TopicPartition(topic, partition.partition) for partition in info.partitions]
