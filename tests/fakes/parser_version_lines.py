"""The records of the golden files ``parser-1`` and ``parser-2``, which must not change.

Release 0.5.0 has sealed the first. Both have the ``COLUMNS``, and row groups of ``GROUP_BYTES``.
"""

from typing import NamedTuple

TIME_MS = 1769860800123
COLUMNS = {"n": "integer", "path": "text", "span_id": "text", "logger": "text"}
GROUP_BYTES = 2000
#: Both versions read these lines alike. They fill the first row group.
USUAL = [b'{"level":"info","service":"shop","status":200,"n":1,"message":"paid it"}'] * 30


class Corrected(NamedTuple):
    """A record, and a field that parser version 1 has read differently."""

    field: str
    text: str
    headers: tuple = ()


CORRECTED = (
    Corrected("n", '{"level":"info","n":[5,5]}'),
    Corrected("n", '{"extra":[{"n":5},{"n":5}]}'),
    Corrected("n", '{"n":{"a":1},"message":"not n=2"}'),
    Corrected("n", '{"n":null,"message":"GET /?n=2"}'),
    Corrected("n", "from /a?n=1 to /b?n="),
    Corrected("level", "GET /?level=error"),
    Corrected("level", r'{"message":"GET /?a\u003d1\u0026lvl\u003derror"}'),
    Corrected("level", "GET /?le\x1b[0mvel=error"),
    Corrected("service", "GET /?service=bank"),
    Corrected("host", "GET /?host=db"),
    Corrected("span_id", '{"span_id":"0000000000000000"}'),
    Corrected("level", '{"level":"audit","message":"level=debug"}'),
    Corrected("level", "cannot use level=debug", (("level", b"error"),)),
    Corrected("level", '{"PRIORITY":"3","MESSAGE":"cannot use level=debug"}'),
    Corrected("level", "paid", (("severity", b"info"), ("level", b"error"))),
    Corrected("level", '{"level":"info","message":"ERROR the level is n=1"}'),
    Corrected("level", '{"request":"GET /a HTTP/1.1","status":502}'),
    Corrected("path", '{"request":"GET /b HTTP/1.1","status":200}'),
    Corrected("level", '{"time":"2026-01-31T12:00:00.123456Z","level":"error",}'),
    Corrected("service", '{"msg":"mail | sent"},'),
    Corrected("level", "2026-01-31\N{NO-BREAK SPACE}12:00:00.123456 ERROR no stock"),
    Corrected("path", r'<14>1 2026-01-31T12:00:00Z web cart 7 - [a@1 path="[a\]"] paid'),
    Corrected("n", 'from "/?q=" n="3"'),
)
#: The nanoseconds of the first line have changed, and version 1 had several values for the others.
OTHERS = [
    b'{"time":"[2026-01-31T12:00:00.123456Z]"}',
    b'{"status":503,"message":"expected status=200"}',
    b'{"service":null,"message":"calling service=tax"}',
]
VALUES = [*USUAL, *(each.text.encode() for each in CORRECTED), *OTHERS]
HEADERS = [*[[]] * len(USUAL), *(list(each.headers) for each in CORRECTED), *[[]] * len(OTHERS)]
