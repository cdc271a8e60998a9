"""Finds the policies because of which a search may lack lines. No I/O.

A policy acts when a line arrives, whereas a search selects lines by their own times. An old file
can be imported at any time, so a policy also concerns all times before it began.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime
from functools import cache, lru_cache
from typing import NamedTuple

from millstream.shared.wording import shortened
from millstream.v1.policy_service_pb2 import Policy
from millstream.v1.search_service_pb2 import RemovingPolicy, SearchProgress
from millstream_metadata.catalog import ENDED_POLICIES_MAX, Catalog
from millstream_metadata.default_retention import LOG_RETENTION_MS, NO_LIMIT, as_topic_configs
from millstream_metadata.image import Image, TopicState
from millstream_metadata.topics.topic_config import settings
from millstream_server.cluster.topic_scope import Scope
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.own_values.levels import LEVEL
from millstream_server.logs.formats.level_names import LEVELS
from millstream_server.runtime.text.code_spans import as_code
from millstream_server.runtime.text.log_topics import LogTopics, selects
from millstream_server.search.language.parser import QueryError, required_terms
from millstream_server.search.terms.levels import ComparesLevel

# Brokers delete whole segments, so a record can stay for this many times the retention.
_RETENTION_FACTOR = 2
_CONDITION_LENGTH_MAX = 200
_DESCRIBED_DEFINITIONS_MAX = 3
# A change reads the clock twice: for the end of one period, and for the start of the next.
_CHANGE_MS = 1000


class _Period(NamedTuple):
    """A definition that drops or samples lines, and the time in which it applied."""

    policy: Policy
    start_ms: int
    #: None if the definition still applies.
    end_ms: int | None


class Removals:
    """The value of ``SearchProgress.removing_policies`` in one search."""

    def __init__(self, query: str, scope: Scope, log_topics: LogTopics, now_ms: int) -> None:
        self._query = query
        self._scope = scope
        self._log_topics = log_topics
        self._now_ms = now_ms
        # A followed search responds several times a second. The image changes less often, and its
        # catalog and the searched topics rarely do.
        self._image: Image | None = None
        self._topic_names: list[str] = []
        self._found: list[RemovingPolicy] = []

    def policies(self, image: Image, progress: SearchProgress) -> list[RemovingPolicy]:
        """Return one entry for each name. The last entry has no name if the catalog has forgotten
        definitions that may concern the search. ``progress`` supplies the time range."""
        catalog = image.catalog
        if not (catalog.policies or catalog.ended_policies):
            return []
        if image is self._image:
            return self._found
        topics = [
            topic
            for topic in self._scope.topics(image)
            if not (topic.internal or settings(topic.configs, {}).cleanup_compact)
        ]
        names = [topic.name for topic in topics]
        if self._image is None or catalog is not self._image.catalog or names != self._topic_names:
            self._found = list(self._find(image, topics, progress)) if topics else []
        self._image = image
        self._topic_names = names
        return self._found

    def _find(
        self, image: Image, topics: Sequence[TopicState], progress: SearchProgress
    ) -> Iterator[RemovingPolicy]:
        first_ms = self._first_ms(image, topics, progress.since_ms)

        @cache
        def has_searched_topic(entries: tuple[str, ...]) -> bool:
            return any(selects(entries, topic.name, self._log_topics) for topic in topics)

        periods_by_name = defaultdict(list)
        for period in _periods(image.catalog):
            policy = period.policy
            if (
                (period.end_ms is None or period.end_ms >= first_ms)
                and has_searched_topic(tuple(policy.topics))
                and not _are_disjoint(self._query, policy.where)
            ):
                periods_by_name[policy.name].append(period)
        for name, periods in periods_by_name.items():
            yield RemovingPolicy(name=name, description=_description(_joined(periods)))
        ended = image.catalog.ended_policies
        if len(ended) >= ENDED_POLICIES_MAX and first_ms <= ended[0].end_ms:
            description = (
                f"Other policies may have removed lines until {_time(ended[0].end_ms)}: the "
                f"cluster remembers only {ENDED_POLICIES_MAX} former definitions."
            )
            yield RemovingPolicy(description=description)

    def _first_ms(self, image: Image, topics: Sequence[TopicState], since_ms: int) -> int:
        """Return the earliest arrival of a line that the search could find. Without the retention,
        every search that has no start would mention a deleted policy forever."""
        defaults = as_topic_configs({LOG_RETENTION_MS: NO_LIMIT, **image.retention.applied()})
        longest_ms = 0
        for topic in topics:
            retention_ms, _ = settings(topic.configs, defaults).retention_limits
            if retention_ms is None:
                return since_ms
            longest_ms = max(longest_ms, retention_ms)
        return max(since_ms, self._now_ms - _RETENTION_FACTOR * longest_ms)


def _periods(catalog: Catalog) -> Iterator[_Period]:
    """Yield the current definitions by name, and then the former ones, the latest first."""
    for _, record in sorted(catalog.policies.items()):
        if not record.policy.HasField("mask"):
            yield _Period(record.policy, record.updated_ms, None)
    for ended in reversed(catalog.ended_policies):
        yield _Period(ended.policy, ended.start_ms, ended.end_ms)


def _are_disjoint(query: str, condition: str) -> bool:
    """True if no line can match both queries, as with ``level>=error`` and ``level=debug``.

    Only the level proves this, because any other field can have several values. A line with
    the tags ``shop`` and ``cart`` matches a condition on either tag.
    """
    return _possible_levels(query).isdisjoint(_possible_levels(condition))


@lru_cache(maxsize=1024)
def _possible_levels(query: str) -> frozenset[str]:
    """Return the levels that a matching line can have. The empty text stands for no known level."""
    try:
        terms = [term for _, term in required_terms(query)]
    except QueryError:  # A newer broker may have accepted the policy.
        terms = []
    tests = [
        term for term in terms if isinstance(term, ComparesLevel) and term.field.name == LEVEL.name
    ]
    possible = set()
    for level in ("", *(names[0] for names in LEVELS)):
        line = ParsedLine("", None, f'{{"level":"{level}"}}'.encode(), ())
        if all(test.matches(line) for test in tests):
            possible.add(level)
    return frozenset(possible)


def _joined(periods: Sequence[_Period]) -> list[_Period]:
    """Join adjacent periods with the same definition, such as those around a confirmation."""
    joined = [periods[0]]
    for period in periods[1:]:
        later = joined[-1]
        is_adjacent = period.end_ms is not None and abs(later.start_ms - period.end_ms) < _CHANGE_MS
        if is_adjacent and period.policy == later.policy:
            joined[-1] = later._replace(start_ms=period.start_ms)
        else:
            joined.append(period)
    return joined


def _description(periods: Sequence[_Period]) -> str:
    """Describe the definitions of one policy, of which the latest comes first."""
    effects = list(map(_effect, periods[:_DESCRIBED_DEFINITIONS_MAX]))
    if len(periods) > len(effects):
        effects.append("had earlier definitions")
    return f"The policy {as_code(periods[0].policy.name)} {', and '.join(effects)}."


def _effect(period: _Period) -> str:
    policy = period.policy
    condition = shortened(" ".join(policy.where.split()), _CONDITION_LENGTH_MAX)
    lines = f"the lines with {as_code(condition)}" if condition else "all lines"
    action = f"dropped {lines}"
    if policy.HasField("sample"):
        action = f"kept only {100 * policy.sample.kept_share:g}% of {lines}"
    if period.end_ms is None:
        return f"has {action} since {_time(period.start_ms)}"
    return f"{action} from {_time(period.start_ms)} to {_time(period.end_ms)}"


def _time(time_ms: int) -> str:
    return f"{datetime.fromtimestamp(time_ms // 1000, UTC):%Y-%m-%d %H:%M} UTC"
