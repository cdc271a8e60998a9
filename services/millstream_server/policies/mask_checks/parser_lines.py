"""Builds the query for the lines of a parser, which may be rare in its topics. No I/O."""

import re
from collections.abc import Iterable
from contextlib import suppress

from millstream_protocol.v1.metadata_command_pb2 import ParserRecord
from millstream_server.logs.derived_fields.extractions import extraction_for
from millstream_server.logs.parsers.definitions.expression_parts import parts_of
from millstream_server.logs.parsers.topic_parsers import decode_rule, may_hide_lines

_NAMED_GROUP = re.compile(r"\(\?P<\w+>")
_MATCH_FIELD = "text_of_parser"


def parser_query(record: ParserRecord, stored: Iterable[ParserRecord]) -> str:
    """Return a query that finds the lines of a parser, and few others."""
    rule = decode_rule(record.rule)
    where = "" if may_hide_lines(stored, rule) else record.parser.where.strip()
    format_terms = _format_terms(rule.expression)
    return f"({where}) {format_terms}" if where else format_terms


def _format_terms(expression: str) -> str:
    """Like a parser, an extraction also tries the text within a wrapper. If the expression is too
    long for an extraction, its first parts stand for it."""
    parts = [part.text for part in parts_of(expression)] or [expression]
    while parts:
        unnamed = _NAMED_GROUP.sub("(?:", "".join(parts))
        with suppress(ValueError):
            extraction = extraction_for("extract_regex", f"(?P<{_MATCH_FIELD}>{unnamed})")
            return f"{extraction.term} {_MATCH_FIELD}=*"
        del parts[len(parts) * 3 // 4 :]
    return ""
