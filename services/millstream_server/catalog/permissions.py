"""Decides which rules, events and saved searches a caller may see and change. No I/O."""

from collections.abc import Iterable, Sequence
from functools import cached_property

from millstream.v1 import security_service_pb2 as pb
from millstream_metadata.image import Image
from millstream_metadata.security.acl_index import AclIndex, allows
from millstream_metadata.security.principals import ANONYMOUS, NO_GROUPS, principal_text
from millstream_metadata.security_state import USER_PREFIX
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.cluster.topic_scope import Scope
from millstream_server.runtime.rpc.access import GROUP, TOPIC, ResourceType
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.text.log_topics import LogTopics
from millstream_server.runtime.text.topic_patterns import ALL_TOPICS, LOG_TOPICS

_READ_TOPIC = pb.ACL_OPERATION_READ, pb.ACL_RESOURCE_TYPE_TOPIC
_ALTER_CLUSTER = pb.ACL_OPERATION_ALTER, pb.ACL_RESOURCE_TYPE_CLUSTER, ""
_DESCRIBE = pb.ACL_OPERATION_DESCRIBE
_ACL_TYPES = {
    TOPIC: pb.ACL_RESOURCE_TYPE_TOPIC,
    GROUP: pb.ACL_RESOURCE_TYPE_GROUP,
    ResourceType.CLUSTER: pb.ACL_RESOURCE_TYPE_CLUSTER,
}


def not_the_owner(item: str) -> ServiceError:
    """Return the error for a caller who may see an item, but not change it."""
    return ServiceError(
        Reason.PERMISSION_DENIED,
        f"{item} belongs to another user; only its owner or an administrator may change it",
    )


def is_administrator(caller: Caller, index: AclIndex) -> bool:
    """True if no ACLs apply to the caller, or if they allow ALTER on the cluster."""
    principal = principal_text(caller.principal)
    return not caller.access.enforced or allows(
        index.deciding_rule(principal, caller.host, *_ALTER_CLUSTER, caller.groups)
    )


