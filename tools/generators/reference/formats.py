"""The page of log formats, from the parser's table."""

from collections.abc import Iterable

from millstream_server.logs.fields.parsing.layers import LAYERS_MAX
from millstream_server.logs.formats.level_names import LEVELS
from millstream_server.logs.formats.rows import ACCESS_FIELDS, AccessFormat, Format, TextFormat
from millstream_server.logs.formats.table import ALIASES, FORMATS, JSON_FORMATS
from tools.generators.reference.markdown import NOTE, table


def _code(texts: Iterable[str]) -> str:
    return ", ".join(f"`{text}`" for text in dict.fromkeys(texts))


def _fields(row: Format) -> str:
    if isinstance(row, AccessFormat):
        keys = _code(row.request_keys + row.markers)
        needed = f"`{row.codes.group}` and one of {keys}"
        return f"as written, and {_code(ACCESS_FIELDS)}. A line needs {needed}."
    return _code(row.groups.values()) if isinstance(row, TextFormat) else "as written"


def _formats(rows: Iterable[Format]) -> str:
    cells = (
        (
            row.title,
            _code(row.samples[0].text.splitlines()[:1]),
            row.samples[0].level or "",
            _fields(row),
        )
        for row in rows
    )
    return table(("format", "example", "its level", "fields"), cells)


def page() -> str:
    numbers = {key: levels for row in JSON_FORMATS for key, levels in row.numbers.items()}
    levels = (
        (
            f"`{usual}`",
            _code(others),
            *(
                ", ".join(code for code, name in codes.items() if name == usual)
                for codes in numbers.values()
            ),
        )
        for usual, *others in LEVELS
    )
    return f"""\
# Log formats

{NOTE}

The broker recognizes these formats without configuration. [Fields](../logs/fields.md) explains how to query them.

## Formats

{_formats(row for row in FORMATS if not row.is_wrapper)}
## Wrappers

A wrapper or a message may hold any format. Beyond {LAYERS_MAX} nested formats, the rest is searched for words and pairs only.

{_formats(row for row in FORMATS if row.is_wrapper)}
## Other names of the core fields

{table(("field", "other names"), ((f"`{name}`", _code(names)) for name, names in ALIASES.items()))}
## Levels

{table(("level", "other names", *(f"`{key}` in JSON" for key in numbers)), levels)}
## Times

A time may be in the notation of any example, or a number of seconds, milliseconds, microseconds or nanoseconds since 1970. Among ambiguous dates,
`01/02/2026` is in January, `01.02.2026` is in February, and `26/01/02` starts with the year. A date without a year is the most recent such date.
A number must lie between 2001 and 2128, and any other time within the [limits](limits.md#records-and-requests).

A date in the message of JSON or logfmt is not the line's time, unless the message is a forwarded log line. For example,
`{{"message": "2026-01-31 12:00:00 ERROR no stock"}}` has a time, but `{{"level": "error", "message": "2026-01-31 12:00:00 is too late"}}` has none.

`CST` and `IST` mean the sender's configured zone if it has that name. Otherwise the arrival time, or a file's modification time, decides between their meanings. The
defaults are US Central and India.
"""
