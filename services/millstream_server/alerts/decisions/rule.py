"""A rule as the evaluator uses and stores it."""

from decimal import Decimal
from math import gcd

from msgspec import Struct

from millstream_metadata.exact_case import ANY_CASE
from millstream_metadata.security.principals import principal_text
from millstream_protocol.v1.metadata_command_pb2 import AlertRuleRecord
from millstream_server.alerts.kinds import ABSENCE_KINDS, KINDS, LINE_KINDS, Kind, RuleSelection
from millstream_server.alerts.numbers import Measured, exact_number, number_of
from millstream_server.search.language.parser import quote_positions
from millstream_server.search.standing.arrivals.ranges import LATE_MS
from millstream_server.search.standing.windows.model import StandingQuery

_SHORT_STEP_MS = 1000
# The count, and the statistics that are zero without lines.
_TOTALS = ("", "sum", "distinct", "occurrences")
_MONOTONIC = ("", "max", "distinct", "occurrences")


class EvaluatedRule(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """``AlertRule`` and ``AlertRuleRecord`` document the fields. The evaluator stores its own copy,
    because it must resolve the alerts of a rule that has been changed or deleted."""

    rule_id: str
    name: str
    kind: Kind
    topics: tuple[str, ...]
    window_ms: int
    updated_ms: int
    owner: str = ""
    query: str = ""
    above: float = 0.0
    statistic: str = ""
    group_by: tuple[str, ...] = ()
    baseline_ms: int = 0
    destinations: tuple[str, ...] = ()
    labels: dict[str, str] = {}
    description: str = ""
    muted_until_ms: int = 0
    for_ms: int = 0
    keep_firing_ms: int = 0
    remind_ms: int = 0
    group_ids: tuple[str, ...] = ()
    findings: tuple[str, ...] = ()
    ignored_findings: tuple[str, ...] = ()
    names_positions: bool = False
    exact_above: str = ""
    below: float = 0.0
    exact_below: str = ""

    @property
    def threshold(self) -> Decimal:
        """``above`` or ``below`` with all its digits."""
        if self.kind == "below":
            return exact_number(self.below, self.exact_below)
        return exact_number(self.above, self.exact_above)

    def is_crossed_by(self, group: Measured) -> bool:
        """Return True if a value is beyond the threshold. Only equal doubles need their digits."""
        if group.value is None:
            return False
        is_below = self.kind == "below"
        if group.value == (self.below if is_below else self.above):
            return self.is_beyond(number_of(group))
        return group.value < self.below if is_below else group.value > self.above

    def is_beyond(self, number: Decimal) -> bool:
        """Return True if a number is on the side of the threshold on which the rule fires."""
        return number < self.threshold if self.kind == "below" else number > self.threshold

    def severity(self, measured: Measured) -> Decimal:
        """Return a number that is highest for the worst value."""
        number = number_of(measured)
        return number.copy_negate() if self.kind == "below" else number

    @property
    def function(self) -> str:
        """The function of the statistic, such as ``sum``. Empty for the count."""
        return self.statistic.partition("(")[0].strip().lower()

    @property
    def only_grows(self) -> bool:
        """True if further lines cannot lower the value. They can lower a sum, as refunds do."""
        return self.function in _MONOTONIC

    @property
    def empty_value(self) -> float | None:
        """The value of a group that has no lines, or no values for the statistic."""
        is_zero = self.function in _TOTALS if self.kind == "below" else not self.statistic
        return 0 if is_zero else None

    @property
    def fires_on_absence(self) -> bool:
        """True if a lack of lines can fire the rule, so that it judges only complete windows."""
        return self.kind in ABSENCE_KINDS

    @property
    def expects_lines(self) -> bool:
        """True if a window without lines fires the rule."""
        if self.kind == "below":
            return self.empty_value == 0 and self.below > 0
        return self.kind == "silence"

    @property
    def wait_ms(self) -> int:
        """How long after its end the rule first judges a window."""
        return LATE_MS if self.kind == "below" else 0

    @property
    def search_query(self) -> str:
        """The query, as a search has to spell it."""
        return self.query if self.names_positions else quote_positions(self.query)

    @property
    def reads_lines(self) -> bool:
        """True if the rule counts lines, and False if it observes consumers or health."""
        return self.kind in LINE_KINDS

    @property
    def selection(self) -> RuleSelection:
        """What the rule can select."""
        return RuleSelection(self.kind, self.topics, self.group_ids)

    @property
    def subject(self) -> tuple[object, ...]:
        """The fields that give the rule's alerts their meaning. Alerts survive other changes."""
        findings = self.findings, self.ignored_findings
        query = self.query.removeprefix(f"{ANY_CASE} ")  # An upgrade may add this prefix.
        return self.selection, query, self.statistic, self.group_by, findings

    def step_ms(self, interval_ms: int) -> int:
        """Return the time between the ends of two windows. A short window gets a step that divides
        it, so that it has its exact length, and no line falls between two windows."""
        if self.window_ms >= LATE_MS:
            return interval_ms
        return max(gcd(self.window_ms, interval_ms), min(interval_ms, _SHORT_STEP_MS))

    def standing_query(self, step_ms: int) -> StandingQuery:
        """Return the query that supplies the rule's values."""
        return StandingQuery(
            topics=self.topics,
            query=self.search_query,
            fields=self.group_by,
            statistic=self.statistic,
            by_signature=self.kind == "new_pattern",
            window_ms=self.window_ms,
            step_ms=step_ms,
            lookback_ms=self.baseline_ms and self.baseline_ms + self.window_ms,
        )

    def narrowed(self, condition: str) -> str:
        """Return the rule's query with a further condition."""
        if self.query.strip() and condition:
            return f"({self.search_query}) {condition}"
        return condition or self.search_query


def rule_of(record: AlertRuleRecord) -> EvaluatedRule:
    """Convert a rule of the metadata."""
    rule = record.rule
    return EvaluatedRule(
        rule_id=record.rule_id,
        name=rule.name,
        kind=KINDS[rule.kind],
        topics=tuple(rule.topics),
        window_ms=rule.window_ms,
        updated_ms=record.updated_ms,
        owner=principal_text(record.owner.user),
        query=rule.query,
        above=rule.above,
        exact_above=rule.exact_above,
        below=rule.below,
        exact_below=rule.exact_below,
        statistic=rule.statistic,
        group_by=tuple(rule.group_by),
        baseline_ms=rule.baseline_ms,
        destinations=tuple(rule.destinations),
        labels=dict(sorted(rule.labels.items())),
        description=rule.description,
        muted_until_ms=record.muted_until_ms,
        for_ms=rule.for_ms,
        keep_firing_ms=rule.keep_firing_ms,
        remind_ms=rule.remind_ms,
        group_ids=tuple(rule.group_ids),
        findings=tuple(rule.findings),
        ignored_findings=tuple(rule.ignored_findings),
        names_positions=record.names_positions,
    )
