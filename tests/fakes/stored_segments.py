"""Opens golden sealed files, and checks what a search reads from a segment."""

from collections import Counter
from pathlib import Path

import numpy as np
from msgspec.structs import astuple

from millstream_server.logs.columns.cells import IRREGULAR
from millstream_server.logs.fields.bulk.layers.chains import LayerChains
from millstream_server.logs.fields.loki import streams
from millstream_server.logs.fields.own_values.cells import cell_of
from millstream_server.logs.fields.own_values.line_field import LineField
from millstream_server.sealing.parquet.derived import stored_columns
from millstream_server.sealing.parquet.reader import SealedFile
from millstream_server.search.scan import selected_rows
from millstream_server.search.scan.sealed.segment import SearchedSegment, SegmentCache
from millstream_server.storage.sealed.jobs import SealedPaths, SealedSource

GOLDEN = Path(__file__).parents[1] / "unit" / "millstream_server" / "sealing" / "golden"
TIME_MS = 1769860800123
LEVEL_LABEL = streams.label_field("detected_level")


def opened(disk, source, segment_class=SearchedSegment):
    return segment_class(disk.open(source), disk.files.open(source.paths.index), SegmentCache())


def golden(disk, name, line_count):
    paths = SealedPaths("/golden.outline", "/golden.parquet", "/golden.search")
    for path in astuple(paths):
        disk.files.open(path, create=True).write(0, [(GOLDEN / name / path[1:]).read_bytes()])
    return SealedSource(paths, 0, line_count)


def check_segment(disk, source, lines):
    """Compare the summaries, the columns and the nanoseconds with the line parser's results."""
    segment = opened(disk, source)
    parsed = list(map(lines.line, range(len(lines.values))))
    fields = [column.field for column in stored_columns(disk.open(source))]
    # The second pass has the summaries of the row groups that the first has cleared.
    for number, group in [*enumerate(segment.groups)] * 2:
        own = parsed[group.first_offset : group.next_offset]
        labels = [streams.stream_labels(line) for line in own]
        counts, unknown = segment.stream_summaries().of([number])
        found = Counter()
        for count in counts:
            found[frozenset((count.labels | {"topic": ""}).items())] += count.lines
        assert unknown or found == Counter(frozenset(each.items()) for each in labels)
        table = segment.fields([number], [*fields, LEVEL_LABEL])
        expected = {name: [cell_of(LineField(name).read(line)) for line in own] for name in fields}
        expected[LEVEL_LABEL] = [each["detected_level"] for each in labels]
        for name, cells in expected.items():
            for stored, cell in zip(table.cells(name).at(np.arange(len(own))), cells, strict=True):
                assert stored in (cell, IRREGULAR), name
        nanos = [streams.record_nanos(line.value, line.headers, TIME_MS) for line in own]
        assert segment.record_nanos([number], segment.numbers([number], "nanos")).tolist() == nanos


class Work:
    """Counts the row groups whose values are read, and the lines whose layers are parsed."""

    def __init__(self, monkeypatch):
        self.read_groups = set()
        self.parsed_lines = []
        read_groups, parse = SealedFile.read_groups, LayerChains.__init__

        def reading(file, groups, names):
            self.read_groups.update(groups if {"value", "_line"} & {*names} else ())
            return read_groups(file, groups, names)

        def parsing(chains, lines):
            self.parsed_lines += lines.values.to_pylist()
            parse(chains, lines)

        monkeypatch.setattr(SealedFile, "read_groups", reading)
        monkeypatch.setattr(LayerChains, "__init__", parsing)
        monkeypatch.setattr(selected_rows, "HANDFUL", 0)
