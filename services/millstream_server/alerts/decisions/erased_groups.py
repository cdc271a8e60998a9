"""Recognizes the groups whose values come from erased lines, and removes them from a state.

Alerts store no lines, but they do store the values of the fields that a rule groups by.
"""

from collections.abc import Callable, Mapping, Sequence

import msgspec

from millstream_server.alerts.decisions.rule import Rule
from millstream_server.alerts.decisions.state import Alert, RuleState
from millstream_server.alerts.decisions.wording import group_of
from millstream_server.logs.line.fields import Line
from millstream_server.logs.queries.language.parser import parse_query, required_terms

_EXAMPLES = ", such as "


class ErasedGroups:
    """A group is erased if a line that has only the group's fields matches the query."""

    def __init__(self, query: str, reads_erased: Callable[[tuple[str, ...]], bool]) -> None:
        """``reads_erased`` returns True if a rule's topics include one of the erasure's."""
        term = parse_query(query)
        assert term is not None
        self._term = term
        self._parts = [part for _, part in required_terms(query)]
        self._reads_erased = reads_erased
        #: The fields of the groups that matched only a part of the query.
        self.similar_fields: set[str] = set()

    def has_group(self, topics: Sequence[str], group: Mapping[str, str | list[str]]) -> bool:
        """Return True if this group of a rule with these topics is erased."""
        if not group or not self._reads_erased(tuple(topics)):
            return False
        line = Line("", None, msgspec.json.encode(dict(group)), ())
        # A negation matches without any text, and says nothing about the group.
        if self._term.matches(line) and any(self._term.matched_texts(line)):
            return True
        if any(part.matches(line) and any(part.matched_texts(line)) for part in self._parts):
            self.similar_fields.update(group)
        return False

    def has_example(self, topics: Sequence[str], message: str) -> bool:
        """Return True if the message of an overflow names an erased group. It does not say which
        field a value belongs to, so each field of the query gets all values."""
        examples = message.partition(_EXAMPLES)[2]
        if not examples:
            return False
        groups = examples.split(", ")
        values = {examples, *groups, *(value for group in groups for value in group.split("/"))}
        fields = [condition.field.name for condition in self._term.conditions()] or ["group"]
        return self.has_group(topics, dict.fromkeys(fields, sorted(values)))

    def has_alert(self, rule: Rule, alert: Alert) -> bool:
        """Return True if an alert has a value of an erased group."""
        if alert.role == "overflow":
            return self.has_example(rule.topics, alert.message)
        return self.has_group(rule.topics, group_of(rule, alert))

    def remove_from(self, state: RuleState) -> int:
        """Remove the erased groups, and return their number. No resolution is sent, because it
        would repeat the values."""
        rule, expected = state.rule, state.expected or {}
        keys = {key for key, alert in state.alerts.items() if self.has_alert(rule, alert)}
        for key, labels in expected.items():
            if self.has_group(rule.topics, dict(zip(rule.group_by, labels, strict=True))):
                keys.add(key)
        for key in keys:
            state.alerts.pop(key, None)
            state.covered_ms.pop(key, None)
            state.delayed.discard(key)
            expected.pop(key, None)
        held = [alert for alert in state.held if not self.has_alert(rule, alert)]
        count, state.held = len(keys) + len(state.held) - len(held), held
        if state.overflow is not None and self.has_alert(rule, state.overflow):
            state.overflow.message = state.overflow.message.partition(_EXAMPLES)[0]
            count += 1
        return count
