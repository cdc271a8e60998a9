"""Guards the policies against changes of parsers, which decide what a policy matches."""

from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import Protocol

from millstream.v1.parser_service_pb2 import PolicyEffect
from millstream_metadata.image import Image
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1.metadata_command_pb2 import ParserRecord, PolicyRecord
from millstream_server.catalog.store import CatalogStore
from millstream_server.catalog.topic_permissions import TopicItemPermissions
from millstream_server.cluster.topic_scope import ENTRIES_MAX
from millstream_server.policies.records import PlainRecord
from millstream_server.policies.serving.parser_effects import (
    ParserChange,
    ParserEffects,
    dependent_policies,
)
from millstream_server.policies.serving.previews import PolicyPreviews
from millstream_server.policies.topics import policies_of
from millstream_server.runtime.rpc.access import TOPIC, Operation
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.text.log_topics import selects

# The lines of a topic must fit into one batch, also after they have been masked.
_TRIED_BYTES_MAX = 8 * 1024 * 1024
# With more conditions, the query for the parsers' lines could become too long.
_CONDITIONS_MAX = 4


class StoredLine(Protocol):
    """A record that a search has found."""

    @property
    def topic(self) -> str: ...
    @property
    def key(self) -> bytes | None: ...
    @property
    def value(self) -> bytes: ...
    @property
    def headers(self) -> tuple[tuple[str, bytes | None], ...]: ...


#: Returns the newest lines of some topics that match a query, as far as the caller may read them.
type NewestLines = Callable[[Sequence[str], str, Caller], Awaitable[Sequence[StoredLine]]]


class PolicyChecks:
    """The methods raise ServiceError."""

    def __init__(
        self, store: CatalogStore, newest_lines: NewestLines, previews: PolicyPreviews
    ) -> None:
        self._store = store
        self._newest_lines = newest_lines
        self._previews = previews

    def authorize(self, image: Image, change: ParserChange, caller: Caller, action: str) -> None:
        """Raise PERMISSION_DENIED unless the caller may change every policy that is affected."""
        if not caller.access.restricted:
            return
        permissions = TopicItemPermissions(self._store, caller)
        for record in dependent_policies(image, change.changed, self._store.log_topics):
            policy = record.policy
            try:
                permissions.check_change(policy, action, is_stored=True)
            except ServiceError:
                is_visible = permissions.visible_entries(policy)
                shown = f"the policy {policy.name}" if is_visible else "a policy"
                raise ServiceError(
                    Reason.PERMISSION_DENIED,
                    f"a parser of these topics can change what {shown} matches, and "
                    f"{permissions.principal} does not have the permission ALTER on all topics of "
                    "that policy",
                ) from None

    async def effects(self, change: ParserChange, caller: Caller) -> list[PolicyEffect]:
        """Try the policies that the caller may see on the newest lines that the caller may read."""
        image = self._store.authorizer.plane.image
        log_topics = self._store.log_topics
        permissions = TopicItemPermissions(self._store, caller)
        records = [
            record
            for record in dependent_policies(image, change.changed, log_topics)
            if permissions.visible_entries(record.policy)
        ]
        if not records:
            return []
        # The call's own access decides about ALTER.
        access = self._store.authorizer.access_of(caller, "TestParser", Operation.READ)
        reader = caller._replace(access=access)
        lines_by_topic = await self._recent_lines(image, change.changed, records, reader)
        trial = ParserEffects(self._previews, change, log_topics, caller)
        effects = [await trial.on_policy(record, lines_by_topic) for record in records]
        return [effect for effect in effects if effect is not None]

    async def _recent_lines(
        self,
        image: Image,
        parsers: list[ParserRecord],
        policies: list[PolicyRecord],
        reader: Caller,
    ) -> dict[str, list[PlainRecord]]:
        """Return lines to which one of the parsers and one of the policies apply."""
        log_topics = self._store.log_topics
        entries = tuple(sorted({entry for one in parsers for entry in one.parser.topics}))
        names = [
            topic.name
            for topic in image.topics.values()
            if selects(entries, topic.name, log_topics)
            and reader.access.permits(TOPIC, topic.name)
            and any(record in policies for record in policies_of(image, topic, log_topics))
        ]
        lines_by_topic: dict[str, list[PlainRecord]] = defaultdict(list)
        if not names:
            return lines_by_topic
        size_bytes = 0
        for line in await self._newest_lines(names[:ENTRIES_MAX], _query(parsers), reader):
            size_bytes += len(line.key or b"") + len(line.value)
            size_bytes += sum(len(name) + len(value or b"") for name, value in line.headers)
            if size_bytes > _TRIED_BYTES_MAX:
                break
            lines_by_topic[line.topic].append(PlainRecord(line.key, line.value, line.headers))
        return lines_by_topic


def _query(parsers: Iterable[ParserRecord]) -> str:
    """Return a query for the lines that meet the condition of any parser."""
    conditions = sorted({record.parser.where.strip() for record in parsers})
    if "" in conditions or len(conditions) > _CONDITIONS_MAX:
        return ""
    return " OR ".join(f"({condition})" for condition in conditions)
