"""The kinds of rule, and what a rule of each kind can select. No I/O."""

from collections.abc import Sequence
from typing import Literal, NamedTuple

from millstream.v1 import alert_service_pb2 as pb

Kind = Literal[
    "threshold",
    "below",
    "silence",
    "new_pattern",
    "lag",
    "backlog",
    "stuck",
    "retention",
    "dead_letters",
    "health",
]
KINDS: dict["pb.AlertKind.ValueType", Kind] = {
    pb.ALERT_KIND_THRESHOLD: "threshold",
    pb.ALERT_KIND_BELOW: "below",
    pb.ALERT_KIND_SILENCE: "silence",
    pb.ALERT_KIND_NEW_PATTERN: "new_pattern",
    pb.ALERT_KIND_LAG: "lag",
    pb.ALERT_KIND_BACKLOG: "backlog",
    pb.ALERT_KIND_STUCK: "stuck",
    pb.ALERT_KIND_RETENTION: "retention",
    pb.ALERT_KIND_DEAD_LETTERS: "dead_letters",
    pb.ALERT_KIND_HEALTH: "health",
}
LINE_KINDS = frozenset({"threshold", "below", "silence", "new_pattern"})
#: A lack of lines can fire these, so they need to know that a window has all its lines.
ABSENCE_KINDS = frozenset({"below", "silence"})
#: These watch only consumer groups. The health check covers the same problems of queues.
GROUP_KINDS = frozenset({"stuck", "retention"})
CONSUMER_KINDS = GROUP_KINDS | {"lag", "backlog", "dead_letters"}


class RuleSelection(NamedTuple):
    """What a rule can select, which decides who may see it."""

    kind: Kind
    topics: Sequence[str]
    group_ids: Sequence[str]


def selection_of(rule: pb.AlertRule) -> RuleSelection:
    """Return the selection of a valid rule."""
    return RuleSelection(KINDS[rule.kind], rule.topics, rule.group_ids)


def selection_of_event(event: pb.AlertEvent) -> RuleSelection:
    """Return the selection that the rule of an event had. All rules on lines have the same."""
    kind = KINDS[event.rule_kind or pb.ALERT_KIND_THRESHOLD]
    return RuleSelection(kind, event.topics, event.group_ids)


def watches_lines(rule: pb.AlertRule) -> bool:
    """True if a rule counts lines, and False if it observes consumers or health."""
    return KINDS.get(rule.kind) in LINE_KINDS
