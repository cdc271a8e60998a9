"""The result of a metric expression."""

import json

#: Pairs of a name and a value that is not empty, sorted by name.
Labels = tuple[tuple[str, str], ...]
#: For each series, its value at each time in nanoseconds, in the order of time. A step without a
#: sample has no entry, and no series is empty.
Matrix = dict[Labels, dict[int, float]]


def format_labels(labels: Labels) -> str:
    """Return the labels as a selector, for an error message."""
    return "{" + ", ".join(f"{name}={json.dumps(value)}" for name, value in labels) + "}"
