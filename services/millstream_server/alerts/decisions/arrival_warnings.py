"""The warnings of one rule about the untimely lines that it matches."""

from collections.abc import Container
from typing import NamedTuple

from millstream.shared.units.formats import format_duration, format_rough_duration
from millstream_server.alerts.decisions.rule import EvaluatedRule
from millstream_server.alerts.decisions.wording import clock_error
from millstream_server.runtime.text.code_spans import as_code
from millstream_server.search.standing.arrivals.topic import ArrivalReport

_WARNING_MS = 15 * 60_000
_KEPT_MAX = 32
_SHOWN_MAX = 4
_CLOCKS = ("ahead", "behind")
_OUTCOMES = {
    "backlog": "The rule judges them afterwards, so no action is needed.",
    "doubtful_import": (
        "They were taken for an import, and fired nothing. If you imported no file, read them, and "
        "check the time zone and the connection of their sender."
    ),
    "import": "They were taken for an import, and fired nothing.",
}


class ArrivalWarning(NamedTuple):
    """Says that a rule matches some lines of a report."""

    topic: str
    report: ArrivalReport
    #: The timestamp of the oldest of these lines.
    first_ms: int
    #: Such as "the service `shop`". Empty if it is unknown.
    sender: str = ""

    @property
    def needs_action(self) -> bool:
        """True if a person must correct a clock, or look at lines that have fired nothing."""
        return self.report.kind in (*_CLOCKS, "doubtful_import")

    @property
    def text(self) -> str:
        """The sentences for people."""
        report = self.report
        if report.kind in _CLOCKS:
            text = (
                f"The timestamps of {self.sender or 'a sender'} in {as_code(self.topic)} are "
                f"{clock_error(report.clock_lag_ms)}, so its lines count when they arrive. Check "
                "its clock and its time zone, and whether its lines are delayed."
            )
        else:
            lag_ms = min(report.lines.lag_max_ms, report.lines.last_arrival_ms - self.first_ms)
            # The report of an import omits its older lines.
            bound = "up to " if report.kind == "backlog" else ""
            text = (
                f"Matching lines of {as_code(self.topic)} arrived "
                f"{bound}{format_rough_duration(lag_ms)} late. {_OUTCOMES[report.kind]}"
            )
        return f"{text} This warning ends {format_duration(_WARNING_MS)} after the last such line."

    def replaces(self, earlier: "ArrivalWarning") -> bool:
        """True for the same problem, or for a new verdict on lines that seemed to be an import."""
        if self.topic != earlier.topic:
            return False
        if self.report.kind == earlier.report.kind:
            return self.report.kind not in _CLOCKS or self.sender == earlier.sender
        lines = earlier.report.lines
        is_import = earlier.report.kind in ("doubtful_import", "import")
        return is_import and self.report.lines.joined(lines) == self.report.lines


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
        """Return a few warnings that have not ended, beginning with those that need action."""
        if self._scope != _scope_of(rule):
            return []
        warnings = [
            each
            for each in self._warnings
            if each.topic in readable and now_ms - each.report.lines.last_arrival_ms < _WARNING_MS
        ]
        return sorted(warnings, key=lambda each: not each.needs_action)[:_SHOWN_MAX]


def _scope_of(rule: EvaluatedRule) -> object:
    return rule.subject, rule.owner
