"""Creates, measures and purges the topics of an application."""

from collections.abc import Mapping
from contextlib import suppress

from millstream._admin.sync_admin import Admin
from millstream._admin.types import NewTopic, OffsetSpec
from millstream._client.offsets import TopicPartition
from millstream._errors import (
    InvalidConfigError,
    TopicAlreadyExistsError,
    UnknownGroupError,
    UnknownTopicError,
    UnsupportedError,
)
from millstream.celery._settings import BrokerSettings


class Topics:
    """These calls are rare, so each one connects an admin client of its own."""

    def __init__(self, settings: BrokerSettings) -> None:
        self.settings = settings
        self._existing: set[str] = set()

    def ensure(self, topic: str, configs: Mapping[str, str] | None = None) -> None:
        """Create a topic unless it exists.

        A shared topic has ``configs`` and one partition, which keeps its messages in order. A
        queue's topic has the cluster's defaults, but retention keeps its unfinished tasks.
        """
        if topic in self._existing:
            return
        timeout = {"default.api.timeout.ms": self.settings.producer["delivery.timeout.ms"]}
        with Admin({**timeout, **self.settings.client}) as admin:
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
        try:
            admin.create_topics([NewTopic(topic, 0, configs=retained)])
        except (InvalidConfigError, UnsupportedError):  # The cluster is too old for the setting.
            admin.create_topics([NewTopic(topic, 0, configs=common)])

    def forget(self) -> None:
        """Look for each topic again at its next use, because one has been deleted."""
        self._existing.clear()

    def count_waiting(self, topic: str) -> int:
        """Return the number of tasks that no worker holds. Raises UnknownTopicError."""
        with Admin(self.settings.client) as admin:
            return self._count_waiting(admin, topic)

    def purge(self, topic: str) -> int:
        """Discard the tasks of a topic that no worker holds, and return their number."""
        with Admin(self.settings.client) as admin:
            try:
                return admin.purge_queue(self.settings.namespace, [topic])
            except UnknownTopicError:
                return 0

    def _count_waiting(self, admin: Admin, topic: str) -> int:
        partitions = _partitions(admin, topic)
        waiting: dict[TopicPartition, int] = {}
        with suppress(UnknownGroupError):
            for state in admin.describe_queue(self.settings.namespace).partitions:
                if state.topic == topic:
                    waiting[TopicPartition(topic, state.partition)] = (
                        state.depth - state.in_progress
                    )
        unread = [partition for partition in partitions if partition not in waiting]
        if unread:
            starts = admin.list_offsets(dict.fromkeys(unread, OffsetSpec.earliest()))
            ends = admin.list_offsets(dict.fromkeys(unread, OffsetSpec.latest()))
            for partition in unread:
                waiting[partition] = (ends[partition].offset or 0) - (starts[partition].offset or 0)
        return sum(waiting.values())


def _partitions(admin: Admin, topic: str) -> list[TopicPartition]:
    [info] = admin.describe_topics([topic])
    return [TopicPartition(topic, partition.partition) for partition in info.partitions]
