"""Converts the keys under which versions 0.5.0 and 0.6.0 have stored a rule's groups. No I/O.

Those versions stored the version 2.10 under the key of 2.1, the record key ``Ann`` under that of
``ann``, and ``KeyError @ post (orders/views.py)`` without its folder. A state does not determine
the current keys: ``Ann`` has its own group in an event, but not in a log line. The first lines
after the state was loaded therefore decide. A converted alert continues without a notification.
"""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from itertools import chain, product, repeat

from msgspec.structs import replace

from millstream_server.alerts.decisions.state import RuleState
from millstream_server.logs.fields.parsing.numbers import without_padding
from millstream_server.logs.patterns.novelty import pattern_id
from millstream_server.logs.patterns.signatures import Signature
from millstream_server.search.standing.windows.model import Key, QueryWindow
from millstream_server.search.terms.values import (
    EMPTY_TEXT,
    digest,
    exact,
    is_abbreviated,
    usual_spelling,
    without_digest,
)

# Replaces None in ``separated_ms`` and ``exact_since_ms`` while only silent groups are left. An
# evaluator of 0.7.0 takes it for a time, and thus keeps the keys of the converted groups.
_PARTLY_CONVERTED = -1
# An event's empty text was stored under the key of a missing field, and its null as a text.
_EVENT_PARTS = {"": digest(EMPTY_TEXT), "null": digest("")}


class MergedGroups:
    """The stored groups whose keys may have merged several spellings. A group leaves this set with
    its first line, so only a silent one stays for long. Once none is left, the state says so."""

    def __init__(self, state: RuleState) -> None:
        self._state = state
        self._merges_notations = state.separated_ms in (None, _PARTLY_CONVERTED)
        self._merges_spellings = state.exact_since_ms in (None, _PARTLY_CONVERTED)
        self._labels: dict[Key, tuple[str, ...]] = {}
        self._covered_ms: dict[Key, int] = {}
        if state.rule.group_by and (self._merges_notations or self._merges_spellings):
            width = len(state.rule.group_by)
            self._labels = {
                key: labels
                for key, labels in _groups_of(state).items()
                if any(map(self._may_be_merged, key[:width], labels))
            }
            if None in (state.separated_ms, state.exact_since_ms):
                self._covered_ms = dict(state.covered_ms)
        if not self._labels:
            self._note_progress()

    def convert(self, windows: Sequence[QueryWindow]) -> bool:
        """Move the groups to the keys that their lines have. Return True if the state changed."""
        if not (self._labels or self._covered_ms):
            return False
        current = {key: group.labels for window in windows for key, group in window.groups.items()}
        return self._convert_covered(current) | self._convert_open(current) | self._note_progress()

    def convert_late(self, keys: Iterable[Key]) -> bool:
        """Like ``convert``, for the groups of a backlog. A delayed sender is in no window."""
        return self._convert_open(dict.fromkeys(keys, ())) if self._labels else False

    def _convert_covered(self, current: Mapping[Key, tuple[str, ...]]) -> bool:
        """Keep the lines of a resolved or forgotten group from counting again under another key.
        The state has no labels for such a group, so the former keys come from the lines."""
        covered_ms = self._state.covered_ms
        self._covered_ms = {key: ms for key, ms in self._covered_ms.items() if key in covered_ms}
        has_changed = False
        for key, labels in current.items() if self._covered_ms else ():
            spellings = [labels]
            if self._merges_notations:
                spellings.append(tuple(map(without_padding, labels)))
            time_ms = max(self._covered_ms.get(tuple(map(digest, each)), 0) for each in spellings)
            if time_ms > covered_ms.get(key, 0):
                covered_ms[key] = time_ms
                has_changed = True
        return has_changed

    def _convert_open(self, current: Mapping[Key, tuple[str, ...]]) -> bool:
        state = self._state
        stored = _groups_of(state)
        parts_by_ends: defaultdict[str, dict[str, None]] = defaultdict(dict)
        if any(map(is_abbreviated, chain.from_iterable(self._labels.values()))):
            for key, labels in current.items():
                for part, label in zip(key, labels, strict=False):
                    parts_by_ends[without_digest(label)][part] = None
        has_moved = False
        for former, labels in list(self._labels.items()):
            # These labels also fit the lines of other groups, which must keep their own keys.
            is_guess = any(label == "null" or is_abbreviated(label) for label in labels)
            parts = map(self._parts_for, former, labels, repeat(parts_by_ends))
            keys = (
                key
                for key in product(*parts)
                if key in current and (key == former or not (is_guess and key in stored))
            )
            found = next(keys, None) if former in stored else former
            if found is None or (found != former and found in state.open_alerts()):
                continue  # In the second case, the other alert must resolve first.
            del self._labels[former]
            if found != former:
                _move(state, former, found)
                stored[found] = labels
                has_moved = True
        return has_moved

    def _may_be_merged(self, part: str, label: str) -> bool:
        if label in _EVENT_PARTS:
            return self._merges_spellings and part == digest(label)
        if is_abbreviated(label):
            return usual_spelling(label) != label
        is_folded = part == digest(label)
        return part != digest(exact(label)) and (is_folded or self._merges_notations)

    def _parts_for(
        self, former: str, label: str, parts_by_ends: Mapping[str, Iterable[str]]
    ) -> list[str]:
        """Return the parts of a key that a label's lines may have now, the likeliest first."""
        if not self._may_be_merged(former, label):
            return [former]
        if label in _EVENT_PARTS:
            return [former, _EVENT_PARTS[label]]
        if is_abbreviated(label):  # Its digest is that of the former key.
            return [former, *parts_by_ends.get(without_digest(label), ())]
        return [digest(exact(label)), former]

    def _note_progress(self) -> bool:
        state = self._state
        before = state.separated_ms, state.exact_since_ms
        mark = _PARTLY_CONVERTED if self._labels else 0
        state.separated_ms = mark if self._merges_notations else 0
        state.exact_since_ms = mark if self._merges_spellings else 0
        return before != (state.separated_ms, state.exact_since_ms)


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
