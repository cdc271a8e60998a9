"""Decides whether ACLs allow an operation, by the rules of Kafka's standard authorizer.

A DENY rule wins over every ALLOW rule, and an operation that no rule allows is denied. The rules
for a user, for the user's groups and for all users count alike.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from itertools import chain

from millstream.v1 import security_service_pb2 as pb
from millstream_metadata.security.acls import CLUSTER_NAME, overlaps_topics
from millstream_metadata.security.aliases import Aliases, folded
from millstream_metadata.security.log_topics import (
    LOG_TOPICS_NAME,
    ClusterLogTopics,
    enclosing_prefix,
)
from millstream_metadata.security.principals import EVERYONE, GROUP_PREFIX, NO_GROUPS, WILDCARD
from millstream_metadata.security_state import USER_PREFIX, Acl

# A user's DENY rules are indexed a second time, under this prefix and the folded name.
_ALIAS_PREFIX = "Alias:"
_TOPIC, _CLUSTER = pb.ACL_RESOURCE_TYPE_TOPIC, pb.ACL_RESOURCE_TYPE_CLUSTER
_GROUP = pb.ACL_RESOURCE_TYPE_GROUP
_LITERAL, _PREFIXED = pb.ACL_PATTERN_TYPE_LITERAL, pb.ACL_PATTERN_TYPE_PREFIXED
# Allowing one of the listed operations also allows the key. Denying it does not deny the key.
_IMPLIED_BY: Mapping[int, tuple[int, ...]] = {
    pb.ACL_OPERATION_DESCRIBE: (
        pb.ACL_OPERATION_READ,
        pb.ACL_OPERATION_WRITE,
        pb.ACL_OPERATION_DELETE,
        pb.ACL_OPERATION_ALTER,
    ),
    pb.ACL_OPERATION_DESCRIBE_CONFIGS: (pb.ACL_OPERATION_ALTER_CONFIGS,),
}


def allows(rule: Acl | None) -> bool:
    """Return True if the result of ``AclIndex.deciding_rule`` allows the operation."""
    return rule is not None and rule.permission == pb.ACL_PERMISSION_ALLOW


class AclIndex:
    """A set of ACLs. The cost of a decision does not depend on their number.

    Where a method takes ``groups``, they are the principal's user groups, without their prefix.
    """

    def __init__(
        self, acls: Iterable[Acl], log_topics: ClusterLogTopics, aliases: Aliases | None = None
    ) -> None:
        #: None without an identity provider.
        self.aliases = aliases
        #: The topics to which the rules for ``@logs`` apply.
        self.log_topics = log_topics
        # By principal, resource type, pattern type and resource name.
        self._rules: dict[tuple[str, int, int, str], list[Acl]] = defaultdict(list)
        # By principal and resource type.
        self._prefix_lengths: dict[tuple[str, int], set[int]] = defaultdict(set)
        # The ALLOW rules, by principal, resource type and operation.
        self._allowing: dict[tuple[str, int, int], list[Acl]] = defaultdict(list)
        # The DENY rules, by principal and resource type.
        self._denying: dict[tuple[str, int], list[Acl]] = defaultdict(list)
        named_groups = set()
        for acl in sorted(acls):
            self._add(acl.principal, acl)
            if acl.principal.startswith(GROUP_PREFIX):
                named_groups.add(acl.principal.removeprefix(GROUP_PREFIX))
            elif aliases is not None and not allows(acl):
                self._add(_ALIAS_PREFIX + folded(acl.principal.removeprefix(USER_PREFIX)), acl)
        #: The user groups that any rule names.
        self.groups = frozenset(named_groups)

    def _add(self, owner: str, acl: Acl) -> None:
        _, _, resource_type, name, pattern_type, operation, _ = acl
        self._rules[owner, resource_type, pattern_type, name].append(acl)
        if pattern_type == _PREFIXED:
            self._prefix_lengths[owner, resource_type].add(len(name))
        if allows(acl):
            self._allowing[owner, resource_type, operation].append(acl)
        else:
            self._denying[owner, resource_type].append(acl)

    def deciding_rule(
        self,
        principal: str,
        host: str,
        operation: int,
        resource_type: int,
        name: str,
        groups: frozenset[str] = NO_GROUPS,
    ) -> Acl | None:
        """Return the rule that allows or denies an operation, or None if no rule applies.

        If no rule applies to a topic, CREATE on the cluster decides about creating it. WRITE on
        any topic allows IDEMPOTENT_WRITE, even if a rule for the cluster denies it (KIP-679).
        """
        owners = self._owners(principal, groups)
        rule = self._own_rule(owners, host, operation, resource_type, name)
        question = operation, resource_type
        if question == (pb.ACL_OPERATION_CREATE, _TOPIC) and rule is None:
            return self._own_rule(owners, host, operation, _CLUSTER, CLUSTER_NAME)
        if question == (pb.ACL_OPERATION_IDEMPOTENT_WRITE, _CLUSTER) and not allows(rule):
            write = pb.ACL_OPERATION_WRITE
            return self.rule_allowing_any(principal, host, write, _TOPIC, groups) or rule
        return rule

    def _owners(self, principal: str, groups: frozenset[str]) -> tuple[str, ...]:
        """Return the principals whose rules apply."""
        owners = [principal]
        if self.aliases is not None and principal.startswith(USER_PREFIX):
            names = self.aliases.folded_names(principal.removeprefix(USER_PREFIX))
            owners += (_ALIAS_PREFIX + name for name in names)
        if groups:
            owners += (GROUP_PREFIX + group for group in sorted(groups & self.groups))
        return *owners, EVERYONE

    def _own_rule(
        self, owners: tuple[str, ...], host: str, operation: int, resource_type: int, name: str
    ) -> Acl | None:
        """Return the deciding rule among those for the resource itself."""
        if resource_type == _CLUSTER:
            name = CLUSTER_NAME
        allowing = None
        for acl in self._candidates(owners, resource_type, name):
            if acl.host not in (host, WILDCARD):
                continue
            if acl.operation in (operation, pb.ACL_OPERATION_ALL):
                if not allows(acl):
                    return acl
                allowing = allowing or acl
            elif allows(acl) and acl.operation in _IMPLIED_BY.get(operation, ()):
                allowing = allowing or acl
        return allowing

    def rule_allowing_any(
        self,
        principal: str,
        host: str,
        operation: int,
        resource_type: int,
        groups: frozenset[str] = NO_GROUPS,
    ) -> Acl | None:
        """Return a rule that allows an operation on at least one possible topic or group."""
        granting = (operation, pb.ACL_OPERATION_ALL, *_IMPLIED_BY.get(operation, ()))
        # No topic name contains the wildcard, so only a DENY rule for the whole prefix matches.
        names = (
            acl.resource_name + (WILDCARD if acl.pattern_type == _PREFIXED else "")
            for owner in self._owners(principal, groups)
            for granted in granting
            for acl in self._allowing.get((owner, resource_type, granted), ())
        )
        # The last name finds CREATE on the cluster, which has no rule for topics.
        for name in chain(names, [WILDCARD]):
            rule = self.deciding_rule(principal, host, operation, resource_type, name, groups)
            if allows(rule):
                return rule
        return None

    def deciding_rule_for_all(
        self,
        principal: str,
        host: str,
        operation: int,
        pattern: str,
        groups: frozenset[str] = NO_GROUPS,
    ) -> Acl | None:
        """Like ``deciding_rule``, for every topic that a name, a glob pattern or ``@logs`` can
        select. A DENY rule decides even if it applies to only some of these topics."""
        if pattern == LOG_TOPICS_NAME:
            return self._rule_for_log_topics(principal, host, operation, groups)
        prefix = enclosing_prefix(pattern)
        owners = self._owners(principal, groups)
        for owner in owners:
            for acl in self._denying.get((owner, _TOPIC), ()):
                if (
                    acl.host in (host, WILDCARD)
                    and acl.operation in (operation, pb.ACL_OPERATION_ALL)
                    and overlaps_topics(acl, prefix, self.log_topics)
                ):
                    return acl
        rule = self.deciding_rule(principal, host, operation, _TOPIC, prefix, groups)
        # A rule for @logs covers a pattern such as `app-*-logs`, but not all of its prefix.
        if rule is None and pattern in self.log_topics.patterns:
            return self._own_rule(owners, host, operation, _TOPIC, LOG_TOPICS_NAME)
        return rule

    def allows_all_groups(
        self,
        principal: str,
        host: str,
        operation: int,
        prefix: str,
        groups: frozenset[str] = NO_GROUPS,
    ) -> bool:
        """Return True if an operation is allowed on every consumer group whose id has a prefix."""
        owners = self._owners(principal, groups)
        denials = (
            acl
            for owner in owners
            for acl in self._denying.get((owner, _GROUP), ())
            if acl.host in (host, WILDCARD) and acl.operation in (operation, pb.ACL_OPERATION_ALL)
        )
        if any(acl.resource_name.startswith(prefix) for acl in denials):
            return False
        # No ACL has a control character, so only the rules for the whole prefix match this id.
        return allows(self._own_rule(owners, host, operation, _GROUP, prefix + "\0"))

    def _rule_for_log_topics(
        self, principal: str, host: str, operation: int, groups: frozenset[str]
    ) -> Acl | None:
        rules = [
            self.deciding_rule_for_all(principal, host, operation, pattern, groups)
            for pattern in self.log_topics.patterns or (WILDCARD,)
        ]
        denials = [rule for rule in rules if rule is not None and not allows(rule)]
        if denials:
            return denials[0]
        return rules[0] if all(map(allows, rules)) else None

    def _candidates(self, owners: tuple[str, ...], resource_type: int, name: str) -> Iterator[Acl]:
        rules = self._rules
        for owner in owners:
            yield from rules.get((owner, resource_type, _LITERAL, name), ())
            for length in self._prefix_lengths.get((owner, resource_type), ()):
                yield from rules.get((owner, resource_type, _PREFIXED, name[:length]), ())
            for_logs = rules.get((owner, resource_type, _LITERAL, LOG_TOPICS_NAME))
            if for_logs and resource_type == _TOPIC and self.log_topics.covers(name):
                yield from for_logs
            yield from rules.get((owner, resource_type, _LITERAL, WILDCARD), ())
