"""Lists the pieces of split lines for an erasure, and tries its query on whole lines. No I/O."""

from millstream.logging.split_ids import split_ids_in
from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.parsers.matching.parser_set import ParserSet
from millstream_server.search.language.erasure_query import ErasureQuery, LineContent
from millstream_server.search.scan.collectors import LineCollector
from millstream_server.search.scan.selected_rows import SelectedRows
from millstream_server.search.terms.term import Term
from millstream_server.storage.batches.plain_records import content_of, plain_record

# The broker's event loop handles each piece.
_PIECES_MAX = 4096
_CONTENT_BYTES_MAX = 4 * 1024 * 1024


class SplitPieceCollector(LineCollector):
    """The pieces that a forward scan finds."""

    def __init__(self, request: pb.SearchSpanRequest, term: Term | None) -> None:
        super().__init__(term)
        self._partition = request.partition
        self._with_content = request.split_pieces.with_content
        self._pieces: list[pb.LinePiece] = []
        self._content_bytes = 0

    def add_rows(self, rows: SelectedRows) -> int:
        """Add the nearest rows that are pieces, and return the number of rows passed."""
        for index in rows.one_by_one():
            self._add_if_piece(rows, index)
            if self.is_full or rows.context.is_late():
                return rows.count_through(index)
        return len(rows)

    def _add_if_piece(self, rows: SelectedRows, index: int) -> None:
        _, _, key, value, headers = rows.stored_record(index)
        split_ids = split_ids_in(headers)
        if not split_ids:
            return
        record = plain_record(key, value, headers, text=False)
        size_bytes = record.ByteSize()
        if self._with_content:
            self._content_bytes += size_bytes
        else:
            record.Clear()
        record.partition = self._partition
        record.offset = rows.offsets.item(index)
        record.timestamp_ms = rows.times_ms.item(index)
        record.leader_epoch = rows.epochs.item(index)
        piece = pb.LinePiece(split_id=split_ids[0], size_bytes=size_bytes, record=record)
        self._pieces.append(piece)
        self.is_full = len(self._pieces) >= _PIECES_MAX or self._content_bytes >= _CONTENT_BYTES_MAX

    def write(self, response: pb.SearchSpanResponse) -> None:
        """Put the pieces into a response."""
        response.split_pieces.pieces.extend(self._pieces)


def examine_split_lines(task: pb.ScanTask) -> pb.SplitLineFindings:
    """Try each term of an erasure's query on each line of a task."""
    query = ErasureQuery(task.request.erasure.query, anywhere=task.request.erasure.anywhere)
    parsers = ParserSet.decode(task.request.parsers)
    findings = pb.SplitLineFindings()
    for line in task.split_lines.lines:
        pieces = [LineContent(*content_of(piece)) for piece in line.pieces]
        findings.reaches.append(query.reaches_in(task.request.topic, pieces, parsers))
    return findings
