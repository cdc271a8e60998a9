"""Decides which rules, events and saved searches a caller may see and change. No I/O."""

import re
from collections.abc import Iterable
from functools import cached_property

from millstream.v1 import security_service_pb2 as pb
from millstream_metadata.image import Image
from millstream_metadata.security.acl_index import AclIndex, allows
from millstream_metadata.security.principals import principal_text
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.logs.queries.scope import Scope
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.text.log_topics import LogTopics
from millstream_server.runtime.text.topic_patterns import LOG_TOPICS, is_pattern

_READ_TOPIC = pb.ACL_OPERATION_READ, pb.ACL_RESOURCE_TYPE_TOPIC
_ALTER_CLUSTER = pb.ACL_OPERATION_ALTER, pb.ACL_RESOURCE_TYPE_CLUSTER, ""


class Permissions:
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
        self.is_admin = not caller.access.enforced or allows(
            index.deciding_rule(self.principal, caller.host, *_ALTER_CLUSTER)
        )

    def may_read_all(self, topics: Iterable[str]) -> bool:
        """True if the caller may read every topic that the entries can select. The existing topics
        would not suffice, because results may come from a topic that has since been deleted."""
        return not self._caller.access.enforced or all(map(self._is_readable, topics))

    def may_see_results(self, owner: str, topics: Iterable[str]) -> bool:
        """True if the caller may see values that come from the lines that a rule has searched."""
        return self._owns(owner, topics) or self.may_read_all(topics)

    def may_see(self, owner: str, topics: Iterable[str]) -> bool:
        """True if the caller may see a definition. ``@logs`` is the console's default, and few
        users may read all of its patterns, so its existing topics suffice here."""
        if self.is_admin or self.may_see_results(owner, topics):
            return True
        others = (entry for entry in topics if entry != LOG_TOPICS)
        return self.may_read_all(others) and self._may_read_existing_logs

    def may_change(self, owner: str, topics: Iterable[str]) -> bool:
        """True if the caller may replace, mute or delete an item."""
        return self.is_admin or self._owns(owner, topics)

    def check_change(self, item: str, owner: str, topics: Iterable[str]) -> None:
        """Raise ServiceError PERMISSION_DENIED unless ``may_change``."""
        if not self.may_change(owner, topics):
            raise ServiceError(
                Reason.PERMISSION_DENIED,
                f"{item} belongs to another user; only its owner or an administrator may change it",
            )

    def check_reader(self, topics: Iterable[str]) -> None:
        """Raise ServiceError PERMISSION_DENIED unless the caller may store an item. The token of a
        shipper, for example, must not be able to send notifications or to fill the catalog."""
        if self.is_admin:
            return
        if not self._index.rule_allowing_any(self.principal, self._caller.host, *_READ_TOPIC):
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
        # Everything that was stored before security was turned on has the anonymous owner.
        return owner == self.principal and bool(self._caller.principal or self.may_read_all(topics))

    def _is_readable(self, entry: str) -> bool:
        if entry not in self._readable:
            question = self.principal, self._caller.host, *_READ_TOPIC
            if entry == LOG_TOPICS:
                readable = self.may_read_all(self._log_topics.patterns or ["*"])
            elif is_pattern(entry):
                readable = self._index.allows_prefix(*question, re.split(r"[*?[]", entry)[0])
            else:
                readable = allows(self._index.deciding_rule(*question, entry))
            self._readable[entry] = readable
        return self._readable[entry]
