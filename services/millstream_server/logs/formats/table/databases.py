"""The text formats of databases."""

from millstream_server.logs.formats.rows import (
    Codes,
    Format,
    FormatSample,
    TextFormat,
)
from millstream_server.logs.formats.table.shared import (
    ISO_TIME,
    MESSAGE,
    MESSAGE_AND_TIME,
    SAMPLE_TIME,
)

# Redis has no level above warning, so only the first words of a message identify a failure.
_REDIS_FAILURE = (
    "# (?:Warning: )?(?:Failed|Could not|Can't|Cannot|Unable to|Error|Fatal|FATAL|Write error"
    "|Out Of Memory|Bad file format|Unrecoverable|(?:Redis|Valkey|valkey) [0-9.]+ crashed"
    "|Background (?:saving|transfer|AOF rewrite) (?:error|terminated with error))"
)

ROWS: tuple[Format, ...] = (
    TextFormat(
        name="postgresql",
        title="PostgreSQL",
        literal=":  ",
        pattern=r"(?P<time>\d{4}-\d\d-\d\d \d\d:\d\d:\d\d(?:\.\d++)? (?:[A-Z]{3,5}|[-+]\d++)) "
        r"\[(?P<pid>\d++)(?:-\d++)?\]:? "
        r"(?:(?P<user>[^\s@]*+)@(?P<database>\S*+) |(?P<session>[^\n]{1,200}?) ??)??"
        r"(?:(?:(?P<level>DEBUG|INFO|NOTICE|WARNING|ERROR|FATAL|PANIC)|(?P<_code>LOG))"
        r"|(?P<part>DETAIL|HINT|QUERY|CONTEXT|LOCATION|STATEMENT)):  "
        r"(?:(?=duration: (?P<duration_ms>[\d.]++) ms))?",
        codes=Codes("_code", {"info": "LOG"}, "%s:  "),
        routine=("duration_ms",),
        samples=(
            FormatSample(
                "2026-01-31 12:00:00.123 UTC [7] kim@shop ERROR:  no stock",
                "error",
                {**MESSAGE, "pid": "7", "user": "kim", "database": "shop"},
            ),
            FormatSample(
                "2026-01-31 13:00:00.123 CET [7] LOG:  duration: 912.5 ms",
                "info",
                {"duration_ms": "912.5"},
            ),
            FormatSample(
                "2026-01-31 12:00:00.123 UTC [7] STATEMENT:  SELECT 1", None, {"part": "STATEMENT"}
            ),
        ),
    ),
    TextFormat(
        name="mysql",
        title="MySQL and MariaDB",
        literal="0 [",
        pattern=rf"(?P<time>{ISO_TIME}|\d{{4}}-\d\d-\d\d [ \d]\d:\d\d:\d\d) (?P<thread>\d++) "
        r"\[(?:(?P<level>ERROR|Warning)|(?P<_code>Note|System))\] "
        r"(?:\[(?P<code>MY-\d++)\] \[(?P<logger>\w++)\] )?",
        codes=Codes("_code", {"info": "Note|System"}, r"\[%s\]"),
        samples=(
            FormatSample(
                f"{SAMPLE_TIME} 0 [ERROR] [MY-012574] [InnoDB] no stock",
                "error",
                {**MESSAGE_AND_TIME, "code": "MY-012574", "logger": "InnoDB"},
            ),
            FormatSample("2026-01-31 12:00:00 0 [Note] no stock", "info", MESSAGE),
        ),
    ),
    TextFormat(
        name="mysql-slow",
        title="The slow query log of MySQL and MariaDB",
        literal="# time: ",
        pattern=rf"(?=# Time: (?P<time>{ISO_TIME}|\d{{6}} [ \d]\d:\d\d:\d\d)"
        r"(?:.{0,500}?\n# Query_time: (?P<query_time>[\d.]++))?)",
        routine=("time", "query_time"),
        samples=(
            FormatSample(
                f"# Time: {SAMPLE_TIME}\n# Query_time: 9.5  Lock_time: 0.0\nSELECT 1;",
                None,
                {"query_time": "9.5"},
            ),
        ),
    ),
    TextFormat(
        name="redis",
        title="Redis and Valkey",
        literal=" 00:00:00.000 ",
        pattern=r"\[?(?P<pid>\d++)(?::(?P<role>[MSCX])|\]) "
        r"(?P<time>\d\d \w{3} (?:\d{4} )?\d\d:\d\d:\d\d\.\d{3}) "
        rf"(?=(?P<_code>{_REDIS_FAILURE}|[-.*#] )). ",
        codes=Codes(
            "_code",
            {"debug": "[-.] ", "notice": "[*] ", "warning": "# ", "error": _REDIS_FAILURE},
            r"\.\d\d\d %s",
        ),
        samples=(
            FormatSample(
                "7:M 31 Jan 2026 12:00:00.123 # no stock", "warning", {**MESSAGE, "role": "M"}
            ),
            FormatSample(
                "7:M 31 Jan 2026 12:00:00.123 # Failed listening on port 6379", "error", {}
            ),
            FormatSample(
                "7:M 31 Jan 2026 12:00:00.123 # Can't save in background: fork", "error", {}
            ),
            FormatSample("[7] 31 Jan 12:00:00.123 * no stock", "notice", {"pid": "7"}),
        ),
    ),
)
