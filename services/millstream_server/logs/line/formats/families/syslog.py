"""The headers of syslog messages."""

from millstream_server.logs.line.formats.families.shared import (
    ISO_TIME,
    LEVEL,
    MESSAGE,
    MESSAGE_AND_TIME,
    SAMPLE_TIME,
    SYSLOG_LEVELS,
    UPPER_LEVEL,
)
from millstream_server.logs.line.formats.pairs import QUOTED
from millstream_server.logs.line.formats.rows import (
    Codes,
    Format,
    FormatSample,
    TextFormat,
)

_PRIORITY = Codes(
    "priority",
    {name: "|".join(map(str, range(code, 192, 8))) for code, name in enumerate(SYSLOG_LEVELS)},
    "<%s>",
    literal="0>",
)

ROWS: tuple[Format, ...] = (
    TextFormat(
        name="rfc5424",
        title="syslog (RFC 5424)",
        is_wrapper=True,
        literal="0>",
        pattern=r"<(?P<priority>\d{1,3})>1 (?P<time>\S++) (?P<host>\S++) (?P<service>\S++) "
        rf'(?P<pid>\S++) (?P<msgid>\S++) (?:-|(?P<_pairs>(?:\[(?:[^\]"]++|"{QUOTED}")*+\])++)) ?',
        codes=_PRIORITY,
        routine=("priority", "tzKnown", "isSynced", "syncAccuracy"),
        samples=(
            FormatSample(
                f'<11>1 {SAMPLE_TIME} web cart 7 - [order@1 item="tea"] no stock',
                "error",
                {**MESSAGE_AND_TIME, "host": "web", "service": "cart", "pid": "7", "item": "tea"},
            ),
        ),
    ),
    TextFormat(
        name="rfc3164",
        title="syslog (RFC 3164) and its files",
        is_wrapper=True,
        pattern=r"(?:<(?P<priority>\d{1,3})>)?"
        rf"(?:(?P<time>(?P<_bsd>[A-Z][a-z]{{2}}  ?\d\d? \d\d:\d\d:\d\d(?:\.\d{{1,9}})?)"
        rf"|{ISO_TIME}) "
        # Daemons write offsets. Without this, "...00Z request failed: ..." would name a host.
        r"(?(priority)|(?:(?<!Z )|(?=\S++ [^\s\[]++\[\d++\]:)))"
        rf"(?!{LEVEL}[ :])(?:(?P<host>\w[\w.:-]*+)(?<!:) ++(?!{UPPER_LEVEL})|(?(priority)|(?!)))"
        r"|(?(priority)|(?!)))"
        rf"(?:(?!{LEVEL}:)(?P<service>[\w/(][\w./()@-]*+)(?:\[(?P<pid>\d++)\])?:(?: |\Z)"
        r"|(?(priority)|(?(_bsd)|(?!))))",
        codes=_PRIORITY,
        routine=("priority",),
        samples=(
            FormatSample(
                "<28>Jan 31 12:00:00 web cart[7]: no stock",
                "warning",
                {**MESSAGE, "host": "web", "service": "cart", "pid": "7"},
            ),
            FormatSample("<131>Jan 31 12:00:00 cart[7]: no stock", "error", {"service": "cart"}),
            FormatSample(
                f"{SAMPLE_TIME} web cart[7]: no stock",
                None,
                {**MESSAGE_AND_TIME, "service": "cart"},
            ),
        ),
    ),
)
