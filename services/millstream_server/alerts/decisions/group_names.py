"""Keeps the alerts of groups with one label apart, such as the number 2.10 and the text "2.10"."""

from collections.abc import Container
from itertools import chain

from millstream_server.alerts.decisions.state import Alert, RuleState
from millstream_server.logs.fields.own_values.line_field import LineField
from millstream_server.logs.fields.parsing.numbers import marked
from millstream_server.search.standing.windows.model import Key
from millstream_server.search.terms.groups import may_find_others, name_for
from millstream_server.search.terms.values import (
    EMPTY_TEXT,
    abbreviated,
    digest,
    exact,
    has_other_notation,
    usual_spelling,
)


def distinguish(alert: Alert, key: Key, state: RuleState, groups: Container[Key]) -> None:
    """Give a new alert labels that no other group has, because receivers identify it by them."""
    for column, label in enumerate(alert.labels[: len(state.rule.group_by)]):
        if not label or has_other_notation(label) or usual_spelling(label) != label:
            _distinguish_label(alert, key, column, state, groups)


def _distinguish_label(
    alert: Alert, key: Key, column: int, state: RuleState, groups: Container[Key]
) -> None:
    def has_group(label: str) -> bool:
        other = (*key[:column], digest(label), *key[column + 1 :])
        tables = (groups, state.alerts, state.pending, state.expected or {})
        return any(other in table for table in tables)

    label = alert.labels[column]
    others = chain(state.alerts.values(), state.pending.values())
    field = LineField(state.rule.group_by[column])
    if not label:
        if key[column] == digest(EMPTY_TEXT) and has_group(""):
            label = abbreviated(EMPTY_TEXT)
        elif key[column] == digest("") and has_group(EMPTY_TEXT):
            alert.ambiguous_columns = tuple(sorted({*alert.ambiguous_columns, column}))
            if any(other.labels == alert.labels for other in others):
                label = abbreviated("")
    elif digest(exact(label)) != key[column]:
        label = name_for(marked(label), has_group)
    elif not label.isprintable() or may_find_others(field, exact(label), has_group, knows_all=True):
        alert.ambiguous_columns = tuple(sorted({*alert.ambiguous_columns, column}))
        if any(other.labels == alert.labels for other in others):
            label = abbreviated(exact(label))
    alert.labels = (*alert.labels[:column], label, *alert.labels[column + 1 :])
