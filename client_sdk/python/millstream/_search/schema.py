"""The field names and levels that every broker since version 0.3.0 knows.

These tables are frozen. The current ones are in the server's ``logs.fields``.
"""

#: The objects of a line in which a field is also looked up.
NESTED = ("attributes", "extra")
#: The names that other senders use for the core fields. They apply if a record lacks the field.
ALIASES = {
    "message": ("event", "msg"),
    "level": ("severity", "levelname", "log.level"),
    "service": ("service.name",),
    "host": ("host.name", "hostname"),
    "pid": ("process.pid",),
    "exception": ("exception.stacktrace", "exc_info"),
}
#: A regular expression for a field in a line of plain text, as logfmt writes it.
PAIR = r'(?<![\w.-])([\w.-]++)=(?:"([^"]*+)"|(\S*))'
#: From the lowest level to the highest. The first name of a level is its usual one.
LEVELS = (
    ("trace",),
    ("debug",),
    ("info", "information", "informational"),
    ("success",),
    ("notice",),
    ("warning", "warn"),
    ("error", "err", "severe"),
    ("critical", "crit", "fatal"),
    ("alert",),
    ("emergency", "emerg", "panic"),
)
#: The index in ``LEVELS`` for each name. OpenTelemetry divides each level into four, such as ERROR,
#: ERROR2, ERROR3 and ERROR4.
RANKS = {
    name + step: rank
    for rank, names in enumerate(LEVELS)
    for name in names
    for step in ("", "2", "3", "4")
}
