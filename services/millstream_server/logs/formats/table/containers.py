"""The prefixes that container runtimes and their tools put before a program's line."""

from millstream_server.logs.formats.rows import (
    Format,
    FormatSample,
    TextFormat,
)
from millstream_server.logs.formats.table.shared import (
    ISO_TIME,
    LEVEL,
    MESSAGE,
    MESSAGE_AND_TIME,
    SAMPLE_TIME,
)

_NANOSECONDS = r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{9}(?:Z|[-+]\d\d:\d\d)"

ROWS: tuple[Format, ...] = (
    TextFormat(
        name="cri",
        title="CRI (containerd and CRI-O)",
        is_wrapper=True,
        literal=" std",
        pattern=rf"(?P<time>{ISO_TIME}) (?P<stream>stdout|stderr) (?P<logtag>[PF])(?: |\Z)",
        routine=("logtag",),
        samples=(
            FormatSample(
                f"{SAMPLE_TIME} stderr F no stock", None, {**MESSAGE_AND_TIME, "stream": "stderr"}
            ),
        ),
    ),
    TextFormat(
        name="kubectl",
        title="kubectl logs --prefix or --timestamps",
        is_wrapper=True,
        pattern=rf"\[pod/(?P<pod>[\w.-]++)/(?P<container>[\w.-]++)\] |(?P<time>{_NANOSECONDS}) ",
        samples=(
            FormatSample("[pod/cart-7d9f/app] no stock", None, {**MESSAGE, "pod": "cart-7d9f"}),
            FormatSample("2026-01-31T12:00:00.123456789Z no stock", None, MESSAGE),
        ),
    ),
    TextFormat(
        name="compose",
        title="docker compose logs",
        is_wrapper=True,
        literal=" |",
        pattern=rf"(?=[\w.-]++ ++\|)(?!{LEVEL} )"
        r"(?P<container>(?P<service>[a-zA-Z][\w.-]{0,127}?)[-_]\d{1,4}"
        r"|(?P<service2>[a-zA-Z][\w.-]*+))"
        r" ++\|(?: |\Z)",
        samples=(
            FormatSample("cart-1  | no stock", None, {**MESSAGE, "service": "cart"}),
            FormatSample("cart    | no stock", None, {"service": "cart", "container": "cart"}),
        ),
    ),
)
