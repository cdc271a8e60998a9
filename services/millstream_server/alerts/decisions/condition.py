"""The interface of the kinds of rule."""

from abc import ABC, abstractmethod
from collections.abc import Generator, Iterable, Mapping, Sequence
from itertools import islice
from typing import Protocol

from msgspec import Struct, msgpack

from millstream_server.alerts.decisions.rule import EvaluatedRule
from millstream_server.alerts.decisions.state import Alert, RuleState
from millstream_server.logs.patterns.signatures import Signature
from millstream_server.search.standing.windows.model import Key, LineRef, QueryWindow, WindowGap

#: The limit on the groups in a rule's state, which is stored as one record.
GROUPS_MAX = 5_000
_TABLE_BYTES_MAX = 2 * 1024 * 1024
_TEMPORARY = frozenset({"loading", "behind", "unavailable", "transaction"})


class RuleValues(Protocol):
    """The values of a rule over time. ``StandingSeries`` implements this."""

    def window(self, end_ms: int) -> QueryWindow:
        """Return the window that ends at this time."""

    def lookback(self, end_ms: int) -> QueryWindow:
        """Return the window together with the baseline before it."""

    def newest_lines(self, window: QueryWindow, key: Key) -> list[LineRef]:
        """Return the positions of a group's newest lines."""


class WindowVerdict(Struct):
    """The outcome of one window, before ``AlertDelays`` applies the rule's delays to it."""

    #: The groups that are not in ``RuleState.active``, and whose condition holds. A threshold
    #: updates its interrupted pending groups itself.
    fired: dict[Key, Alert] = {}
    #: Each active group whose condition is absent, with its entry for ``RuleState.covered_ms``.
    resolved: dict[Key, int] = {}
    #: For each group whose condition is known to hold, the time up to which it has held, less any
    #: time that does not count. A pending group fires only if it has an entry.
    confirmed_ms: dict[Key, int] = {}
    #: The groups about which a complete window says nothing, so that they must not resolve.
    unknown: set[Key] = set()
    #: The value of the worst group.
    value: float | None = None
    exact_value: str = ""
    #: True if the state must be stored even without a transition.
    has_changed: bool = False
    has_too_many_groups: bool = False


class RuleCondition(ABC):
    """Judges the windows of one rule, in the order of their ends."""

    def __init__(self, state: RuleState, step_ms: int) -> None:
        self._state = state
        self._step_ms = step_ms
        #: The patterns of recent alerts, by their labels. They are log text, and never stored.
        self.signatures: dict[tuple[str, ...], Signature] = {}
        #: True while the condition wants ``traces``, which are the values of ``traces_query``.
        self.needs_traces = False
        self.traces: RuleValues | None = None
        #: True for the last window of the past, after which nothing can wait.
        self.is_ending = False

    def prepare(
        self, values: RuleValues, end_ms: int
    ) -> Generator[None, None, tuple[WindowGap, ...]]:
        """Read the baseline if that is still necessary, and return the gaps that prevent it."""
        yield from ()
        return ()

    def window(self, values: RuleValues, end_ms: int) -> QueryWindow:
        """Return the window to judge at this time."""
        return values.window(end_ms)

    def note_late_lines(self, keys: Iterable[Key], arrival_ms: int) -> None:  # noqa: B027
        """Take note of the groups of a backlog. Only silence depends on when lines arrive."""

    def note_reload(self) -> None:  # noqa: B027
        """Take note that the lines are counted again."""

    def note_consequences(self, signatures: Mapping[Key, Signature]) -> None:  # noqa: B027
        """Take note of the new patterns that a backlog has only as consequences."""

    def knows(self, signature: Signature) -> bool:
        """True if a pattern has occurred in the baseline."""
        return False

    def learn(self, key: Key, signature: Signature) -> None:
        """Take note of a pattern that has fired in a backlog."""
        self.signatures[key] = signature

    @abstractmethod
    def judge(
        self, values: RuleValues, window: QueryWindow, earlier: Sequence[QueryWindow]
    ) -> WindowVerdict:
        """Judge a window, which may be incomplete. ``earlier`` has the decided windows that late
        lines may have changed, oldest first."""


def awaits_lines(gaps: Iterable[WindowGap]) -> bool:
    """True if some missing lines are expected to appear, so that their window is decided later."""
    return any(gap.kind in _TEMPORARY for gap in gaps)


def alert_for(values: RuleValues, window: QueryWindow, key: Key, labels: tuple[str, ...]) -> Alert:
    """Return an alert that begins with a window in which its group has lines."""
    group = window.groups[key]
    return Alert(
        since_ms=window.end_ms,
        labels=labels,
        count=group.count,
        value=group.value,
        exact_value=group.exact_value,
        has_overlaps=window.has_overlaps,
        samples=tuple(values.newest_lines(window, key)),
        shifts=group.shifts,
    )


def update_value(rule: EvaluatedRule, alert: Alert, window: QueryWindow, key: Key) -> None:
    """Give an alert the count and the value that its group has in a window."""
    group = window.groups.get(key)
    alert.exact_value = group.exact_value if group else ""
    alert.has_overlaps |= window.has_overlaps
    if group is not None:
        alert.count = group.count
        alert.value = rule.empty_value if group.value is None and not group.is_nan else group.value
        alert.shifts = alert.shifts.joined(group.shifts)
    else:
        alert.count = 0
        alert.value = rule.empty_value


def update_samples(values: RuleValues, alert: Alert, window: QueryWindow, key: Key) -> None:
    """Give an alert the newest lines of its group, if the window has any."""
    if key in window.groups:
        alert.samples = tuple(values.newest_lines(window, key))


def fitting[Value](stored: Mapping[Key, Value], new: Mapping[Key, Value]) -> dict[Key, Value]:
    """Return the new entries for which a table of the rule's state has space."""
    free_bytes = _TABLE_BYTES_MAX - len(msgpack.encode(stored)) if new else 0
    fitted = {}
    for key, value in islice(new.items(), GROUPS_MAX - len(stored)):
        free_bytes -= len(msgpack.encode((key, value)))
        if free_bytes < 0:
            break
        fitted[key] = value
    return fitted
