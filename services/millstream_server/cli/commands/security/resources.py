"""Translates the principals, operations and resource patterns of the command line for ACLs."""

import re
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from millstream.shared.wording import similar
from millstream_metadata.security.principals import GROUP_PREFIX
from millstream_metadata.security.resource_names import can_name_topics
from millstream_server.cli.invocation.failures import UsageError
from millstream_server.runtime.text.topic_patterns import LOG_TOPICS

USER_PREFIX = "User:"
_CONFIGS = ("DESCRIBE_CONFIGS", "ALTER_CONFIGS")
# An ACL with any other operation would have no effect on the resource.
_OPERATIONS_BY_TYPE = {
    "TOPIC": ("READ", "WRITE", "CREATE", "DELETE", "ALTER", "DESCRIBE", *_CONFIGS, "ALL"),
    "GROUP": ("READ", "DELETE", "DESCRIBE", "ALL"),
    "TRANSACTIONAL_ID": ("WRITE", "DESCRIBE", "ALL"),
    "CLUSTER": ("CREATE", "ALTER", "DESCRIBE", *_CONFIGS, "IDEMPOTENT_WRITE", "ALL"),
}
OPERATIONS = sorted({"CLUSTER_ACTION"}.union(*_OPERATIONS_BY_TYPE.values()))
_SEPARATORS = (".", "_", "-")
_REGEX_SYNTAX = re.compile(r"[\\^$|+?()\[\]]")


class AclResource(NamedTuple):
    """The resource fields of an ACL, in the order of ``millstream.Acl``."""

    type: str
    name: str
    pattern_type: str = "LITERAL"

    @property
    def is_pattern(self) -> bool:
        """True if it stands for several resources."""
        return self.pattern_type == "PREFIXED" or self.name == "*"

    @property
    def is_log_topics(self) -> bool:
        """True for ``@logs``, whose topics only the cluster knows."""
        return self == AclResource("TOPIC", LOG_TOPICS)

    @property
    def typed_name(self) -> str:
        """The name as it is typed, with a final ``*`` for a prefix."""
        return self.name + "*" if self.pattern_type == "PREFIXED" else self.name

    @property
    def likely_mistake(self) -> str:
        """A warning if the name looks like Kafka's prefix, a regular expression or a list."""
        kind, name, is_prefix = _noun(self.type), self.name, self.pattern_type == "PREFIXED"
        if is_prefix and name.endswith(".") and (name == "." or name[:-1].endswith(_SEPARATORS)):
            return (
                f"{name + '*'!r} is not a regular expression, and matches only the {kind}s that "
                f"begin with {name!r}; did you mean {name[:-1] + '*'!r}?"
            )
        if _REGEX_SYNTAX.search(name):
            return (
                f"{name + '*' * is_prefix!r} is not a regular expression: only a final * is special"
            )
        if "," in name:
            return f"{self.typed_name!r} is one name: repeat the option for several {kind}s"
        if not is_prefix and name.endswith(_SEPARATORS):
            return (
                f"{name!r} matches only the {kind} with exactly that name; for a prefix, write "
                f"{name + '*'!r}"
            )
        return ""

    def overlaps(self, other: "AclResource") -> bool:
        """Return True if some name matches both."""
        return self.type == other.type and (self._includes(other) or other._includes(self))

    def _includes(self, other: "AclResource") -> bool:
        if self.pattern_type == "PREFIXED":
            return other.name.startswith(self.name)
        return self.name in ("*", other.name)

    def __str__(self) -> str:
        if self.type == "CLUSTER":
            return "cluster"
        return f"{_noun(self.type)} {self.typed_name}"


CLUSTER = AclResource("CLUSTER", "kafka-cluster")


def parse_resource(kind: str, text: str, *, is_filter: bool = False) -> AclResource:
    """Parse a name, a prefix followed by ``*``, or ``*`` alone. A filter may have an impossible
    name, which earlier releases have stored. Raises UsageError."""
    if text == "*":
        return AclResource(kind, text)
    name = text.removesuffix("*")
    if not name:
        raise UsageError(f"the {_noun(kind)} name is empty")
    if "*" in name:
        raise UsageError(
            f"{text!r}: an ACL matches a name or a prefix, so * can only be at the end, as in "
            "'logs.*'"
        )
    if kind == "TOPIC" and text == LOG_TOPICS:
        return AclResource(kind, text)
    if kind == "TOPIC" and not (is_filter or can_name_topics(name)):
        raise UsageError(
            f"{text!r} matches no topic: use letters, digits, '.', '_' and '-', optionally "
            f"followed by *, or {LOG_TOPICS} for all log topics, and repeat the option for several "
            "topics"
        )
    return AclResource(kind, name, "LITERAL" if name == text else "PREFIXED")


def parse_resources(
    topics: Sequence[str] | None,
    groups: Sequence[str] | None,
    transactional_ids: Sequence[str] | None,
    cluster: bool,
    *,
    is_filter: bool = False,
) -> list[AclResource]:
    """Parse the values of --topic, --group, --transactional-id and --cluster. Raises UsageError."""
    return [
        *(parse_resource("TOPIC", topic, is_filter=is_filter) for topic in topics or ()),
        *(parse_resource("GROUP", group) for group in groups or ()),
        *(
            parse_resource("TRANSACTIONAL_ID", transactional_id)
            for transactional_id in transactional_ids or ()
        ),
        *([CLUSTER] if cluster else []),
    ]


def parse_principal(user: str) -> str:
    """Return ``User:NAME`` for a name with or without that prefix, and ``Group:NAME`` for a user
    group. Raises UsageError."""
    if user.startswith(GROUP_PREFIX):
        if user.removeprefix(GROUP_PREFIX) in ("", "*"):
            raise UsageError(f"{user!r}: name one user group, or '*' for all users")
        return user
    # As a user's name, it would silently match no user.
    if user.lower().startswith(GROUP_PREFIX.lower()):
        name = user[len(GROUP_PREFIX) :]
        raise UsageError(
            f"write {GROUP_PREFIX + name!r} for a user group, or {USER_PREFIX + user!r} for a user"
        )
    name = user.removeprefix(USER_PREFIX)
    if not name:
        raise UsageError("the user name is empty")
    if "*" in name and name != "*":
        raise UsageError(f"{user!r}: a user cannot be a pattern; name one user, or '*' for all")
    return USER_PREFIX + name


def parse_operations(texts: Iterable[str]) -> list[str]:
    """Return Kafka's names of operations such as ``describe-configs``. Raises UsageError."""
    found = [name.upper().replace("-", "_") for text in texts for name in text.split(",")]
    for operation in found:
        if operation not in OPERATIONS:
            near = similar(operation, OPERATIONS)
            advice = f"did you mean {spelled(near)}?" if near else f"use {spelled(OPERATIONS)}"
            raise UsageError(f"there is no operation {operation.lower()!r}; {advice}")
    return found


def check_applies(operation: str, resource: AclResource) -> None:
    """Raise UsageError if the operation does not exist for the type of the resource."""
    known = _OPERATIONS_BY_TYPE[resource.type]
    if operation not in known:
        raise UsageError(
            f"{spelled([operation])} is not an operation on a {_noun(resource.type)}: use "
            f"{spelled(known)}"
        )


def _noun(kind: str) -> str:
    return kind.lower().replace("_", " ")


def spelled(operations: Iterable[str]) -> str:
    """List operations as they are typed."""
    return ", ".join(operation.lower().replace("_", "-") for operation in operations)
