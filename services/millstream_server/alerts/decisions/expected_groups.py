"""The groups from which a rule expects lines, so that it notices a group that has none.

With ``--by service``, a service is expected once it has logged a line with a recent timestamp. It
never expires, because that would resolve its alert. A group that a user has made the rule forget is
expected again only if it logs after that.
"""

from collections.abc import Generator, Mapping, Sequence

from millstream_server.alerts.decisions.condition import (
    RuleCondition,
    RuleValues,
    WindowVerdict,
    fitting,
)
from millstream_server.alerts.decisions.outages import oldest_timely_ms
from millstream_server.alerts.decisions.state import RuleState
from millstream_server.search.standing.windows.model import Key, QueryWindow, WindowGap


class ExpectingCondition(RuleCondition):
    """Maintains ``RuleState.expected``, while the rule ``expects_lines``."""

    def __init__(self, state: RuleState, step_ms: int) -> None:
        super().__init__(state, step_ms)
        # The first verdict stores the groups that ``prepare`` has found.
        self._is_first = True

    def prepare(
        self, values: RuleValues, end_ms: int
    ) -> Generator[None, None, tuple[WindowGap, ...]]:
        """Expect the groups that logged just before the rule was created."""
        state = self._state
        if not state.rule.expects_lines:
            state.expected = None
        elif state.expected is None and not state.rule.group_by:
            state.expected = {(): ()}
        elif state.expected is None:
            baseline = values.lookback(end_ms)
            if not baseline.is_complete:
                return baseline.gaps
            groups = baseline.groups.items()
            labels = {key: group.labels for key, group in groups if any(group.labels)}
            state.expected = fitting({}, labels)
            yield
        return ()

    def forget(self, values: Mapping[str, str], now_ms: int) -> list[Key]:
        """Stop expecting the groups that have these values, and return their keys."""
        state = self._state
        expected = state.expected or {}
        alerts = state.alerts | state.pending
        keys = []
        for key, labels in list(expected.items()):
            # Users see the labels of an alert, which ``distinguish`` may have changed.
            shown = alerts[key].labels if key in alerts else labels
            if values.items() <= dict(zip(state.rule.group_by, shown, strict=True)).items():
                keys.append(key)
                del expected[key]
                state.covered_ms[key] = now_ms
        return keys

    def _expect(
        self,
        expected: dict[Key, tuple[str, ...]],
        windows: Sequence[QueryWindow],
        verdict: WindowVerdict,
    ) -> None:
        """Add the groups that log now. Older lines show no active sender, and lines without the
        fields belong to no sender. A forgotten group needs a line after it was forgotten."""
        fresh_ms = oldest_timely_ms(self._state) - self._step_ms
        covered_ms = self._state.covered_ms
        new = {
            key: window.groups[key].labels
            for window in windows
            for key in sorted(window.groups.keys() - expected.keys())
            if window.groups[key].last_ms >= max(fresh_ms, covered_ms.get(key, fresh_ms))
            and any(window.groups[key].labels)
        }
        added = fitting(expected, new)
        expected.update(added)
        verdict.has_changed |= bool(added)
        verdict.has_too_many_groups = len(added) < len(new)
