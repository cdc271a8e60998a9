"""Reports the policies that are dropping errors. No I/O.

A drop may be deliberate, so the finding is a note, which changes no exit code.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator

from millstream_protocol.v1.broker_policy_service_pb2 import TopicPolicyCounts
from millstream_server.cluster.health_rules import Finding, FindingCode, Severity
from millstream_server.policies.risks import RECENT_MINUTES, dropping_risk
from millstream_server.runtime.text.code_spans import as_code

_MINUTE_MS = 60_000
_NAMED_POLICIES_MAX = 3


class RecentCount:
    """A count of the current minute and the ``RECENT_MINUTES`` before it."""

    def __init__(self) -> None:
        self._by_minute: Counter[int] = Counter()

    def add(self, count: int, now_ms: int) -> None:
        """Add to the current minute."""
        self._expire(now_ms)
        self._by_minute[now_ms // _MINUTE_MS] += count

    def total(self, now_ms: int) -> int:
        """Return the sum of the recent minutes."""
        self._expire(now_ms)
        return self._by_minute.total()

    def _expire(self, now_ms: int) -> None:
        first = now_ms // _MINUTE_MS - RECENT_MINUTES
        for minute in [minute for minute in self._by_minute if minute < first]:
            del self._by_minute[minute]


def error_findings(
    counts: Iterable[TopicPolicyCounts], may_describe: Callable[[str], bool]
) -> Iterator[Finding]:
    """Yield the findings for the counts of all brokers. Like ``ListPolicies``, they omit the topics
    that the caller may not describe."""
    errors: Counter[str] = Counter()
    for own in counts:
        if own.counts.recent_error_lines and may_describe(own.topic):
            errors[own.policy] += own.counts.recent_error_lines
    texts = [
        f"the policy {as_code(name)} {dropping_risk(error_count)}"
        for name, error_count in errors.most_common(_NAMED_POLICIES_MAX)
    ]
    if len(errors) > len(texts):
        texts.append(f"{len(errors)} policies are dropping errors; see `millstream policy list`")
    for text in texts:
        yield Finding(FindingCode.POLICY_DROPS_ERRORS, Severity.OK, text, advisory=True)
