"""Columns and summaries give the same labels and times as the lines themselves."""

import zlib
from collections import Counter
from random import Random

import numpy as np
import pytest

from millstream_server.logs.columns.cells import IRREGULAR
from millstream_server.logs.fields.loki import streams
from millstream_server.logs.fields.loki.streams import PUSHED_FIELD, PushedStream, label_field
from millstream_server.sealing.columns.schema import STANDARD_FIELDS
from millstream_server.sealing.columns.streams.counts import StreamCount, count_streams
from millstream_server.sealing.parquet import derived
from millstream_server.search.scan.block_cache import BlockCache
from millstream_server.search.scan.sealed.block import SealedBlock
from millstream_server.search.scan.sealed.segment import SearchedSegment, SegmentCache
from millstream_server.search.scan.selected_rows import ScanContext, SelectedRows
from millstream_server.storage.model.erased_offsets import ErasedOffsets
from tests.fakes.odd_lines import Records, extract, odd_lines
from tests.fakes.sealed_files import NOW_MS, Batches, Disk

pytestmark = pytest.mark.slow

NAMES = ["app", "service_name", "host", "detected_level", "level", "file", "host_extracted"]
FIELDS = [label_field(name, or_metadata=both) for name in NAMES for both in (False, True)]
FIELDS.append(PUSHED_FIELD)


def mixed_lines(random, pushed_share):
    def pairs():
        names = random.sample([*NAMES, "topic", "hostname", "severity"], random.randrange(3))
        return {name: random.choice(["a", "fatal", "", "é" * 300]) for name in names}

    values, headers = odd_lines(random, 120)
    senders = [(PushedStream(pairs()), pairs()) for _ in range(random.choice([1, 9]))]
    for row in random.sample(range(120), int(120 * pushed_share)):
        stream, metadata = random.choice(senders)
        headers[row] = stream.headers(random.choice([0, row]), metadata.items())
    return Records(values, headers)


def seal(disk, lines):
    return disk.seal(Batches().add(lines.values, headers=lines.headers))


def opened(disk, source):
    return SearchedSegment(disk.open(source), disk.files.open(source.paths.index), SegmentCache())


def cells_of(line):
    labels = streams.stream_labels(line)
    visible = labels | streams.structured_metadata(line.headers, labels)
    cells = [found.get(name) for name in NAMES for found in (labels, visible)]
    return [*cells, None if streams.pushed_nanos(line.headers) is None else "true"]


def totals(counts, lines, parsed_rows):
    parsed = map(lines.line, parsed_rows)
    own = [StreamCount(streams.stream_labels(line), 1, len(line.value)) for line in parsed]
    found = Counter()
    for labels, line_count, size_bytes in [*counts, *own]:
        key = frozenset((labels | {"topic": ""}).items())
        found.update({(key, "lines"): line_count, (key, "bytes"): size_bytes})
    return found


def check_segment(segment, lines):
    rows, groups = np.arange(len(lines.values)), list(range(len(segment.groups)))
    spans = [slice(group.first_offset, group.next_offset) for group in segment.groups]
    tables = extract(FIELDS, lines), segment.fields(groups, FIELDS)
    counts, summaries = segment.count_summaries(FIELDS), segment.stream_summaries()
    for field, *expected in zip(FIELDS, *map(cells_of, map(lines.line, rows)), strict=True):
        for table in tables:
            for cell, value in zip(table.cells(field).at(rows), expected, strict=True):
                assert cell in (value, IRREGULAR), field
        counted = counts.table.cells(field).at(np.arange(len(counts.counts)).repeat(counts.counts))
        assert set(Counter(counted) - Counter(expected)) <= {IRREGULAR}
        if summaries:
            verdict = summaries.test(field, lambda cell, first=expected[0]: cell.value == first)
            for span, certain, possible in zip(spans, *verdict, strict=True):
                matches = [value == expected[0] for value in expected[span]]
                assert certain <= all(matches) <= any(matches) <= possible
    block = SealedBlock(segment, groups, "logs", BlockCache())
    context = ScanContext("logs", 3, backwards=False, is_late=bool)
    assert SelectedRows(block, rows, context).loki_nanos.tolist() == [
        streams.loki_nanos(value, headers, NOW_MS, ("logs", 3, offset))
        for offset, (value, headers) in enumerate(zip(*lines, strict=True))
    ]
    for group, span in enumerate(spans):
        wanted = rows[span] % 7 == 0
        table = segment.fields([group], STANDARD_FIELDS)
        sizes = segment.numbers([group], "length")
        found, left = count_streams(table, segment.origins([group]), sizes, wanted)
        assert totals(found, lines, rows[span][left]) == totals([], lines, rows[span][wanted])


@pytest.mark.parametrize("seed", range(30))
def test_sealed_labels_equal_those_of_the_lines(seed):
    disk, lines = Disk(group_bytes=8000), mixed_lines(Random(seed), seed % 3 / 2)
    segment = opened(disk, disk.rewrite(seal(disk, lines)))
    check_segment(segment, lines)
    expected = totals([], lines, range(120))
    found, unknown = segment.stream_summaries().of(range(len(segment.groups)))
    assert (totals(found, lines, []), unknown) == (expected, [])
    parsed = lines.parsed()
    table = parsed.table(STANDARD_FIELDS)
    found, left = count_streams(table, parsed.origins, parsed.raw.sizes, np.ones(120, bool))
    assert totals(found, lines, np.flatnonzero(left)) == expected


@pytest.mark.parametrize(("pod_count", "unknown"), [(600, []), (5000, [0])])
def test_hundreds_of_streams_are_summarized_and_more_still_have_columns(pod_count, unknown):
    pods = [f"shop-{number}" for number in range(pod_count)]
    headers = [PushedStream({"pod": pod}).headers(1, [("id", pod)]) for pod in pods]
    disk = Disk()
    segment = opened(disk, seal(disk, Records([b"level=warn"] * pod_count, headers)))
    assert segment.stream_summaries().of([0])[1] == unknown
    field = label_field("pod")
    assert segment.fields([0], [field]).cells(field).at(np.arange(pod_count)) == pods
    histogram = [label_field(name, or_metadata=True) for name in ("level", "detected_level")]
    table = segment.fields([0], histogram) if unknown else segment.count_summaries(histogram).table
    assert [table.cells(field).at(np.arange(1)) for field in histogram] == [[None], ["warn"]]


def test_an_erasure_removes_labels_and_metadata_from_the_stream_summary():
    def summary(source):
        parts, _ = derived.read_index(disk.files, source.paths.index, disk.open(source))
        return zlib.decompress(parts.summaries[0].streams)

    secret = PushedStream({"hunter2": "hunter2"}).headers(0, [("file", "hunter2")])
    disk = Disk()
    source = seal(disk, Records([b"host=hunter2", b"host=hunter2", b"kept"], [secret, (), ()]))
    assert summary(source).count(b"hunter2") == 4
    records = {(0, Batches.epoch), (1, Batches.epoch)}
    erased = disk.rewrite(source, erased=ErasedOffsets.of_records(records))
    assert b"hunter2" not in summary(erased)
