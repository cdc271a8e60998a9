"""Finds the fields of a rule that a new version of a topic's schema has dropped.

Only the versions since the rule's last change count, because the rule cannot have lost a field that
was already gone. A worker compares them, so that the broker parses no schema.
"""

from collections.abc import Awaitable, Callable, Iterator, Set
from contextlib import suppress

from millstream.shared.schema_versions import main_subject, topic_of
from millstream_metadata.schemas import SchemaRegistry
from millstream_protocol.errors import ServiceError
from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.derived_fields.fields import KEY_PREFIX


class DroppedFields:
    """The result for one rule."""

    def __init__(self, run: Callable[[pb.ScanTask], Awaitable[pb.ScanResult]]) -> None:
        """``run`` passes a task to a search worker."""
        self._run = run
        self._checked: object = None
        #: The dropped fields, each with one of the topics that have lost it.
        self.topics: dict[str, str] = {}

    async def update(
        self, registry: SchemaRegistry, topics: Set[str], fields: Set[str], since_ms: int
    ) -> None:
        """Compare the versions if anything has changed. After a failure, the next call retries."""
        checked = registry.revision, topics, fields, since_ms
        if checked == self._checked:
            return
        found: dict[str, str] = {}
        with suppress(ServiceError):
            for compared in _comparisons(registry, topics, fields, since_ms):
                urgent = pb.SearchSpanRequest(is_urgent=True)  # It must not wait for searches.
                result = await self._run(pb.ScanTask(request=urgent, compared=compared))
                prefix = KEY_PREFIX if compared.is_key else ""
                found |= {prefix + path: compared.topic for path in result.dropped_fields}
            self.topics, self._checked = found, checked


def _comparisons(
    registry: SchemaRegistry, topics: Set[str], fields: Set[str], since_ms: int
) -> Iterator[pb.ComparedVersions]:
    for name, subject in registry.subjects.items():
        topic = topic_of(name)
        if topic not in topics:
            continue
        is_key = name == main_subject(topic, is_key=True)
        own = (each for each in fields if each.startswith(KEY_PREFIX) == is_key)
        paths = sorted(each.removeprefix(KEY_PREFIX) for each in own)
        before = [each for each in subject.versions if each.registered_ms <= since_ms]
        first = [each for each in before if not each.deleted] or before
        later = [
            each for each in subject.versions if each.registered_ms > since_ms and not each.deleted
        ]
        ids = [each.id for each in (*first[-1:], *later)]
        if paths and len(ids) > 1:
            yield pb.ComparedVersions(
                topic=topic, is_key=is_key, earlier_ids=ids[:-1], latest_id=ids[-1], fields=paths
            )
