"""The text formats of other servers and agents."""

from millstream_server.logs.formats.rows import (
    Codes,
    Format,
    FormatSample,
    TextFormat,
)
from millstream_server.logs.formats.table.shared import (
    ISO_TIME,
    LEVEL_LETTERS,
    MESSAGE,
    MESSAGE_AND_TIME,
    SAMPLE_TIME,
)

ROWS: tuple[Format, ...] = (
    TextFormat(
        name="gitea",
        title="Gitea and Forgejo",
        literal="() [",
        pattern=r"(?P<time>\d{4}/\d\d/\d\d \d\d:\d\d:\d\d(?:\.\d++)?) "
        r"(?P<caller>[^\s:]++:\d++):[^\s(]++\(\) \[(?P<_code>[TDIWEF])\] ",
        codes=Codes("_code", {"trace": "T", **LEVEL_LETTERS}, r"\(\) \[%s\]"),
        samples=(
            FormatSample(
                "2026/01/31 12:00:00 cart.go:42:Pay() [E] no stock",
                "error",
                {**MESSAGE, "caller": "cart.go:42"},
            ),
        ),
    ),
    TextFormat(
        name="monit",
        title="Monit",
        literal="0] ",
        # The zone precedes the time, so the text after it would be a wrong value for ``time``.
        pattern=r"(?=\[[A-Z]{3,4} [A-Z][a-z]{2} [ \d]\d \d\d:\d\d:\d\d\] "
        r"(?P<level>debug|info|notice|warning|error|critical|alert|emergency) *+: )",
        samples=(FormatSample("[CET Jan 31 13:00:00] error    : no stock", "error", {}),),
    ),
    TextFormat(
        name="telegraf",
        title="Telegraf",
        literal="! ",
        pattern=rf"(?P<time>{ISO_TIME}) (?P<_code>[TDIWE])! (?:\[(?P<logger>[\w.:-]++)\] )?",
        codes=Codes("_code", {"trace": "T", **LEVEL_LETTERS}, " %s! "),
        samples=(
            FormatSample(
                f"{SAMPLE_TIME} E! [agent] no stock",
                "error",
                {**MESSAGE_AND_TIME, "logger": "agent"},
            ),
        ),
    ),
)
