"""Recognizes a rule that flaps in a backtest, and chooses delays against that.

Two errors a minute at random times cross ``--above 10 --within 5m`` hundreds of times a day. The
*periods* in which a condition holds do not depend on the rule's delays, so one run of the machine
shows how often the rule would fire with each pair of delays. The shortest pair that is nearly as
calm as the calmest one is chosen, and the backtest verifies it with a second run.

No suggestion may hide an *incident*: a period in which a sender is silent, that lasts a whole
window, or whose value reaches twice the threshold, or half of it with ``--below``. With
``--above 0``, every period is an incident.
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import product

from msgspec import Struct
from msgspec.structs import replace

from millstream.shared.units.formats import format_duration
from millstream_server.alerts.decisions.rule import EvaluatedRule
from millstream_server.alerts.decisions.state import RuleState
from millstream_server.alerts.decisions.wording import side_of
from millstream_server.search.standing.windows.model import Key

# A rule flaps if this many of its firings, and this share, closely follow a resolution of their
# group.
_FLAPS_MIN = 5
_FLAPS_SHARE_MIN = 0.2
_CLOSE_MS_MIN = 300_000
_FOR_MINUTES = (1, 2, 5, 10)
_KEEP_FIRING_MINUTES = (5, 10, 15, 30, 60, 120, 360)
# A new incident does not notify while the alert is kept firing, so that time has a limit too.
_KEEP_FIRING_WINDOWS_MAX = 3
# Delays are worth a suggestion if they divide the firings by at least this number.
_REDUCTION_MIN = 2
# Longer delays are not worth it if they save at most this share of the original firings.
_NEGLIGIBLE_SHARE = 0.03
_INCIDENT_FACTOR = 2
# The choice of delays looks at this many periods, which limits how long it blocks the event loop.
_COMPARED_MAX = 2000
# A threshold is too low if a group exceeds it for more than this share of the time.
_USUAL_SHARE = 0.25


class _ConditionPeriod(Struct):
    """Consecutive windows in which the condition holds for a group."""

    key: Key
    first_end_ms: int
    last_end_ms: int
    #: The highest ``EvaluatedRule.severity``.
    peak: float
    #: True if the group's alert was firing at some time in the period.
    is_reported: bool = False


class FiringCount(Struct):
    """How often a rule fires."""

    total: int = 0
    #: The firings that closely follow a resolution of their group.
    repeated: int = 0

    @property
    def is_flapping(self) -> bool:
        """True if the rule often fires again soon after a resolution."""
        return self.repeated >= max(_FLAPS_MIN, _FLAPS_SHARE_MIN * self.total)


class FlapDetector:
    """Watches one run of a rule's machine."""

    def __init__(self, rule: EvaluatedRule, step_ms: int) -> None:
        self._rule = rule
        self._step_ms = step_ms
        self._close_ms = max(rule.window_ms, _CLOSE_MS_MIN)
        self._open: dict[Key, _ConditionPeriod] = {}
        self._periods: list[_ConditionPeriod] = []
        self._firing: set[Key] = set()
        self._resolved_ms: dict[Key, int] = {}
        self._window_count = 0
        self._holding_counts: Counter[Key] = Counter()
        #: The group and the start of each incident for which the rule did not fire.
        self._missed: set[tuple[Key, int]] = set()
        self.firings = FiringCount()

    def observe(self, state: RuleState) -> None:
        """Take note of the state after a window."""
        self._window_count += 1
        self._observe_firings(state)
        self._observe_periods(state)

    def warning(self) -> str:
        """Describe a rule that flaps."""
        text = (
            f"{self.firings.repeated:,} of the {self.firings.total:,} firings began within "
            f"{format_duration(self._close_ms)} of a resolution, so the rule would notify "
            "repeatedly of one problem."
        )
        share = max(self._holding_counts.values()) / self._window_count
        if self._rule.kind in ("threshold", "below") and share > _USUAL_SHARE:
            change = "lowering" if self._rule.kind == "below" else "raising"
            text += (
                f" The value was {side_of(self._rule)} the threshold {share:.0%} of the time; "
                f"consider {change} it."
            )
        return text

    def calmer_rule(self) -> EvaluatedRule | None:
        """Return the rule with the delays that are worth a second run, if there are any."""
        total = self._predicted_firings(self._rule)
        rules = sorted(self._candidates(), key=_cost_ms)
        totals = [self._predicted_firings(rule) for rule in rules]
        total_max = min(total / _REDUCTION_MIN, min(totals) + max(1, total * _NEGLIGIBLE_SHARE))
        calm = (rule for rule, left in zip(rules, totals, strict=True) if left <= total_max)
        return next(calm, None)

    def improves_on(self, other: "FlapDetector") -> bool:
        """Return True if this run fired far less often than another, and missed no more
        incidents."""
        is_calmer = self.firings.total * _REDUCTION_MIN <= other.firings.total
        return is_calmer and self._missed <= other._missed

    def _observe_firings(self, state: RuleState) -> None:
        end_ms = state.evaluated_ms
        for key in self._firing - state.alerts.keys():
            self._resolved_ms[key] = end_ms
        for key in state.alerts.keys() - self._firing:
            self.firings.total += 1
            self.firings.repeated += end_ms - self._resolved_ms.pop(key, 0) <= self._close_ms
        self._firing = set(state.alerts)

    def _observe_periods(self, state: RuleState) -> None:
        end_ms = state.evaluated_ms
        active = state.active()
        for key in self._open.keys() - active.keys():
            period = self._open.pop(key)
            if self._is_incident(period) and not period.is_reported:
                self._missed.add((key, period.first_end_ms))
        for key, alert in active.items():
            value = float(self._rule.severity(alert))
            if key not in self._open:
                self._open[key] = _ConditionPeriod(key, end_ms, end_ms, value)
                if len(self._periods) < _COMPARED_MAX:
                    self._periods.append(self._open[key])
            period = self._open[key]
            period.last_end_ms = end_ms
            period.peak = max(period.peak, value)
            period.is_reported |= key in state.alerts
            self._holding_counts[key] += 1

    def _is_incident(self, period: _ConditionPeriod) -> bool:
        rule = self._rule
        is_long = period.last_end_ms - period.first_end_ms + self._step_ms >= rule.window_ms
        is_below = rule.kind == "below"
        severe = -rule.below / _INCIDENT_FACTOR if is_below else _INCIDENT_FACTOR * rule.above
        return rule.kind == "silence" or is_long or period.peak >= severe

    def _candidates(self) -> Iterator[EvaluatedRule]:
        """Yield the rule with longer delays. Every incident that it reports outlasts their
        ``for_ms``."""
        rule = self._rule
        lengths_ms = (
            period.last_end_ms - period.first_end_ms
            for period in self._periods
            if period.is_reported and self._is_incident(period)
        )
        for_ms_max = min((rule.window_ms // 2, *lengths_ms))
        if rule.kind == "silence" or rule.threshold <= 0:
            for_ms_max = 0
        keep_ms_max = _KEEP_FIRING_WINDOWS_MAX * self._close_ms
        for for_ms, keep_firing_ms in product(
            _delays_ms(_FOR_MINUTES, rule.for_ms, for_ms_max),
            _delays_ms(_KEEP_FIRING_MINUTES, rule.keep_firing_ms, keep_ms_max),
        ):
            yield replace(rule, for_ms=for_ms, keep_firing_ms=keep_firing_ms)

    def _predicted_firings(self, rule: EvaluatedRule) -> int:
        firings = 0
        # For each group that has fired, the end of the window that resolves its alert.
        resolves_ms: dict[Key, int] = {}
        for period in self._periods:
            quiet_ms = period.first_end_ms - resolves_ms.get(period.key, 0)
            if quiet_ms > 0:
                if period.last_end_ms - period.first_end_ms < rule.for_ms:
                    continue
                firings += 1
            resolves_ms[period.key] = period.last_end_ms + self._step_ms + rule.keep_firing_ms
        return firings


def _cost_ms(rule: EvaluatedRule) -> int:
    """A late page does more harm than a late resolution."""
    return 5 * rule.for_ms + rule.keep_firing_ms


def _delays_ms(minutes: Sequence[int], current_ms: int, delay_ms_max: int) -> Sequence[int]:
    delays_ms = (count * 60_000 for count in minutes)
    return [current_ms, *(ms for ms in delays_ms if current_ms < ms <= delay_ms_max)]
