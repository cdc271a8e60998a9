"""The warnings of one rule about the wrong clocks whose lines it matches."""

from collections.abc import Container
from typing import NamedTuple

from millstream.shared.units.formats import format_duration
from millstream_server.alerts.decisions.rule import EvaluatedRule
from millstream_server.alerts.decisions.wording import clock_error
from millstream_server.runtime.text.code_spans import as_code
from millstream_server.search.standing.arrivals.topic import ClockReport

_WARNING_MS = 15 * 60_000
_KEPT_MAX = 32
_SHOWN_MAX = 4


class ArrivalWarning(NamedTuple):
    """Says that a rule matches some lines of a report."""

    topic: str
    report: ClockReport
    #: Such as "the service `shop`". Empty if it is unknown.
    sender: str = ""

    @property
    def text(self) -> str:
        """The sentences for people."""
        return (
            f"The timestamps of {self.sender or 'a sender'} in {as_code(self.topic)} are "
            f"{clock_error(self.report.lag_ms)}, so its lines count when they arrive. Check its "
            "clock and its time zone, and whether its lines are delayed. This warning ends "
            f"{format_duration(_WARNING_MS)} after the last such line."
        )

    def replaces(self, earlier: "ArrivalWarning") -> bool:
        """True for the same clock."""
        is_alike = (self.report.lag_ms < 0) == (earlier.report.lag_ms < 0)
        return is_alike and (self.topic, self.sender) == (earlier.topic, earlier.sender)


class ArrivalWarnings:
    """The warnings end when the rule gets another query or owner."""

    def __init__(self) -> None:
        self._warnings: list[ArrivalWarning] = []
        self._scope: object = None

    def add(self, rule: EvaluatedRule, warning: ArrivalWarning) -> None:
        """Keep a warning about the lines that this definition of the rule matches."""
        earlier = self._warnings if self._scope == _scope_of(rule) else []
        self._warnings = [warning, *(each for each in earlier if not warning.replaces(each))]
        del self._warnings[_KEPT_MAX:]
        self._scope = _scope_of(rule)

    def current(
        self, rule: EvaluatedRule, readable: Container[str], now_ms: int
    ) -> list[ArrivalWarning]:
        """Return the newest few warnings that have not ended."""
        if self._scope != _scope_of(rule):
            return []
        warnings = [
            each
            for each in self._warnings
            if each.topic in readable and now_ms - each.report.lines.last_arrival_ms < _WARNING_MS
        ]
        return warnings[:_SHOWN_MAX]


def _scope_of(rule: EvaluatedRule) -> object:
    return rule.subject, rule.owner
