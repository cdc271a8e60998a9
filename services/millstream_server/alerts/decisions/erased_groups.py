"""Recognizes the groups whose values come from erased lines, and removes them from a state.

Alerts store no lines, but they do store the values of the fields that a rule groups by, and the
type and frames of a new exception.
"""

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Mapping, Sequence
from hashlib import blake2b

import msgspec

from millstream_server.alerts.decisions.rule import EvaluatedRule
from millstream_server.alerts.decisions.state import Alert, RuleState
from millstream_server.alerts.decisions.wording import shown_group
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.search.language.erasure_query import erasure_filter
from millstream_server.search.language.parser import parse_query, required_terms
from millstream_server.search.terms.mentions import Mentions

_EXAMPLES = ", such as "


class ErasedGroups(ABC):
    """The groups that an erasure removes. It remembers the groups that it has judged."""

    def __init__(self, reads_erased: Callable[[tuple[str, ...]], bool]) -> None:
        """``reads_erased`` returns True if a rule's topics include one of the erasure's."""
        self._reads_erased = reads_erased
        #: The digests of the groups that stay, and of those that go.
        self.kept: set[int] = set()
        self.erased: set[int] = set()
        #: The fields of the groups that matched only a part of the query.
        self.similar_fields: set[str] = set()

    @abstractmethod
    def _is_erased(self, group: Mapping[str, str]) -> bool: ...

    @abstractmethod
    def _has_erased_example(self, examples: str) -> bool: ...

    def has_group(self, topics: Sequence[str], group: Mapping[str, str]) -> bool:
        """Return True if this group of a rule with these topics is erased."""
        if not group or not self._reads_erased(tuple(topics)):
            return False
        return self._remember(_group_digest(group), is_erased=self._is_erased(group))

    def has_example(self, topics: Sequence[str], message: str) -> bool:
        """Return True if the message of an overflow names an erased group."""
        examples = message.partition(_EXAMPLES)[2]
        if not examples or not self._reads_erased(tuple(topics)):
            return False
        return self._remember(_digest(examples), is_erased=self._has_erased_example(examples))

    def _remember(self, digest: int, *, is_erased: bool) -> bool:
        (self.erased if is_erased else self.kept).add(digest)
        return is_erased

    def has_alert(self, rule: EvaluatedRule, alert: Alert) -> bool:
        """Return True if an alert has a value of an erased group."""
        if not rule.reads_lines:
            return False
        if alert.role == "overflow":
            return self.has_example(rule.topics, alert.message)
        return self.has_group(rule.topics, shown_group(rule, alert))

    def remove_from(self, state: RuleState) -> int:
        """Remove the erased groups, and return their number. No resolution is sent, because it
        would repeat the values."""
        rule = state.rule
        expected = state.expected or {}
        alerts = state.alerts | state.pending | state.waiting_alerts()
        keys = {key for key, alert in alerts.items() if self.has_alert(rule, alert)}
        for key, labels in expected.items():
            if self.has_group(rule.topics, dict(zip(rule.group_by, labels, strict=True))):
                keys.add(key)
        for key in keys:
            state.alerts.pop(key, None)
            state.pending.pop(key, None)
            state.undecided.pop(key, None)
            state.covered_ms.pop(key, None)
            state.delayed.discard(key)
            expected.pop(key, None)
        held = [alert for alert in state.held if not self.has_alert(rule, alert)]
        count = len(keys) + len(state.held) - len(held)
        state.held = held
        if state.overflow is not None and self.has_alert(rule, state.overflow):
            state.overflow.message = state.overflow.message.partition(_EXAMPLES)[0]
            count += 1
        return count


class MatchingGroups(ErasedGroups):
    """A group is erased if a line that has only the group's fields matches the query."""

    def __init__(self, query: str, reads_erased: Callable[[tuple[str, ...]], bool]) -> None:
        super().__init__(reads_erased)
        query = erasure_filter(query).rest
        term = parse_query(query, Mentions.EVERYWHERE)
        assert term is not None
        self._term = term
        self._parts = [part for _, part in required_terms(query)]

    def _is_erased(self, group: Mapping[str, str | list[str]]) -> bool:
        line = ParsedLine("", None, msgspec.json.encode(dict(group)), ())
        # A negation matches without any text, and says nothing about the group.
        if self._term.matches(line) and any(self._term.matched_texts(line)):
            return True
        if any(part.matches(line) and any(part.matched_texts(line)) for part in self._parts):
            self.similar_fields.update(group)
        return False

    def _has_erased_example(self, examples: str) -> bool:
        """The examples do not name their fields, so each field of the query gets all values."""
        groups = examples.split(", ")
        values = {examples, *groups, *(value for group in groups for value in group.split("/"))}
        fields = [condition.field.name for condition in self._term.conditions()] or ["group"]
        return self._is_erased(dict.fromkeys(fields, sorted(values)))


class UnknownGroups(ErasedGroups):
    """Takes the place of a query that is lost. A group is erased unless the query has kept it.

    Digests of the erased groups would be smaller, but would let anybody test guesses of the secret.
    They would also miss the groups that the evaluator found in the lines after the confirmation.
    """

    def __init__(
        self, known: Iterable[int], reads_erased: Callable[[tuple[str, ...]], bool]
    ) -> None:
        """``known`` is ``MatchingGroups.kept``."""
        super().__init__(reads_erased)
        self._known = set(known)

    def _is_erased(self, group: Mapping[str, str]) -> bool:
        return _group_digest(group) not in self._known

    def _has_erased_example(self, examples: str) -> bool:
        return _digest(examples) not in self._known


def _group_digest(group: Mapping[str, str]) -> int:
    return _digest(sorted(group.items()))


def _digest(value: object) -> int:
    """Return a digest that stays the same in later releases, because notes store it."""
    return int.from_bytes(blake2b(msgspec.json.encode(value), digest_size=8).digest())
