"""Counts the records that the policies have affected on this broker."""

from collections import Counter
from collections.abc import Callable, Container, Iterable, Iterator
from typing import NamedTuple

from prometheus_client.core import CounterMetricFamily, Metric
from prometheus_client.registry import Collector

from millstream.v1.policy_service_pb2 import PolicyCounts
from millstream_protocol.v1.broker_policy_service_pb2 import TopicPolicyCounts
from millstream_server.policies.dropped_errors import RecentCount
from millstream_server.policies.rewriting.messages import PolicyRule, RuleCount, TopicRules
from millstream_server.runtime.system.interfaces import Clock


class _RecentCounts(NamedTuple):
    #: The rule that was applied, because an append can complete after a change of it.
    rule: PolicyRule
    errors: RecentCount
    rejected: RecentCount
    passed: RecentCount


class PolicyCounters(Collector):
    """The counts since the broker's start, by the names of the policy and the topic."""

    def __init__(self, clock: Clock, rules_of: Callable[[str], Container[PolicyRule]]) -> None:
        """``rules_of`` returns the rules that now apply to the topic with a name."""
        self._clock = clock
        self._rules_of = rules_of
        self._lines: Counter[tuple[str, str]] = Counter()
        self._bytes: Counter[tuple[str, str]] = Counter()
        self._errors: Counter[tuple[str, str]] = Counter()
        self._rejected: Counter[tuple[str, str]] = Counter()
        self._passed: Counter[tuple[str, str]] = Counter()
        self._recent: dict[tuple[str, str], _RecentCounts] = {}
        #: The appends that were rejected because their policies could not be applied.
        self.failed_appends = 0

    def add(self, rules: TopicRules, counts: Iterable[RuleCount]) -> None:
        """Count the records of one append."""
        for count in counts:
            key = count.name, rules.topic
            self._lines[key] += count.line_count
            self._bytes[key] += count.size_bytes
            self._errors[key] += count.error_count
            self._rejected[key] += count.rejected_count
            self._passed[key] += count.passed_count
            if count.error_count or count.rejected_count or count.passed_count:
                self._add_recent(rules, count)

    def _add_recent(self, rules: TopicRules, count: RuleCount) -> None:
        key = count.name, rules.topic
        rule = next(rule for rule in rules.rules if rule.name == count.name)
        recent = self._recent.get(key)
        if recent is None or recent.rule != rule:
            recent = _RecentCounts(rule, RecentCount(), RecentCount(), RecentCount())
            self._recent[key] = recent
        now_ms = self._clock.monotonic_ms()
        recent.errors.add(count.error_count, now_ms)
        recent.rejected.add(count.rejected_count, now_ms)
        recent.passed.add(count.passed_count, now_ms)

    def keep_only(self, policy_names: Container[str], topic_names: Container[str]) -> None:
        """Forget the policies and the topics that have been deleted."""
        for policy, topic in list(self._lines):
            if policy not in policy_names or topic not in topic_names:
                for totals in (
                    self._lines,
                    self._bytes,
                    self._errors,
                    self._rejected,
                    self._passed,
                ):
                    del totals[policy, topic]
                self._recent.pop((policy, topic), None)

    def messages(self) -> Iterator[TopicPolicyCounts]:
        """Yield the counts of each policy and topic."""
        for (policy, topic), line_count in self._lines.items():
            counts = PolicyCounts(lines=line_count, size_bytes=self._bytes[policy, topic])
            recent = self._recent.get((policy, topic))
            if recent is not None and recent.rule in self._rules_of(topic):
                now_ms = self._clock.monotonic_ms()
                counts.recent_error_lines = recent.errors.total(now_ms)
                counts.recent_rejected_records = recent.rejected.total(now_ms)
                counts.recent_passed_records = recent.passed.total(now_ms)
            yield TopicPolicyCounts(policy=policy, topic=topic, counts=counts)

    def describe(self) -> Iterable[Metric]:
        """Declare no metrics in advance, since no other collector uses these names."""
        return ()

    def collect(self) -> Iterator[Metric]:
        """Yield all series."""
        yield _by_policy(
            "millstream_policy_records",
            "Records that a policy has masked, dropped or left out of its sample on this leader.",
            self._lines,
        )
        yield _by_policy(
            "millstream_policy_bytes",
            "The size of the values of `millstream_policy_records_total`, as they were sent.",
            self._bytes,
        )
        yield _by_policy(
            "millstream_policy_dropped_errors",
            "Records with `level>=error` that a policy has dropped or left out of its sample.",
            self._errors,
        )
        yield _by_policy(
            "millstream_policy_rejected_records",
            "Records that a mask has rejected, because it matches a binary part of them, or their "
            "key in a compacted topic.",
            self._rejected,
        )
        yield _by_policy(
            "millstream_policy_passed_records",
            "Records that were stored although a mask matches a binary part of them.",
            self._passed,
        )
        yield CounterMetricFamily(
            "millstream_policy_failed_appends",
            "Appends that senders must retry, because their policies could not be applied.",
            self.failed_appends,
        )


def _by_policy(name: str, description: str, counts: Counter[tuple[str, str]]) -> Metric:
    totals: Counter[str] = Counter()
    for (policy, _), count in counts.copy().items():  # A scrape runs on another thread.
        totals[policy] += count
    family = CounterMetricFamily(name, description, labels=["policy"])
    for policy, total in sorted(totals.items()):
        family.add_metric([policy], total)
    return family
