"""Validates, filters and describes ACLs."""

from ipaddress import IPv6Address, ip_address

from millstream.v1 import security_service_pb2 as pb
from millstream_metadata.security.log_topics import (
    LOG_TOPICS_NAME,
    ClusterLogTopics,
    enclosing_prefix,
    names_log_topics,
    overlap,
)
from millstream_metadata.security.principals import GROUP_PREFIX, WILDCARD, check_text
from millstream_metadata.security.resource_names import can_name_topics
from millstream_metadata.security_state import USER_PREFIX, Acl
from millstream_protocol.errors import Reason, ServiceError

#: The name of the cluster as a resource, which Kafka's tools use.
CLUSTER_NAME = "kafka-cluster"


def normalized_host(host: str) -> str:
    """Return the standard spelling of an IP address. Raises ValueError."""
    address = ip_address(host.partition("%")[0])
    return str(address.ipv4_mapped or address if isinstance(address, IPv6Address) else address)


def checked_host(host: str) -> str:
    """Return the host of an ACL in its standard spelling. Raises ServiceError."""
    try:
        return WILDCARD if host in ("", WILDCARD) else normalized_host(host)
    except ValueError:
        raise _invalid(f"the host {host!r} is neither an IP address nor *") from None


def check_principal(principal: str) -> None:
    """Raise ServiceError unless the text has the form ``User:NAME`` or ``Group:NAME``."""
    kind, colon, name = principal.partition(":")
    if kind + colon not in (USER_PREFIX, GROUP_PREFIX) or not name:
        raise _invalid(
            f"the principal {principal!r} must have the form {USER_PREFIX}NAME, or "
            f"{GROUP_PREFIX}NAME for a user group"
        )
    # As a DENY rule, it would silently protect nothing.
    if principal == GROUP_PREFIX + WILDCARD:
        raise _invalid(f"a user group cannot be a pattern: {USER_PREFIX}* stands for all users")
    if kind + colon == USER_PREFIX and (name != name.strip() or name.startswith(USER_PREFIX)):
        raise _invalid(
            f"no user can have the name {name!r}: write {USER_PREFIX} once, and no space around "
            "the name"
        )
    check_text("the principal", name)


def check_kinds(resource_type: int, operation: int) -> None:
    """Raise ServiceError unless both numbers name a value."""
    if not resource_type or resource_type not in pb.AclResourceType.values():
        raise _invalid("the resource type must be TOPIC, GROUP, CLUSTER or TRANSACTIONAL_ID")
    if not operation or operation not in pb.AclOperation.values():
        raise _invalid("the operation is missing or unknown")


def validated(acl: Acl) -> Acl:
    """Return a new ACL with its defaults filled in. Raises ServiceError INVALID_REQUEST."""
    check_principal(acl.principal)
    check_kinds(acl.resource_type, acl.operation)
    if acl.permission not in (pb.ACL_PERMISSION_ALLOW, pb.ACL_PERMISSION_DENY):
        raise _invalid("the permission must be ALLOW or DENY")
    pattern_type, name = acl.pattern_type or pb.ACL_PATTERN_TYPE_LITERAL, acl.resource_name
    if pattern_type not in (pb.ACL_PATTERN_TYPE_LITERAL, pb.ACL_PATTERN_TYPE_PREFIXED):
        raise _invalid("the pattern type must be LITERAL or PREFIXED")
    if acl.resource_type == pb.ACL_RESOURCE_TYPE_CLUSTER:
        name = name or CLUSTER_NAME
        if name != CLUSTER_NAME:
            raise _invalid(f"the name of the cluster resource must be {CLUSTER_NAME}")
    if not name:
        raise _invalid("the resource name is empty")
    check_text("the resource name", name)
    acl = acl._replace(host=checked_host(acl.host), resource_name=name, pattern_type=pattern_type)
    # As a DENY rule, it would silently protect nothing.
    if names_impossible_topic(acl):
        raise _invalid(_topic_advice(name))
    return acl


def names_impossible_topic(acl: Acl) -> bool:
    """Return True if an ACL is for topics, but no topic can ever match it."""
    name = acl.resource_name
    is_wildcard = name == WILDCARD and acl.pattern_type == pb.ACL_PATTERN_TYPE_LITERAL
    is_possible = is_wildcard or names_log_topics(acl) or can_name_topics(name)
    return acl.resource_type == pb.ACL_RESOURCE_TYPE_TOPIC and not is_possible


