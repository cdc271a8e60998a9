"""A line has one level, even if it mentions others."""

import pytest

from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.own_values.levels import LEVEL
from millstream_server.logs.formats.level_names import LEVELS

TIME = "2026-01-31 12:00:00"


@pytest.mark.parametrize(
    ("text", "level"),
    [
        ('{"level":40,"levelname":"ERROR"}', "error"),
        ('{"level":30,"extra":{"level":"error"}}', "info"),
        ('{"level":"ERROR","level":3}', "error"),
        ('{"level":50,"level":3}', "error"),
        ('{"message":{"level":50}}', "error"),
        ('{"level":"INFO","message":"ERROR: none"}', "info"),
        ("msg=battery level=50", None),
        ("<11>Jan 31 12:00:00 web cart: level=info written to stderr", "info"),
        ("Jan 31 12:00:00 web sshd[3]: error: kex failed", "error"),
        ("2026-01-31T12:00:00.123456789Z [main] ERROR no stock", "error"),
        ("Jan 31 12:00:00 web NetworkManager[3]: <warn>  no carrier", "warning"),
        ("<11>Jan 31 12:00:00 web cart: cannot enter DEBUG mode", "error"),
        ("Jan 31 12:00:00 web ERROR no stock", "error"),
        (f"{TIME} INFO set level=error", "info"),
        (f"{TIME} state is ERROR level=info", "info"),
        (f"{TIME} uvicorn.error INFO started", "info"),
        (f"{TIME} | ERROR    | cart:pay:12 - no stock", "error"),
        (f"{TIME} [warning  ] no stock", "warning"),
        (f"{TIME} cart error: no stock", "error"),
        (f"{TIME} Error opening the file", "error"),
        (f"{TIME} no error found", None),
        (f"{TIME} success is near", None),
        (f"{TIME} error.log was rotated", None),
        (f"{TIME} WARN retrying\nTraceback (most recent call last):\nKeyError: 7", "warning"),
        (f"{TIME} the report says\nERROR no stock", None),
        ('[31/Jan/2026 12:00:00] "GET /a HTTP/1.1" 500 12', "error"),
        ("java.lang.IllegalStateException: no stock\n\tat Cart.pay", "error"),
        ("fatal error: all goroutines are asleep", "error"),
        ("thread 'main' panicked at src/main.rs:2:5:", "error"),
    ],
)
def test_the_level_comes_from_the_most_reliable_place(text, level):
    rank = LEVEL.read(ParsedLine("logs", None, text.encode(), ())).rank
    assert (None if rank is None else LEVELS[rank][0]) == level
