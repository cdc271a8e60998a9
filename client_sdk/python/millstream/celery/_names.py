"""The names of the topics that hold an application's messages.

Every name begins with the namespace, which is also the id of the workers' share group. A Celery
queue is the topic ``NAMESPACE.QUEUE``, and the topics that all queues share are ``NAMESPACE-ROLE``.
With priorities, a queue also has the topics ``NAMESPACE-prioritySTEP.QUEUE``.
"""

import hashlib
import re
from collections.abc import Sequence
from functools import lru_cache

from millstream.record.queue_headers import DEAD_LETTER_SUFFIX

DEFAULT_NAMESPACE = "celery"
_NAMESPACE = re.compile(r"[A-Za-z0-9_-]{1,64}")
_INVALID_CHARACTER = re.compile(r"[^A-Za-z0-9._-]")
# With the namespace, a hash and the suffix of dead letters, a topic name stays within its limit.
_QUEUE_CHARACTERS_MAX = 150
_NAME_BASED_UUID = re.compile(r"[0-9a-f]{8}-[0-9a-f]{4}-[35][0-9a-f]{3}-[0-9a-f]{4}-[0-9a-f]{12}")


def is_namespace(name: str) -> bool:
    """Return True if topic names can begin with this name."""
    return _NAMESPACE.fullmatch(name) is not None


@lru_cache  # Every message needs it.
def is_result_queue(queue: str) -> bool:
    """Return True for the queue of a client of the ``rpc://`` backend.

    Celery names it with a UUID of version 3, or of version 5 where MD5 is disabled. The sender of a
    result knows nothing else about the queue, so these names are reserved.
    """
    return _NAME_BASED_UUID.fullmatch(queue) is not None


@lru_cache  # Every message needs it.
def queue_topic(namespace: str, queue: str, step: int = 0) -> str:
    """Return the topic of a Celery queue, for one step of priorities.

    A name that is not valid in a topic, or that looks like a dead-letter topic, is changed. It then
    ends with a hash of the original, so that two queues never share a topic.
    """
    name = _INVALID_CHARACTER.sub("_", queue)[:_QUEUE_CHARACTERS_MAX]
    if name != queue or f".{name}".endswith(DEAD_LETTER_SUFFIX):
        name += "-" + hashlib.sha256(queue.encode()).hexdigest()[:12]
    # A queue's name can have any suffix, so the step comes before the dot.
    return f"{namespace}-priority{step}.{name}" if step else f"{namespace}.{name}"


def queue_topics(namespace: str, queue: str, steps: Sequence[int]) -> dict[str, int]:
    """Return all topics of a Celery queue, each with its step. Without steps, there is one."""
    return {queue_topic(namespace, queue, step): step for step in steps or (0,)}


def control_topic(namespace: str) -> str:
    """Return the topic of remote-control commands, their replies, and broadcast tasks."""
    return f"{namespace}-control"


def events_topic(namespace: str) -> str:
    """Return the topic of monitoring events."""
    return f"{namespace}-events"


def results_topic(namespace: str) -> str:
    """Return the topic of the ``rpc://`` result backend."""
    return f"{namespace}-results"


def bindings_topic(namespace: str) -> str:
    """Return the compacted topic that stores which queues are bound to which exchanges."""
    return f"{namespace}-bindings"
