"""Decides which parsers and policies a caller may see and change.

Such an *item* also applies to topics that are created later. Changing an item for ``logs.*``
therefore needs ALTER on that whole prefix, and not only on the topics that exist. Seeing an item
needs only DESCRIBE on one of its topics, because it explains the lines of that topic.
"""

from collections.abc import Iterable
from functools import cached_property

from millstream.v1.parser_service_pb2 import Parser
from millstream.v1.policy_service_pb2 import Policy
from millstream.v1.security_service_pb2 import ACL_RESOURCE_TYPE_TOPIC
from millstream_metadata.security.acl_index import allows
from millstream_metadata.security.acls import resource_text
from millstream_metadata.security.principals import principal_text
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.catalog.store import CatalogStore
from millstream_server.cluster.topic_scope import Scope, names_topic
from millstream_server.runtime.rpc.access import TOPIC, Operation
from millstream_server.runtime.rpc.callers import Caller


class TopicItemPermissions:
    """The permissions of one call. An *entry* is a topic's name, a pattern or ``@logs``."""

    def __init__(self, store: CatalogStore, caller: Caller, topic: str = "") -> None:
        """``topic`` limits the call to one topic, which need not exist."""
        self.principal = principal_text(caller.principal)
        self._authorizer = store.authorizer
        self._log_topics = store.log_topics
        self._caller = caller
        self._topic = topic
        self._visible: dict[str, bool] = {}

    def may_change(self, item: Parser | Policy) -> bool:
        """True if the caller may create, replace and delete this definition."""
        return not self._caller.access.enforced or not self._unalterable(item.topics)

    def check_change(self, item: Parser | Policy, action: str, *, is_stored: bool) -> None:
        """Raise ServiceError PERMISSION_DENIED unless ``may_change``, and write the denial to the
        audit log. The error does not reveal the topics of a stored item."""
        access = self._caller.access
        denied = self._unalterable(item.topics) if access.restricted else []
        if not denied:
            return
        resource = resource_text(ACL_RESOURCE_TYPE_TOPIC, denied[0])
        self._authorizer.audit.denied(
            self._caller, action, Operation.ALTER.name, resource, enforced=access.enforced
        )
        if not access.enforced:
            return
        noun = item.DESCRIPTOR.name.lower()
        if is_stored:
            missing = f"the existing {noun} {item.name}"
        else:
            missing = f"{', '.join(denied)}; limit the {noun} {item.name} to your own topics"
        raise ServiceError(
            Reason.PERMISSION_DENIED,
            f"{self.principal} does not have the permission ALTER on all topics of {missing}",
        )

    def may_read_all(self, item: Parser | Policy) -> bool:
        """True if the caller may read every topic that an item can select."""
        if not self._caller.access.enforced:
            return True
        return all(self._allows(Operation.READ, entry) for entry in item.topics)

    def visible_entries(self, item: Parser | Policy) -> list[str]:
        """Return the entries that the caller may see. An item without any is hidden."""
        if self.may_change(item):
            return list(item.topics)
        for entry in set(item.topics) - self._visible.keys():
            self._visible[entry] = self._is_visible(entry)
        return [entry for entry in item.topics if self._visible[entry]]

    def _is_visible(self, entry: str) -> bool:
        if self._allows(Operation.DESCRIBE, entry):
            return True
        if names_topic(entry):
            return False
        scope = Scope([entry], self._log_topics)
        return any(map(scope.includes_name, self._described_topics))

    @cached_property
    def _described_topics(self) -> list[str]:
        names = [self._topic] if self._topic else self._authorizer.plane.image.topic_ids
        access = self._caller.access
        return [name for name in names if access.permits(TOPIC, name, Operation.DESCRIBE)]

    def _unalterable(self, entries: Iterable[str]) -> list[str]:
        return [entry for entry in entries if not self._allows(Operation.ALTER, entry)]

    def _allows(self, operation: Operation, entry: str) -> bool:
        index = self._authorizer.index
        return allows(
            index.deciding_rule_for_all(
                self.principal, self._caller.host, operation, entry, self._caller.groups
            )
        )
