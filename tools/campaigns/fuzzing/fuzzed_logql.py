"""The target of ``make campaign NAME=fuzz`` for the parser and the stages of LogQL."""

from collections.abc import Iterator

import msgspec

from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.search.logql.errors import LogQLError
from millstream_server.search.logql.pipeline.pipeline import Pipeline
from millstream_server.search.logql.syntax.parser import parse
from millstream_server.search.logql.syntax.printer import format_query
from millstream_server.search.logql.syntax.tree import Json, LogQuery

SEED = rb"""topk by (a) (2, rate({a="\u00e9\x41", b!~`c.*`}[1h30m] offset 1d |= "d" or "e" # note
| json f="g[0].h" | logfmt --strict i | unpack | label_format j=k | drop l, m="n" | keep o
| pattern "<v> [<_>]" | regexp `(?P<w>\d+)` | decolorize |> "<_>x" != ip("::1")
| y = ip("10.0.0.0/8") | label_format z=`{{ if gt (int .v) 3 -}}
{{ printf "%05.1f" (divf .w 7) }}{{ else }}{{ .j }}{{ end }}`
| line_format `{{- range $i, $e := fromJson __line__ }}
{{ $e | toDate "2006" | date "Jan" }}{{ end }}
{{ regexReplaceAll "(.)" .z "$1" | alignLeft 9 | repeat 2 }}`))
> bool on (a) quantile_over_time(0.5, {a=~".+"} | p > 1.5s and (q <= 2KiB or r == -1e3)
| unwrap bytes(s) | __error__="" [5m]) without (t) * 2 ^ 3 or
label_replace(vector(0), "a", "$1", "b", "(.*)")"""
_LINES = (b'{"v":4,"w":"1.5","z":"\\ud800"}', b"\x1b[0m7 [::1] \xff x", b"")


def check_logql(data: bytes) -> None:
    """Parse the input. Only LogQLError may be raised, a printed query must mean the same, and no
    line may make its pipelines raise an error."""
    try:
        query = parse(data.decode(errors="surrogateescape"))
    except LogQLError as error:
        str(error).encode()  # The message becomes the body of a response.
    else:
        assert parse(format_query(query)) == query
        for pipeline in map(Pipeline, _log_queries_in(query)):
            for value in _LINES:
                line = ParsedLine("logs", None, value, [("a", "éA".encode())])
                line.time_ns = 1_700_000_000 * 10**9
                pipeline.process(line)


def _log_queries_in(node: object) -> Iterator[LogQuery]:
    """Yield a query for each stage, so that no filter keeps the lines from a later stage."""
    if isinstance(node, LogQuery):
        yield from (LogQuery((), (Json(), stage)) for stage in node.stages)
    elif isinstance(node, msgspec.Struct):
        for member in msgspec.structs.astuple(node):
            yield from _log_queries_in(member)
