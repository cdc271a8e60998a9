"""Reports denials and rejected credentials to the application, and explains missing topics.

A denial does not stop a consumer. The denied request is retried, so that a later grant takes
effect, and one poll raises the error after each attempt. The other polls return records as usual.

This module does no I/O, and receives the monotonic time as ``now_ms``.
"""

from collections.abc import Set
from functools import partial

from millstream._client import methods
from millstream._client.cluster import ClusterCache
from millstream._client.retry import DENIAL_PAUSE_MS, is_denial
from millstream._client.topic_lookup import TopicLookup
from millstream._consumer.effects import UnaryCall
from millstream._errors import MillstreamError, UnknownTopicError
from millstream._loggers import get_logger

_log = get_logger("millstream")
# The partitions of a topic are denied one after another, and should cause one error.
_QUIET_MS = DENIAL_PAUSE_MS // 2


class Denials:
    """The denials that the application has not received yet."""

    def __init__(self) -> None:
        # By message, oldest first.
        self.pending: dict[str, MillstreamError] = {}
        self._quiet_until_ms: dict[str, int] = {}

    def report(self, error: MillstreamError, now_ms: int) -> None:
        """Queue an error for the next poll, unless the same error was queued a moment ago."""
        quiet = self._quiet_until_ms
        if quiet.get(error.message, now_ms) <= now_ms:
            self._quiet_until_ms = {text: ms for text, ms in quiet.items() if ms > now_ms}
            self._quiet_until_ms[error.message] = now_ms + _QUIET_MS
            # Queue a copy, because raising an error adds to its traceback.
            self.pending[error.message] = type(error)(error.message, details=error.details)

    def take(self) -> MillstreamError:
        """Remove and return the oldest pending error."""
        return self.pending.pop(next(iter(self.pending)))


class MissingTopics:
    """Finds out whether a topic that the watch reports as missing is in fact forbidden."""

    def __init__(self, cluster: ClusterCache, denials: Denials, call_timeout_ms: int) -> None:
        self._cluster = cluster
        self._denials = denials
        self._call_timeout_ms = call_timeout_ms
        # When to describe each missing topic; None if it is being described, or does not exist.
        self._due_ms: dict[str, int | None] = {}

    def next_tick_ms(self) -> int | None:
        """Return the time at which ``take`` must next be called, or None if no timer is needed."""
        return min((ms for ms in self._due_ms.values() if ms is not None), default=None)

    def take(self, missing: Set[str], now_ms: int, *, as_member: bool) -> list[UnaryCall]:
        """Return the calls that are due. A member learns of denials from its coordinator."""
        self._due_ms = {name: self._due_ms.get(name, now_ms) for name in sorted(missing)}
        calls = []
        for name, due_ms in self._due_ms.items():
            if due_ms is not None and due_ms <= now_ms:
                self._due_ms[name] = None
                request = TopicLookup(self._cluster, name).describe_request(create=False)
                answered = partial(self._answered, name, as_member)
                calls.append(
                    UnaryCall(
                        methods.DESCRIBE_TOPICS, request, False, self._call_timeout_ms, answered
                    )
                )
        return calls

    def _answered(
        self, name: str, as_member: bool, _: object, error: MillstreamError | None, now_ms: int
    ) -> None:
        if error is None or name not in self._due_ms or (as_member and is_denial(error)):
            return
        if is_denial(error):
            self._denials.report(error, now_ms)
        elif isinstance(error, UnknownTopicError) or not error.retriable:
            _log.warning(
                "no topic is named %r; the consumer will read it as soon as it is created", name
            )
            return
        self._due_ms[name] = now_ms + DENIAL_PAUSE_MS
