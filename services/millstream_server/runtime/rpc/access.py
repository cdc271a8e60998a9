"""The operation that a call performs and the resources that it touches, in Kafka's ACL model.

The tables of calls of gRPC and of the Kafka port both use these terms. This module does no I/O.
"""

from collections.abc import Callable, Iterable, Sequence
from enum import Enum, StrEnum, auto
from typing import Any, NamedTuple


class Operation(Enum):
    """Kafka's ACL operations."""

    #: The call touches no resource, like a health check or ApiVersions.
    NONE = auto()
    READ = auto()
    WRITE = auto()
    CREATE = auto()
    DELETE = auto()
    ALTER = auto()
    DESCRIBE = auto()
    DESCRIBE_CONFIGS = auto()
    ALTER_CONFIGS = auto()
    IDEMPOTENT_WRITE = auto()
    #: A call between nodes. Only nodes of the cluster may make it.
    CLUSTER_ACTION = auto()


class ResourceType(StrEnum):
    """Kafka's resource types. The values are keys in the audit log."""

    TOPIC = "topic"
    GROUP = "group"
    CLUSTER = "cluster"


class Resource(NamedTuple):
    """A topic, a group or the cluster."""

    type: ResourceType
    #: A name, or the id of a topic. None if the request does not name the resource, so that the
    #: handler may select any resource of this type, as it does for a listing or a pattern.
    name: str | bytes | None


#: Returns the resources of a request. On a stream of requests, it applies to each message.
Resources = Callable[[Any], Sequence[Resource]]

CLUSTER = Resource(ResourceType.CLUSTER, "")
ANY_TOPIC = Resource(ResourceType.TOPIC, None)
ANY_GROUP = Resource(ResourceType.GROUP, None)


def topics(names: Iterable[str | bytes]) -> list[Resource]:
    """Return the topics with these names or ids, without duplicates."""
    return [Resource(ResourceType.TOPIC, name) for name in dict.fromkeys(names)]


def groups(group_ids: Iterable[str]) -> list[Resource]:
    """Return the groups with these ids, without duplicates."""
    return [Resource(ResourceType.GROUP, group_id) for group_id in dict.fromkeys(group_ids)]


def always(*resources: Resource) -> Resources:
    """Return the ``Resources`` of a call that touches the same resources for every request."""
    return lambda request: resources


def one_group(request: Any) -> list[Resource]:
    """Return the group in the ``group_id`` field of a request."""
    return groups([request.group_id])
