"""Filters the few new lines of many partitions together, before each partition is scanned. No I/O.

The bulk parser and each filter have a fixed cost. If 30 partitions have 15 new lines each, they
therefore receive one block of 450 lines. Each partition's block then takes its own rows of the
cells and the verdicts, so its scan only has to count. That scan also decides any rows that are
still open, and reports all warnings and failures.
"""

import time
from collections import defaultdict
from collections.abc import Sequence
from contextlib import suppress
from itertools import accumulate, chain, pairwise, starmap
from typing import NamedTuple

import numpy as np

from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.columns.cells import MatchVerdict
from millstream_server.logs.columns.table import Integers
from millstream_server.logs.fields.names import TOPIC
from millstream_server.logs.fields.parsers.parser_set import ParserSet
from millstream_server.search.results.standing.query_plan import QueryPlan, plan_of, shared_names
from millstream_server.search.scan import selected_rows
from millstream_server.search.scan.batches.few_records import CopiedRecord, FewRecordsBlock
from millstream_server.search.scan.selected_rows import ScanContext, SelectedRows, extractable
from millstream_server.search.terms.field_term import FieldTerm
from millstream_server.search.terms.operators import AllOf, AnyOf, Not
from millstream_server.search.terms.term import Term

# After this much CPU time, the remaining filters are left to the scans, which can stop early.
_FILTERING_S = 0.4


class SmallChunk(NamedTuple):
    """A request for counts, and the only block of its chunk."""

    request: pb.SearchSpanRequest
    block: FewRecordsBlock


def filter_jointly(chunks: Sequence[SmallChunk]) -> None:
    """Give each block the cells and the verdicts that its queries need."""
    by_parsers: defaultdict[bytes, list[SmallChunk]] = defaultdict(list)
    for chunk in chunks:
        by_parsers[chunk.request.parsers].append(chunk)
    for parsers, alike in by_parsers.items():
        if len(alike) > 1 and sum(block.row_count for _, block in alike) > selected_rows.HANDFUL:
            _JointLines(alike, ParserSet.decode(parsers)).filter()


class _JointLines:
    """The lines of some chunks that have the same parsers."""

    def __init__(self, chunks: Sequence[SmallChunk], parsers: ParserSet) -> None:
        blocks = [block for _, block in chunks]
        records = chain.from_iterable(map(block.record, range(block.row_count)) for block in blocks)
        # No filter of an alert reads the offset or the times of a record.
        self._joint = FewRecordsBlock(
            [CopiedRecord(row, 0, 0, 0, 0, fields) for row, fields in enumerate(records)]
        )
        self._context = ScanContext("", 0, backwards=True, is_late=lambda: False, parsers=parsers)
        borders = pairwise(accumulate((block.row_count for block in blocks), initial=0))
        # The rows that each block has in the joint block.
        self._rows: dict[FewRecordsBlock, Integers] = dict(
            zip(blocks, starmap(np.arange, borders), strict=True)
        )
        # The blocks that each query reads.
        self._readers: defaultdict[QueryPlan, set[FewRecordsBlock]] = defaultdict(set)
        for request, block in chunks:
            for asked in request.standing.queries:
                with suppress(ValueError):  # The scan reports an invalid query.
                    self._readers[plan_of(asked, parsers)].add(block)

    def filter(self) -> None:
        self._share_cells()
        deadline_s = time.process_time() + _FILTERING_S
        for plan, blocks in self._readers.items():
            if time.process_time() < deadline_s:
                with suppress(Exception):  # The scan meets the same fault, and fails this query.
                    self._share_verdict(plan, blocks)

    def _share_cells(self) -> None:
        used = shared_names([*plan.filtered_names, *plan.counted_names] for plan in self._readers)
        joint = self._joint
        table = joint.extracted_fields(joint.all_rows(), extractable(used), self._context.parsers)
        for block, rows in self._rows.items():
            for name, cells in table.columns.items():
                block.set_cells(name, cells._replace(codes=cells.codes[rows]))

    def _share_verdict(self, plan: QueryPlan, blocks: set[FewRecordsBlock]) -> None:
        if plan.term is None or _reads_topic(plan.term):  # The joint block has no topic.
            return
        wanted = {block: rows for block, rows in self._rows.items() if block in blocks}
        selected = SelectedRows(self._joint, np.concatenate([*wanted.values()]), self._context)
        plan.row_filter.decide(plan.row_filter.screen(selected))
        certain, possible = self._joint.verdict(plan.term)
        for block, rows in wanted.items():
            block.set_verdict(plan.term, MatchVerdict(certain[rows], possible[rows]))


def _reads_topic(term: Term) -> bool:
    """Unlike ``Term.conditions``, this includes the members of pasted JSON."""
    if isinstance(term, AllOf | AnyOf):
        return any(map(_reads_topic, term.terms))
    if isinstance(term, Not):
        return _reads_topic(term.term)
    return isinstance(term, FieldTerm) and term.field.name == TOPIC
