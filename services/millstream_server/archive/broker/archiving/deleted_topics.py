"""Removes deleted topics from the archive. The only evidence for that is a topic's tombstone."""

import asyncio

import structlog

from millstream.shared.backoff import Backoff
from millstream_metadata.archive import DeletedTopic
from millstream_server.archive.broker.rules.conflicts import foreign_heads
from millstream_server.archive.broker.state.context import ArchiverContext
from millstream_server.archive.garbage import GracePeriods
from millstream_server.archive.manifests.names import HEAD, PartitionFolder, root_of
from millstream_server.cluster.archive_calls import forget_deleted_topics

_log = structlog.get_logger()


class DeletedTopicRemover:
    """Hides a topic from SQL at once, and deletes its objects a grace period after the backup has
    released them. One broker does this, but it is harmless if two brokers do."""

    def __init__(self, context: ArchiverContext) -> None:
        self._context = context
        self._cluster = context.broker.cluster
        self._grace: GracePeriods[bytes] = GracePeriods(context.config.delete_delay_ms)
        self._hidden: set[bytes] = set()
        self._pinned: set[bytes] = set()
        self._retries: dict[bytes, Backoff] = {}

    async def run(self) -> None:
        """Follow the tombstones until the task is cancelled."""
        context = self._context
        while True:
            await asyncio.sleep(context.interval_ms / 1000)
            topics = self._own_tombstones()
            now_ms = context.clock.monotonic_ms()
            self._retries = {
                key: self._retries.get(key) or Backoff(context.interval_ms) for key in topics
            }
            self._hidden.intersection_update(topics)
            self._pinned.intersection_update(topics)
            self._grace.observe(self._hidden, now_ms)
            due = set(self._grace.due(now_ms))
            for topic_id, topic in topics.items():
                hides = topic_id not in self._hidden
                is_allowed = context.presences.copies.allow_deletion(at_once=hides)
                has_work = is_allowed and (hides or topic_id in due)
                if (
                    has_work
                    and context.archive.usable
                    and now_ms >= self._retries[topic_id].retry_at_ms
                ):
                    await self._try_to_remove(topic_id, topic)
            reasons = (retry.reason for retry in self._retries.values())
            context.progress.cleanup_error = next(filter(None, reasons), "")

    def _own_tombstones(self) -> dict[bytes, DeletedTopic]:
        image = self._cluster.image
        is_responsible = self._context.maintainer_id == self._context.broker.node_id
        return dict(sorted(image.archive.deleted_topics.items())) if is_responsible else {}

    async def _try_to_remove(self, topic_id: bytes, topic: DeletedTopic) -> None:
        retry = self._retries[topic_id]
        try:
            await self._remove(topic_id, topic)
        except Exception as error:  # noqa: BLE001 - one topic must not stop the others
            self._context.note_failure(retry, "removing a deleted topic", error, topic=topic.name)
        else:
            retry.reset()

    async def _is_released(self, topic_id: bytes) -> bool:
        """Return True if the backup needs a topic neither now, nor did a grace period ago."""
        if await self._context.pins.has_topic(topic_id):
            self._pinned.add(topic_id)
            return False
        was_pinned = topic_id in self._pinned
        self._pinned.discard(topic_id)
        return not was_pinned

    async def _remove(self, topic_id: bytes, topic: DeletedTopic) -> None:
        context = self._context
        root = root_of(self._cluster.image)
        folders = [PartitionFolder(root, topic.name, topic_id, n) for n in range(len(topic.heads))]
        if topic_id in self._hidden and not await self._is_released(topic_id):
            self._grace.remove([topic_id])
            return
        await context.archive.confirm()
        published: list[str] = []
        for folder, head in zip(folders, topic.heads, strict=True):
            names = await context.names_in(folder.published_path)
            if foreign := foreign_heads(names, head):
                _log.warning(
                    "a deleted topic stays in the archive, because a copy of this cluster uses it",
                    topic=topic.name,
                    path=folder.published_key(foreign[-1]),
                    action=f"once no cluster needs it, delete the folders named {topic_id.hex()}*",
                )
                await forget_deleted_topics(self._cluster, [topic_id])
                return
            published += map(folder.published_key, names)
        if topic_id not in self._hidden:
            # A copy that is not known yet can publish its heads again, but no other object.
            await context.delete([key for key in published if key.endswith(HEAD)], at_once=True)
            self._hidden.add(topic_id)
            return
        await context.delete(published)
        for folder in folders:
            await context.delete([*map(folder.key, await context.names_in(folder.path))])
        await context.archive.confirm()  # An unmounted share would have looked empty.
        await forget_deleted_topics(self._cluster, [topic_id])
