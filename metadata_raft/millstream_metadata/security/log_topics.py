"""The topics that the name ``@logs`` covers in an ACL.

``log.topics`` is a setting of each node, and the values can differ, for example while a rolling
restart changes them. If each node used its own value, a client could evade a DENY rule by asking
another node. Every node therefore registers its patterns, and ACLs use those of all nodes.

Questions about several topics use the form ``PREFIX*``, which cannot be the name of a topic.
"""

import re
from collections.abc import Iterable
from fnmatch import fnmatchcase

from msgspec import Struct

from millstream.v1 import security_service_pb2 as pb
from millstream_metadata.image import INTERNAL_TOPICS, NodeState
from millstream_metadata.security.principals import WILDCARD
from millstream_metadata.security_state import Acl

#: The resource name that stands for all log topics.
LOG_TOPICS_NAME = "@logs"
#: A log topic of every cluster that stores spans by default. In an upgraded cluster, a topic with
#: this name may hold other data.
DEFAULT_TRACE_TOPIC = "otlp-traces"
_GLOB_SYNTAX = re.compile(r"[*?[]")


def names_log_topics(acl: Acl | pb.Acl) -> bool:
    """Return True if the resource of an ACL is ``@logs``."""
    return (
        acl.resource_type == pb.ACL_RESOURCE_TYPE_TOPIC
        and acl.pattern_type == pb.ACL_PATTERN_TYPE_LITERAL
        and acl.resource_name == LOG_TOPICS_NAME
    )


def enclosing_prefix(pattern: str) -> str:
    """Return ``app-*`` for the glob pattern ``app-?-logs``. A topic name stays unchanged."""
    found = _GLOB_SYNTAX.search(pattern)
    return pattern if found is None else pattern[: found.start()] + WILDCARD


def overlap(first: str, second: str) -> bool:
    """Return True if a topic can match both arguments. Each is a name or ``PREFIX*``."""
    return _encloses(first, second) or _encloses(second, first)


class ClusterLogTopics(Struct, frozen=True):
    """The names and glob patterns of the log topics of all nodes."""

    patterns: tuple[str, ...] = ()

    @classmethod
    def of(cls, nodes: Iterable[NodeState], own_patterns: Iterable[str]) -> "ClusterLogTopics":
        """Combine the registered patterns with those of this node, which may not be stored yet."""
        patterns = set(own_patterns)
        for node in nodes:
            patterns.update(node.log_topics)
        return cls(tuple(sorted(patterns)))

    def covers(self, name: str) -> bool:
        """True if a topic is a log topic, or if all topics of ``PREFIX*`` are."""
        if name in INTERNAL_TOPICS:
            return False
        patterns: Iterable[str] = self.patterns
        if name.endswith(WILDCARD):
            name = name.removesuffix(WILDCARD)
            patterns = (pattern for pattern in patterns if pattern.endswith(WILDCARD))
        return any(fnmatchcase(name, pattern.replace("[^", "[!")) for pattern in patterns)

    def overlaps(self, name: str) -> bool:
        """True if a topic is a log topic, or if some topic of ``PREFIX*`` may be one."""
        if not name.endswith(WILDCARD):
            return self.covers(name)
        return any(overlap(name, enclosing_prefix(pattern)) for pattern in self.patterns)


def _encloses(outer: str, inner: str) -> bool:
    if outer.endswith(WILDCARD):
        return inner.startswith(outer.removesuffix(WILDCARD))
    return outer == inner
