"""Decides words and phrases. Each stage gets only the lines that are still open."""

from millstream_server.logs.columns.cells import MatchVerdict
from millstream_server.logs.fields.bulk.spelling.words import (
    may_have_words,
    words_in_headers,
    words_in_spelling,
    words_in_valid_json,
)
from millstream_server.search.scan.filtering.line_block import LineBlock
from millstream_server.search.terms.words import Words


def words_by_bytes(term: Words, block: LineBlock) -> MatchVerdict:
    """Decide the lines whose headers or spelling suffice."""
    in_headers = words_in_headers(term.sought, block.headers)
    known = MatchVerdict(in_headers, in_headers | may_have_words(term.sought, block.spelled))
    return block.refined(known, lambda rest: words_in_spelling(term.sought, rest.spelled))


def words_by_parsing(term: Words, block: LineBlock) -> MatchVerdict:
    """Decide lines that ``words_by_bytes`` has left open."""
    return words_in_valid_json(term.sought, block.spelled)
