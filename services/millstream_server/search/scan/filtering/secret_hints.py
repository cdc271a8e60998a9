"""Excludes the lines in which a mask cannot find anything, without reading them in Python."""

import numpy as np

from millstream_server.logs.columns import buffers
from millstream_server.logs.columns.cells import MatchVerdict
from millstream_server.logs.columns.table import group_rows
from millstream_server.logs.masking.columns import (
    key_candidates,
    value_candidates,
    with_masked_headers,
)
from millstream_server.search.language.secret_terms import HasSecret
from millstream_server.search.scan.filtering.line_block import LineBlock


def secrets_by_bytes(term: HasSecret, block: LineBlock) -> MatchVerdict:
    """Leave only the lines with a hint in their key, their value or their headers open."""
    raw = block.lines.raw
    mask = term.mask_for(raw.parsers)
    sets, examples = group_rows(len(block), [raw.headers.codes])
    headers = buffers.taken(raw.headers.distinct.array, raw.headers.codes[examples])
    is_possible = value_candidates(mask, raw.values) | key_candidates(mask, block.keys)
    is_possible |= with_masked_headers(mask, headers)[sets]
    return MatchVerdict(np.zeros(len(block), bool), is_possible)
