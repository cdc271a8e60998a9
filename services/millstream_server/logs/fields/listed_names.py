"""The names under which the fields of lines are listed."""

from millstream_server.logs.fields.members import ROOT_KEYS
from millstream_server.logs.fields.names import KEY
from millstream_server.logs.formats.table import ALIASES

NAME_LENGTH_MAX = 200
HEADERS_PREFIX = "headers."
#: A member or a header is listed without such a prefix, but a query also accepts it.
OPTIONAL_PREFIXES = (*(f"{key}." for key in ROOT_KEYS), HEADERS_PREFIX)
#: A record can have these fields without spelling their names.
IMPLICIT_NAMES = (*ALIASES, KEY)
#: The core field of each alias.
STANDARD_NAMES = {alias: name for name, aliases in ALIASES.items() for alias in aliases}
