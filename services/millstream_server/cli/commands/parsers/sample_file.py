"""Reads the file of ``parser test``, and joins its lines as ``ship`` would."""

import sys
from contextlib import nullcontext
from dataclasses import replace

from millstream import Parser
from millstream.shared.tooling.messages import parser_message
from millstream_server.cli.invocation.failures import UsageError
from millstream_server.cli.invocation.wall_clock import now_ms
from millstream_server.logs.entries.encodings import UTF_8, encoding_of, is_binary
from millstream_server.logs.entries.reader import EntryReader
from millstream_server.logs.entries.source_parsers import ParserSource
from millstream_server.logs.parsers.definitions.definition import rule_of
from millstream_server.logs.parsers.definitions.errors import FormatError
from millstream_server.logs.parsers.matching.parser_set import NO_PARSERS, ParserSet

# These keep a request within the broker's limits.
_ENTRIES_MAX = 1000
_BYTES_MAX = 512 * 1024


def start_of(path: str) -> tuple[bytes, bool]:
    """Return the first lines of a file, or of stdin for ``-``, and whether more follow.
    Raises UsageError or OSError."""
    with nullcontext(sys.stdin.buffer) if path == "-" else open(path, "rb") as file:
        start = file.read(_BYTES_MAX)
        has_more = len(start) == _BYTES_MAX and bool(file.read(1))
    if is_binary(start):
        raise UsageError(f"{path} is binary: decompress it or convert it to text first")
    if (encoding := encoding_of(start)) != UTF_8:
        start = start.decode(encoding, "replace").encode()
    whole_lines = start.rpartition(b"\n")[0]
    return (whole_lines if whole_lines and has_more else start), has_more


def entries_in(data: bytes, parser: Parser) -> list[str]:
    """Return the first entries, regardless of the parser's condition."""
    try:
        parsers = ParserSet([rule_of(parser_message(replace(parser, where="")))])
    except FormatError:  # The broker reports it.
        parsers = NO_PARSERS
    reader = EntryReader(parsers=ParserSource(lambda: parsers, ()))
    entries = reader.feed(data, now_ms()) + reader.finish(now_ms())
    return [entry.value.decode() for entry in entries[:_ENTRIES_MAX]]
