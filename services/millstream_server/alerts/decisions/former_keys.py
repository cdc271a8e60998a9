"""Converts the keys under which versions 0.5.0 and 0.6.0 have stored a rule's groups. No I/O.

Those versions stored the version 2.10 under the key of 2.1, the record key ``Ann`` under that of
``ann``, and ``KeyError @ post (orders/views.py)`` without its folder. A state does not determine
the current keys: ``Ann`` has its own group in an event, but not in a log line. The first lines
after the state was loaded therefore decide. A converted alert continues without a notification.
"""

from collections.abc import Iterator, Mapping, Sequence
from itertools import product

from msgspec.structs import replace

from millstream_server.alerts.decisions.state import RuleState
from millstream_server.logs.patterns.novelty import pattern_id
from millstream_server.logs.patterns.signatures import Signature
from millstream_server.search.standing.windows.model import Key, QueryWindow
from millstream_server.search.terms.values import (
    digest,
    exact,
    is_abbreviated,
    usual_spelling,
    without_digest,
)


class MergedGroups:
    """The stored groups whose keys may have merged several spellings. A group leaves this set with
    its first line, so only a silent one stays for long. Once none is left, the state says so."""

    def __init__(self, state: RuleState) -> None:
        self._state = state
        self._labels: dict[Key, tuple[str, ...]] = {}
        if state.separated_ms is None or state.exact_since_ms is None:
            width = len(state.rule.group_by)
            self._labels = {
                key: labels
                for key, labels in _groups_of(state).items()
                if any(map(self._may_be_merged, key[:width], labels))
            }
        self._note_completion()

    def convert(self, windows: Sequence[QueryWindow]) -> bool:
        """Move the groups to the keys that their lines have. Return True if the state changed."""
        if not self._labels:
            return False
        state = self._state
        stored = _groups_of(state)
        current = {key: group.labels for window in windows for key, group in window.groups.items()}
        has_moved = False
        for former, labels in list(self._labels.items()):
            keys = (key for key in self._keys_for(former, labels, current) if key in current)
            key = next(keys, None) if former in stored else former
            if key is None or (key != former and (key in state.alerts or key in state.pending)):
                continue  # In the second case, the other alert must resolve first.
            del self._labels[former]
            if key != former:
                _move(state, former, key)
                has_moved = True
        self._note_completion()
        return has_moved or not self._labels

    def _may_be_merged(self, part: str, label: str) -> bool:
        if is_abbreviated(label):
            return usual_spelling(label) != label
        is_folded = part == digest(label)
        return part != digest(exact(label)) and (is_folded or self._state.separated_ms is None)

    def _keys_for(
        self, former: Key, labels: tuple[str, ...], current: Mapping[Key, tuple[str, ...]]
    ) -> Iterator[Key]:
        """Return the keys that a group's lines may have now. The former key comes last."""

        def parts_in(column: int) -> Iterator[str]:
            label = labels[column]
            is_doubtful = self._may_be_merged(former[column], label)
            if is_doubtful and is_abbreviated(label):  # Its digest is that of the former key.
                ends = without_digest(label)
                yield from (
                    key[column]
                    for key, own in current.items()
                    if without_digest(own[column]) == ends
                )
            elif is_doubtful:
                yield digest(exact(label))
            yield former[column]

        return product(*map(parts_in, range(len(former))))

    def _note_completion(self) -> None:
        if not self._labels:
            self._state.separated_ms = self._state.exact_since_ms = 0


def convert_patterns(state: RuleState, signatures: Mapping[Key, Signature]) -> None:
    """Give the patterns of a state their folders. ``signatures`` has the baseline, sorted by the
    first lines. If a pattern divides into several, the first continues it, because that one has
    fired it. A firing alert keeps the name by which its receivers know it."""
    for key, signature in signatures.items():
        if signature.former == signature or key in state.alerts or key in state.undecided:
            continue
        former = (pattern_id(signature.former),)
        if former in signatures:
            continue
        _move(state, former, key)
        if alert := state.alerts.get(key):
            alert.exception = signature.former.text
        if waiting := state.undecided.get(key):
            alert = replace(waiting.alert, labels=key, exception=signature.text)
            state.undecided[key] = replace(waiting, alert=alert)


def _groups_of(state: RuleState) -> dict[Key, tuple[str, ...]]:
    alerts = {key: alert.labels for key, alert in state.open_alerts().items()}
    return alerts | (state.expected or {})


def _move(state: RuleState, former: Key, key: Key) -> None:
    def move_in[Value](table: dict[Key, Value]) -> None:
        if former in table:
            table[key] = table.pop(former)

    move_in(state.alerts)
    move_in(state.pending)
    move_in(state.undecided)
    move_in(state.covered_ms)
    move_in(state.expected or {})
    if former in state.delayed:
        state.delayed = state.delayed - {former} | {key}
