"""The names under which a listing shows fields."""

from millstream_server.logs.fields.layers import MESSAGE
from millstream_server.logs.fields.members import NESTED

NAME_LENGTH_MAX = 200
#: The members of these top-level objects are named without the object's key.
OPEN_KEYS = (*NESTED, MESSAGE)
#: A query also accepts the names of such members with these prefixes.
PREFIXES = tuple(f"{key}." for key in OPEN_KEYS)
TOPIC = "@topic"
#: A query cannot refer to a line's own field of such a name.
RESERVED_NAMES = frozenset(("", TOPIC, "@bytes", "@pattern", "@route"))
