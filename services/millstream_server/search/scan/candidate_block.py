"""Decoded records as a block of columns. No I/O."""

from collections.abc import Sequence

import numpy as np

from millstream_server.logs.columns.buffers import binary_array, strings_of
from millstream_server.logs.columns.header_sets import HeaderSets
from millstream_server.search.scan.record_block import RecordBlock
from millstream_server.search.scan.source import Candidate


class CandidateBlock(RecordBlock):
    """Some candidates, in the order of their offsets."""

    offsets = sort_ms = times_ms = epochs = keys = values = headers = None  # type: ignore[assignment]

    def __init__(self, candidates: Sequence[Candidate]) -> None:
        *numbers, records = zip(*candidates, strict=True)
        _, _, keys, values, headers = zip(*records, strict=True)
        self.row_count = len(candidates)
        self.sort_ms, self.times_ms, self.offsets, self.epochs = map(np.array, numbers)
        self.keys = strings_of(binary_array(keys))
        self.values = binary_array(values)
        self.headers = HeaderSets.of(headers)
