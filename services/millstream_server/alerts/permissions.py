"""Decides who may see and change a rule of any kind, and what its owner needs. No I/O.

The results of a rule can name everything that the rule can select, including what has since been
deleted. So other users see them only with a permission for all of that.
"""

import re
from collections.abc import Callable, Iterable, Sequence
from fnmatch import translate

from millstream_protocol.errors import Reason, ServiceError
from millstream_server.alerts.kinds import LINE_KINDS, RuleSelection
from millstream_server.catalog.permissions import CatalogPermissions
from millstream_server.cluster.topic_scope import names_topic
from millstream_server.runtime.rpc.access import GROUP, TOPIC, ResourceType
from millstream_server.runtime.text.topic_patterns import ALL_TOPICS

_ALL_GROUPS = "*"


def names_group(entry: str) -> bool:
    """True if an entry of ``AlertRule.group_ids`` is an id instead of a pattern."""
    return "*" not in entry


def group_matcher(entries: Sequence[str]) -> Callable[[str], object]:
    """Return a test of whether ``AlertRule.group_ids`` selects a group. An id may have any
    character, so only ``*`` is special."""
    patterns = (re.sub(r"[?[]", r"[\g<0>]", entry) for entry in entries or [_ALL_GROUPS])
    return re.compile("|".join(map(translate, patterns))).match


class RulePermissions:
    """The permissions of one caller. An ``owner`` has the form ``User:NAME``."""

    def __init__(self, catalog: CatalogPermissions) -> None:
        self._catalog = catalog

    def covers(self, selection: RuleSelection) -> bool:
        """True if the caller may see everything that a rule can select."""
        catalog = self._catalog
        topics = selection.topics or [ALL_TOPICS]
        if selection.kind in LINE_KINDS:
            return catalog.may_read_all(topics)
        if not catalog.may_describe_all(GROUP, selection.group_ids or [_ALL_GROUPS]):
            return False
        if selection.kind == "health":  # Findings also name the rules on lines.
            return catalog.may_describe_cluster and catalog.may_read_all(topics)
        return catalog.may_describe_all(TOPIC, topics)

    def may_see_results(self, owner: str, selection: RuleSelection) -> bool:
        """True if the caller may see the values, messages and history of a rule."""
        return self._catalog.is_named_owner(owner) or self.covers(selection)

    def may_see(self, owner: str, selection: RuleSelection) -> bool:
        """True if the caller may see the definition and the state of a rule."""
        if selection.kind in LINE_KINDS:
            return self._catalog.may_see(owner, selection.topics)
        return self._catalog.is_admin or self.may_see_results(owner, selection)

    def may_change(self, owner: str, selection: RuleSelection) -> bool:
        """True if the caller may replace, mute or delete a rule."""
        is_own = owner == self._catalog.principal and self.may_see_results(owner, selection)
        return self._catalog.is_admin or is_own

    def check_observer(
        self, selection: RuleSelection, alerted: Iterable[tuple[str, str, str]] = ()
    ) -> None:
        """Raise ServiceError PERMISSION_DENIED if a rule on consumers or health would be blind with
        the caller as its owner. ``alerted`` has the kind, id and topic of each consumer with an
        alert, which must not seem to be gone."""
        catalog = self._catalog
        if selection.kind == "health":
            if not catalog.may_describe_cluster:
                raise self._denial("the cluster")
            return
        needed: list[tuple[ResourceType, str]] = [
            *((TOPIC, name) for name in filter(names_topic, selection.topics)),
            *((GROUP, name) for name in filter(names_group, selection.group_ids)),
        ]
        for _, group_id, topic in alerted:
            needed += (GROUP, group_id), (TOPIC, topic)
        for resource_type, name in needed:
            if not catalog.may_describe(resource_type, name):
                raise self._denial(f"the {resource_type} {name}")
        for resource_type in (GROUP, TOPIC):
            if not catalog.may_describe_any(resource_type):
                raise self._denial(f"any {resource_type}")

    def _denial(self, resource: str) -> ServiceError:
        return ServiceError(
            Reason.PERMISSION_DENIED,
            f"the rule's owner {self._catalog.principal} does not have the permission DESCRIBE on "
            f"{resource}; grant it, or let an administrator take the rule over with "
            "`millstream alert adopt`",
        )
