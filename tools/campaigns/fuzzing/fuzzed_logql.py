"""The target of ``make campaign NAME=fuzz`` for the LogQL parser."""

from millstream_server.search.logql.errors import LogQLError
from millstream_server.search.logql.syntax.parser import parse
from millstream_server.search.logql.syntax.printer import format_query

SEED = rb"""topk by (a) (2, rate({a="\u00e9\x41", b!~`c.*`}[1h30m] offset 1d |= "d" or "e" # note
| json f="g[0].h" | logfmt --strict i | unpack | label_format j=k | drop l, m="n" | keep o))
> bool on (a) quantile_over_time(0.5, {a=~".+"} | p > 1.5s and (q <= 2KiB or r == -1e3)
| unwrap bytes(s) | __error__="" [5m]) without (t) * 2 ^ 3 or vector(0)"""


def check_logql(data: bytes) -> None:
    """Parse the input. Only LogQLError may be raised, and a printed query must mean the same."""
    try:
        query = parse(data.decode(errors="surrogateescape"))
    except LogQLError as error:
        str(error).encode()  # The message becomes the body of a response.
    else:
        assert parse(format_query(query)) == query