class CatalogPermissions:
    """The permissions of one call. An ``owner`` has the form ``User:NAME``, and ``topics`` are the
    entries of a search."""

    def __init__(
        self, caller: Caller, index: AclIndex, log_topics: LogTopics, image: Image
    ) -> None:
        self.principal = principal_text(caller.principal)
        self._caller = caller
        self._index = index
        self._image = image
        self._log_topics = log_topics
        self._readable: dict[str, bool] = {}
        self.is_admin = is_administrator(caller, index)

    def may_read_all(self, topics: Iterable[str]) -> bool:
        """True if the caller may read every topic that the entries can select. The existing topics
        would not suffice, because results may come from a topic that has since been deleted."""
        return not self._caller.access.enforced or all(map(self._is_readable, topics))

    @property
    def may_describe_cluster(self) -> bool:
        """True if the caller may run the health check."""
        return self.may_describe(ResourceType.CLUSTER, "")

    def may_describe(self, resource_type: ResourceType, name: str) -> bool:
        """True if the caller may describe one topic or group."""
        caller = self._caller
        question = _DESCRIBE, _ACL_TYPES[resource_type], name, caller.groups
        return not caller.access.enforced or allows(
            self._index.deciding_rule(self.principal, caller.host, *question)
        )

    def may_describe_any(self, resource_type: ResourceType) -> bool:
        """True if the caller may describe at least one possible topic or group."""
        caller = self._caller
        question = _DESCRIBE, _ACL_TYPES[resource_type], caller.groups
        return not caller.access.enforced or bool(
            self._index.rule_allowing_any(self.principal, caller.host, *question)
        )

    def may_describe_all(self, resource_type: ResourceType, entries: Iterable[str]) -> bool:
        """True if the caller may describe every topic or group that the entries can select."""
        return not self._caller.access.enforced or all(
            self._may_describe_entry(resource_type, entry) for entry in entries
        )

    def is_named_owner(self, owner: str) -> bool:
        """True if the caller is the owner, and is not anonymous. Everything that was stored before
        security was turned on has the anonymous owner."""
        return owner == self.principal and bool(self._caller.principal)

    def may_see_results(self, owner: str, topics: Iterable[str]) -> bool:
        """True if the caller may see values that come from the lines that a rule has searched."""
        return self._owns(owner, topics) or self.may_read_all(topics)

    def may_see(self, owner: str, topics: Iterable[str]) -> bool:
        """True if the caller may see a definition. Not every reader of the logs may read all
        patterns of ``@logs``, so its existing topics suffice here."""
        if self.is_admin or self.may_see_results(owner, topics):
            return True
        others = (entry for entry in topics if entry != LOG_TOPICS)
        return self.may_read_all(others) and self._may_read_existing_logs

    def may_see_search(self, owner: str, topics: Sequence[str], *, is_super_user: bool) -> bool:
        """True if the caller may see a saved search. ``is_super_user`` describes the owner.

        A search of all topics, which is the console's default, or of ``@logs`` names no topic, and
        covers what each user may read. Its query can still be confidential, so it is shared only
        with the owner's colleagues, and not with a team that reads other topics.
        """
        if self.may_see(owner, topics):
            return True
        wide = {ALL_TOPICS, LOG_TOPICS}.intersection(topics)
        if not wide or not self.may_read_all(set(topics) - wide):
            return False
        if self._is_readable(LOG_TOPICS) or self._may_read_existing_logs:
            return True
        stored = self._image.security.provider_users.get(owner.removeprefix(USER_PREFIX))
        owner_groups = NO_GROUPS if stored is None else stored.groups
        searched = [
            topic.name
            for topic in Scope(list(wide), self._log_topics).topics(self._image)
            if is_super_user or self._may_read(owner, owner_groups, topic.name)
        ]
        if ALL_TOPICS in wide:
            return any(map(self._is_readable, searched))
        return bool(searched) and self.may_read_all(searched)

    def may_change(self, owner: str, topics: Iterable[str]) -> bool:
        """True if the caller may replace, mute or delete an item."""
        return self.is_admin or self._owns(owner, topics)

    def check_change(self, item: str, owner: str, topics: Iterable[str]) -> None:
        """Raise ServiceError PERMISSION_DENIED unless ``may_change``."""
        if not self.may_change(owner, topics):
            raise not_the_owner(item)

    def owner_after_edit(self, owner: str) -> str:
        """Return the owner of a search or dashboard that the caller stores. A new item, and an
        item from before security was turned on, become the caller's."""
        return self.principal if owner in ("", ANONYMOUS) else owner

    def check_reader(self, topics: Iterable[str]) -> None:
        """Raise ServiceError PERMISSION_DENIED unless the caller may store an item. The token of a
        shipper, for example, must not be able to send notifications or to fill the catalog."""
        if self.is_admin:
            return
        host = self._caller.host
        if not self._index.rule_allowing_any(
            self.principal, host, *_READ_TOPIC, self._caller.groups
        ):
            missing = "any topic"
        elif not self._owns(self.principal, topics):
            missing = f"all topics of {', '.join(topics)}"
        else:
            return
        raise ServiceError(
            Reason.PERMISSION_DENIED,
            f"{self.principal} does not have the permission READ on {missing}",
        )

    @cached_property
    def _may_read_existing_logs(self) -> bool:
        existing = Scope([LOG_TOPICS], self._log_topics).topics(self._image)
        return bool(existing) and self.may_read_all(topic.name for topic in existing)

    def _owns(self, owner: str, topics: Iterable[str]) -> bool:
        return self.is_named_owner(owner) or (owner == self.principal and self.may_read_all(topics))

    def _may_describe_entry(self, resource_type: ResourceType, entry: str) -> bool:
        asker = self.principal, self._caller.host, _DESCRIBE
        if resource_type is TOPIC:
            return allows(self._index.deciding_rule_for_all(*asker, entry, self._caller.groups))
        prefix, wildcard, _ = entry.partition("*")
        if not wildcard:
            return self.may_describe(resource_type, entry)
        return self._index.allows_all_groups(*asker, prefix, self._caller.groups)

    def _is_readable(self, entry: str) -> bool:
        if entry not in self._readable:
            self._readable[entry] = self._may_read(self.principal, self._caller.groups, entry)
        return self._readable[entry]

    def _may_read(self, principal: str, groups: frozenset[str], entry: str) -> bool:
        host = self._caller.host
        return allows(
            self._index.deciding_rule_for_all(principal, host, pb.ACL_OPERATION_READ, entry, groups)
        )
