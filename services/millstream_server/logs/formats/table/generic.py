"""The rules for text that has no format of its own in the table."""

from millstream_server.logs.formats.rows import (
    Format,
    FormatSample,
    TextFormat,
)
from millstream_server.logs.formats.table.shared import (
    LEVEL,
    MESSAGE,
    MESSAGE_AND_TIME,
    SAMPLE_TIME,
    UPPER_LEVEL,
)
from millstream_server.logs.formats.times import TIME_SYNTAX

# A level must not be the start of a name, such as error.log, error-page or error=3.
_LEVEL_END = r"(?=[\s\]):|,>\[/]|\Z)"
_PLAIN_LEVELS = "debug|info|notice|warn|warning|error|critical|fatal"
_NO_LEVEL_PAIR = r"(?![^\n]*\blevel=[a-zA-Z])"
_GAP = r"[ \t|:,-]{0,24}+"
_AFTER_LEVEL = r"[ ]{0,8}+[\])>]?:?(?:[ \t]*+[|:-]{1,3}(?=\s))?[ \t]*+"
# The text between a time and a distant level. Braces may hold a name, but no JSON.
_BEFORE_LEVEL = r'(?:[^\n"{]{0,40}+\{[\w.:-]*+\})??[^\n"{]{0,100}?'
# Farther from the time, a level must stand out from a sentence, by capitals, by brackets or
# by a detached colon.
_DISTINCT_LEVEL = (
    rf"(?:(?<=[\s|.:)\]-])(?={UPPER_LEVEL})|(?<=[\[<|])(?=\w++ *+[\]>|])"
    r"|(?<= )(?=[a-z]++ ++: ))"
    rf"(?P<level>{LEVEL}){_LEVEL_END}"
)


ROWS: tuple[Format, ...] = (
    TextFormat(
        name="level-and-thread",
        title="Text that starts with a level, a thread and a time, as from Cassandra",
        literal="] 0000-",
        pattern=r"(?P<level>TRACE|DEBUG|INFO|WARN|ERROR) ++\[(?P<thread>[A-Za-z][^\]\n]{0,80}+)\] "
        r"(?P<time>\d{4}-\d\d-\d\d[ T]\d\d:\d\d:\d\d[,.]\d{3}) "
        # A zone may follow, without which the time would be wrong.
        r"(?![-+]\d|[A-Z]{3,4} )",
        samples=(
            FormatSample(
                "INFO  [main] 2026-01-31 12:00:00,123 no stock",
                "info",
                {**MESSAGE, "thread": "main"},
            ),
        ),
    ),
    TextFormat(
        name="level-first",
        title="Text that starts with a level",
        pattern=rf"(?:(?={UPPER_LEVEL}|\w++:)|\[ ?(?=\w++ *+\]))(?P<level>{LEVEL}){_LEVEL_END}"
        rf"(?::(?P<logger>[\w.]++):|{_AFTER_LEVEL}(?:\[?(?P<time>{TIME_SYNTAX})\]?{_GAP})?)",
        samples=(
            FormatSample("ERROR:shop.cart:no stock", "error", {**MESSAGE, "logger": "shop.cart"}),
            FormatSample(f"[warn] {SAMPLE_TIME} no stock", "warning", MESSAGE_AND_TIME),
        ),
    ),
    TextFormat(
        name="time-first",
        title="Text that starts with a time, as from Python's logging and Log4j",
        pattern=rf"\[?(?P<time>{TIME_SYNTAX}|\d\d?:\d\d(?::\d\d(?:[.,]\d++)?|[AP]M))\]?{_GAP}"
        rf"(?:(?:(?!{LEVEL}{_LEVEL_END}|\[ ?{LEVEL} *+\])"
        r"(?:\[?(?P<pid>\d++)\]? ++|\[(?P<thread>[^\]\n]{1,80}+)\] ++"
        r"|(?P<logger>[\w.]{1,128})(?: - |\.(?=[A-Z]++: ))))?"
        r"[\[(<]? ?(?!(?<!- )(?<!\] )\w[a-z]++ [a-z])"
        rf"(?P<level2>{LEVEL}){_LEVEL_END}{_AFTER_LEVEL}"
        r"(?:(?P<logger2>[a-z]\w*+(?:\.[\w$]++)++)(?::| -) )?"
        # A level that may be part of a sentence stays in the message.
        rf"|{_NO_LEVEL_PAIR}(?={_BEFORE_LEVEL}{_DISTINCT_LEVEL}"
        rf"|(?:\S++ (?=\w++:)|\d++ )?(?P<level3>(?i:{_PLAIN_LEVELS}))[ :])|(?<=[\s|]))",
        samples=(
            FormatSample("2026-01-31 12:00:00,123 ERROR no stock", "error", MESSAGE),
            FormatSample(
                "2026-01-31 12:00:00,123 - shop.cart - WARNING - no stock",
                "warning",
                {**MESSAGE, "logger": "shop.cart"},
            ),
            FormatSample(
                "12:00:00.123 [main] ERROR shop.Cart - no stock",
                "error",
                {**MESSAGE, "thread": "main", "logger": "shop.Cart"},
            ),
            FormatSample(
                "[2026-01-31 12:00:00 +0000] [7] [CRITICAL] no stock",
                "critical",
                {**MESSAGE, "pid": "7"},
            ),
            FormatSample(
                f"[{SAMPLE_TIME}] shop.ERROR: no stock",
                "error",
                {**MESSAGE_AND_TIME, "logger": "shop"},
            ),
            FormatSample("[12:00:00 FTL] no stock", "critical", MESSAGE),
            FormatSample(f"[{SAMPLE_TIME}] {{cart.py:3}} ERROR - no stock", "error", {}),
            FormatSample("2026.01.31 12:00:00.123456 [ 7 ] {} <Error> Cart: no stock", "error", {}),
            FormatSample(f"{SAMPLE_TIME} [7]ERROR:cart:no stock", "error", {}),
        ),
    ),
    TextFormat(
        name="time-and-level",
        title="Other text with a time and a level near its start",
        pattern=rf"(?=(?>(?:[^\s=\"]{{1,80}}+[ \t]{{1,24}}+){{1,6}}?\[?(?P<time>{TIME_SYNTAX}))"
        rf"{_NO_LEVEL_PAIR}[^\n\"{{]{{0,100}}?{_DISTINCT_LEVEL})",
        routine=("time",),
        samples=(
            FormatSample(
                f"E, [{SAMPLE_TIME} #7] ERROR -- : no stock", "error", {"time": SAMPLE_TIME}
            ),
            FormatSample(f"web {SAMPLE_TIME} cart:7 error : no stock", "error", {}),
        ),
    ),
    TextFormat(
        name="level-in-prefix",
        title="Text with a level in its first brackets, or between double colons",
        pattern=rf"(?=(?:\[ ?(?=\w++(?::| ++\d))|[\w-]++::(?=\w++::\d))(?P<level>{UPPER_LEVEL}))",
        samples=(
            FormatSample("[ERROR:cart.cc(42)] no stock", "error", {}),
            FormatSample("Thread-7::WARNING::2026-01-31 12:00:00,123::no stock", "warning", {}),
        ),
    ),
    Format(
        name="logfmt",
        title="logfmt, and pairs in any text",
        samples=(
            FormatSample(
                f'ts={SAMPLE_TIME} level=error msg="no stock" err="item \\"tea\\" is gone"',
                "error",
                {**MESSAGE_AND_TIME, "err": 'item "tea" is gone'},
            ),
            FormatSample(
                "call failed (status=503, user=kim)", None, {"status": "503", "user": "kim"}
            ),
        ),
    ),
)
