"""The columns of a decoded batch that describe its records."""

from typing import Any

#: They follow the fields. Only a field of JSON can have such a name.
RECORD_COLUMNS = (
    *("@partition", "@offset", "@timestamp", "@key", "@headers", "@tombstone"),
    *("@error", "@value"),
)


def first_problem(batch: Any) -> str:
    """Return the first error of a decoded batch with its record, or an empty text."""
    if batch["@error"].null_count == len(batch):
        return ""
    row = batch["@error"].is_valid().index(True).as_py()
    partition, offset, reason = (batch[name][row] for name in ("@partition", "@offset", "@error"))
    return f"the one at offset {offset} of partition {partition}, because {reason}"
