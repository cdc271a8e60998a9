"""Decides which of the names in a line can appear in a list of fields."""

from millstream_server.logs.derived_fields.fields import DerivedField, field_for
from millstream_server.logs.fields.extraction.names import NAME_LENGTH_MAX, TOPIC


def is_listable(name: str) -> bool:
    """True if a query can refer to a line's own field of this name."""
    if name.startswith("@") and (name == TOPIC or isinstance(field_for(name, ()), DerivedField)):
        return False
    return 0 < len(name) <= NAME_LENGTH_MAX and name.isprintable()
