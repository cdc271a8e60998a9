"""The table of log formats. To add a format, add a row with a sample to the module of its family.
``rows`` explains the attributes of a row."""

from millstream_server.logs.formats.rows import (
    AccessFormat,
    Format,
    JsonFormat,
    TextFormat,
)
from millstream_server.logs.formats.table import (
    containers,
    daemons,
    databases,
    generic,
    json_access,
    json_loggers,
    languages,
    syslog,
    web_servers,
)
from millstream_server.logs.formats.table.shared import UPPER_LEVEL

#: Of the text formats, the first that matches applies.
FORMATS: tuple[Format, ...] = (
    *json_loggers.ROWS,
    *json_access.ROWS,
    *containers.ROWS,
    *syslog.ROWS,
    *web_servers.ROWS,
    *databases.ROWS,
    *daemons.ROWS,
    *languages.ROWS,
    *generic.ROWS,
)

#: Every line of a text format matches the first pattern at its start, or contains the second. Most
#: messages do neither. Each alternative of the second begins with a literal, which is much faster.
TEXT_FORMAT_START = rf"(?=[A-Z]{{3}}){UPPER_LEVEL}"
TEXT_FORMAT_PART = (
    r':|\[|<|\||"|\^|xception|ked at |\.\d\d\.\d|-(?<=\d{6}-)\d|T(?<=\d{6}T)\d| \d(?<=\d{6} \d)'
    r"|,(?:debug|info|warning|error|critical)"
)

JSON_FORMATS = [row for row in FORMATS if isinstance(row, JsonFormat)]
ACCESS_FORMATS = [row for row in FORMATS if isinstance(row, AccessFormat)]
TEXT_FORMATS = [row for row in FORMATS if isinstance(row, TextFormat)]
#: The names that loggers use for each core field. They apply if a line lacks the field.
ALIASES = {
    name: tuple(alias for other in JSON_FORMATS for alias in other.names.get(name, ()))
    for row in JSON_FORMATS
    for name in row.names
}