def _topic_advice(name: str) -> str:
    if not can_name_topics(name.replace(WILDCARD, "a").replace("@", "a")):
        return (
            f"no topic can match {name!r}: use only letters, digits, '.', '_' and '-', and add one "
            "ACL for each topic"
        )
    if WILDCARD in name:
        return (
            f"the topic name {name!r} contains *: use the pattern type PREFIXED with the text "
            "before the *, or LITERAL with * alone"
        )
    return (
        f"no topic can match {name!r}: for all log topics, use exactly {LOG_TOPICS_NAME} with the "
        "pattern type LITERAL"
    )


def overlaps_topics(acl: Acl, name: str, log_topics: ClusterLogTopics) -> bool:
    """Return True if an ACL for topics can apply to a topic, or to any topic of ``PREFIX*``."""
    if names_log_topics(acl):
        return log_topics.overlaps(name)
    is_prefixed = acl.pattern_type == pb.ACL_PATTERN_TYPE_PREFIXED
    return overlap(acl.resource_name + WILDCARD if is_prefixed else acl.resource_name, name)


def applies_to(acl: Acl, name: str, log_topics: ClusterLogTopics) -> bool:
    """Return True if the pattern of an ACL covers a resource of its type with this name. For
    ``@logs``, it is enough that the ACL can cover one log topic."""
    if names_log_topics(acl):
        return name == LOG_TOPICS_NAME or log_topics.overlaps(name)
    if name == LOG_TOPICS_NAME and acl.resource_type == pb.ACL_RESOURCE_TYPE_TOPIC:
        prefixes = map(enclosing_prefix, log_topics.patterns)
        return any(overlaps_topics(acl, prefix, log_topics) for prefix in prefixes)
    if acl.pattern_type == pb.ACL_PATTERN_TYPE_PREFIXED:
        return name.startswith(acl.resource_name)
    return acl.resource_name in (name, WILDCARD)


def matches(wanted: Acl, acl: Acl, log_topics: ClusterLogTopics) -> bool:
    """Return True if an ACL matches a filter, in which an unset field matches every value."""
    if wanted.pattern_type == pb.ACL_PATTERN_TYPE_MATCH:
        if wanted.resource_name and not applies_to(acl, wanted.resource_name, log_topics):
            return False
        wanted = wanted._replace(resource_name="", pattern_type=pb.ACL_PATTERN_TYPE_UNSPECIFIED)
    return all(
        not expected or expected == other for expected, other in zip(wanted, acl, strict=True)
    )


def operation_name(operation: int) -> str:
    """Return the name of an operation, such as ``READ``."""
    return pb.AclOperation.Name(operation).removeprefix("ACL_OPERATION_")  # type: ignore[arg-type]


def resource_text(resource_type: int, name: str) -> str:
    """Name a resource in a sentence, such as ``topic 'orders'``."""
    if resource_type == pb.ACL_RESOURCE_TYPE_CLUSTER:
        return "the cluster"
    return f"{_type_text(resource_type)} {name!r}"


def acl_text(acl: Acl) -> str:
    """Describe a valid ACL, such as ``allow User:alice READ on topic 'orders'``."""
    resource = resource_text(acl.resource_type, acl.resource_name)
    if acl.resource_type != pb.ACL_RESOURCE_TYPE_CLUSTER:
        if acl.pattern_type == pb.ACL_PATTERN_TYPE_PREFIXED:
            resource = f"every {_type_text(acl.resource_type)} with prefix {acl.resource_name!r}"
        elif names_log_topics(acl):
            resource = f"every log topic ({LOG_TOPICS_NAME})"
        elif acl.resource_name == WILDCARD:
            resource = f"every {_type_text(acl.resource_type)}"
    effect = "allow" if acl.permission == pb.ACL_PERMISSION_ALLOW else "deny"
    host = "" if acl.host == WILDCARD else f" from {acl.host}"
    return f"{effect} {acl.principal} {operation_name(acl.operation)} on {resource}{host}"


def _type_text(resource_type: int) -> str:
    name = pb.AclResourceType.Name(resource_type)  # type: ignore[arg-type]
    return name.removeprefix("ACL_RESOURCE_TYPE_").lower().replace("_", " ")


def _invalid(problem: str) -> ServiceError:
    return ServiceError(Reason.INVALID_REQUEST, problem)
