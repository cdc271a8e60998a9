"""Evaluates ``label_replace``. No I/O."""

from millstream_server.search.logql.errors import LogQLError
from millstream_server.search.logql.regexes import capturing_regex_for
from millstream_server.search.logql.series import Labels, Matrix, format_labels
from millstream_server.search.logql.syntax.tree import LabelReplace
from millstream_server.search.logql.vectors.aggregations import Calculation

# A replacement can repeat a group, so nested calls could multiply the size of a value.
_VALUE_LENGTH_MAX = 64 * 1024
_TOTAL_LENGTH_MAX = 16 << 20
# Matching one value takes about as long as processing this many samples.
_MATCH_COST = 50


def replace_label(node: LabelReplace, matrix: Matrix) -> Calculation:
    """Set a label in the series whose source label matches. Series that get the same labels become
    one, unless they have samples at the same step. Raises LogQLError."""
    result: Matrix = {}
    total_length = 0
    for labels, samples in matrix.items():
        value = _new_value(node, dict(labels).get(node.source, ""))
        new_labels = labels if value is None else _with_label(labels, node.label, value)
        total_length += len(value or "")
        if total_length > _TOTAL_LENGTH_MAX:
            raise LogQLError(
                f"the values from label_replace exceed {_TOTAL_LENGTH_MAX:,} characters in total; "
                "shorten the replacement, or select fewer series"
            )
        earlier = result.get(new_labels, {})
        if not earlier.keys().isdisjoint(samples):
            raise LogQLError(
                f"label_replace gives several series the labels {format_labels(new_labels)}; "
                "write the result to a new label, and put sum by around it"
            )
        result[new_labels] = dict(sorted((earlier | samples).items())) if earlier else samples
        yield len(result[new_labels]) + _MATCH_COST
    return result


def _new_value(node: LabelReplace, source_value: str) -> str | None:
    """Return None if the regular expression does not match."""
    regex = capturing_regex_for(node.regex)
    groups = regex.whole_match(source_value)
    if groups is None:
        return None
    pieces = list(regex.expansion(node.replacement, groups))
    if sum(map(len, pieces)) > _VALUE_LENGTH_MAX:
        raise LogQLError(
            f"label_replace gives {node.label} a value of more than {_VALUE_LENGTH_MAX:,} "
            "characters; shorten the replacement"
        )
    return "".join(pieces)


def _with_label(labels: Labels, name: str, value: str) -> Labels:
    """Set a label, or remove it if the value is empty."""
    others = [pair for pair in labels if pair[0] != name]
    return tuple(sorted([*others, (name, value)] if value else others))
